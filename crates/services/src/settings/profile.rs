//! Decodes the roles and the settings that plans and values depend on.

use std::collections::BTreeMap;

use meridian_datum::{Abbreviations, Encoding, Formats, IntervalStyle, Thresholds, TimeZone};
use meridian_exec::RunProfile;
use meridian_plan::role::SelfGrant;
use meridian_plan::routine::syntax::Level;
use meridian_plan::routine::{BodyRules, Conflict};
use meridian_plan::{CustomSetting, EnabledMethods, PlanMethod};
use meridian_text::Config;

use super::{Settings, table, value};

/// Built-in settings that a job's statement or its values depend on. Three more have their own fields in the record.
const OF_JOBS: [&str; 22] = [
    "IntervalStyle",
    "array_nulls",
    "bytea_output",
    "check_function_bodies",
    "default_text_search_config",
    "extra_float_digits",
    "hnsw.ef_search",
    "hnsw.iterative_scan",
    "ivfflat.iterative_scan",
    "ivfflat.probes",
    "pg_trgm.similarity_threshold",
    "pg_trgm.strict_word_similarity_threshold",
    "pg_trgm.word_similarity_threshold",
    "postgres_version",
    "quote_all_identifiers",
    "row_security",
    "schema_change_locking",
    "serial_values",
    "spanner.default_sequence_kind",
    "timezone_abbreviations",
    "xmlbinary",
    "xmloption",
];

impl Settings {
    pub(super) fn profile(&self) -> RunProfile {
        let is_on = |name| &*self.value(name) == "on";
        let given = |name: &str| self.lookup(name).map_or("", |value| &**value);
        let self_grant = meridian_catalog::split_names(given("createrole_self_grant")).unwrap_or_default();
        let grants_itself = |option: &str| self_grant.iter().any(|word| word == option);
        let session_user = self.value("session_authorization");
        let role = Some(self.value("role")).filter(|role| &**role != "none");
        let role = role.unwrap_or_else(|| session_user.clone());
        let disabled = PlanMethod::SETTINGS.iter().filter(|(_, name)| &*self.value(name) == "off");
        let checks_shadowing = |setting: &str| {
            let mut checks = given(setting).split(',').map(str::trim);
            checks
                .any(|check| ["all", "shadowed_variables"].iter().any(|own| check.eq_ignore_ascii_case(own)))
        };
        let shadowing =
            [("plpgsql.extra_errors", Level::Exception), ("plpgsql.extra_warnings", Level::Warning)]
                .into_iter()
                .find_map(|(setting, level)| checks_shadowing(setting).then_some(level));
        let profile = RunProfile {
            is_unlisted: self.unlisted.as_ref() == Some(&role),
            is_restricted: false,
            session_user,
            role,
            postgres_version: super::version_in(&self.defaults),
            rights_version: super::version_in(&self.defaults).max(self.cluster_version),
            time_zone: self.time_zone(),
            date_style: value::date_style(&self.value("DateStyle")),
            formats: self.formats(),
            search_path: meridian_catalog::split_names(&self.value("search_path")).unwrap_or_default().into(),
            row_security: is_on("row_security"),
            imports_rows: is_on("import_rows"),
            lifts_forced_policies: false,
            self_grant: SelfGrant { inherits: grants_itself("inherit"), may_set: grants_itself("set") },
            checks_bodies: is_on("check_function_bodies"),
            body_rules: BodyRules { has_escapes: !is_on("standard_conforming_strings"), shadowing },
            random_serials: &*self.value("serial_values") == "random",
            reverses_sequences: !self.value("spanner.default_sequence_kind").is_empty(),
            plan_methods: EnabledMethods::all_except(disabled.map(|(method, _)| *method)),
            has_custom_plans: Choice::named(&self.value("plan_cache_mode")) != Choice::Generic,
            conflict: Conflict::named(given("plpgsql.variable_conflict")).unwrap_or(Conflict::Error),
            checks_asserts: value::parse_bool(given("plpgsql.check_asserts")) != Some(false),
            has_extra_checks: ["plpgsql.extra_errors", "plpgsql.extra_warnings"]
                .iter()
                .any(|name| !matches!(given(name), "" | "none")),
        };
        match &self.owner() {
            Some(owner) => RunProfile {
                lifts_forced_policies: self.owner.is_none(),
                is_unlisted: self.unlisted.as_ref() == Some(&owner.role),
                ..profile.as_owner(owner)
            },
            None => profile,
        }
    }

    /// The given settings that a job stores: those of [`OF_JOBS`], and the custom ones that its functions may read.
    pub fn for_job(&self) -> BTreeMap<String, String> {
        let given = self.defaults.iter().chain(&*self.session).chain(&*self.local);
        let stored = given.filter(|(name, _)| {
            OF_JOBS.contains(&name.as_str()) || table::find(name).is_none() && super::is_custom(name)
        });
        stored.map(|(name, value)| (name.clone(), value.to_string())).collect()
    }

    /// The custom settings that estimates may depend on; none if plans must be generic. A local value comes first.
    pub fn for_estimates(&self) -> Vec<CustomSetting> {
        if self.effective.plan_choice == Choice::Generic {
            return Vec::new();
        }
        let given = self.local.iter().chain(&*self.session).chain(&*self.defaults);
        given
            .filter(|(name, _)| name.contains('.'))
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    }

    /// The zone of the setting; only a change of it has it looked up again.
    fn time_zone(&self) -> TimeZone {
        let name = self.value("TimeZone");
        if self.effective.time_zone.name() == *name {
            return self.effective.time_zone.clone();
        }
        TimeZone::parse(&name).unwrap_or_default()
    }

    fn formats(&self) -> Formats {
        let is_on = |name| &*self.value(name) == "on";
        let text_search = self.value("default_text_search_config");
        let shares = [
            "pg_trgm.similarity_threshold",
            "pg_trgm.word_similarity_threshold",
            "pg_trgm.strict_word_similarity_threshold",
        ];
        Formats {
            interval_style: IntervalStyle::named(&self.value("IntervalStyle")).unwrap_or_default(),
            escapes_bytea: &*self.value("bytea_output") == "escape",
            xml_is_document: &*self.value("xmloption") == "document",
            xml_is_hex: &*self.value("xmlbinary") == "hex",
            extra_float_digits: self.value("extra_float_digits").parse().unwrap_or(1),
            array_nulls: is_on("array_nulls"),
            quotes_all_identifiers: is_on("quote_all_identifiers"),
            abbreviations: Abbreviations::named(&self.value("timezone_abbreviations")).unwrap_or_default(),
            page: Encoding::named(&self.value("client_encoding")).and_then(|e| e.page()),
            near_lists: self.value("ivfflat.probes").parse().ok().filter(|lists| *lists > 0),
            near_rows: self.value("hnsw.ef_search").parse().unwrap_or(40),
            near_lists_max: self
                .value("ivfflat.max_probes")
                .parse()
                .ok()
                .filter(|_| &*self.value("ivfflat.iterative_scan") != "off"),
            near_rows_max: self
                .value("hnsw.max_scan_tuples")
                .parse()
                .ok()
                .filter(|_| &*self.value("hnsw.iterative_scan") != "off"),
            similarity: Thresholds::new(shares.map(|name| self.value(name).parse().unwrap_or(0.5))),
            completes_rows: false,
            has_users_text_search: Config::named(text_search.trim_start_matches("pg_catalog.")).is_none(),
            text_search: Config::named(text_search.trim_start_matches("pg_catalog."))
                .unwrap_or_else(|| Formats::default().text_search),
        }
    }
}

/// `plan_cache_mode`
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Choice {
    Auto,
    Generic,
    Custom,
}

impl Choice {
    pub(crate) fn named(name: &str) -> Choice {
        match name {
            "force_generic_plan" => Choice::Generic,
            "force_custom_plan" => Choice::Custom,
            _ => Choice::Auto,
        }
    }
}
