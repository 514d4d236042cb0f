//! Gives the functions of text search the definitions of users' configurations and dictionaries.

use meridian_catalog::{FIRST_USER_OID, ObjectId};
use meridian_datum::plain::text_search::{DEFINE, SearchKind, oid_in};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState, Ty, lookup_function};

use super::Binder;
use crate::expr::Expr;

/// `true` for a constant that names a user's configuration or dictionary.
pub(crate) fn is_users(value: &Datum, ty: &DataType) -> bool {
    SearchKind::of_type(ty).is_some() && oid_in(value) >= Some(FIRST_USER_OID)
}

/// A value with the definitions of all users' objects of one kind, if there are any.
struct Definitions(Option<Datum>);

impl Binder<'_> {
    /// Adds its definition to the first argument of a built-in function, if that takes a configuration or a dictionary.
    pub(super) fn define_search_argument(
        &mut self,
        name: &str,
        formal: &[Ty],
        args: &mut [Expr],
    ) -> Result<()> {
        if name == DEFINE {
            // Its results must not reach a table.
            return Err(SqlError::new(
                SqlState::UNDEFINED_FUNCTION,
                format!("function {DEFINE} does not exist"),
            ));
        }
        let ([Ty::Plain(_), Ty::Text | Ty::Json | Ty::Jsonb, ..], [first, ..]) = (formal, args) else {
            return Ok(());
        };
        let (ty, snapshot) = (first.ty(), self.ctx.snapshot);
        let Some(kind) = SearchKind::of_type(&ty) else { return Ok(()) };
        let definition = |oid: u32| {
            snapshot.search_object(kind, oid).and_then(|_| Some((oid, snapshot.search_steps(kind, oid)?)))
        };
        if let Expr::Const(value, _) = first {
            if let Some((oid, steps)) = oid_in(value).and_then(definition) {
                self.effects.note_use(ObjectId(oid));
                *value = kind.value(oid, &[(oid, steps)]);
            }
            return Ok(());
        }
        let all = snapshot.derived.get_or_make((0, kind as u32), || -> Result<_> {
            let all: Vec<_> =
                snapshot.text_search_objects().filter_map(|object| definition(object.id().0)).collect();
            Ok(Definitions((!all.is_empty()).then(|| kind.value(0, &all))))
        })?;
        if let Some(all) = &all.0 {
            let function = lookup_function(DEFINE, &[ty.clone(), ty.clone()])?;
            *first = self.folded(function, vec![first.clone(), Expr::Const(all.clone(), ty)]);
        }
        Ok(())
    }
}
