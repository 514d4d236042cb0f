//! The log entries that change the past: their bytes, and their effect on the replicated state.

use bytes::Bytes;
use meridian_keys::{local, version};
use meridian_storage::WriteBatch;
use meridian_types::{Key, KeyValues, KeyVersion, Span, Timestamp};

use crate::apply::Effect;
use crate::codec::{CodecError, Decoder, Encoder};
use crate::state::State;

/// The content of [`crate::command::Command::Rewrite`]. The tags are persisted and frozen.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Entry {
    /// Versions of the other site, which count as a commit at `newest`.
    Ingest { newest: Timestamp, versions: Vec<KeyVersion> },
    /// The same as a sorted file.
    IngestFile { newest: Timestamp, keys: Span, file: Bytes },
    /// One page of a rewind, which goes on at `rest`.
    Erase { versions: Vec<(Key, Timestamp)>, rest: Option<Key> },
    /// See [`crate::Rewrite::Reset`]. The entry names the spans to erase, because builds may differ in their site keys.
    Reset { keys: Span, cut: Timestamp, erased: Vec<Span> },
}

const INGEST: u8 = 1;
const INGEST_FILE: u8 = 2;
const ERASE: u8 = 3;
const RESET: u8 = 4;

fn list<T>(
    d: &mut Decoder,
    item: impl Fn(&mut Decoder) -> Result<T, CodecError>,
) -> Result<Vec<T>, CodecError> {
    (0..d.varint()?).map(|_| item(d)).collect()
}

fn key_version(d: &mut Decoder) -> Result<KeyVersion, CodecError> {
    Ok(KeyVersion {
        key: d.key()?,
        at: d.timestamp()?,
        value: if d.flag()? { Some(d.bytes()?) } else { None },
    })
}

impl Entry {
    pub(crate) fn encode(&self, e: &mut Encoder) {
        match self {
            Entry::Ingest { newest, versions } => {
                e.u8(INGEST).timestamp(*newest).varint(versions.len() as u64);
                for KeyVersion { key, at, value } in versions {
                    e.key(key).timestamp(*at).u8(u8::from(value.is_some()));
                    if let Some(value) = value {
                        e.bytes(value);
                    }
                }
            }
            Entry::IngestFile { newest, keys, file } => {
                e.u8(INGEST_FILE).timestamp(*newest).span(keys).bytes(file);
            }
            Entry::Erase { versions, rest } => {
                e.u8(ERASE).keys(rest.as_slice()).varint(versions.len() as u64);
                for (key, at) in versions {
                    e.key(key).timestamp(*at);
                }
            }
            Entry::Reset { keys, cut, erased } => {
                e.u8(RESET).span(keys).timestamp(*cut).varint(erased.len() as u64);
                for span in erased {
                    e.span(span);
                }
            }
        }
    }

    pub(crate) fn decode(d: &mut Decoder) -> Result<Self, CodecError> {
        Ok(match d.u8()? {
            INGEST => Entry::Ingest { newest: d.timestamp()?, versions: list(d, key_version)? },
            INGEST_FILE => Entry::IngestFile { newest: d.timestamp()?, keys: d.span()?, file: d.bytes()? },
            ERASE => {
                Entry::Erase { rest: d.keys()?.pop(), versions: list(d, |d| Ok((d.key()?, d.timestamp()?)))? }
            }
            RESET => Entry::Reset { keys: d.span()?, cut: d.timestamp()?, erased: list(d, Decoder::span)? },
            other => return Err(CodecError::Tag(other)),
        })
    }

    /// The timestamp at which an ingest counts as a commit.
    pub(crate) fn newest(&self) -> Option<Timestamp> {
        match self {
            Entry::Ingest { newest, .. } | Entry::IngestFile { newest, .. } => Some(*newest),
            Entry::Erase { .. } | Entry::Reset { .. } => None,
        }
    }

    /// True if the entry takes in files, which the data engine does before all else in a batch.
    pub(crate) fn moves_files(&self) -> bool {
        matches!(self, Entry::IngestFile { .. } | Entry::Reset { .. })
    }
}

impl State {
    pub(crate) fn apply_rewrite(&mut self, entry: Entry, batch: &mut WriteBatch) -> Effect {
        let newest = entry.newest().unwrap_or_default();
        self.last_commit = self.last_commit.max(newest);
        match &entry {
            Entry::Erase { .. } | Entry::Reset { .. } => self.watch.reset(),
            _ if !self.watch.is_listing(newest) => {}
            Entry::Ingest { versions, .. } => {
                self.watch.wrote(versions.iter().map(|version| (&version.key, version.at)))
            }
            Entry::IngestFile { keys, .. } => self.watch.wrote_in(std::slice::from_ref(keys), newest),
        }
        match entry {
            Entry::Ingest { versions, .. } => {
                let (mut keys, mut values, mut ends) =
                    (Vec::new(), Vec::new(), Vec::with_capacity(versions.len()));
                for KeyVersion { key, at, value } in &versions {
                    assert!(self.descriptor.span.contains(key.as_bytes()), "an ingest outside of its shard");
                    meridian_mvcc::push_version(
                        (&mut keys, &mut values),
                        key.as_bytes(),
                        *at,
                        value.as_deref(),
                    );
                    ends.push((keys.len(), values.len()));
                }
                batch.put_rows(KeyValues::new(keys, values, ends));
            }
            Entry::IngestFile { keys, file, .. } => {
                assert!(self.descriptor.span.contains_span(&keys), "an ingest outside of its shard");
                batch.ingest(version::versions_in(&keys), file);
            }
            Entry::Erase { versions, rest } => {
                batch.may_revive_rows();
                meridian_mvcc::erase_versions(batch, versions.iter().map(|(key, at)| (key, *at)));
                return Effect::Rewritten { newest, rest };
            }
            Entry::Reset { keys, cut, erased } => {
                assert!(self.descriptor.span.contains_span(&keys), "a reset outside of its shard");
                batch.settle(local::group_span(self.group));
                self.revoke_abandoned(&keys, cut, batch);
                self.drop_holds(&keys, batch);
                for span in &erased {
                    meridian_mvcc::erase_span(batch, span);
                }
            }
        }
        Effect::Rewritten { newest, rest: None }
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::Ballot;

    use super::*;
    use crate::command::Command;

    #[test]
    fn bytes_are_frozen() {
        let (key, at) = (Key::copy_from(b"k"), Timestamp::from_nanos(u64::from_be_bytes(*b"TTTTTTTT")));
        let version = |value| KeyVersion { key: key.clone(), at, value };
        let (versions, file) = (vec![version(None), version(Some(Bytes::from("v")))], Bytes::from("f"));
        let cases: [(Entry, &[u8]); 4] = [
            (
                Entry::Ingest { newest: at, versions },
                b"\x01TTTTTTTT\x02\x01kTTTTTTTT\0\x01kTTTTTTTT\x01\x01v",
            ),
            (Entry::IngestFile { newest: at, keys: Span::ALL, file }, b"\x02TTTTTTTT\0\0\x01f"),
            (
                Entry::Erase { versions: vec![(key.clone(), at)], rest: Some(key) },
                b"\x03\x01\x01k\x01\x01kTTTTTTTT",
            ),
            (Entry::Reset { keys: Span::ALL, cut: at, erased: vec![Span::ALL] }, b"\x04\0\0TTTTTTTT\x01\0\0"),
        ];
        for (entry, golden) in cases {
            let command = Command::Rewrite(entry);
            let bytes = command.encode(Ballot::ZERO);
            assert_eq!(bytes.to_vec(), [&b"\x01\0\0\x1a"[..], golden].concat());
            assert!((0..bytes.len()).all(|end| Command::decode(bytes.slice(..end)).is_err()));
            assert_eq!(Command::decode(bytes), Ok((Ballot::ZERO, command)));
        }
    }
}
