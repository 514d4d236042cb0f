//! A receipt and its text.
//!
//! ```text
//!   r1-LINEAGE.VIEW.TIMESTAMP-LINEAGE.VIEW.TIMESTAMP-CHECKSUM        all numbers in base 36
//! ```
//! Each [`Trace`] follows the stamps as `-_LINEAGE.DATABASE.BASE.COUNT.ORIGIN.NUMBER...`. Its first COUNT dots are the
//! own writes, and the others its version vector.
//!
//! The text needs no escaping in a cookie, a URL or an SQL string. The checksum finds a text that was cut or changed by
//! accident. It is no signature.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use meridian_available::{Context, Dot, Origin, Write};
use meridian_catalog::DatabaseId;
use meridian_datum::SqlError;
use meridian_types::Timestamp;

/// The stamps that a receipt may have.
pub(super) const STAMPS_MAX: usize = 16;

/// The dots that a receipt may have.
const DOTS_MAX: usize = 1024;

const FORMAT: &str = "r1";
const RADIX: u32 = 36;

/// Stands for all commits of one view of one cluster up to a timestamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stamp {
    /// The id of the cluster's first primary, which its standby shares.
    pub lineage: u128,
    pub view: u64,
    pub at: Timestamp,
}

/// Stands for the tentative state of one database's available tables that a session has seen.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Trace {
    pub context: Context,
    /// The session's last write, or several in a merged receipt. Only their rejection concerns the client.
    pub own: BTreeSet<Dot>,
}

impl Trace {
    pub fn note_own(&mut self, write: &Write) {
        self.context.merge(&write.context);
        self.context.seen.add(write.dot);
        self.own = [write.dot].into();
    }

    fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.own.iter().copied().chain(self.context.seen.dots())
    }
}

/// A lineage and one of its databases.
pub type Place = (u128, DatabaseId);

/// A version vector over clusters. Each view has its own stamp, because a later view may lack commits of an earlier one.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Receipt {
    stamps: BTreeMap<(u128, u64), Timestamp>,
    pub traces: BTreeMap<Place, Trace>,
}

impl Receipt {
    pub fn stamps(&self) -> impl Iterator<Item = Stamp> + '_ {
        self.stamps.iter().map(|(&(lineage, view), &at)| Stamp { lineage, view, at })
    }

    /// Adds stamps. Two of the same view merge into the later one.
    pub fn with(mut self, stamps: impl IntoIterator<Item = Stamp>) -> Self {
        for stamp in stamps {
            let at = self.stamps.entry((stamp.lineage, stamp.view)).or_insert(stamp.at);
            *at = stamp.at.max(*at);
        }
        self
    }

    /// Adds traces. Two of the same database merge.
    pub fn with_traces(mut self, traces: impl IntoIterator<Item = (Place, Trace)>) -> Self {
        for (place, trace) in traces {
            let known = self.traces.entry(place).or_default();
            known.context.merge(&trace.context);
            known.own.extend(trace.own);
        }
        self
    }

    /// Adds all of another receipt.
    pub(super) fn and(self, other: Receipt) -> Self {
        self.with(other.stamps()).with_traces(other.traces)
    }

    /// Returns 22023 for too many stamps, traces or dots.
    pub fn within_limit(self) -> Result<Self, SqlError> {
        if self.traces.len() > STAMPS_MAX || self.traces.values().flat_map(Trace::dots).count() > DOTS_MAX {
            let message =
                format!("a receipt can name at most {DOTS_MAX} tentative writes in {STAMPS_MAX} databases");
            return Err(SqlError::invalid_parameter(message).with_hint("Merge fewer receipts."));
        }
        if self.stamps.len() <= STAMPS_MAX {
            return Ok(self);
        }
        let message = format!("a receipt can name at most {STAMPS_MAX} clusters or views");
        Err(SqlError::invalid_parameter(message)
            .with_hint("Merge fewer receipts. DISCARD ALL forgets those that the session has taken in."))
    }
}

fn digits(number: impl Into<u128>) -> String {
    let radix = u128::from(RADIX);
    let rests = std::iter::successors(Some(number.into()), |rest| (*rest >= radix).then(|| rest / radix));
    let backwards: Vec<char> =
        rests.filter_map(|rest| char::from_digit((rest % radix) as u32, RADIX)).collect();
    backwards.into_iter().rev().collect()
}

/// FNV-1a.
fn checksum(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.stamps.is_empty() {
            return Ok(());
        }
        let text = |s: Stamp| [digits(s.lineage), digits(s.view), digits(s.at.as_nanos())].join(".");
        let traces = self.traces.iter().map(|(place, trace)| trace_text(*place, trace));
        let stamps = self.stamps().map(text).chain(traces).collect::<Vec<_>>().join("-");
        write!(f, "{FORMAT}-{stamps}-{}", digits(checksum(&stamps)))
    }
}

fn trace_text((lineage, database): Place, trace: &Trace) -> String {
    let head = [database.0.into(), trace.context.base.as_nanos(), trace.own.len() as u64];
    let numbers = head.into_iter().chain(trace.dots().flat_map(|dot| [dot.origin.0, dot.number]));
    format!("_{}.{}", digits(lineage), numbers.map(digits).collect::<Vec<_>>().join("."))
}

fn parse_trace(text: &str) -> Option<(Place, Trace)> {
    let (lineage, rest) = text.strip_prefix('_')?.split_once('.')?;
    let numbers =
        rest.split('.').take(2 * DOTS_MAX + 5).map(|digits| u64::from_str_radix(digits, RADIX).ok());
    let numbers: Vec<u64> = numbers.collect::<Option<_>>()?;
    let (&[database, base, own], pairs) = numbers.split_first_chunk::<3>()?;
    let mut dots =
        pairs.as_chunks::<2>().0.iter().map(|&[origin, number]| Dot { origin: Origin(origin), number });
    let own = dots.by_ref().take(own as usize).collect();
    let place = (u128::from_str_radix(lineage, RADIX).ok()?, DatabaseId(database.try_into().ok()?));
    Some((place, Trace { context: Context { base: Timestamp::from_nanos(base), seen: dots.collect() }, own }))
}

fn parse_stamp(text: &str) -> Option<Stamp> {
    let mut numbers = text.split('.').map(|digits| u128::from_str_radix(digits, RADIX).ok());
    Some(Stamp {
        lineage: numbers.next()??,
        view: numbers.next()??.try_into().ok()?,
        at: Timestamp::from_nanos(numbers.next()??.try_into().ok()?),
    })
}

impl FromStr for Receipt {
    type Err = SqlError;

    /// The empty text is the receipt of nothing.
    fn from_str(text: &str) -> Result<Self, SqlError> {
        let text = text.trim();
        let stamps = text.split('-').skip(1).take(STAMPS_MAX + 1).map_while(parse_stamp);
        let traces = text.split('-').take(2 * STAMPS_MAX + 2).filter_map(parse_trace);
        let receipt = Receipt::default().with(stamps).with_traces(traces).within_limit()?;
        // A receipt has one spelling, so this comparison checks the format and the checksum.
        if receipt.to_string() != text {
            return Err(SqlError::invalid_parameter("malformed receipt")
                .with_hint("Pass the whole text of SHOW receipt, or an empty one."));
        }
        Ok(receipt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(stamps: &[(u128, u64, u64)]) -> Receipt {
        let stamp =
            |&(lineage, view, at): &(u128, u64, u64)| Stamp { lineage, view, at: Timestamp::from_nanos(at) };
        Receipt::default().with(stamps.iter().map(stamp))
    }

    #[test]
    fn the_text_stays_as_it_is() {
        assert_eq!(of(&[(36, 1, 35), (0, 2, 1_296)]).to_string(), "r1-0.2.100-10.1.z-1aatjoh");
    }

    #[test]
    fn a_text_that_was_cut_or_changed_is_refused() {
        let dots = [(u64::MAX, 3), (5, 40)].map(|(origin, number)| Dot { origin: Origin(origin), number });
        let context = Context { base: Timestamp::from_nanos(99), seen: dots.into_iter().collect() };
        let trace = ((7, DatabaseId(50)), Trace { context, own: [dots[1]].into() });
        let receipt = of(&[(u128::MAX, u64::MAX, u64::MAX), (7, 1, 0)]).with_traces([trace]);
        let text = receipt.to_string();
        assert_eq!(text.parse::<Receipt>().unwrap(), receipt);
        for at in 1..text.len() {
            assert!(text[..at].parse::<Receipt>().is_err(), "cut at {at}");
            for other in ["0", "z", "-", ".", "+", "é", ""] {
                let changed = format!("{}{other}{}", &text[..at], &text[at + 1..]);
                assert_eq!(changed.parse::<Receipt>().is_ok(), changed == text, "{changed}");
            }
        }
    }

    #[test]
    fn a_merge_keeps_the_later_timestamp_of_each_view() {
        let (a, b) = (of(&[(1, 1, 5), (2, 1, 9)]), of(&[(1, 1, 7), (2, 1, 3), (2, 2, 20)]));
        let both = of(&[(1, 1, 7), (2, 1, 9), (2, 2, 20)]);
        assert_eq!(a.clone().with(b.stamps()), both);
        assert_eq!(b.with(a.stamps()), both);
    }

    #[test]
    fn sixteen_clusters_are_the_limit() {
        let text = |count| of(&(0..count).map(|lineage| (lineage, 1, 1)).collect::<Vec<_>>()).to_string();
        assert!(text(16).parse::<Receipt>().is_ok());
        assert!(text(17).parse::<Receipt>().unwrap_err().message.contains("at most 16"));
    }
}
