//! Available tables: their copies, quorums and merge rules.
//!
//! A table is available if it has the hidden column [`ROW_STAMPS`]. Options and rules are [hints](Hint), so that they
//! follow their table and their columns through every schema change.

mod refusals;
mod stamps;

use std::collections::BTreeSet;
use std::fmt;

use meridian_datum::{Result, SqlError};
use meridian_types::NodeId;

pub use stamps::{ChangeRecord, SiblingRecord, StampRecord, StampsRecord};

use crate::{
    Bond, Callee, CatalogSnapshot, ColumnDesc, ColumnId, DatabaseDesc, DatabaseId, Hint, ObjectId, Part,
    Reference, TableDesc, TableRef, hint_pairs,
};

/// The hidden column that holds a row's [`StampsRecord`].
pub const ROW_STAMPS: &str = "meridian_stamps";

/// The greatest quorum, and the most copies in a region.
const COUNT_MAX: u32 = 64;

fn count(text: &str) -> Option<u32> {
    text.trim().parse().ok().filter(|count| (1..=COUNT_MAX).contains(count))
}

fn invalid(name: &str, value: &str, valid: &str) -> SqlError {
    SqlError::invalid_parameter(format!("invalid value for option \"{name}\": {value}"))
        .with_detail(format!("Valid values are {valid}."))
}

fn no_count(name: &str, value: &str) -> SqlError {
    invalid(name, value, &format!("between 1 and {COUNT_MAX}"))
}

fn unrecognized(name: &str) -> SqlError {
    SqlError::invalid_parameter(format!("unrecognized parameter \"{name}\""))
}

/// The nodes that are copies of a database's available tables.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Copies {
    /// This many nodes of each region.
    PerRegion(u32),
    /// Exactly these nodes.
    Nodes(BTreeSet<NodeId>),
}

impl Copies {
    /// Reads the options of `ALTER DATABASE ... SET AVAILABLE`.
    ///
    /// # Errors
    /// 22023 for an invalid option.
    pub fn of(options: &[(String, String)]) -> Result<Copies> {
        let (name, value) = match options {
            [] => return Ok(Copies::PerRegion(1)),
            [only] => only,
            _ => {
                return Err(SqlError::invalid_parameter("specify either \"copies_per_region\" or \"nodes\""));
            }
        };
        let node = |id: &str| id.trim().parse().ok().filter(|id| *id > 0).map(NodeId::new);
        match name.as_str() {
            "copies_per_region" => count(value).map(Copies::PerRegion).ok_or_else(|| no_count(name, value)),
            "nodes" => {
                let nodes: Option<BTreeSet<NodeId>> = value.split(',').map(node).collect();
                nodes.map(Copies::Nodes).ok_or_else(|| invalid(name, value, "node ids, separated by commas"))
            }
            _ => Err(unrecognized(name)),
        }
    }
}

impl fmt::Display for Copies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Copies::PerRegion(count) => write!(f, "copies_per_region = {count}"),
            Copies::Nodes(nodes) => {
                let ids: Vec<String> = nodes.iter().map(|node| node.get().to_string()).collect();
                write!(f, "nodes = '{}'", ids.join(", "))
            }
        }
    }
}

/// The point at which a write is answered. Later variants are stronger.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum WriteQuorum {
    /// This many nodes have it on disk.
    Nodes(u32),
    /// The committer has applied it.
    Committed,
}

impl WriteQuorum {
    /// Reads a number or the word `committed`.
    pub fn parse(text: &str) -> Option<WriteQuorum> {
        let committed = text.eq_ignore_ascii_case("committed").then_some(WriteQuorum::Committed);
        committed.or_else(|| count(text).map(WriteQuorum::Nodes))
    }
}

impl fmt::Display for WriteQuorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WriteQuorum::Nodes(count) => write!(f, "{count}"),
            WriteQuorum::Committed => f.write_str("committed"),
        }
    }
}

/// A table's W and R, and its other options.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Quorums {
    /// `write_quorum`
    pub write: WriteQuorum,
    /// `read_quorum`
    pub read: u32,
    /// `on_duplicate = reject`: a plain insertion that meets a row rejects its write. Needs `Gate::Available4`.
    pub rejects_duplicates: bool,
}

impl Default for Quorums {
    fn default() -> Self {
        Quorums { write: WriteQuorum::Nodes(1), read: 1, rejects_duplicates: false }
    }
}

impl Quorums {
    /// Applies the options of `LOCALITY AVAILABLE WITH`.
    ///
    /// # Errors
    /// 22023 for an invalid option.
    pub fn with(mut self, options: &[(String, String)]) -> Result<Quorums> {
        for (name, value) in options {
            match name.as_str() {
                "write_quorum" => {
                    let wrong = || invalid(name, value, &format!("'committed' and 1 to {COUNT_MAX}"));
                    self.write = WriteQuorum::parse(value).ok_or_else(wrong)?;
                }
                "read_quorum" => self.read = count(value).ok_or_else(|| no_count(name, value))?,
                "on_duplicate" => {
                    self.rejects_duplicates = value.eq_ignore_ascii_case("reject");
                    if !self.rejects_duplicates && !value.eq_ignore_ascii_case("merge") {
                        return Err(invalid(name, value, "'merge' and 'reject'"));
                    }
                }
                _ => return Err(unrecognized(name)),
            }
        }
        Ok(self)
    }

    /// The value of a table's [`Hint::Available`].
    pub fn hint(self) -> String {
        let duplicates = if self.rejects_duplicates { "on_duplicate=reject\0" } else { "" };
        format!("write_quorum={}\0read_quorum={}\0{duplicates}", self.write, self.read)
    }
}

/// How concurrent changes of a column are merged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MergeRule {
    /// The value with the greater stamp wins.
    #[default]
    Last,
    /// Differences add up.
    Counter,
    /// The greater value wins.
    Max,
    /// The lesser value wins.
    Min,
    /// Elements of an array are added and removed one by one.
    Set,
    /// All concurrent values are kept.
    Siblings,
    /// A function of the old, the new and the current value decides.
    Using(ObjectId),
}

impl MergeRule {
    /// The rules that one word names.
    pub const WORDS: [(&'static str, MergeRule); 6] = [
        ("LAST", MergeRule::Last),
        ("COUNTER", MergeRule::Counter),
        ("MAX", MergeRule::Max),
        ("MIN", MergeRule::Min),
        ("SET", MergeRule::Set),
        ("SIBLINGS", MergeRule::Siblings),
    ];

    /// The word after MERGE.
    pub fn word(self) -> &'static str {
        Self::WORDS.into_iter().find(|(_, rule)| *rule == self).map_or("USING", |(word, _)| word)
    }

    /// The value of a [`Hint::Merge`]. For a function it is its name in stored SQL.
    pub fn hint(self) -> String {
        match self {
            MergeRule::Using(function) => format!("\"{}\"", Callee::Routine(function).name()),
            _ => self.word().to_owned(),
        }
    }

    fn of_hint(text: &str) -> Option<MergeRule> {
        let named = Self::WORDS.into_iter().find(|(word, _)| *word == text).map(|(_, rule)| rule);
        named.or_else(|| Callee::marked(text.trim_matches('"')).map(MergeRule::Using))
    }
}

impl DatabaseDesc {
    /// `None` unless the database may have available tables.
    pub fn copies(&self) -> Option<Copies> {
        let options = self.notes.hints.get(&(Part::Whole, Hint::Available))?;
        Copies::of(&hint_pairs(Some(options))).ok()
    }
}

impl ColumnDesc {
    /// `true` for the hidden column of an available table. A column that is being added is hidden too, so users may not
    /// choose this name.
    pub fn is_stamps(&self) -> bool {
        self.hidden && self.name == ROW_STAMPS
    }
}

impl TableDesc {
    /// The ordinal of [`ROW_STAMPS`].
    pub fn stamps_ordinal(&self) -> Option<usize> {
        self.columns.iter().position(ColumnDesc::is_stamps)
    }

    /// `true` under `LOCALITY AVAILABLE`.
    pub fn is_available(&self) -> bool {
        self.stamps_ordinal().is_some()
    }

    /// The quorums for sessions that set none.
    pub fn quorums(&self) -> Quorums {
        let options = hint_pairs(self.notes.hints.get(&(Part::Whole, Hint::Available)));
        Quorums::default().with(&options).unwrap_or_default()
    }

    /// The rule that a column's definition states.
    pub fn merge_rule(&self, column: ColumnId) -> Option<MergeRule> {
        MergeRule::of_hint(self.notes.hints.get(&(Part::Column(column), Hint::Merge))?)
    }

    /// A column depends on its merge function.
    pub(crate) fn merge_references(&self) -> impl Iterator<Item = Reference> + '_ {
        self.columns.iter().filter_map(|column| {
            let MergeRule::Using(function) = self.merge_rule(column.id)? else { return None };
            let from = (self.id.into(), Part::Column(column.id));
            Some(Reference { from, to: (function, Part::Whole), bond: Bond::Normal })
        })
    }
}

impl CatalogSnapshot {
    /// The available tables of a database.
    pub fn available_tables(&self, database: DatabaseId) -> impl Iterator<Item = &TableRef> {
        self.placed_tables().filter(move |table| {
            table.is_available() && self.schema_by_id(table.schema).is_some_and(|s| s.database == database)
        })
    }
}
