//! `CREATE`, `ALTER` and `DROP SUBSCRIPTION`.

use std::sync::Arc;

use meridian_catalog::{
    Authority, CatalogSnapshot, DatabaseId, Followed, FollowedTable, INHERITED, Subscription,
    SubscriptionOptions, check_slot_name,
};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::Subscriptions;
use meridian_plan::subscription::{
    PublicationChange, SubscriptionAction, SubscriptionOption, SubscriptionStatement,
};
use meridian_publisher::Connection;
use meridian_services::modes::read_only_violation;
use meridian_services::settings::parse_bool;
use meridian_services::unattended::write_placeholder;
use meridian_types::Gate;

use super::rights::{check_may_create, check_may_subscribe, check_new_owner, check_waiver, target_of};
use super::{publisher_error, quoted_list};
use crate::api::{ResultSink, Severity};
use crate::client::Client;
use crate::session::Session;
use crate::txn::Txn;

/// What `WITH` and `SET` say; `None` for what they leave out.
#[derive(Default)]
struct Options {
    connects: Option<bool>,
    is_enabled: Option<bool>,
    creates_slot: Option<bool>,
    copies: Option<bool>,
    refreshes: Option<bool>,
    stops_on_error: Option<bool>,
    synchronous_commit: Option<String>,
    /// `NONE` is none.
    slot: Option<Option<String>>,
    /// `streaming`: whether it is on, and whether it is `parallel`.
    streaming: Option<(bool, bool)>,
    skips_replicated: Option<bool>,
    runs_as_owner: Option<bool>,
    needs_password: Option<bool>,
}

fn syntax(message: String) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, message)
}

impl Options {
    fn read(given: &[SubscriptionOption], known: &[&str]) -> Result<Options> {
        let mut options = Options::default();
        for (name, value) in given {
            if !known.contains(&name.as_str()) {
                return Err(syntax(format!("unrecognized subscription parameter: \"{name}\"")));
            }
            let truth = || match value.as_deref().map_or(Some(true), parse_bool) {
                Some(truth) => Ok(Some(truth)),
                None => Err(syntax(format!("{name} requires a Boolean value"))),
            };
            let text = || value.clone().ok_or_else(|| syntax(format!("{name} requires a parameter")));
            match name.as_str() {
                "connect" => options.connects = truth()?,
                "enabled" => options.is_enabled = truth()?,
                "create_slot" => options.creates_slot = truth()?,
                "copy_data" => options.copies = truth()?,
                "refresh" => options.refreshes = truth()?,
                "disable_on_error" => options.stops_on_error = truth()?,
                "run_as_owner" => options.runs_as_owner = truth()?,
                "password_required" => options.needs_password = truth()?,
                "streaming" if value.as_deref().is_some_and(|mode| mode.eq_ignore_ascii_case("parallel")) => {
                    options.streaming = Some((true, true));
                }
                "streaming" => options.streaming = truth()?.map(|streams| (streams, false)),
                "origin" => {
                    let origin = text()?.to_ascii_lowercase();
                    if origin != "any" && origin != "none" {
                        return Err(SqlError::invalid_parameter(format!(
                            "unrecognized origin value: \"{origin}\""
                        )));
                    }
                    options.skips_replicated = Some(origin == "none");
                }
                "synchronous_commit" => {
                    let level = text()?.to_ascii_lowercase();
                    let names = [
                        "local",
                        "remote_write",
                        "remote_apply",
                        "on",
                        "off",
                        "true",
                        "false",
                        "yes",
                        "no",
                        "1",
                        "0",
                    ];
                    if !names.contains(&level.as_str()) {
                        let message =
                            format!("invalid value for parameter \"synchronous_commit\": \"{level}\"");
                        return Err(SqlError::invalid_parameter(message)
                            .with_hint("Available values: local, remote_write, remote_apply, on, off."));
                    }
                    options.synchronous_commit = Some(level);
                }
                "slot_name" => {
                    let slot = Some(text()?).filter(|name| !name.eq_ignore_ascii_case("none"));
                    slot.as_deref().map(check_slot_name).transpose()?;
                    options.slot = Some(slot);
                }
                // Rows come as text once their transaction has committed.
                _ if truth()? == Some(true) => {
                    return Err(SqlError::unsupported(format!("the subscription parameter \"{name}\"")));
                }
                _ => {}
            }
        }
        Ok(options)
    }

    /// The stored options with those changed that are given.
    fn applied_to(&self, stored: SubscriptionOptions) -> SubscriptionOptions {
        let (streams, is_parallel) = self.streaming.unwrap_or((stored.streams, stored.is_parallel));
        SubscriptionOptions {
            streams,
            is_parallel,
            skips_replicated: self.skips_replicated.unwrap_or(stored.skips_replicated),
            runs_as_table_owner: self.runs_as_owner.map_or(stored.runs_as_table_owner, |as_owner| !as_owner),
            needs_no_password: self.needs_password.map_or(stored.needs_no_password, |needs| !needs),
            is_delegated: stored.is_delegated,
        }
    }

    /// Refuses what can't be together, and says what is where nothing is said.
    fn complete(&mut self) -> Result<()> {
        let exclusive =
            |one: &str, other: &str| Err(syntax(format!("{one} and {other} are mutually exclusive options")));
        if self.connects == Some(false) {
            let said = [
                (self.is_enabled, "enabled"),
                (self.creates_slot, "create_slot"),
                (self.copies, "copy_data"),
            ];
            if let Some((_, other)) = said.iter().find(|(said, _)| *said == Some(true)) {
                return exclusive("connect = false", &format!("{other} = true"));
            }
            (self.is_enabled, self.creates_slot, self.copies) = (Some(false), Some(false), Some(false));
        }
        if self.slot == Some(None) {
            for (said, option) in [(self.is_enabled, "enabled"), (self.creates_slot, "create_slot")] {
                match said {
                    Some(true) => return exclusive("slot_name = NONE", &format!("{option} = true")),
                    Some(false) => {}
                    None => {
                        let message =
                            format!("subscription with slot_name = NONE must also set {option} = false");
                        return Err(syntax(message));
                    }
                }
            }
        }
        Ok(())
    }
}

const FOR_NEW: &[&str] = &[
    "connect",
    "enabled",
    "create_slot",
    "slot_name",
    "copy_data",
    "synchronous_commit",
    "binary",
    "streaming",
    "two_phase",
    "disable_on_error",
    "password_required",
    "run_as_owner",
    "failover",
    "origin",
];
const FOR_OLD: &[&str] = &[
    "slot_name",
    "synchronous_commit",
    "binary",
    "streaming",
    "two_phase",
    "disable_on_error",
    "password_required",
    "run_as_owner",
    "failover",
    "origin",
];

fn check_unique(names: &[String]) -> Result<()> {
    match names.iter().enumerate().find(|(at, name)| names[..*at].contains(name)) {
        None => Ok(()),
        Some((_, name)) => {
            let message = format!("publication name \"{name}\" used more than once");
            Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message))
        }
    }
}

fn owns(who: &Authority, catalog: &CatalogSnapshot, subscription: &Subscription) -> bool {
    who.is_superuser() || subscription.owner_in(catalog).is_ok_and(|owner| who.is(owner))
}

fn state(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message.into())
}

/// The tables that some publications have. A partition is left out if one of them has a table above it, since its rows
/// are copied and sent as that table's.
async fn published(publisher: &mut Connection, publications: &[String]) -> Result<Vec<(String, String)>> {
    let sql = format!(
        "WITH RECURSIVE listed AS (
             SELECT DISTINCT c.oid AS id, t.schemaname, t.tablename
             FROM pg_catalog.pg_publication_tables t
                 JOIN pg_catalog.pg_namespace n ON n.nspname = t.schemaname
                 JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename
             WHERE t.pubname IN ({})),
         parts AS (
             SELECT i.inhparent, i.inhrelid FROM pg_catalog.pg_inherits i
                 JOIN pg_catalog.pg_class c ON c.oid = i.inhrelid WHERE c.relispartition),
         covered AS (
             SELECT inhrelid AS id FROM parts JOIN listed ON inhparent = listed.id
             UNION SELECT inhrelid FROM parts JOIN covered ON inhparent = covered.id)
         SELECT schemaname, tablename FROM listed WHERE id NOT IN (SELECT id FROM covered) ORDER BY 1, 2",
        quoted_list(publications, '\'')
    );
    let rows = publisher.query(&sql).await.map_err(publisher_error)?;
    let name = |row: Vec<Option<String>>| {
        let mut texts = row.into_iter().flatten();
        Some((texts.next()?, texts.next()?))
    };
    Ok(rows.into_iter().filter_map(name).collect())
}

impl Session {
    /// Carries out a statement about a subscription. In a block it is a part of the transaction. Alone it may change the
    /// publisher's slots, which no retry could undo, and so commits by itself.
    pub(crate) async fn run_subscription(
        &mut self,
        statement: &SubscriptionStatement,
        sink: &mut dyn ResultSink,
    ) -> Result<()> {
        if self.txn.modes.read_only {
            return Err(read_only_violation(statement.tag()));
        }
        let store = Subscriptions::new(self.client.shared.kv.clone());
        let store = match self.txn.is_block() {
            true => store.within(self.statement(&Arc::new(write_placeholder()), Vec::new())?.txn.clone()),
            false => store.beside(self.txn.writing_kv()),
        };
        let catalog = self.snapshot();
        self.client.change_subscription(&catalog, (&self.txn, &store), statement, sink).await
    }
}

impl Client {
    pub(super) fn subscriber(&self, catalog: &Arc<CatalogSnapshot>) -> Authority {
        let role = self.role();
        Authority::of(catalog, &role, &self.database, self.identity.is_unlisted && role == self.identity.user)
    }

    /// Refuses options that nodes of an earlier release would drop.
    fn check_options_are_open(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        options: SubscriptionOptions,
    ) -> Result<()> {
        if options != SubscriptionOptions::default() && !catalog.has(Gate::Sql4) {
            return Err(SqlError::unsupported(
                "this subscription parameter before the cluster's upgrade is complete",
            ));
        }
        Ok(())
    }

    async fn publisher(
        &mut self,
        catalog: &Arc<CatalogSnapshot>,
        subscription: &Subscription,
    ) -> Result<Connection> {
        let target = target_of(subscription, catalog)?;
        self.cancel.guard(Connection::open(&target, true)).await?.map_err(publisher_error)
    }

    /// The published tables as this database has them.
    async fn tables_to_follow(
        &mut self,
        catalog: &Arc<CatalogSnapshot>,
        publisher: &mut Connection,
        publications: &[String],
        copied: Option<u64>,
    ) -> Result<Vec<FollowedTable>> {
        let database = catalog.database(&self.database).map(|d| d.id).unwrap_or_default();
        let mut tables = Vec::new();
        for (schema, name) in self.cancel.guard(published(publisher, publications)).await?? {
            let Some(local) = FollowedTable::named(catalog, database, (&schema, &name)) else {
                let message = format!("relation \"{schema}.{name}\" does not exist");
                return Err(SqlError::new(SqlState::UNDEFINED_TABLE, message)
                    .with_hint("A subscription brings rows and no tables: make them first."));
            };
            tables.push(FollowedTable { id: Some(local.id), schema, name, copied });
        }
        Ok(tables)
    }

    async fn change_subscription(
        &mut self,
        catalog: &Arc<CatalogSnapshot>,
        (txn, store): (&Txn, &Subscriptions),
        statement: &SubscriptionStatement,
        sink: &mut dyn ResultSink,
    ) -> Result<()> {
        let name = statement.name.as_str();
        let database = catalog.database(&self.database).map(|d| d.id).unwrap_or_default();
        if let SubscriptionAction::Create { connection, publications, options } = &statement.action {
            let options = Options::read(options, FOR_NEW)?;
            return self
                .subscribe(catalog, (txn, store), (database, name), (connection, publications), options, sink)
                .await;
        }
        let who = self.subscriber(catalog);
        let mut found = store.find(database, name).await?;
        // Only its owner may keep others waiting. It may have changed during the wait.
        if found.as_ref().is_some_and(|one| owns(&who, catalog, one)) {
            self.cancel.guard(store.lock(database, name)).await??;
            found = store.find(database, name).await?;
        }
        let Some(known) = found else {
            let message = format!("subscription \"{name}\" does not exist");
            if matches!(statement.action, SubscriptionAction::Drop { if_exists: true }) {
                let message = format!("{message}, skipping");
                self.notice(sink, Severity::Notice, &SqlError::new(SqlState::SUCCESSFUL_COMPLETION, message));
                return Ok(());
            }
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        };
        let version = self.settings.effective().postgres_version;
        if !owns(&who, catalog, &known) {
            let message = format!("must be owner of subscription {name}");
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        // Outside of a block no retry repeats the statement, so it must not join the transaction of a pipeline.
        if !txn.is_block() && txn.writing_kv().is_some_and(|kv| Subscriptions::is_altered_in(&*kv, &known)) {
            return Err(SqlError::unsupported(
                "changing a subscription after REASSIGN OWNED in one transaction",
            ));
        }
        if !matches!(statement.action, SubscriptionAction::Drop { .. }) {
            check_waiver(&who, known.options.needs_no_password)?;
        }
        match &statement.action {
            SubscriptionAction::Create { .. } => unreachable!("it was carried out"),
            SubscriptionAction::Connection(connection) => {
                target_of(&Subscription { connection: connection.clone(), ..known }, catalog)?;
                store
                    .alter(database, name, |s| {
                        s.connection.clone_from(connection);
                        Ok(())
                    })
                    .await
            }
            SubscriptionAction::Publications { change, names, options } => {
                let options = Options::read(options, &["refresh", "copy_data"])?;
                check_unique(names)?;
                let refreshes = options.refreshes != Some(false);
                if refreshes {
                    txn.refuse_in_block("ALTER SUBSCRIPTION with refresh")?;
                    if !known.is_enabled {
                        return Err(state(
                            "ALTER SUBSCRIPTION with refresh is not allowed for disabled subscriptions",
                        )
                        .with_hint(
                            "Use ALTER SUBSCRIPTION ... SET PUBLICATION ... WITH (refresh = false).",
                        ));
                    }
                }
                let publications = changed(&known, *change, names)?;
                if refreshes {
                    let known = Subscription { publications: publications.clone(), ..known };
                    self.refresh_tables(catalog, store, &known, options.copies != Some(false)).await?;
                }
                store
                    .alter(database, name, |s| {
                        s.publications.clone_from(&publications);
                        Ok(())
                    })
                    .await
            }
            SubscriptionAction::Refresh(options) => {
                let options = Options::read(options, &["copy_data"])?;
                if !known.is_enabled {
                    let message = "ALTER SUBSCRIPTION ... REFRESH is not allowed for disabled subscriptions";
                    return Err(state(message));
                }
                txn.refuse_in_block("ALTER SUBSCRIPTION ... REFRESH")?;
                self.refresh_tables(catalog, store, &known, options.copies != Some(false)).await?;
                store.alter(database, name, |_| Ok(())).await
            }
            SubscriptionAction::Enable(is_enabled) => {
                if *is_enabled && known.slot.is_none() {
                    return Err(state("cannot enable subscription that does not have a slot name"));
                }
                let site = self.shared.kv.site();
                store
                    .alter(database, name, |s| {
                        s.enable(*is_enabled, &site);
                        Ok(())
                    })
                    .await
            }
            SubscriptionAction::Options(options) => {
                let options = Options::read(options, FOR_OLD)?;
                if options.slot == Some(None) && known.is_enabled {
                    return Err(state("cannot set slot_name = NONE for enabled subscription"));
                }
                check_waiver(&who, options.needs_password == Some(false))?;
                self.check_options_are_open(catalog, options.applied_to(known.options))?;
                let change = |s: &mut Subscription| {
                    s.options = options.applied_to(s.options);
                    s.slot = options.slot.clone().unwrap_or(s.slot.take());
                    s.stops_on_error = options.stops_on_error.unwrap_or(s.stops_on_error);
                    let level = options.synchronous_commit.clone();
                    s.synchronous_commit = level.unwrap_or_else(|| s.synchronous_commit.clone());
                    Ok(())
                };
                store.alter(database, name, change).await
            }
            SubscriptionAction::Rename(to) => {
                check_may_create(&who, catalog, &self.database)?;
                store.rename(database, name, to).await
            }
            SubscriptionAction::Owner(owner) => {
                let owner = match owner.as_str() {
                    "current_user" | "current_role" => self.role().to_string(),
                    "session_user" => self.settings.effective().session_user.to_string(),
                    _ => owner.clone(),
                };
                check_new_owner(&who, catalog, (&*self.database, version), &known, &owner)?;
                let change = |s: &mut Subscription| {
                    s.give_to(catalog, &owner);
                    Ok(())
                };
                store.alter(database, name, change).await
            }
            SubscriptionAction::Drop { .. } => self.unsubscribe(catalog, txn, store, &known, sink).await,
        }
    }

    async fn subscribe(
        &mut self,
        catalog: &Arc<CatalogSnapshot>,
        (txn, store): (&Txn, &Subscriptions),
        (database, name): (DatabaseId, &str),
        (connection, publications): (&str, &[String]),
        mut options: Options,
        sink: &mut dyn ResultSink,
    ) -> Result<()> {
        options.complete()?;
        let creates_slot = options.creates_slot != Some(false);
        if creates_slot {
            txn.refuse_in_block("CREATE SUBSCRIPTION ... WITH (create_slot = true)")?;
        }
        let who = self.subscriber(catalog);
        let version = self.settings.effective().postgres_version;
        check_may_subscribe(&who, catalog, version)?;
        check_may_create(&who, catalog, &self.database)?;
        check_waiver(&who, options.needs_password == Some(false))?;
        // PostgreSQL 16 has changed the default of `run_as_owner`, and 18 that of `streaming`.
        let newer = options.applied_to(SubscriptionOptions {
            streams: version.is_18(),
            is_parallel: version.is_18(),
            runs_as_table_owner: version.is_18(),
            is_delegated: !who.is_superuser(),
            ..SubscriptionOptions::default()
        });
        self.check_options_are_open(catalog, newer)?;
        self.cancel.guard(store.lock(database, name)).await??;
        if store.find(database, name).await?.is_some() {
            let message = format!("subscription \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        check_unique(publications)?;
        let slot = options.slot.clone().unwrap_or_else(|| Some(name.to_owned()));
        let mut subscription = Subscription {
            oid: meridian_catalog::CatalogStore::allocate_oid(&*self.shared.cluster)
                .await
                .map_err(|e| e.into_sql(meridian_exec::sql_error))?,
            database,
            name: name.to_owned(),
            owner: String::new(),
            role: None,
            connection: connection.to_owned(),
            slot: slot.clone(),
            publications: publications.to_vec(),
            is_enabled: options.is_enabled != Some(false),
            stops_on_error: options.stops_on_error == Some(true),
            synchronous_commit: options.synchronous_commit.unwrap_or_else(|| "off".to_owned()),
            version: 1,
            follower: None,
            error: None,
            caught_up: None,
            lineage: self.shared.kv.site().stamp(),
            options: newer,
        };
        subscription.give_to(catalog, &self.role());
        target_of(&subscription, catalog)?;
        if options.connects == Some(false) {
            let message = "tables were not subscribed, you will have to run ALTER SUBSCRIPTION ... REFRESH PUBLICATION to subscribe the tables";
            self.notice(sink, Severity::Warning, &SqlError::new(SqlState::WARNING, message));
            return store.create(&subscription, &Followed::default()).await;
        }
        let mut publisher = self.publisher(catalog, &subscription).await?;
        let copied = (options.copies == Some(false)).then_some(0);
        let tables = self.tables_to_follow(catalog, &mut publisher, publications, copied).await?;
        if creates_slot && let Some(slot) = &slot {
            check_slot_name(slot)?;
            let options =
                if publisher.version() < 150_000 { "NOEXPORT_SNAPSHOT" } else { "(SNAPSHOT 'nothing')" };
            let command = format!("CREATE_REPLICATION_SLOT \"{slot}\" LOGICAL pgoutput {options}");
            // The publisher waits for all of its open transactions.
            self.cancel.guard(publisher.query(&command)).await?.map_err(|e| {
                let message = format!("could not create replication slot \"{slot}\": {e}");
                SqlError::new(SqlState::CONNECTION_FAILURE, message)
            })?;
            let message = format!("created replication slot \"{slot}\" on publisher");
            self.notice(sink, Severity::Notice, &SqlError::new(SqlState::SUCCESSFUL_COMPLETION, message));
        }
        store.create(&subscription, &Followed { tables, ..Followed::default() }).await
    }

    /// Asks the publisher again which tables there are.
    async fn refresh_tables(
        &mut self,
        catalog: &Arc<CatalogSnapshot>,
        store: &Subscriptions,
        known: &Subscription,
        copies: bool,
    ) -> Result<()> {
        let mut publisher = self.publisher(catalog, known).await?;
        let copied = (!copies).then_some(0);
        let tables = self.tables_to_follow(catalog, &mut publisher, &known.publications, copied).await?;
        let change = |followed: &mut Followed| {
            followed.look_up(catalog, known.database);
            let old = std::mem::take(&mut followed.tables);
            let kept = |table: &FollowedTable| {
                let known = old.iter().find(|t| t.id == table.id);
                known.unwrap_or(table).clone()
            };
            followed.tables = tables.iter().map(kept).collect();
        };
        store.set_tables(known, change).await
    }

    async fn unsubscribe(
        &mut self,
        catalog: &Arc<CatalogSnapshot>,
        txn: &Txn,
        store: &Subscriptions,
        known: &Subscription,
        sink: &mut dyn ResultSink,
    ) -> Result<()> {
        if let Some(slot) = known.slot.as_ref().filter(|_| !self.shared.kv.site().owns(known.lineage)) {
            let message = format!("replication slot \"{slot}\" is not dropped: it {INHERITED}");
            self.notice(sink, Severity::Notice, &SqlError::new(SqlState::SUCCESSFUL_COMPLETION, message));
        } else if let Some(slot) = &known.slot {
            txn.refuse_in_block("DROP SUBSCRIPTION")?;
            // Nobody reads for the slot then.
            store
                .alter(known.database, &known.name, |s| {
                    s.is_enabled = false;
                    Ok(())
                })
                .await?;
            let dropped = match self.publisher(catalog, known).await {
                Ok(mut publisher) => {
                    let command = format!("DROP_REPLICATION_SLOT \"{slot}\" WAIT");
                    let dropped = self.cancel.guard(publisher.query(&command)).await?;
                    match dropped {
                        // What is gone already needs no dropping.
                        Err(meridian_publisher::PublisherError::Server { state, .. }) if state == "42704" => {
                            Ok(())
                        }
                        other => other.map(drop).map_err(publisher_error),
                    }
                }
                Err(e) => Err(e),
            };
            dropped.map_err(|e| {
                let message = format!("could not drop replication slot \"{slot}\" on publisher: {}", e.message);
                SqlError::new(SqlState::CONNECTION_FAILURE, message).with_hint(
                    "Use ALTER SUBSCRIPTION ... SET (slot_name = NONE) to disassociate the subscription from the slot.",
                )
            })?;
            let message = format!("dropped replication slot \"{slot}\" on publisher");
            self.notice(sink, Severity::Notice, &SqlError::new(SqlState::SUCCESSFUL_COMPLETION, message));
        }
        store.drop(known).await
    }
}

impl Txn {
    fn refuse_in_block(&self, what: &str) -> Result<()> {
        if !self.is_block() {
            return Ok(());
        }
        let message = format!("{what} cannot run inside a transaction block");
        Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message))
    }
}

/// The publications after a change of them.
fn changed(known: &Subscription, change: PublicationChange, names: &[String]) -> Result<Vec<String>> {
    let mut publications = known.publications.clone();
    match change {
        PublicationChange::Set => return Ok(names.to_vec()),
        PublicationChange::Add => {
            if let Some(name) = names.iter().find(|name| publications.contains(name)) {
                let message = format!("publication \"{name}\" is already in subscription \"{}\"", known.name);
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
            publications.extend(names.iter().cloned());
        }
        PublicationChange::Drop => {
            if let Some(name) = names.iter().find(|name| !publications.contains(name)) {
                let message = format!("publication \"{name}\" is not in subscription \"{}\"", known.name);
                return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
            }
            publications.retain(|name| !names.contains(name));
            if publications.is_empty() {
                let message = "cannot drop all the publications from a subscription";
                return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
            }
        }
    }
    Ok(publications)
}
