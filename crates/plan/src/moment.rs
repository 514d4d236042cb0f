//! Parts of a statement that read another time than the statement itself.
//!
//! A subquery with `AS OF SYSTEM TIME` reads the past within a statement of the present. A policy reads the present
//! within a statement of the past. Each is planned by itself on the catalog of its time, and the statement reads its
//! rows like those of a function in FROM.

use std::fmt;
use std::sync::Arc;

use meridian_catalog::CatalogSnapshot;
use meridian_types::Timestamp;

use crate::parse::Opaque;
use crate::planned::PlannedStatement;

/// A time to read, with its catalog. Only clones are equal, because `'-10s'` is another time at each execution.
#[derive(Clone)]
pub struct Moment(Opaque<(Option<Timestamp>, Arc<CatalogSnapshot>)>);

impl Moment {
    /// A past timestamp. `catalog` is the version of that time, under the rights of the present.
    pub fn past(at: Timestamp, catalog: Arc<CatalogSnapshot>) -> Self {
        assert!(catalog.present().is_some(), "the past is read under the rights of the present");
        Moment(Opaque::new((Some(at), catalog)))
    }

    pub(crate) fn present(catalog: Arc<CatalogSnapshot>) -> Self {
        Moment(Opaque::new((None, catalog)))
    }

    /// `None` for the present.
    pub fn timestamp(&self) -> Option<Timestamp> {
        let (at, _) = &*self.0;
        *at
    }

    /// The catalog to plan and run on.
    pub fn catalog(&self) -> &Arc<CatalogSnapshot> {
        let (_, catalog) = &*self.0;
        catalog
    }
}

impl PartialEq for Moment {
    fn eq(&self, other: &Moment) -> bool {
        std::ptr::eq(&*self.0, &*other.0)
    }
}

impl Eq for Moment {}

impl fmt::Debug for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Moment").field(&self.timestamp()).finish()
    }
}

/// A read-only query on its own snapshot.
#[derive(Clone, Debug)]
pub struct MomentQuery {
    /// The time that it reads.
    pub moment: Moment,
    /// Its parameters are so many of the enclosing statement's, followed by the arguments of the call.
    pub shared_params: usize,
    pub(crate) planned: Opaque<Arc<PlannedStatement>>,
}

impl MomentQuery {
    /// The query's plan, which is an operator tree.
    pub fn planned(&self) -> &Arc<PlannedStatement> {
        &self.planned
    }

    pub(crate) fn plan(&self) -> &crate::Plan {
        match &self.planned.plan {
            crate::StatementPlan::Query(plan) => plan,
            _ => unreachable!("the binder makes an operator tree"),
        }
    }
}
