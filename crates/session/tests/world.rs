//! A cluster over the store in memory, and a sink for its answers. Unit tests of `session` and `background` share it.

use std::fmt::Write as _;
use std::sync::Arc;

use async_trait::async_trait;
use meridian_catalog::{CatalogCache, CatalogStore};
use meridian_datum::{Batch, EvalContext, SqlError, to_text};
use meridian_kv_api::{Kv, MemoryKv, ReadWriteOptions};
use meridian_session::{
    CommandTag, CopyHeader, ResultSink, RowDescription, ServerSettings, Session, SessionFactory,
    SessionParams, Severity, SinkClosed,
};
use meridian_types::Duration;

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

/// A cluster of one store in memory.
pub(crate) struct World {
    pub(crate) kv: MemoryKv,
    pub(crate) factory: SessionFactory,
}

impl World {
    pub(crate) async fn new() -> World {
        World::bootstrap(Some(meridian_types::Spoken::BUILD.newest)).await
    }

    /// A cluster whose catalog has the version of this gate.
    pub(crate) async fn at(gate: meridian_types::Gate) -> World {
        World::bootstrap(Some(gate.version())).await
    }

    /// A cluster at version 2.
    pub(crate) async fn before_upgrade() -> World {
        World::bootstrap(None).await
    }

    async fn bootstrap(version: Option<meridian_types::Version>) -> World {
        let kv = MemoryKv::new();
        let txn = kv.begin(ReadWriteOptions::default());
        CatalogStore::bootstrap(&*txn).await.unwrap();
        if let Some(version) = version {
            use meridian_catalog::CatalogChange::{BeginChangeLog, Upgrade};
            let changes = [BeginChangeLog, Upgrade(version)];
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

    pub(crate) async fn node(kv: MemoryKv) -> World {
        World::with_settings(kv, ServerSettings::default()).await
    }

    pub(crate) async fn with_settings(kv: MemoryKv, mut settings: ServerSettings) -> World {
        // Tests count the executor's work, which must not depend on how long a statement took.
        settings.defaults.push(("result_cache".to_owned(), "off".to_owned()));
        let shared: Arc<MemoryKv> = Arc::new(kv.clone());
        let catalog = Arc::new(CatalogCache::new(shared.clone(), Duration::from_secs(3)));
        catalog.refresh().await.unwrap();
        let cluster = settings.cluster.clone();
        let factory = super::with_runner(SessionFactory::new(shared.clone(), shared, catalog, settings));
        cluster.refresh(&kv).await.unwrap();
        World { kv, factory }
    }

    pub(crate) async fn session(&self) -> Session {
        let params =
            SessionParams { user: "root".into(), database: "defaultdb".into(), ..SessionParams::default() };
        self.factory.open(params).await.unwrap()
    }
}
