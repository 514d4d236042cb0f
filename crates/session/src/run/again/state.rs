//! The state of a session that a retry must bring back.

use std::collections::BTreeSet;

use meridian_catalog::ObjectId;
use meridian_datum::SqlError;

use crate::run::portal::PortalState;
use crate::run::portals::Portals;
use crate::session::Session;
use crate::txn::Txn;

/// Each part with its name, as a text. Objects appear by name, because a retry gives new ones other oids.
pub(in crate::run) struct State(Vec<(&'static str, String)>);

impl State {
    pub(super) fn of(session: &Session) -> State {
        let Session { client, txn, statements, .. } = session;
        let (deferred, draws) = (&txn.attempt.deferred, &client.volatile.draws);
        let settings = client.settings.lock().mark();
        let savepoints: Vec<_> = txn.attempt.savepoints.iter().map(|(name, _)| name).collect();
        let prepared: BTreeSet<_> = statements.by_name.keys().collect();
        let pending = deferred.notifications();
        let notifications = pending.as_ref().map(|pending| (pending.notifications(), pending.listens()));
        State(vec![
            ("settings", format!("{settings:?}")),
            ("transaction modes", format!("{:?}", txn.modes)),
            ("savepoints", format!("{savepoints:?}")),
            ("prepared statements", format!("{prepared:?}")),
            ("currval", current_values(session)),
            ("seed", format!("{:?}", draws.is_seeded().then(|| draws.begin()))),
            ("cursors", cursors(&session.portals, txn)),
            ("advisory locks", format!("{:?}", client.locks.counts())),
            ("deferred work", format!("{:?}", deferred.counts())),
            ("notifications", format!("{notifications:?}")),
        ])
    }

    /// # Errors
    /// XX000 with the first part that differs.
    pub(super) fn compare(&self, after: &State) -> Result<(), SqlError> {
        match self.0.iter().zip(&after.0).find(|(before, after)| before != after) {
            None => Ok(()),
            Some(((part, before), (_, after))) => {
                Err(SqlError::internal(format!("a retry has changed the session's {part}"))
                    .with_detail(format!("Before: {before}. After: {after}.")))
            }
        }
    }
}

/// The value of `currval` for each sequence, and the sequence of `lastval`.
fn current_values(session: &Session) -> String {
    let (catalog, (current, last)) = (session.snapshot(), session.client.sequences.current_values());
    let name = |oid: u32| catalog.sequence(ObjectId(oid)).map(|sequence| sequence.head.name.clone());
    let current: BTreeSet<_> =
        current.into_iter().filter_map(|(oid, value)| Some((name(oid)?, value))).collect();
    format!("{current:?}, last from {:?}", last.and_then(name))
}

/// The positions of the portals that have started, and the names of the cursors that functions have opened.
fn cursors(portals: &Portals, txn: &Txn) -> String {
    let started = portals.all().filter_map(|(name, portal)| match &portal.state {
        PortalState::Running(running) => Some((name, running.position())),
        PortalState::New | PortalState::Done(_) | PortalState::Failed => None,
    });
    let deferred = &txn.attempt.deferred;
    let of_functions: Vec<String> = match deferred.has_cursors() {
        true => deferred.cursors(|cursors| cursors.open.keys().cloned().collect()),
        false => Vec::new(),
    };
    format!("{:?} and {of_functions:?}", started.collect::<BTreeSet<_>>())
}
