//! Functions and values that PostgreSQL 15 and the release before lack.

use meridian_datum::func::{before_version_6, is_newer_than_15};
use meridian_datum::xml::is_xml_function;
use meridian_datum::{DataType, Datum, FunctionDef, Result, SqlError};
use meridian_types::Gate;

use super::extension::is_citext;
use super::{At, Binder, Resolver};
use crate::expr::Expr;

impl Resolver<'_> {
    /// `true` if older nodes may get an expression, in a definition or in a part of the plan.
    pub(in crate::bind) fn has_older_nodes(&self) -> bool {
        !self.ctx.snapshot.has(Gate::Sql4) && self.stored.is_none() && !self.ctx.database.is_empty()
    }

    /// `true` if a user's function comes before the built-in one, because the session's version has no such function.
    /// Stored SQL names users' functions by id, so a plain name there means the built-in one.
    pub(super) fn gives_way(&self, name: &str, args: &[DataType]) -> bool {
        let is_newer = || is_newer_than_15(name, args) && !self.ctx.postgres_version().is_18();
        self.stored.is_none() && (is_newer() || super::key_word_calls::is_only_syntax(name))
    }
}

impl Binder<'_> {
    /// Refuses a feature that older nodes lack.
    pub(in crate::bind) fn check_upgraded(&self, what: &str) -> Result<()> {
        if self.resolver.has_older_nodes() { Err(during_upgrade(what)) } else { Ok(()) }
    }

    /// Like [`Self::check_upgraded`], for syntax that other nodes see only if the statement is stored.
    pub(super) fn check_stored_syntax(&self, what: &str) -> Result<()> {
        if self.only_defines { self.check_upgraded(what) } else { Ok(()) }
    }

    /// A function, or its earlier form while some nodes may still compute that.
    pub(super) fn as_all_nodes_have(&self, function: &'static FunctionDef) -> &'static FunctionDef {
        if self.ctx.snapshot.has(Gate::Sql6) {
            function
        } else {
            before_version_6(function).unwrap_or(function)
        }
    }

    /// The input of a cast. Nodes of version 5 cast an `inet` to `varchar`, `char` and `citext` without a full mask.
    pub(super) fn as_all_nodes_cast(&mut self, value: Expr, to: &DataType) -> Result<Expr> {
        let is_earlier = !self.ctx.snapshot.has(Gate::Sql6)
            && (matches!(to, DataType::Varchar(_) | DataType::Char(_)) || is_citext(to));
        if is_earlier { self.shown_if_inet(value) } else { Ok(value) }
    }

    /// Refuses to store a call that nodes of version 5 could not bind.
    pub(super) fn check_stored_call(&self, what: &str, at: u32) -> Result<()> {
        let is_new = self.resolver.stored.is_none() && !self.ctx.database.is_empty();
        if (self.only_defines || self.findings.is_some()) && is_new && !self.ctx.snapshot.has(Gate::Sql6) {
            return Err(until(Gate::Sql6, what).at(at));
        }
        Ok(())
    }

    /// Refuses to store a volatile key that must match another expression. Nodes of version 5 tell the two apart.
    pub(super) fn check_repeated_key(&self, key: &Expr, at: u32) -> Result<()> {
        if key.may_copy() {
            return Ok(());
        }
        self.check_stored_call("a repeated volatile expression in GROUP BY, ORDER BY or DISTINCT ON", at)
    }

    /// Refuses a function that older nodes lack.
    pub(super) fn check_newer_function(&self, name: &str, args: &[DataType]) -> Result<()> {
        match self.resolver.has_older_nodes() && (is_newer_than_15(name, args) || is_xml_function(name)) {
            true => Err(during_upgrade(&format!("function {name}"))),
            false => Ok(()),
        }
    }

    /// Refuses a cast that older nodes lack, and a literal that they would misread.
    pub(super) fn check_newer_cast(&self, value: &Expr, to: &DataType) -> Result<()> {
        if !self.resolver.has_older_nodes() {
            return Ok(());
        }
        let from = value.ty();
        if to.is_newer_vector() {
            return Err(during_upgrade(&format!("type {to}")));
        }
        if from.is_integer() && *to == DataType::Bytea || from == DataType::Bytea && to.is_integer() {
            return Err(during_upgrade("a cast between an integer and bytea"));
        }
        match value {
            Expr::Const(Datum::Text(text), _)
                if to.same_type(&DataType::Interval) && text.to_ascii_lowercase().contains("infinity") =>
            {
                Err(during_upgrade("an infinite interval"))
            }
            _ => Ok(()),
        }
    }
}

/// 0A000 for a feature that waits for [`Gate::Sql4`].
pub fn during_upgrade(what: &str) -> SqlError {
    until(Gate::Sql4, what)
}

/// 0A000 for a feature that waits for a gate.
pub fn until(gate: Gate, what: &str) -> SqlError {
    let hint = format!("Upgrade all nodes, then run SET CLUSTER SETTING version = {}.", gate.version());
    SqlError::unsupported(format!("{what} during an upgrade")).with_hint(hint)
}
