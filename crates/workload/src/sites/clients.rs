//! The writers and readers of one site.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use meridian_history::{Access, Isolation, Outcome, RecordedOp, ViewTxn};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::time::{sleep, timeout};
use tokio_postgres::{Client, Error};

use super::receipts::{Receipt, Verdict};
use super::{ASK_LIMIT, Shared, Standing, Tables, cell};
use crate::outcome::{self, Failure};
use crate::workload::{Detail, Plan};

/// A client waits longer than a synchronous commit waits for its standby, so that it sees how that wait ends.
const LIMIT: Duration = Duration::from_secs(20);

/// The pause of a client whose site has nothing for it to do.
const IDLE: Duration = Duration::from_millis(250);

/// A client moves to another node after so many transactions.
const TURNS: usize = 40;

/// Classes of SQLSTATEs that no fault explains, such as a missing table or a duplicate key.
const INEXPLICABLE: [&str; 5] = ["0A", "22", "23", "42", "XX"];

/// One client.
pub(super) struct Visitor {
    shared: Arc<Shared>,
    site: usize,
    is_writer: bool,
    rng: SmallRng,
}

/// The digits of a timestamp's text. The text has a fixed width, so they keep its order.
fn position(text: &str) -> Option<u128> {
    text.chars().filter(char::is_ascii_digit).collect::<String>().parse().ok()
}

fn writes(plan: &Plan) -> bool {
    plan.operations
        .iter()
        .any(|operation| matches!(operation, RecordedOp::Append(..) | RecordedOp::Write(..)))
}

impl Visitor {
    pub(super) fn new(shared: &Arc<Shared>, number: usize) -> Visitor {
        let seed = shared.options.seed.wrapping_mul(1_000_003).wrapping_add(number as u64);
        let rng = SmallRng::seed_from_u64(seed);
        Visitor { shared: shared.clone(), site: number % 2, is_writer: number % 4 < 2, rng }
    }

    pub(super) async fn run(mut self) {
        while !self.shared.stop.load(Ordering::Relaxed) {
            if self.visit().await.is_none() {
                sleep(IDLE).await;
            }
        }
    }

    /// Works on one connection. Returns `None` if that ends early.
    async fn visit(&mut self) -> Option<()> {
        let places = &self.shared.options.sites[self.site];
        let place = places[self.rng.random_range(0..places.len())].clone();
        let client = timeout(ASK_LIMIT, place.connect()).await.ok()?.ok()?;
        // A primary's sessions end with its view, so a writer asks only once.
        let mut standing = Standing::of(&client).await?;
        // The second site is an empty cluster of its own until it is paired.
        if self.site > 0 && !standing.is_paired {
            return None;
        }
        for _ in 0..TURNS {
            sleep(self.shared.options.pause.mul_f64(self.rng.random_range(0.0..2.0))).await;
            if self.shared.stop.load(Ordering::Relaxed) {
                break;
            }
            let done = match (self.is_writer, standing.is_primary) {
                (true, true) => self.transact(&client, standing.view).await,
                (true, false) => {
                    sleep(IDLE).await;
                    standing = Standing::of(&client).await?;
                    Ok(())
                }
                (false, _) => self.read_past(&client, &mut standing).await,
            };
            if let Err(failure) = done {
                if failure.is_broken {
                    return None;
                }
                timeout(ASK_LIMIT, client.batch_execute("ROLLBACK")).await.ok()?.ok()?;
            }
        }
        Some(())
    }

    /// Awaits statements within the limit, and counts their failure.
    async fn attempt<T>(
        &self,
        at_commit: bool,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Failure> {
        let failure = match timeout(LIMIT, work).await {
            Ok(Ok(done)) => return Ok(done),
            Err(_) => Failure::timeout(at_commit),
            Ok(Err(error)) => {
                let failure = Failure::of(&error, at_commit);
                if INEXPLICABLE.iter().any(|class| failure.code.starts_with(class)) {
                    self.shared.report(format!("site {} answered {error:?}", self.site));
                }
                failure
            }
        };
        *self.shared.log.lock().counts.codes.entry(failure.code.clone()).or_default() += 1;
        Err(failure)
    }

    fn invoke(&self, view: u64, access: Access) -> ViewTxn {
        let invoked = self.shared.event();
        ViewTxn {
            site: self.site,
            view,
            access,
            invoked,
            completed: invoked,
            outcome: Outcome::Committed,
            at: None,
            operations: Vec::new(),
            survives: false,
        }
    }

    /// Runs one transaction in the present. One that writes only the ledger commits at a single shard.
    async fn transact(&mut self, client: &Client, view: u64) -> Result<(), Failure> {
        let tables = [Tables::Bank, Tables::Lists, Tables::Ledger][self.rng.random_range(0..5usize) / 2];
        let workload = self.shared.workload(tables);
        let plan = match tables {
            Tables::Ledger => Plan { operations: Vec::new(), is_read_only: false, detail: Detail::None },
            Tables::Bank | Tables::Lists => workload.plan(&mut self.rng),
        };
        let is_write = tables == Tables::Ledger || writes(&plan);
        let mut txn = self.invoke(view, Access::Present);
        let id = txn.invoked;
        // A sequence waits for a synchronous standby too. Most transactions draw nothing, so that they get to COMMIT.
        let drawn = if self.rng.random_ratio(1, 5) { "DEFAULT".to_owned() } else { format!("-{id}") };
        let body = async {
            client.batch_execute(if plan.is_read_only { "BEGIN READ ONLY" } else { "BEGIN" }).await?;
            if is_write {
                client.batch_execute(&format!("INSERT INTO ledger VALUES ({id}, {drawn})")).await?;
            }
            workload.body(client, &plan, Isolation::Serializable).await
        };
        let ended = match self.attempt(false, body).await {
            Ok(answers) => self.attempt(true, client.batch_execute("COMMIT")).await.map(|()| answers),
            Err(failure) => Err(failure),
        };
        txn.completed = self.shared.event();
        txn.operations = tables.renumber(ended.as_ref().map_or(plan.operations, |a| a.operations.clone()));
        txn.operations.extend(is_write.then_some(RecordedOp::Write(Tables::Ledger.key(id), 1)));
        let done = match ended {
            Ok(answers) => {
                if let Some(wrong) = answers.wrong {
                    self.shared.report(format!("S-4: in {txn} {wrong}"));
                }
                if is_write { self.take_receipt(client, &mut txn).await } else { Ok(()) }
            }
            Err(failure) => {
                let is_certain = failure.outcome == outcome::Outcome::Failed;
                txn.outcome = if is_certain { Outcome::Aborted } else { Outcome::Unknown };
                Err(failure)
            }
        };
        self.shared.log.lock().txns.push(txn);
        done
    }

    async fn take_receipt(&self, client: &Client, txn: &mut ViewTxn) -> Result<(), Failure> {
        self.shared.log.lock().counts.commits[self.site] += 1;
        txn.at = position(&self.attempt(false, cell(client, "SHOW commit_timestamp")).await?);
        let text = self.attempt(false, cell(client, "SHOW receipt")).await?;
        self.shared.log.lock().receipts.push(Receipt { id: txn.invoked, view: txn.view, text });
        Ok(())
    }

    /// Prefers the newest receipt, which a snapshot is most likely to lack.
    fn draw_receipt(&mut self) -> Option<Receipt> {
        let log = self.shared.log.lock();
        let age = match self.rng.random_range(0..4) {
            0 => return None,
            1 => self.rng.random_range(0..100),
            _ => 0,
        };
        log.receipts.iter().nth_back(age).cloned()
    }

    /// Asks for a receipt's outcome, and reads a snapshot after it.
    async fn read_past(&mut self, client: &Client, standing: &mut Standing) -> Result<(), Failure> {
        let receipt = self.draw_receipt();
        let tables = if self.rng.random() { Tables::Bank } else { Tables::Lists };
        let plan = loop {
            let plan = self.shared.workload(tables).plan(&mut self.rng);
            if !writes(&plan) {
                break plan;
            }
        };
        // A session remembers its receipts, and would never read an old snapshot again.
        self.attempt(false, client.batch_execute("DISCARD ALL")).await?;
        let asked = *standing;
        let mut verdict = None;
        if let Some(receipt) = receipt.clone() {
            let question = format!("SELECT meridian.outcome('{}')", receipt.text);
            let answer = self.attempt(false, cell(client, &question)).await?;
            verdict = Some(Verdict { receipt, asked, answer });
        }
        let txn = self.invoke(asked.view, if asked.is_primary { Access::Stale } else { Access::Frontier });
        let read = self.attempt(false, self.snapshot(client, txn, tables, &plan, receipt.as_ref())).await;
        self.attempt(false, client.batch_execute("ROLLBACK; RESET after_receipt")).await?;

        // A standby's sessions outlive its promotion. Answers around that moment belong to no known view.
        *standing = Standing::of(client).await.ok_or_else(|| Failure::timeout(false))?;
        if (standing.view, standing.is_primary) != (asked.view, asked.is_primary) {
            return Ok(());
        }
        let mut log = self.shared.log.lock();
        if let Some(verdict) = verdict {
            *log.counts.outcomes.entry(verdict.answer.clone()).or_default() += 1;
            log.verdicts.push(verdict);
        }
        log.txns.push(read?);
        log.counts.receipts += u64::from(receipt.is_some());
        log.counts.frontier_reads[self.site] += u64::from(!asked.is_primary);
        Ok(())
    }

    async fn snapshot(
        &self,
        client: &Client,
        txn: ViewTxn,
        tables: Tables,
        plan: &Plan,
        receipt: Option<&Receipt>,
    ) -> Result<ViewTxn, Error> {
        let after = receipt.map_or("", |receipt| receipt.text.as_str());
        let staleness = if txn.access == Access::Stale { "max 10s" } else { "strong" };
        let settings = format!(
            "SET read_staleness = '{staleness}'; SET receipt_timeout = '1s'; SET after_receipt = '{after}'"
        );
        client.batch_execute(&settings).await?;
        client.batch_execute("BEGIN READ ONLY").await?;
        if let Some(receipt) = receipt {
            let row = cell(client, &format!("SELECT id FROM ledger WHERE id = {}", receipt.id)).await?;
            if row.is_empty() {
                self.shared.report(format!("R-1: {txn} does not see the commit of {receipt:?}"));
            }
        }
        let answers = self.shared.workload(tables).body(client, plan, Isolation::Serializable).await?;
        let at = position(&cell(client, "COMMIT; SHOW read_timestamp").await?);
        let operations = tables.renumber(answers.operations);
        let txn = ViewTxn { at, operations, completed: self.shared.event(), ..txn };
        if let Some(wrong) = answers.wrong.or_else(|| at.is_none().then(|| "no timestamp is shown".into())) {
            self.shared.report(format!("S-1: in {txn} {wrong}"));
        }
        Ok(txn)
    }
}
