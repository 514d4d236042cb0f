//! Loads that come as sorted files, at their leader (docs/decisions/0063).
//!
//! A file is made by its gateway and not looked into, so its timestamp has to be known before:
//!
//! ```text
//!   OpenMark{keys} --the span is void--> entry: an open mark at m --> MarkOpened{m}
//!   HideFile{m}    --still void--------> entry: the file, whose versions lie at m and name m --> Staged
//! ```
//! From its entry on the mark holds the horizon and fills back, and tells readers what to pass over. It locks nothing: others may
//! write into the span until the file comes, which is then refused.
//!
//! Invariant: when a file is proposed, no key of its span has a version, or is locked by another transaction. So its versions are the
//! newest of their keys, old as their timestamp is.

use bytes::Bytes;
use meridian_types::{Span, Timestamp, TxnId};

use crate::command::Command;
use crate::fetch::Missed;
use crate::leader::Work;
use crate::loads::{Keys, Piece};
use crate::marks::{Fate, Mark};
use crate::planted::Planted;
use crate::replica::{Replica, Step};
use crate::{RequestId, ShardError};

/// What is asked for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum FileStep {
    Open { layer: u32 },
    Hide { mark: Timestamp, file: Bytes },
}

impl Replica {
    pub(crate) fn hide_file(&mut self, id: RequestId, work: Work, deadline: Timestamp, cx: &mut Step<'_>) {
        let Work::File { txn, chunk, keys, step } = work else { unreachable!("the caller matched") };
        if !self.admit_chunk(id, txn.id, chunk, cx) {
            return;
        }
        let keys = if self.config.has(Planted::FileClaimsNeighbours) { keys.bounds() } else { keys };
        match self.is_free_for_file(&txn.id, &keys, cx) {
            Ok(true) => {}
            Err(missed) if cx.may_fetch(id) => {
                return self.await_fetch(id, Work::File { txn, chunk, keys, step }.into(), missed, cx);
            }
            Ok(false) | Err(_) => return cx.reply(id, Err(ShardError::WouldBlock)),
        }
        let (hidden, command) = match step {
            FileStep::Open { layer } => {
                // Above the present, too: fills have come as far as that.
                let Ok(mark) = self.assign(cx.now.latest(), Timestamp::MAX, cx) else {
                    return self.defer(id, Work::File { txn, chunk, keys, step }, deadline, cx);
                };
                (Keys::ToCome(keys.clone(), mark), Command::OpenMark { txn: txn.id, layer, mark, keys })
            }
            FileStep::Hide { mark, file } => {
                let takes_it = |known: &Mark| {
                    known.txn == txn.id && known.fate == Fate::Open && known.span.contains_span(&keys)
                };
                if !self.state.marks.get(mark).is_some_and(takes_it) {
                    return cx.reply(id, Err(ShardError::WouldBlock));
                }
                (Keys::InFile(keys.clone()), Command::HideFile { mark, keys, file })
            }
        };
        self.propose_chunk(id, (txn.id, chunk), vec![Piece { keys: hidden, keeps_keys: false, command }], cx);
    }

    fn is_free_for_file(&mut self, txn: &TxnId, keys: &Span, cx: &Step<'_>) -> Result<bool, Missed> {
        Ok(self.leader_mut().locks.is_alone_in(txn, keys)
            && (self.config.has(Planted::FileAmongRows) || self.is_void(keys, cx)?))
    }
}
