//! The SQL functions that change a slot, or read it through the stream that subscribers get.

use meridian_catalog::SlotReader;
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::{SlotCall, SlotRead, Statement, passed_present};
use meridian_stream::StreamMessage;
use meridian_types::Timestamp;

use super::keeper::SlotKeeper;
use super::lifecycle::NewSlot;
use crate::node::Services;
use crate::replication::plugin::{PluginOptions, of_slot, slot_reader};
use crate::view::View;

/// See [`meridian_exec::SessionView::change_slot`].
pub(crate) async fn change_slot(
    view: &View,
    stmt: &Statement,
    name: &str,
    call: SlotCall<'_>,
) -> Result<Option<Timestamp>> {
    match call {
        SlotCall::Create { plugin, is_temporary } => {
            let new = NewSlot { name, plugin, is_temporary };
            if new.logs_all_tables() && stmt.txn.written_bytes() > 0 {
                let message =
                    "cannot create logical replication slot in transaction that has performed writes";
                return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
            }
            view.create_slot(&stmt.catalog, new, &stmt.cancel).await.map(Some)
        }
        SlotCall::Drop => view.drop_slot(name, &stmt.cancel).await.map(|()| None),
        SlotCall::Advance(up_to) => {
            let (shared, reader) = (&view.shared, slot_reader(&view.shared, &view.info.lock()));
            // A slot moves only over the past, and another node may have named this place a moment ago.
            stmt.cancel.guard(passed_present(&*shared.kv)).await??;
            let slot = stmt.cancel.guard_write(shared.slots().advance(name, up_to, Some(reader))).await?;
            Ok(Some(slot.confirmed))
        }
    }
}

/// The messages of the transactions that the slot has not confirmed, up to the limits of `read`.
pub(crate) async fn read_slot(
    shared: &Services,
    stmt: &Statement,
    reader: SlotReader,
    read: SlotRead,
) -> Result<Vec<StreamMessage>> {
    let slots = shared.slots();
    let database = stmt.catalog.database(stmt.session.database()).map(|d| d.id).unwrap_or_default();
    stmt.cancel.guard(slots.check_history(&read.slot, Timestamp::ZERO)).await??;
    let slot = stmt.cancel.guard(slots.take(&read.slot, database, reader)).await??;
    let mut keeper = SlotKeeper::new(slots.clone(), &slot, reader);
    let reading = async {
        let options = PluginOptions::of(&slot, &read.options, stmt.context().eval(0))?;
        if !read.is_binary && !options.is_textual() {
            let (plugin, verb) = (&slot.plugin, if read.consumes { "get" } else { "peek" });
            let message = format!(
                "logical decoding output plugin \"{plugin}\" produces binary output, but function \
                 \"pg_logical_slot_{verb}_changes(name,pg_lsn,integer,text[])\" expects textual data"
            );
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let present = passed_present(&*shared.kv).await?;
        let until = read.up_to.map_or(present, |place| place.seen().min(present));
        let (mut messages, mut memory, mut seen) = (Vec::new(), stmt.memory.reservation(), until);
        let regions = meridian_introspection::shows_regions(&*stmt.session);
        let mut changes = options.stream(shared, &slot, regions, slot.confirmed);
        'stream: while until > slot.confirmed
            && let Some(piece) = changes.next(until).await.map_err(|e| of_slot(&read.slot, e))?
        {
            for message in piece {
                memory.grow(message.body.len() + size_of::<StreamMessage>())?;
                let end = message.is_commit.then(|| message.place.seen());
                messages.extend((!message.body.is_empty()).then_some(message));
                if let Some(end) = end.filter(|_| read.count.is_some_and(|count| messages.len() >= count)) {
                    seen = end;
                    break 'stream;
                }
            }
        }
        changes.take_warnings().for_each(|warning| stmt.session.warn(warning));
        keeper.cover(seen).await?;
        Ok::<_, SqlError>((messages, seen))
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
