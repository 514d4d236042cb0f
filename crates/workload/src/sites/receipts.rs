//! Compares the answers of `meridian.outcome` with the commits that have survived.

use std::collections::BTreeSet;

use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};

use super::{Shared, Standing};
use crate::workload::rows;

/// The receipts in one statement of the final check.
const BATCH: usize = 200;

/// The receipt of an answered write.
#[derive(Clone, Debug)]
pub(super) struct Receipt {
    /// The write's row in the ledger.
    pub(super) id: u64,
    pub(super) view: u64,
    pub(super) text: String,
}

/// An answer of `meridian.outcome`.
#[derive(Debug)]
pub(super) struct Verdict {
    pub(super) receipt: Receipt,
    pub(super) asked: Standing,
    pub(super) answer: String,
}

impl Verdict {
    pub(super) fn check(&self, survivors: &BTreeSet<u64>) -> Result<(), String> {
        let Verdict { receipt, asked, answer } = self;
        let survives = survivors.contains(&receipt.id);
        let is_right = match answer.as_str() {
            // A primary cannot know that a later failover will lose its commit.
            "committed" => survives || asked.is_primary && asked.view == receipt.view,
            "lost" => !survives && asked.view > receipt.view,
            "pending" => !asked.is_primary,
            "unknown" => asked.is_primary && asked.view < receipt.view,
            _ => false,
        };
        if is_right { Ok(()) } else { Err(format!("R-1: {self:?} is wrong; survives: {survives}")) }
    }
}

/// The last primary must know the outcome of every receipt, and refuse to read after a lost one.
pub(super) async fn check_all(
    shared: &Shared,
    client: &Client,
    survivors: &BTreeSet<u64>,
) -> Result<(), Error> {
    let receipts = shared.log.lock().receipts.clone();
    for batch in receipts.chunks(BATCH) {
        let calls: Vec<String> = batch.iter().map(|r| format!("meridian.outcome('{}')", r.text)).collect();
        let answers = rows(client, &format!("SELECT {}", calls.join(", "))).await?.swap_remove(0);
        for (receipt, answer) in batch.iter().zip(answers) {
            let right = if survivors.contains(&receipt.id) { "committed" } else { "lost" };
            if answer.as_deref() != Some(right) {
                shared.report(format!("R-1: {receipt:?} is {right}, but its final outcome is {answer:?}"));
            }
        }
    }
    let lost = receipts.iter().find(|receipt| !survivors.contains(&receipt.id));
    let (Some(lost), Some(last)) = (lost, receipts.last()) else { return Ok(()) };
    // A later commit in the same receipt must not hide the loss.
    let merged = format!("meridian.merge_receipts('{}', '{}')", lost.text, last.text);
    client.batch_execute(&format!("SELECT set_config('after_receipt', {merged}, false)")).await?;
    match client.batch_execute("SELECT count(*) FROM ledger").await {
        Ok(()) => shared.report(format!("R-1: a read after the lost {lost:?} succeeded")),
        Err(error) if error.code() == Some(&SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE) => {}
        Err(error) => return Err(error),
    }
    Ok(())
}
