//! The parsed body of a routine, which is kept with its descriptor.

use std::sync::{Arc, Weak};

use meridian_catalog::{CatalogSnapshot, Language, RoutineDesc};
use meridian_datum::{Result, SqlError};
use meridian_plan::routine::parse_body;
use meridian_plan::routine::syntax::{Block, Kept, Sql};
use parking_lot::Mutex;

/// A body, whose texts hold their plans.
pub(super) struct Body {
    pub(super) code: Code,
    pub(super) casts: Kept,
    /// It may name `TG_OP` or another such variable.
    pub(super) names_trigger: bool,
    /// It names the hidden region column, so NEW and OLD have that field.
    pub(super) names_region: bool,
    /// The catalog of the first plans. These are never evicted, so the body is replaced when the catalog is gone.
    catalog: Weak<CatalogSnapshot>,
}

pub(super) enum Code {
    Sql(Vec<Sql>),
    Block(Block),
}

impl Body {
    pub(super) fn of(desc: &RoutineDesc, catalog: &Arc<CatalogSnapshot>) -> Result<Arc<Body>> {
        let kept =
            desc.memo.get_or_make(|| Body::parse(desc, catalog).map(|body| Arc::new(Mutex::new(body))))?;
        let mut body = kept.lock().clone();
        if body.catalog.strong_count() == 0 {
            body = Body::parse(desc, catalog)?;
            kept.lock().clone_from(&body);
        }
        Ok(body)
    }

    fn parse(desc: &RoutineDesc, catalog: &Arc<CatalogSnapshot>) -> Result<Arc<Body>> {
        let code = match desc.language {
            Language::PlPgSql => Code::Block(parse_body(&desc.body)?),
            Language::Sql => {
                let statements = meridian_plan::parse(&desc.code()).map_err(SqlError::without_position)?;
                Code::Sql(
                    statements
                        .iter()
                        .map(|s| Sql { text: s.text.clone(), line: 0, kept: Kept::default() })
                        .collect(),
                )
            }
        };
        let text = desc.body.to_ascii_lowercase();
        // Unicode escapes can spell any name.
        let names_trigger = text.contains("tg_") || text.contains("u&");
        let names_region = text.contains(meridian_catalog::ROW_REGION);
        Ok(Arc::new(Body {
            code,
            casts: Kept::default(),
            names_trigger,
            names_region,
            catalog: Arc::downgrade(catalog),
        }))
    }
}
