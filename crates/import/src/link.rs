//! The subscription in the target, with its publication and its slot on the source.
//!
//! All three have one name, which tells the source's server and database and ends with a random part. **The
//! subscription is made first and removed last.** So it proves that the target's contents are the import's, and that a
//! publication or a slot of its name is, too. Nothing else is ever removed.

use std::collections::BTreeSet;
use std::time::Duration;

use meridian_publisher::{IMPORT_PREFIX as PREFIX, Target};

use crate::conninfo::with_settings;
use crate::error::{ImportError, Result};
use crate::record::Record;
use crate::server::Server;
use crate::sides::Sides;
use crate::sql::{THIS_DATABASE, literal};
use crate::tables::Name;

/// The source's own settings must not change the text of a value, hide a row, or end a long copy.
const STREAM_SETTINGS: [&str; 7] = [
    "lc_monetary=C",
    "bytea_output=hex",
    "search_path=pg_catalog",
    "row_security=off",
    "statement_timeout=0",
    "lock_timeout=0",
    "idle_in_transaction_session_timeout=0",
];

const SLOT_IN_USE: &str = "55006";

/// A slot's reader is asked to end so often, with this pause.
const DROP_TRIES: u32 = 150;
const DROP_PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct Link {
    /// Letters, digits and underscores, which need no quotes.
    pub(crate) name: String,
    /// The removal has begun.
    pub(crate) is_ending: bool,
}

/// The beginning of the names of this source's imports.
async fn prefix(source: &mut Server) -> Result<String> {
    let sql =
        format!("SELECT to_hex(system_identifier), to_hex({THIS_DATABASE}::bigint) FROM pg_control_system()");
    let [server, database] = source.row::<2>(&sql).await?;
    Ok(format!("{PREFIX}{server}_{database}_"))
}

impl Link {
    /// The import of this source into the target's database.
    pub(crate) async fn find(sides: &mut Sides) -> Result<Option<Link>> {
        if !sides.has_database() {
            return Ok(None);
        }
        let pattern = format!("^{}[0-9a-f]+$", prefix(&mut sides.source).await?);
        let sql = format!(
            "SELECT subname, subslotname IS NULL FROM pg_subscription WHERE subdbid = {THIS_DATABASE} AND subname ~ '{pattern}'"
        );
        let found = sides.target.rows::<2>(&sql).await?.pop();
        Ok(found.map(|[name, is_ending]| Link { name, is_ending: is_ending == "t" }))
    }

    /// Makes a disabled subscription. That shows whether the nodes reach the source, and changes nothing there.
    ///
    /// The nodes know an import by its name, and run no code of the tables' owners as the subscription's.
    pub(crate) async fn create(sides: &mut Sides, source: &Target) -> Result<Link> {
        let random = sides.target.value("SELECT left(gen_random_uuid()::text, 8)").await?;
        let link = Link { name: prefix(&mut sides.source).await? + &random, is_ending: false };
        let sql = format!(
            "CREATE SUBSCRIPTION {0} CONNECTION {1} PUBLICATION {0} WITH (enabled = false, create_slot = false, run_as_owner = true)",
            link.name,
            literal(&link.connection_string(source, sides.source.major()))
        );
        sides.target.run(&sql).await?;
        Ok(link)
    }

    fn connection_string(&self, source: &Target, major: u32) -> String {
        let mut source = with_settings(source.clone(), &STREAM_SETTINGS);
        if major >= 17 {
            source = with_settings(source, &["transaction_timeout=0"]);
        }
        Target { application: Some(self.name.clone()), ..source }.connection_string()
    }

    /// Takes over a new address or password of the source.
    pub(crate) async fn redirect(&self, sides: &mut Sides, source: &Target) -> Result<()> {
        let (name, wanted) = (&self.name, self.connection_string(source, sides.source.major()));
        let stored = format!("SELECT subconninfo FROM pg_subscription WHERE subname = '{name}'");
        if sides.target.value(&stored).await? != wanted {
            sides.target.run(&format!("ALTER SUBSCRIPTION {name} CONNECTION {}", literal(&wanted))).await?;
        }
        Ok(())
    }

    pub(crate) async fn published(&self, source: &mut Server) -> Result<BTreeSet<Name>> {
        let sql = format!(
            "SELECT schemaname, tablename FROM pg_publication_tables WHERE pubname = '{}'",
            self.name
        );
        Ok(source.rows::<2>(&sql).await?.into_iter().map(|[schema, name]| Name::new(schema, name)).collect())
    }

    /// The subscription's tables, each with `true` if its rows are copied.
    pub(crate) async fn subscribed(&self, target: &mut Server) -> Result<Vec<(Name, bool)>> {
        let sql = format!(
            "SELECT n.nspname, c.relname, r.srsubstate
             FROM pg_subscription_rel r JOIN pg_subscription s ON s.oid = r.srsubid JOIN pg_class c ON c.oid = r.srrelid
             JOIN pg_namespace n ON n.oid = c.relnamespace WHERE s.subname = '{}'",
            self.name
        );
        let table = |[schema, name, state]: [String; 3]| (Name::new(schema, name), state == "r");
        Ok(target.rows::<3>(&sql).await?.into_iter().map(table).collect())
    }

    /// Publishes tables by name. FOR ALL TABLES would fail the updates of a table without a key that is created later.
    pub(crate) async fn publish(&self, source: &mut Server, tables: &[Name]) -> Result<()> {
        let name = &self.name;
        if !source.is_true(&format!("EXISTS (SELECT FROM pg_publication WHERE pubname = '{name}')")).await? {
            source.run(&format!("CREATE PUBLICATION {name}")).await?;
        }
        let published = self.published(source).await?;
        // Each table is locked by itself, in a mode that blocks no reader and no writer.
        for table in tables.iter().filter(|table| !published.contains(*table)) {
            source.run(&format!("ALTER PUBLICATION {name} ADD TABLE ONLY {}", table.sql())).await?;
        }
        Ok(())
    }

    /// False also while the slot is being made.
    pub(crate) async fn has_slot(&self, source: &mut Server) -> Result<bool> {
        let slot = format!("pg_replication_slots WHERE slot_name = '{}'", self.name);
        source.is_true(&format!("EXISTS (SELECT FROM {slot} AND confirmed_flush_lsn IS NOT NULL)")).await
    }

    pub(crate) async fn make_slot(&self, sides: &mut Sides) -> Result<()> {
        if self.has_slot(&mut sides.source).await? {
            return Ok(());
        }
        // A new slot would skip the changes since the tables were copied.
        if !self.subscribed(&mut sides.target).await?.is_empty() {
            return Err(ImportError::SlotGone);
        }
        // The session of a killed attempt may still be making it.
        self.drop_slot(&mut sides.source).await?;
        println!("making slot {}, which waits for the source's open transactions", self.name);
        sides
            .source
            .run(&format!("SELECT pg_create_logical_replication_slot('{}', 'pgoutput')", self.name))
            .await
    }

    /// Lets the subscription follow all published tables. A running copy is not disturbed without need.
    pub(crate) async fn follow(&self, sides: &mut Sides) -> Result<()> {
        let name = &self.name;
        if !sides.target.is_true(&format!("subenabled FROM pg_subscription WHERE subname = '{name}'")).await?
        {
            sides.target.run(&format!("ALTER SUBSCRIPTION {name} ENABLE")).await?;
        }
        let subscribed: BTreeSet<Name> =
            self.subscribed(&mut sides.target).await?.into_iter().map(|(table, _)| table).collect();
        if subscribed != self.published(&mut sides.source).await? {
            sides.target.run(&format!("ALTER SUBSCRIPTION {name} REFRESH PUBLICATION")).await?;
        }
        Ok(())
    }

    pub(crate) async fn remove(&self, sides: &mut Sides) -> Result<()> {
        let name = &self.name;
        sides.target.run(&format!("ALTER SUBSCRIPTION {name} DISABLE")).await?;
        sides.target.run(&format!("ALTER SUBSCRIPTION {name} SET (slot_name = NONE)")).await?;
        self.drop_slot(&mut sides.source).await?;
        sides.source.run(&format!("DROP PUBLICATION IF EXISTS {name}")).await?;
        sides.target.run(&format!("DROP SUBSCRIPTION {name}")).await?;
        Record::remove(sides).await?;
        println!("the import's slot, publication and subscription are removed");
        Ok(())
    }

    async fn drop_slot(&self, source: &mut Server) -> Result<()> {
        let slot = format!("pg_replication_slots WHERE slot_name = '{}'", self.name);
        let mut tries = 0;
        loop {
            tries += 1;
            match source.run(&format!("SELECT pg_drop_replication_slot(slot_name) FROM {slot}")).await {
                Err(error) if error.state() == Some(SLOT_IN_USE) && tries < DROP_TRIES => {}
                dropped => return dropped,
            }
            // If this role may not end the reader, the disabled subscription soon does.
            source.refusal(&format!("SELECT pg_terminate_backend(active_pid) FROM {slot}")).await?;
            tokio::time::sleep(DROP_PAUSE).await;
        }
    }
}

/// Describes what other imports than `own` have on the source. They may belong to another cluster, and are left alone.
pub(crate) async fn strays(source: &mut Server, own: Option<&Link>) -> Result<Vec<String>> {
    let sql = format!(
        "SELECT p.pubname, s.active, pg_size_pretty(pg_wal_lsn_diff(pg_current_wal_lsn(), s.restart_lsn))
         FROM pg_publication p LEFT JOIN pg_replication_slots s ON s.slot_name = p.pubname
         WHERE p.pubname ~ '^{PREFIX}[0-9a-f_]+$' AND p.pubname <> '{}'",
        own.map_or("", |link| link.name.as_str())
    );
    let describe = |[name, is_active, kept]: [String; 3]| {
        let (state, drop_slot) = match is_active.as_str() {
            "" => ("has no slot".to_owned(), String::new()),
            "t" => return format!("import {name} is reading the source"),
            _ => (
                format!("is idle, and keeps {kept} of the source's log"),
                format!("\n    SELECT pg_drop_replication_slot('{name}');"),
            ),
        };
        format!(
            "import {name} {state}. If its target is gone, run on the source:{drop_slot}\n    DROP PUBLICATION {name};"
        )
    };
    Ok(source.rows::<3>(&sql).await?.into_iter().map(describe).collect())
}
