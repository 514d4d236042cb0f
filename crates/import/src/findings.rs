//! What an import has to tell its user, and which of it stops a step.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use crate::error::{ImportError, Result};

pub(crate) type Ids = BTreeSet<String>;

/// A short name for a text, which is the same in each step.
pub(crate) fn id_of(text: &str) -> String {
    let number =
        Sha256::digest(text.as_bytes())[..8].iter().fold(0u64, |all, byte| (all << 8) | u64::from(*byte));
    format!("{number:016x}")
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Weight {
    Note,
    /// The cluster has something of its own, such as a role's password. It may keep what it had at the first start.
    Kept,
    /// The cluster can't have an object. `--leave-behind` accepts that, if `start` has listed it.
    Omission,
    /// The target could be like the source, but is not. Only `--accept` accepts that.
    Difference,
    /// The import would fail, or harm a side.
    Obstacle,
}

struct Finding {
    weight: Weight,
    id: String,
    text: String,
}

#[derive(Default)]
pub(crate) struct Findings(Vec<Finding>);

impl Findings {
    /// Adds a finding, unless one has its key already. The key must not depend on the step.
    pub(crate) fn add(&mut self, weight: Weight, key: &str, text: String) {
        let id = id_of(key);
        if self.0.iter().all(|finding| finding.id != id) {
            self.0.push(Finding { weight, id, text });
        }
    }

    pub(crate) fn tell(&mut self, weight: Weight, text: String) {
        self.add(weight, &text.clone(), text);
    }

    pub(crate) fn note(&mut self, text: String) {
        self.tell(Weight::Note, text);
    }

    pub(crate) fn omission(&mut self, text: String) {
        self.tell(Weight::Omission, text);
    }

    pub(crate) fn obstacle(&mut self, text: String) {
        self.tell(Weight::Obstacle, text);
    }

    pub(crate) fn append(&mut self, mut other: Findings) {
        self.0.append(&mut other.0);
    }

    pub(crate) fn ids(&self, weight: Weight) -> Ids {
        self.0.iter().filter(|finding| finding.weight == weight).map(|finding| finding.id.clone()).collect()
    }

    /// Turns what `start` has not listed into differences, for these weights.
    pub(crate) fn limit_to(&mut self, listed: &Ids, weights: &[Weight]) {
        for finding in self.0.iter_mut().filter(|f| weights.contains(&f.weight) && !listed.contains(&f.id)) {
            finding.weight = Weight::Difference;
        }
    }

    /// Prints the findings, the gravest last, and fails if they keep the import from starting.
    pub(crate) fn judge(mut self, leaves_behind: bool) -> Result<()> {
        self.0.sort_by_key(|finding| finding.weight);
        for Finding { weight, id, text } in &self.0 {
            match weight {
                Weight::Note | Weight::Kept => println!("note: {text}"),
                Weight::Omission => println!("stays behind: {text}"),
                Weight::Difference => {
                    println!("differs: {text}\n    -- to leave it so: finish --accept {id}")
                }
                Weight::Obstacle => println!("fails: {text}"),
            }
        }
        if !self.ids(Weight::Obstacle).is_empty() {
            return Err(ImportError::Obstacles);
        }
        if leaves_behind || self.ids(Weight::Omission).is_empty() {
            Ok(())
        } else {
            Err(ImportError::Omissions)
        }
    }

    /// Like [`Self::judge`], but differences fail too, unless they are named. Returns the number of exceptions.
    pub(crate) fn judge_finally(mut self, leaves_behind: bool, named: &[String]) -> Result<usize> {
        let exceptions = self.0.iter().filter(|finding| finding.weight >= Weight::Omission).count();
        for finding in self.0.iter_mut().filter(|f| f.weight != Weight::Obstacle && named.contains(&f.id)) {
            finding.weight = Weight::Note;
            finding.text.insert_str(0, "accepted: ");
        }
        let differs = !self.ids(Weight::Difference).is_empty();
        self.judge(leaves_behind || differs)?;
        if differs { Err(ImportError::Differences) } else { Ok(exceptions) }
    }
}
