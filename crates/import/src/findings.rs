//! What an import has to tell its user.

use crate::error::{ImportError, Result};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    Note,
    /// The target lacks an object. `--leave-behind` accepts that.
    Omission,
    /// The import would fail, or harm the source.
    Obstacle,
}

#[derive(Default)]
pub(crate) struct Findings(Vec<(Weight, String)>);

impl Findings {
    pub(crate) fn note(&mut self, text: String) {
        self.0.push((Weight::Note, text));
    }

    pub(crate) fn omission(&mut self, text: String) {
        self.0.push((Weight::Omission, text));
    }

    pub(crate) fn obstacle(&mut self, text: String) {
        self.0.push((Weight::Obstacle, text));
    }

    /// Prints the findings, the gravest last, and fails if they stop the import.
    pub(crate) fn judge(mut self, leaves_behind: bool) -> Result<()> {
        self.0.sort_by_key(|(weight, _)| *weight);
        for (weight, text) in &self.0 {
            let word = match weight {
                Weight::Note => "note",
                Weight::Omission => "stays behind",
                Weight::Obstacle => "fails",
            };
            println!("{word}: {text}");
        }
        match self.0.last() {
            Some((Weight::Obstacle, _)) => Err(ImportError::Obstacles),
            Some((Weight::Omission, _)) if !leaves_behind => Err(ImportError::Omissions),
            _ => Ok(()),
        }
    }
}
