//! Starts the background work, and lets it follow the role of the site.

use std::future::pending;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use meridian_loops::spawn_permanent;
use meridian_session::SessionFactory;
use tokio::task::JoinSet;

use crate::jobs::run_jobs;
use crate::subscription::follow::run_subscriptions;

/// The pause before the workers start again after a panic.
const RESTART_AFTER: Duration = Duration::from_secs(5);

/// Starts what a node does beside its sessions: jobs, subscriptions, advisory locks and notifications. It ends with `shutdown`.
pub fn start(sessions: &SessionFactory, shutdown: BoxFuture<'static, ()>) {
    let shutdown = shutdown.shared();
    sessions.services().start_copies(shutdown.clone());
    spawn_permanent(follow_role(sessions.clone(), shutdown.clone()));
    spawn_permanent(
        sessions.services().results.clone().keep_up(sessions.services().kv.clone(), shutdown.clone()),
    );
    spawn_permanent(sessions.services().clone().keep_advisory_locks(shutdown.clone()));
    spawn_permanent(sessions.services().clone().deliver_notifications(shutdown));
}

/// Runs the background work that writes shared keys whenever the site may do so, and ends the sessions of past
/// terms.
async fn follow_role(sessions: SessionFactory, shutdown: impl Future<Output = ()> + Send) {
    tokio::pin!(shutdown);
    let shared = sessions.services();
    let (mut workers, mut term) = (JoinSet::new(), shared.catalog.term());
    loop {
        let site = shared.catalog.site();
        if term != shared.catalog.term() {
            term = shared.catalog.term();
            workers = JoinSet::new();
            shared.server.cluster.pace().forget_versions();
            for session in shared.sessions.lock().values() {
                let session = session.lock();
                if session.term < term {
                    session.cancel.end_by_demotion();
                }
            }
            continue;
        }
        if site.role.writes() && workers.is_empty() {
            workers.spawn(run_jobs(sessions.clone(), pending()));
            workers.spawn(crate::Scheduler::of(&sessions).keep());
            workers.spawn(run_subscriptions(sessions.clone(), pending()));
            workers.spawn(meridian_session::Background::of(sessions.services()).watch());
            workers.spawn(sessions.services().clone().keep_change_log(pending()));
            workers.spawn(sessions.services().clone().keep_conflicts());
            workers.spawn(meridian_session::sweep_answers(shared.clone()));
        }
        tokio::select! {
            biased;
            () = &mut shutdown => return,
            () = shared.kv.site_changed(&site) => {}
            // Users' data may have caused it, which would end every node in turn. So only the workers start again.
            () = panic_of(&mut workers) => {
                tracing::error!("a background worker has panicked: all of them start again");
                workers = JoinSet::new();
                tokio::time::sleep(RESTART_AFTER).await;
            }
        }
    }
}

/// Returns once a worker has panicked.
async fn panic_of(workers: &mut JoinSet<()>) {
    while let Some(ended) = workers.join_next().await {
        if ended.is_err_and(|error| error.is_panic()) {
            return;
        }
    }
    pending().await
}
