//! The context that code runs in: its login, role, settings, restriction and clock.
//!
//! A context is a value, and never changes. A session makes a new profile whenever one of its settings changes. Evaluation
//! and planning are derived from it here, so neither can see a setting that a comparison of profiles would miss.
//!
//! | code | gets its context from |
//! |---|---|
//! | a function or a procedure | [`Call::enter`](crate::routine::Call::enter) |
//! | a cascade, a refresh, a merge | [`RunProfile::as_owner`] |
//! | a job | the role and the settings in its record |

use std::sync::Arc;

use meridian_catalog::{Authority, CatalogSnapshot};
use meridian_datum::{Clock, DateStyle, EvalContext, Formats, Observed, PostgresVersion, TimeZone};
use meridian_plan::routine::{BodyRules, Conflict};
use meridian_plan::{EnabledMethods, NO_VARIABLES, PlanContext, Steering};

/// The login of the node's own work. No role has this name, so that work has no privileges until it acts as an owner.
pub const NO_LOGIN: &str = "";

/// The owner of a function, a table or a view, whose code runs with the owner's privileges.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Owner {
    /// The role's name.
    pub role: Arc<str>,
    /// The code runs in a security-restricted operation, and may leave nothing in the session.
    pub is_restricted: bool,
}

/// A set of a profile's parts. A plan serves each profile that differs from its own in none of the parts that planning
/// has read, unless planning has read the clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PlanInputs(u8);

impl PlanInputs {
    /// The empty set.
    pub const NONE: PlanInputs = PlanInputs(0);
    /// The role, the version, the search path and the planner's switches. They count as read by every plan.
    pub const BASIC: PlanInputs = PlanInputs(1);
    const LOGIN: PlanInputs = PlanInputs(1 << 1);
    const TIME_ZONE: PlanInputs = PlanInputs(1 << 2);
    const DATE_STYLE: PlanInputs = PlanInputs(1 << 3);
    const FORMATS: PlanInputs = PlanInputs(1 << 4);
    /// Settings that the planner is not given.
    const OTHER: PlanInputs = PlanInputs(1 << 5);

    fn those(parts: impl IntoIterator<Item = (PlanInputs, bool)>) -> PlanInputs {
        PlanInputs(parts.into_iter().filter(|(_, is_in)| *is_in).fold(0, |all, (part, _)| all | part.0))
    }

    /// The parts that planning has read so far from a context of [`RunContext::plan`].
    pub fn read_from(ctx: &PlanContext<'_>) -> PlanInputs {
        PlanInputs::those([
            (Self::BASIC, true),
            (Self::LOGIN, ctx.session_user.was_read()),
            (Self::TIME_ZONE, ctx.eval.time_zone.was_read()),
            (Self::DATE_STYLE, ctx.eval.date_style.was_read()),
            (Self::FORMATS, ctx.eval.formats.was_read()),
        ])
    }

    /// Those of the parts that decide what a literal means.
    pub fn of_literals(self) -> PlanInputs {
        PlanInputs(self.0 & (Self::TIME_ZONE.0 | Self::DATE_STYLE.0 | Self::FORMATS.0))
    }

    /// `true` if no part is in both sets.
    #[inline]
    pub fn is_disjoint(self, other: PlanInputs) -> bool {
        self.0 & other.0 == 0
    }

    /// `true` if two profiles agree in these parts.
    #[inline]
    pub fn are_equal_in(self, then: &Arc<RunProfile>, now: &Arc<RunProfile>) -> bool {
        Arc::ptr_eq(then, now) || self.is_disjoint(then.differences(now))
    }
}

/// The part of a context that lasts from statement to statement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RunProfile {
    /// `session_user`
    pub session_user: Arc<str>,
    /// `current_user`, whose privileges count.
    pub role: Arc<str>,
    /// The client was let in under the name `role` although there is no such role, and may do everything.
    pub is_unlisted: bool,
    /// See [`Owner::is_restricted`].
    pub is_restricted: bool,
    /// `postgres_version`
    pub postgres_version: PostgresVersion,
    /// `TimeZone`
    pub time_zone: TimeZone,
    /// `DateStyle`
    pub date_style: DateStyle,
    /// `IntervalStyle`, `bytea_output` and the like.
    pub formats: Formats,
    /// `search_path`, with `$user` left in.
    pub search_path: Arc<[String]>,
    /// `row_security`
    pub row_security: bool,
    /// `import_rows`. It does not hold for an owner's code.
    pub imports_rows: bool,
    /// `role` is that of `restricted_role`. See [`Steering::lifts_forced_policies`].
    pub lifts_forced_policies: bool,
    /// `createrole_self_grant`
    pub self_grant: meridian_plan::role::SelfGrant,
    /// The version whose limits on rights apply: the later of `postgres_version` and the cluster's default.
    pub rights_version: PostgresVersion,
    /// `check_function_bodies`
    pub checks_bodies: bool,
    /// How the bodies of routines are read.
    pub body_rules: BodyRules,
    /// `serial_values` is `random`.
    pub random_serials: bool,
    /// `spanner.default_sequence_kind` is `bit_reversed_positive`.
    pub reverses_sequences: bool,
    /// The `enable_*` settings.
    pub plan_methods: EnabledMethods,
    /// `plan_cache_mode` allows plans for particular values.
    pub has_custom_plans: bool,
    /// `plpgsql.variable_conflict`
    pub conflict: Conflict,
    /// `plpgsql.check_asserts`
    pub checks_asserts: bool,
    /// `plpgsql.extra_errors` or `plpgsql.extra_warnings` is set.
    pub has_extra_checks: bool,
}

impl Default for RunProfile {
    /// The default settings, without a login.
    fn default() -> Self {
        RunProfile {
            session_user: NO_LOGIN.into(),
            role: NO_LOGIN.into(),
            is_unlisted: false,
            is_restricted: false,
            postgres_version: PostgresVersion::default(),
            time_zone: TimeZone::Utc,
            date_style: DateStyle::default(),
            formats: Formats::default(),
            search_path: Arc::new([]),
            row_security: true,
            imports_rows: false,
            lifts_forced_policies: false,
            self_grant: Default::default(),
            rights_version: PostgresVersion::default(),
            checks_bodies: true,
            body_rules: BodyRules::default(),
            random_serials: false,
            reverses_sequences: false,
            plan_methods: EnabledMethods::default(),
            has_custom_plans: true,
            conflict: Conflict::Error,
            checks_asserts: true,
            has_extra_checks: false,
        }
    }
}

impl RunProfile {
    /// The profile of an owner's code. A restriction stays in force, and work without a client gets the owner as login.
    #[must_use]
    pub fn as_owner(&self, owner: &Owner) -> RunProfile {
        let login = if &*self.session_user == NO_LOGIN { &owner.role } else { &self.session_user };
        RunProfile {
            session_user: login.clone(),
            role: owner.role.clone(),
            is_unlisted: self.is_unlisted && self.role == owner.role,
            is_restricted: self.is_restricted || owner.is_restricted,
            imports_rows: false,
            lifts_forced_policies: false,
            ..self.clone()
        }
    }

    /// The parts in which two profiles differ.
    pub(crate) fn differences(&self, other: &RunProfile) -> PlanInputs {
        // All fields are named, so a new one does not compile until it has a part.
        let RunProfile {
            session_user,
            role,
            is_unlisted,
            is_restricted,
            postgres_version,
            time_zone,
            date_style,
            formats,
            search_path,
            row_security,
            imports_rows,
            lifts_forced_policies,
            self_grant,
            rights_version,
            checks_bodies,
            body_rules,
            random_serials,
            reverses_sequences,
            plan_methods,
            has_custom_plans,
            conflict,
            checks_asserts,
            has_extra_checks,
        } = other;
        let is_basically_equal = self.role == *role
            && self.is_unlisted == *is_unlisted
            && self.is_restricted == *is_restricted
            && self.postgres_version == *postgres_version
            && self.search_path == *search_path
            && self.row_security == *row_security
            && self.imports_rows == *imports_rows
            && self.lifts_forced_policies == *lifts_forced_policies
            && self.self_grant == *self_grant
            && self.rights_version == *rights_version
            && self.checks_bodies == *checks_bodies
            && self.body_rules == *body_rules
            && self.random_serials == *random_serials
            && self.reverses_sequences == *reverses_sequences
            && self.plan_methods == *plan_methods
            && self.has_custom_plans == *has_custom_plans
            && self.conflict == *conflict;
        PlanInputs::those([
            (PlanInputs::BASIC, !is_basically_equal),
            (PlanInputs::LOGIN, self.session_user != *session_user),
            (PlanInputs::TIME_ZONE, self.time_zone != *time_zone),
            (PlanInputs::DATE_STYLE, self.date_style != *date_style),
            (PlanInputs::FORMATS, self.formats != *formats),
            (PlanInputs::OTHER, self.checks_asserts != *checks_asserts),
            (PlanInputs::OTHER, self.has_extra_checks != *has_extra_checks),
        ])
    }

    /// The search path without the schemas on which the role lacks USAGE.
    pub fn open_path(&self, catalog: &CatalogSnapshot, database: &str) -> Vec<String> {
        let who = Authority::of(catalog, &self.role, database, self.is_unlisted);
        who.open_path(catalog, database, &self.role, self.search_path.to_vec())
    }

    /// `true` if `eval` reads and writes values as this profile says.
    pub(crate) fn governs(&self, eval: &EvalContext) -> bool {
        *eval.time_zone == self.time_zone
            && *eval.date_style == self.date_style
            && *eval.formats == self.formats
            && eval.postgres_version() == self.postgres_version
    }

    /// Makes `eval` read and write values as this profile says.
    pub(crate) fn govern(&self, mut eval: EvalContext) -> EvalContext {
        (*eval.time_zone, *eval.date_style, *eval.formats) =
            (self.time_zone.clone(), self.date_style, self.formats);
        eval.with_postgres_version(self.postgres_version)
    }
}

/// The times of a statement, in microseconds of the PostgreSQL epoch. The code that it calls has the same.
#[derive(Clone, Debug)]
pub struct RunClock {
    /// `now()`
    pub transaction: i64,
    /// `statement_timestamp()`
    pub statement: i64,
    /// `clock_timestamp()`. Without a source, the statement's time stands in.
    pub source: Option<Clock>,
}

impl RunClock {
    /// A clock that stands at `now`.
    pub fn stopped(now: i64) -> RunClock {
        RunClock { transaction: now, statement: now, source: None }
    }

    pub(crate) fn of(eval: &EvalContext) -> RunClock {
        RunClock {
            transaction: eval.transaction_timestamp,
            statement: eval.statement_timestamp,
            source: eval.clock.clone(),
        }
    }
}

/// Everything that code can observe of the session that it runs in, apart from settings that it reads by name.
#[derive(Clone, Debug)]
pub struct RunContext {
    /// The login, the role, the restriction and the settings.
    pub profile: Arc<RunProfile>,
    /// The times.
    pub clock: RunClock,
}

impl RunContext {
    /// The inputs of built-in functions. `seed` starts their random numbers.
    pub fn eval(&self, seed: u64) -> EvalContext {
        let RunContext { profile, clock } = self;
        let mut eval =
            EvalContext::with_formats(profile.time_zone.clone(), profile.formats, clock.statement, seed);
        *eval.date_style = profile.date_style;
        (eval.transaction_timestamp, eval.clock) = (clock.transaction, clock.source.clone());
        eval.with_postgres_version(profile.postgres_version)
    }

    /// Calls `plan` with the planner's inputs. The caller adds those of its statement, such as parameter types.
    ///
    /// The evaluation context is a new one, so its `has_told_time` says whether this planning has read the clock, and
    /// [`PlanInputs::read_from`] which parts of the profile.
    pub fn plan<T>(
        &self,
        catalog: &CatalogSnapshot,
        database: &str,
        plan: impl FnOnce(PlanContext<'_>) -> T,
    ) -> T {
        let profile = &*self.profile;
        plan(PlanContext {
            snapshot: catalog,
            database,
            user: &profile.role,
            is_unlisted: profile.is_unlisted,
            session_user: &Observed::new(&*profile.session_user),
            row_security: profile.row_security,
            self_grant: profile.self_grant,
            rights_version: profile.rights_version,
            search_path: &profile.open_path(catalog, database),
            unquoted_body: None,
            is_built_in_body: false,
            param_types: &[],
            eval: &self.eval(0),
            variables: &NO_VARIABLES,
            random_serials: profile.random_serials,
            reverses_sequences: profile.reverses_sequences,
            checks_bodies: profile.checks_bodies,
            body_rules: profile.body_rules,
            steering: Steering {
                enabled: profile.plan_methods,
                values: &[],
                are_values_final: false,
                settings: &[],
                imports_rows: profile.imports_rows,
                lifts_forced_policies: profile.lifts_forced_policies,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(role: &str, is_restricted: bool) -> Owner {
        Owner { role: role.into(), is_restricted }
    }

    #[test]
    fn the_first_owner_becomes_the_login_of_work_without_a_client() {
        let definer =
            RunProfile::default().as_owner(&owner("table", true)).as_owner(&owner("function", false));
        assert_eq!((&*definer.session_user, &*definer.role), ("table", "function"));
        assert!(definer.is_restricted, "SECURITY DEFINER lifts no restriction");
    }
}
