//! The archive's queries. Each names its columns, so that a new column with rows or secrets stays out.

use std::time::Duration;

use futures::StreamExt;
use meridian_session::SessionFactory;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::Report;

/// Without a quorum the queries wait. All of them together get this time.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

const QUERIES_AT_ONCE: usize = 4;

/// The name of a file, and its query. Errors are given as a flag, since their texts quote rows.
const TABLES: [(&str, &str); 15] = [
    (
        "settings",
        "SELECT name, default_value, CASE WHEN value = default_value OR value ~ '^(on|off|[0-9.]+ ?[a-zA-Z]{0,3})$'
                    OR name IN ('audit.log', 'isolation.default', 'isolation.weakest') THEN value ELSE '_' END AS value
         FROM meridian.settings ORDER BY name",
    ),
    (
        "databases",
        "SELECT oid, datname, datcollate, datctype, datlocprovider, datconnlimit FROM pg_database ORDER BY datname",
    ),
    (
        "jobs",
        "SELECT job_id, kind, state, progress, node_id, created, finished, error IS NOT NULL AS has_error, phase,
                rows_done, rows_total, rows_per_second, lease_end, database
         FROM meridian.jobs ORDER BY created DESC LIMIT 1000",
    ),
    (
        "schema_changes",
        "SELECT job_id, database, table_name, state, progress, started, finished, error IS NOT NULL AS has_error, phase,
                rows_done, rows_total FROM meridian.schema_changes ORDER BY started DESC LIMIT 1000",
    ),
    (
        "sessions",
        "SELECT pid, datname, usename, backend_start, xact_start, query_start, state, wait_event_type, wait_event,
                upper(substring(query FROM '(?i)^ *(select|insert|update|delete|merge|copy|with|create|alter|drop|commit)'))
                    AS command,
                CASE WHEN wait_event_type = 'Lock' THEN pg_blocking_pids(pid) END AS blocked_by
         FROM pg_stat_activity ORDER BY query_start LIMIT 5000",
    ),
    (
        // Strings and numbers are masked already. But SET takes a bare word for a value, and a statement that has never
        // worked may have a value in the quotes of a name.
        "statements",
        "SELECT CASE WHEN executions > failures AND statement ~* '^(select|insert|update|delete|merge|with)[ (]' THEN statement
                     ELSE upper(substring(statement FROM '^[a-zA-Z]+')) || ' ...' END AS statement,
                statement_id, database, executions, failures, retries, rows, total_seconds, max_seconds, parse_seconds,
                plan_seconds, read_seconds, lock_seconds, replication_seconds, commit_wait_seconds, round_trips,
                node_trips, shards_written, shards_voting, blocked_seconds, last_seen
         FROM meridian.statements ORDER BY total_seconds DESC LIMIT 1000",
    ),
    ("transactions", "SELECT txn, gateway, started, buffered_bytes FROM meridian.transactions ORDER BY started LIMIT 1000"),
    ("locks", "SELECT shard, txn, mode, granted, table_name, pid FROM meridian.locks ORDER BY granted LIMIT 1000"),
    (
        "hot_ranges",
        "SELECT shard, leader, table_name, index_name, reads, writes FROM meridian.hot_ranges
         ORDER BY reads + writes DESC LIMIT 100",
    ),
    (
        "moves",
        "SELECT shard, from_node, to_node, reason, bytes, started, finished, error IS NOT NULL AS has_error
         FROM meridian.moves ORDER BY started DESC LIMIT 1000",
    ),
    (
        "scrubs",
        "SELECT shard, state, proved_equal, rows, bytes, differed, odd_nodes FROM meridian.scrubs
         ORDER BY differed DESC NULLS LAST LIMIT 1000",
    ),
    ("slots", "SELECT slot_name, database, active, confirmed_flush_lsn, wal_status FROM pg_replication_slots"),
    ("encryption", "SELECT node_id, is_encrypted, key, created, is_active, files, bytes FROM meridian.encryption"),
    (
        "regions",
        "SELECT database, region, \"primary\", survival_goal, autonomy FROM meridian.database_regions",
    ),
    (
        "tables",
        "SELECT database, schema_name, table_name, rows, table_bytes, index_bytes, shards, locality, last_analyze,
                seq_scan, idx_scan, n_tup_ins, n_tup_upd, n_tup_del
         FROM meridian.table_statistics ORDER BY table_bytes DESC LIMIT 5000",
    ),
];

/// The shape of a database: names, types and the columns of keys. Expressions, bounds and labels have constants.
const SHAPE: [(&str, &str); 3] = [
    (
        "columns",
        "SELECT c.oid, n.nspname, c.relname, c.relkind, c.relispartition, c.relrowsecurity, c.relhastriggers,
                array_agg(a.attname || ' ' || format_type(a.atttypid, a.atttypmod)
                          || CASE WHEN a.attnotnull THEN ' NOT NULL' ELSE '' END
                          || CASE WHEN a.atthasdef THEN ' DEFAULT _' ELSE '' END ORDER BY a.attnum) AS columns
         FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_attribute a ON a.attrelid = c.oid
         WHERE c.relkind IN ('r', 'p', 'm', 'v') AND a.attnum > 0 AND NOT a.attisdropped
           AND n.nspname NOT IN ('pg_catalog', 'information_schema', 'meridian')
         GROUP BY 1, 2, 3, 4, 5, 6, 7 ORDER BY 2, 3 LIMIT 5000",
    ),
    (
        "indexes",
        "SELECT i.indrelid, c.relname, m.amname, i.indkey::text AS columns, i.indisunique, i.indisprimary, i.indisvalid,
                i.indpred IS NOT NULL AS is_partial
         FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid JOIN pg_am m ON m.oid = c.relam
         WHERE c.relnamespace <> 'pg_catalog'::regnamespace ORDER BY 1, 2 LIMIT 10000",
    ),
    (
        "constraints",
        "SELECT conrelid, conname, contype, conkey, confrelid, confkey, convalidated, condeferrable FROM pg_constraint
         WHERE connamespace <> 'pg_catalog'::regnamespace ORDER BY 1, 2 LIMIT 10000",
    ),
];

struct Question {
    file: String,
    database: Option<String>,
    query: &'static str,
}

/// Adds the tables of SQL to a report. `sessions` is `None` while the node serves no SQL.
pub(crate) async fn ask_tables(sessions: Option<&SessionFactory>, report: &mut Report) {
    let deadline = Instant::now() + ANSWER_WITHIN;
    let mut questions = Vec::new();
    for (name, query) in TABLES {
        questions.push(Question { file: format!("{name}.json"), database: None, query });
    }
    ask_all(sessions, questions, deadline, report).await;

    let databases =
        report.files.get("databases.json").and_then(|text| serde_json::from_str::<Value>(text).ok());
    let Some(Value::Array(databases)) = databases else {
        report.missing.insert("schema".to_owned(), "the databases are not known".to_owned());
        return;
    };
    let mut questions = Vec::new();
    for database in &databases {
        // A name may have slashes, so the folder is named by the oid.
        let oid = database["oid"].to_string().replace('"', "");
        for (name, query) in SHAPE {
            let database = database["datname"].as_str().map(str::to_owned);
            questions.push(Question { file: format!("schema/{oid}/{name}.json"), database, query });
        }
    }
    ask_all(sessions, questions, deadline, report).await;
}

async fn ask_all(
    sessions: Option<&SessionFactory>,
    questions: Vec<Question>,
    deadline: Instant,
    report: &mut Report,
) {
    let mut asked = Vec::new();
    for question in questions {
        asked.push(ask(sessions.cloned(), question, deadline));
    }
    let mut answers = futures::stream::iter(asked).buffer_unordered(QUERIES_AT_ONCE);
    while let Some((file, answer)) = answers.next().await {
        match answer {
            Ok(rows) => report.add_json(&file, &rows),
            Err(why) => drop(report.missing.insert(file, why)),
        }
    }
}

async fn ask(
    sessions: Option<SessionFactory>,
    question: Question,
    deadline: Instant,
) -> (String, Result<Value, String>) {
    let Question { file, database, query } = question;
    let Some(sessions) = sessions else { return (file, Err("the node serves no SQL".to_owned())) };
    let answer = match timeout_at(deadline, sessions.ask_catalog(database, query)).await {
        Ok(Ok(json)) => match serde_json::from_str::<Value>(&json) {
            Ok(mut answer) => Ok(answer["rows"].take()),
            Err(_) => Err("the answer is malformed".to_owned()),
        },
        Ok(Err(error)) => Err(format!("the query has failed with {}", error.state)),
        Err(_) => Err("no answer in time; the cluster may lack a quorum".to_owned()),
    };
    (file, answer)
}
