//! Advice on the places where all tenants meet: sequences, lookup tables, and indexes outside of a family.

use meridian_catalog::{
    ForeignKeyDesc, Locality, Object, Part, Privileges, SequenceDesc, TableDesc, TableId, quote_ident,
};
use meridian_datum::DataType;

use super::tenants::{Holder, Layout};
use super::{Step, Survey, column_list, names, tenant_first};

/// Every node stores a shared table.
const SHARED_BYTES_MAX: i64 = 32 << 20;
/// Fewer events say little about a table's use.
const MANY: i64 = 1000;
/// Fewer changes are taken for a table's setup.
const FEW: i64 = 10;

/// `true` if `user` has far more rows than the table that it refers to.
pub(super) fn dwarfs(survey: &Survey<'_>, user: &TableDesc, table: &TableDesc) -> bool {
    survey.rows(user) >= MANY && (1..=survey.rows(user) / 100).contains(&survey.rows(table))
}

/// `true` for a small table that can become GLOBAL, and that is rarely written beside its `users`.
pub(super) fn suits(survey: &Survey<'_>, table: &TableDesc, users: &[&TableDesc]) -> bool {
    let is_able = survey.may_alter(table)
        && table.family().is_none()
        && table.partition.is_none()
        && table.partitioning.is_none()
        && !table.is_available()
        && !survey.is_nested_or_parent(table)
        && table.notes.placements.is_empty()
        && matches!(table.notes.locality, None | Some(Locality::Global));
    let (row_bytes, entry_bytes) = meridian_introspection::bytes_per_row(table, survey.catalog);
    let uses = users.iter().map(|user| survey.count(user, &["n_tup_ins", "n_tup_upd"])).max().unwrap_or(0);
    // The counts begin anew at a restart, and then every table looks rarely written.
    let is_observed = uses >= MANY || users.iter().all(|user| survey.rows(user) < MANY);
    // Each login writes its user.
    let is_read_plainly = !survey.habits.locks(table) && !names::means_users(&table.name);
    is_able
        && (is_observed && is_read_plainly || table.notes.locality.is_some())
        && survey.rows(table).saturating_mul(row_bytes + entry_bytes) <= SHARED_BYTES_MAX
        && survey.count(table, &["n_tup_upd", "n_tup_del"]) <= FEW.max(uses / MANY)
        // The counts do not tell a table's first load from later inserts.
        && survey.count(table, &["n_tup_ins"]) <= MANY.max(uses / FEW)
}

fn make_global(survey: &Survey<'_>, table: &TableDesc) -> Step {
    let (rows, changes) = (survey.rows(table), survey.count(table, &["n_tup_upd", "n_tup_del"]));
    let reason = format!(
        "Other tables refer to its {rows} rows, and {changes} updates and deletes were counted. \
         Each node then reads its own replica."
    );
    let price = "A write to it takes about 100 ms, or longer across regions. A missing parent may be reported only at COMMIT.";
    survey.alter(table, "SET LOCALITY GLOBAL", &reason, price)
}

fn cache(survey: &Survey<'_>, layout: &Layout<'_>, sequence: &SequenceDesc) -> Option<Step> {
    let (catalog, head) = (survey.catalog, &sequence.head);
    // A node's unused values are lost when it stops.
    let has_room = sequence.max.abs_diff(sequence.min) / sequence.increment.unsigned_abs() >= 1 << 30;
    let may_alter = survey.who.owns(catalog, head.id) && survey.may_in(head.schema, Privileges::USAGE);
    if sequence.keeps_order || !(sequence.asks_for_order() && has_room && may_alter) {
        return None;
    }
    let users = catalog.users(head.id).iter().map(|reference| TableId(reference.from.0.0));
    let owner = sequence.owned_by.as_ref().map(|(table, ..)| *table);
    let mut tables = owner.into_iter().chain(users).filter_map(|id| catalog.table(id));
    let table = tables
        .find(|table| layout.of_tenants.contains(&table.id) || survey.count(table, &["n_tup_ins"]) > MANY)?;
    let defaults = catalog.users(head.id).iter().filter_map(|reference| match reference.from {
        (user, Part::Default(column)) => Some((TableId(user.0), column)),
        _ => None,
    });
    let mut filled = sequence.owned_by.map(|(table, column, _)| (table, column)).into_iter().chain(defaults);
    let needs_order = filled.any(|(table, column)| survey.habits.needs_order(table, column));
    if needs_order || survey.habits.is_queue(table) {
        return None;
    }
    let values = if sequence.ty == DataType::Int8 { 1000 } else { 100 };
    Some(Step::new(
        &table.name,
        format!("ALTER SEQUENCE {} CACHE {values}", survey.qualified(head.schema, &head.name)),
        "Each value of an ordered sequence costs most nodes a round trip.",
        "Values no longer ascend across nodes, and a restart leaves a gap.",
    ))
}

/// Replaces a hidden index that has the tenant in a later column.
fn reorder_index(
    survey: &Survey<'_>,
    member: &Holder<'_>,
    key: &ForeignKeyDesc,
    reason: &str,
) -> Option<Step> {
    let table = member.table;
    let columns = column_list(table, &tenant_first(&member.tenant, &key.columns));
    let statement = format!("CREATE INDEX ON {} ({columns})", survey.name(table));
    let replaces = key.equalities.is_empty() && survey.may_in(table.schema, Privileges::CREATE);
    replaces.then(|| Step::new(&table.name, statement, reason, "One index build, online."))
}

/// The steps for a foreign key whose index lies outside of the tenant's shard.
fn key_index(
    survey: &Survey<'_>,
    layout: &Layout<'_>,
    table: &TableDesc,
    key: &ForeignKeyDesc,
) -> Option<Vec<Step>> {
    let member = layout.members.get(&table.id);
    let index = table.finder(key).filter(|index| !member.is_some_and(|member| member.leads(index)))?;
    let reason = format!("The index of foreign key {} adds a shard to each insert.", quote_ident(&key.name));
    if let Some(member) = member.filter(|member| member.tenant.iter().all(|id| key.columns.contains(id))) {
        return Some(vec![reorder_index(survey, member, key, &reason).filter(|_| index.is_internal)?]);
    }
    let parent = survey.catalog.table(key.parent).filter(|parent| !survey.habits.locks(parent))?;
    let is_shared = layout.shared.contains(&parent.id) || parent.is_on_every_node();
    let scans = survey.sums.of_index(survey.stmt, index.oid, "idx_scan")?.expect_int()?;
    let is_idle = scans == 0 && survey.count(table, &["n_tup_ins"]) >= MANY;
    let is_dispensable = if index.is_internal {
        is_shared || is_idle && !key.on_delete.writes() && survey.count(parent, &["n_tup_del"]) == 0
    } else {
        let users =
            table.enforced_keys().filter(|other| table.finder(other).is_some_and(|own| own.id == index.id));
        let is_plain =
            !index.unique && index.constraint_oid.is_none() && index.columns.len() == key.columns.len();
        is_shared && is_idle && is_plain && users.count() == 1
    };
    let lost = format!("Queries lose the index, which has had {scans} scans.");
    let price = format!(
        "Deleting a row of {}{} reads and locks all of {}. {lost}",
        quote_ident(&parent.name),
        if is_shared { ", changing its key or locking it FOR UPDATE" } else { " or changing its key" },
        quote_ident(&table.name),
    );
    let drop = format!("DROP INDEX {}", survey.qualified(table.schema, &index.name));
    let drop = (!index.is_internal).then(|| Step::new(&table.name, drop, &reason, &lost));
    let action = format!("ALTER CONSTRAINT {} SET (index = off)", quote_ident(&key.name));
    is_dispensable.then(|| drop.into_iter().chain([survey.alter(table, &action, &reason, &price)]).collect())
}

/// A GLOBAL table of an earlier release gets its replicas when it is declared again.
fn is_declared(survey: &Survey<'_>, table: &TableDesc) -> bool {
    let has_regions = survey.catalog.regions_of(table).is_some_and(|regions| regions.all.len() > 1);
    table.is_on_every_node() || has_regions && table.notes.locality == Some(Locality::Global)
}

pub(super) fn steps(survey: &Survey<'_>, layout: &Layout<'_>) -> Vec<Step> {
    let mut steps = Vec::new();
    let database = survey.catalog.database(survey.stmt.session.database());
    for object in database.into_iter().flat_map(|database| survey.catalog.database_objects(database.id)) {
        if let Object::Sequence(sequence) = object
            && !sequence.head.id.is_temporary()
        {
            steps.extend(cache(survey, layout, sequence));
        }
    }
    let shared =
        survey.tables.iter().filter(|table| layout.shared.contains(&table.id) && !is_declared(survey, table));
    steps.extend(shared.map(|table| make_global(survey, table)));
    for table in &survey.tables {
        let is_plain =
            table.partition.is_none() && table.partitioning.is_none() && table.row_region.is_none();
        if is_plain && layout.of_tenants.contains(&table.id) && survey.may_alter(table) {
            let keys = table.enforced_keys().filter(|key| !key.is_unindexed && !key.has_period);
            steps.extend(keys.filter_map(|key| key_index(survey, layout, table, key)).flatten());
        }
    }
    steps
}
