//! Replication connections: PostgreSQL's protocol for those who follow changes.
//!
//! ```text
//!   CREATE_REPLICATION_SLOT   a moment; the transaction that copies the tables may read at it
//!   START_REPLICATION         everything that was committed after what the slot has confirmed
//!       session -> client     messages, and signs of life that say up to where there is nothing more
//!       client  -> session    up to where it has everything: the slot remembers that
//! ```
//! The edge asks for the next part of a stream whenever the client has taken the last one, so a slow subscriber holds up its own
//! session, and nothing is kept for it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::boxed;
use futures::future::BoxFuture;
use meridian_catalog::{Authority, CatalogSnapshot, SlotReader, check_may_replicate};
use meridian_datum::{Batch, DataType, Datum, SqlError, SqlState};
use meridian_exec::{ChangeStream, Slots, lsn_text, passed_present, sql_error, system_identifier};
use meridian_plan::planned::AsOf;
use meridian_plan::session::{Isolation, TransactionModes};
use meridian_services::audit::Class;
use meridian_services::modes::isolation_of;
use meridian_services::replication::command;
use meridian_services::replication::command::{Command, Snapshot};
use meridian_services::replication::keeper::SlotKeeper;
use meridian_services::replication::lifecycle::NewSlot;
use meridian_services::replication::plugin::{PluginOptions, of_slot, slot_reader};
use meridian_stream::{Lsn, Reply, StreamMessage, keepalive, parse_reply, xlog_data};
use meridian_tuning::tunable;
use meridian_types::Timestamp;

use crate::api::{CommandTag, Field, Flow, Format, ResultSink, RowDescription};
use crate::client::Client;
use crate::session::Session;
use crate::txn::Txn;

/// How long a stream rests that has told everything, at least.
const REST: Duration = Duration::from_millis(100);

/// It rests for so many times as long as it took to find out that there is nothing.
const REST_FACTOR: u32 = 5;

/// A Meridian subscriber sends this before `IDENTIFY_SYSTEM`. It tells clusters apart by their lineage, and takes the
/// system identifier for the database's oid. Its subscriptions have stored both.
const LINEAGE_QUERY: &str = "SELECT pg_catalog.current_setting('lineage', true)";

tunable! {
    /// About so much is sent before the subscriber is listened to again.
    const STEP_BYTES: usize = 64 << 10, small = 64;
}

/// What a replication connection has beside a session.
#[derive(Default)]
pub(crate) struct Replication {
    reading: Option<Reading>,
    /// The client has sent [`LINEAGE_QUERY`].
    knows_lineage: bool,
}

/// A stream that runs.
struct Reading {
    changes: ChangeStream,
    slot: SlotKeeper,
    /// Messages that were read and are not sent yet.
    unsent: VecDeque<StreamMessage>,
    /// Everything up to here was sent.
    sent: Timestamp,
    /// Up to where the subscriber has been told that there is nothing more.
    told: Timestamp,
    owes_reply: bool,
    heard: Instant,
    /// When the subscriber was asked for a sign of life that it has not given yet.
    asked: Option<Instant>,
}

/// The cut of a change of views, if `at` lies between it and the beginning of the next view.
fn cut_below(kv: &dyn meridian_kv_api::Kv, at: Timestamp) -> Option<Timestamp> {
    kv.site().history.iter().find(|change| change.cut < at && at < change.beginning).map(|change| change.cut)
}

fn text_fields(names: &[(&str, DataType)]) -> Arc<RowDescription> {
    let field = |(name, data_type): &(&str, DataType)| Field {
        name: (*name).into(),
        table_oid: 0,
        column_number: 0,
        time_modifier: None,
        data_type: data_type.clone(),
        format: Format::Text,
    };
    Arc::new(RowDescription { fields: names.iter().map(field).collect(), picked: None })
}

impl Session {
    /// Appends the next part of the stream that runs, and says for how long there is nothing more.
    ///
    /// # Errors
    /// The stream can't go on. It is over then.
    pub fn next_changes<'a>(
        &'a mut self,
        sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, Result<Duration, SqlError>> {
        Box::pin(async move {
            let result = self.client.try_next_changes(&mut self.replication, sink).await;
            if let Err(error) = &result {
                crate::audit::fail(self, error);
                self.stop_reading().await;
            }
            result
        })
    }

    /// The setting `wal_sender_timeout`: for how long a subscriber may be silent.
    pub fn sender_timeout(&self) -> Option<Duration> {
        self.client.settings.effective().sender_timeout
    }

    /// Takes in what a subscriber says of itself.
    ///
    /// # Errors
    /// 08P01 for what is no such message.
    pub fn heed_subscriber(&mut self, data: &[u8]) -> Result<(), SqlError> {
        let now = self.client.shared.kv.now().map_err(sql_error)?.earliest();
        let Some(reading) = self.replication.reading.as_mut() else { return Ok(()) };
        let reply =
            parse_reply(data).map_err(|e| SqlError::new(SqlState::PROTOCOL_VIOLATION, e.to_string()))?;
        (reading.heard, reading.asked) = (Instant::now(), None);
        if let Reply::Status { flushed, wants_reply, .. } = reply {
            reading.owes_reply |= wants_reply;
            // What is still to come nobody has.
            reading.slot.confirm(flushed.seen().min(now));
        }
        Ok(())
    }

    /// The stream ends, by the subscriber's wish where there is a sink to say so.
    ///
    /// # Errors
    /// What it has can't be written down.
    #[boxed]
    pub async fn end_changes(&mut self, sink: Option<&mut (dyn ResultSink + '_)>) -> Result<(), SqlError> {
        let reading = self.replication.reading.take();
        let released = match reading {
            Some(reading) => self.client.let_go(reading.slot).await,
            None => Ok(()),
        };
        if let Some(sink) = sink.filter(|_| released.is_ok()) {
            sink.copy_out_done();
            // PostgreSQL's subscriber waits for both.
            sink.complete(CommandTag::Copy(0));
            sink.complete(CommandTag::Plain("START_REPLICATION"));
        }
        self.note_idle();
        released
    }

    async fn stop_reading(&mut self) {
        if let Some(reading) = self.replication.reading.take() {
            // Where it can't be told, the lease ends by itself.
            let _told = self.client.let_go(reading.slot).await;
        }
        self.note_idle();
    }
}

impl Client {
    /// Carries out a text that is a command of replication; `None` where it is SQL.
    pub(crate) fn run_replication<'a>(
        &'a mut self,
        catalog: &'a Arc<CatalogSnapshot>,
        txn: &'a mut Txn,
        replication: &'a mut Replication,
        text: &'a str,
        sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, Result<Option<Flow>, SqlError>> {
        Box::pin(async move {
            replication.knows_lineage |= text == LINEAGE_QUERY;
            let Some(command) = command::parse(text)? else { return Ok(None) };
            if txn.is_failed() {
                return Err(crate::txn::in_failed_transaction());
            }
            meridian_exec::refuse_on_standby(&*self.shared.kv, "logical replication")?;
            match command {
                Command::Start { .. } => crate::audit::start_command(self, Class::Read)?,
                Command::CreateSlot { .. } | Command::DropSlot { .. } => {
                    crate::audit::start_command(self, Class::Ddl)?
                }
                Command::IdentifySystem | Command::ReadSlot(_) => {}
            }
            let tag = match command {
                Command::IdentifySystem => {
                    self.identify(catalog, txn, replication.knows_lineage, sink).await?;
                    "IDENTIFY_SYSTEM"
                }
                Command::ReadSlot(name) => {
                    self.read_slot(txn, &name, sink).await?;
                    "READ_REPLICATION_SLOT"
                }
                Command::CreateSlot { name, plugin, is_temporary, snapshot } => {
                    let new = NewSlot { name: &name, plugin: &plugin, is_temporary };
                    self.create_slot(catalog, txn, new, snapshot, sink).await?;
                    "CREATE_REPLICATION_SLOT"
                }
                Command::DropSlot { name, waits } => {
                    self.drop_slot(&name, waits).await?;
                    "DROP_REPLICATION_SLOT"
                }
                Command::Start { slot, from, options } => {
                    self.start_replication(catalog, txn, replication, &slot, from, &options).await?;
                    sink.copy_both();
                    return Ok(Some(Flow::CopyBoth));
                }
            };
            sink.complete(CommandTag::Plain(tag));
            Ok(Some(Flow::Done))
        })
    }

    fn slots(&self) -> Slots {
        self.shared.slots()
    }

    /// Ends a stream's hold on its slot. A temporary one stays until the session ends.
    async fn let_go(&mut self, slot: SlotKeeper) -> Result<(), SqlError> {
        if !slot.is_temporary {
            return slot.release().await;
        }
        // The session's functions go on where the stream has stopped.
        let stored = slot.store_confirmed().await;
        self.view.temporary_slots.lock().push(slot);
        stored
    }

    /// The session as slots know it.
    fn slot_reader(&self) -> SlotReader {
        slot_reader(&self.shared, &self.info.lock())
    }

    /// Refuses a role that may not follow changes.
    pub(crate) fn check_may_replicate(&self, catalog: &Arc<CatalogSnapshot>) -> Result<(), SqlError> {
        let role = self.role();
        check_may_replicate(&Authority::of(catalog, &role, &self.database, self.identity.is_unlisted))
    }

    fn send_row(
        &self,
        txn: &Txn,
        fields: &Arc<RowDescription>,
        row: &[Datum],
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let types: Vec<DataType> = fields.fields.iter().map(|f| f.data_type.clone()).collect();
        let mut batch = Batch::with_capacity(&types, 1);
        batch.push_row(row);
        sink.describe(fields);
        sink.batch(fields, &batch, &self.eval_context(txn))
    }

    async fn identify(
        &mut self,
        catalog: &Arc<CatalogSnapshot>,
        txn: &Txn,
        knows_lineage: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let now = self.cancel.guard(passed_present(&*self.shared.kv)).await??;
        let system = match knows_lineage {
            true => catalog.database(&self.database).map_or(0, |database| database.id.0.into()),
            false => system_identifier(&*self.shared.kv, catalog, &self.database),
        };
        let text = DataType::Text;
        let fields = text_fields(&[
            ("systemid", text.clone()),
            ("timeline", DataType::Int4),
            ("xlogpos", text.clone()),
            ("dbname", text),
        ]);
        let row = [
            Datum::from(system.to_string()),
            Datum::Int(1),
            Datum::from(lsn_text(now)),
            Datum::from(&*self.database),
        ];
        self.send_row(txn, &fields, &row, sink)
    }

    async fn read_slot(&mut self, txn: &Txn, name: &str, sink: &mut dyn ResultSink) -> Result<(), SqlError> {
        let fields = text_fields(&[
            ("slot_type", DataType::Text),
            ("restart_lsn", DataType::Text),
            ("restart_tli", DataType::Int8),
        ]);
        let row = match self.cancel.guard(self.slots().find(name)).await?? {
            Some(_) => {
                let message = "cannot use READ_REPLICATION_SLOT with a logical replication slot";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            None => [Datum::Null, Datum::Null, Datum::Null],
        };
        self.send_row(txn, &fields, &row, sink)
    }

    async fn create_slot(
        &mut self,
        catalog: &Arc<CatalogSnapshot>,
        txn: &mut Txn,
        new: NewSlot<'_>,
        snapshot: Snapshot,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        txn.check_snapshot(snapshot)?;
        let at = self.view.create_slot(catalog, new, &self.cancel).await?;
        if snapshot == Snapshot::Use {
            let modes = TransactionModes { as_of: Some(AsOf::At(at)), ..TransactionModes::default() };
            txn.modes.apply(&modes);
        }
        let fields = text_fields(&[
            ("slot_name", DataType::Text),
            ("consistent_point", DataType::Text),
            ("snapshot_name", DataType::Text),
            ("output_plugin", DataType::Text),
        ]);
        let exported = match snapshot {
            Snapshot::Export => Datum::from(AsOf::snapshot_name(at)),
            Snapshot::Use | Snapshot::Nothing => Datum::Null,
        };
        let point = Datum::from(Lsn::after(at).to_string());
        self.send_row(txn, &fields, &[Datum::from(new.name), point, exported, Datum::from(new.plugin)], sink)
    }

    async fn drop_slot(&mut self, name: &str, waits: bool) -> Result<(), SqlError> {
        loop {
            match self.view.drop_slot(name, &self.cancel).await {
                Err(e) if waits && e.state == SqlState::OBJECT_IN_USE => {
                    self.cancel.guard(tokio::time::sleep(REST)).await?;
                }
                dropped => return dropped,
            }
        }
    }

    async fn start_replication(
        &mut self,
        catalog: &Arc<CatalogSnapshot>,
        txn: &Txn,
        replication: &mut Replication,
        name: &str,
        from: Lsn,
        options: &[(String, String)],
    ) -> Result<(), SqlError> {
        if txn.is_explicit() {
            let message = "START_REPLICATION cannot run inside a transaction block";
            return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        let database = catalog.database(&self.database).map(|d| d.id).unwrap_or_default();
        self.cancel.guard(self.slots().check_history(name, from.seen())).await??;
        let (slots, reader) = (self.slots(), self.slot_reader());
        let slot = self.cancel.guard(slots.take(name, database, reader)).await??;
        let keeper =
            self.view.take_temporary_slot(name).unwrap_or_else(|| SlotKeeper::new(slots, &slot, reader));
        let options = match PluginOptions::of(&slot, options, self.eval_context(txn)) {
            Ok(options) => options,
            Err(error) => return self.let_go(keeper).await.and(Err(error)),
        };
        // A subscriber may have more than it had confirmed. It never has less.
        let after = from.seen().max(slot.confirmed);
        let regions = meridian_introspection::shows_regions(&*self.view);
        let changes = options.stream(&self.shared, &slot, regions, after);
        let reading = Reading {
            changes,
            slot: keeper,
            unsent: VecDeque::new(),
            sent: after,
            told: Timestamp::ZERO,
            owes_reply: false,
            heard: Instant::now(),
            asked: None,
        };
        replication.reading = Some(reading);
        // A stream has no end that it could miss.
        self.cancel.set_timeout(None);
        Ok(())
    }

    async fn try_next_changes(
        &mut self,
        replication: &mut Replication,
        sink: &mut dyn ResultSink,
    ) -> Result<Duration, SqlError> {
        let clock = self.now();
        // The stream also reads the catalog of the next timestamp, which must have come.
        let until = self.shared.kv.now().map_err(sql_error)?.earliest().prev();
        // A subscriber that says nothing is asked for a sign of life after half of the time, and has the other half to give one.
        let patience = self.settings.effective().sender_timeout.map(|timeout| timeout / 2);
        let is_over = |since: Instant| patience.is_some_and(|patience| since.elapsed() > patience);
        let reading = replication.reading.as_mut().expect("a stream runs");
        reading.slot.check()?;
        if reading.asked.is_some_and(is_over) {
            let message = "terminating walsender process due to replication timeout";
            return Err(SqlError::new(SqlState::ADMIN_SHUTDOWN, message));
        }
        let begun = Instant::now();
        let mut is_idle = false;
        if reading.unsent.is_empty() {
            let next = self.cancel.guard(meridian_exec::contained(reading.changes.next(until))).await?;
            match next.map_err(|e| of_slot(&reading.slot.name, e))? {
                Some(messages) => {
                    reading.unsent = messages.into_iter().filter(|m| !m.body.is_empty()).collect()
                }
                None => is_idle = true,
            }
            for warning in reading.changes.take_warnings() {
                tracing::warn!(slot = reading.slot.name, %warning, "an output plugin skips changes");
            }
            let newest = reading.unsent.iter().map(|message| message.place.0).max().unwrap_or(0);
            self.cancel.guard(reading.slot.cover(Timestamp::from_nanos(newest))).await??;
        }
        let (mut frame, mut bytes) = (Vec::new(), 0);
        while !STEP_BYTES.is_reached_by(bytes)
            && let Some(message) = reading.unsent.pop_front()
        {
            frame.clear();
            xlog_data(&mut frame, message.place, clock);
            frame.extend_from_slice(&message.body);
            sink.copy_data(&frame);
            bytes += frame.len();
        }
        if reading.unsent.is_empty() {
            let seen = reading.slot.tellable(reading.changes.seen(), reading.owes_reply);
            let seen = self.cancel.guard(seen).await??.max(reading.sent);
            // A place between two views would look like one that was read from the former primary.
            reading.sent = cut_below(&*self.shared.kv, seen).unwrap_or(seen);
        }
        // Also between the rows of a transaction: while these keep coming, PostgreSQL's subscriber answers only when it is asked.
        let asks = reading.asked.is_none() && is_over(reading.heard);
        if reading.owes_reply || asks || is_idle && reading.sent > reading.told {
            frame.clear();
            keepalive(&mut frame, Lsn::after(reading.sent), clock, asks);
            sink.copy_data(&frame);
            (reading.told, reading.owes_reply) = (reading.sent, false);
            reading.asked = reading.asked.or(asks.then(Instant::now));
        }
        Ok(if is_idle { REST.max(begun.elapsed() * REST_FACTOR) } else { Duration::ZERO })
    }
}

impl Txn {
    fn check_snapshot(&self, snapshot: Snapshot) -> Result<(), SqlError> {
        let block = self.open().filter(|t| t.is_explicit());
        let refuse = |state, option: &str, must: &str| {
            let message = format!("CREATE_REPLICATION_SLOT ... (SNAPSHOT '{option}') must {must}");
            Err(SqlError::new(state, message))
        };
        match (snapshot, block) {
            (Snapshot::Export, Some(_)) => {
                refuse(SqlState::ACTIVE_SQL_TRANSACTION, "export", "not be called inside a transaction")
            }
            (Snapshot::Use, None) => {
                refuse(SqlState::NO_ACTIVE_SQL_TRANSACTION, "use", "be called inside a transaction")
            }
            (Snapshot::Use, Some(t)) => {
                let level = isolation_of(&t.modes.isolation);
                if !matches!(level, Some(Isolation::RepeatableRead | Isolation::Serializable)) {
                    let must = "be called in REPEATABLE READ isolation mode transaction";
                    return refuse(SqlState::ACTIVE_SQL_TRANSACTION, "use", must);
                }
                if t.attempt.has_run {
                    return refuse(SqlState::ACTIVE_SQL_TRANSACTION, "use", "be called before any query");
                }
                Ok(())
            }
            (Snapshot::Export | Snapshot::Nothing, _) => Ok(()),
        }
    }
}

impl Replication {
    /// Gives up the stream's slot: the session ends.
    pub(crate) async fn leave_replication(&mut self) {
        if let Some(reading) = self.reading.take() {
            let _told = reading.slot.release().await;
        }
    }
}
