//! A shop whose tables and indexes each have a shard, as large ones do.

use meridian_node::Counters;

use super::{deal, expect, region, session};
use crate::globe::{Globe, Sql};
use crate::planted::Planted;
use crate::run::Violation;

const SCHEMA: &str = "
    CREATE TABLE seller (id int PRIMARY KEY);
    CREATE TABLE buyer (id int PRIMARY KEY, name text);
    CREATE TABLE article (id int PRIMARY KEY, sold int);
    CREATE TABLE purchase (id int PRIMARY KEY, seller int REFERENCES seller, buyer int REFERENCES buyer, items int);
    CREATE UNIQUE INDEX purchase_seller ON purchase (seller, id);
    CREATE INDEX purchase_buyer ON purchase (buyer);
    CREATE TABLE item (id int PRIMARY KEY, seller int REFERENCES seller, purchase int REFERENCES purchase, article int REFERENCES article);
    CREATE INDEX item_seller ON item (seller);
    CREATE INDEX item_purchase ON item (purchase);
    CREATE INDEX item_article ON item (article);
    INSERT INTO seller VALUES (1);
    INSERT INTO buyer VALUES (1, 'first');
    INSERT INTO article SELECT generate_series(0, 99), 0";
const SPLITS: &str = "
    SELECT meridian.split_at(name, 0) FROM unnest('{buyer,article,purchase,item}'::text[]) name;
    SELECT meridian.split_at(indexname) FROM pg_indexes WHERE schemaname = 'public' AND indexname !~ 'pkey'";
const ORDERS: u64 = 32;

/// The time in which the nodes' own messages are counted.
const IDLE_MS: u64 = 2_000;

/// The counts of one order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OrderCost {
    /// As `meridian.statements` counts them.
    pub trips: u64,
    pub shards_written: u64,
    /// The gateway's requests to any node, before the commit and for it. They are medians, since the counters include
    /// the node's own upkeep.
    pub statement_calls: u64,
    pub commit_calls: u64,
    /// The answers and the messages of replication between all nodes: the mean, less that of an idle cluster.
    pub messages: u64,
}

/// Deals the shop's shards out to so many nodes, a multiple of three, and takes orders at the first.
///
/// # Errors
/// An order fails, or the rows do not add up.
pub fn shop(seed: u64, nodes: u32) -> Result<OrderCost, Violation> {
    region(seed, nodes, Planted::default(), move |cluster, admin| {
        cluster.run(admin, SCHEMA)?;
        cluster.run(admin, SPLITS)?;
        deal(cluster, admin, |place| 1 + (1 + place * nodes.div_ceil(10)) % nodes)?;
        let client = session(cluster, 1)?;
        order(cluster, &client, 0)?;
        cluster.run(admin, "SELECT pg_stat_statements_reset()")?;
        let (began, first_messages) = (cluster.now(), messages_sent(cluster));
        let calls = (1..=ORDERS).map(|id| order(cluster, &client, id)).collect::<Result<Vec<_>, _>>()?;
        let (busy_messages, lasted) = (messages_sent(cluster) - first_messages, cluster.now() - began);
        let before_rest = messages_sent(cluster);
        cluster.pass(IDLE_MS);
        let upkeep = (messages_sent(cluster) - before_rest) * lasted / IDLE_MS;
        let sums =
            "SELECT sum(node_trips), sum(shards_written) FROM meridian.statements WHERE executions > 1";
        let sums = cluster.run(admin, sums)?.rows.remove(0);
        let mean =
            |at: usize| sums[at].parse::<u64>().map(|sum| sum / ORDERS).map_err(|error| error.to_string());
        let counts = "SELECT sum(items) FROM purchase UNION SELECT sum(sold) FROM article UNION SELECT count(*) FROM item";
        expect(cluster, admin, counts, &(2 * ORDERS + 2).to_string(), "an order is not whole")?;
        cluster.run(admin, "SELECT meridian.check_table('purchase'), meridian.check_table('item')")?;
        let [statement_calls, commit_calls] = [0, 1].map(|part| {
            let mut counts: Vec<u64> = calls.iter().map(|calls| calls[part]).collect();
            counts.sort_unstable();
            counts[counts.len() / 2]
        });
        let messages = busy_messages.saturating_sub(upkeep) / ORDERS;
        Ok(OrderCost { trips: mean(0)?, shards_written: mean(1)?, statement_calls, commit_calls, messages })
    })
}

fn messages_sent(cluster: &Globe) -> u64 {
    let nodes = cluster.world.node_ids();
    nodes.into_iter().map(|node| cluster.member(node).node.counters().messages_sent.get()).sum()
}

/// Returns the calls of the statements, and those of the commit.
fn order(cluster: &mut Globe, client: &Sql, id: u64) -> Result<[u64; 2], String> {
    let first = cluster.member(cluster.world.node_ids()[0]);
    let gateway: &Counters = first.node.counters();
    let calls = || gateway.local_calls.get() + gateway.remote_calls.get();
    let first_calls = calls();
    let mut block =
        format!("BEGIN; SELECT name FROM buyer WHERE id = 1; INSERT INTO purchase VALUES ({id}, 1, 1, 0);");
    for item in [2 * id, 2 * id + 1] {
        block += &format!(
            "INSERT INTO item VALUES ({item}, 1, {id}, {item}); UPDATE article SET sold = sold + 1 WHERE id = {item};"
        );
    }
    cluster.run(client, &format!("{block} UPDATE purchase SET items = 2 WHERE id = {id}"))?;
    let before_commit = calls();
    cluster.run(client, "COMMIT")?;
    Ok([before_commit - first_calls, calls() - before_commit])
}
