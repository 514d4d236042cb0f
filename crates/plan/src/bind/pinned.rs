//! SQL that is stored as it was written. Its names are pinned to what they mean now, since a dump is restored without a
//! search path.

use meridian_catalog::{Callee, FUNCTION_MARK, extension_of};
use meridian_datum::{DataType, Result};
use sqlparser::ast::{self, VisitMut};

use super::constructs::Spelling;
use super::func::marked_rows;
use super::{Binder, Resolver, function_names};
use crate::parse::{dotted, parse_type};
use crate::walk::{rewrite_exprs, try_rewrite_exprs};

/// A copy in which the `t.*` of `f(t.*)` is an expression. The binder would make a copy of its own, and its findings
/// would then be about that.
pub(super) fn with_marked_rows<T: VisitMut + Clone>(tree: &T) -> T {
    let mut copy = tree.clone();
    rewrite_exprs(&mut copy, |e| {
        if let ast::Expr::Function(f) = e
            && let Some(marked) = marked_rows(f)
        {
            *f = marked;
        } else if matches!(e, ast::Expr::QualifiedWildcard(..)) {
            *e = super::stars::for_star(e, crate::parse::markers::whole_row());
        }
    });
    copy
}

impl Binder<'_> {
    /// The text of an expression that was just bound, with marks for the functions, types and relations that it names.
    pub(super) fn pinned_text(&self, e: &ast::Expr) -> Result<String> {
        let mut copy = self.resolver.with_oids(e)?;
        rewrite_exprs(&mut copy, |e| match e {
            ast::Expr::Function(f) => {
                if let Some(mark) = self.function_mark(&f.name) {
                    f.name = vec![ast::Ident::with_quote('"', mark)].into();
                }
            }
            ast::Expr::Collate { collation, .. } => {
                if let Ok(oid) = function_names(collation).and_then(|name| self.resolver.collation(&name)) {
                    let name = meridian_catalog::collation::stored_name(oid);
                    *collation = vec![ast::Ident::with_quote('"', name)].into();
                }
            }
            ast::Expr::Cast { data_type, .. } => {
                let named = self.resolver.data_type(data_type).ok().filter(|ty| ty.named_oid().is_some());
                if let Some(marked) = named.and_then(|ty| parse_type(&ty.stored_name()).ok()) {
                    *data_type = marked;
                }
            }
            _ => {}
        });
        // The tree of a construct has markers, which are no SQL. An identifier without quotes prints as it is.
        try_rewrite_exprs(&mut copy, |e| -> Result<()> {
            if let ast::Expr::Function(f) = &*e
                && let Some((construct, phrase)) = self.construct_of(f)
            {
                let text = Spelling::of_construct(self, construct, &phrase, None)?.written();
                *e = ast::Expr::Identifier(ast::Ident::new(text));
            }
            Ok(())
        })?;
        Ok(copy.to_string())
    }

    fn function_mark(&self, name: &ast::ObjectName) -> Option<String> {
        let parts = function_names(name).ok()?;
        let own = parts.last()?;
        let mut used = self.resolver.routines_named(&dotted::join(&parts));
        used.retain(|routine| self.effects.uses.contains(&routine.head.id));
        match used.as_slice() {
            [] => extension_of(own).map(|_| format!("{FUNCTION_MARK}{own}")),
            [one] if !meridian_datum::is_function(own) => Some(Callee::Routine(one.head.id).name()),
            // Calls of this name may mean different functions.
            _ => None,
        }
    }
}

impl Resolver<'_> {
    /// A default in which relations stand by their oids, so that it needs no change when they get other names.
    pub(super) fn with_oids(&self, e: &ast::Expr) -> Result<ast::Expr> {
        let mut copy = e.clone();
        try_rewrite_exprs(&mut copy, |e| self.name_by_oid(e))?;
        Ok(copy)
    }

    fn name_by_oid(&self, e: &mut ast::Expr) -> Result<()> {
        if let ast::Expr::Function(f) = e
            && let Some(name) = function_names(&f.name)?.pop()
            && matches!(name.as_str(), "nextval" | "currval" | "setval")
            && let ast::FunctionArguments::List(list) = &mut f.args
            && let Some(ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(first))) = list.args.first_mut()
        {
            if let Some(text) = literal(first) {
                *first = self.class_literal(text)?;
            }
            f.name = ast::ObjectName::from(vec![ast::Ident::new(name)]);
            return Ok(());
        }
        let text = match e {
            ast::Expr::Cast { expr, data_type, .. } if is_regclass(data_type) => literal(expr),
            ast::Expr::TypedString(typed) if is_regclass(&typed.data_type) => {
                typed.value.value.clone().into_string()
            }
            _ => None,
        };
        if let Some(text) = text {
            *e = self.class_literal(text)?;
        }
        Ok(())
    }

    /// `'16390'::regclass`
    fn class_literal(&self, text: String) -> Result<ast::Expr> {
        let oid = self.reg_literal(&text, &DataType::RegClass)?.as_int().unwrap_or_default();
        let regclass = ast::ObjectName::from(vec![ast::Ident::new("regclass")]);
        Ok(ast::Expr::Cast {
            kind: ast::CastKind::DoubleColon,
            expr: Box::new(ast::Expr::Value(ast::Value::SingleQuotedString(oid.to_string()).into())),
            data_type: ast::DataType::Custom(regclass, Vec::new()),
            format: None,
        })
    }
}

fn is_regclass(ty: &ast::DataType) -> bool {
    match ty {
        ast::DataType::Regclass => true,
        ast::DataType::Custom(name, _) => {
            function_names(name).is_ok_and(|parts| parts.last().is_some_and(|n| n == "regclass"))
        }
        _ => false,
    }
}

fn literal(e: &ast::Expr) -> Option<String> {
    match super::expr::strip_nested(e) {
        ast::Expr::Value(value) => match &value.value {
            ast::Value::SingleQuotedString(text) => Some(text.clone()),
            _ => None,
        },
        _ => None,
    }
}
