//! What one planning is told: [settings and values](crate::steering), and [hints](super::hints), which come first.

use std::sync::{LazyLock, Mutex};

use meridian_catalog::IndexDesc;
use meridian_datum::Datum;

use super::hints::Hints;
use super::probe::Probe;
use crate::logical::{Get, Rel};
use crate::steering::{EnabledMethods, PlanMethod, Steering};

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct Guide {
    pub(crate) enabled: EnabledMethods,
    pub(crate) hints: Hints,
    pub(super) values: Vec<Datum>,
    /// The estimates that depended on parameters, where somebody wants to know.
    pub(super) probes: Option<Mutex<Vec<Probe>>>,
}

/// For what is planned alike in every session.
pub(crate) static UNGUIDED: LazyLock<Guide> = LazyLock::new(Guide::default);

impl Guide {
    pub(crate) fn new(steering: Steering<'_>, hints: Option<&str>) -> Self {
        let hints = hints.map(Hints::parse).unwrap_or_default();
        Guide {
            enabled: steering.enabled,
            hints,
            values: steering.values.to_vec(),
            probes: Some(Mutex::default()),
        }
    }

    pub(crate) fn into_probes(self) -> Vec<Probe> {
        self.probes.and_then(|probes| probes.into_inner().ok()).unwrap_or_default()
    }

    /// Whether a table had better not be read by an index, `is_whole` or in part.
    pub(crate) fn shuns(&self, get: &Get, index: &IndexDesc, is_whole: bool) -> bool {
        let (enabled, named) = self.hints.of_scan(&get.alias).unwrap_or((self.enabled, &[]));
        if !named.is_empty() {
            return !named.contains(&index.name);
        }
        (is_whole && !enabled.has(PlanMethod::SeqScan))
            || (index.id != get.table.primary.id && !enabled.has(PlanMethod::IndexScan))
    }

    /// The methods enabled for a join.
    pub(crate) fn enabled_for(&self, left: &Rel, right: &Rel) -> EnabledMethods {
        self.hints.of_join(|| [aliases(left), aliases(right)].concat()).unwrap_or(self.enabled)
    }
}

/// The tables that are joined in a relation.
pub(super) fn aliases(rel: &Rel) -> Vec<&str> {
    match rel {
        Rel::Get(get) => vec![&get.alias],
        Rel::Join { left, right, .. } => [aliases(left), aliases(right)].concat(),
        Rel::Filter { input, .. } | Rel::Project { input, .. } | Rel::Guard { input } => aliases(input),
        _ => Vec::new(),
    }
}
