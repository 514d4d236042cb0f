//! The role and the settings of one call of a routine: SECURITY DEFINER and SET clauses.

use std::sync::Arc;

use meridian_catalog::RoutineDesc;
use meridian_datum::{Input, Result};

use crate::context::Statement;
use crate::run_context::Owner;
use crate::session_view::SessionView;

/// A call whose SET clauses are in force. They end when it is dropped, also after an error.
pub struct Call {
    session: Arc<dyn SessionView>,
    /// The settings with the values that they had before, in the order of the clauses.
    replaced: Vec<(String, Option<String>)>,
    /// The role of a SECURITY DEFINER routine. The host makes it the current one.
    pub owner: Option<Owner>,
}

impl Call {
    /// Applies the SET clauses of a routine that `caller` calls. `None` if the routine runs in the caller's context.
    ///
    /// # Errors
    /// A setting is refused, as by SET. A SECURITY DEFINER routine sets with the privileges of its owner.
    pub fn enter(caller: &Statement, desc: &RoutineDesc) -> Result<Option<Call>> {
        if !desc.is_definer && desc.settings.is_empty() {
            return Ok(None);
        }
        let session = &caller.session;
        let owner = desc.is_definer.then(|| Owner {
            role: desc.head.owner.as_str().into(),
            is_restricted: session.profile().is_restricted,
        });
        Self::with_settings(caller, owner, &desc.settings).map(Some)
    }

    /// Applies settings as SET clauses do.
    pub(super) fn with_settings(
        caller: &Statement,
        owner: Option<Owner>,
        settings: &[(String, String)],
    ) -> Result<Call> {
        let session = &caller.session;
        let mut call = Call { session: session.clone(), replaced: Vec::new(), owner };
        for (name, value) in settings {
            let before = session.setting(name);
            if name.contains('.') {
                // A custom setting that was unknown stays defined after the call.
                caller.eval.note(if before.is_some() { Input::Setting(name) } else { Input::Session });
                if let Some(used) = caller.deferred.used_rights() {
                    used.note_setting(caller, name);
                }
            }
            session.set_setting_as(call.owner.as_ref(), name, Some(value), true)?;
            call.replaced.push((name.clone(), before));
        }
        Ok(call)
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        for (name, value) in self.replaced.drain(..).rev() {
            // As in PostgreSQL, a plain SET in the body outlasts the call.
            if self.session.is_set_locally(&name)
                && let Err(error) = self.session.restore_setting(&name, value.as_deref())
            {
                tracing::error!(%error, name, "a setting has refused the value that it had before a call");
            }
        }
    }
}
