//! Operators' commands that arrive over HTTP, for the audit log.

use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use meridian_kv_api::Cluster;
use meridian_rpc::security::COMMAND_AGENT;
use meridian_session::{AuditLog, OperatorCommand};

use super::Pages;
use super::connections::Peer;

/// Logs the requests of `meridian`'s commands, and all requests that may change something, before they are served.
pub(super) async fn audit(
    State(pages): State<Arc<Pages>>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let is_command = request.headers().get(header::USER_AGENT).is_some_and(|agent| agent == COMMAND_AGENT);
    if let Some(member) = (is_command || !request.method().is_safe()).then(|| pages.site.member()).flatten() {
        let name = format!("{} {}", request.method(), request.uri().path());
        let command = OperatorCommand {
            port: "console",
            name: &name,
            arguments: "",
            user: peer.user.as_deref().unwrap_or_default(),
            client: Some(peer.address),
            // Any client can send these, so they are logged only on request.
            changes: false,
            is_refused: false,
        };
        let log = AuditLog::default();
        if let Err(error) = log.command(Some(member.settings()), member.cluster.local_node(), &command).await
        {
            return (StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", error.message)).into_response();
        }
    }
    next.run(request).await
}
