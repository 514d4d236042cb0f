//! Checksums of the definitions of guards. Writes store them, and a turn checks a row again if one has changed.

use meridian_catalog::{CatalogSnapshot, Object, ObjectId, Part, RoleId, Sql, TableDesc};
use meridian_datum::Result;

use super::authors::Author;
use crate::context::Statement;

/// Zero until something is added, and never afterwards.
#[derive(Default)]
struct Sum(u32);

impl Sum {
    fn add_text(&mut self, text: &str) {
        self.add_number(crc32c::crc32c(text.as_bytes()));
    }

    fn add_number(&mut self, number: u32) {
        self.0 = crc32c::crc32c_append(self.0, &number.to_be_bytes()).max(1);
    }

    /// The text has only numbered markers for its tables and columns.
    fn add_sql(&mut self, sql: &Sql) {
        self.add_text(&sql.text);
        for (id, part) in &sql.refs {
            self.add_number(id.0);
            if let Part::Column(column) = part {
                self.add_number(column.0);
            }
        }
    }

    /// Adds the routines and views behind a stored text and the `named` objects. Their ids outlast a replacement.
    fn add_code(&mut self, catalog: &CatalogSnapshot, text: &str, named: impl Iterator<Item = ObjectId>) {
        for id in catalog.definitions_behind(text, named) {
            match catalog.object(id) {
                Some(Object::Routine(routine)) => {
                    match routine.bound_body() {
                        Some(sql) => self.add_sql(sql),
                        None => self.add_text(&routine.body),
                    }
                    self.add_number(u32::from(routine.is_definer));
                }
                Some(Object::View(view)) => {
                    self.add_sql(&view.query);
                    self.add_number(view.check_option.map_or(0, |option| option as u32));
                }
                _ => {}
            }
        }
    }
}

/// The sum of the table's row triggers that fire in such a session; 0 for none.
pub(super) fn triggers_sum(catalog: &CatalogSnapshot, table: &TableDesc, is_replica: bool) -> u32 {
    let mut sum = Sum::default();
    for trigger in table.notes.triggers.iter().filter(|t| t.is_of_rows && t.enabled.holds_for(is_replica)) {
        for number in [trigger.oid, trigger.function.0, trigger.events, trigger.time as u32] {
            sum.add_number(number);
        }
        trigger.columns.iter().for_each(|column| sum.add_number(column.0));
        trigger.arguments.iter().for_each(|argument| sum.add_text(argument));
        let condition = trigger.condition.as_deref().unwrap_or_default();
        sum.add_text(condition);
        sum.add_code(catalog, condition, std::iter::once(trigger.function));
    }
    sum.0
}

/// The sum of the policies and the row triggers that apply to an author; 0 for none.
pub(super) fn guards_sum(stmt: &Statement, table: &TableDesc, author: &Author) -> Result<u32> {
    let mut sum = Sum(triggers_sum(&stmt.catalog, table, author.is_replica));
    let security = &table.notes.security;
    let who = security.enabled.then(|| author.authority(stmt)).transpose()?;
    if let Some(who) = who.filter(|who| who.is_policed_in(table)) {
        sum.add_text("policed");
        let is_member = |role: &RoleId| *role == RoleId::PUBLIC || who.is_member(*role);
        for policy in security.policies.iter().filter(|policy| policy.roles.iter().any(is_member)) {
            sum.add_number(policy.oid);
            for condition in [&policy.using, &policy.check] {
                match condition {
                    Some(sql) => {
                        sum.add_sql(sql);
                        sum.add_code(&stmt.catalog, &sql.text, sql.refs.iter().map(|(id, _)| *id));
                    }
                    None => sum.add_text("-"),
                }
            }
        }
    }
    Ok(sum.0)
}

/// The sum of a view's query and check option; `None` if it was dropped, or is another session's temporary one.
pub(super) fn view_sum(catalog: &CatalogSnapshot, view: u32) -> Option<u32> {
    catalog.object(ObjectId(view))?;
    let mut sum = Sum::default();
    sum.add_code(catalog, "", std::iter::once(ObjectId(view)));
    Some(sum.0)
}
