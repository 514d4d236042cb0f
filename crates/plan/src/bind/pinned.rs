//! SQL that is stored as it was written. Its names are pinned to what they mean now, since a dump is restored without a
//! search path.

use std::ops::ControlFlow::Continue;

use meridian_catalog::{
    Callee, FUNCTION_MARK, Object, ObjectId, Relation, SchemaId, extension_of, extension_of_type, quote_ident,
};
use meridian_datum::Result;
use sqlparser::ast::{self, VisitMut};

use super::func::{is_row_constructor, marked_rows};
use super::{Binder, function_names, name_of, position_of};
use crate::parse::{Syntax, dotted, parse, parse_type, slice};
use crate::walk::{Step, StepMut, rewrite_exprs, walk, walk_mut};

/// A copy in which the `t.*` of `f(t.*)` is an expression. The binder would make a copy of its own, and its findings
/// would then be about that.
pub(super) fn with_marked_rows<T: VisitMut + Clone>(tree: &T) -> T {
    let mut copy = tree.clone();
    rewrite_exprs(&mut copy, |e| {
        if let ast::Expr::Function(f) = e
            && let Some(marked) = marked_rows(f).filter(|_| !is_row_constructor(f))
        {
            *f = marked;
        }
    });
    copy
}

/// The name of a type that is no key word, or of its elements.
fn type_name(ty: &ast::DataType) -> Option<&ast::ObjectName> {
    match ty {
        ast::DataType::Custom(name, _) => Some(name),
        ast::DataType::Array(ast::ArrayElemTypeDef::SquareBracket(element, _)) => type_name(element),
        _ => None,
    }
}

impl Binder<'_> {
    /// The text of an expression that was just bound, with marks for the functions, types and relations that it names.
    pub(super) fn pinned_text(&self, e: &ast::Expr) -> Result<String> {
        let mut copy = self.with_oids(e)?;
        rewrite_exprs(&mut copy, |e| match e {
            ast::Expr::Function(f) => {
                if let Some(mark) = self.function_mark(&f.name) {
                    f.name = vec![ast::Ident::with_quote('"', mark)].into();
                }
            }
            ast::Expr::Cast { data_type, .. } => {
                let named = self.data_type(data_type).ok().filter(|ty| ty.named_oid().is_some());
                if let Some(marked) = named.and_then(|ty| parse_type(&ty.stored_name()).ok()) {
                    *data_type = marked;
                }
            }
            _ => {}
        });
        Ok(copy.to_string())
    }

    fn function_mark(&self, name: &ast::ObjectName) -> Option<String> {
        let parts = function_names(name).ok()?;
        let own = parts.last()?;
        let mut used = self.routines_named(&dotted::join(&parts));
        used.retain(|routine| self.uses.contains(&routine.head.id));
        match used.as_slice() {
            [] => extension_of(own).map(|_| format!("{FUNCTION_MARK}{own}")),
            [one] if !meridian_datum::is_function(own) => Some(Callee::Routine(one.head.id).name()),
            // Calls of this name may mean different functions.
            _ => None,
        }
    }

    /// The body of a routine that was written without quotes, with schemas before its relations, functions and types.
    /// `used` are the objects that its statements use.
    pub(super) fn qualified_body(&self, body: &str, used: &[ObjectId]) -> Result<String> {
        let mut places: Vec<(u32, SchemaId)> = Vec::new();
        for statement in parse(body)? {
            let Syntax::Ast(tree) = &*statement.syntax else { continue };
            let mut ctes = Vec::new();
            let _ = walk_mut(&mut tree.clone(), &mut |step| {
                if let StepMut::Query(query) = step {
                    ctes.extend(
                        query
                            .with
                            .iter()
                            .flat_map(|with| &with.cte_tables)
                            .map(|cte| name_of(&cte.alias.name)),
                    );
                }
                Continue(())
            });
            let _ = walk(tree, &mut |step| {
                places.extend(self.missing_schema(&step, used, &ctes));
                Continue(())
            });
        }
        places.sort_unstable();
        places.dedup();
        let mut out = body.to_owned();
        for (position, schema) in places.into_iter().rev().filter(|(position, _)| *position > 0) {
            if let Some(schema) =
                self.ctx.snapshot.schema_by_id(schema).filter(|s| s.id != SchemaId::TEMPORARY)
            {
                out.insert_str(
                    slice(body, 1, position.into()).len(),
                    &format!("{}.", quote_ident(&schema.name)),
                );
            }
        }
        Ok(out)
    }

    /// The position of a name that the search path has resolved, and the schema in which it was found.
    fn missing_schema(&self, step: &Step<'_>, used: &[ObjectId], ctes: &[String]) -> Option<(u32, SchemaId)> {
        let name = match step {
            Step::Relation(name) => *name,
            Step::Expr(ast::Expr::Function(f)) => &f.name,
            Step::Expr(ast::Expr::Cast { data_type, .. }) => type_name(data_type)?,
            _ => return None,
        };
        let parts = function_names(name).ok().filter(|parts| parts.len() == 1)?;
        let of_extension = |extension| self.ctx.snapshot.extension_schema(self.ctx.database, extension);
        let of_relation = || match self.find_relation(&parts).ok()?? {
            Relation::Table(table) => Some(table.schema),
            Relation::Object(object) => Some(object.head().schema),
            Relation::Virtual(_) | Relation::Index(..) => None,
        };
        let of_function = || {
            let routine =
                self.routines_named(&dotted::join(&parts)).into_iter().find(|r| used.contains(&r.head.id));
            match routine {
                Some(routine) => (!meridian_datum::is_function(&parts[0])).then_some(routine.head.schema),
                None => of_extension(extension_of(&parts[0])?),
            }
        };
        let schema = match step {
            Step::Relation(_) if ctes.contains(&parts[0]) => None,
            Step::Relation(_) => of_relation().or_else(of_function),
            Step::Expr(ast::Expr::Cast { data_type, .. }) => {
                let ty = self.data_type(data_type).ok()?;
                let own = self.ctx.snapshot.object(ObjectId(ty.named_oid()?)).map(Object::head);
                own.map(|head| head.schema)
                    .or_else(|| of_extension(extension_of_type(&ty)?))
                    .or_else(of_relation)
            }
            _ => of_function(),
        };
        Some((position_of(name), schema?))
    }
}
