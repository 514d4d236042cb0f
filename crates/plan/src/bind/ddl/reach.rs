//! Keeps the meaning of the functions that indexes reach. Writers find old entries by computing them again.
//!
//! A quoted body has no references: its names are looked up whenever it is bound. So the expressions are bound, before
//! and after a change, and must reach the same objects.

use meridian_catalog::{
    CatalogSnapshot, ColumnDesc, Object, ObjectId, Part, ROUTINE_MARK, RoutineDesc, SchemaDesc, SchemaId,
    TableDesc,
};
use meridian_datum::{DataType, Result, SqlError, SqlState, Volatility, is_function};

use super::DdlBinder;
use super::unnumbered::mentions;
use crate::bind::definition::definition_of;
use crate::bind::expr::Clause;
use crate::bind::inline::own_path;
use crate::bind::stored::{bind_text, reached_by};
use crate::ddl::{Ddl, Dropped};
use crate::expr::Expr;

/// An index expression, a predicate or a generation expression that may call a user's function.
struct Caller<'s> {
    table: &'s TableDesc,
    part: Part,
    text: &'s str,
}

impl Caller<'_> {
    fn user(&self) -> (ObjectId, Part) {
        (self.table.id.into(), self.part)
    }

    /// `None` if writers could not compute the expression in this snapshot.
    fn reach(&self, snapshot: &CatalogSnapshot) -> Option<Vec<ObjectId>> {
        let table = snapshot.table(self.table.id)?;
        reached_by(snapshot, &definition_of(snapshot, table), self.text)
    }

    fn is_computed_again(&self) -> bool {
        let mut columns = self.table.columns.iter();
        !columns.any(|column| self.part == Part::Default(column.id) && keeps_old_values(self.table, column))
    }
}

/// `true` for a stored column that keeps its values until its row is written. Keys, regions and related tables compute
/// them again.
pub(super) fn keeps_old_values(table: &TableDesc, column: &ColumnDesc) -> bool {
    !column.is_virtual
        && !table.key_ordinals().contains(&table.ordinal(column.id))
        && table.row_region.is_none()
        && table.partition.is_none()
        && table.interleave.is_none()
        && table.successor.is_none()
        && table.notes.lineage.parents.is_empty()
        && !table.is_available()
}

/// `true` if the quoted body of a `reached` function has an object's name, and its schema on the search path. With
/// `behind`, that schema must come earlier on the path.
fn is_named(
    snapshot: &CatalogSnapshot,
    reached: &[ObjectId],
    object: &Object,
    behind: Option<SchemaId>,
) -> bool {
    let name_of = |schema: SchemaId| snapshot.schema_by_id(schema).map(|own| own.name.clone());
    reached.iter().any(|id| {
        let Some(Object::Routine(routine)) = snapshot.object(*id) else { return false };
        let usual = || name_of(routine.head.schema).into_iter().chain(["public".to_owned()]).collect();
        let path: Vec<String> = own_path(routine).unwrap_or_else(usual);
        let place =
            |schema: SchemaId| name_of(schema).and_then(|name| path.iter().position(|own| *own == name));
        let is_on_path = match (place(object.head().schema), behind) {
            (Some(own), Some(earlier)) => place(earlier).is_some_and(|earlier| earlier < own),
            (own, _) => own.is_some(),
        };
        is_on_path && routine.atomic.is_none() && mentions(&routine.body, &object.head().name)
    })
}

fn callers(snapshot: &CatalogSnapshot) -> impl Iterator<Item = Caller<'_>> {
    snapshot.tables_that_call().flat_map(|table| {
        let texts = table.computed_texts().filter(|(_, text)| text.contains(ROUTINE_MARK));
        texts.map(move |(part, text)| Caller { table, part, text })
    })
}

/// `true` if a body may use the object by its name.
fn may_be_reached(object: &Object) -> bool {
    match object {
        Object::Routine(_)
        | Object::Operator(_)
        | Object::Cast(_)
        | Object::Type(_)
        | Object::Collation(_)
        | Object::TextSearch(_) => true,
        Object::View(_)
        | Object::Sequence(_)
        | Object::EventTrigger(_)
        | Object::Publication(_)
        | Object::Statistics(_) => false,
    }
}

/// `true` for a type, and for the arrays, domains and rows that have it within them.
fn holds(ty: &DataType, id: ObjectId) -> bool {
    ty.user_type().is_some_and(|own| own.oid == id.0 || own.base().is_some_and(|base| holds(base, id)))
        || ty.element().as_ref().unwrap_or(ty).fields().iter().any(|field| holds(&field.ty, id))
}

/// `true` if an operation may print a row's value of a type, or read one from a text.
fn spells(e: &Expr, id: ObjectId) -> bool {
    let inputs: Vec<DataType> = match e {
        Expr::Cast { from, .. } => vec![from.clone()],
        Expr::Routine { args, .. } => args.iter().map(Expr::ty).collect(),
        Expr::Call { function, args } if function.def.volatility != Volatility::Immutable => {
            args.iter().map(Expr::ty).collect()
        }
        _ => return false,
    };
    let is_text = |ty: &DataType| {
        let ty = ty.element().as_ref().unwrap_or(ty).base();
        ty.is_string() || matches!(ty, DataType::Json | DataType::Jsonb)
    };
    let result = e.ty();
    let converts =
        |input: &DataType| holds(input, id) && is_text(&result) || is_text(input) && holds(&result, id);
    inputs.iter().any(converts) && !e.cols().is_empty()
}

impl DdlBinder<'_> {
    /// Refuses a change of a type's labels or fields while an index may have the texts of its values.
    pub(super) fn keep_spelling(&self, ty: ObjectId) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        for table in snapshot.tables_holding(ty) {
            for (part, text) in table.computed_texts() {
                let caller = Caller { table, part, text };
                let bound =
                    bind_text(snapshot, &definition_of(snapshot, table), text, Clause::IndexExpression);
                if caller.is_computed_again() && bound.is_ok_and(|bound| bound.any(&mut |e| spells(e, ty))) {
                    let change = format!("change {}", self.describe((ty, Part::Whole)));
                    let refusal = self.would_change(&change, &caller);
                    return Err(refusal.with_detail("It may convert values of the type to or from text."));
                }
            }
        }
        Ok(())
    }

    /// The indexes and generated columns that call a function, also through the body of another.
    pub(super) fn callers_of(&self, function: &RoutineDesc) -> impl Iterator<Item = (ObjectId, Part)> {
        let (snapshot, id) = (self.ctx.snapshot, function.head.id);
        let reaches = move |caller: &Caller<'_>| caller.reach(snapshot).is_some_and(|all| all.contains(&id));
        callers(snapshot).filter(reaches).map(|caller| caller.user())
    }

    /// Refuses a change after which a name in a body that an index reaches would mean something else, or nothing.
    pub(super) fn keep_reach(&self, ddl: &Ddl) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        if snapshot.tables_that_call().next().is_none() {
            return Ok(());
        }
        match ddl {
            Ddl::CreateObject(new) => self.keep_namesakes(new)?,
            Ddl::ReplaceObject(new) if self.is_renamed(new) => self.keep_namesakes(new)?,
            _ => {}
        }
        let (after, change) = match ddl {
            Ddl::Drop(dropped) | Ddl::DropOwned { dropped, .. } => return self.keep_reached(dropped),
            Ddl::CreateObject(new) if self.may_capture(new) => {
                (snapshot.supposing_object(new.clone()), format!("create this {}", new.kind()))
            }
            // A body may also name a type's labels.
            Ddl::ReplaceObject(new)
                if matches!(new, Object::Type(_)) || (may_be_reached(new) && self.is_renamed(new)) =>
            {
                let object = self.describe((new.id(), Part::Whole));
                (snapshot.supposing_object(new.clone()), format!("change {object}"))
            }
            Ddl::RenameSchema { schema, name } => {
                let renamed = SchemaDesc { name: name.clone(), ..schema.clone() };
                (snapshot.supposing_schema(renamed), format!("rename schema {}", schema.name))
            }
            _ => return Ok(()),
        };
        // An expression that an earlier release has left without a function has no meaning to lose.
        let differs = |caller: &Caller<'_>| {
            caller.reach(snapshot).is_some_and(|before| Some(before) != caller.reach(&after))
        };
        let changed = callers(snapshot).filter(Caller::is_computed_again).find(differs);
        changed.map_or(Ok(()), |caller| Err(self.would_change(&change, &caller)))
    }

    /// Refuses a type, a collation or an object of text search that would hide one in a later schema of a body's path.
    fn keep_namesakes(&self, new: &Object) -> Result<()> {
        if !matches!(new, Object::Type(_) | Object::Collation(_) | Object::TextSearch(_)) {
            return Ok(());
        }
        let (snapshot, head) = (self.ctx.snapshot, new.head());
        let is_namesake = |old: &&Object| {
            old.space() == new.space()
                && old.head().name == head.name
                && old.id() != head.id
                && snapshot.database_of(old) == snapshot.database_of(new)
        };
        let namesakes: Vec<&Object> = snapshot.objects().filter(is_namesake).collect();
        let is_here = |caller: &Caller<'_>| {
            snapshot.schema_by_id(caller.table.schema).map(|own| own.database) == snapshot.database_of(new)
        };
        let would_lose = |caller: &Caller<'_>| {
            let reached = caller.reach(snapshot).unwrap_or_default();
            namesakes.iter().any(|old| is_named(snapshot, &reached, old, Some(head.schema)))
        };
        let changed = callers(snapshot).find(|caller| {
            !namesakes.is_empty() && is_here(caller) && caller.is_computed_again() && would_lose(caller)
        });
        let change = format!("have {} {} in this schema", new.kind(), head.name);
        changed.map_or(Ok(()), |caller| Err(self.would_change(&change, &caller)))
    }

    /// CASCADE does not help: in PostgreSQL it leaves such an index alone, so a script does not expect to lose it.
    fn keep_reached(&self, dropped: &Dropped) -> Result<()> {
        if !dropped.objects.iter().any(may_be_reached) {
            return Ok(());
        }
        let goes = |caller: &Caller<'_>| {
            let column =
                if let Part::Default(column) = caller.part { Part::Column(column) } else { caller.part };
            dropped.tables.iter().any(|table| table.id == caller.table.id)
                || dropped.parts.contains(&(caller.table.id.into(), column))
                || dropped.parts.contains(&caller.user())
        };
        for caller in callers(self.ctx.snapshot).filter(|caller| caller.is_computed_again() && !goes(caller))
        {
            let reached = caller.reach(self.ctx.snapshot).unwrap_or_default();
            // Binding notes no use of a collation.
            let is_reached = |object: &&Object| match object {
                Object::Collation(_) => is_named(self.ctx.snapshot, &reached, object, None),
                _ => reached.contains(&object.id()),
            };
            if let Some(object) = dropped.objects.iter().find(is_reached) {
                let change = format!("drop {}", self.describe((object.id(), Part::Whole)));
                return Err(self.would_change(&change, &caller));
            }
        }
        Ok(())
    }

    /// `true` if a new object could take over a name or a conversion that means something already.
    fn may_capture(&self, new: &Object) -> bool {
        let (snapshot, name) = (self.ctx.snapshot, &new.head().name);
        match new {
            Object::Routine(_) => {
                is_function(name)
                    || snapshot.schemas().any(|s| snapshot.routines_in(s.id, name).next().is_some())
            }
            Object::Operator(_) | Object::Cast(_) => true,
            _ => false,
        }
    }

    fn is_renamed(&self, new: &Object) -> bool {
        let (old, new) = (self.ctx.snapshot.object(new.id()).map(Object::head), new.head());
        old.is_some_and(|old| old.schema != new.schema || old.name != new.name)
    }

    fn would_change(&self, change: &str, caller: &Caller<'_>) -> SqlError {
        let user = self.describe(caller.user());
        let message = format!("cannot {change} because that would change the values of {user}");
        SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .with_detail("It calls a function whose body is in quotes, and finds objects by their names.")
            .with_hint(format!("Drop {user} first, and create it again afterwards."))
    }
}
