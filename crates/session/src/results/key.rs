//! Decides whether a statement may use the cache, and builds its key. Keys are compared whole.

use std::sync::Arc;

use meridian_datum::{Datum, Result, encode_values};
use meridian_exec::{Statement, sql_error, statement_snapshot};
use meridian_introspection::SessionInfo;
use meridian_kv_api::{ReadBound, ReadOnlyOptions, Reads};
use meridian_plan::{PlannedStatement, StatementPlan};
use meridian_services::results::look::{AGE_MAX, AGE_UNNAMED, Freshness};
use meridian_services::results::planted::Bug;
use meridian_services::results::{Habits, Mode, Reason};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Duration, Gate};

use crate::api::{Format, RowDescription};
use crate::cache::CachedPlan;
use crate::catalog_access::PastCatalog;
use crate::client::Client;
use crate::session::Session;
use crate::txn::Txn;

shortcut! {
    /// A repeated query is answered from the result cache.
    const CACHED_RESULTS;
}

tunable! {
    /// A query with a longer key is not cached.
    const KEY_BYTES_MAX: usize = 64 << 10, small = 1024;
}

/// The oids of `record` and `record[]`, whose encoded values do not tell the types of their fields.
const ANONYMOUS_ROWS: [u32; 2] = [2249, 2287];

/// Appends a text behind its length, so that no two lists of texts give the same bytes.
fn push(key: &mut Vec<u8>, text: &str) {
    key.extend((text.len() as u32).to_le_bytes());
    key.extend(text.as_bytes());
}

impl Session {
    /// The mode in which `planned` uses the cache. It is the query of `plan`, or the one that `plan` explains.
    pub(super) fn cache_mode(&self, plan: &CachedPlan, planned: &PlannedStatement) -> Result<Mode, Reason> {
        let t = &self.txn;
        let refuse = |applies: bool, reason: Reason| if applies { Err(reason) } else { Ok(()) };
        refuse(!planned.is_read_only || planned.has_effects, Reason::Locks)?;
        let has_own_snapshot = t.reads_committed_only();
        refuse(!(t.attempt.kv_read_only || has_own_snapshot) || t.calls.is_nested(), Reason::Transaction)?;
        let effective = self.client.settings.effective().into_owned();
        refuse(
            effective.result_cache == Mode::Off || self.client.shared.server.cluster.results_percent() == 0,
            Reason::Off,
        )?;
        refuse(self.past.current.is_some(), Reason::Past)?;
        refuse(!matches!(planned.plan, StatementPlan::Query(_)) && !self.txn.reads_stale(), Reason::Point)?;
        refuse(planned.uses.is_empty(), Reason::NoTable)?;
        refuse(self.private_catalog().is_some(), Reason::OwnCatalog)?;
        let knows_changes = match has_own_snapshot {
            true => self.snapshot().has(Gate::Reads3),
            false => t.attempt.kv.as_ref().is_some_and(|kv| kv.knows_changes()),
        };
        refuse(!knows_changes, Reason::Upgrade)?;
        refuse(plan.has_read_clock, Reason::Clock)?;
        refuse(!plan.is_planned_under(&effective.profile), Reason::Replan)?;
        refuse(!CACHED_RESULTS.is_allowed(), Reason::Off)?;
        Ok(effective.result_cache)
    }
}

impl Txn {
    /// `true` in a READ ONLY block at READ COMMITTED whose statements see nothing but their snapshots.
    fn reads_committed_only(&self) -> bool {
        let Some(kv) =
            self.attempt.kv.as_ref().filter(|_| self.modes.read_only && !self.attempt.kv_read_only)
        else {
            return false;
        };
        kv.reads() == Reads::Statement
            && kv.written_bytes() == 0
            && !kv.is_large()
            && !self.guards.has_table_locks
    }

    /// Lets a statement of such a block read its snapshot outside of the store's transaction, since only a read-only
    /// one can tell whether a result still holds.
    pub(super) fn on_own_snapshot(&self, statement: Statement) -> Statement {
        if self.attempt.kv_read_only {
            return statement;
        }
        statement.txn.take_snapshot();
        // Without a bound on the clock there is no snapshot, and the read fails as any other.
        let bound = statement_snapshot(&*statement.txn).map_or(ReadBound::Strong, ReadBound::At);
        let snapshot = statement.kv.begin_read_only(ReadOnlyOptions { bound, single_operation: false });
        statement.observed(snapshot.into(), None)
    }

    /// `true` in a read-only transaction of bounded staleness. Only there can a cached point query save a message.
    pub(crate) fn reads_stale(&self) -> bool {
        self.open().is_some_and(|t| t.attempt.began_stale && t.attempt.kv_read_only)
    }

    /// `true` if the statement has its snapshot to itself, and no frontier dictates it.
    pub(super) fn may_move_snapshot(&self) -> bool {
        self.open().is_some_and(|t| t.has_own_snapshots() && t.frontier().is_none())
    }
}

impl Client {
    /// The key of a query, and how many of the settings in `habits` it has. Without `rows`, all columns are text.
    pub(super) fn result_key(
        &self,
        txn: &Txn,
        plan: &CachedPlan,
        statement: &Statement,
        rows: Option<&Arc<RowDescription>>,
        habits: &Habits,
    ) -> Option<(Vec<u8>, usize)> {
        let (cache, [text, hints]) = (&self.shared.results, plan.source.as_ref()?.0.identity());
        let bytes = text.len() + statement.params.iter().map(Datum::heap_size).sum::<usize>();
        if KEY_BYTES_MAX.is_exceeded_by(bytes) {
            return None;
        }
        let (effective, given) = {
            let mut settings = self.settings.lock();
            (settings.effective().clone(), settings.for_results())
        };
        let mut key = Vec::with_capacity(bytes + given.len() + 128);
        key.extend(statement.catalog.version().to_le_bytes());
        key.extend(self.shared.kv.site_epoch().to_le_bytes());
        // A stale reader must not wait for a strong one, which a partition may hold up.
        key.push(txn.reads_stale().into());
        key.push(statement.session.is_unlisted().into());
        let role: &str = if cache.has(Bug::KeyLacksRole) { "" } else { &effective.role };
        for part in [&*self.database, role, &*given, text, hints] {
            push(&mut key, part);
        }
        // Trailing NULLs leave no bytes, so the values need a length too.
        let start = key.len() + 4;
        key.resize(start, 0);
        encode_values(&statement.params, &mut key);
        let length = (key.len() - start) as u32;
        key[start - 4..start].copy_from_slice(&length.to_le_bytes());
        for ty in &plan.planned.param_types {
            if ANONYMOUS_ROWS.contains(&ty.oid()) {
                return None;
            }
            key.extend(ty.oid().to_le_bytes());
        }
        let fields = rows.map_or(&[][..], |rows| &rows.fields[..]);
        let upto = fields.iter().rposition(|field| field.format == Format::Binary).map_or(0, |last| last + 1);
        key.extend((upto as u32).to_le_bytes());
        key.extend(fields[..upto].iter().map(|field| field.format as u8));
        let names = habits.settings.read();
        for name in names.iter().filter(|_| !cache.has(Bug::SettingIsNotCompared)) {
            let value = self.view.setting(name);
            push(&mut key, name);
            key.push(value.is_some().into());
            push(&mut key, &value.unwrap_or_default());
        }
        (!KEY_BYTES_MAX.is_exceeded_by(key.len())).then_some((key, names.len()))
    }

    /// `None` if the statement must read at its transaction's timestamp.
    pub(super) fn freshness(&self, txn: &Txn, past: &PastCatalog) -> Result<Option<Freshness>> {
        let Some(t) = txn.open().filter(|_| txn.may_move_snapshot()) else { return Ok(None) };
        let now = self.shared.kv.now().map_err(sql_error)?;
        let mut freshness = Freshness { least: now.latest(), age: Duration::ZERO, arrival: now.earliest() };
        if txn.reads_stale() {
            let staleness = self.settings.effective().staleness;
            let floors = if self.shared.results.has(Bug::HitIgnoresReceipt) {
                Default::default()
            } else {
                self.floors(past)?
            };
            if let ReadBound::AtLeast(least) = t.stale_bound(staleness, floors, now) {
                freshness.age = staleness.age().unwrap_or(AGE_UNNAMED).min(AGE_MAX);
                freshness.least = least.max(now.earliest().saturating_sub(freshness.age));
            }
        }
        Ok(Some(freshness))
    }
}
