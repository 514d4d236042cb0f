//! CREATE CAST and DROP CAST.

use std::sync::Arc;

use meridian_catalog::{CastDesc, Object, ObjectId, Part, SchemaId};
use meridian_datum::{CastContext, DataType, Result, SqlError, SqlState, can_cast};
use sqlparser::ast;

use super::DdlBinder;
use crate::bind::Binder;
use crate::ddl::Ddl;
use crate::parse::{RoutineName, Subject};

impl DdlBinder<'_> {
    fn cast_types(&self, types: &[ast::DataType]) -> Result<(DataType, DataType)> {
        Ok((
            self.resolver.data_type(&types[0])?.without_modifier(),
            self.resolver.data_type(&types[1])?.without_modifier(),
        ))
    }

    /// The cast that DROP and COMMENT name.
    pub(super) fn named_cast(&self, s: &Subject) -> Result<ObjectId> {
        let (from, to) = self.cast_types(s.arguments.as_deref().unwrap_or_default())?;
        self.resolver.user_cast(&from, &to, CastContext::Explicit).map(|cast| cast.head.id).ok_or_else(|| {
            SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!("cast from type {from} to type {to} does not exist"),
            )
        })
    }

    /// Refuses to drop a cast that a view, a default or a policy applies. They look for it at each use and record no
    /// reference, so they would fail afterwards, or convert through text. Those that are dropped too do not count.
    pub(super) fn refuse_cast_in_use(
        &self,
        cast: ObjectId,
        is_dropped: impl Fn((ObjectId, Part)) -> bool,
    ) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let check = |user: (ObjectId, Part), bind: &dyn Fn(&mut Binder<'_>) -> Result<()>| -> Result<()> {
            let mut binder = Binder::new(self.ctx, "");
            binder.only_defines = true;
            // A definition that fails already loses nothing.
            if is_dropped(user) || bind(&mut binder).is_err() || !binder.effects.uses.contains(&cast) {
                return Ok(());
            }
            Err(SqlError::unsupported(format!("dropping a cast while {} uses it", self.describe(user)))
                .with_hint("Drop that definition first."))
        };
        for object in snapshot.objects().filter(|object| self.is_here(object.id())) {
            if let Object::View(view) = object {
                check((view.head.id, Part::Whole), &|b| b.stored_query(&view.query).map(drop))?;
            }
        }
        for table in snapshot.tables().filter(|table| self.is_here(table.id.into())) {
            let id = ObjectId::from(table.id);
            if let Some(view) = &table.materialized {
                check((id, Part::Whole), &|b| b.stored_query(&view.query).map(drop))?;
            }
            for column in table.columns.iter().filter(|column| !column.generated) {
                if let Some(text) = &column.default {
                    check((id, Part::Default(column.id)), &|b| b.stored_default(text, id, column).map(drop))?;
                }
            }
            for policy in &table.notes.security.policies {
                for sql in policy.using.iter().chain(&policy.check) {
                    check((id, Part::Policy(policy.oid)), &|b| {
                        let cols = b.draft.new_cols(table.columns.len());
                        b.kept_condition(sql, table, &cols).map(drop)
                    })?;
                }
            }
        }
        Ok(())
    }

    /// A cast changes what every statement of the database means, so only the owner of one of its types makes one.
    pub(super) fn may_define_cast(&self, cast: &CastDesc) -> Result<()> {
        let who = self.resolver.authority();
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
        if can_cast(&from, &to, least) || self.resolver.user_cast(&from, &to, CastContext::Explicit).is_some()
        {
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
