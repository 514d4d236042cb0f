//! Plain reads of keys that a load may have hidden. The leaders lay its versions over the snapshot, and lock nothing.

use std::sync::Arc;

use meridian_shard::{ReadMode, ReadOp, ReadResult, Request, Response, TxnRef};
use meridian_types::Timestamp;

use crate::call::{Failure, Resend, Tries, unexpected};
use crate::gateway::Core;
use crate::read::Reader;
use crate::router::Shard;
use crate::txn::Txn;

/// Reads the snapshot at `at`, under the transaction's hidden writes of the layers below `below_layer`.
pub(crate) struct OwnReader<'a> {
    pub(crate) txn: &'a Txn,
    pub(crate) at: Timestamp,
    pub(crate) below_layer: u32,
}

impl Reader for OwnReader<'_> {
    fn core(&self) -> &Core {
        self.txn.core()
    }

    async fn read_shard(
        &self,
        shard: &Arc<Shard>,
        ops: Vec<ReadOp>,
        _is_point: bool,
        tries: &mut Tries,
    ) -> Result<Vec<ReadResult>, Failure> {
        let (core, group) = (self.txn.core(), shard.group());
        // Only a shard with hidden writes must still know the transaction.
        let registration = {
            let state = self.txn.open().map_err(Failure::GaveUp)?;
            let touched = state.touched.iter().find(|touched| touched.shard.group() == group);
            touched.and_then(|touched| touched.registration).filter(|_| state.load.keys.contains_key(&group))
        };
        let txn = TxnRef { id: self.txn.open_id(), registration };
        let mode = ReadMode::Own { txn, at: self.at, below_layer: self.below_layer };
        let make = || Request::Read { mode, ops: ops.clone() };
        let response = core.ask(shard, tries, Resend::Always, &make).await?;
        self.txn.live().traffic.note(group, shard.leader() != Some(core.node), &response);
        match response {
            Response::Read { results, .. } => Ok(results),
            other => Err(Failure::GaveUp(unexpected("a read of a load", &other))),
        }
    }
}
