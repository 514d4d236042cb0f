//! Plans a statement again after the catalog has changed.

use std::sync::Arc;

use meridian_datum::{DataType, SqlError, SqlState};

use crate::api::{Field, Format};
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
        if !fresh.has_same_types(&self.plan) {
            match (&self.rows, &fresh.rows) {
                (Some(_), Some(new)) if self.describes => self.rows = Some(new.clone()),
                (Some(told), Some(new))
                    if told.fields.len() == new.fields.len()
                        && told
                            .fields
                            .iter()
                            .zip(&new.fields)
                            .all(|(told, new)| is_sent_alike(told, new)) => {}
                _ => return Err(changed_result_type()),
            }
        }
        self.plan = Arc::new(fresh);
        Ok(())
    }
}

/// `true` if values of the new column are right in the type and the format that the client was told.
fn is_sent_alike(told: &Field, new: &Field) -> bool {
    let both = |is: fn(&DataType) -> bool| is(&told.data_type) && is(&new.data_type);
    told.data_type == new.data_type
        || both(|ty| matches!(ty, DataType::Text | DataType::Varchar(_)))
        || (both(|ty| ty.is_integer()) && told.format == Format::Text)
}
