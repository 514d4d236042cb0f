//! The services that a statement lends to built-in functions: its limits, and the names of objects.

use std::sync::Arc;

use meridian_catalog::CatalogSnapshot;
use meridian_datum::plain::text_search::{DEFAULT_CONFIG, SearchKind, Step};
use meridian_datum::{Budget, DataType, ObjectNames, Result};
use meridian_introspection::{parse_reg, reg_text};

use crate::context::Environment;
use crate::memory::Limits;
use crate::session_view::SessionView;

/// One allocation serves both, because each statement makes it.
struct Lent {
    limits: Limits,
    names: CatalogNames,
}

/// The names of objects, as a session sees them in a catalog.
pub struct CatalogNames {
    pub catalog: Arc<CatalogSnapshot>,
    pub session: Arc<dyn SessionView>,
}

impl std::fmt::Debug for CatalogNames {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CatalogNames")
    }
}

impl std::fmt::Debug for Lent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.limits.fmt(f)
    }
}

impl Environment {
    /// Gives the evaluation context these services, unless it has those of an enclosing statement.
    pub(crate) fn lend(&mut self) {
        if self.eval.budget.is_none() {
            let limits = Limits { memory: self.memory.clone(), cancel: self.cancel.clone() };
            let lent = Arc::new(Lent {
                limits,
                names: CatalogNames { catalog: self.catalog.clone(), session: self.session.clone() },
            });
            self.eval.budget = Some(lent.clone());
            self.eval.names = Some(lent);
        }
    }
}

impl Budget for Lent {
    fn allow(&self, bytes: usize) -> Result<()> {
        self.limits.allow(bytes)
    }

    fn limit(&self) -> usize {
        self.limits.limit()
    }
}

impl ObjectNames for Lent {
    fn name(&self, oid: u32, ty: &DataType) -> String {
        self.names.name(oid, ty)
    }

    fn oid(&self, name: &str, ty: &DataType) -> Result<u32> {
        self.names.oid(name, ty)
    }

    fn default_search_config(&self) -> Result<(u32, Vec<Step>)> {
        self.names.default_search_config()
    }
}

impl ObjectNames for CatalogNames {
    fn name(&self, oid: u32, ty: &DataType) -> String {
        reg_text(oid, ty, &self.catalog, &*self.session)
    }

    fn oid(&self, name: &str, ty: &DataType) -> Result<u32> {
        let session = &*self.session;
        parse_reg(
            &self.catalog,
            session.database(),
            &meridian_introspection::open_path(&self.catalog, session),
            (&session.user(), session.is_unlisted()),
            name,
            ty,
        )
    }

    fn default_search_config(&self) -> Result<(u32, Vec<Step>)> {
        let kind = SearchKind::Configuration;
        let oid = self.oid(&self.session.setting(DEFAULT_CONFIG).unwrap_or_default(), &kind.data_type())?;
        Ok((oid, self.catalog.search_steps(kind, oid).unwrap_or_default()))
    }
}
