//! Admission as a whole, on a paused clock.

use futures::future::join_all;
use meridian_datum::SqlState;
use meridian_kv_api::Awaited;

use super::*;
use crate::CancelHandle;

const NEW: Entry = Entry { has_begun: false, is_superuser: false, administers: false, is_sent: false };
const MILLISECOND: u64 = 1_000_000;

/// A node of one core with a crowd of 16. The oid of a role is one more than the index of its priority.
fn node() -> Arc<Admission> {
    let tuning = Arc::new(Tuning::default());
    tuning.set(16, 100 * MILLISECOND, 0, 10);
    let admission = Admission::new(tuning, None);
    let roles =
        Priority::ALL.map(|priority| (priority as u32 + 1, RoleLimits { priority, ..Default::default() }));
    admission.set_limits(&roles.into());
    admission
}

fn session(node: &Arc<Admission>, priority: Priority) -> Arc<SessionAccount> {
    SessionAccount::new(node.clone(), node.role(priority as u32 + 1))
}

async fn enter(session: &Arc<SessionAccount>, entry: Entry) -> Option<SqlState> {
    session.clone().enter(entry, CancelHandle::default()).await.err().map(|error| error.state)
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_node_refuses_only_new_transactions_of_the_flood() {
    let node = node();
    let flood: Vec<_> = (0..32).map(|_| session(&node, Priority::Normal)).collect();
    let busy: Vec<_> = flood[..16].iter().map(|session| session.busy().unwrap()).collect();
    let verdicts = join_all(flood[16..].iter().map(|session| enter(session, NEW))).await;
    assert_eq!(verdicts, [Some(SqlState::INSUFFICIENT_RESOURCES); 16]);
    assert!(node.is_overloaded());

    assert_eq!(enter(&flood[16], Entry { has_begun: true, ..NEW }).await, None);
    assert_eq!(enter(&flood[16], Entry { is_superuser: true, administers: true, ..NEW }).await, None);
    assert_eq!(enter(&session(&node, Priority::High), NEW).await, None);
    assert_eq!(enter(&flood[16], NEW).await, Some(SqlState::INSUFFICIENT_RESOURCES));
    let sent = Entry { is_sent: true, ..NEW };
    assert_eq!(enter(&flood[16], sent).await, Some(SqlState::INSUFFICIENT_RESOURCES));
    drop(busy);
    assert_eq!(enter(&flood[16], NEW).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_sent_request_takes_no_second_place() {
    let node = node();
    node.set_limits(&[(2, RoleLimits { statements: Some(1), ..Default::default() })].into());
    let (holder, other) = (session(&node, Priority::Normal), session(&node, Priority::Normal));
    assert_eq!(enter(&holder, NEW).await, None);
    assert_eq!(enter(&other, NEW).await, Some(SqlState::INSUFFICIENT_RESOURCES));
    assert_eq!((enter(&other, Entry { is_sent: true, ..NEW }).await, other.has_place()), (None, false));
}

#[tokio::test(start_paused = true)]
async fn low_priority_pauses_only_while_a_higher_one_works() {
    let node = node();
    let (low, high) = (session(&node, Priority::Low), session(&node, Priority::High));
    low.owe(1_000 * MILLISECOND);
    assert_eq!((enter(&low, NEW).await, low.tally().wait_nanos), (None, 0));

    high.note_turn(Duration::ZERO);
    low.owe(1_000 * MILLISECOND);
    assert_eq!((enter(&low, Entry { has_begun: true, ..NEW }).await, low.tally().wait_nanos), (None, 0));
    let mut pause = std::pin::pin!(enter(&low, NEW));
    for _ in 0..20 {
        assert!(timeout(Duration::from_millis(100), &mut pause).await.is_err());
        assert_eq!(low.awaits(), Awaited::LowPriority);
        high.note_turn(Duration::ZERO);
    }
    assert_eq!(timeout(Duration::from_secs(1), pause).await.ok(), Some(None));
}
