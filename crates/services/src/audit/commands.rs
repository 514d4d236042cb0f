//! The class `admin` outside SQL: operators' commands at the ports for nodes and for HTTP.

use std::net::SocketAddr;

use async_trait::boxed;
use meridian_datum::{SqlError, SqlState};
use meridian_types::NodeId;

use super::Class;
use super::line::Line;
use super::log::AuditLog;
use crate::cluster_settings::ClusterSettings;

/// A command that has reached a node.
#[derive(Clone, Copy, Debug)]
pub struct OperatorCommand<'a> {
    /// `node` or `console`.
    pub port: &'a str,
    /// The call, such as `drain`.
    pub name: &'a str,
    /// Its arguments, which must hold no secret.
    pub arguments: &'a str,
    /// The common name of the caller's certificate; empty without one.
    pub user: &'a str,
    /// The caller's address.
    pub client: Option<SocketAddr>,
    /// The command does more than ask for a state.
    pub changes: bool,
    /// The caller may not give it.
    pub is_refused: bool,
}

impl AuditLog {
    /// Logs a command. Await it before the command runs, because some commands end the process.
    ///
    /// A node that has not read the cluster's settings logs every command that changes something. `init` and `recover`
    /// reach such nodes.
    ///
    /// # Errors
    /// 58030 if the command is audited and the log is stalled.
    #[boxed]
    pub async fn command(
        &self,
        settings: Option<&ClusterSettings>,
        node: NodeId,
        command: &OperatorCommand<'_>,
    ) -> Result<(), SqlError> {
        let classes = settings.map_or(0, ClusterSettings::audited);
        let is_audited = classes & Class::Admin as u8 != 0
            || classes != 0 && command.is_refused
            || command.changes && !settings.is_some_and(ClusterSettings::is_complete);
        if !is_audited {
            return Ok(());
        }
        self.check()?;
        let refusal = SqlState::INSUFFICIENT_PRIVILEGE;
        let line = Line::new(Class::Admin.name(), "command", node.get().into())
            .text("port", command.port)
            .text("user", command.user)
            .text("client", &command.client.map(|client| client.to_string()).unwrap_or_default())
            .text("state", if command.is_refused { refusal.code() } else { "00000" })
            .text("command", command.name)
            .text("arguments", command.arguments);
        self.written(self.push(line)).await;
        Ok(())
    }
}
