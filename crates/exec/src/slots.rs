//! Replication slots in the store.
//!
//! Each step is a transaction of its own, whatever becomes of the one that the client has open: a slot is there at once, as in
//! PostgreSQL.

use std::sync::Arc;

use async_trait::boxed;
use bytes::Bytes;
use meridian_catalog::{CatalogSnapshot, DatabaseDesc, DatabaseId, Slot, SlotReader};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_keys::SystemKey;
use meridian_keys::change_log::Lane;
use meridian_kv_api::{Kv, KvError, Locking, ReadBound, ReadOnlyOptions};
use meridian_types::{Duration, Key, Span, Timestamp, TtInterval};

use crate::cancel::CancelHandle;
use crate::changes::rows_span;
use crate::kv_error::sql_error;
use crate::records;

/// For how long shards are asked how far back they reach. One that is away must not hold up a listing of the slots.
const ASKING_MAX: std::time::Duration = std::time::Duration::from_secs(2);

/// How often a new slot looks whether the prepared transactions have ended.
const PREPARED_POLL: std::time::Duration = std::time::Duration::from_millis(100);

/// The replication slots of the cluster.
#[derive(Clone)]
pub struct Slots {
    kv: Arc<dyn Kv>,
    /// For how long old versions of rows are kept.
    kept: Duration,
}

fn undefined(name: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("replication slot \"{name}\" does not exist"))
}

fn forked(name: &str) -> SqlError {
    let message = format!("cannot read from logical replication slot \"{name}\"");
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail(
            "The subscriber may have changes that this cluster has lost, in a failover, a recovery or a return to older \
             data directories.",
        )
        .with_hint("Drop the slot, make it anew and copy the tables again.")
}

fn key(name: &str) -> SystemKey {
    SystemKey::Slot(name.to_owned())
}

impl Slots {
    /// Those in a store that keeps old versions of rows for `kept` (the setting `gc.ttl`).
    pub fn new(kv: Arc<dyn Kv>, kept: Duration) -> Self {
        Slots { kv, kept }
    }

    /// Whether changes may be gone that the slot's subscriber needs. The setting alone does not tell: it may have been shorter,
    /// and shards give up their past with a dropped table (`gc.dropped_ttl`).
    ///
    /// # Errors
    /// The clock can't be read.
    #[boxed]
    pub async fn is_lost(&self, slot: &Slot, catalog: &CatalogSnapshot) -> Result<bool> {
        let now = self.now()?;
        if slot.is_lost(now, self.kept_at(now)?) || slot.has_forked(self.kv.site().runs.as_ref()) {
            return Ok(true);
        }
        let is_here = |schema| catalog.schema_by_id(schema).is_some_and(|s| s.database == slot.database);
        let tables = catalog.tables().filter(|table| is_here(table.schema) && catalog.is_published(table));
        let mut spans: Vec<Span> = match catalog.logs_changes() {
            true => Lane::all(slot.database.0).map(Lane::span).collect(),
            false => tables.map(|table| rows_span(catalog, table)).collect::<Result<_>>()?,
        };
        let families = crate::changes::logging_families(catalog, Some(slot.database));
        spans.extend(families.into_iter().map(meridian_keys::family::bounds));
        spans.extend([SystemKey::truncations(), Span::point(&SystemKey::CatalogVersion.encode())]);
        spans.sort_by(|a, b| a.start.cmp(&b.start));
        let read = tokio::time::timeout(ASKING_MAX, self.read_each_shard(spans, slot.confirmed)).await;
        Ok(matches!(read, Ok(Err(KvError::SnapshotTooOld { .. }))))
    }

    /// Reads one key as of a moment in each shard that has a part of some spans, which are in order.
    async fn read_each_shard(&self, spans: Vec<Span>, at: Timestamp) -> std::result::Result<(), KvError> {
        let txn =
            self.kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::At(at), single_operation: false });
        let mut unread = Key::new(Bytes::new());
        for span in spans {
            unread = unread.max(span.start.clone());
            while span.encloses(unread.as_bytes()) {
                txn.get(unread.clone(), Locking::PLAIN).await?;
                // The read has made the node learn where the shard ends.
                let shard = txn.stretches(Span::new(unread, None)).into_iter().next();
                let Some(end) = shard.and_then(|shard| shard.span.end) else { return Ok(()) };
                unread = end;
            }
        }
        Ok(())
    }

    /// The session that reads for a slot.
    ///
    /// # Errors
    /// The clock can't be read.
    pub fn reader(&self, slot: &Slot) -> Result<Option<SlotReader>> {
        Ok(slot.reader(self.now()?))
    }

    /// Makes a slot. A temporary one is held by its session, which has to renew it from then on.
    ///
    /// # Errors
    /// 42710 where there is one of the name.
    #[boxed]
    pub async fn create(&self, slot: &Slot) -> Result<()> {
        for gone in self.every().await? {
            if gone.is_gone(self.now()?) {
                self.change(&gone.name, |found, now, _| Ok((found.filter(|s| !s.is_gone(now)), ()))).await?;
            }
        }
        self.change(&slot.name, |found, _, is_again| match found {
            // What an attempt has made whose answer was lost.
            Some(same) if is_again && same == *slot => Ok((Some(same), ())),
            Some(_) => {
                let message = format!("replication slot \"{}\" already exists", slot.name);
                Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message))
            }
            None => Ok((Some(slot.clone()), ())),
        })
        .await
    }

    /// Makes a slot for a statement, and drops it again if the statement is cancelled meanwhile.
    ///
    /// # Errors
    /// The errors of [`Slots::create`]; 57014 if no slot is left; 40003 if that is unknown.
    #[boxed]
    pub async fn create_unless_cancelled(&self, slot: &Slot, cancel: &CancelHandle) -> Result<()> {
        let create = async {
            self.create(slot).await?;
            let Err(cancelled) = cancel.check() else { return Ok(()) };
            let undone = self.change(&slot.name, |found, _, _| Ok((found.filter(|s| s != slot), ()))).await;
            Err(undone.map_or_else(|_| sql_error(KvError::Ambiguous), |()| cancelled))
        };
        cancel.guard_write(create).await
    }

    /// Waits for the transactions that are prepared in a database now. A new slot must begin after them, because they
    /// have logged nothing for later publications, and a copy of the tables would lack their rows too.
    ///
    /// # Errors
    /// The store's.
    #[boxed]
    pub async fn await_prepared(&self, database: DatabaseId) -> Result<()> {
        let mut open = crate::two_phase::unfinished_in(&*self.kv, database.0).await?;
        while !open.is_empty() {
            tokio::time::sleep(PREPARED_POLL).await;
            let still = crate::two_phase::unfinished_in(&*self.kv, database.0).await?;
            open.retain(|id| still.contains(id));
        }
        Ok(())
    }

    /// Drops a slot.
    ///
    /// # Errors
    /// 42704 where there is none, 55006 while another session reads for it.
    #[boxed]
    pub async fn drop(&self, name: &str, reader: Option<SlotReader>) -> Result<()> {
        self.change(name, |found, now, is_again| match found {
            Some(slot) => slot.check_free(reader, now).map(|()| (None, ())),
            None if is_again => Ok((None, ())),
            None => Err(undefined(name)),
        })
        .await
    }

    /// Refuses to drop a database whose changes are being read.
    ///
    /// # Errors
    /// 55006
    #[boxed]
    pub async fn check_idle(&self, database: &DatabaseDesc) -> Result<()> {
        let now = self.now()?;
        let slots = self.list().await?;
        let used =
            slots.iter().filter(|slot| slot.database == database.id && slot.reader(now).is_some()).count();
        if used == 0 {
            return Ok(());
        }
        let message = format!("database \"{}\" is used by an active logical replication slot", database.name);
        Err(SqlError::new(SqlState::OBJECT_IN_USE, message).with_detail(match used {
            1 => "There is 1 active slot.".to_owned(),
            _ => format!("There are {used} active slots."),
        }))
    }

    /// Drops the slots of a database that has gone.
    ///
    /// # Errors
    /// 55006 while a session reads for one.
    #[boxed]
    pub async fn drop_all_of(&self, database: DatabaseId) -> Result<()> {
        for slot in self.list().await?.iter().filter(|slot| slot.database == database) {
            match self.drop(&slot.name, None).await {
                Err(e) if e.state == SqlState::UNDEFINED_OBJECT => {}
                dropped => dropped?,
            }
        }
        Ok(())
    }

    /// A slot by name.
    ///
    /// # Errors
    /// The store's.
    #[boxed]
    pub async fn find(&self, name: &str) -> Result<Option<Slot>> {
        let row = records::read(&*self.kv, key(name).encode()).await?;
        let slot = row.map(|row| Slot::decode(name, &row)).transpose()?;
        let now = self.now()?;
        Ok(slot.filter(|slot| !slot.is_gone(now)))
    }

    /// All slots, by name.
    ///
    /// # Errors
    /// The store's.
    #[boxed]
    pub async fn list(&self) -> Result<Vec<Slot>> {
        let mut slots = self.every().await?;
        let now = self.now()?;
        slots.retain(|slot| !slot.is_gone(now));
        Ok(slots)
    }

    /// Checks that a subscriber that has everything up to `from` has it from this history (H-1). If not, the slot is lost.
    ///
    /// # Errors
    /// 42704 where there is no such slot, 55000 where it is lost.
    #[boxed]
    pub async fn check_history(&self, name: &str, from: Timestamp) -> Result<()> {
        let site = self.kv.site();
        // A node that has just woken may not have begun its run yet.
        let runs = match site.runs {
            Some(_) => self.kv.vouch(Timestamp::ZERO).await.map_err(sql_error)?,
            None => None,
        };
        let is_between_views = site.history.iter().any(|change| change.cut < from && from < change.beginning);
        let is_foreign = |slot: &Slot| {
            is_between_views || runs.as_ref().is_some_and(|runs| slot.is_of_another_history(from, runs))
        };
        let mark = |slot: &mut Slot, now| {
            // A slot in use serves another client, whose changes are in order.
            slot.is_forked |= runs.is_some() && is_foreign(slot) && slot.reader(now).is_none();
            Ok(())
        };
        let slot = self.held(name, mark).await?;
        if is_foreign(&slot) || slot.has_forked(runs.as_ref()) { Err(forked(name)) } else { Ok(()) }
    }

    /// True once slots store how far they were read.
    pub fn stores_sent(&self) -> bool {
        self.kv.site().runs.is_some()
    }

    /// Stores that the subscriber may be told of all commits up to `at` and the present, and returns that bound.
    ///
    /// # Errors
    /// 42704 where the slot was dropped, 55006 where another session has it, 55000 where it is lost.
    #[boxed]
    pub async fn store_sent(&self, name: &str, reader: SlotReader, at: Timestamp) -> Result<Timestamp> {
        let store = |slot: &mut Slot, now: TtInterval| {
            slot.check_free(Some(reader), now)?;
            if slot.has_forked(self.kv.site().runs.as_ref()) {
                return Err(forked(name));
            }
            slot.sent = slot.sent.max(at).max(now.earliest());
            Ok(())
        };
        Ok(self.held(name, store).await?.sent)
    }

    /// A session begins to read for a slot, and has it for [`SLOT_LEASE`](meridian_catalog::SLOT_LEASE).
    ///
    /// # Errors
    /// 42704 where there is none, 55006 while another session has it, 55000 where it is lost or of another database.
    #[boxed]
    pub async fn take(&self, name: &str, database: DatabaseId, reader: SlotReader) -> Result<Slot> {
        self.held(name, |slot, now| {
            if slot.database != database {
                let message = format!("replication slot \"{name}\" was not created in this database");
                return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            slot.take(reader, now, self.kept_at(now)?)
        })
        .await
    }

    /// The session goes on, and tells up to where its subscriber has all changes, if it has said so.
    ///
    /// # Errors
    /// 42704 where the slot was dropped, 55006 where another session has it since.
    #[boxed]
    pub async fn renew(&self, name: &str, reader: SlotReader, confirmed: Option<Timestamp>) -> Result<Slot> {
        self.held(name, |slot, now| slot.renew(reader, now, confirmed)).await
    }

    /// Moves a slot that no other session than `reader` holds.
    ///
    /// # Errors
    /// 42704 where there is none, 55006 while a session has it, 55000 where it would go back.
    #[boxed]
    pub async fn advance(&self, name: &str, up_to: Timestamp, reader: Option<SlotReader>) -> Result<Slot> {
        self.held(name, |slot, now| {
            slot.check_free(reader, now)?;
            if up_to < slot.confirmed {
                let (to, from) = (lsn_text(up_to.next()), lsn_text(slot.confirmed.next()));
                let message = format!("cannot advance replication slot to {to}, minimum is {from}");
                return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            slot.confirm(up_to.min(now.earliest()));
            Ok(())
        })
        .await
    }

    /// Lets a new slot, which its session holds as a temporary one, begin after `at`.
    ///
    /// # Errors
    /// 42704 where its lease has ended.
    #[boxed]
    pub async fn begin(
        &self,
        name: &str,
        reader: SlotReader,
        at: Timestamp,
        is_temporary: bool,
    ) -> Result<Slot> {
        self.held(name, |slot, now| {
            slot.check_free(Some(reader), now)?;
            slot.confirm(at);
            (slot.is_temporary, slot.hold) = (is_temporary, slot.hold.filter(|_| is_temporary));
            Ok(())
        })
        .await
    }

    /// The session reads no more. A temporary slot goes with it.
    ///
    /// # Errors
    /// The store's.
    #[boxed]
    pub async fn release(&self, name: &str, reader: SlotReader) -> Result<()> {
        self.change(name, |found, _, _| {
            let released = found.map(|mut slot| {
                slot.release(reader);
                slot
            });
            Ok((released.filter(|slot| !slot.is_temporary || slot.hold.is_some()), ()))
        })
        .await
    }

    fn now(&self) -> Result<TtInterval> {
        self.kv.now().map_err(sql_error)
    }

    /// How far the kept changes reach back from `now`. The retention counts from the trusted time.
    pub fn kept_at(&self, now: TtInterval) -> Result<Duration> {
        Ok(self.kept + now.earliest().since(self.kv.trusted_time().map_err(sql_error)?))
    }

    /// All of them, those included whose sessions have ended.
    async fn every(&self) -> Result<Vec<Slot>> {
        let rows = records::read_all(&*self.kv, SystemKey::slots()).await?;
        let slot = |(key, row): (Key, Bytes)| match SystemKey::decode(key.as_bytes()) {
            Ok(SystemKey::Slot(name)) => Some(Slot::decode(&name, &row)),
            _ => None,
        };
        rows.into_iter().filter_map(slot).collect()
    }

    /// Changes a slot that is there: what it is then.
    async fn held(&self, name: &str, change: impl Fn(&mut Slot, TtInterval) -> Result<()>) -> Result<Slot> {
        self.change(name, |found, now, _| {
            let mut slot = found.filter(|slot| !slot.is_gone(now)).ok_or_else(|| undefined(name))?;
            change(&mut slot, now)?;
            Ok((Some(slot.clone()), slot))
        })
        .await
    }

    /// Changes what there is under a name. The change is told whether an attempt before may have done it already.
    async fn change<T>(
        &self,
        name: &str,
        change: impl Fn(Option<Slot>, TtInterval, bool) -> Result<(Option<Slot>, T)>,
    ) -> Result<T> {
        records::change(&*self.kv, [key(name).encode()], |[row], is_again| {
            let found = row.as_ref().map(|row| Slot::decode(name, row)).transpose()?;
            let (next, result) = change(found, self.now()?, is_again)?;
            *row = next.map(|slot| slot.encode());
            Ok(result)
        })
        .await
    }
}

/// A timestamp above every commit that was acknowledged before the call, and below every one that begins after it.
///
/// # Errors
/// The clock can't be read.
#[boxed]
pub async fn passed_present(kv: &dyn Kv) -> Result<Timestamp> {
    let present = kv.now().map_err(sql_error)?.latest();
    loop {
        let earliest = kv.now().map_err(sql_error)?.earliest();
        if earliest > present {
            return Ok(present);
        }
        tokio::time::sleep((present.since(earliest) + Duration::from_nanos(1_000)).into()).await;
    }
}

/// The number by which clients tell clusters apart. Nodes below version 6 answer with the database's oid.
pub fn system_identifier(kv: &dyn Kv, catalog: &CatalogSnapshot, database: &str) -> u64 {
    if !catalog.has(meridian_types::Gate::Sql6) {
        return catalog.database(database).map_or(0, |database| database.id.0.into());
    }
    let lineage = kv.site().lineage;
    // It is positive as a `bigint`, and no oid.
    ((lineage >> 64) as u64 ^ lineage as u64) & (u64::MAX >> 1) | 1 << 62
}

/// A place in the changes as text, as `pg_lsn` has it.
pub fn lsn_text(place: Timestamp) -> String {
    let place = place.as_nanos();
    format!("{:X}/{:X}", place >> 32, place & 0xffff_ffff)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use meridian_catalog::PGOUTPUT;
    use meridian_kv_api::MemoryKv;
    use meridian_types::NodeId;

    use super::*;

    fn slot(name: &str, confirmed: Timestamp) -> Slot {
        Slot {
            name: name.into(),
            plugin: PGOUTPUT.into(),
            database: DatabaseId(1),
            is_temporary: false,
            created: confirmed,
            confirmed,
            hold: None,
            sent: Timestamp::ZERO,
            is_forked: false,
        }
    }

    #[tokio::test]
    async fn a_slot_is_made_once_and_read_by_one() {
        let kv: Arc<dyn Kv> = Arc::new(MemoryKv::new());
        let slots = Slots::new(kv.clone(), Duration::from_secs(3_600));
        let now = kv.now().unwrap().latest();
        slots.create(&slot("b", now)).await.unwrap();
        slots.create(&slot("a", now)).await.unwrap();
        let states = |e: SqlError| e.state;
        assert_eq!(slots.create(&slot("a", now)).await.map_err(states), Err(SqlState::DUPLICATE_OBJECT));
        let names: Vec<String> = slots.list().await.unwrap().into_iter().map(|s| s.name).collect();
        assert_eq!(names, ["a", "b"]);
        let reader = |pid| SlotReader { node: NodeId::new(1), pid, start: Timestamp::ZERO };
        let held = slots.take("a", DatabaseId(1), reader(1)).await.unwrap();
        assert_eq!(slots.reader(&held).unwrap(), Some(reader(1)));
        let refused = slots.take("a", DatabaseId(1), reader(2)).await.map_err(states);
        assert_eq!(refused, Err(SqlState::OBJECT_IN_USE));
        assert_eq!(slots.drop("a", None).await.map_err(states), Err(SqlState::OBJECT_IN_USE));
        let later = Timestamp::from_nanos(now.as_nanos() + 5);
        assert_eq!(slots.renew("a", reader(1), Some(later)).await.unwrap().confirmed, later);
        slots.release("a", reader(1)).await.unwrap();
        let back = slots.advance("a", now, None).await.map_err(states);
        assert_eq!(back, Err(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE));
        let elsewhere = slots.take("a", DatabaseId(2), reader(2)).await.map_err(states);
        assert_eq!(elsewhere, Err(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE));
        slots.drop("a", None).await.unwrap();
        assert_eq!(slots.drop("a", None).await.map_err(states), Err(SqlState::UNDEFINED_OBJECT));
        let temporary = Slot { is_temporary: true, ..slot("t", now) };
        slots.create(&temporary).await.unwrap();
        assert_eq!(slots.find("t").await.unwrap(), None, "no session has it");
        slots.drop_all_of(DatabaseId(1)).await.unwrap();
        assert!(slots.list().await.unwrap().is_empty());
    }
}
