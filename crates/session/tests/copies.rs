//! Available transactions on three copies and one other node, whose links the tests cut.

use std::time::Duration;

use meridian_available::{Context, Dot, Origin};
use meridian_kv_api::{Kv, MemoryCopies, ViewChange};
use meridian_services::receipts::token::{Place, Receipt, Trace};
use meridian_types::NodeId;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::{World, run_block};
use meridian_session::Session;

const LIKE: &str = "UPDATE likes SET n = n + 1 WHERE id = 1";
const LIKES: &str = "SELECT n FROM likes WHERE id = 1";

struct Nodes {
    links: MemoryCopies,
    /// A node stops when its sender is dropped.
    running: Vec<(World, oneshot::Sender<()>)>,
}

/// The first row of a result, or the SQLSTATE of its error.
async fn ask(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    match out.split_once("ERROR ") {
        Some((_, error)) => error[..5].to_owned(),
        None => out.lines().skip_while(|line| !line.starts_with('[')).nth(1).unwrap_or_default().to_owned(),
    }
}

async fn run(session: &mut Session, sql: &str) {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR "), "{sql}: {out}");
}

/// Lets gossip, the committer and the bases do all that they can.
async fn settle() {
    sleep(Duration::from_secs(15)).await;
}

async fn start(links: &MemoryCopies, node: u32) -> (World, oneshot::Sender<()>) {
    let (world, (stop, stopped)) = (
        super::merging::node(links.kv(NodeId::new(node)), super::merging::GUARDED).await,
        oneshot::channel(),
    );
    world.factory.services().start_copies(async move { stopped.await.unwrap_or_default() });
    (world, stop)
}

impl Nodes {
    async fn new() -> Nodes {
        let world = World::new().await;
        let mut session = world.session().await;
        for sql in [
            "ALTER DATABASE defaultdb SET AVAILABLE (copies_per_region = 3)",
            "CREATE TABLE likes (id int PRIMARY KEY, n int NOT NULL MERGE COUNTER CHECK (n >= 0)) LOCALITY AVAILABLE",
            "CREATE TABLE plain (id int PRIMARY KEY)",
            "CREATE SEQUENCE numbers",
            "CREATE FUNCTION peek() RETURNS int8 LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM plain); END'",
            "INSERT INTO likes VALUES (1, 0), (2, 1)",
        ] {
            run(&mut session, sql).await;
        }
        tokio::time::pause();
        let links = MemoryCopies::new(&world.kv);
        links.place(meridian_catalog::DEFAULT_DATABASE.0.into(), &[1, 2, 3].map(NodeId::new));
        let mut running = Vec::new();
        for node in 1..=4 {
            running.push(start(&links, node).await);
        }
        sleep(Duration::from_millis(100)).await;
        Nodes { links, running }
    }

    fn node(&self, node: usize) -> &World {
        &self.running[node - 1].0
    }

    async fn session(&self, node: usize) -> Session {
        let mut session = self.node(node).session().await;
        run(&mut session, "SET consistency = available; SET receipt_timeout = '10s'").await;
        session
    }

    /// Side 0 has the leaders.
    fn split(&self, sides: [u32; 4]) {
        (1..).zip(sides).for_each(|(node, side)| self.links.set_side(NodeId::new(node), side));
    }

    async fn restart(&mut self, node: usize) {
        self.running.remove(node - 1);
        sleep(Duration::from_millis(10)).await;
        self.running.insert(node - 1, start(&self.links, node as u32).await);
    }

    async fn answers(&self, sql: &str) -> Vec<String> {
        let mut answers = Vec::new();
        for node in 1..=4 {
            answers.push(ask(&mut self.session(node).await, sql).await);
        }
        answers
    }
}

#[tokio::test]
async fn all_sides_write_and_converge_across_a_restart() {
    let mut nodes = Nodes::new().await;
    nodes.split([0, 1, 2, 0]);
    for node in [1, 2, 3, 2, 3, 3] {
        run(&mut nodes.session(node).await, LIKE).await;
    }
    nodes.restart(3).await;
    run(&mut nodes.session(3).await, LIKE).await;
    settle().await;
    assert_eq!(nodes.answers(LIKES).await, ["1", "2", "4", "1"]);
    nodes.split([0, 1, 1, 0]);
    settle().await;
    assert_eq!(nodes.answers(LIKES).await, ["1", "6", "6", "1"]);
    nodes.split([0; 4]);
    settle().await;
    assert_eq!(nodes.answers(LIKES).await, ["7"; 4]);
    assert!((1..=4).all(|node| nodes.node(node).factory.services().copies_status().writes == 0));
}

#[tokio::test]
async fn receipts_carry_contexts_and_tell_outcomes() {
    let nodes = Nodes::new().await;
    nodes.split([0, 1, 0, 0]);
    let (mut near, mut far) = (nodes.session(1).await, nodes.session(2).await);
    let sell = "UPDATE likes SET n = n - 1 WHERE id = 2";
    let outcome = "SELECT meridian.outcome(current_setting('receipt'))";
    run(&mut near, &format!("SET write_quorum = committed; {sell}")).await;
    run(&mut far, sell).await;
    assert_eq!([ask(&mut near, outcome).await, ask(&mut far, outcome).await], ["committed", "tentative"]);

    let after = format!("SET after_receipt = '{}'; {LIKES}", ask(&mut far, "SHOW receipt").await);
    assert_eq!(nodes.answers(&after).await, ["57P03", "0", "57P03", "57P03"]);
    assert_eq!(ask(&mut far, &format!("SET consistency = strict; {LIKES}")).await, "57P03");
    nodes.split([0; 4]);
    assert_eq!(nodes.answers(&after).await, ["0"; 4]);
    assert_eq!(ask(&mut far, outcome).await, "rejected");
}

#[tokio::test]
async fn an_available_statement_sees_what_a_strict_one_has_read() {
    let nodes = Nodes::new().await;
    let (mut writer, mut reader) = (nodes.node(4).session().await, nodes.node(1).session().await);
    let blocks = ["", "BEGIN; ", "BEGIN READ ONLY; "].into_iter().zip(["", "; ROLLBACK", "; COMMIT"]);
    for (likes, (begin, end)) in (1..).zip(blocks) {
        run(&mut writer, LIKE).await;
        assert_eq!(ask(&mut reader, &format!("{begin}{LIKES}{end}")).await, format!("{likes}"));
        let available = format!("SET LOCAL consistency = available; {LIKES}");
        assert_eq!(ask(&mut reader, &available).await, format!("{likes}"));
    }
}

#[tokio::test]
async fn rivals_on_one_copy_conflict_across_a_rewrite() {
    let nodes = Nodes::new().await;
    let (mut first, mut second) = (nodes.session(1).await, nodes.session(1).await);
    run(&mut first, "BEGIN; UPDATE likes SET n = n + 1 WHERE id = 1 RETURNING n").await;
    run(&mut nodes.node(1).session().await, "ALTER TABLE likes ADD token uuid DEFAULT gen_random_uuid()")
        .await;
    settle().await;
    run(&mut second, LIKE).await;
    assert_eq!(ask(&mut first, "COMMIT").await, "40001");
}

#[tokio::test]
async fn a_write_that_a_failover_has_left_behind_is_lost() {
    let nodes = Nodes::new().await;
    nodes.split([0, 1, 0, 0]);
    let mut far = nodes.session(2).await;
    run(&mut far, LIKE).await;
    let receipt: Receipt = ask(&mut far, "SHOW receipt").await.parse().unwrap();
    // The same write of another start of that node, which no log of this site has.
    let elsewhere = |(place, trace): (&Place, &Trace)| {
        let own =
            trace.own.iter().map(|dot| Dot { origin: Origin(dot.origin.0 ^ (1 << 40)), ..*dot }).collect();
        let context = Context { base: trace.context.base, ..Context::default() };
        (*place, Trace { context, own })
    };
    let lost = Receipt::default().with(receipt.stamps()).with_traces(receipt.traces.iter().map(elsewhere));
    nodes.split([0; 4]);
    settle().await;
    let mut session = nodes.node(1).session().await;
    let outcome = |receipt: &Receipt| format!("SELECT meridian.outcome('{receipt}')");
    assert_eq!(ask(&mut session, &outcome(&lost)).await, "tentative");

    let now = nodes.node(1).kv.now().unwrap().latest();
    nodes.node(1).kv.change_site(|site| {
        site.view += 1;
        site.history = [ViewChange { number: site.view, cut: now, lease_end: now, beginning: now }].into();
    });
    assert_eq!(ask(&mut session, &outcome(&lost)).await, "lost");
    assert_eq!(ask(&mut session, &outcome(&receipt)).await, "committed");
}

/// Makes `write` on a copy that is cut off, while its row 2 gets another key.
async fn races_a_change_of_key(write: &str) {
    let nodes = Nodes::new().await;
    nodes.split([0, 1, 0, 0]);
    let (mut strict, mut far) = (nodes.node(1).session().await, nodes.session(2).await);
    run(&mut far, write).await;
    run(&mut strict, "UPDATE likes SET id = 3 WHERE id = 2").await;
    nodes.split([0; 4]);
    settle().await;
    let outcome = "SELECT meridian.outcome(current_setting('receipt'))";
    assert_eq!(ask(&mut far, outcome).await, "committed", "{write}");
    let listed = "SELECT string_agg(kind || ' ' || (key->>'id'), ', ') FROM meridian.conflicts";
    assert_eq!(ask(&mut strict, listed).await, "deleted 2", "{write}");
}

#[tokio::test]
async fn a_deletion_that_misses_its_row_is_listed() {
    races_a_change_of_key("DELETE FROM likes WHERE id = 2").await;
}

#[tokio::test]
async fn an_update_that_misses_one_of_its_rows_is_listed() {
    races_a_change_of_key("UPDATE likes SET n = n + 1").await;
}

#[tokio::test]
async fn quorums_meet_and_hints_are_handed_off() {
    let nodes = Nodes::new().await;
    let quorum_read = format!("SET read_quorum = 2; {LIKES}");
    let mut writer = nodes.session(1).await;
    run(&mut writer, "SET write_quorum = 2").await;
    nodes.split([1, 1, 2, 0]);
    run(&mut writer, LIKE).await;
    assert_eq!(nodes.answers(&quorum_read).await, ["1", "1", "57P03", "0"]);
    nodes.split([1, 2, 2, 1]);
    assert_eq!(ask(&mut nodes.session(3).await, &quorum_read).await, "1");

    assert_eq!(ask(&mut writer, &format!("SET LOCAL sloppy_quorum = off; {LIKE}")).await, "40003");
    run(&mut writer, LIKE).await;
    assert_eq!(nodes.node(4).factory.services().copies_status().writes, 3, "a hint has its predecessors");
    nodes.split([1, 0, 0, 0]);
    settle().await;
    assert_eq!(nodes.answers(LIKES).await, ["3"; 4]);
    assert_eq!(nodes.node(4).factory.services().copies_status().writes, 0);
}

#[tokio::test]
async fn all_that_needs_a_majority_is_refused() {
    let nodes = Nodes::new().await;
    let mut session = nodes.session(1).await;
    for sql in [
        "SELECT * FROM plain",
        "INSERT INTO plain VALUES (1)",
        "SELECT peek()",
        "SELECT nextval('numbers')",
        "SELECT * FROM likes FOR UPDATE",
        "SELECT pg_advisory_lock(1)",
        "NOTIFY news",
        "SELECT pg_notify('news', '')",
        "CREATE TABLE more (id int)",
        "TRUNCATE likes",
        "DO 'BEGIN DROP TABLE plain; END'",
        "SELECT lo_create(0)",
        "SELECT 1; LOCK likes",
    ] {
        assert_eq!(ask(&mut session, sql).await, "0A000", "{sql}");
    }
    assert_eq!(ask(&mut session, &format!("{LIKE}; SET consistency = strict; {LIKES}")).await, "25001");
    assert_eq!(ask(&mut session, LIKES).await, "0");
}

#[tokio::test]
async fn a_copy_gives_snapshot_isolation() {
    let nodes = Nodes::new().await;
    nodes.split([1, 0, 0, 0]);
    let (mut first, mut second) = (nodes.session(1).await, nodes.session(1).await);
    for (read, end) in [("SELECT 1", ""), (LIKES, "40001")] {
        run(&mut first, &format!("BEGIN; {read}; {LIKE}")).await;
        run(&mut second, LIKE).await;
        assert_eq!(ask(&mut first, "COMMIT").await, end);
    }
    assert_eq!(ask(&mut first, LIKES).await, "3");
}

#[tokio::test]
async fn scans_pass_through_pages_of_tentative_rows_and_a_full_log_refuses_writes() {
    let nodes = Nodes::new().await;
    let mut session = nodes.node(1).session().await;
    run(&mut session, "INSERT INTO likes SELECT g, 0 FROM generate_series(10, 4000, 10) g").await;
    run(&mut session, "SET consistency = available; SELECT 1").await;
    nodes.split([1, 0, 0, 0]);
    run(&mut session, "INSERT INTO likes SELECT g, 0 FROM generate_series(3, 4000) g WHERE g % 10 > 0").await;
    run(&mut session, "DELETE FROM likes WHERE id % 4 = 0").await;
    for order in ["ASC", "DESC"] {
        let expected = format!("SELECT g FROM generate_series(1, 4000) g WHERE g % 4 > 0 ORDER BY 1 {order}");
        let sql = format!("SELECT ARRAY(SELECT id FROM likes ORDER BY id {order}) = ARRAY({expected})");
        assert_eq!(ask(&mut session, &sql).await, "t");
    }
    run(&mut nodes.node(1).session().await, "SET CLUSTER SETTING available.log_bytes_max = '64kB'").await;
    assert_eq!(ask(&mut session, LIKE).await, "53400");
}

#[tokio::test]
async fn two_long_logs_merge_and_drain_in_linear_work() {
    const WRITES: u64 = 300;
    let nodes = Nodes::new().await;
    nodes.split([1, 2, 0, 0]);
    let mut sessions = [nodes.session(1).await, nodes.session(2).await];
    for write in 0..WRITES {
        run(&mut sessions[write as usize % 2], LIKE).await;
        sleep(Duration::from_millis(50)).await;
    }
    for sides in [[1, 1, 0, 0], [0; 4]] {
        nodes.split(sides);
        settle().await;
        assert_eq!(ask(&mut sessions[0], LIKES).await, WRITES.to_string());
    }
    let counters = nodes.node(1).factory.services().counters();
    let (_, repeated) = counters.iter().find(|(name, _)| name == "available_repeated").unwrap();
    assert!(*repeated <= 4 * WRITES, "{repeated} writes were applied again");
}

#[tokio::test]
async fn an_idle_lock_holder_is_wounded_and_no_write_is_lost() {
    let nodes = Nodes::new().await;
    let (mut holder, mut writer) = (nodes.node(4).session().await, nodes.session(1).await);
    run(&mut holder, "BEGIN; SELECT * FROM likes WHERE id = 1 FOR UPDATE").await;
    run(&mut writer, LIKE).await;
    run(&mut writer, "SET write_quorum = committed; UPDATE likes SET n = n + 1 WHERE id = 2").await;
    assert_eq!(ask(&mut holder, &format!("{LIKE}; COMMIT")).await, "40001");
    assert_eq!(nodes.answers("SELECT sum(n) FROM likes").await[3], "3");
}

#[tokio::test]
async fn a_prepared_transaction_costs_only_the_writes_that_need_its_locks() {
    let nodes = Nodes::new().await;
    let (mut holder, mut writer) = (nodes.node(4).session().await, nodes.session(1).await);
    run(&mut holder, "BEGIN; UPDATE likes SET n = 100 WHERE id = 1; PREPARE TRANSACTION 'stuck'").await;
    let other = "UPDATE likes SET n = n + 1 WHERE id = 2";
    for sql in [other, LIKE, other, LIKE, "SET write_quorum = committed; SET receipt_timeout = '5min'", other]
    {
        run(&mut writer, sql).await;
    }
    run(&mut holder, "COMMIT PREPARED 'stuck'").await;
    assert_eq!(ask(&mut holder, "SELECT array_agg(n ORDER BY id) FROM likes").await, "{100,4}");
    assert_eq!(ask(&mut holder, "SELECT array_agg(sqlstate) FROM meridian.conflicts").await, "{55P03,55P03}");
}
