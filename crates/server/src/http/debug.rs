//! This node's reports for `meridian debug zip`. The port for nodes serves them, and so does `/api/v1/debug?part=NAME`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};

use super::Pages;
use super::site::SiteSeen;
use crate::debug::{CLUSTER, METRICS, PROCESS, Report, ask_tables, describe_process, recent_lines};
use crate::history::{Window, chart, now_ms};

/// The charts of 25 hours, with a point for each minute.
const HISTORY_SECONDS: u64 = 90_000;
const HISTORY_POINTS: u64 = 1_500;

/// `None` for a part that this release does not know.
pub(crate) async fn report(pages: &Arc<Pages>, part: &str) -> Option<Report> {
    let mut report = Report::default();
    match part {
        PROCESS => {
            report.add_json("process.json", &describe_process());
            report.files.insert("log.txt".to_owned(), recent_lines());
            if let Some(site) = SiteSeen::of(&pages.site) {
                report.add_json("site.json", &site.json());
            }
        }
        METRICS => {
            let response = super::metrics(State(pages.clone())).await;
            let texts = if response.status().is_success() { &mut report.files } else { &mut report.missing };
            let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap_or_default();
            texts.insert("metrics.txt".to_owned(), String::from_utf8_lossy(&body).trim_end().to_owned());
        }
        CLUSTER => {
            let now = now_ms(pages.site.member().as_ref().map(|member| &*member.node));
            let window =
                Window::new(HISTORY_SECONDS, None, HISTORY_POINTS, now).expect("it is within the limits");
            let sessions = pages.sessions.get().filter(|_| pages.ready.load(Ordering::Acquire));
            let (history, ()) = tokio::join!(chart(&pages.peers, window), ask_tables(sessions, &mut report));
            report.files.insert("history.json".to_owned(), history.to_string());
        }
        _ => return None,
    }
    Some(report)
}

pub(super) async fn answer(pages: &Arc<Pages>, part: Option<&String>) -> Response {
    match report(pages, part.map_or("", String::as_str)).await {
        Some(report) => Json(report).into_response(),
        None => (StatusCode::BAD_REQUEST, format!("the part is {PROCESS}, {METRICS} or {CLUSTER}\n"))
            .into_response(),
    }
}
