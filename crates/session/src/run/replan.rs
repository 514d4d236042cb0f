//! Plans a statement again after the catalog has changed.

use std::sync::Arc;

use meridian_datum::{DataType, SqlError, SqlState};

use crate::api::{Field, Format, RowDescription};
use crate::cache::CachedPlan;
use crate::session::Session;
use crate::txn::journal::Call;

/// A new plan of an outdated one; `None` if it has no text. As in PostgreSQL, the parameters keep their types.
pub(crate) fn plan_again(session: &Session, plan: &CachedPlan) -> Result<Option<CachedPlan>, SqlError> {
    let Some((parsed, declared)) = &plan.source else { return Ok(None) };
    let mut fresh = session.plan(parsed, declared)?;
    if fresh.planned.param_types != plan.planned.param_types && !plan.is_late {
        fresh = session.plan(parsed, &plan.planned.param_types)?;
    }
    let (mut fresh, _) = session.merge_following_indexes(fresh, &plan.following);
    fresh.is_late = plan.is_late;
    Ok(Some(fresh))
}

#[cold]
pub(crate) fn changed_result_type() -> SqlError {
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "cached plan must not change result type")
        .with_routine("RevalidateCachedQuery")
}

impl Call {
    /// Gives a call that runs again a current plan. The client did not ask for that, so the result may change its type
    /// wherever the client cannot misread it.
    pub(crate) fn refresh(&mut self, session: &Session) -> Result<(), SqlError> {
        if session.is_current(&self.plan) {
            return Ok(());
        }
        let Some(fresh) = plan_again(session, &self.plan)? else { return Ok(()) };
        if !fresh.has_same_result(&self.plan) {
            self.rows = Some(match (&self.rows, &fresh.rows) {
                (Some(_), Some(new)) if self.describes => new.clone(),
                (Some(told), Some(new)) => told.within(new)?,
                _ => return Err(changed_result_type()),
            });
        }
        self.plan = Arc::new(fresh);
        Ok(())
    }
}

impl RowDescription {
    /// `true` if rows with the `actual` columns can be sent under this description.
    pub(crate) fn fits(&self, actual: &RowDescription) -> bool {
        let is_at = |(at, told): (usize, &Field)| {
            let at = self.picked.as_ref().map_or(at, |places| places[at]);
            actual.fields.get(at).is_some_and(|field| is_sent_alike(told, field))
        };
        (self.picked.is_some() || self.fields.len() == actual.fields.len())
            && self.fields.iter().enumerate().all(is_at)
    }

    /// The columns that the client was told, as they lie in the result of a `new` plan. In PostgreSQL the schema change
    /// would have waited for the statement, so the client gets neither its new columns nor its new names.
    ///
    /// # Errors
    /// 0A000 if one of them is gone, or has values that the client would misread.
    pub(crate) fn within(&self, new: &RowDescription) -> Result<Arc<RowDescription>, SqlError> {
        let has_more = new.fields.len() > self.fields.len();
        let mut left = new.fields.iter().enumerate();
        let places = self.fields.iter().map(|told| {
            let is_it = |field: &Field| {
                let has_origin =
                    (told.table_oid, told.column_number) == (field.table_oid, field.column_number);
                // An added column may have the name of another table's.
                (has_origin && told.table_oid != 0) || (told.name == field.name && (has_origin || !has_more))
            };
            left.find(|(_, field)| is_it(field) && is_sent_alike(told, field)).map(|(at, _)| at)
        });
        let places: Box<[usize]> = places.collect::<Option<_>>().ok_or_else(changed_result_type)?;
        Ok(Arc::new(RowDescription { fields: self.fields.clone(), picked: has_more.then_some(places) }))
    }
}

/// `true` if values of the new column are right in the type and the format that the client was told.
fn is_sent_alike(told: &Field, new: &Field) -> bool {
    let both = |is: fn(&DataType) -> bool| is(&told.data_type) && is(&new.data_type);
    told.data_type == new.data_type
        || both(|ty| matches!(ty, DataType::Text | DataType::Varchar(_)))
        || (both(|ty| ty.is_integer()) && told.format == Format::Text)
}
