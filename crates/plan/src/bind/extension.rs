//! Decides whether the types, functions and operators of an extension are visible.

use crate::expr::Expr;
use meridian_catalog::{EXTENSIONS, Extension, extension_of_type};
use meridian_datum::func::{SetDef, all_set_functions, extension_of_function};
use meridian_datum::{CastContext, DataType, FunctionDef, ResolvedFunction, Result, SqlError, SqlState};

use super::operator::{built_in, shown};
use super::{Binder, Resolver};

impl Resolver<'_> {
    /// Whether the session's database has a built-in type: those of extensions have to be made, in the schema that is named or in
    /// one of the search path.
    pub(super) fn has_type(&self, ty: &DataType, schema: Option<&str>) -> bool {
        let Some(extension) = extension_of_type(ty).filter(|_| !self.is_fixed()) else { return true };
        let snapshot = self.ctx.snapshot;
        let made = snapshot.extension_schema(self.ctx.database, extension);
        let Some(own) = made.and_then(|id| snapshot.schema_by_id(id)) else { return false };
        schema.map_or_else(|| self.search_path().contains(&own.name), |schema| own.name == schema)
    }

    /// Whether a text is bound that means the same in every session. What it names was there when it was stored.
    fn is_fixed(&self) -> bool {
        self.ctx.database.is_empty()
    }

    pub(super) fn has_extension(&self, extension: &Extension) -> bool {
        self.is_fixed()
            || extension.oid.is_some()
            || self.ctx.snapshot.extension_schema(self.ctx.database, extension).is_some()
    }

    /// Whether a name of a function is that of an extension that was not made. Users may give it to their own.
    pub(super) fn is_free_name(&self, name: &str) -> bool {
        let of_function = extension_of_function(name);
        let extension =
            extension_of_rows(name).or_else(|| EXTENSIONS.iter().find(|e| Some(e.name) == of_function));
        extension.is_some_and(|e| !self.has_extension(e))
    }
}

impl Binder<'_> {
    /// Whether the session's database has a function or an operator. Stored expressions keep what they were made with.
    pub(super) fn has_function(&self, def: &FunctionDef) -> bool {
        let is_its = |e: &&Extension| e.name == def.extension;
        def.extension.is_empty()
            || self.resolver.stored.is_some()
            || EXTENSIONS.iter().find(is_its).is_some_and(|e| self.resolver.has_extension(e))
    }

    /// `set_limit` of `pg_trgm`, which changes a setting.
    pub(super) fn set_limit(&mut self, mut args: Vec<Expr>, at: u32) -> Result<Expr> {
        let limit = self.coerce(args.swap_remove(0), &DataType::Float4, CastContext::Implicit, at)?;
        let value = self.coerce(limit.clone(), &DataType::Text, CastContext::Explicit, at)?;
        let name = Expr::Const("pg_trgm.similarity_threshold".into(), DataType::Text);
        let set = self.call_named("set_config", vec![name, value, Expr::bool(false)], at)?;
        let set = self.coerce(set, &DataType::Float4, CastContext::Explicit, at)?;
        // The function is strict, whereas `set_config` takes NULL for RESET.
        let is_given = Expr::IsNull { input: Box::new(limit), negated: true };
        let otherwise = Box::new(Expr::null(DataType::Float4));
        Ok(Expr::Case { branches: vec![(is_given, set)], otherwise, ty: DataType::Float4 })
    }

    /// Refuses an operator that does not lie in the schema that is named: those of extensions lie where these were made.
    pub(super) fn check_operator_schema(
        &self,
        schema: &str,
        symbol: &str,
        operands: &[DataType],
    ) -> Result<()> {
        let extension = match extension_filling(symbol) {
            None => {
                let found = built_in(symbol, operands)?;
                // In PostgreSQL, intarray has operators of its own for what all arrays can do, and dumps name them.
                let is_of_integers = matches!(symbol, "&&" | "@>" | "<@")
                    && found.arg_types[0].element() == Some(DataType::Int4);
                let intarray = || EXTENSIONS.iter().find(|e| is_of_integers && e.name == "intarray");
                extension_of_operator(&found).or_else(intarray)
            }
            known => known,
        };
        let snapshot = self.ctx.snapshot;
        let made = extension.and_then(|e| snapshot.extension_schema(self.ctx.database, e));
        if made.and_then(|id| snapshot.schema_by_id(id)).is_some_and(|own| own.name == schema) {
            return Ok(());
        }
        let message = format!("operator does not exist: {}", shown(&format!("{schema}.{symbol}"), operands));
        Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message).with_hint(
            "No operator matches the given name and argument types. You might need to add explicit type casts.",
        ))
    }
}

fn extension_of_operator(operator: &ResolvedFunction) -> Option<&'static Extension> {
    let by_name = EXTENSIONS.iter().find(|e| e.name == operator.def.extension);
    // Operators on arrays of an extension's type are built in.
    let is_on_arrays = operator.arg_types.iter().any(|ty| ty.is_array() && ty.extension().is_some());
    by_name.or_else(|| operator.arg_types.iter().find_map(extension_of_type).filter(|_| !is_on_arrays))
}

/// The extension of a function or an operator that fills a row. The binder spells those out, so they have no definition.
pub(super) fn extension_filling(name: &str) -> Option<&'static Extension> {
    EXTENSIONS.iter().find(|e| matches!(name, "populate_record" | "#=") && e.name == "hstore")
}

/// The symbol of a built-in operator in stored SQL.
pub(super) fn stored_operator(symbol: &str, operands: &[DataType]) -> String {
    let extension =
        extension_filling(symbol).or_else(|| extension_of_operator(&built_in(symbol, operands).ok()?));
    extension.map_or_else(|| symbol.to_owned(), |extension| extension.marked(symbol))
}

/// `true` for `citext` and its domains.
pub(super) fn is_citext(ty: &DataType) -> bool {
    let base = ty.base();
    !base.is_array() && extension_of_type(&base).is_some_and(|e| e.name == "citext")
}

/// `true` for the names of PostgreSQL's own functions that `citext` overloads. Dumps call those in its schema.
pub(super) fn is_overloaded_by_citext(name: &str) -> bool {
    matches!(name, "max" | "min" | "replace" | "split_part" | "strpos" | "translate")
        || matches!(
            name.strip_prefix("regexp_"),
            Some("match" | "matches" | "replace" | "split_to_array" | "split_to_table")
        )
}

/// The name of such an overload in stored SQL, if it is the one that takes this type first.
pub(super) fn stored_overload(name: &str, first: &DataType) -> Option<String> {
    let extension = extension_of_type(&first.base()).filter(|e| e.name == "citext")?;
    (is_overloaded_by_citext(name) && !first.base().is_array()).then(|| extension.marked(name))
}

/// The extension that a set-returning function comes from.
pub(super) fn extension_of_rows(name: &str) -> Option<&'static Extension> {
    let of_type = |def: &SetDef| def.args.iter().find_map(|ty| extension_of_type(&ty.data_type()?));
    let mut sets = all_set_functions().filter(|def| def.name == name).map(of_type);
    sets.next().flatten().filter(|_| sets.all(|e| e.is_some()))
}
