//! The rows of `pg_settings`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use meridian_datum::{ArrayValue, DataType, Datum, PostgresVersion};

use super::table::{Access, Setting};
use super::value::{Kind, LONGEST_DELAY, Unit, parse_int, parse_real, print_real};
use super::{Settings, table};
use crate::settings::version::version_in;

/// The category of one of PostgreSQL's settings.
fn category(name: &str) -> Option<&'static str> {
    static BY_NAME: LazyLock<BTreeMap<&'static str, &'static str>> = LazyLock::new(|| {
        let (mut all, mut category) = (BTreeMap::new(), "");
        for line in include_str!("categories.txt").lines() {
            match line.strip_prefix("  ") {
                Some(names) => all.extend(names.split(' ').map(|name| (name, category))),
                None => category = line,
            }
        }
        all
    });
    BY_NAME.get(name).copied()
}

impl Setting {
    fn unit(&self) -> Unit {
        match self.kind {
            Kind::Int { unit, .. } | Kind::Bare { unit, .. } => unit,
            Kind::Delay { .. } => Unit::Milliseconds,
            _ => Unit::None,
        }
    }

    /// A value as `pg_settings` has it: a number is in the base unit, and does not name it.
    fn listed(&self, value: &str) -> Datum {
        if let (Kind::Delay { .. }, Some(delay)) = (self.kind, parse_real(value, self.unit())) {
            return Datum::from(print_real(delay));
        }
        let number = parse_int(value, self.unit()).filter(|_| self.unit() != Unit::None);
        number.map_or_else(|| Datum::from(value), |n| Datum::from(n.to_string()))
    }

    /// The columns that do not depend on the session.
    fn definition(&self, version: PostgresVersion) -> Vec<(&'static str, Datum)> {
        let (ty, bounds) = match self.kind {
            Kind::Bool => ("bool", None),
            Kind::Int { min, max, .. } => ("integer", Some([min, max].map(|n| n.to_string()))),
            Kind::Bare { max, .. } => ("integer", Some([0, max].map(|n| n.to_string()))),
            Kind::Real { min, max } => ("real", Some([min, max].map(print_real))),
            Kind::Delay { min } => ("real", Some([min, LONGEST_DELAY].map(print_real))),
            Kind::Mode => ("integer", Some([0, 0o777].map(|n: i32| n.to_string()))),
            Kind::Enum(_) => ("enum", None),
            _ => ("string", None),
        };
        let (context, description) = match self.access {
            Access::User => ("user", "Any session may set it."),
            Access::Superuser => ("superuser", "Superusers may set it."),
            Access::Fixed => ("user", "It takes only its default."),
            Access::Guarded => ("superuser", "It takes only its default."),
            Access::Login => ("backend", "Databases, roles and connections may set it."),
            Access::Role => ("superuser", "Superusers may set it for a role."),
            Access::Internal => ("internal", "A property of the server."),
            Access::Server => ("postmaster", "Sessions cannot set it."),
            Access::Reloaded => ("sighup", "Sessions cannot set it."),
        };
        let texts = [
            ("name", self.name),
            ("category", category(self.name).filter(|_| version.is_18()).unwrap_or("Meridian")),
            ("short_desc", description),
            ("context", context),
            ("vartype", ty),
        ];
        let mut row = Vec::from(texts.map(|(column, text)| (column, Datum::from(text))));
        row.extend(["min_val", "max_val"].into_iter().zip(bounds.into_iter().flatten().map(Datum::from)));
        row.extend(self.unit().name().strip_prefix(' ').map(|unit| ("unit", Datum::from(unit))));
        if let Kind::Enum(words) = self.kind {
            let words = words.iter().map(|word| Datum::from(*word)).collect();
            row.push(("enumvals", Datum::Array(ArrayValue::new(DataType::Text, words).into())));
        }
        row.extend([("boot_val", self.listed(self.default)), ("pending_restart", Datum::Bool(false))]);
        row
    }
}

fn listed(version: PostgresVersion) -> Vec<&'static Setting> {
    // PostgreSQL shows these only by name. Under 15 they stay listed, as in earlier releases.
    const UNLISTED: [&str; 5] =
        ["default_with_oids", "is_superuser", "role", "seed", "session_authorization"];
    let is_listed = |setting: &&Setting| {
        setting.name != table::RENEGOTIATION_LIMIT && (!version.is_18() || !UNLISTED.contains(&setting.name))
    };
    let mut all: Vec<_> = table::all(version).filter(is_listed).collect();
    all.sort_by_cached_key(|setting| setting.name.to_ascii_lowercase());
    all
}

impl Settings {
    /// All settings with their values, for `SHOW ALL`.
    pub fn all(&self) -> Vec<(String, String)> {
        listed(version_in(&self.defaults))
            .into_iter()
            .map(|s| (s.name.to_owned(), self.value(s.name).to_string()))
            .collect()
    }

    /// The rows by column name. `mode` gives the values that belong to the open transaction.
    pub(crate) fn rows(&self, mode: impl Fn(&str) -> Option<String>) -> Vec<Vec<(&'static str, Datum)>> {
        let row = |setting: &Setting| {
            let (mode, at_login) = (mode(setting.name), self.defaults.get(setting.name));
            let source = match at_login {
                _ if self.local.contains_key(setting.name) || self.session.contains_key(setting.name) => {
                    "session"
                }
                Some(_) if setting.can_be_given() => "client",
                Some(_) => "override",
                None => "default",
            };
            let value = mode.as_deref().or(self.lookup(setting.name).map(|value| &**value));
            let mut row = setting.definition(version_in(&self.defaults));
            row.extend([
                ("setting", setting.listed(value.unwrap_or(setting.default))),
                ("reset_val", setting.listed(at_login.map_or(setting.default, |value| &**value))),
                ("source", Datum::from(source)),
            ]);
            row
        };
        listed(version_in(&self.defaults)).into_iter().map(row).collect()
    }
}
