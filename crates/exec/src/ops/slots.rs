//! Functions and tables on replication slots.

use meridian_catalog::{Slot, check_may_replicate};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState, parse_text, to_text};
use meridian_introspection::CatalogFunction;
use meridian_stream::Lsn;
use meridian_types::Timestamp;
use std::collections::HashMap;

use super::cluster::{text, timestamptz};
use super::standby::refuse_on_standby;
use crate::context::Statement;
use crate::session_view::{SlotCall, SlotRead};
use crate::slots::{Slots, lsn_text, passed_present};

type Rows = Vec<Vec<Datum>>;

fn lsn_type() -> DataType {
    DataType::from_name("pg_lsn").expect("a built-in type")
}

fn lsn(stmt: &Statement, place: Timestamp) -> Result<Datum> {
    parse_text(&stmt.eval, &lsn_text(place), &lsn_type())
}

/// The place that a slot's subscriber has confirmed: it has all that was committed before.
fn confirmed(stmt: &Statement, slot: &Slot) -> Result<Datum> {
    lsn(stmt, slot.confirmed.next())
}

fn place(stmt: &Statement, lsn: &Datum) -> Result<Timestamp> {
    let text = to_text(&stmt.eval, lsn, &lsn_type());
    let part = |part: &str| u64::from_str_radix(part, 16).ok();
    let parts = text.split_once('/').and_then(|(high, low)| Some(part(high)? << 32 | part(low)?));
    parts.map(Timestamp::from_nanos).ok_or_else(|| SqlError::invalid_text("pg_lsn", &text))
}

fn slots(stmt: &Statement) -> Slots {
    Slots::new(stmt.kv.clone(), stmt.session.retention())
}

/// Calls a function; none of the arguments is NULL.
pub(crate) async fn call(stmt: &Statement, function: CatalogFunction, args: &[Datum]) -> Result<Datum> {
    let site = stmt.kv.site();
    let frontier = site.frontier.filter(|_| !site.role.writes());
    match function {
        CatalogFunction::StandbyTime => return Ok(frontier.map_or(Datum::Null, timestamptz)),
        CatalogFunction::StandbyLsn => return frontier.map_or(Ok(Datum::Null), |at| lsn(stmt, at)),
        CatalogFunction::CurrentLsn if frontier.is_some() => {
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "recovery is in progress")
                .with_hint("Use pg_last_wal_replay_lsn() on a standby."));
        }
        CatalogFunction::CurrentLsn => {
            return lsn(stmt, stmt.cancel.guard(passed_present(&*stmt.kv)).await??);
        }
        _ => refuse_on_standby(&*stmt.kv, "logical replication")?,
    }
    if function == CatalogFunction::EmitMessage {
        let content = match &args[2] {
            Datum::Bytea(bytes) => bytes,
            text => text.expect_str().unwrap_or_default().as_bytes(),
        };
        let (is_transactional, prefix) =
            (args[0].expect_bool() == Some(true), args[1].expect_str().unwrap_or_default());
        let place = Box::pin(stmt.emit_message(is_transactional, prefix, content)).await?;
        return lsn(stmt, Timestamp::from_nanos(place.0));
    }
    if function == CatalogFunction::AdvanceOrigin {
        let (origin, to) = (args[0].expect_str().unwrap_or_default(), place(stmt, &args[1])?);
        return super::subscriptions::advance_origin(stmt, origin, to.as_nanos()).await;
    }
    check_may_replicate(&stmt.authority())?;
    let name = args[0].expect_str().unwrap_or_default();
    let call = match function {
        CatalogFunction::CreateSlot => {
            let is_said = |at: usize| args.get(at).and_then(Datum::expect_bool) == Some(true);
            if is_said(3) {
                return Err(SqlError::unsupported("a replication slot with two-phase decoding"));
            }
            if is_said(4) {
                return Err(SqlError::unsupported("a replication slot with failover"));
            }
            SlotCall::Create { plugin: args[1].expect_str().unwrap_or_default(), is_temporary: is_said(2) }
        }
        CatalogFunction::DropSlot => SlotCall::Drop,
        CatalogFunction::AdvanceSlot => match place(stmt, &args[1])? {
            Timestamp::ZERO => return Err(SqlError::invalid_parameter("invalid target WAL LSN")),
            up_to => SlotCall::Advance(up_to.prev()),
        },
        other => panic!("{other:?} is not about replication slots"),
    };
    match stmt.session.change_slot(stmt, name, call).await? {
        Some(confirmed) => Ok(function.record(vec![Datum::from(name), lsn(stmt, confirmed.next())?])),
        None => Ok(Datum::from("")),
    }
}

/// The rows of `pg_logical_slot_peek_changes` and its siblings.
pub(super) async fn changes(
    stmt: &Statement,
    args: &[Datum],
    consumes: bool,
    is_binary: bool,
) -> Result<Rows> {
    check_may_replicate(&stmt.authority())?;
    refuse_on_standby(&*stmt.kv, "logical replication")?;
    let null =
        |what: &str| SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("{what} must not be null"));
    let slot = args[0].expect_str().ok_or_else(|| null("slot name"))?.to_owned();
    let texts = args[3].expect_array().ok_or_else(|| null("options array"))?.elements();
    let texts: Option<Vec<String>> = texts.iter().map(|text| text.expect_str().map(str::to_owned)).collect();
    let texts = texts
        .ok_or_else(|| SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "array must not contain nulls"))?;
    if !texts.len().is_multiple_of(2) {
        return Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "array must have even number of elements",
        ));
    }
    let up_to = if args[1].is_null() { None } else { Some(Lsn(place(stmt, &args[1])?.as_nanos())) };
    let read = SlotRead {
        slot,
        // As in PostgreSQL, zero sets no limit.
        up_to: up_to.filter(|place| place.0 > 0),
        count: args[2].expect_int().filter(|count| *count != 0).map(|count| count.max(0) as usize),
        options: texts.chunks_exact(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect(),
        consumes,
        is_binary,
    };
    if consumes {
        stmt.announce_lasting_effect().await?;
    }
    let mut rows = Vec::new();
    for message in stmt.session.slot_changes(stmt, read).await? {
        let data = if is_binary {
            Datum::bytea(message.body)
        } else {
            // A text ends at a zero byte, which only a logical message can have.
            let text = message.body.split(|byte| *byte == 0).next().unwrap_or_default();
            Datum::from(&*String::from_utf8_lossy(text))
        };
        let place = lsn(stmt, Timestamp::from_nanos(message.place.0))?;
        rows.push(vec![place, meridian_datum::plain::xid_value(message.transaction), data]);
    }
    Ok(rows)
}

/// The rows of `pg_replication_slots`.
pub(super) async fn rows(stmt: &Statement) -> Result<Rows> {
    let slots = slots(stmt);
    let mut rows = Vec::new();
    for slot in stmt.cancel.guard(slots.list()).await?? {
        let database = stmt.catalog.database_by_id(slot.database);
        let reader = slots.reader(&slot)?;
        // Clients that keep the place of their last row want to find it at or behind this one, and rows lie before their commit.
        let restart = Timestamp::from_nanos(Lsn::of_row(slot.confirmed, 0).0);
        let is_lost = stmt.cancel.guard(slots.is_lost(&slot, &stmt.catalog)).await??;
        rows.push(vec![
            text(&slot.name),
            text(&slot.plugin),
            text("logical"),
            Datum::Int(i64::from(slot.database.0)),
            database.map_or(Datum::Null, |d| text(&d.name)),
            Datum::Bool(slot.is_temporary),
            Datum::Bool(reader.is_some()),
            reader.map_or(Datum::Null, |r| Datum::Int(i64::from(r.pid))),
            Datum::Null,
            Datum::Null,
            lsn(stmt, restart)?,
            confirmed(stmt, &slot)?,
            text(if is_lost { "lost" } else { "reserved" }),
            Datum::Null,
            Datum::Bool(false),
            Datum::Null,
            Datum::Null,
            Datum::Bool(false),
            if is_lost { text("wal_removed") } else { Datum::Null },
        ]);
    }
    Ok(rows)
}

/// The rows of `pg_stat_replication`: the sessions that read for a slot, and what their subscribers have confirmed.
pub(super) async fn reader_rows(stmt: &Statement) -> Result<Rows> {
    let slots = slots(stmt);
    let mut readers = Vec::new();
    for slot in stmt.cancel.guard(slots.list()).await?? {
        readers.extend(slots.reader(&slot)?.map(|reader| (reader, slot)));
    }
    if readers.is_empty() {
        return Ok(Vec::new());
    }
    let sessions = stmt.cancel.guard(stmt.session.sessions()).await??;
    let sessions: HashMap<_, _> = sessions.iter().map(|s| ((s.node, s.pid), s)).collect();
    let authority = stmt.authority();
    let mut rows = Vec::new();
    for (reader, slot) in readers {
        let session = sessions.get(&(reader.node, reader.pid));
        let user = session.map_or(Datum::Null, |s| text(&s.user));
        let role = session.map(|s| Datum::Int(i64::from(stmt.catalog.roles().id_of(&s.user).0)));
        let mut row = vec![
            Datum::Int(i64::from(reader.pid)),
            role.unwrap_or(Datum::Null),
            user,
            session.map_or(Datum::Null, |s| text(&s.application)),
        ];
        let Some(session) = session.filter(|s| authority.is(&s.user) || authority.is("pg_read_all_stats"))
        else {
            rows.push(row);
            continue;
        };
        let confirmed = confirmed(stmt, &slot)?;
        row.extend([
            super::sessions::client_address(stmt, session),
            Datum::Null,
            session.client.map_or(Datum::Null, |c| Datum::Int(i64::from(c.port()))),
            Datum::TimestampTz(session.started),
            Datum::Null,
            text("streaming"),
            // What was sent beyond that the session alone knows.
            Datum::Null,
            confirmed.clone(),
            confirmed.clone(),
            confirmed,
            Datum::Null,
            Datum::Null,
            Datum::Null,
            Datum::Int(0),
            text("async"),
            Datum::Null,
        ]);
        rows.push(row);
    }
    Ok(rows)
}
