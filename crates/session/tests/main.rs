//! Golden scripts over the store in memory.
//!
//! A script is blocks separated by blank lines: SQL, a line `----`, what the client sees. A first line `-- b` runs the
//! block in another session of that name. `UPDATE=1` rewrites the scripts; the difference is then reviewed.

#![allow(clippy::unwrap_used)]

mod advisory;
mod audit;
mod backup_choice;
mod backup_costs;
mod backup_families;
mod backup_keys;
mod backups;
mod block_ddl;
mod budget;
mod carry;
mod casts;
mod catalog_size;
mod change_routes;
mod claims;
mod collations;
mod commit_timestamps;
mod concurrent_ddl;
mod constrain;
mod contexts;
mod conversions;
mod copies;
mod copy_input;
mod counters;
mod ctid;
mod cursors;
mod differential;
mod expiry;
mod family_changes;
mod family_statements;
mod foreign_keys;
mod forks;
mod gates;
mod guards;
mod holds;
mod identities;
mod imported;
mod injection;
mod jobs;
mod large_values;
mod later_tables;
mod links;
mod locality_advice;
mod logins;
mod meet;
mod merging;
mod missing_values;
mod modes;
mod nearest;
mod newer_statements;
mod newer_values;
mod notifications;
mod old_texts;
mod owners;
mod parent_flags;
mod partitions;
mod past;
mod pipelines;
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
mod renamed_joins;
mod replace;
mod replay;
mod restored_tables;
mod results;
mod retry;
mod retry_state;
mod rights;
mod routine_work;
mod row_limits;
mod rows_read;
mod scaffolds;
mod schedules;
mod schema_time;
mod sequence_order;
mod sequences;
mod setting_rights;
mod several;
mod side_by_side;
mod slow;
mod small_tables;
mod statement_plans;
mod streams;
mod tokens;
mod transaction_snapshots;
mod unfinished;
mod unindexed_keys;
mod usage;
mod versions;
mod walks;
mod watching;
mod world;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use meridian_datum::SqlError;
use meridian_session::{Flow, Session, SessionFactory};

use world::{TextSink, World};

fn with_runner(factory: SessionFactory) -> SessionFactory {
    factory.with_runner(&meridian_background::Jobs)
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
    if session.status() != meridian_session::TransactionStatus::Idle {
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
                let folder = Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("tests/scripts");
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
