//! Decides whether a request runs in another region, and in which.
//!
//! It does if all of its tables but the GLOBAL ones are at home in that region, or its conditions name that region. The
//! plans name most tables. Those of functions and triggers are known from earlier runs. A wrong choice costs trips, and
//! changes no result.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, Locality, ObjectId, Part, Regions, Survival, TableDesc, TableId};
use meridian_datum::plain::check_binary_tids;
use meridian_datum::{Datum, write_binary};
use meridian_keys::IndexId;
use meridian_keys::regional::region_span;
use meridian_plan::needs::Need;
use meridian_plan::session::SessionStatement;
use meridian_plan::{ParsedStatement, PlannedStatement, StatementPlan};
use meridian_services::peers::message::{Bound, Column, Parameter};
use meridian_services::settings::staleness::Staleness;
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Gate, Key};
use parking_lot::RwLock;

use super::answers::Shelf;
use super::send::Request;
use super::tenant::{self, Run};
use super::visit::is_portable;
use crate::api::{Format, ResultSink};
use crate::cache::CachedPlan;
use crate::client::{Client, Origin};
use crate::protocol::simple::Query;
use crate::run::portal::Portal;
use crate::session::Session;
use crate::txn::Txn;

shortcut! {
    /// A request runs at the node that has its rows.
    const SENT_REQUESTS;
}

tunable! {
    /// More habits are all forgotten.
    pub(super) const HABITS_MAX: usize = 4096, small = 4;
    /// A longer request would not fit into one call.
    const REQUEST_BYTES_MAX: usize = 1 << 20, small = 512;
    /// The statements of a query string are planned once more to find their rows, so long scripts stay.
    const STATEMENTS_MAX: usize = 256, small = 4;
}

/// What the earlier runs of a kind of request have shown.
#[derive(Default)]
struct Habit {
    /// The objects of all runs.
    used: Vec<ObjectId>,
    needs_session: bool,
}

/// The habits of a node's requests, by [`kind_of`].
#[derive(Default)]
pub(super) struct Habits(RwLock<HashMap<u64, Habit>>);

impl Habits {
    pub(super) fn needs_session(&self, kind: u64) -> bool {
        self.0.read().get(&kind).is_some_and(|habit| habit.needs_session)
    }

    pub(super) fn note(&self, kind: u64, used: &[ObjectId], needs_session: bool) {
        let is_known = |habit: &Habit| {
            (habit.needs_session || !needs_session) && used.iter().all(|id| habit.used.contains(id))
        };
        if self.0.read().get(&kind).is_some_and(is_known) {
            return;
        }
        let mut habits = self.0.write();
        if HABITS_MAX.is_reached_by(habits.len()) {
            habits.clear();
        }
        let habit = habits.entry(kind).or_default();
        habit.needs_session |= needs_session;
        habit.used.extend(used);
        habit.used.sort_unstable_by_key(|id| id.0);
        habit.used.dedup();
    }
}

/// Equal for requests that differ only in their values, until the catalog changes.
pub(super) fn kind_of(plans: &[Arc<CachedPlan>], catalog: &CatalogSnapshot) -> u64 {
    let mut hash = DefaultHasher::new();
    catalog.plans_version().hash(&mut hash);
    for plan in plans {
        plan.planned.uses.iter().for_each(|id| id.0.hash(&mut hash));
        plan.shape.as_ref().map(|shape| Arc::as_ptr(shape) as usize).hash(&mut hash);
        match command(&plan.planned) {
            Some(SessionStatement::Call { routine, .. }) => routine.desc.head.id.0.hash(&mut hash),
            Some(SessionStatement::Do { .. }) => {
                plan.text()
                    .bytes()
                    .filter(|byte| !byte.is_ascii_digit())
                    .for_each(|byte| hash.write_u8(byte));
            }
            _ => {}
        }
    }
    hash.finish()
}

pub(super) fn command(planned: &PlannedStatement) -> Option<&SessionStatement> {
    if let StatementPlan::Session(statement) = &planned.plan { Some(statement) } else { None }
}

/// Precedes the commit of a request that has stayed: notes the objects that it has used.
pub(crate) fn learn(client: &mut Client, txn: &mut Txn) {
    let (kind, run) = (client.clock.habit.take(), client.clock.watched_run.take());
    let Some(t) = txn.open_mut().filter(|_| kind.is_some() || run.is_some()) else { return };
    t.gather_used();
    let Some(lease) = &t.attempt.lease else { return };
    if let Some(kind) = kind {
        client.factory.sent.habits.note(kind, lease.used_objects(), false);
    }
    if let Some(run) = run {
        let has_written =
            !t.attempt.kv_read_only && t.attempt.kv.as_ref().is_some_and(|kv| kv.written_bytes() > 0);
        tenant::learn(client, lease.base(), &run, lease.used_objects(), has_written);
    }
}

/// `false` for nearly all requests that stay, at the cost of one atomic load.
pub(crate) fn may_send(client: &Client, txn: &Txn, may_have_tenant: bool) -> bool {
    txn.is_idle() && (may_have_tenant || client.shared.kv.geography().spans_regions())
}

/// The catalog, if it has families or the session's database has regions, and a visit can stand in for the session.
fn portable_session(
    session: &mut Session,
    text: &str,
    sink: &dyn ResultSink,
) -> Option<Arc<CatalogSnapshot>> {
    let catalog = session.snapshot();
    if catalog.database(&session.client.database)?.notes.regions.is_none() {
        catalog.families().next()?;
    }
    let (effective, after_receipt) = {
        let settings = session.client.settings.lock();
        (settings.effective().clone(), settings.after_receipt())
    };
    let shared = &session.client.shared;
    let is_escaped = |text: &str| {
        text.contains('\\')
            && session
                .client
                .settings
                .lock()
                .show("standard_conforming_strings")
                .is_ok_and(|(_, v)| &*v != "on")
    };
    let is_portable = effective.sends_statements
        && !effective.enforces_home_region
        && effective.staleness == Staleness::Strong
        && !effective.partitions_dml
        && effective.transaction_timeout.is_none()
        && after_receipt.is_none()
        && matches!(session.client.origin, Origin::Client)
        && session.temporary.is_none()
        && session.listening.is_none()
        && !session.client.volatile.draws.is_seeded()
        && !session.client.is_replication
        && session.past.current.is_none()
        && !session.portals.any(|_| true)
        && sink.takes_encoded()
        && !REQUEST_BYTES_MAX.is_exceeded_by(text.len())
        && !is_escaped(text)
        && catalog.has(Gate::Regions4)
        && shared.kv.site_role().writes()
        && !shared.copies.is_used();
    let is_portable = is_portable
        && session.client.identity.has_its_roles(catalog.shared_roles(), &session.client.settings);
    // The audit log of the client's node has all of its statements, also those of functions.
    (is_portable && crate::audit::classes(&session.client) == 0 && SENT_REQUESTS.is_allowed())
        .then_some(catalog)
}

/// An access to a table by row, with its region; see [`PlannedStatement::named_regions`].
type Access = (TableId, Option<String>);

/// Where the rows are that a request needs of a table.
enum Place<'a> {
    Everywhere,
    Region(&'a str),
    /// In several regions, or where a placement says.
    Unknown,
}

fn place<'a>(
    catalog: &CatalogSnapshot,
    regions: &'a Regions,
    table: &TableDesc,
    named: &[Access],
) -> Place<'a> {
    let placement = catalog.placement_of(table, Part::Whole);
    let home = match catalog.locality_of(table) {
        Locality::Global => return Place::Everywhere,
        _ if placement.regions.is_some() || placement.leader.is_some() => None,
        Locality::Regional(None) => Some(&regions.primary),
        Locality::Regional(Some(home)) => regions.all.get(&home),
        Locality::ByRow => {
            let mut accesses =
                named.iter().filter(|(id, _)| *id == table.id).map(|(_, region)| region.as_deref());
            let first = accesses.next().flatten();
            first.filter(|_| accesses.all(|region| region == first)).and_then(|home| regions.all.get(home))
        }
    };
    home.map_or(Place::Unknown, |home| Place::Region(home))
}

/// The first key of a table's rows in a region.
fn first_key(table: &TableDesc, region: &str) -> Key {
    let id = meridian_keys::TableId::new(table.storage.0.into());
    match table.row_region {
        Some(_) => region_span(id, IndexId::PRIMARY, region).start,
        None => table.index_span(&table.primary).start,
    }
}

/// The regional tables of a request.
enum Tables<'a> {
    None,
    /// All lie in this region, which is not the node's.
    Abroad(&'a str, Vec<&'a TableDesc>),
}

/// Returns `None` if the tables among `objects` keep their request here.
fn tables_of<'a>(
    client: &Client,
    catalog: &'a CatalogSnapshot,
    objects: impl Iterator<Item = ObjectId>,
    named: &[Access],
) -> Option<Tables<'a>> {
    let regions = catalog.database(&client.database)?.notes.regions.as_ref()?;
    let own = client.shared.kv.geography().own_region()?;
    let (mut home, mut tables): (Option<&'a str>, Vec<&'a TableDesc>) = (None, Vec::new());
    for table in objects.filter_map(|id| catalog.table(TableId(id.0))) {
        match place(catalog, regions, table, named) {
            Place::Everywhere => {}
            Place::Region(region) if region != &*own && home.is_none_or(|home| home == region) => {
                home = Some(region);
                if tables.iter().all(|known| known.id != table.id) {
                    tables.push(table);
                }
            }
            Place::Region(_) | Place::Unknown => return None,
        }
    }
    Some(home.map_or(Tables::None, |home| Tables::Abroad(home, tables)))
}

/// Returns `None` if the plan alone keeps its request here.
fn may_go(
    client: &Client,
    catalog: &CatalogSnapshot,
    planned: &PlannedStatement,
    params: &[Datum],
) -> Option<Vec<Access>> {
    let named = planned.named_regions(params);
    let may_go = client.shared.kv.geography().spans_regions()
        && tables_of(client, catalog, planned.uses.iter().copied(), &named).is_some()
        && may_visit(client, catalog, planned);
    may_go.then_some(named)
}

fn may_visit(client: &Client, catalog: &CatalogSnapshot, planned: &PlannedStatement) -> bool {
    is_portable(planned)
        // An older node would take `spanner.readonly` for a custom setting.
        && (!client.settings.effective().forbids_writes || catalog.has(meridian_types::Gate::Sql5))
        && planned.as_of.is_none()
        && !matches!(&planned.plan, StatementPlan::Explain(explain) if !explain.analyze)
        && !planned.needs.all().iter().any(|need| matches!(need, Need::Virtual(..) | Need::At(..)))
}

/// A lone statement goes to its tenant's leader in this region, or else to the region of its rows.
fn choose_for_one(
    client: &mut Client,
    catalog: &CatalogSnapshot,
    text: Arc<str>,
    plan: &Arc<CachedPlan>,
    params: &[Datum],
) -> Option<Request> {
    if plan.may_have_tenant
        && may_visit(client, catalog, &plan.planned)
        && let Some(request) = tenant::choose(client, catalog, Run::new(catalog, &text, plan, params))
    {
        return Some(request);
    }
    let named = may_go(client, catalog, &plan.planned, params)?;
    choose(client, catalog, text, vec![plan.clone()], &named)
}

fn is_point_read(planned: &PlannedStatement) -> bool {
    match &planned.plan {
        StatementPlan::Explain(explain) => is_point_read(&explain.statement),
        plan => matches!(plan, StatementPlan::PointSelect(_)),
    }
}

fn choose(
    client: &mut Client,
    catalog: &CatalogSnapshot,
    text: Arc<str>,
    plans: Vec<Arc<CachedPlan>>,
    named: &[Access],
) -> Option<Request> {
    // The transaction must end with the request, and not before.
    let is_begin =
        |plan: &Arc<CachedPlan>| matches!(command(&plan.planned), Some(SessionStatement::Begin(_)));
    let is_commit =
        |plan: &Arc<CachedPlan>| matches!(command(&plan.planned), Some(SessionStatement::Commit { .. }));
    let is_block = plans.first().is_some_and(is_begin) && plans.last().is_some_and(is_commit);
    let inner = if is_block { &plans[1..plans.len() - 1] } else { &plans[..] };
    if inner.iter().any(|plan| is_begin(plan) || is_commit(plan)) {
        return None;
    }
    let kind = kind_of(&plans, catalog);
    client.clock.habit = Some(kind);
    let earlier = match client.factory.sent.habits.0.read().get(&kind) {
        Some(habit) if habit.needs_session => return None,
        Some(habit) => habit.used.clone(),
        None => Vec::new(),
    };
    let planned_uses = plans.iter().flat_map(|plan| plan.planned.uses.iter().copied());
    let Tables::Abroad(region, tables) = tables_of(client, catalog, planned_uses.chain(earlier), named)?
    else {
        return None;
    };
    let database = catalog.database(&client.database)?;
    let geography = client.shared.kv.geography();
    let nodes = geography.nodes_in(region);
    let may_write = inner.iter().any(|plan| !plan.planned.is_read_only || command(&plan.planned).is_some());
    let is_stored_nearby = tables.iter().all(|table| geography.is_stored_nearby(&first_key(table, region)));
    let leader = geography.leader_of(&first_key(tables.first()?, region));
    let has_own_quorum = database.notes.regions.as_ref()?.survival == Survival::Zone && nodes.len() > 1;
    let is_quicker_here = match inner {
        // Rows come from the near replica, and the commit costs one trip here and two there (docs/decisions/0140).
        // A node that has not met the shard yet finds out by running the request.
        _ if may_write => !has_own_quorum && (is_stored_nearby || leader.is_none()),
        [plan] if is_point_read(&plan.planned) => true,
        _ => is_stored_nearby && tables.len() == 1,
    };
    if is_quicker_here {
        return None;
    }
    let leader = leader.filter(|leader| nodes.contains(leader));
    let node = leader.or_else(|| nodes.get(client.info.lock().id as usize % nodes.len().max(1)).copied())?;
    Some(Request {
        node,
        shelf: Shelf::Home { database: database.id.0, region: region.to_owned() },
        catalog_version: catalog.version(),
        kind,
        text,
        portal: None,
        may_write,
        is_block,
        plans,
        sequences: None,
    })
}

fn reads_past(parsed: &ParsedStatement) -> bool {
    parsed.has_as_of() || parsed.has_past_queries()
}

/// The request for a query string outside a block, if it is to be sent.
pub(crate) fn of_query(session: &mut Session, query: &Query, sink: &dyn ResultSink) -> Option<Request> {
    let text = session.client.info.lock().query.clone();
    let catalog = portable_session(session, &text, sink)?;
    let (plans, named) = match query {
        Query::Empty => return None,
        Query::One(statement)
            if statement.plan.source.as_ref().is_some_and(|(parsed, _)| reads_past(parsed)) =>
        {
            return None;
        }
        Query::One(statement) => {
            return choose_for_one(&mut session.client, &catalog, text, &statement.plan, &statement.params);
        }
        Query::Several(statements) => {
            let stays = |parsed: &Arc<ParsedStatement>| {
                reads_past(parsed) || parsed.is_planned_late() || parsed.is_about_backups()
            };
            if STATEMENTS_MAX.is_exceeded_by(statements.len()) || statements.iter().any(stays) {
                return None;
            }
            let (mut plans, mut named) = (Vec::new(), Vec::new());
            for parsed in statements {
                let plan = session.plan(parsed, &[]).ok()?;
                named.extend(may_go(&session.client, &catalog, &plan.planned, &[])?);
                plans.push(Arc::new(plan));
            }
            (plans, named)
        }
    };
    choose(&mut session.client, &catalog, text, plans, &named)
}

/// The request for the first Execute of a portal outside a block, if it is to be sent.
pub(crate) fn of_portal(
    session: &mut Session,
    portal: &Portal,
    max_rows: u32,
    sink: &dyn ResultSink,
) -> Option<Request> {
    let text = portal.prepared.text().clone();
    let may_suspend = max_rows > 0 && portal.rows.is_some();
    let parsed = portal.prepared.parsed.as_ref()?;
    if !session.sync_follows || may_suspend || reads_past(parsed) || parsed.is_planned_late() {
        return None;
    }
    let catalog = portable_session(session, &text, sink)?;
    let plan = session.current_plan(&portal.prepared).ok()?;
    let (_, declared) = plan.source.as_ref()?;
    // A prepared statement keeps its literals as they were first read, and the visit would read them anew.
    let profile = session.client.settings.effective().profile.clone();
    let is_fresh = plan.is_planned_under(&profile) && !plan.has_read_clock;
    if !is_fresh {
        return None;
    }
    let request = choose_for_one(&mut session.client, &catalog, text, &plan, &portal.params)?;
    let mut parameters = Vec::new();
    for (value, ty) in portal.params.iter().zip(&plan.planned.param_types) {
        check_binary_tids(value).ok()?;
        let bytes = (!value.is_null()).then(|| {
            let mut bytes = Vec::new();
            write_binary(value, ty, &mut bytes);
            bytes
        });
        parameters.push(Parameter { oid: ty.oid(), value: bytes });
    }
    let fields = portal.rows.iter().flat_map(|rows| &rows.fields);
    let columns =
        fields.map(|field| Column { oid: field.data_type.oid(), is_binary: field.format == Format::Binary });
    let bound = Bound {
        declared: declared.iter().map(|ty| ty.oid()).collect(),
        parameters,
        columns: columns.collect(),
    };
    (!REQUEST_BYTES_MAX.is_exceeded_by(prost::Message::encoded_len(&bound)))
        .then_some(Request { portal: Some(bound), ..request })
}
