//! Names in logged values of `regclass` and its kin. A subscriber reads them without a search path.

use std::sync::Arc;

use meridian_catalog::CatalogSnapshot;
use meridian_datum::plain::text_search::Step;
use meridian_datum::{DataType, ObjectNames, PostgresVersion, Result, SqlError};
use meridian_introspection::{Speller, reg_text};

use crate::context::Statement;

/// Writes each name with its schema, and reads none.
pub(super) struct QualifiedNames {
    catalog: Arc<CatalogSnapshot>,
    database: String,
    version: PostgresVersion,
}

impl QualifiedNames {
    pub(super) fn of(stmt: &Statement) -> Self {
        QualifiedNames {
            catalog: stmt.catalog.clone(),
            database: stmt.session.database().to_owned(),
            version: stmt.eval.postgres_version(),
        }
    }
}

impl std::fmt::Debug for QualifiedNames {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("QualifiedNames")
    }
}

impl ObjectNames for QualifiedNames {
    fn name(&self, oid: u32, ty: &DataType) -> String {
        let speller = Speller {
            snapshot: &self.catalog,
            database: &self.database,
            path: "pg_catalog",
            version: self.version,
        };
        reg_text(oid, ty, &self.catalog, &speller)
    }

    fn oid(&self, _: &str, _: &DataType) -> Result<u32> {
        Err(SqlError::internal("the change log looks up no name"))
    }

    fn default_search_config(&self) -> Result<(u32, Vec<Step>)> {
        Err(SqlError::internal("the change log searches no text"))
    }
}
