//! The meaning of bare names in a body without quotes.
//!
//! Such a body means what it meant at CREATE. Otherwise the caller of a SECURITY DEFINER routine could have its own
//! function, operator, type or view run with the owner's privileges. So built-in names come first, temporary ones last,
//! and a user's function or operator is found only if the body depends on it.

use std::sync::Arc;

use meridian_catalog::{
    Authority, CatalogSnapshot, Head, Object, OperatorDesc, RoutineDesc, SchemaId, Sql, TableId,
};

use crate::PlanContext;

/// The names of one routine's body.
#[derive(Clone, Copy, Debug)]
pub struct BodyNames<'a> {
    routine: &'a RoutineDesc,
}

impl<'a> BodyNames<'a> {
    /// `None` for a quoted body, whose names follow the search path.
    pub fn of(routine: &'a RoutineDesc) -> Option<Self> {
        routine.atomic.is_some().then_some(BodyNames { routine })
    }

    /// The body, if it is stored by number.
    pub(crate) fn sql(&self) -> Option<&'a Sql> {
        self.routine.bound_body()
    }

    /// The routines that a bare name may mean. A body that is stored by number names none in this way.
    pub(crate) fn routines<'s>(
        &self,
        snapshot: &'s CatalogSnapshot,
        callers_path: &[String],
        name: &str,
    ) -> Vec<&'s Arc<RoutineDesc>> {
        let named = self.routine.named_in_text().iter().filter_map(|id| match snapshot.object(*id) {
            Some(Object::Routine(routine)) if routine.head.name == name => Some(routine),
            _ => None,
        });
        let mut named: Vec<_> = named.collect();
        // Of two with the same arguments, only the search path can tell which was written without a schema.
        named.sort_by_key(|routine| {
            let schema = snapshot.schema_by_id(routine.head.schema);
            let place = schema.and_then(|schema| callers_path.iter().position(|s| *s == schema.name));
            place.unwrap_or(usize::MAX)
        });
        named
    }

    /// The schema of the only relation or type of this name that the body depends on. Release 0.2 stored them bare.
    pub(crate) fn schema_of<'s>(&self, snapshot: &'s CatalogSnapshot, name: &str) -> Option<&'s str> {
        let mut schemas = self.routine.named_in_text().iter().filter_map(|id| {
            match (snapshot.table(TableId(id.0)), snapshot.object(*id)) {
                (Some(table), _) => (table.name == name).then_some(table.schema),
                (None, None | Some(Object::Routine(_))) => None,
                (None, Some(object)) => (object.head().name == name).then_some(object.head().schema),
            }
        });
        let first = schemas.next().filter(|first| *first != SchemaId::TEMPORARY)?;
        let schema = snapshot.schema_by_id(first).filter(|_| schemas.all(|other| other == first))?;
        Some(schema.name.as_str())
    }

    /// `true` if a symbol in the body may mean this operator. `is_visible`: the written schema or the path has it.
    pub(crate) fn may_mean(&self, ctx: &PlanContext<'_>, operator: &OperatorDesc, is_visible: bool) -> bool {
        let id = operator.head.id;
        let Some(sql) = self.routine.bound_body() else { return self.routine.named_in_text().contains(&id) };
        // Earlier releases stored no reference for the operator that IN or CASE implies. It is older than the routine.
        let may_be_implied = || id.0 < self.routine.head.id.0 && self.trusts(ctx, &operator.head);
        sql.refs.iter().any(|(other, _)| *other == id) || is_visible && may_be_implied()
    }

    /// `true` if running an object's code within this body gives its owner no further privileges.
    pub(crate) fn trusts(&self, ctx: &PlanContext<'_>, object: &Head) -> bool {
        // A session that runs with its own privileges has none to lend.
        (!self.routine.is_definer && ctx.user == **ctx.session_user)
            || object.owner == ctx.user
            || object.owner == self.routine.head.owner
            || Authority::of(ctx.snapshot, &object.owner, ctx.database, true).is_superuser()
    }
}
