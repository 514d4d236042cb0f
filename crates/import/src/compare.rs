//! Digests of tables, large objects and sequences, which are equal on both sides if the contents are.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::Result;
use crate::server::Server;
use crate::sql::{LABEL, user_relations};
use crate::tables::{Name, Table};

/// Large objects are hashed in pieces of this size.
const PIECE_BYTES: u32 = 1 << 20;

/// A count, and the sum of the first 64 bits of each row's hash. The sum does not depend on the order of the rows, and
/// a doubled row does not cancel itself.
#[derive(PartialEq, Eq)]
pub(crate) struct Digest {
    pub(crate) count: u64,
    sum: String,
}

/// A table of the source. `versions` also changes with a write that leaves equal values.
#[derive(PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) digest: Digest,
    versions: String,
}

fn sum_of(columns: &str) -> String {
    format!("sum(('x' || left(md5(convert_to(ROW({columns})::text, 'UTF8')), 16))::bit(64)::bigint)")
}

impl Digest {
    fn new(count: &str, sum: String) -> Digest {
        Digest { count: count.parse().expect("a count is a number"), sum }
    }

    /// Describes how the target's digest differs from this one.
    pub(crate) fn difference(&self, target: &Digest) -> Option<String> {
        if self.count != target.count {
            return Some(format!("the source has {}, and the target {}", self.count, target.count));
        }
        (self != target).then(|| format!("both sides have {}, with other contents", self.count))
    }
}

/// Reads a table of the target, by the columns that it has in the source.
pub(crate) async fn of_copy(target: &mut Server, name: &Name, table: &Table) -> Result<Digest> {
    let sql = format!("SELECT count(*), {} FROM ONLY {}", sum_of(&table.all_columns()), name.sql());
    let [count, sum] = target.row::<2>(&sql).await?;
    Ok(Digest::new(&count, sum))
}

pub(crate) async fn of_original(source: &mut Server, name: &Name, table: &Table) -> Result<Seen> {
    let rows = sum_of(&table.all_columns());
    let sql = format!("SELECT count(*), {rows}, sum(xmin::text::bigint) FROM ONLY {}", name.sql());
    let [count, sum, versions] = source.row::<3>(&sql).await?;
    Ok(Seen { digest: Digest::new(&count, sum), versions })
}

pub(crate) async fn of_large_objects(server: &mut Server) -> Result<Digest> {
    let sql = format!(
        "WITH RECURSIVE pieces (id, at, size, digest) AS (
             SELECT oid, -{PIECE_BYTES}::bigint, {PIECE_BYTES}, '' FROM pg_largeobject_metadata
             UNION ALL SELECT id, at + size, length(piece), md5(piece)
             FROM pieces, lo_get(id, at + size, {PIECE_BYTES}) AS piece WHERE size = {PIECE_BYTES})
         SELECT count(DISTINCT id), {} FROM pieces",
        sum_of("id, at, digest")
    );
    let [count, sum] = server.row::<2>(&sql).await?;
    Ok(Digest::new(&count, sum))
}

/// Names a column that only one side's table has.
pub(crate) fn odd_column(original: &Table, copy: &Table) -> Option<String> {
    let names =
        |table: &Table| table.columns.iter().map(|column| column.name.clone()).collect::<BTreeSet<_>>();
    let (original, copy) = (names(original), names(copy));
    let odd = original.symmetric_difference(&copy).next()?;
    let side = if original.contains(odd) { "source" } else { "target" };
    Some(format!("only the {side} has the column {odd}"))
}

pub(crate) struct Sequence {
    pub(crate) label: String,
    /// The last two arguments of `setval`.
    pub(crate) state: String,
}

pub(crate) type Sequences = BTreeMap<Name, Sequence>;

pub(crate) async fn sequences(server: &mut Server) -> Result<Sequences> {
    let sql = format!("SELECT n.nspname, o.relname, {LABEL} FROM {} AND o.relkind = 'S'", user_relations());
    let mut sequences = Sequences::new();
    for [schema, name, label] in server.rows::<3>(&sql).await? {
        let name = Name::new(schema, name);
        let state =
            server.value(&format!("SELECT last_value || ', ' || is_called FROM {}", name.sql())).await?;
        sequences.insert(name, Sequence { label, state });
    }
    Ok(sequences)
}

/// The labels of the sequences that `other` lacks, or has in another state.
pub(crate) fn odd_sequences(sequences: &Sequences, other: &Sequences) -> Vec<String> {
    let is_odd = |name: &Name, state: &str| other.get(name).is_none_or(|other| other.state != state);
    sequences
        .iter()
        .filter(|(name, own)| is_odd(name, &own.state))
        .map(|(_, own)| own.label.clone())
        .collect()
}
