//! Reads a slot for `pg_logical_slot_peek_binary_changes` and its sibling, through the stream that subscribers get.

use std::time::Duration;

use meridian_catalog::SlotReader;
use meridian_datum::Result;
use meridian_exec::{SlotRead, Slots, Statement, sql_error};
use meridian_stream::StreamMessage;
use meridian_types::Timestamp;

use super::keeper::SlotKeeper;
use crate::node::Services;
use crate::replication::plugin::{PluginOptions, of_slot};

/// The messages of the transactions that the slot has not confirmed, up to the limits of `read`.
pub(crate) async fn read_slot(
    shared: &Services,
    stmt: &Statement,
    reader: SlotReader,
    read: SlotRead,
) -> Result<Vec<StreamMessage>> {
    let slots = Slots::new(shared.kv.clone(), shared.server.cluster.gc_ttl());
    let database = stmt.catalog.database(stmt.session.database()).map(|d| d.id).unwrap_or_default();
    stmt.cancel.guard(slots.check_history(&read.slot, Timestamp::ZERO)).await??;
    let options = PluginOptions::of(&read.options)?;
    let slot = stmt.cancel.guard(slots.take(&read.slot, database, reader)).await??;
    let mut keeper = SlotKeeper::new(slots.clone(), &slot, reader);
    let reading = async {
        // Every commit that has been acknowledged lies below this moment. The stream also reads the catalog after it.
        let present = shared.kv.now().map_err(sql_error)?.latest();
        let until = read.up_to.map_or(present, |place| place.seen().min(present));
        while shared.kv.now().map_err(sql_error)?.earliest() <= until {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let (mut messages, mut memory, mut seen) = (Vec::new(), stmt.memory.reservation(), until);
        let regions = meridian_introspection::shows_regions(&*stmt.session);
        let mut changes = options.stream(shared, (database, regions), slot.confirmed, stmt.context().eval(0));
        'stream: while until > slot.confirmed
            && let Some(piece) = changes.next(until).await.map_err(|e| of_slot(&read.slot, e))?
        {
            for message in piece {
                memory.grow(message.body.len() + size_of::<StreamMessage>())?;
                let end = message.is_commit().then(|| message.place.seen());
                messages.push(message);
                if let Some(end) = end.filter(|_| read.count.is_some_and(|count| messages.len() >= count)) {
                    seen = end;
                    break 'stream;
                }
            }
        }
        keeper.cover(seen).await?;
        Ok::<_, meridian_datum::SqlError>((messages, seen))
    };
    let done = stmt.cancel.guard(meridian_exec::contained(reading)).await.and_then(|done| done);
    let confirmed = done.as_ref().ok().filter(|_| read.consumes).map(|(_, seen)| *seen);
    if slot.is_temporary {
        // It stays with its session, which has a keeper for it.
        slots.renew(&read.slot, reader, confirmed).await?;
    } else {
        keeper.confirm(confirmed.unwrap_or_default());
        keeper.release().await?;
    }
    done.map(|(messages, _)| messages)
}
