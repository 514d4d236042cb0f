//! Bound expressions as SQL text, in the words of PostgreSQL's `pg_get_expr`.
//!
//! Constraints and indexes keep the text of their expressions, and dumps, ORMs and migration tools compare it with what
//! PostgreSQL prints. The binder keeps the expression as it was written for this ([`Binder::verbatim`]): constants are not
//! folded, AND is not flattened.

use meridian_catalog::{
    Callee, CatalogSnapshot, FUNCTION_MARK, Mode, extension_of, quote_ident, stored_constant,
};
use meridian_datum::{DataType, Datum, EvalContext, TimeZone, to_text};
use meridian_introspection::CatalogFunction;

use super::extension::{extension_of_rows, stored_operator};
use crate::expr::Expr;
use crate::logical::ColId;

/// The name of the column that a domain's conditions are about: a word, and no name.
pub(super) const VALUE: &str = "\0VALUE";

/// A column that an expression may read.
#[derive(Clone, Debug)]
pub(super) struct Named {
    pub(super) col: ColId,
    pub(super) name: String,
    /// As it was declared: what takes a value of a domain casts it to the type beneath.
    pub(super) ty: DataType,
}

/// The text of an expression over these columns. `None` where it has no text of this form.
pub(super) fn deparse(e: &Expr, columns: &[Named], snapshot: &CatalogSnapshot) -> Option<String> {
    let mut out = String::new();
    Writer { snapshot, columns, out: &mut out }.write(e)?;
    Some(out)
}

/// A function's name in stored SQL. Those of extensions have a schema that may get another name.
pub(super) fn function_name(name: &str) -> String {
    if let Some(extension) = extension_of_rows(name) {
        return extension.marked(name);
    }
    if extension_of(name).is_some() { format!("\"{FUNCTION_MARK}{name}\"") } else { quote_ident(name) }
}

/// The text of a constant.
pub(super) fn constant(value: &Datum, ty: &DataType, snapshot: &CatalogSnapshot) -> String {
    let mut out = String::new();
    Writer { snapshot, columns: &[], out: &mut out }.constant(value, ty);
    out
}

struct Writer<'a> {
    snapshot: &'a CatalogSnapshot,
    columns: &'a [Named],
    out: &'a mut String,
}

impl Writer<'_> {
    fn text(&mut self, text: &str) {
        self.out.push_str(text);
    }

    fn list(&mut self, items: &[Expr], separator: &str) -> Option<()> {
        for (i, item) in items.iter().enumerate() {
            if i > 0 {
                self.text(separator);
            }
            self.write(item)?;
        }
        Some(())
    }

    fn call(&mut self, name: &str, args: &[Expr]) -> Option<()> {
        self.text(name);
        self.text("(");
        for (i, arg) in args.iter().enumerate() {
            self.text(if i > 0 { ", " } else { "" });
            self.argument(arg)?;
        }
        self.text(")");
        Some(())
    }

    /// What a function or an operator takes.
    fn argument(&mut self, e: &Expr) -> Option<()> {
        if let Expr::Call { function, args } = e
            && super::constructs::holds_text(function)
            && args.last()?.as_const()?.as_str() == Some(super::constructs::IS_DOCUMENT)
        {
            self.text("(");
            self.write(e)?;
            self.text(")");
            return Some(());
        }
        let declared = match e {
            Expr::Column { index, .. } => self.columns.iter().find(|c| c.col == *index).map(|c| &c.ty),
            Expr::Domain { rules, .. } => Some(&rules.ty),
            _ => None,
        };
        let Some(domain) = declared.filter(|ty| ty.is_domain()) else { return self.write(e) };
        let beneath = domain.of_values().without_modifier().stored_name();
        self.text("(");
        self.write(e)?;
        self.out.extend([")::", &beneath]);
        Some(())
    }

    /// `(left operator right)`
    fn infix(&mut self, left: &Expr, operator: &str, right: &Expr) -> Option<()> {
        self.text("(");
        self.argument(left)?;
        self.out.extend([" ", operator, " "]);
        self.argument(right)?;
        self.text(")");
        Some(())
    }

    /// `(operand words)`
    fn postfix(&mut self, operand: &Expr, words: &str) -> Option<()> {
        self.text("(");
        self.write(operand)?;
        self.out.extend([" ", words, ")"]);
        Some(())
    }

    fn write(&mut self, e: &Expr) -> Option<()> {
        if let Some((text, oid, is_explicit)) = crate::collated::as_label(e) {
            let clause = format!("COLLATE {}", quote_ident(&meridian_catalog::collation::stored_name(oid)));
            return if is_explicit { self.postfix(text, &clause) } else { self.write(text) };
        }
        match e {
            Expr::Const(value, ty) => self.constant(value, ty),
            Expr::Column { index, .. } => {
                let column = self.columns.iter().find(|c| c.col == *index)?;
                match column.name.strip_prefix('\0') {
                    Some(word) => self.text(word),
                    None => self.text(&quote_ident(&column.name)),
                }
            }
            Expr::Call { function, args }
                if function.def.name == meridian_datum::plain::RANGE_CONSTRUCTOR =>
            {
                return self.call(&function.result_type.stored_name(), args.split_last()?.1);
            }
            Expr::Call { function, args } if super::constructs::holds_text(function) => {
                for pair in args.chunks(2) {
                    self.text(pair[0].as_const()?.as_str()?);
                    match pair.get(1) {
                        Some(Expr::Const(Datum::Text(text), DataType::Unknown)) => {
                            self.out.extend(["'", &text.replace('\'', "''"), "'"]);
                        }
                        Some(operand) => self.write(operand)?,
                        None => {}
                    }
                }
            }
            Expr::Call { function, args } => return self.function(function.def.name, args),
            Expr::Cast { input, to, .. } => {
                self.text("(");
                self.write(input)?;
                self.out.extend([")::", &to.stored_name()]);
            }
            Expr::Domain { input, rules } => {
                self.text("(");
                self.write(input)?;
                self.out.extend([")::", &rules.ty.stored_name()]);
            }
            Expr::And(parts) | Expr::Or(parts) => {
                self.text("(");
                self.list(parts, if matches!(e, Expr::And(_)) { " AND " } else { " OR " })?;
                self.text(")");
            }
            Expr::Not(input) => {
                self.text("(NOT ");
                self.write(input)?;
                self.text(")");
            }
            Expr::IsNull { input, negated } => {
                return self.postfix(input, if *negated { "IS NOT NULL" } else { "IS NULL" });
            }
            Expr::IsBool { input, value, negated } => {
                let words = match (value, negated) {
                    (true, false) => "IS TRUE",
                    (true, true) => "IS NOT TRUE",
                    (false, false) => "IS FALSE",
                    (false, true) => "IS NOT FALSE",
                };
                return self.postfix(input, words);
            }
            Expr::IsDistinct { left, right, negated } => {
                self.text(if *negated { "(NOT " } else { "" });
                self.infix(left, "IS DISTINCT FROM", right)?;
                self.text(if *negated { ")" } else { "" });
            }
            Expr::Case { branches, otherwise, .. } => {
                self.out.truncate(self.out.trim_end_matches(' ').len());
                self.text("\nCASE");
                for (condition, value) in branches {
                    self.text("\n    WHEN ");
                    self.write(condition)?;
                    self.text(" THEN ");
                    self.write(value)?;
                }
                self.text("\n    ELSE ");
                self.write(otherwise)?;
                self.text("\nEND");
            }
            Expr::Session { function, args } => match function {
                CatalogFunction::CurrentUser => self.text("CURRENT_USER"),
                CatalogFunction::SessionUser => self.text("SESSION_USER"),
                CatalogFunction::TriggerDepth => self.text("pg_trigger_depth()"),
                CatalogFunction::CurrentSetting => return self.call("current_setting", args),
                _ => return None,
            },
            Expr::Coalesce { args, .. } => return self.call("COALESCE", args),
            Expr::Extremum { greatest, args, .. } => {
                return self.call(if *greatest { "GREATEST" } else { "LEAST" }, args);
            }
            Expr::NullIf { equal, .. } => {
                let Expr::Call { args, .. } = &**equal else { return None };
                return self.call("NULLIF", args);
            }
            Expr::AnyAll { all, function, left, array } => {
                self.text("(");
                self.argument(left)?;
                let symbol =
                    stored_operator(function.def.name, &function.arg_types[0], &function.arg_types[1]);
                self.out.extend([" ", &symbol, if *all { " ALL (" } else { " ANY (" }]);
                self.write(array)?;
                self.text("))");
            }
            Expr::Array { elements, .. } => {
                self.text("ARRAY[");
                self.list(elements, ", ")?;
                self.text("]");
            }
            Expr::Subscript { array, subscripts, .. } => {
                let is_column = matches!(**array, Expr::Column { .. });
                self.text(if is_column { "" } else { "(" });
                self.write(array)?;
                self.text(if is_column { "" } else { ")" });
                for s in subscripts {
                    self.text("[");
                    self.write(s)?;
                    self.text("]");
                }
            }
            // A built-in function has no descriptor that a mark could name.
            Expr::Routine { routine, .. } if routine.desc.head.id.0 < meridian_catalog::FIRST_USER_OID => {
                return None;
            }
            Expr::Routine { routine, args } => {
                self.out.extend([&function_name(&Callee::Routine(routine.desc.head.id).name()), "("]);
                for (at, (arg, parameter)) in args.iter().zip(routine.desc.inputs()).enumerate() {
                    self.text(if at > 0 { ", " } else { "" });
                    self.text(if parameter.mode == Mode::Variadic { "VARIADIC " } else { "" });
                    if parameter.ty.is_domain() {
                        self.write(arg)?;
                    } else {
                        self.argument(arg)?;
                    }
                }
                self.text(")");
            }
            Expr::Outer { .. }
            | Expr::Param { .. }
            | Expr::InSet { .. }
            | Expr::Row(_)
            | Expr::Subquery(_)
            | Expr::Shared { .. }
            | Expr::Unplanned(_) => return None,
        }
        Some(())
    }

    fn function(&mut self, name: &str, args: &[Expr]) -> Option<()> {
        let is_operator = !name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
        match (name, args) {
            (_, [operand]) if is_operator => {
                self.out.extend(["(", name, " "]);
                self.argument(operand)?;
                self.text(")");
                Some(())
            }
            (_, [left, right]) if is_operator => {
                self.infix(left, &stored_operator(name, &left.ty(), &right.ty()), right)
            }
            ("timezone", [zone, stamp]) => self.infix(stamp, "AT TIME ZONE", zone),
            ("extract", [Expr::Const(Datum::Text(field), _), value]) => {
                self.out.extend(["EXTRACT(", &**field, " FROM "]);
                self.write(value)?;
                self.text(")");
                Some(())
            }
            ("record_field", [row, Expr::Const(Datum::Int(at), _)]) => {
                let ty = row.ty();
                let field = ty.fields().get(*at as usize)?;
                self.text("(");
                self.write(row)?;
                self.out.extend([").", &quote_ident(&field.name)]);
                Some(())
            }
            // The planner has added all values of the type.
            ("enum_range", [from, to, _]) => self.call(name, &[from.clone(), to.clone()]),
            ("json_populate_record" | "jsonb_populate_record", [written @ .., _]) => self.call(name, written),
            _ => self.call(&function_name(name), args),
        }
    }

    /// A constant that reads back as one of the same type.
    fn constant(&mut self, value: &Datum, ty: &DataType) {
        if value.is_null() {
            self.out.extend(["NULL::", &ty.stored_name()]);
            return;
        }
        if let Some(text) = stored_constant(value, ty, self.snapshot) {
            return self.text(&text);
        }
        let text = match value {
            Datum::Enum(label) => label.stored_text(),
            _ => to_text(&EvalContext::new(TimeZone::Utc, 0, 0), value, ty),
        };
        let is_unsigned = text.starts_with(|c: char| c.is_ascii_digit());
        match ty {
            DataType::Bool => self.text(if value.as_bool() == Some(true) { "true" } else { "false" }),
            DataType::Int4 if is_unsigned => self.text(&text),
            DataType::Numeric(None) if is_unsigned && text.contains(['.', 'e', 'E']) => self.text(&text),
            _ => self.out.extend(["'", &text.replace('\'', "''"), "'::", &ty.stored_name()]),
        }
    }
}
