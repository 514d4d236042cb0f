//! Golden scripts over the store in memory.
//!
//! A script is blocks separated by blank lines: SQL, a line `----`, what the client sees. A first line `-- b` runs the
//! block in another session of that name. `UPDATE=1` rewrites the scripts; the difference is then reviewed.

mod advisory;
mod audit;
mod backup_choice;
mod backup_keys;
mod backups;
mod block_ddl;
mod carry;
mod claims;
mod collations;
mod constrain;
mod contexts;
mod conversions;
mod copies;
mod counters;
mod ctid;
mod cursors;
mod differential;
mod expiry;
mod foreign_keys;
mod forks;
mod gates;
mod guards;
mod imported;
mod injection;
mod jobs;
mod large_values;
mod later_tables;
mod links;
mod logins;
mod meet;
mod merging;
mod missing_values;
mod modes;
mod nearest;
mod newer_statements;
mod newer_values;
mod parent_flags;
mod partitions;
mod past;
mod prepared_owners;
mod priorities;
mod protocol;
mod pruning;
mod random_alter;
mod random_backups;
mod receipts;
mod regional_rows;
mod rehearsal;
mod relabel;
mod replace;
mod replay;
mod results;
mod retry;
mod rights;
mod routine_work;
mod row_limits;
mod rows_read;
mod scaffolds;
mod schedules;
mod schema_time;
mod sequences;
mod setting_rights;
mod several;
mod side_by_side;
mod slow;
mod small_tables;
mod statement_plans;
mod streams;
mod tokens;
mod unfinished;
mod usage;
mod versions;
mod walks;
mod watching;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use meridian_catalog::{CatalogCache, CatalogStore};
use meridian_datum::{Batch, EvalContext, SqlError, to_text};
use meridian_kv_api::{Kv, MemoryKv, ReadWriteOptions};
use meridian_types::Duration;

use crate::{
    CommandTag, CopyHeader, Flow, ResultSink, RowDescription, ServerSettings, Session, SessionFactory,
    SessionParams, Severity, SinkClosed,
};

/// A sink that writes what the client would see as text.
#[derive(Default)]
pub(crate) struct TextSink {
    pub(crate) out: String,
    pub(crate) flushed: usize,
    /// Called at each command tag, so that a test can inject a fault into every attempt.
    pub(crate) on_complete: Option<Box<dyn FnMut() + Send + Sync>>,
}

#[async_trait]
impl ResultSink for TextSink {
    fn describe(&mut self, rows: &RowDescription) {
        let names: Vec<&str> = rows.fields.iter().map(|f| &*f.name).collect();
        writeln!(self.out, "[{}]", names.join(" | ")).unwrap();
    }

    fn batch(&mut self, rows: &RowDescription, batch: &Batch, context: &EvalContext) -> Result<(), SqlError> {
        assert_eq!(rows.fields.len(), batch.columns().len(), "a batch has the described columns");
        for r in 0..batch.len() {
            let values: Vec<String> = rows
                .fields
                .iter()
                .enumerate()
                .map(|(c, f)| {
                    let d = batch.get(c, r);
                    if d.is_null() { "NULL".to_owned() } else { to_text(context, &d, &f.data_type) }
                })
                .collect();
            writeln!(self.out, "{}", values.join(" | ")).unwrap();
        }
        Ok(())
    }

    fn takes_encoded(&self) -> bool {
        true
    }

    fn encoded(&mut self, rows: &[u8]) {
        self.out.push_str(std::str::from_utf8(rows).unwrap());
    }

    fn complete(&mut self, tag: CommandTag) {
        writeln!(self.out, "{tag}").unwrap();
        if let Some(hook) = &mut self.on_complete {
            hook();
        }
    }

    fn empty_query(&mut self) {
        self.out.push_str("EMPTY\n");
    }

    fn suspended(&mut self) {
        self.out.push_str("SUSPENDED\n");
    }

    fn notice(&mut self, severity: Severity, notice: &SqlError) {
        writeln!(self.out, "{}: {}", severity.name(), notice.message).unwrap();
    }

    /// A job reports its progress every two seconds, which depends on the machine's load.
    async fn progress(&mut self, notice: &SqlError) {
        if !notice.message.starts_with("job ") {
            self.notice(Severity::Notice, notice);
            self.flushed = self.out.len();
        }
    }

    fn parameter_status(&mut self, name: &str, value: &str) {
        writeln!(self.out, "PARAMETER {name}={value}").unwrap();
    }

    fn copy_in(&mut self, header: CopyHeader) {
        writeln!(self.out, "COPY IN {}", header.columns).unwrap();
    }

    fn copy_out(&mut self, header: CopyHeader) {
        writeln!(self.out, "COPY OUT {}", header.columns).unwrap();
    }

    fn copy_both(&mut self) {
        self.out.push_str("COPY BOTH\n");
    }

    fn copy_data(&mut self, data: &[u8]) {
        self.out.push_str(std::str::from_utf8(data).unwrap());
    }

    fn copy_out_done(&mut self) {}

    fn position(&self) -> u64 {
        self.out.len() as u64
    }

    fn rewind(&mut self, position: u64) -> bool {
        let position = position as usize;
        if position < self.flushed {
            return false;
        }
        self.out.truncate(position);
        true
    }

    fn appended(&self, position: u64) -> Option<&[u8]> {
        (position as usize >= self.flushed).then(|| &self.out.as_bytes()[position as usize..])
    }

    fn is_full(&self) -> bool {
        false
    }

    async fn flush(&mut self) -> Result<(), SinkClosed> {
        self.flushed = self.out.len();
        Ok(())
    }
}

/// An error as scripts show it.
pub(crate) fn error_text(e: &SqlError) -> String {
    let mut out = format!("ERROR {}: {}\n", e.state.code(), e.message);
    if let Some(d) = &e.detail {
        writeln!(out, "DETAIL: {d}").unwrap();
    }
    if let Some(h) = &e.hint {
        writeln!(out, "HINT: {h}").unwrap();
    }
    out
}

/// A cluster of one store in memory.
pub(crate) struct World {
    pub(crate) kv: MemoryKv,
    pub(crate) factory: SessionFactory,
}

impl World {
    pub(crate) async fn new() -> World {
        World::bootstrap(true).await
    }

    /// A cluster at version 2.
    pub(crate) async fn before_upgrade() -> World {
        World::bootstrap(false).await
    }

    async fn bootstrap(is_upgraded: bool) -> World {
        let kv = MemoryKv::new();
        let txn = kv.begin(ReadWriteOptions::default());
        CatalogStore::bootstrap(&*txn).await.unwrap();
        if is_upgraded {
            use meridian_catalog::CatalogChange::{BeginChangeLog, Upgrade};
            let changes = [BeginChangeLog, Upgrade(meridian_types::Spoken::BUILD.newest)];
            CatalogStore::apply(&*txn, changes).await.unwrap();
        }
        // Tables of tests have few rows, and their changes are to take the steps of jobs all the same.
        let key = meridian_keys::SystemKey::Setting("schema_changes.small_table_rows".to_owned()).encode();
        txn.write(vec![meridian_kv_api::KvWrite { key, value: Some("0".into()) }]).await.unwrap();
        txn.commit().await.unwrap();
        World::node(kv).await
    }

    /// Another node of the cluster.
    pub(crate) async fn another_node(&self) -> World {
        World::node(self.kv.clone()).await
    }

    async fn node(kv: MemoryKv) -> World {
        World::with_settings(kv, ServerSettings::default()).await
    }

    async fn with_settings(kv: MemoryKv, mut settings: ServerSettings) -> World {
        // Tests count the executor's work, which must not depend on how long a statement took.
        settings.defaults.push(("result_cache".to_owned(), "off".to_owned()));
        let shared: Arc<MemoryKv> = Arc::new(kv.clone());
        let catalog = Arc::new(CatalogCache::new(shared.clone(), Duration::from_secs(3)));
        catalog.refresh().await.unwrap();
        let cluster = settings.cluster.clone();
        let factory = SessionFactory::new(shared.clone(), shared, catalog, settings);
        cluster.refresh(&kv).await.unwrap();
        World { kv, factory }
    }

    pub(crate) async fn session(&self) -> Session {
        let params =
            SessionParams { user: "root".into(), database: "defaultdb".into(), ..SessionParams::default() };
        self.factory.open(params).await.unwrap()
    }
}

/// Runs a query string; COPY data follows the statement after a line `\copy`.
async fn run_block(session: &mut Session, sql: &str) -> String {
    let (sql, data) = match sql.split_once("\n\\copy\n") {
        Some((sql, data)) => (sql, Some(data)),
        None => (sql, None),
    };
    let mut sink = TextSink::default();
    let mut result = session.simple_query(sql, &mut sink).await;
    if let (Ok(Flow::CopyIn), Some(data)) = (&result, data) {
        result = match session.copy_data(data.as_bytes(), &mut sink).await {
            Ok(()) => session.copy_done(&mut sink).await,
            Err(e) => Err(e),
        };
    }
    let mut out = sink.out;
    if let Err(e) = &result {
        out.push_str(&error_text(e));
    }
    if session.status() != crate::TransactionStatus::Idle {
        writeln!(out, "({})", session.status().byte() as char).unwrap();
    }
    out
}

async fn run_script(path: &Path) {
    let script = std::fs::read_to_string(path).unwrap();
    let world = World::new().await;
    let mut sessions: BTreeMap<String, Session> = BTreeMap::new();
    let mut actual = String::new();
    for block in script.split("\n\n").map(str::trim).filter(|b| !b.is_empty()) {
        let Some((sql, _)) = block.split_once("\n----") else {
            assert!(
                block.lines().all(|l| l.starts_with('#')),
                "{}: a block without ----: {block}",
                path.display()
            );
            writeln!(actual, "{block}\n").unwrap();
            continue;
        };
        let name = match sql.lines().next().and_then(|l| l.strip_prefix("-- ")) {
            Some(word) if word.len() == 1 => word.to_owned(),
            _ => "a".to_owned(),
        };
        if !sessions.contains_key(&name) {
            sessions.insert(name.clone(), world.session().await);
        }
        let out = run_block(sessions.get_mut(&name).unwrap(), sql).await;
        writeln!(actual, "{sql}\n----\n{out}").unwrap();
    }
    let actual = format!("{}\n", actual.trim_end());
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, actual).unwrap();
    } else if actual != script {
        for (a, b) in script.lines().zip(actual.lines()).filter(|(a, b)| a != b).take(5) {
            eprintln!("expected: {a}\nfound:    {b}");
        }
        panic!("{} differs:\n{actual}", path.display());
    }
}

macro_rules! scripts {
    ($($name:ident),* $(,)?) => {
        $(
            #[tokio::test]
            async fn $name() {
                let folder = Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("src/tests/scripts");
                run_script(&folder.join(concat!(stringify!($name), ".sql"))).await;
            }
        )*
    };
}

scripts!(
    returning_tags,
    basics,
    transactions,
    joins,
    aggregates,
    writes,
    upsert,
    copy,
    ddl,
    subqueries,
    expressions,
    partial_indexes,
    expression_indexes,
    settings,
    conflicts,
    templates
);
