//! One node follows each subscription; where it dies, another one goes on.

use std::time::Duration;

use meridian_catalog::{FOLLOW_LEASE, Followed, Regions, Subscription, quote_ident, settings_in};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::Subscriptions;
use meridian_kv_api::Kv;
use meridian_publisher::{Connection, PublisherError, Streamed, Target, commit_time, decode};
use meridian_session::subscriptions::rights::target_of;
use meridian_session::subscriptions::{publisher_error, quoted_list};
use meridian_session::{LoginBehind, OnBehalf, Origin, SearchPath, SessionFactory};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::apply::{Applier, OpenCopy};
use super::confirm::Confirmed;
use super::identity::{confirmed_place, identify, start_error, value};
use super::import;
use super::lag::Lag;
use super::regions::{ask_for_regions, select_list};
use super::resent::Resent;

/// How often a node looks for subscriptions that nobody follows.
const LOOK: Duration = Duration::from_secs(1);
/// How often the publisher is told how far they are.
const REPORT: Duration = Duration::from_secs(1);
/// A publisher that sends nothing during so many reports is taken to hang. After half of them it is asked for a sign of life.
const SILENT_REPORTS: u32 = 60;
/// For how long the next row of a copy is waited for.
const ROW_PATIENCE: Duration = Duration::from_secs(60);
/// The same where a condition chooses the rows: the publisher may read much of the table between two of them.
const CHOSEN_ROW_PATIENCE: Duration = Duration::from_secs(3_600);
/// Between two tries.
const REST: Duration = Duration::from_secs(5);

/// Follows subscriptions that nobody follows, until `shutdown` resolves. The server spawns it once per node.
pub(crate) async fn run_subscriptions(sessions: SessionFactory, shutdown: impl Future<Output = ()> + Send) {
    tokio::pin!(shutdown);
    let store = Subscriptions::new(sessions.services().kv.clone());
    // Dropped with the shutdown, which ends what still runs: another node goes on with it.
    let mut tasks: JoinSet<()> = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            () = &mut shutdown => return,
            () = tokio::time::sleep(LOOK) => {}
        }
        while tasks.try_join_next().is_some() {}
        let Ok(subscriptions) = store.list().await else { continue };
        for subscription in subscriptions {
            let Ok(now) = sessions.services().kv.now() else { break };
            if !subscription.is_enabled || subscription.follower(now).is_some() {
                continue;
            }
            let token: u64 = rand::random::<u64>() | 1;
            let node = sessions.services().cluster.local_node();
            // An open block may have locked the record, and must not keep the other subscriptions waiting.
            let claim =
                tokio::time::timeout(Duration::from(FOLLOW_LEASE), store.claim(&subscription, node, token));
            let claimed = claim.await;
            if let Ok(Ok(Some(followed))) = claimed {
                tasks.spawn(keep_following(sessions.clone(), store.clone(), subscription, followed));
            }
        }
    }
}

/// Follows until something is in the way, and writes down what it is.
async fn keep_following(
    sessions: SessionFactory,
    store: Subscriptions,
    subscription: Subscription,
    followed: Followed,
) {
    let (token, lag) = (followed.token, Lag::default());
    // A session knows its role by name, so a renamed owner needs another session.
    let owner = || subscription.owner_in(&sessions.services().catalog.latest()).ok().map(str::to_owned);
    let first_owner = owner();
    let keep = async {
        while owner() == first_owner {
            tokio::time::sleep(Duration::from(FOLLOW_LEASE) / 4).await;
            match store.renew(&subscription, token, lag.caught_up()).await {
                // Another statement says how, or another node does it.
                Err(e) if e.state == SqlState::OBJECT_IN_USE => return,
                _ => {}
            }
        }
    };
    let mut is_of_changes = false;
    let ended = tokio::select! {
        biased;
        () = keep => None,
        ended = follow(&sessions, &subscription, followed, &lag, &mut is_of_changes) => ended.err(),
    };
    // An ALTER SUBSCRIPTION that the stream notices before the lease does is no failure.
    let is_superseded = ended.as_ref().is_some_and(|e| e.state == SqlState::OBJECT_IN_USE)
        && store.renew(&subscription, token, None).await.is_err_and(|e| e.state == SqlState::OBJECT_IN_USE);
    let error = ended.filter(|_| !is_superseded && owner() == first_owner).map(|e| {
        tracing::warn!(error = %e, subscription = subscription.name, "a subscription can't be followed");
        // A conflict, an unknown outcome or a shard without a leader says nothing about the change.
        let is_passing = e.state.class() == "40" || e.state == SqlState::CANNOT_CONNECT_NOW;
        (e.to_string(), is_of_changes && !is_passing)
    });
    if error.is_some() {
        tokio::time::sleep(REST).await;
    }
    // Where it can't be told, the lease ends by itself.
    let _told = store.release(&subscription, token, error).await;
}

async fn follow(
    sessions: &SessionFactory,
    subscription: &Subscription,
    followed: Followed,
    lag: &Lag,
    is_of_changes: &mut bool,
) -> Result<()> {
    let catalog = sessions.services().catalog.latest();
    let target = target_of(subscription, &catalog)?;
    let Some(database) = catalog.database_by_id(subscription.database).map(|d| d.name.to_string()) else {
        return Ok(());
    };
    let setting = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let mut settings = vec![
        setting("application_name", &subscription.name),
        setting("session_replication_role", "replica"),
        // A conflict is met by beginning anew at the last place.
        setting("transparent_retries", "off"),
        // A policy must refuse a change, and not hide its row.
        setting("row_security", "off"),
    ];
    // Generated columns and defaults are computed under these settings of the database's clients, as in PostgreSQL.
    let is_computed_by = |name: &str| {
        ["timezone", "datestyle", "default_text_search_config"]
            .iter()
            .any(|own| name.eq_ignore_ascii_case(own))
    };
    let own = catalog.database_by_id(subscription.database).map(|d| settings_in(&d.notes.hints));
    settings.extend(own.into_iter().flatten().filter(|(name, _)| is_computed_by(name)));
    // This keeps the database's order of day and month, which the publisher's ISO dates do not depend on.
    settings.push(setting("datestyle", "ISO"));
    if import::is_import(subscription, &catalog) {
        settings.extend(import::SETTINGS.map(|(name, value)| setting(name, value)));
    }
    let owner = subscription.owner_in(&catalog)?;
    let behalf = OnBehalf {
        role: owner.to_owned(),
        login: LoginBehind::of_owner(&catalog, owner),
        database,
        search_path: SearchPath::Catalog,
        settings,
        origin: Origin::Client,
    };
    let session = sessions.open_on_behalf(behalf).await?;
    let mut applier = Applier::new(session, subscription.clone(), followed);
    let ended = run(
        &mut applier,
        &*sessions.services().kv,
        &Subscriptions::new(sessions.services().kv.clone()),
        subscription,
        lag,
        (&target, is_of_changes),
    )
    .await;
    applier.end().await;
    ended
}

async fn run(
    applier: &mut Applier,
    kv: &dyn Kv,
    store: &Subscriptions,
    subscription: &Subscription,
    lag: &Lag,
    (target, is_of_changes): (&Target, &mut bool),
) -> Result<()> {
    for (at, table) in applier.uncopied() {
        let mut publisher = connect_for_copy(target, applier, store).await?;
        let regions = applier.regions_of(&table);
        let copy = open_copy(&mut publisher, subscription, (&table.schema, &table.name), at, regions).await?;
        *is_of_changes = true;
        applier.copy(at, copy, &mut publisher).await?;
        *is_of_changes = false;
    }
    let Some(slot) = &subscription.slot else { return Ok(()) };
    let mut publisher = connect(target, applier, store).await?;
    if applier.has_regions() {
        ask_for_regions(&mut publisher).await?;
    }
    let last = applier.last_commit();
    let place = last.as_ref().map_or(applier.place(), |last| last.place);
    let origin = if subscription.options.skips_replicated { ", origin 'none'" } else { "" };
    let command = format!(
        "START_REPLICATION SLOT \"{slot}\" LOGICAL {:X}/{:X} (proto_version '1', publication_names '{}'{origin})",
        place >> 32,
        place & 0xffff_ffff,
        quoted_list(&subscription.publications, '"').replace('\'', "''")
    );
    let mut stream = publisher.stream(&command).await.map_err(start_error)?;
    let slot_place = confirmed_place(target, subscription).await?;
    applier.check_slot(slot_place, store).await?;
    let mut resent = last.map(|last| Resent::new(&last, slot_place, applier.place())).unwrap_or_default();
    let safe_place =
        |applier: &Applier, resent: &Resent| if resent.is_verified() { applier.place() } else { slot_place };
    let mut confirmed = Confirmed::default();
    let mut report = tokio::time::interval(REPORT);
    // The time that a change has taken here is no silence of the publisher.
    report.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let streamed = tokio::select! {
            biased;
            _ = report.tick() => {
                lag.tick();
                applier.keep(store).await?;
                stream.report(confirmed.of(kv, safe_place(applier, &resent)), SILENT_REPORTS).await.map_err(publisher_error)?;
                continue;
            }
            streamed = stream.next() => streamed.map_err(publisher_error)?,
        };
        *is_of_changes = true;
        match streamed {
            Streamed::Message(message) => {
                let time = commit_time(&message);
                lag.note_change(time);
                let change = decode(message).map_err(publisher_error)?;
                if resent.is_new(&change, time).inspect_err(|_| *is_of_changes = false)? {
                    applier.apply(change, stream.has_more()).await?;
                    time.into_iter().for_each(|time| applier.note_commit_time(time));
                }
            }
            Streamed::Alive { end, asks } => {
                resent.reach(end).inspect_err(|_| *is_of_changes = false)?;
                applier.settle().await?;
                applier.pass(end);
                if let Ok(now) = kv.now() {
                    lag.note_keepalive(now.latest());
                }
                if asks {
                    stream
                        .confirm(confirmed.of(kv, safe_place(applier, &resent)))
                        .await
                        .map_err(publisher_error)?;
                }
            }
        }
        *is_of_changes = false;
    }
}

/// Opens a replication connection.
async fn connect(target: &Target, applier: &mut Applier, store: &Subscriptions) -> Result<Connection> {
    let publisher = Connection::open(target, true).await.map_err(publisher_error)?;
    checked(publisher, applier, store).await
}

/// The same under version 18, if the publisher is a Meridian cluster. It may send generated columns under version 15
/// too, but its catalogs then do not say which.
async fn connect_for_copy(
    target: &Target,
    applier: &mut Applier,
    store: &Subscriptions,
) -> Result<Connection> {
    let mut publisher = connect(target, applier, store).await?;
    let version =
        value(&mut publisher, "SELECT pg_catalog.current_setting('postgres_version', true)").await?;
    if version.as_deref() != Some("15") {
        return Ok(publisher);
    }
    let options = format!("{} -c postgres_version=18", target.options.as_deref().unwrap_or_default());
    let newer = Target { options: Some(options), ..target.clone() };
    match Connection::open(&newer, true).await {
        Ok(other) => checked(other, applier, store).await,
        // Before the end of its upgrade, a cluster has neither that version nor such publications.
        Err(PublisherError::Server { state, .. }) if state == SqlState::FEATURE_NOT_SUPPORTED.code() => {
            Ok(publisher)
        }
        Err(error) => Err(publisher_error(error)),
    }
}

/// Each connection may reach another server, so each is checked.
async fn checked(
    mut publisher: Connection,
    applier: &mut Applier,
    store: &Subscriptions,
) -> Result<Connection> {
    applier.check_publisher(identify(&mut publisher).await?, store).await?;
    applier.check_log(&mut publisher, store).await?;
    Ok(publisher)
}

/// Begins to copy a table. `regions` are those that its hidden column accepts here.
async fn open_copy(
    publisher: &mut Connection,
    subscription: &Subscription,
    (schema, name): (&str, &str),
    at: usize,
    regions: Option<Regions>,
) -> Result<OpenCopy> {
    if regions.is_some() {
        ask_for_regions(publisher).await?;
    }
    let is_old = publisher.version() < 150_000;
    publisher.query("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ").await.map_err(publisher_error)?;
    let options = if is_old { "USE_SNAPSHOT" } else { "(SNAPSHOT 'use')" };
    // The slot of an earlier follower may still exist, and another cluster's subscription may have the same oid.
    let slot = format!("meridian_{}_copy_{at}_{:08x}", subscription.oid, rand::random::<u32>());
    let command = format!("CREATE_REPLICATION_SLOT \"{slot}\" TEMPORARY LOGICAL pgoutput {options}");
    let made = publisher.query(&command).await.map_err(publisher_error)?;
    let place = made.first().and_then(|row| parse_lsn(row.get(1)?.as_deref()?));
    let place =
        place.ok_or_else(|| SqlError::internal("the publisher does not say where its slot begins"))?;
    let sql = table_query(publisher.version(), (schema, name), &subscription.publications);
    let published = publisher.query(&sql).await.map_err(publisher_error)?;
    let Some((columns, command, is_chosen)) = copy_command((schema, name), &published) else {
        let message = format!("table \"{schema}.{name}\" is not published any more");
        return Err(SqlError::new(SqlState::UNDEFINED_TABLE, message)
            .with_hint("ALTER SUBSCRIPTION ... REFRESH PUBLICATION"));
    };
    let command = match &regions {
        Some(regions) => command.replacen(&columns, &select_list(&columns, regions), 1),
        None => command,
    };
    publisher.copy_out(&command).await.map_err(publisher_error)?;
    Ok(OpenCopy { columns, place, patience: if is_chosen { CHOSEN_ROW_PATIENCE } else { ROW_PATIENCE } })
}

/// Asks a publisher of some version for the columns, the condition and the kind of a table: a row for each publication.
pub(super) fn table_query(version: u32, (schema, name): (&str, &str), publications: &[String]) -> String {
    // Before version 15 publications have neither lists of columns nor conditions.
    let (sent, condition) =
        if version < 150_000 { ("", "NULL") } else { ("AND a.attname = ANY (t.attnames)", "t.rowfilter") };
    // Generated columns came with version 12. From 18 on they may be published, and the list says whether they are.
    let stored = if (120_000..180_000).contains(&version) { "AND a.attgenerated = ''" } else { "" };
    let text = |value: &str| format!("'{}'", value.replace('\'', "''"));
    format!(
        "SELECT (SELECT pg_catalog.string_agg(pg_catalog.quote_ident(a.attname), ', ' ORDER BY a.attnum)
                 FROM pg_catalog.pg_attribute a
                 WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped {stored} {sent}),
                {condition}, c.relkind
         FROM pg_catalog.pg_publication_tables t
              JOIN pg_catalog.pg_namespace n ON n.nspname = t.schemaname
              JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename
         WHERE t.schemaname = {} AND t.tablename = {} AND t.pubname IN ({})",
        text(schema),
        text(name),
        quoted_list(publications, '\'')
    )
}

/// By the answer to [`table_query`]: the columns, the command that copies them, and whether it has a condition.
pub(super) fn copy_command(
    (schema, name): (&str, &str),
    published: &[Vec<Option<String>>],
) -> Option<(String, String, bool)> {
    let first = published.first()?;
    let columns = first.first()?.clone().unwrap_or_default();
    // Tables that inherit are published and copied as themselves. A partitioned table stands for its partitions.
    let only = if first.get(2)?.as_deref() == Some("p") { "" } else { "ONLY " };
    // A row is sent that any publication sends.
    let conditions: Option<Vec<String>> = published.iter().map(|row| row.get(1)?.clone()).collect();
    let condition = conditions.map_or(String::new(), |all| format!(" WHERE ({})", all.join(") OR (")));
    let source = format!("{}.{}", quote_ident(schema), quote_ident(name));
    let command = format!("COPY (SELECT {columns} FROM {only}{source}{condition}) TO STDOUT");
    Some((columns, command, !condition.is_empty()))
}

fn parse_lsn(text: &str) -> Option<u64> {
    let (high, low) = text.split_once('/')?;
    let part = |digits| u64::from_str_radix(digits, 16).ok();
    Some(part(high)? << 32 | part(low)?)
}
