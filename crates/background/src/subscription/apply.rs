//! Changes of a publisher as statements of a session.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use meridian_catalog::{
    Authority, Followed, FollowedTable, Identity, LastCommit, Regions, Subscription, TableId, TableRef,
    Timing, quote_ident,
};
use meridian_datum::{PostgresVersion, Result, SqlError, SqlState};
use meridian_exec::{Owner, Subscriptions};
use meridian_publisher::{Change, Remote, Value};
use meridian_session::subscriptions::publisher_error;
use meridian_session::{BindParams, Flow, Session, TransactionStatus};
use meridian_stream::Lsn;
use meridian_tuning::tunable;

use super::find::{Sought, Table, condition, name, names, own_key, redrawn, value};
use super::identity::{Publisher, check_log, forked};
use super::regions::SentRegion;
use super::{import, regions};
use crate::sink::NoSink;

tunable! {
    /// So many transactions of the publisher are committed together where they wait already. What readers see stays a state that the
    /// publisher had.
    const TOGETHER_MAX: u32 = 64, small = 2;

    /// Prepared statements that are kept. A table without a key needs one for each pattern of NULLs in its rows.
    const PREPARED_MAX: usize = 1_000, small = 2;
}

/// A copy of a table that the publisher has begun to send.
pub(super) struct OpenCopy {
    /// As COPY lists them.
    pub(super) columns: String,
    /// Changes from this place on are not in the copy.
    pub(super) place: u64,
    /// For how long the next row is waited for.
    pub(super) patience: Duration,
}

/// Takes in changes.
pub(super) struct Applier {
    session: Session,
    subscription: Subscription,
    followed: Followed,
    tables: HashMap<u32, Table>,
    /// Names of prepared statements by their texts.
    prepared: HashMap<String, String>,
    /// The version of the catalog that has given their parameters their types.
    prepared_in: u64,
    sink: NoSink,
    /// The place of the transaction whose changes come.
    open: Option<u64>,
    /// Transactions whose changes are applied and not committed.
    waiting: u32,
    /// The place that is written down.
    kept: u64,
    /// The owner of a table in whose role statements run, if not in that of the subscription's owner.
    acting_as: Option<String>,
    is_import: bool,
    /// A table that has had a change has a deferrable unique or exclusion constraint.
    has_deferrable: bool,
    /// The open transaction checks these at its commit.
    is_deferring: bool,
}

impl Applier {
    pub(super) fn new(session: Session, subscription: Subscription, mut followed: Followed) -> Self {
        followed.look_up(&session.snapshot(), subscription.database);
        Applier {
            is_import: import::is_import(&subscription, &session.snapshot()),
            has_deferrable: false,
            is_deferring: false,
            session,
            subscription,
            kept: followed.place,
            followed,
            tables: HashMap::new(),
            prepared: HashMap::new(),
            prepared_in: 0,
            sink: NoSink::default(),
            open: None,
            waiting: 0,
            acting_as: None,
        }
    }

    /// Up to here everything is committed. The publisher may forget what it is told of, so transactions that are applied and
    /// wait for their commit must not count.
    pub(super) fn place(&self) -> u64 {
        self.kept
    }

    /// The tables whose rows are still to be copied, with their numbers. One that was dropped here needs none.
    pub(super) fn uncopied(&self) -> Vec<(usize, FollowedTable)> {
        let catalog = self.session.snapshot();
        let is_due = |table: &FollowedTable| {
            table.copied.is_none() && table.local(&catalog, self.subscription.database).is_some()
        };
        self.followed.tables.iter().cloned().enumerate().filter(|(_, table)| is_due(table)).collect()
    }

    /// The regions that a followed table accepts in its hidden column.
    pub(super) fn regions_of(&self, table: &FollowedTable) -> Option<Regions> {
        let catalog = self.session.snapshot();
        let own = table.local(&catalog, self.subscription.database)?;
        regions::accepted(&catalog, &own)
    }

    /// `true` if the database has regions.
    pub(super) fn has_regions(&self) -> bool {
        let catalog = self.session.snapshot();
        catalog.database_by_id(self.subscription.database).is_some_and(|own| own.notes.regions.is_some())
    }

    pub(super) async fn end(mut self) {
        self.session.terminate().await;
    }

    async fn say(&mut self, sql: &str) -> Result<Flow> {
        self.session.simple_query(sql, &mut self.sink).await
    }

    async fn begin(&mut self) -> Result<()> {
        if self.session.status() == TransactionStatus::Idle {
            self.say("BEGIN").await?;
            self.is_deferring = false;
        }
        // One statement of the publisher arrives as a change for each row, and only the last may restore such a key.
        if self.has_deferrable && !self.is_deferring {
            self.say("SET CONSTRAINTS ALL DEFERRED").await?;
            self.is_deferring = true;
        }
        Ok(())
    }

    /// `true` if a table whose rows come with so many columns is changed as its own owner.
    fn needs_owner(&self, table: &TableRef, sent: usize) -> bool {
        self.subscription.options.runs_as_table_owner || self.is_import && import::runs_defaults(table, sent)
    }

    /// Makes the following statements run as the owner of a table. Its triggers thus get no
    /// privileges of the subscription's owner. `None` ends that.
    fn act_for(&mut self, table: Option<TableRef>) -> Result<()> {
        let owner = table.map(|table| table.owner.clone());
        let owner = owner.filter(|owner| **owner != *self.session.view().user);
        if owner == self.acting_as {
            return Ok(());
        }
        if let Some(owner) = &owner {
            let catalog = self.session.snapshot();
            let subscriber = self.subscription.owner_in(&catalog)?;
            let who = Authority::of(&catalog, subscriber, "", self.session.view().is_unlisted);
            who.check_gives_to(&catalog, owner, PostgresVersion::V18)?;
        }
        let restricted = owner.as_deref().map(|role| Owner { role: role.into(), is_restricted: true });
        // One owner's code must not choose the search path of the next.
        self.session.view().settings.lock().reset_all();
        self.session.view().settings.lock().set_owner(restricted);
        self.acting_as = owner;
        Ok(())
    }

    /// The same for the tables that the publisher knows by these numbers. One statement has one role, so tables of several
    /// owners are changed as the subscription's owner, unless that would run their triggers.
    fn act_for_remote(&mut self, ids: &[u32]) -> Result<()> {
        if !self.subscription.options.runs_as_table_owner && !self.is_import {
            return Ok(());
        }
        let (catalog, database) = (self.session.snapshot(), self.subscription.database);
        let named = |table: &Table| {
            FollowedTable::named(&catalog, database, (&table.remote.schema, &table.remote.name))
                .map(|own| (own, table.remote.columns.len()))
        };
        let mut own: Vec<TableRef> = Vec::new();
        for id in ids {
            let table = self.wanted(*id)?.and_then(named);
            own.extend(table.filter(|(own, sent)| self.needs_owner(own, *sent)).map(|(own, _)| own));
        }
        if own.iter().all(|table| table.owner == own[0].owner) {
            return self.act_for(own.pop());
        }
        let fires = |table: &TableRef| catalog.triggers(table).iter().any(|t| t.enabled.holds_for(true));
        if own.iter().flat_map(|table| catalog.written_tables(table, true)).any(fires) {
            let what = "a replicated TRUNCATE of tables with several owners and with triggers for replicas";
            return Err(SqlError::unsupported(what)
                .with_hint("Give the tables one owner, or set run_as_owner = true."));
        }
        self.act_for(None)
    }

    /// Commits what was applied, with its place.
    async fn commit(&mut self, followed: Followed) -> Result<()> {
        let kv = self.session.store_txn();
        match kv {
            Some(kv) => Subscriptions::note(&*kv, &self.subscription, &followed).await?,
            // A place is stored before it is confirmed, also if its changes have touched nothing.
            None => {
                Subscriptions::new(self.session.view().shared.kv.clone())
                    .pass(&self.subscription, &followed)
                    .await?
            }
        }
        self.say("COMMIT").await?;
        (self.kept, self.followed, self.waiting) = (followed.place, followed, 0);
        Ok(())
    }

    /// Copies a table as of a place, all or nothing. The rows come in the text format of COPY.
    pub(super) async fn copy(
        &mut self,
        at: usize,
        OpenCopy { columns, place, patience }: OpenCopy,
        publisher: &mut meridian_publisher::Connection,
    ) -> Result<()> {
        let table = &self.followed.tables[at];
        let name = format!("{}.{}", quote_ident(&table.schema), quote_ident(&table.name));
        let own = table.local(&self.session.snapshot(), self.subscription.database);
        self.act_for(own.filter(|own| self.needs_owner(own, import::count_columns(&columns))))?;
        self.begin().await?;
        if columns.is_empty() {
            // COPY takes no empty list, and without a list it would expect the columns that only this table has.
            while publisher.copied(patience).await.map_err(publisher_error)?.is_some() {
                self.run(format!("INSERT INTO {name} DEFAULT VALUES"), Vec::new()).await?;
            }
        } else {
            if self.say(&format!("COPY {name} ({columns}) FROM STDIN")).await? != Flow::CopyIn {
                return Err(SqlError::internal("COPY asks for no data"));
            }
            while let Some(row) = publisher.copied(patience).await.map_err(publisher_error)? {
                self.session.copy_data(&row, &mut self.sink).await?;
            }
            self.session.copy_done(&mut self.sink).await?;
        }
        let mut followed = self.followed.clone();
        followed.tables[at].copied = Some(place);
        self.commit(followed).await
    }

    /// Refuses another publisher than the one whose rows the tables have. Stores it, also for receipts to find.
    pub(super) async fn check_publisher(
        &mut self,
        publisher: Publisher,
        store: &Subscriptions,
    ) -> Result<()> {
        let Followed { lineage, system, .. } = self.followed;
        // A publisher of an older release gets its lineage by an upgrade.
        let is_other = lineage.is_some_and(|known| known != 0 && known != publisher.lineage)
            || system.is_some_and(|known| Some(known) != publisher.system);
        if is_other && self.followed.needs_from().is_some() {
            return Err(forked("it has another lineage or system identifier than before"));
        }
        if is_other {
            (self.followed.timeline, self.followed.last) = (None, None);
        }
        self.followed.lineage = Some(publisher.lineage);
        self.followed.system =
            publisher.system.filter(|_| self.session.view().shared.kv.site().stamp().is_some());
        if (self.followed.lineage, self.followed.system) != (lineage, system) {
            store.pass(&self.subscription, &self.followed).await?;
        }
        Ok(())
    }

    /// `true` for a publisher that vouches for no history, once the cluster's version lets its marks be stored.
    fn follows_postgresql(&self) -> bool {
        self.followed.lineage == Some(0) && self.followed.system.is_some()
    }

    /// Refuses a PostgreSQL publisher whose log lacks a place that the tables have reached. Stores its timeline.
    pub(super) async fn check_log(
        &mut self,
        publisher: &mut meridian_publisher::Connection,
        store: &Subscriptions,
    ) -> Result<()> {
        if !self.follows_postgresql() {
            return Ok(());
        }
        let newest_copy = self.followed.tables.iter().filter_map(|table| table.copied).max();
        let reached = newest_copy.map_or(0, |copy| copy.max(self.followed.place));
        let timeline = check_log(publisher, self.followed.timeline, reached).await?;
        if std::mem::replace(&mut self.followed.timeline, timeline) != timeline {
            store.pass(&self.subscription, &self.followed).await?;
        }
        Ok(())
    }

    /// The last transaction of a PostgreSQL publisher, if the same publications are still followed.
    pub(super) fn last_commit(&self) -> Option<LastCommit> {
        let last = self.followed.last.clone().filter(|_| self.follows_postgresql());
        last.filter(|last| last.publications == self.subscription.publications)
    }

    /// Notes the commit time of the transaction that has just begun. It is stored with that transaction's place.
    pub(super) fn note_commit_time(&mut self, time: u64) {
        if let Some(place) = self.open.filter(|_| self.follows_postgresql()) {
            let publications = self.subscription.publications.clone();
            self.followed.last = Some(LastCommit { place, time, publications });
        }
    }

    /// Refuses a slot that has moved past changes which the tables lack: another client has consumed them, or this
    /// cluster has lost them.
    pub(super) async fn check_slot(&mut self, confirmed: u64, store: &Subscriptions) -> Result<()> {
        if let Some(needed) = self.followed.needs_from().filter(|needed| *needed < confirmed) {
            let (confirmed, needed) = (Lsn(confirmed), Lsn(needed));
            return Err(forked(format!(
                "the slot is confirmed up to {confirmed}, but the tables stand at {needed}"
            )));
        }
        // PostgreSQL's first keepalives can name places before the confirmed one, which the next check would refuse.
        self.pass(confirmed);
        self.keep(store).await
    }

    /// Nothing that is followed was committed before this place.
    pub(super) fn pass(&mut self, place: u64) {
        if self.open.is_none() && self.waiting == 0 {
            self.followed.place = self.followed.place.max(place);
        }
    }

    /// Writes down the place that was reached without a change.
    pub(super) async fn keep(&mut self, store: &Subscriptions) -> Result<()> {
        if self.open.is_none() && self.waiting == 0 && self.kept != self.followed.place {
            store.pass(&self.subscription, &self.followed).await?;
            self.kept = self.followed.place;
        }
        Ok(())
    }

    /// Commits what waits, unless it is a part of a transaction.
    pub(super) async fn settle(&mut self) -> Result<()> {
        if self.open.is_some() || self.waiting == 0 {
            return Ok(());
        }
        self.commit(self.followed.clone()).await
    }

    /// Applies a change. `more` says that others wait behind it.
    pub(super) async fn apply(&mut self, change: Change, more: bool) -> Result<()> {
        match &change {
            Change::Insert(id, _) | Change::Update(id, ..) | Change::Delete(id, _) => {
                self.act_for_remote(&[*id])?
            }
            Change::Truncate { .. } if self.is_import => self.act_for(None)?,
            Change::Truncate { tables, .. } => self.act_for_remote(tables)?,
            _ => {}
        }
        match change {
            Change::Begin(place) => self.open = Some(place),
            Change::Commit(end) => {
                self.open = None;
                self.followed.place = end;
                if self.session.status() != TransactionStatus::Idle {
                    self.waiting += 1;
                    if !more || TOGETHER_MAX.is_reached_by(self.waiting) {
                        self.settle().await?;
                    }
                }
            }
            Change::Table(remote) => self.meet(remote),
            Change::Insert(id, mut row) => {
                if let Some(table) = self.wanted(id)? {
                    table.region.iter().for_each(|region| region.adapt(&mut row));
                    let columns: Vec<usize> =
                        (0..row.len()).filter(|at| row[*at] != Value::Unchanged).collect();
                    let names = names(&table.remote, &columns);
                    let places: Vec<String> = (1..=columns.len()).map(|n| format!("${n}")).collect();
                    let (name, places) = (&table.name, places.join(", "));
                    let sql = match names.is_empty() {
                        true => format!("INSERT INTO {name} DEFAULT VALUES"),
                        false => {
                            format!("INSERT INTO {name} ({names}) OVERRIDING SYSTEM VALUE VALUES ({places})")
                        }
                    };
                    self.run(sql, columns.iter().map(|at| value(&row[*at])).collect()).await?;
                }
            }
            Change::Update(id, old, mut row) => {
                if let Some(table) = self.wanted(id)? {
                    table.region.iter().for_each(|region| region.adapt(&mut row));
                    let before = old.as_ref().unwrap_or(&row);
                    // An identity column can't be set, not even to the value that it has.
                    let is_key = |at: usize| table.remote.columns.get(at).is_some_and(|c| c.is_key);
                    let finds_row =
                        |at: usize| table.own_key.as_ref().map_or(is_key(at), |key| key.contains(&at));
                    let stays = |at: usize| match finds_row(at) {
                        true => before.get(at) == row.get(at),
                        false => table.drawn.contains(&at) && (!is_key(at) || before.get(at) == row.get(at)),
                    };
                    let mut sent = (0..row.len()).filter(|at| row[*at] != Value::Unchanged);
                    let mut columns: Vec<usize> = sent.clone().filter(|at| !stays(*at)).collect();
                    if columns.is_empty() {
                        // Triggers and further subscribers must see an update that changes nothing, too.
                        columns.extend(sent.find(|at| !table.drawn.contains(at)));
                    }
                    let mut values: Vec<Option<Bytes>> = columns.iter().map(|at| value(&row[*at])).collect();
                    let condition = condition(table, old.as_ref(), &row)?;
                    let unknown = table.drawn.iter().copied().filter(|at| !finds_row(*at) && !is_key(*at));
                    let redrawn = redrawn(table, &condition, unknown.collect(), &row);
                    let set =
                        columns.iter().zip(1..).map(|(at, n)| format!("{} = ${n}", name(&table.remote, *at)));
                    let set = set.collect::<Vec<_>>().join(", ");
                    let mut sought = Sought::new(table, &condition, values.len());
                    self.choose_twin(&mut sought, &condition.values).await?;
                    let sql = format!("UPDATE {} SET {set} WHERE {}", sought.relation, sought.condition);
                    values.extend(condition.values);
                    if let Some((query, values, refusal)) = redrawn {
                        self.run(query, values).await?;
                        if self.sink.rows > 0 {
                            return Err(refusal);
                        }
                    }
                    if !columns.is_empty() {
                        self.run(sql, values).await?;
                    }
                }
            }
            Change::Delete(id, row) => {
                if let Some(table) = self.wanted(id)? {
                    let condition = condition(table, Some(&row), &row)?;
                    let mut sought = Sought::new(table, &condition, 0);
                    self.choose_twin(&mut sought, &condition.values).await?;
                    let sql = format!("DELETE FROM {} WHERE {}", sought.relation, sought.condition);
                    self.run(sql, condition.values).await?;
                }
            }
            Change::Truncate { tables, restarts } => self.truncate(&tables, restarts).await?,
            Change::Other => {}
        }
        Ok(())
    }

    /// Turns to one partition if several rows of a partitioned table fit. A single row is changed through the table, so
    /// that it can move.
    async fn choose_twin(&mut self, sought: &mut Sought, values: &[Option<Bytes>]) -> Result<()> {
        let Some(query) = sought.twins_query.take() else { return Ok(()) };
        self.sink.kept = Some(Vec::new());
        let ran = self.run(query, values.to_vec()).await;
        let rows = self.sink.kept.take().unwrap_or_default();
        ran?;
        let [first, _] = rows.as_slice() else { return Ok(()) };
        let catalog = self.session.snapshot();
        let partition = first[0].expect_int().and_then(|oid| catalog.table(TableId(oid as u32)));
        let partition = partition.ok_or_else(|| SqlError::internal("a row lies in no partition"))?;
        let schema = quote_ident(catalog.schema_name(partition));
        sought.limit_to_one_of(format!("ONLY {schema}.{}", quote_ident(&partition.name)));
        Ok(())
    }

    async fn truncate(&mut self, ids: &[u32], restarts: bool) -> Result<()> {
        let (catalog, database) = (self.session.snapshot(), self.subscription.database);
        let (mut names, mut own) = (Vec::new(), Vec::new());
        for id in ids {
            if let Some(Table { only, name, remote, .. }) = self.wanted(*id)? {
                names.push(format!("{only}{name}"));
                own.extend(FollowedTable::named(&catalog, database, (&remote.schema, &remote.name)));
            }
        }
        if names.is_empty() {
            return Ok(());
        }
        self.begin().await?;
        if self.is_import && import::is_referenced(&catalog, &own) {
            for name in names {
                self.say(&format!("DELETE FROM {name}")).await?;
            }
            return Ok(());
        }
        let restart = if restarts { " RESTART IDENTITY" } else { "" };
        // Never CASCADE: the publisher lists all that it has emptied, and other tables here are not its own.
        self.say(&format!("TRUNCATE {}{restart}", names.join(", "))).await.map(drop)
    }

    fn meet(&mut self, remote: Remote) {
        let name = format!("{}.{}", quote_ident(&remote.schema), quote_ident(&remote.name));
        let table = Table {
            remote,
            name,
            looked_up: None,
            only: "",
            from: None,
            drawn: Vec::new(),
            own_key: None,
            region: None,
            types: Vec::new(),
        };
        self.tables.insert(table.remote.id, table);
    }

    /// The table of a change that is to be applied. The publisher's name leads to a table here, and the id of that one says
    /// whether it is followed. A change that has nowhere to go is an error, since the publisher would never send it again.
    fn wanted(&mut self, id: u32) -> Result<Option<&Table>> {
        let table = self.tables.get_mut(&id);
        let table = table.ok_or_else(|| SqlError::internal("a change of a table that was not introduced"))?;
        let (catalog, database) = (self.session.snapshot(), self.subscription.database);
        if table.looked_up != Some(catalog.version()) {
            let Remote { schema, name, columns, .. } = &table.remote;
            let target = format!("logical replication target relation \"{schema}.{name}\"");
            let Some(own) = FollowedTable::named(&catalog, database, (schema, name)) else {
                return Err(SqlError::new(SqlState::UNDEFINED_TABLE, format!("{target} does not exist")));
            };
            self.followed.look_up(&catalog, database);
            let mut followed = self.followed.tables.iter();
            let known = followed.clone().find(|known| known.id == Some(own.id));
            if known.is_none() && followed.any(|known| known.schema == *schema && known.name == *name) {
                let message = format!(
                    "{target} was dropped and made anew: it takes ALTER SUBSCRIPTION ... REFRESH PUBLICATION"
                );
                return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            let is_drawn = |at: &usize| {
                own.columns
                    .iter()
                    .any(|c| c.name == columns[*at].name && c.identity == Some(Identity::Always))
            };
            let may_set = self.is_import && !import::runs_defaults(&own, columns.len());
            table.drawn = (0..columns.len()).filter(|at| !may_set && is_drawn(at)).collect();
            let mut indexes =
                catalog.partition_tree(own.id).into_iter().chain([&own]).flat_map(|t| &t.indexes);
            self.has_deferrable |= indexes.any(|index| index.timing() != Timing::Immediate);
            table.only = if own.partitioning.is_some() { "" } else { "ONLY " };
            let type_of = |name: &str| own.column_by_name(name).map(|(_, column)| column.ty.base());
            table.types = columns.iter().map(|column| type_of(&column.name)).collect();
            table.own_key = own_key(&catalog, &own, &table.remote);
            table.region = SentRegion::of(&catalog, &own, &table.remote);
            table.from = known.and_then(|known| known.copied);
            table.looked_up = Some(catalog.version());
        }
        let place = self.open.unwrap_or_default();
        Ok(Some(&*table).filter(|table| table.from.is_some_and(|from| from <= place)))
    }

    /// The name of a prepared statement. Its parameters keep their types when a column gets another, and would cut off
    /// the new type's values. So no statement outlives its version of the catalog.
    async fn prepare(&mut self, sql: &str) -> Result<String> {
        let version = self.session.snapshot().version();
        if version != self.prepared_in || PREPARED_MAX.is_exceeded_by(self.prepared.len()) {
            for (_, statement) in self.prepared.drain() {
                self.session.close_statement(&statement);
            }
            self.prepared_in = version;
        }
        if let Some(statement) = self.prepared.get(sql) {
            return Ok(statement.clone());
        }
        let statement = format!("change{}", self.prepared.len());
        self.session.parse(&statement, sql, &[]).await?;
        self.prepared.insert(sql.to_owned(), statement.clone());
        Ok(statement)
    }

    async fn run(&mut self, sql: String, values: Vec<Option<Bytes>>) -> Result<()> {
        self.begin().await?;
        let parameters: Vec<Option<&[u8]>> = values.iter().map(Option::as_deref).collect();
        // Bind may bring the session a newer catalog.
        let statement = loop {
            let statement = self.prepare(&sql).await?;
            let params = BindParams { parameter_formats: &[], parameters: &parameters, result_formats: &[] };
            self.session.bind("", &statement, params).await?;
            if self.session.snapshot().version() == self.prepared_in {
                break statement;
            }
            self.session.close_portal("");
        };
        self.session.execute("", 0, &mut self.sink).await?;
        self.session.close_portal("");
        if self.sink.rows == 0 {
            // As in PostgreSQL: the row is not here any more, and no more is wanted of it.
            tracing::debug!(statement, "a change of {} met no row", self.subscription.name);
        }
        Ok(())
    }
}
