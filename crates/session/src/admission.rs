//! The session's side of [admission](meridian_exec::admission): when a statement asks, and when it leaves its place.

use futures::future::BoxFuture;
use meridian_catalog::Authority;
use meridian_datum::SqlError;
use meridian_exec::admission::Entry;
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};

use crate::client::Client;
use crate::run::portal::Portal;
use crate::run::portals::Portals;
use crate::session::Session;
use crate::txn::Txn;

/// Begins the admission of a request, with its plan if that is known. The caller awaits the
/// result before it runs anything.
pub(crate) fn enter(
    session: &mut Session,
    planned: Option<&PlannedStatement>,
    text: &str,
) -> Option<BoxFuture<'static, Result<(), SqlError>>> {
    crate::role_limits::follow(&mut session.client);
    // The sender of a request only waits, so the pause and the queue of the node that computes must hold it back.
    let is_sent = session.client.visit.is_some();
    if session.client.origin.is_node() && !is_sent {
        return None;
    }
    let account = session.client.memory.supervisor.account();
    if !account.begin_statement()
        || session.txn.is_failed()
        || planned.is_some_and(|p| only_delimits(&session.portals, p))
    {
        return None;
    }
    let (login, catalog) = (&session.client.identity, session.client.shared.known_catalog());
    let is_superuser = Authority::of(&catalog, &login.user, "", login.is_unlisted).is_superuser();
    let entry = Entry {
        has_begun: session.txn.attempt.has_run || holds_locks(&session.client, &session.txn),
        is_superuser,
        administers: is_superuser && administers(planned, text),
        is_sent,
    };
    Some(account.clone().enter(entry, session.client.cancel.clone()))
}

/// `true` for a query string that can ask before it is parsed, which makes a refusal cheaper.
pub(crate) fn needs_no_plan(text: &str) -> bool {
    let is_verb = |word: &str| {
        ["select", "insert", "update", "delete"].iter().any(|verb| verb.eq_ignore_ascii_case(word))
    };
    text.trim_start().get(..6).is_some_and(is_verb)
}

/// Ends a request. A session that holds locks keeps its role's place: the other places may all be waiting for them.
pub(crate) fn leave(session: &Session) {
    let account = session.client.memory.supervisor.account();
    if account.has_place() && session.copy.is_none() && !holds_locks(&session.client, &session.txn) {
        account.leave_place();
    }
}

fn holds_locks(client: &Client, txn: &Txn) -> bool {
    let transaction = txn.open();
    transaction.is_some_and(|t| t.has_draft() || t.reads_under_locks() || client.info.lock().has_id)
        || client.locks.holds_any()
}

/// `true` for a statement that begins or ends a transaction, and computes nothing. After a refused BEGIN, a script would
/// commit each of its statements alone.
fn only_delimits(portals: &Portals, planned: &PlannedStatement) -> bool {
    use SessionStatement as S;
    let StatementPlan::Session(statement) = &planned.plan else { return false };
    match **statement {
        // It computes the rows of cursors WITH HOLD.
        S::Commit { .. } | S::Batch(_) => !portals.any(Portal::has_pending_reads),
        S::Begin(_)
        | S::Rollback { .. }
        | S::RollbackTo(_)
        | S::PrepareTransaction(_)
        | S::CommitPrepared(_)
        | S::RollbackPrepared(_) => true,
        _ => false,
    }
}

/// `true` for a statement with which an operator looks at an overload or ends it. Only superusers are asked, so the
/// text is good enough.
fn administers(planned: Option<&PlannedStatement>, text: &str) -> bool {
    use SessionStatement as S;
    let is_command = planned.is_some_and(|planned| match &planned.plan {
        StatementPlan::Ddl(_) => true,
        StatementPlan::Session(s) => {
            !matches!(**s, S::Do { .. } | S::Call { .. } | S::Copy(_) | S::Execute { .. })
        }
        _ => false,
    });
    is_command || ["pg_", "meridian."].iter().any(|name| text.contains(name))
}
