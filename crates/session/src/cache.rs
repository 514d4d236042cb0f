//! The plan cache of a session, keyed by statement text or by template.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use meridian_catalog::{CatalogReads, CatalogSnapshot, Object, TableId};
use meridian_datum::DataType;
use meridian_exec::statements::Sample;
use meridian_exec::{CompiledPoint, PlanInputs, RunProfile};
use meridian_plan::ddl::Ddl;
use meridian_plan::planned::CommandTag;
use meridian_plan::routine::KEY_COLUMN;
use meridian_plan::session::SessionStatement;
use meridian_plan::{ParsedStatement, PlannedStatement, StatementPlan};
use meridian_services::statistics::{Class, PlanCounts, Sender, Shape, Statistics};
use meridian_tuning::{shortcut, tunable};
use meridian_types::Timestamp;
use parking_lot::Mutex;

use crate::api::{Field, Format, RowDescription};

shortcut! {
    /// A text that comes again is not planned again.
    const KEPT_PLANS;
    /// A plan outlives the schema changes that planning has not looked at.
    const PLANS_OUTLIVE_CHANGES;
}

tunable! {
    /// Plans that one session keeps.
    const PLANS_MAX: usize = 512, small = 4;
    /// Longer texts are seldom sent twice.
    const TEXT_BYTES_MAX: usize = 16 << 10, small = 256;
    /// Templates without a plan that one session remembers.
    const TEMPLATES_MAX: usize = 1024, small = 4;
}

/// A schema change that is deferred to a job.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Defer {
    /// The statement that the job runs.
    pub(crate) statement: Arc<str>,
    /// When the change takes effect; `None` for as soon as possible.
    pub(crate) at: Option<Timestamp>,
}

/// A plan, with the data derived from it that all executions share.
#[derive(Debug)]
pub(crate) struct CachedPlan {
    pub(crate) planned: Arc<PlannedStatement>,
    /// The statement and its declared parameter types, for planning again. `None` for an empty query string, a cursor's
    /// query and a routine's statement.
    pub(crate) source: Option<(Arc<ParsedStatement>, Vec<DataType>)>,
    /// Later CREATE INDEX statements that were merged into this one.
    pub(crate) following: Vec<Arc<ParsedStatement>>,
    /// The statement is planned at Execute. New plans of it inherit this flag.
    pub(crate) is_late: bool,
    /// Planning has read the clock, as for the literal `'today'`.
    pub(crate) has_read_clock: bool,
    /// The statement's entry in the statistics, if it is counted.
    pub(crate) shape: Option<Arc<Shape>>,
    /// The part of these statistics that counts this plan.
    pub(crate) counts: Option<Arc<PlanCounts>>,
    /// The statement becomes a job.
    pub(crate) defer: Option<Defer>,
    /// It may be worth [sending](crate::sent) to a tenant's leader.
    pub(crate) may_have_tenant: bool,
    /// Codecs of a point statement.
    pub(crate) point: Option<CompiledPoint>,
    /// The role and the settings that it was planned under.
    pub(crate) profile: Option<Arc<RunProfile>>,
    /// The parts of `profile` that planning has read.
    pub(crate) read: PlanInputs,
    /// Custom plans for particular parameter values.
    pub(crate) custom: Mutex<crate::custom::CustomPlans>,
    /// The magnitudes of the probes under the settings that it was planned for, if a probe reads a setting.
    pub(crate) magnitudes: Option<Vec<Option<u8>>>,
    catalog_version: u64,
    /// A [`CatalogSnapshot::plans_version`] at which the plan is known to be valid.
    plans_version: AtomicU64,
    /// What planning has read of a committed catalog. Without this, any schema change invalidates the plan.
    catalog_reads: Option<CatalogReads>,
    /// The private catalog that was planned on, if any. It is compared by address, because after ROLLBACK another
    /// catalog may have the same version.
    private: Option<Weak<CatalogSnapshot>>,
    /// `true` if it has policies or views. They are planned differently for a read of the past.
    depends_on_present: bool,
    /// The version of the present catalog, if the plan was made for a read of the past.
    present_version: Option<u64>,
    /// The result columns, all in text format.
    pub(crate) rows: Option<Arc<RowDescription>>,
    /// The result columns in the formats last requested.
    formatted: Mutex<Option<Arc<RowDescription>>>,
}

impl CachedPlan {
    pub(crate) fn new(
        planned: PlannedStatement,
        source: Option<(Arc<ParsedStatement>, Vec<DataType>)>,
        point: Option<CompiledPoint>,
        catalog: &CatalogSnapshot,
        private: Option<&Arc<CatalogSnapshot>>,
    ) -> Self {
        let rows = planned.columns.as_ref().map(|columns| {
            // The key columns for `WHERE CURRENT OF` are hidden from the client.
            let shown = columns.iter().enumerate().filter(|(_, c)| !c.name.starts_with(KEY_COLUMN));
            let fields = shown.map(|(at, c)| Field {
                name: c.name.as_str().into(),
                table_oid: c.origin.0,
                column_number: c.origin.1,
                time_modifier: c.time_modifier,
                data_type: planned.wire_types.column(at, &c.ty),
                format: Format::Text,
            });
            Arc::new(RowDescription { fields: fields.collect(), picked: None })
        });
        let depends_on_present = planned.uses.iter().any(|id| {
            catalog.table(TableId(id.0)).is_some_and(|table| table.notes.security.enabled)
                || matches!(catalog.object(*id), Some(Object::View(_)))
        });
        CachedPlan {
            depends_on_present,
            may_have_tenant: crate::sent::may_have_tenant(&planned, catalog),
            present_version: catalog.present().map(|present| present.version()),
            planned: Arc::new(planned),
            source,
            following: Vec::new(),
            is_late: false,
            has_read_clock: false,
            shape: None,
            counts: None,
            defer: None,
            profile: None,
            read: PlanInputs::BASIC,
            custom: Mutex::default(),
            magnitudes: None,
            point,
            catalog_version: catalog.version(),
            plans_version: catalog.plans_version().into(),
            catalog_reads: None,
            private: private.map(Arc::downgrade),
            rows,
            formatted: Mutex::new(None),
        }
    }

    pub(crate) fn deferred(self, defer: Option<Defer>) -> Self {
        CachedPlan { defer, ..self }
    }

    /// `true` if names and policies mean the same as at planning. A prepared statement needs no more: as in PostgreSQL,
    /// it keeps its literals as they were first read.
    pub(crate) fn is_on_path(&self, now: &Arc<RunProfile>) -> bool {
        let is_same = |then: &Arc<RunProfile>| {
            Arc::ptr_eq(then, now)
                || then.search_path == now.search_path
                    && then.role == now.role
                    && then.row_security == now.row_security
                    && then.lifts_forced_policies == now.lifts_forced_policies
        };
        self.profile.as_ref().is_none_or(is_same)
    }

    /// `true` if planning the text under `now` would give this plan.
    pub(crate) fn is_planned_under(&self, now: &Arc<RunProfile>) -> bool {
        self.profile.as_ref().is_some_and(|then| self.read.are_equal_in(then, now))
    }

    /// `true` if planning the text under `now` would give its literals the same values.
    pub(crate) fn keeps_literals_under(&self, now: &Arc<RunProfile>) -> bool {
        self.profile.as_ref().is_none_or(|then| self.read.of_literals().are_equal_in(then, now))
    }

    /// Merges the following CREATE INDEX statements into this one, with the privileges and objects that they need.
    pub(crate) fn with_indexes(self, plans: &[CachedPlan], following: &[Arc<ParsedStatement>]) -> Self {
        let mut planned = PlannedStatement::clone(&self.planned);
        let mut needs = planned.needs.all().to_vec();
        for next in plans.iter().map(|plan| &plan.planned) {
            if let (StatementPlan::Ddl(first), StatementPlan::Ddl(ddl)) = (&mut planned.plan, &next.plan)
                && let (Ddl::CreateIndex { more, .. }, Ddl::CreateIndex { index, .. }) =
                    (&mut **first, &**ddl)
            {
                more.push(index.clone());
            }
            needs.extend_from_slice(next.needs.all());
            let uses: Vec<_> = next.uses.iter().filter(|id| !planned.uses.contains(id)).copied().collect();
            planned.uses.extend(uses);
        }
        planned.needs = needs.into();
        CachedPlan { planned: Arc::new(planned), following: following.to_vec(), ..self }
    }

    /// Attaches the statement's statistics entry. Session commands have none, but DECLARE and COPY count as their
    /// queries: a cursor's name may be new each time. Only a plan on a committed catalog gives a sample, so that a
    /// migration's own statements are not rehearsed.
    pub(crate) fn counted(self, statistics: &Statistics, sender: &Sender<'_>, is_committed: bool) -> Self {
        let Some((parsed, types)) = &self.source else { return self };
        let (text, planned) = match &self.planned.plan {
            StatementPlan::Session(command) => match (parsed.inner_text(), &**command) {
                (Some(text), SessionStatement::Declare { query, .. }) => (text, Some(&**query)),
                (Some(text), _) => (text, None),
                (None, _) => return self,
            },
            _ => (&*parsed.text, Some(&*self.planned)),
        };
        let class = match planned {
            Some(planned) => Class::of(planned),
            None if self.planned.is_read_only => Class::Select,
            None => Class::Write,
        };
        let shape = statistics.shape(text, class, sender);
        if let Some(planned) = planned.filter(|_| is_committed) {
            let sample = || Sample::of(text, types, planned, sender.catalog).map(Arc::new);
            // Version 0 is that of restored samples.
            statistics.note_sample(&shape, sender.catalog.plans_version() + 1, sample);
        }
        // A point query does not pass the cache at all, unless it reads stale.
        if let StatementPlan::PointSelect(_) = &self.planned.plan {
            shape.results.set_reason(Some(meridian_services::results::Reason::Point));
        }
        // A cursor's plan has further columns, and would look like a change of the query's plan.
        let own = planned.filter(|_| parsed.inner_text().is_none());
        let counts = own.and_then(|planned| statistics.plan_counts(&shape, planned, sender.catalog));
        CachedPlan { shape: Some(shape), counts, ..self }
    }

    /// Counts a retry in the statement's statistics.
    pub(crate) fn note_retry(&self) {
        if let Some(shape) = &self.shape {
            shape.note_retry();
        }
    }

    /// A placeholder for a statement that is planned at Execute. It is never current.
    pub(crate) fn late(parsed: &Arc<ParsedStatement>, declared: &[DataType]) -> Self {
        let mut plan = CachedPlan::empty();
        if let Some(planned) = Arc::get_mut(&mut plan.planned) {
            planned.param_types = declared.to_vec();
        }
        plan.source = Some((parsed.clone(), declared.to_vec()));
        CachedPlan { is_late: true, ..plan }
    }

    /// The plan of an empty query string.
    pub(crate) fn empty() -> Self {
        let planned = PlannedStatement {
            plan: StatementPlan::Session(Box::new(SessionStatement::Empty)),
            param_types: Vec::new(),
            columns: None,
            tag: CommandTag::Plain(""),
            ctes: Vec::new(),
            uses: Vec::new(),
            only_types: Vec::new(),
            needs: Default::default(),
            is_read_only: true,
            single_operation: false,
            writes_in_with: false,
            commit_timestamps_read: Vec::new(),
            grouping_keys: Vec::new(),
            locks_rows: false,
            guarded: Vec::new(),
            has_effects: false,
            runs_routines: false,
            writes_by_calls: false,
            calls_volatile: false,
            stride: Default::default(),
            is_costly: false,
            reads_clock: false,
            cacheable: false,
            as_of: None,
            notices: Vec::new(),
            probes: Vec::new(),
            wire_types: Default::default(),
            cursors: Default::default(),
        };
        CachedPlan::new(planned, None, None, &CatalogSnapshot::default(), None)
    }

    /// `true` if the plan is valid on this catalog.
    pub(crate) fn is_current(
        &self,
        catalog: &CatalogSnapshot,
        private: Option<&Arc<CatalogSnapshot>>,
    ) -> bool {
        let is_same = match (&self.private, private) {
            (None, None) => true,
            (Some(own), Some(private)) => std::ptr::eq(own.as_ptr(), Arc::as_ptr(private)),
            _ => false,
        };
        // Schema changes and commands depend on the exact catalog version.
        let is_exact = matches!(self.planned.plan, StatementPlan::Ddl(_) | StatementPlan::Session(_));
        is_same
            && (!self.depends_on_present || self.present_version == catalog.present().map(|p| p.version()))
            && (!is_exact || self.catalog_version == catalog.version())
            && (self.plans_version.load(Ordering::Relaxed) == catalog.plans_version()
                || self.outlives_changes(catalog))
    }

    /// `true` if the catalog differs from the plan's only in what planning has not read.
    #[cold]
    fn outlives_changes(&self, catalog: &CatalogSnapshot) -> bool {
        let holds = catalog.present().is_none()
            && self.catalog_reads.as_ref().is_some_and(|reads| reads.hold_in(catalog))
            && PLANS_OUTLIVE_CHANGES.is_allowed();
        if holds {
            self.plans_version.store(catalog.plans_version(), Ordering::Relaxed);
        }
        holds
    }

    /// Lets a plan that has read one committed catalog outlive the changes of other objects.
    pub(crate) fn depend_on(&mut self, reads: CatalogReads) {
        let reads_past = self.present_version.is_some()
            || self.source.as_ref().is_some_and(|(parsed, _)| parsed.has_past_queries());
        self.catalog_reads = (self.private.is_none() && !reads_past).then_some(reads);
    }

    /// The version of the catalog that the plan was made on.
    pub(crate) fn catalog_version(&self) -> u64 {
        self.catalog_version
    }

    fn texts(&self) -> impl Iterator<Item = &Arc<str>> {
        let own = self.source.iter().map(|(parsed, _)| parsed);
        own.chain(&self.following).map(|parsed| &parsed.text)
    }

    /// The statement's text without its terminator, followed by any merged statements.
    pub(crate) fn text(&self) -> Arc<str> {
        let texts: Vec<&str> = self.texts().map(|text| &**text).collect();
        texts.join("; ").into()
    }

    /// The total length of the statement texts.
    pub(crate) fn text_bytes(&self) -> usize {
        self.texts().map(|text| text.len()).sum()
    }

    /// `true` if both plans have the same parameter types, and result columns of the same names and types. Drivers
    /// keep both from their first Describe.
    pub(crate) fn has_same_result(&self, other: &CachedPlan) -> bool {
        let same_result = match (&self.rows, &other.rows) {
            (Some(a), Some(b)) => {
                a.fields.len() == b.fields.len()
                    && a.fields
                        .iter()
                        .zip(&b.fields)
                        .all(|(x, y)| x.data_type == y.data_type && x.name == y.name)
            }
            (None, None) => true,
            _ => false,
        };
        same_result && self.planned.param_types == other.planned.param_types
    }

    /// The result columns in the requested formats.
    pub(crate) fn rows_as(&self, formats: &[Format]) -> Option<Arc<RowDescription>> {
        let rows = self.rows.as_ref()?;
        let format_of = |i: usize| match formats {
            [] => Format::Text,
            [one] => *one,
            many => many.get(i).copied().unwrap_or_default(),
        };
        let fits = |d: &RowDescription| d.fields.iter().enumerate().all(|(i, f)| f.format == format_of(i));
        if fits(rows) {
            return Some(rows.clone());
        }
        let mut kept = self.formatted.lock();
        if let Some(known) = kept.as_ref().filter(|d| fits(d)) {
            return Some(known.clone());
        }
        let mut fresh = RowDescription::clone(rows);
        for (i, f) in fresh.fields.iter_mut().enumerate() {
            f.format = format_of(i);
        }
        let fresh = Arc::new(fresh);
        *kept = Some(fresh.clone());
        Some(fresh)
    }
}

/// The inputs of a plan, apart from the catalog and the profile, which the plan itself has.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct PlanKey {
    text: Arc<str>,
    types: Vec<DataType>,
}

#[derive(Debug)]
struct Entry {
    parsed: Arc<ParsedStatement>,
    plan: Arc<CachedPlan>,
    used: u64,
}

/// The state of a template without a cached plan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Template {
    /// Seen for the first time, so planning it may not pay.
    New,
    /// Seen before, and worth planning.
    Known,
    /// No single plan serves all its texts.
    Unfit,
}

/// The plans of a session, least recently used ones dropped first.
#[derive(Debug, Default)]
pub(crate) struct PlanCache {
    entries: HashMap<PlanKey, Entry>,
    clock: u64,
    /// Templates without a plan, and whether they are unfit.
    templates: HashMap<Arc<str>, bool>,
    /// Hashes of texts whose plans were not kept.
    passed: HashSet<u64>,
}

impl PlanCache {
    /// Returns a cached plan that is valid on this catalog and under this profile. An outdated one is dropped.
    pub(crate) fn get(
        &mut self,
        text: &Arc<str>,
        types: &[DataType],
        catalog: &CatalogSnapshot,
        private: Option<&Arc<CatalogSnapshot>>,
        profile: &Arc<RunProfile>,
    ) -> Option<(Arc<ParsedStatement>, Arc<CachedPlan>)> {
        let key = PlanKey { text: text.clone(), types: types.to_vec() };
        let entry = self.entries.get_mut(&key)?;
        if !entry.plan.is_current(catalog, private)
            || !entry.plan.is_planned_under(profile)
            || !KEPT_PLANS.is_allowed()
        {
            self.entries.remove(&key);
            return None;
        }
        self.clock += 1;
        entry.used = self.clock;
        Some((entry.parsed.clone(), entry.plan.clone()))
    }

    /// Caches a plan, unless it is not cacheable or its text is too long.
    pub(crate) fn put(
        &mut self,
        text: &Arc<str>,
        types: &[DataType],
        parsed: Arc<ParsedStatement>,
        plan: Arc<CachedPlan>,
    ) {
        if !plan.planned.cacheable || TEXT_BYTES_MAX.is_exceeded_by(text.len()) {
            return;
        }
        if PLANS_MAX.is_reached_by(self.entries.len()) {
            // Dropping a quarter at once spreads the cost of finding the oldest.
            let mut ages: Vec<u64> = self.entries.values().map(|e| e.used).collect();
            let (_, threshold, _) = ages.select_nth_unstable(PLANS_MAX.get() / 4);
            let threshold = *threshold;
            self.entries.retain(|_, e| e.used > threshold);
        }
        self.clock += 1;
        let key = PlanKey { text: text.clone(), types: types.to_vec() };
        self.entries.insert(key, Entry { parsed, plan, used: self.clock });
    }

    /// Records a use of a template without a plan, and returns its state.
    pub(crate) fn note_template(&mut self, template: &Arc<str>) -> Template {
        if let Some(is_unfit) = self.templates.get(template) {
            return if *is_unfit { Template::Unfit } else { Template::Known };
        }
        if TEMPLATES_MAX.is_reached_by(self.templates.len()) {
            self.templates.clear();
        }
        self.templates.insert(template.clone(), false);
        Template::New
    }

    /// `true` the first time that a text is seen whose template has come with other literals. Such texts seldom come again,
    /// and their plans would only push others out.
    pub(crate) fn is_passing(&mut self, template: &str, text: &str) -> bool {
        if TEMPLATES_MAX.is_reached_by(self.passed.len()) {
            self.passed.clear();
        }
        let hash = self.passed.hasher().hash_one(text);
        self.templates.get(template) == Some(&true) && self.passed.insert(hash)
    }

    pub(crate) fn mark_unfit(&mut self, template: &str) {
        if let Some(is_unfit) = self.templates.get_mut(template) {
            *is_unfit = true;
        }
    }

    /// Forgets everything (`DISCARD PLANS`).
    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        self.templates.clear();
    }
}
