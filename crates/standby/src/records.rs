//! The frontier of a standby, and the history of views.

use bytes::{Buf, Bytes};
use meridian_types::Timestamp;

/// The record under `SystemKey::Frontier`. It is absent until a copy is whole, and stays after a promotion.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FrontierRecord {
    /// F: the site has every version of the primary up to here.
    pub frontier: Timestamp,
    /// c: a replica whose safe time has reached this has applied those versions.
    pub safe: Timestamp,
    /// Earlier moments cannot be read here. Zero at a site that never was copied.
    pub first_copy: Timestamp,
}

impl FrontierRecord {
    /// The stored form.
    pub fn encode(&self) -> Bytes {
        encode([self.frontier, self.safe, self.first_copy].map(Timestamp::as_nanos))
    }

    /// `None` if the bytes are no such record.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let [frontier, safe, first_copy] = decode(bytes)?.map(Timestamp::from_nanos);
        Some(FrontierRecord { frontier, safe, first_copy })
    }
}

/// The record under `SystemKey::History`: how a view took over from the one before. View 1 has none, and neither has a
/// view of which nothing survived.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct History {
    /// The number of the view that began.
    pub view: u64,
    /// Commits of earlier views above this timestamp are lost.
    pub cut: Timestamp,
    /// E of the view before. Zero after a promotion without a view service.
    pub lease_end: Timestamp,
    /// All commits of this view lie above.
    pub beginning: Timestamp,
}

impl History {
    /// The stored form.
    pub fn encode(&self) -> Bytes {
        encode([self.view, self.cut.as_nanos(), self.lease_end.as_nanos(), self.beginning.as_nanos()])
    }

    /// `None` if the bytes are no such record.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let [view, times @ ..] = decode::<4>(bytes)?;
        let [cut, lease_end, beginning] = times.map(Timestamp::from_nanos);
        Some(History { view, cut, lease_end, beginning })
    }
}

fn encode<const N: usize>(words: [u64; N]) -> Bytes {
    words.into_iter().flat_map(u64::to_be_bytes).collect()
}

/// Ignores further bytes, so that a later version can append fields.
fn decode<const N: usize>(mut bytes: &[u8]) -> Option<[u64; N]> {
    (bytes.len() >= N * 8).then(|| std::array::from_fn(|_| bytes.get_u64()))
}
