//! Casts that users define: CREATE CAST, and where they apply.

use std::sync::Arc;

use meridian_catalog::{CastDesc, Object, ObjectId, SchemaId};
use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState, can_cast};
use sqlparser::ast;

use super::Binder;
use crate::ddl::Ddl;
use crate::expr::Expr;
use crate::parse::{RoutineName, Subject};

impl Binder<'_> {
    /// The casts of the session's database that take this type.
    fn casts_from(&self, from: &DataType) -> impl Iterator<Item = &Arc<CastDesc>> {
        let (snapshot, from) = (self.ctx.snapshot, from.clone());
        let is_here =
            move |c: &CastDesc| snapshot.database(self.ctx.database).is_some_and(|d| d.id == c.database());
        snapshot.casts().filter(move |c| c.from.same_type(&from) && is_here(c))
    }

    /// The user's cast between two types that applies in a context.
    pub(super) fn user_cast(
        &self,
        from: &DataType,
        to: &DataType,
        context: CastContext,
    ) -> Option<Arc<CastDesc>> {
        let applies = |c: &&Arc<CastDesc>| c.to.same_type(to) && !from.same_type(to) && context >= c.context;
        self.casts_from(from).find(applies).cloned()
    }

    /// A value through a user's cast. `to` may have a modifier, or be a domain over the cast's target.
    pub(super) fn apply_cast(
        &mut self,
        cast: &CastDesc,
        value: Expr,
        to: &DataType,
        at: u32,
    ) -> Result<Expr> {
        self.note_use(cast.head.id);
        let value = match &cast.function {
            None => {
                let text = self.built_in_cast(value, &DataType::Text, CastContext::Explicit, at)?;
                self.built_in_cast(text, &cast.to, CastContext::Explicit, at)?
            }
            Some(function) => {
                // A function may also take the target's modifier, and whether the cast was written.
                let count = self.routines_named(&function.name()).first().map_or(1, |r| r.inputs().count());
                let modifier = Expr::Const(Datum::Int(i64::from(to.type_modifier())), DataType::Int4);
                let args = [value, modifier, Expr::bool(cast.context == CastContext::Explicit)];
                self.call_callee(function, args.into_iter().take(count).collect(), at)?
            }
        };
        self.built_in_cast(value, to, CastContext::Assignment, at)
    }

    /// What `lookup` finds once one of the arguments has gone through an implicit cast of a user's, with those arguments.
    pub(super) fn with_user_casts<T>(
        &mut self,
        args: &[Expr],
        at: u32,
        lookup: impl Fn(&[DataType]) -> Option<T>,
    ) -> Result<Option<(T, Vec<Expr>)>> {
        for (place, arg) in args.iter().enumerate() {
            let casts: Vec<_> =
                self.casts_from(&arg.ty()).filter(|c| c.context == CastContext::Implicit).cloned().collect();
            for cast in casts {
                let mut types: Vec<DataType> = args.iter().map(Expr::ty).collect();
                types[place] = cast.to.clone();
                if let Some(found) = lookup(&types) {
                    let mut args = args.to_vec();
                    args[place] = self.apply_cast(&cast, arg.clone(), &cast.to, at)?;
                    return Ok(Some((found, args)));
                }
            }
        }
        Ok(None)
    }

    fn cast_types(&self, types: &[ast::DataType]) -> Result<(DataType, DataType)> {
        Ok((self.data_type(&types[0])?.without_modifier(), self.data_type(&types[1])?.without_modifier()))
    }

    /// The cast that DROP and COMMENT name.
    pub(super) fn named_cast(&self, s: &Subject) -> Result<ObjectId> {
        let (from, to) = self.cast_types(s.arguments.as_deref().unwrap_or_default())?;
        self.user_cast(&from, &to, CastContext::Explicit).map(|cast| cast.head.id).ok_or_else(|| {
            SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!("cast from type {from} to type {to} does not exist"),
            )
        })
    }

    /// A cast changes what every statement of the database means, so only the owner of one of its types makes one.
    pub(super) fn may_define_cast(&self, cast: &CastDesc) -> Result<()> {
        let who = self.authority();
        let owns =
            |ty: &DataType| ty.user_type().is_some_and(|t| who.owns(self.ctx.snapshot, ObjectId(t.oid)));
        if who.is_superuser() || owns(&cast.from) || owns(&cast.to) {
            return Ok(());
        }
        let message = format!("must be owner of type {} or type {}", cast.from, cast.to);
        Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
    }

    pub(super) fn create_cast(
        &mut self,
        types: &[ast::DataType],
        function: Option<&RoutineName>,
        context: CastContext,
    ) -> Result<Ddl> {
        let (from, to) = self.cast_types(types)?;
        let invalid = |message| Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        if from.is_domain() || to.is_domain() {
            return Err(SqlError::unsupported("a cast from or to a domain"));
        }
        if from == to {
            return invalid("source data type and target data type are the same");
        }
        // Casts through text are what is left where there is none, and give way to a user's.
        let is_by_text = from.is_string() != to.is_string();
        let least = if is_by_text { CastContext::Implicit } else { CastContext::Explicit };
        if can_cast(&from, &to, least) || self.user_cast(&from, &to, CastContext::Explicit).is_some() {
            let message = format!("cast from type {from} to type {to} already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        let function = match function {
            None => None,
            Some(function) => {
                let written = function.arguments.iter().flatten().map(|ty| self.routine_type(ty));
                let mut taken = written.collect::<Result<Vec<_>>>()?;
                taken.extend(taken.is_empty().then(|| from.clone()));
                let (callee, result) =
                    self.callee(&crate::parse::dotted::join(&function.name.parts), &taken)?;
                if !can_cast(&from, &taken[0], CastContext::Implicit)
                    || ![DataType::Int4, DataType::Bool].starts_with(&taken[1..])
                {
                    return invalid(
                        "arguments of cast function must be the source data type, an integer and a boolean",
                    );
                }
                if !result.same_type(&to) {
                    return invalid(
                        "return data type of cast function must match or be binary-coercible to target data type",
                    );
                }
                Some(callee)
            }
        };
        let database = self.ctx.snapshot.database(self.ctx.database);
        let database = database.ok_or_else(|| SqlError::internal("the session's database is gone"))?;
        let head = super::user_type::new_head(SchemaId(database.id.0), String::new());
        Ok(Ddl::CreateObject(Object::Cast(Arc::new(CastDesc { head, from, to, context, function }))))
    }
}
