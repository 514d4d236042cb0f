//! The commands that an available transaction refuses. The executor refuses functions, and the base other tables.

use meridian_datum::Result;
use meridian_exec::needs_majority;
use meridian_plan::planned::CommandTag;
use meridian_plan::session::{Listening, SessionStatement};
use meridian_plan::{PlannedStatement, StatementPlan};

use super::consistency::{Availability, Mode};

fn refused_command(command: &SessionStatement) -> Option<&'static str> {
    use SessionStatement as S;
    Some(match command {
        S::Listen(Listening::To(_)) => "LISTEN",
        S::Notify { .. } => "NOTIFY",
        S::LockTable { .. } => "LOCK TABLE",
        S::PrepareTransaction(_) => "PREPARE TRANSACTION",
        S::CommitPrepared(_) => "COMMIT PREPARED",
        S::RollbackPrepared(_) => "ROLLBACK PREPARED",
        S::SetCluster { .. } => "SET CLUSTER SETTING",
        S::Job { .. } => "PAUSE, RESUME or CANCEL JOB",
        S::Backup(statement) => statement.tag(),
        S::Subscription(statement) => statement.tag(),
        S::LargeObjects { .. } => "large objects",
        S::Maintenance { command, .. } => command,
        _ => return None,
    })
}

impl Availability {
    /// Returns 0A000 if the transaction is available and the statement needs a majority.
    pub(crate) fn check(&self, planned: &PlannedStatement) -> Result<()> {
        if matches!(self.mode, Mode::Strict | Mode::CutOff(_)) {
            return Ok(());
        }
        let refused = match (&planned.plan, &planned.tag) {
            (StatementPlan::Ddl(_), CommandTag::Plain(name)) => Some(*name),
            (StatementPlan::Ddl(_), _) => Some("schema changes"),
            (StatementPlan::Session(command), _) => refused_command(command),
            _ => planned.changes_cluster().then_some("commands on shards and nodes"),
        };
        refused.map_or(Ok(()), |what| Err(needs_majority(what)))
    }
}
