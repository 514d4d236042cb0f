//! `/api/v1/history?seconds=3600&until=1798600000&points=360`

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use serde_json::json;

use super::Pages;
use crate::history::{Window, chart, now_ms};

const PARAMETERS: [&str; 3] = ["seconds", "until", "points"];

fn window(query: &BTreeMap<String, String>, now_ms: u64) -> Result<Window, String> {
    if query.keys().any(|name| !PARAMETERS.contains(&name.as_str())) {
        return Err(format!("the parameters are {}", PARAMETERS.join(", ")));
    }
    let [seconds, until, points] = PARAMETERS.map(|name| {
        let number = query.get(name).map(|text| text.parse::<u64>()).transpose();
        number.map_err(|_| format!("{name} must be a whole number that is not negative"))
    });
    Window::new(seconds?.unwrap_or(3_600), until?, points?.unwrap_or(360), now_ms)
}

pub(super) async fn answer(pages: &Pages, query: &BTreeMap<String, String>) -> Response {
    let now = now_ms(pages.site.member().as_ref().map(|member| &*member.node));
    match window(query, now) {
        Ok(window) => Json(chart(&pages.peers, window).await).into_response(),
        Err(error) => (StatusCode::BAD_REQUEST, Json(json!({ "error": error }))).into_response(),
    }
}
