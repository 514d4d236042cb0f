//! Decides whether a lone join or function runs at the leader of its tenant.
//!
//! No plan shows which argument of a function is the tenant. So a node watches the runs that stay: which directory they
//! have needed, which of their values spell it, and how many calls they took. A wrong choice costs trips, and changes no
//! result.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, Locality, Object, ObjectId, TableId, TableRef};
use meridian_datum::{DataType, Datum, EvalContext, parse_text};
use meridian_exec::table::IndexWriter;
use meridian_kv_api::trips;
use meridian_plan::session::SessionStatement;
use meridian_plan::{Literal, PlannedStatement, StatementPlan, Template};
use meridian_tuning::tunable;
use meridian_types::{FamilyKey, Gate, Key};
use parking_lot::Mutex;

use super::answers::Shelf;
use super::route::{HABITS_MAX, command, kind_of};
use super::send::Request;
use crate::cache::CachedPlan;
use crate::client::Client;

tunable! {
    /// A visit costs one call, a session and a plan, so a request with fewer calls stays.
    const CALLS_MIN: u64 = 3, eager = 1;
    /// So many runs in a row must be costly, because a first one also fills caches.
    const RUNS_MIN: u32 = 2, eager = 1;
    /// One of so many requests stays, to notice a new leader or a lower cost. A prime keeps out of step with clients' loops.
    const STAYS_EVERY: u32 = 61, small = 5;
    /// Later values of a request are not taken for its tenant.
    const VALUES_MAX: usize = 64, small = 4;
}

/// `true` for a statement that calls a routine, or that reads a family in several operations.
pub(crate) fn may_have_tenant(planned: &PlannedStatement, catalog: &CatalogSnapshot) -> bool {
    let counts = |id: &ObjectId| match catalog.table(TableId(id.0)) {
        Some(table) => table.family().is_some() && planned.is_read_only && !planned.single_operation,
        None => matches!(catalog.object(*id), Some(Object::Routine(_))),
    };
    match &planned.plan {
        StatementPlan::Query(_) => planned.uses.iter().any(counts),
        _ => matches!(command(planned), Some(SessionStatement::Call { .. })),
    }
}

/// A request of one statement.
pub(crate) struct Run {
    kind: u64,
    text: Arc<str>,
    plan: Arc<CachedPlan>,
    params: Vec<Datum>,
}

type Value = (Datum, DataType);

impl Run {
    pub(super) fn new(
        catalog: &CatalogSnapshot,
        text: &Arc<str>,
        plan: &Arc<CachedPlan>,
        params: &[Datum],
    ) -> Run {
        let kind = kind_of(std::slice::from_ref(plan), catalog);
        let params = params.iter().take(VALUES_MAX.cap(params.len())).cloned().collect();
        Run { kind, text: text.clone(), plan: plan.clone(), params }
    }

    fn may_write(&self) -> bool {
        !self.plan.planned.is_read_only || command(&self.plan.planned).is_some()
    }

    /// Its parameters, or else its literals.
    fn values(&self) -> Vec<Value> {
        let planned = &self.plan.planned;
        if !self.params.is_empty() {
            return self.params.iter().cloned().zip(planned.param_types.iter().cloned()).collect();
        }
        if let Some(SessionStatement::Call { args, .. }) = command(planned) {
            return args.iter().map(|arg| (arg.as_const().cloned().unwrap_or_default(), arg.ty())).collect();
        }
        let value = |literal: Literal| match literal {
            Literal::Int(number) => (Datum::Int(number), DataType::Int8),
            Literal::Text(text) => (Datum::from(text), DataType::Text),
        };
        Template::of(&self.text).into_iter().flat_map(|template| template.literals).map(value).collect()
    }
}

/// A request's value as that of a key column, if it can be one.
fn as_key_value(value: &Value, table: &TableRef, position: usize) -> Option<Datum> {
    converted(value, table.part_type(table.ordinal(table.primary.columns[position].column)))
}

/// A value in another type. Every value of a request is tried, so it may have any type.
fn converted((value, from): &Value, to: &DataType) -> Option<Datum> {
    let (from, to) = (from.base(), to.base());
    if from.same_type(&to) || from.is_integer() && to.is_integer() {
        return (!value.is_null()).then(|| value.clone());
    }
    let (Datum::Text(text) | Datum::Char(text)) = value else { return None };
    parse_text(&EvalContext::default(), text, &to).ok()
}

/// The start of the keys whose tenant begins with these values.
fn prefix_of(keys: &IndexWriter, tenant: &[Datum]) -> Option<Key> {
    let key = keys.bare_key(tenant).ok()?;
    let bytes = key.as_bytes();
    Some(Key::copy_from(FamilyKey::parse(bytes).map_or(bytes, |parsed| &bytes[..parsed.directory_len])))
}

/// Where the requests of one kind have their tenant.
struct Spelling {
    /// Any table of the family.
    table: TableRef,
    /// For each column of the tenant, the positions of the values that have always equalled it.
    positions: Vec<Vec<usize>>,
}

impl Spelling {
    fn find(
        catalog: &CatalogSnapshot,
        table: &TableRef,
        values: &[Value],
        directory: &Key,
    ) -> Option<Spelling> {
        let keys = IndexWriter::new(catalog, table, &table.primary).ok()?;
        let (mut tenant, mut positions): (Vec<Datum>, _) = (Vec::new(), Vec::new());
        for column in 0..table.family()?.tenant_columns {
            let fitting = |(at, value): (usize, &Value)| {
                let mut longer = tenant.clone();
                longer.push(as_key_value(value, table, column)?);
                directory.as_bytes().starts_with(prefix_of(&keys, &longer)?.as_bytes()).then_some(at)
            };
            let found: Vec<usize> = values.iter().enumerate().filter_map(fitting).collect();
            tenant.push(as_key_value(&values[*found.first()?], table, column)?);
            positions.push(found);
        }
        Some(Spelling { table: table.clone(), positions })
    }

    /// The positions that both have; `None` if a column has none left.
    fn shared_with(&self, other: &Spelling) -> Option<Spelling> {
        let shared = |(own, others): (&Vec<usize>, &Vec<usize>)| {
            let both: Vec<usize> = own.iter().copied().filter(|at| others.contains(at)).collect();
            (!both.is_empty() && self.table.family() == other.table.family()).then_some(both)
        };
        let positions = self.positions.iter().zip(&other.positions).map(shared).collect::<Option<_>>()?;
        Some(Spelling { table: self.table.clone(), positions })
    }

    /// `None` if values differ that were equal so far. Another run then tells them apart.
    fn directory(&self, catalog: &CatalogSnapshot, values: &[Value]) -> Option<Key> {
        let agreed = |(column, positions): (usize, &Vec<usize>)| {
            let mut all = positions.iter().map(|at| as_key_value(values.get(*at)?, &self.table, column));
            let first = all.next()??;
            all.all(|other| other.as_ref() == Some(&first)).then_some(first)
        };
        let tenant: Vec<Datum> = self.positions.iter().enumerate().map(agreed).collect::<Option<_>>()?;
        prefix_of(&IndexWriter::new(catalog, &self.table, &self.table.primary).ok()?, &tenant)
    }
}

struct Habit {
    spelling: Arc<Spelling>,
    /// See [`Request::sequences`].
    sequences: Arc<[ObjectId]>,
    costly_runs: u32,
    requests: u32,
}

/// The kinds of request whose last watched run was costly and within one directory.
#[derive(Default)]
pub(super) struct Habits(Mutex<HashMap<u64, Habit>>);

impl Habits {
    /// Counts a request. Returns `None` if it is to stay and be watched.
    fn next(&self, kind: u64) -> Option<(Arc<Spelling>, Arc<[ObjectId]>)> {
        let mut habits = self.0.lock();
        let habit = habits.get_mut(&kind).filter(|habit| RUNS_MIN.is_reached_by(habit.costly_runs))?;
        habit.requests = if STAYS_EVERY.is_reached_by(habit.requests + 1) { 0 } else { habit.requests + 1 };
        (habit.requests > 0).then(|| (habit.spelling.clone(), habit.sequences.clone()))
    }

    fn note(&self, kind: u64, seen: Option<(Spelling, Arc<[ObjectId]>)>) {
        let mut habits = self.0.lock();
        let (earlier, Some((seen, sequences))) = (habits.remove(&kind), seen) else { return };
        let continued = earlier.and_then(|habit| {
            Some((seen.shared_with(&habit.spelling)?, habit.costly_runs.saturating_add(1)))
        });
        let (spelling, costly_runs) = continued.unwrap_or((seen, 1));
        if HABITS_MAX.is_reached_by(habits.len()) {
            habits.clear();
        }
        habits.insert(kind, Habit { spelling: Arc::new(spelling), sequences, costly_runs, requests: 0 });
    }
}

/// The request for the tenant's leader, if that is known to be another node of this region.
pub(super) fn choose(client: &mut Client, catalog: &CatalogSnapshot, run: Run) -> Option<Request> {
    let (sent, geography) = (&client.factory.sent, client.shared.kv.geography());
    let habit = sent.tenants.next(run.kind);
    let found = habit
        .and_then(|(spelling, sequences)| Some((spelling.directory(catalog, &run.values())?, sequences)));
    let Some((directory, sequences)) = found else {
        trips::watch_directories();
        client.clock.watched_run = Some(Box::new(run));
        return None;
    };
    let node = geography.leader_of(&directory)?;
    if node == client.shared.cluster.local_node()
        || geography.is_abroad(node)
        || sent.habits.needs_session(run.kind)
    {
        return None;
    }
    Some(Request {
        node,
        shelf: Shelf::Directory(directory),
        catalog_version: catalog.version(),
        kind: run.kind,
        may_write: run.may_write(),
        text: run.text,
        portal: None,
        is_block: false,
        plans: vec![run.plan],
        sequences: catalog.has(Gate::Replication6).then_some(sequences),
    })
}

/// One of the used tables, if all but the GLOBAL ones are of one family.
fn table_of_family<'c>(catalog: &'c CatalogSnapshot, used: &[ObjectId]) -> Option<&'c TableRef> {
    let tables = used.iter().filter_map(|id| catalog.table(TableId(id.0)));
    let mut tables = tables.filter(|table| catalog.locality_of(table) != Locality::Global);
    let first = tables.next()?;
    tables.all(|table| table.family() == first.family()).then_some(first)
}

/// Precedes the commit of a watched run, which is one more call if the run has written.
pub(super) fn learn(
    client: &Client,
    catalog: &CatalogSnapshot,
    run: &Run,
    used: &[ObjectId],
    has_written: bool,
) {
    let seen = trips::sole_directory();
    let leader = seen.as_ref().and_then(|(directory, _)| client.shared.kv.geography().leader_of(directory));
    // A run at the leader says nothing of the cost elsewhere.
    if leader == Some(client.shared.cluster.local_node()) {
        return;
    }
    let costly = seen.filter(|(_, trips)| CALLS_MIN.is_reached_by(trips + u64::from(has_written)));
    let spelling = costly.and_then(|(directory, _)| {
        Spelling::find(catalog, table_of_family(catalog, used)?, &run.values(), &directory)
    });
    let sequences = || if run.may_write() { sequences_of(catalog, used) } else { Arc::default() };
    client.factory.sent.tenants.note(run.kind, spelling.map(|spelling| (spelling, sequences())));
}

/// The sequences that work on these objects names, or reaches through the defaults of tables.
fn sequences_of(catalog: &CatalogSnapshot, used: &[ObjectId]) -> Arc<[ObjectId]> {
    let reach = catalog.reach_of_work(used, "");
    let references = reach.tables().filter_map(|id| catalog.table(id)).flat_map(|table| table.references());
    let objects: BTreeSet<ObjectId> =
        references.map(|reference| reference.to.0).chain(used.iter().copied()).collect();
    objects.into_iter().filter(|id| catalog.sequence(*id).is_some()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_of_another_type_is_no_tenant_unless_it_is_the_text_of_one() {
        let values = [
            (Datum::Int(7), DataType::Int4),
            (Datum::Bool(true), DataType::Bool),
            (Datum::Float8(7.5), DataType::Float8),
            (Datum::Uuid([7; 16]), DataType::Uuid),
            (Datum::Null, DataType::Text),
            (Datum::from("7"), DataType::Text),
        ];
        let fitting =
            |to: DataType| values.iter().filter_map(|value| converted(value, &to)).collect::<Vec<_>>();
        assert_eq!(fitting(DataType::Text), [Datum::from("7")]);
        assert_eq!(fitting(DataType::Int8), [Datum::Int(7), Datum::Int(7)]);
        assert_eq!(fitting(DataType::Uuid), [Datum::Uuid([7; 16])]);
    }
}
