//! The settings that routines consult in every call.

use std::sync::Arc;

use meridian_exec::routine::RoutineSettings;
use meridian_plan::routine::Conflict;

use super::Settings;

impl Settings {
    /// The settings that routines depend on. `unlisted` is the session's user, if it was let in without a role.
    pub(crate) fn for_routines(&mut self, unlisted: Option<&str>) -> Arc<RoutineSettings> {
        if let Some(known) = &self.routines {
            return known.clone();
        }
        let (effective, given) =
            (&self.effective, |name: &str| self.lookup(name).map_or("", |value| &**value));
        let settings = RoutineSettings {
            user: effective.role.clone(),
            is_unlisted: unlisted == Some(&*effective.role),
            schemas: effective.search_path.as_slice().into(),
            row_security: effective.row_security,
            methods: effective.plan_methods,
            has_custom_plans: effective.plan_choice != crate::custom::Choice::Generic,
            conflict: Conflict::named(given("plpgsql.variable_conflict")).unwrap_or(Conflict::Error),
            checks_asserts: !matches!(given("plpgsql.check_asserts"), "off" | "false"),
            has_extra_checks: ["plpgsql.extra_errors", "plpgsql.extra_warnings"]
                .iter()
                .any(|name| !matches!(given(name), "" | "none")),
        };
        self.routines.insert(Arc::new(settings)).clone()
    }
}
