//! The constraints that new oids put in doubt.
//!
//! Constants of `regclass` and similar types always get the new oids. Values of those types get them only in a whole
//! database, and values of type `oid` never do.

use meridian_datum::DataType;

use super::choose::{Choice, Chooser};
use super::collations::may_name;
use super::values::{has_names, lists_follow, places_rows};
use crate::descriptor::TableDesc;
use crate::ids::{ColumnId, FIRST_USER_OID, ObjectId, TableId};
use crate::role::RoleId;
use crate::stored_oids;

fn has_numbers(ty: &DataType) -> bool {
    match ty.base() {
        DataType::Array(element) => has_numbers(&element),
        ty => matches!(ty, DataType::Oid) || ty.fields().iter().any(|field| has_numbers(&field.ty)),
    }
}

/// For each of these columns, `true` if its values name objects.
fn naming(table: &TableDesc, columns: &[ColumnId]) -> Vec<bool> {
    let names = |id: &ColumnId| table.columns.iter().any(|c| c.id == *id && has_names(&c.ty));
    columns.iter().map(names).collect()
}

impl Chooser<'_> {
    /// Marks the checks and foreign keys as not valid that compare an oid which changes with one that stays.
    pub(super) fn doubt_oids(&mut self, is_whole_database: bool) {
        let (old, now, is_own) = (self.old, self.now, self.is_own);
        let Choice { made, there, unproven, notices, .. } = &mut self.choice;
        let moves = |id: ObjectId| id.0 >= FIRST_USER_OID && there.get(&id.0) != Some(&id.0);
        let may_move = |role: RoleId| !is_own || now.roles().get(role).is_none();
        let changes =
            |expr: &str| stored_oids::objects(expr).any(moves) || stored_oids::roles(expr).any(may_move);
        let mut doubt = |oid: u32, kind: &str, name: &str, table: &str| {
            unproven.push(oid);
            notices.push(format!(
                "{kind} \"{name}\" of table \"{table}\" is not valid yet: an object that it names has another oid"
            ));
        };
        for table in made.iter().filter_map(|id| old.table(TableId(*id))) {
            let reads = |expr: &str, has: fn(&DataType) -> bool| {
                table.columns.iter().any(|column| has(&column.ty) && may_name(expr, column))
            };
            let has_oids = table.columns.iter().any(|c| has_numbers(&c.ty) || has_names(&c.ty));
            let may_fail = |expr: &str| match is_whole_database {
                true => reads(expr, has_numbers) && (changes(expr) || reads(expr, has_names)),
                false => has_oids && changes(expr),
            };
            for check in table.checks.iter().filter(|c| c.validated && may_fail(&c.expr)) {
                doubt(check.oid, "check", &check.name, &table.name);
            }
            for key in table.foreign_keys.iter().filter(|key| is_whole_database && key.validated) {
                if let Some(parent) = old.table(key.parent)
                    && naming(table, &key.columns) != naming(parent, &key.referenced)
                {
                    doubt(key.oid, "foreign key", &key.name, &table.name);
                }
            }
        }
        for table in made.iter().filter_map(|id| old.table(TableId(*id))).filter(|_| is_whole_database) {
            let naming = table.columns.iter().filter(|c| has_names(&c.ty));
            for column in naming.filter(|c| places_rows(table, &c.name, lists_follow(now))) {
                notices.push(format!(
                    "column \"{}\" of table \"{}\" keeps the oids of the backup, which may name other objects: they decide its partitions",
                    column.name, table.name
                ));
            }
        }
    }
}
