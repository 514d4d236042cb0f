//! Keeps descriptors that the previous release cannot read out of the catalog until their gate opens: [`Gate::Catalog3`],
//! or that of version 4.
//!
//! The store checks them, so the rule covers every writer: DDL, schema jobs and RESTORE.

mod commit_timestamps;
mod rights;
mod shared_tables;
mod tables;
mod values;

use meridian_datum::DataType;
use meridian_types::Gate;

use self::commit_timestamps::check_commit_timestamps;
use self::shared_tables::refuse_shared_tables;
use super::{CatalogChange, CatalogError, Descriptor};
use crate::extensions::EXTENSIONS;
use crate::{Hint, Lineage, Notes, Object, Returns, Sql, TableDesc, TypeKind};

const LATER_EXTENSIONS: [&str; 6] = ["bloom", "fuzzystrmatch", "intarray", "lo", "ltree", "tsm_system_rows"];
const LATER_TYPES: [&str; 2] = ["tid", "cid"];

type Refusal = fn(&[CatalogChange]) -> Result<(), CatalogError>;

/// Each check applies until its gate opens.
const REFUSALS: [(Gate, Refusal); 14] = [
    (Gate::Catalog4, refuse_numbered_definitions),
    (Gate::Sql4, refuse_newer_sql),
    (Gate::Families, refuse_shared_tables),
    (Gate::Sql5, refuse_sequence_options),
    (Gate::Sql5, refuse_search_and_closing),
    (Gate::Sql5, refuse_index_settings),
    (Gate::Families, refuse_families),
    (Gate::Regions4, refuse_regional_layout),
    (Gate::Migrations4, refuse_schedules),
    (Gate::Sql6, refuse_connector_hints),
    (Gate::Sql6, refuse_index_parts),
    (Gate::Sql6, refuse_later_index_settings),
    (Gate::Sql6, refuse_trigrams_of_citext),
    (Gate::Catalog3, refuse_later_features),
];

/// Refuses the first feature in `changes` whose gate is closed.
pub(super) fn check(changes: &[CatalogChange], is_open: impl Fn(Gate) -> bool) -> Result<(), CatalogError> {
    check_commit_timestamps(changes, is_open(Gate::Sql5))?;
    REFUSALS.into_iter().filter(|(gate, _)| !is_open(*gate)).try_for_each(|(_, refuse)| refuse(changes))
}

/// Refuses the first feature in `changes` that needs the gate.
fn refuse_later_features(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    changes.iter().find_map(in_change).map_or(Ok(()), |feature| Err(CatalogError::Gated { feature }))
}

/// Refuses definitions that name columns or locales as only version 4 does. DDL makes none before then, but a backup may have them.
fn refuse_numbered_definitions(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    let is_numbered =
        |change: &CatalogChange| match change.descriptor().and_then(|(_, descriptor)| descriptor) {
            Some(Descriptor::Object(Object::Routine(routine))) => routine.bound_body().is_some(),
            Some(Descriptor::Object(Object::View(view))) => view.query.numbers_fields(),
            Some(Descriptor::Object(Object::Collation(own))) => own.locale.canonical.is_some(),
            Some(Descriptor::Database(database)) => database.locale().canonical.is_some(),
            Some(Descriptor::Object(Object::Type(ty))) => {
                matches!(&ty.kind, TypeKind::Composite(c) if !c.dropped.is_empty())
            }
            Some(Descriptor::Table(table)) => {
                let conditions =
                    table.notes.security.policies.iter().flat_map(|p| p.using.iter().chain(&p.check));
                conditions.chain(table.materialized.iter().map(|m| &m.query)).any(Sql::numbers_fields)
            }
            _ => false,
        };
    match changes.iter().any(is_numbered) {
        true => Err(CatalogError::Gated { feature: "a definition of release 0.4" }),
        false => Ok(()),
    }
}

/// Refuses the descriptors of text search and of closed databases, which nodes below version 5 cannot decode.
fn refuse_search_and_closing(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    let feature = |change: &CatalogChange| match change.descriptor()?.1? {
        Descriptor::Object(Object::TextSearch(_)) => Some("CREATE TEXT SEARCH"),
        Descriptor::Database(database) if !database.allows_connections() => Some("ALLOW_CONNECTIONS false"),
        _ => None,
    };
    changes.iter().find_map(feature).map_or(Ok(()), |feature| Err(CatalogError::Gated { feature }))
}

/// Refuses the options of sequences that nodes below version 5 would ignore.
fn refuse_sequence_options(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    let feature = |change: &CatalogChange| match change.descriptor()?.1? {
        Descriptor::Object(Object::Sequence(s)) if s.keeps_order => Some("a sequence with ORDER"),
        Descriptor::Object(Object::Sequence(s)) => s.reversal.map(|_| "a bit-reversed sequence"),
        _ => None,
    };
    changes.iter().find_map(feature).map_or(Ok(()), |feature| Err(CatalogError::Gated { feature }))
}

/// Refuses row TTL and pg_cron, whose schedules nodes below version 4 would take for those of backups.
fn refuse_schedules(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    let feature = |change: &CatalogChange| match change {
        CatalogChange::CreateTable(table) | CatalogChange::ReplaceTable(table) => {
            table.ttl().map(|_| "row TTL")
        }
        CatalogChange::SetJob(job) => job.transition.as_ref()?.after.ttl().map(|_| "row TTL"),
        CatalogChange::CreateDatabase(database) | CatalogChange::ReplaceDatabase(database) => {
            database.notes.extensions.contains_key(crate::PG_CRON).then_some("pg_cron")
        }
        _ => None,
    };
    changes.iter().find_map(feature).map_or(Ok(()), |feature| Err(CatalogError::Gated { feature }))
}

/// Refuses the properties of databases that nodes below version 6 can't read.
fn refuse_connector_hints(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    let feature = |change: &CatalogChange| match change {
        CatalogChange::CreateDatabase(database) | CatalogChange::ReplaceDatabase(database) => {
            let dense = database.dense_era().map(|_| "transaction_ids = dense");
            dense.or(database.logs_all_tables().then_some("a slot of wal2json or test_decoding"))
        }
        _ => None,
    };
    changes.iter().find_map(feature).map_or(Ok(()), |feature| Err(CatalogError::Gated { feature }))
}

/// Refuses the listed parts of partitioned indexes, which nodes below version 6 can't read. Only a backup can have them.
fn refuse_index_parts(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    let has_parts = |change: &CatalogChange| match change {
        CatalogChange::CreateTable(table) | CatalogChange::ReplaceTable(table) => {
            table.notes.hints.keys().any(|(_, hint)| *hint == Hint::Parts)
        }
        _ => false,
    };
    match changes.iter().any(has_parts) {
        true => Err(CatalogError::Gated { feature: "an index ON ONLY a partitioned table" }),
        false => Ok(()),
    }
}

/// Refuses indexes of trigrams on `citext`, whose entries nodes below version 6 cannot compute.
fn refuse_trigrams_of_citext(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    fn has_one(table: &TableDesc) -> bool {
        table.all_indexes().any(|index| index.has_class_of_version_6(table))
            || table.successor.as_ref().is_some_and(|next| has_one(&next.table))
    }
    let makes_one = |change: &CatalogChange| match change {
        CatalogChange::CreateTable(table) | CatalogChange::ReplaceTable(table) => has_one(table),
        CatalogChange::SetJob(job) => job.transition.as_ref().is_some_and(|step| has_one(&step.after)),
        _ => false,
    };
    match changes.iter().any(makes_one) {
        true => Err(CatalogError::Gated { feature: "an index of trigrams on citext" }),
        false => Ok(()),
    }
}

/// Refuses indexes with settings, whose entries nodes below version 5 would compute without them. Only a backup can have them.
fn refuse_index_settings(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    let has_settings = |change: &CatalogChange| match change {
        CatalogChange::CreateTable(table) | CatalogChange::ReplaceTable(table) => {
            table.indexes.iter().any(|index| !index.settings.is_empty())
        }
        _ => false,
    };
    match changes.iter().any(has_settings) {
        true => Err(CatalogError::Gated { feature: "an index that depends on settings" }),
        false => Ok(()),
    }
}

/// Refuses indexes with settings that nodes below version 6 do not know. Only a backup can have them.
fn refuse_later_index_settings(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    let has_settings = |change: &CatalogChange| match change {
        CatalogChange::CreateTable(table) | CatalogChange::ReplaceTable(table) => {
            table.indexes.iter().any(|index| index.settings.needs_version_6())
        }
        _ => false,
    };
    match changes.iter().any(has_settings) {
        true => Err(CatalogError::Gated {
            feature: "an index that depends on postgres_version or timezone_abbreviations",
        }),
        false => Ok(()),
    }
}

/// Refuses tables with regional indexes, whose keys nodes below version 4 would misread. Only a backup can have them.
fn refuse_regional_layout(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    let is_regional = |change: &CatalogChange| match change {
        CatalogChange::CreateTable(table) | CatalogChange::ReplaceTable(table) => table.row_region.is_some(),
        _ => false,
    };
    match changes.iter().any(is_regional) {
        true => Err(CatalogError::Gated { feature: "a table with regional indexes" }),
        false => Ok(()),
    }
}

/// Refuses the tables of families, whose keys nodes below version 5 would not find.
fn refuse_families(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    let has_family = |change: &CatalogChange| match change {
        CatalogChange::CreateTable(table) | CatalogChange::ReplaceTable(table) => {
            table.family().is_some()
                || table.successor.as_ref().is_some_and(|next| next.table.family().is_some())
        }
        _ => false,
    };
    match changes.iter().any(has_family) {
        true => Err(CatalogError::Gated { feature: "a family of tables" }),
        false => Ok(()),
    }
}

fn in_change(change: &CatalogChange) -> Option<&'static str> {
    if let CatalogChange::SetJob(job) = change {
        return in_table(&job.transition.as_ref()?.after);
    }
    match change.descriptor()?.1? {
        Descriptor::Database(database) => in_notes(&database.notes),
        Descriptor::Schema(schema) => in_notes(&schema.notes),
        Descriptor::Table(table) => in_table(&table),
        Descriptor::Object(object) => in_object(&object).or_else(|| in_notes(&object.head().notes)),
    }
}

fn in_table(table: &TableDesc) -> Option<&'static str> {
    let mut partition_collations = table.partitioning.iter().flat_map(|p| p.collations.iter().flatten());
    if table.collated_parts().next().is_some()
        || table.foreign_keys.iter().any(|key| !key.equalities.is_empty())
        || partition_collations.any(|collation| collation.collator.is_some())
    {
        return Some("this collation");
    }
    if table.all_indexes().any(|index| index.has_later_method(table)) {
        return Some("this kind of index");
    }
    if table.partitioning.iter().flat_map(|p| p.types(table)).any(|ty| ty.user_type().is_some()) {
        return Some("a partition key of a user's type");
    }
    in_types(table.columns.iter().map(|column| &column.ty))
        .or_else(|| in_notes(&table.notes))
        .or_else(|| in_table(&table.successor.as_ref()?.table))
}

fn in_object(object: &Object) -> Option<&'static str> {
    match object {
        Object::EventTrigger(_) => Some("an event trigger"),
        Object::Collation(_) => Some("CREATE COLLATION"),
        Object::Routine(routine) if routine.returns == Returns::EventTrigger => Some("an event trigger"),
        Object::Routine(routine) => in_types((**routine).clone().types_mut().into_iter().map(|ty| &*ty)),
        Object::View(view) => in_types(view.columns.iter().map(|column| &column.ty)),
        Object::Operator(operator) => in_types(operator.operands.iter().chain([&operator.result])),
        Object::Cast(cast) => in_types([&cast.from, &cast.to]),
        Object::Type(ty) => match &ty.kind {
            TypeKind::Domain(domain) => in_types([&domain.base]),
            TypeKind::Composite(composite) => in_types(composite.fields.iter().map(|field| &field.ty)),
            TypeKind::Range(range) if range.subtype.extension().is_some() => {
                Some("a range of an extension's type")
            }
            TypeKind::Range(range) => in_types([&range.subtype]),
            TypeKind::Enum(_) | TypeKind::Multirange(_) => None,
        },
        Object::Sequence(_) | Object::Publication(_) | Object::TextSearch(_) | Object::Statistics(_) => None,
    }
}

fn in_types<'t>(types: impl IntoIterator<Item = &'t DataType>) -> Option<&'static str> {
    let is_of_later_extension = |ty: &DataType| {
        EXTENSIONS.iter().any(|e| Some(e.object) == ty.extension() && LATER_EXTENSIONS.contains(&e.name))
    };
    let is_later = |ty: &DataType| LATER_TYPES.contains(&ty.info().name) || is_of_later_extension(ty);
    types.into_iter().any(is_later).then_some("storing this type")
}

fn in_notes(notes: &Notes) -> Option<&'static str> {
    if notes.lineage != Lineage::default() {
        return Some("a table with INHERITS or OF");
    }
    if LATER_EXTENSIONS.iter().any(|name| notes.extensions.contains_key(*name)) {
        return Some("this extension");
    }
    notes.hints.iter().find_map(|((_, hint), value)| match hint {
        Hint::Collation if ["C", "POSIX", "default", "ucs_basic"].contains(&value.as_str()) => None,
        Hint::Collation | Hint::Locale => Some("this collation"),
        Hint::Available | Hint::Merge => Some("an available table"),
        Hint::Template => Some("IS_TEMPLATE"),
        Hint::WholeLog | Hint::DenseIds => Some("this property of a database"),
        Hint::Inherited | Hint::NoInherit => Some("inheritance"),
        Hint::Options => Some("a column option"),
        Hint::Parts => Some("an index ON ONLY a partitioned table"),
        Hint::Statistics
        | Hint::Storage
        | Hint::Compression
        | Hint::Identity
        | Hint::Clustered
        | Hint::Unlogged
        | Hint::Connections
        | Hint::Closed
        | Hint::Settings
        | Hint::Parameters => None,
    })
}

/// Refuses the descriptors that wait for [`Gate::Sql4`].
fn refuse_newer_sql(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    rights::refuse_newer_rights(changes)?;
    tables::refuse_later_tables(changes)?;
    values::refuse_newer_values(changes)?;
    refuse_later_routines(changes)
}

/// Refuses the routines, event triggers and extensions that nodes of release 0.3 can't read or run.
fn refuse_later_routines(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    const LATER: [&str; 4] = ["adminpack", "dblink", "moddatetime", "tablefunc"];
    let feature = |change: &CatalogChange| match change.descriptor()?.1? {
        Descriptor::Object(Object::Routine(routine)) => routine.symbol().map(|_| "a function in LANGUAGE C"),
        Descriptor::Object(Object::EventTrigger(trigger)) => {
            let is_later =
                trigger.event == crate::DdlEvent::Login || trigger.tags.iter().any(|tag| tag == "REINDEX");
            is_later.then_some("an event trigger for a login or for REINDEX")
        }
        Descriptor::Database(database) => {
            LATER.iter().any(|name| database.notes.extensions.contains_key(*name)).then_some("this extension")
        }
        _ => None,
    };
    changes.iter().find_map(feature).map_or(Ok(()), |feature| Err(CatalogError::Gated { feature }))
}
