//! `pg_logical_slot_peek_binary_changes` and its siblings.

use std::sync::Arc;

use meridian_datum::{CastContext, DataType, Result};

use super::Binder;
use super::table_function::Rows;
use crate::expr::Expr;
use crate::physical::SetFunction;

pub(super) fn is_named(name: &str) -> bool {
    let rest = name.strip_prefix("pg_logical_slot_");
    matches!(rest, Some("peek_changes" | "get_changes" | "peek_binary_changes" | "get_binary_changes"))
}

impl Binder<'_> {
    /// Binds a call with a slot, a place, a count and the plugin's options. The options become one array.
    pub(super) fn slot_changes(&mut self, name: &str, args: Vec<(Expr, u32)>) -> Result<Rows> {
        let is_binary = name.ends_with("_binary_changes");
        let columns = SetFunction::change_columns(is_binary);
        let (fixed, list) =
            ([DataType::Name, columns[0].1.clone(), DataType::Int4], DataType::array(DataType::Text));
        let has_array = matches!(args.as_slice(), [_, _, _, (options, _)] if options.ty().is_array());
        let option = if has_array { &list } else { &DataType::Text };
        let mut bound = Vec::with_capacity(args.len());
        for (place, (arg, position)) in args.into_iter().enumerate() {
            bound.push(self.coerce(
                arg,
                fixed.get(place).unwrap_or(option),
                CastContext::Implicit,
                position,
            )?);
        }
        if !has_array {
            let elements = bound.split_off(fixed.len());
            bound.push(Expr::Array { elements, ty: list });
        }
        self.effects.has_effects = true;
        let outputs = columns.map(|(name, ty)| (Arc::<str>::from(name), ty)).to_vec();
        Ok((SetFunction::SlotChanges { consumes: name.contains("_get_"), is_binary }, bound, outputs))
    }
}
