//! The views of SQL as JSON: `/api/v1/NAME` has the columns that the view has.

use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Json, Response};
use serde_json::{Value, json};

use super::login::Viewer;
use super::{Pages, ready};

/// A view that waits longer is given up, and the answer says what it waits for.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// What each name asks for. A page of the console shows at most so much of it.
pub(super) const VIEWS: &[(&str, &str)] = &[
    ("aborts", "SELECT * FROM meridian.aborts ORDER BY last_failure DESC LIMIT 100"),
    ("clock", "SELECT * FROM meridian.clock"),
    ("copies", "SELECT * FROM meridian.copies ORDER BY 1, 2"),
    ("encryption", "SELECT * FROM meridian.encryption ORDER BY node_id, key"),
    ("hot_ranges", "SELECT * FROM meridian.hot_ranges ORDER BY reads + writes DESC LIMIT 100"),
    ("jobs", "SELECT * FROM meridian.jobs ORDER BY created DESC LIMIT 200"),
    ("leases", "SELECT * FROM meridian.leases ORDER BY shard LIMIT 1000"),
    ("locks", "SELECT * FROM meridian.locks ORDER BY granted, shard LIMIT 500"),
    ("moves", "SELECT * FROM meridian.moves ORDER BY started DESC LIMIT 100"),
    ("nodes", "SELECT * FROM meridian.nodes ORDER BY node_id"),
    ("regions", "SELECT * FROM meridian.regions ORDER BY region"),
    ("replicas", "SELECT * FROM meridian.replicas ORDER BY shard, node_id LIMIT 3000"),
    ("schedules", "SHOW SCHEDULES"),
    ("schema_changes", "SELECT * FROM meridian.schema_changes ORDER BY finished DESC, job_id DESC LIMIT 200"),
    ("role_usage", "SELECT * FROM meridian.role_usage ORDER BY run_seconds DESC LIMIT 200"),
    ("scrubs", "SELECT * FROM meridian.scrubs ORDER BY differed DESC NULLS LAST, shard LIMIT 500"),
    (
        "sessions",
        "SELECT *, CASE WHEN wait_event_type = 'Lock' THEN pg_blocking_pids(pid) ELSE '{}' END AS blocked_by \
         FROM pg_stat_activity ORDER BY state, query_start LIMIT 500",
    ),
    ("settings", "SELECT * FROM meridian.settings ORDER BY name"),
    ("shards", "SELECT * FROM meridian.shards ORDER BY leader IS NOT NULL, bytes DESC, shard LIMIT 500"),
    ("standby", "SELECT * FROM meridian.standby"),
    (
        // Statements whose plan has changed come first, and then the most expensive ones.
        "statement_plans",
        "SELECT * FROM meridian.statement_plans ORDER BY count(*) OVER (PARTITION BY statement_id) > 1 DESC, \
         sum(total_seconds) OVER (PARTITION BY statement_id) DESC, statement_id, last_used DESC LIMIT 500",
    ),
    ("statements", "SELECT * FROM meridian.statements ORDER BY total_seconds DESC LIMIT 100"),
    ("subscriptions", "SELECT * FROM meridian.subscriptions ORDER BY name"),
    (
        "table_statistics",
        "SELECT * FROM meridian.table_statistics ORDER BY table_bytes DESC, database, table_name LIMIT 1000",
    ),
    ("transactions", "SELECT * FROM meridian.transactions ORDER BY started LIMIT 500"),
];

/// The columns of any view that can quote a row or a parameter.
const QUOTING: [&str; 2] = ["error", "last_values"];

/// The rows of a view. It runs in a session of this node.
pub(super) async fn answer(pages: &Pages, name: &str, viewer: Viewer) -> Response {
    let Some((_, query)) = VIEWS.iter().find(|(known, _)| *known == name) else {
        let names: Vec<&str> = VIEWS.iter().map(|(name, _)| *name).collect();
        let error = format!("there is no view {name}; there are {}", names.join(", "));
        return (StatusCode::NOT_FOUND, Json(json!({ "error": error }))).into_response();
    };
    // Copies matter most in a partition, when the other views wait and hold all turns.
    if name == "copies"
        && let Some(sessions) = pages.sessions.get()
        && let Ok(Some(Ok(json))) = tokio::time::timeout(ANSWER_WITHIN, sessions.ask_copy(query)).await
    {
        return rows(json, viewer);
    }
    let Some(sessions) = pages.sessions.get().filter(|_| pages.ready.load(Ordering::Acquire)) else {
        return waits("SQL is not served yet", "this node has to become a member of a cluster with a quorum");
    };
    let _turn = pages.turns.acquire().await.expect("the semaphore is never closed");
    match tokio::time::timeout(ANSWER_WITHIN, sessions.ask(query)).await {
        Ok(Ok(json)) => rows(json, viewer),
        Ok(Err(error)) => waits(&error.message, &obstacle(pages).await),
        Err(_) => waits("the answer takes too long", &obstacle(pages).await),
    }
}

/// Hides the texts that only the node's rights have revealed.
fn without_values(json: &str) -> String {
    let mut answer: Value = serde_json::from_str(json).unwrap_or_default();
    for row in answer["rows"].as_array_mut().into_iter().flatten() {
        for column in QUOTING {
            if let Some(Value::String(text)) = row.get_mut(column) {
                "(only superusers see this text)".clone_into(text);
            }
        }
    }
    // As in the answer that was read, no user's text can begin an element.
    answer.to_string().replace('<', "\\u003c")
}

fn rows(json: String, viewer: Viewer) -> Response {
    let json = if viewer == Viewer::Superuser { json } else { without_values(&json) };
    ([(header::CONTENT_TYPE, "application/json")], json).into_response()
}

async fn obstacle(pages: &Pages) -> String {
    ready::obstacle_for_clients(pages, false)
        .await
        .unwrap_or_else(|| "other nodes, or a shard without a leader".to_owned())
}

fn waits(error: &str, waits_for: &str) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, Json(json!({ "error": error, "waits_for": waits_for }))).into_response()
}
