//! The tables that a routine may read or write.
//!
//! A quoted body has no references, so its words stand for all tables, views and routines of those names. The answer
//! may therefore include too many tables.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use crate::RoutineVolatility;
use crate::directory::of_name;
use crate::ids::{ObjectId, TableId};
use crate::object::Object;
use crate::snapshot::CatalogSnapshot;

/// The tables that a routine names, itself or through views and other routines.
#[derive(Default)]
pub struct Reach {
    tables: BTreeSet<TableId>,
    /// A statement is put together at run time, and may name any table.
    is_dynamic: bool,
    /// One of the routines may write to the tables.
    is_volatile: bool,
    /// One of the routines may create an object, or return to the savepoint of an exception handler.
    changes_transaction: bool,
}

impl Reach {
    /// `true` if the routine may name one of these tables.
    pub fn includes_any(&self, mut tables: impl Iterator<Item = TableId>) -> bool {
        self.is_dynamic || tables.any(|table| self.tables.contains(&table))
    }

    /// `true` if the routine neither writes nor returns to a savepoint.
    pub fn only_reads(&self) -> bool {
        !self.is_dynamic && !self.changes_transaction && (!self.is_volatile || self.tables.is_empty())
    }
}

/// Everything in a body that can be an identifier, with or without quotes.
fn names_in(body: &str) -> BTreeSet<String> {
    let words = body.split(|c: char| c.is_ascii() && !c.is_ascii_alphanumeric() && !matches!(c, '_' | '$'));
    words.map(str::to_ascii_lowercase).chain(body.split('"').map(str::to_owned)).collect()
}

impl CatalogSnapshot {
    /// The reach of a routine, which is computed once for each snapshot.
    pub fn reach(&self, routine: ObjectId) -> Arc<Reach> {
        let Ok(reach) =
            self.derived.get_or_make((routine.0, 0), || Ok::<_, Infallible>(self.follow_names(routine)));
        reach
    }

    fn follow_names(&self, routine: ObjectId) -> Reach {
        let (mut reach, mut seen, mut open) = (Reach::default(), BTreeSet::new(), vec![routine]);
        while let Some(id) = open.pop() {
            if !seen.insert(id) {
                continue;
            }
            reach.tables.extend(self.table(TableId(id.0)).map(|table| table.id));
            let Some(object @ (Object::Routine(_) | Object::View(_))) = self.object(id) else { continue };
            let Object::Routine(routine) = object else {
                open.extend(object.references().iter().map(|reference| reference.to.0));
                continue;
            };
            if routine.atomic.is_some() {
                open.extend(object.references().iter().map(|reference| reference.to.0));
            }
            // The functions of libraries run the queries that they are given.
            reach.is_dynamic |= routine.symbol().is_some();
            reach.is_volatile |= routine.volatility == RoutineVolatility::Volatile;
            for name in names_in(&routine.body) {
                reach.changes_transaction |= name == "exception" || name == "create";
                reach.is_dynamic |= name == "execute";
                let entry = of_name(&name);
                reach.tables.extend(self.tables_with(entry).filter(|t| t.name == name).map(|t| t.id));
                open.extend(self.objects_with(entry).filter(|o| o.head().name == name).map(Object::id));
            }
        }
        reach
    }
}
