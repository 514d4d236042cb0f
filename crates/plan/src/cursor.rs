//! The parts of a plan that concern `WHERE CURRENT OF` (docs/decisions/0167).

use std::collections::BTreeSet;

use meridian_catalog::{CatalogSnapshot, TableDesc, TableId, TableRef};
use meridian_datum::Datum;

use crate::expr::Expr;

/// How a statement names rows for cursors, or by them.
#[derive(Clone, Debug, Default)]
pub struct CursorPlan {
    /// For the query of a cursor, the keys behind its own columns.
    pub keys: Option<CursorKeys>,
    /// The clauses of the statement's writes.
    pub current_of: Vec<CurrentOf>,
    pub policy_inputs: PolicyInputs,
}

/// What the policies of a statement ask of the session. A cursor may not have the same answers at each fetch.
#[derive(Clone, Debug, Default)]
pub struct PolicyInputs {
    /// They ask for the current role.
    pub role: bool,
    /// The settings that they read by a constant name, in lower case.
    pub settings: BTreeSet<String>,
}

/// The keys that the query of a cursor gives.
#[derive(Clone, Debug)]
pub struct CursorKeys {
    pub layout: KeyLayout,
    /// The query locks the rows, so no other transaction can take their keys.
    pub are_locked: bool,
}

/// One `WHERE CURRENT OF`.
#[derive(Clone, Debug)]
pub struct CurrentOf {
    /// The name as it is written.
    pub cursor: String,
    /// The routine's variable of that name, which holds the cursor's own.
    pub variable: Option<Expr>,
    /// The values that the write's condition compares.
    pub layout: KeyLayout,
    /// The write also goes to the table's partitions or heirs.
    pub goes_below: bool,
}

/// The values that tell apart the rows of a table and of the tables below it, which are its *members*.
#[derive(Clone, Debug)]
pub struct KeyLayout {
    pub table: TableRef,
    /// Each is the ordinal of a column, or one of the two places behind the columns: `tableoid` and the row id.
    pub(crate) places: Vec<usize>,
}

impl KeyLayout {
    /// The member that has the row with these values, and the row's primary key there.
    pub fn row<'c>(
        &self,
        catalog: &'c CatalogSnapshot,
        values: &[Datum],
    ) -> Option<(&'c TableRef, Vec<Datum>)> {
        let member = match self.places.iter().position(|place| *place == self.table.columns.len()) {
            Some(at) => TableId(values[at].expect_int()? as u32),
            None => self.table.id,
        };
        let member = catalog.table(member)?;
        let value = |ordinal| {
            let at = self.places.iter().rposition(|place| self.holds(*place, member, ordinal))?;
            Some(values[at].clone())
        };
        Some((member, member.key_ordinals().into_iter().map(value).collect::<Option<_>>()?))
    }

    /// The inverse of [`Self::row`]. The keys of other members are NULL.
    pub fn values(&self, member: &TableDesc, key: &[Datum]) -> Vec<Datum> {
        let ordinals = member.key_ordinals();
        let value = |place: &usize| {
            if *place == self.table.columns.len() {
                return Datum::Int(member.id.oid().into());
            }
            let at = ordinals.iter().position(|ordinal| self.holds(*place, member, *ordinal));
            at.map_or(Datum::Null, |at| key[at].clone())
        };
        self.places.iter().map(value).collect()
    }

    fn holds(&self, place: usize, member: &TableDesc, ordinal: usize) -> bool {
        (member.id == self.table.id && place == ordinal)
            || place_of(&self.table, member, ordinal) == Some(place)
    }
}

/// The place in the table's rows of a key column of one of its members.
pub(crate) fn place_of(table: &TableDesc, member: &TableDesc, ordinal: usize) -> Option<usize> {
    if member.has_row_id() && member.key_ordinals()[0] == ordinal {
        return Some(table.columns.len() + 1);
    }
    let own = &member.columns[ordinal];
    table.columns.iter().position(|c| c.name == own.name && c.ty == own.ty && !c.hidden)
}
