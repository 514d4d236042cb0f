//! A replica's log entries and stored state after a time shift (docs/decisions/0124).
//!
//! Invariant (I-6): shifting commutes with applying. A replica that applies an entry and then shifts its state ends
//! like one that shifts both and then applies, so replicas may shift at any position of the log.
//!
//! The one exception is an abandoned span of the change log, which is forgotten. Its keys contain times, so after the
//! shift it would cover new entries. The next trim abandons the old ones again.
//!
//! A transaction's id keeps its `first_start`, which is only a name and an age.

use bytes::Bytes;
use meridian_keys::local;
use meridian_storage::StorageError;
use meridian_types::{Duration, Timestamp, TxnId};

use crate::Outcome;
use crate::abandon::is_trim;
use crate::absorb::Seal;
use crate::codec::CodecError;
use crate::command::{Command, OutcomeRecord, PrepareRecord};
use crate::marks::{Fate, Mark};
use crate::outcomes::OUTCOME_EPOCH;
use crate::standby::Entry;
use crate::state::{Position, corrupt};

/// A shift is a multiple of this, so that outcome records stay in their retention classes.
pub const UNIT: Duration = OUTCOME_EPOCH;

/// Shifts the versions in a sorted file.
pub type FileShift<'a> = &'a dyn Fn(Bytes) -> Result<Bytes, StorageError>;

fn shift<'a>(times: impl IntoIterator<Item = &'a mut Timestamp>, by: Duration) {
    times.into_iter().for_each(|at| *at = at.shifted_back(by));
}

fn shift_outcome(outcome: &mut Outcome, by: Duration) {
    if let Outcome::Committed(s) = outcome {
        shift([s], by);
    }
}

/// A log entry's command with all timestamps `by` earlier.
pub fn entry(bytes: Bytes, by: Duration, shift_file: FileShift<'_>) -> Result<Bytes, StorageError> {
    let (origin, mut command) = Command::decode(bytes).map_err(|e| corrupt("log entry", e))?;
    if matches!(&command, Command::Abandon { span, unread: false, .. } if is_trim(span)) {
        return Ok(Command::ForgetAll { txns: Vec::new() }.encode(origin));
    }
    // No arm has a wildcard, so that a new command must be judged.
    match &mut command {
        Command::Commit { s: at, .. }
        | Command::Decide { s: at, .. }
        | Command::AbortRecord { at, .. }
        | Command::Split { floor: at, .. }
        | Command::Seal { floor: at, .. }
        | Command::Collect { horizon: at }
        | Command::Fill { at, .. }
        | Command::Abandon { at, .. }
        | Command::OpenMark { mark: at, .. }
        | Command::Rewrite(Entry::Reset { cut: at, .. }) => shift([at], by),
        Command::FillFile { at, file }
        | Command::HideFile { mark: at, file, .. }
        | Command::Rewrite(Entry::IngestFile { newest: at, file, .. }) => {
            shift([at], by);
            *file = shift_file(std::mem::take(file))?;
        }
        Command::Purge(purge) => shift([&mut purge.record.0], by),
        Command::Prepare(record) => shift([&mut record.prepare_ts, &mut record.max_ts], by),
        Command::Resolve { outcome, .. } => shift_outcome(outcome, by),
        Command::Hide(hidden) => shift([&mut hidden.mark, &mut hidden.at], by),
        Command::Erase { mark, versions, .. } => {
            shift(versions.iter_mut().map(|(_, at)| at).chain([mark]), by);
        }
        Command::Rewrite(Entry::Ingest { newest, versions }) => {
            shift(versions.iter_mut().map(|version| &mut version.at).chain([newest]), by);
        }
        Command::Rewrite(Entry::Erase { versions, .. }) => shift(versions.iter_mut().map(|(_, at)| at), by),
        Command::Stage { .. }
        | Command::Forget { .. }
        | Command::ForgetAll { .. }
        | Command::Rollback { .. }
        | Command::Lead
        | Command::Settle
        | Command::Withdraw { .. }
        | Command::Unseal
        | Command::Absorb { .. }
        | Command::Outrank { .. }
        | Command::PassLocks { .. }
        | Command::Hold(_) => {}
    }
    Ok(command.encode(origin))
}

/// A record of the family State with all timestamps `by` earlier; `None` if it goes. Its key does not grow.
///
/// # Panics
/// If `by` is no multiple of [`UNIT`].
pub fn record(key: Bytes, value: Bytes, by: Duration) -> Result<Option<(Bytes, Bytes)>, StorageError> {
    assert!(by.as_nanos().is_multiple_of(UNIT.as_nanos()), "a shift of {by:?} would split a retention class");
    let damaged = |error| corrupt("state record", error);
    let group = local::group_of(&key).map_err(|_| damaged(CodecError::Short))?;
    let shifted = if key == local::applied(group) {
        let mut position = Position::decode(&value)?;
        shift([&mut position.last_commit, &mut position.floor, &mut position.decided], by);
        (key, position.encode())
    } else if key == local::gc_horizon(group) {
        let horizon = <[u8; 8]>::try_from(&value[..]).map_err(|_| damaged(CodecError::Short))?;
        let horizon = Timestamp::from_nanos(u64::from_be_bytes(horizon)).shifted_back(by);
        (key, Bytes::copy_from_slice(&horizon.as_nanos().to_be_bytes()))
    } else if key == local::seal(group) {
        let seal = Seal::decode(value).map_err(damaged)?;
        (key, Seal { floor: seal.floor.shifted_back(by), ..seal }.encode())
    } else if local::decode_prepared(&key).is_ok() {
        let mut record = PrepareRecord::decode(value).map_err(damaged)?;
        shift([&mut record.prepare_ts, &mut record.max_ts], by);
        (key, record.encode())
    } else if let Ok((_, place)) = local::decode_outcome(&key) {
        let mut record = OutcomeRecord::decode(value).map_err(damaged)?;
        shift_outcome(&mut record.outcome, by);
        let place = TxnId { first_start: place.first_start.shifted_back(by), ..place };
        (local::outcome(group, &place), record.encode())
    } else if let Ok((_, at, span)) = local::decode_abandoned(&key) {
        if is_trim(&span) {
            return Ok(None);
        }
        (local::abandoned(group, at.shifted_back(by), &span), value)
    } else if let Ok((_, at)) = local::decode_load_mark(&key) {
        let mut mark = Mark::decode(value).map_err(damaged)?;
        if let Fate::Shown(s) = &mut mark.fate {
            shift([s], by);
        }
        (local::load_mark(group, at.shifted_back(by)), mark.encode())
    } else {
        (key, value)
    };
    Ok(Some(shifted))
}

#[cfg(test)]
mod tests {
    use meridian_keys::change_log::{Lane, Section, apart_before};
    use meridian_keys::home::Home;
    use meridian_types::{Ballot, GroupId, Key, NodeId, Span};

    use super::*;
    use crate::marks::HiddenChunk;

    const GROUP: GroupId = GroupId::new(7);
    const TXN: TxnId = TxnId { first_start: Timestamp::from_nanos(1 << 60), node: NodeId::new(1), seq: 2 };

    fn at(units: u64) -> Timestamp {
        Timestamp::from_nanos(units * UNIT.as_nanos())
    }

    fn prepared(t: Timestamp) -> PrepareRecord {
        PrepareRecord {
            txn: TXN,
            prepare_ts: t,
            max_ts: t.next(),
            coordinator: Key::MIN,
            writes: Vec::new(),
            staged_chunks: 0,
            participants: vec![Key::MIN],
        }
    }

    #[test]
    fn entries_move_with_their_files() {
        let commands = |t: Timestamp, file: &'static str| {
            let (file, writes) = (Bytes::from(file), Vec::new());
            let hidden = HiddenChunk { txn: TXN, chunk: 0, layer: 0, mark: t, at: t.next(), writes };
            [
                Command::Commit { txn: TXN, s: t, writes: Vec::new(), staged_chunks: 0 },
                Command::Prepare(prepared(t)),
                Command::Prepare(PrepareRecord { max_ts: Timestamp::MAX, ..prepared(t) }),
                Command::Resolve { txn: TXN, outcome: Outcome::Committed(t), others: Vec::new() },
                Command::Hide(hidden),
                Command::HideFile { mark: t, keys: Span::ALL, file: file.clone() },
                Command::FillFile { at: t, file },
                Command::Erase { mark: t, versions: vec![(Key::MIN, t.next())], rest: None },
                Command::Abandon { at: t, span: Span::ALL, unread: false },
                Command::Seal { left_generation: 3, floor: t },
            ]
            .map(|command| command.encode(Ballot::ZERO))
        };
        let shifted = commands(at(9), "old").map(|bytes| entry(bytes, UNIT, &|_| Ok("new".into())).unwrap());
        assert_eq!(shifted, commands(at(8), "new"));
    }

    #[test]
    fn records_move_with_their_keys() {
        let records = |t: Timestamp| {
            let outcome = OutcomeRecord { txn: TXN, outcome: Outcome::Committed(t), participants: vec![] };
            let mark = Mark { txn: TXN, layer: 0, span: Span::ALL, fate: Fate::Shown(t.next()) };
            [
                (local::prepared(GROUP, &TXN), prepared(t).encode()),
                (local::outcome(GROUP, &TxnId { first_start: t, ..TXN }), outcome.encode()),
                (local::outcome(GROUP, &TxnId { first_start: Timestamp::MAX, ..TXN }), outcome.encode()),
                (local::abandoned(GROUP, t, &Span::ALL), Bytes::new()),
                (local::load_mark(GROUP, t), mark.encode()),
                (local::gc_horizon(GROUP), Bytes::copy_from_slice(&t.as_nanos().to_be_bytes())),
            ]
        };
        let shifted = records(at(9)).map(|(key, value)| record(key, value, UNIT).unwrap().unwrap());
        assert_eq!(shifted, records(at(8)));
    }

    #[test]
    fn a_trim_of_the_change_log_is_forgotten() {
        let span = Lane { database: 1, number: 0 }.during(Section::Heads, Timestamp::ZERO..at(9));
        assert_eq!(record(local::abandoned(GROUP, at(9), &span), Bytes::new(), UNIT), Ok(None));
        let trim = Command::Abandon { at: at(9), span, unread: false }.encode(Ballot::ZERO);
        let shifted = Command::decode(entry(trim, UNIT, &Ok).unwrap()).unwrap().1;
        assert_eq!(shifted, Command::ForgetAll { txns: Vec::new() });
    }

    #[test]
    fn a_trim_of_rows_in_their_region_is_forgotten_but_not_a_dropped_region() {
        let home = Home::of_database(1, "eu");
        let is_kept =
            |span| record(local::abandoned(GROUP, at(9), &span), Bytes::new(), UNIT).unwrap().is_some();
        let trim = apart_before(home, at(9));
        assert!(is_kept(home.span()) && is_kept(home.span().starting_at(trim.start.clone())));
        assert!(!is_kept(trim));
    }
}
