//! The regions of a REGIONAL BY ROW table, and the search for a unique key among them (docs/decisions/0133).
//!
//! ```text
//!   the gateway's region --hit--> done
//!          | miss
//!   all others at once --the first hit--> done, without the other answers
//!          | a region is away or slow
//!   the value's claim, and the one entry that it names
//! ```
//! A hit is final, because a unique value has one entry (W-2). A miss has read or locked the key in every region, or else
//! its claim.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use meridian_catalog::{DatabaseDesc, IndexId, IndexState, Regions, SchemaId, TableDesc};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_keys::{IndexKey, regional};
use meridian_kv_api::{LockWait, Locking, ReadLock, Reads};
use meridian_types::Key;

use super::{IndexWriter, corrupted};
use crate::context::Statement;
use crate::fragment::RowsAlong;

/// A search asks the claims too once a region takes so much longer than two round trips.
const PATIENCE: Duration = Duration::from_secs(1);

/// A key that was found, with its value.
pub type Hit = Option<(Key, Bytes)>;

/// Which of the transaction's writes a search sees.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Through {
    /// Those that the statement's operators see.
    Rows,
    /// All, as constraints need.
    Written,
}

/// The regions of a table's database, as one statement sees them.
#[derive(Clone, Copy, Debug)]
pub struct Homes<'s> {
    database: Option<&'s DatabaseDesc>,
    own: &'s str,
}

/// A bare key, or a prefix of one, in a region.
pub fn in_region(bare: &Key, region: &str) -> Result<Key> {
    regional::in_region(bare, region).map_err(corrupted)
}

impl<'s> Homes<'s> {
    /// For an index that is not regional.
    pub const NONE: Homes<'s> = Homes { database: None, own: "" };

    /// The regions that a table's rows may have.
    pub fn of(stmt: &'s Statement, table: &TableDesc) -> Homes<'s> {
        Homes::in_schema(stmt, table.schema)
    }

    pub(super) fn in_schema(stmt: &'s Statement, schema: SchemaId) -> Homes<'s> {
        let database =
            stmt.catalog.schema_by_id(schema).and_then(|s| stmt.catalog.database_by_id(s.database));
        let Some(database) = database else { return Homes::NONE };
        let Some(regions) = &database.notes.regions else { return Homes::NONE };
        let named = stmt.session.setting("gateway_region").and_then(|name| regions.all.get(name.as_str()));
        Homes { database: Some(database), own: named.unwrap_or(&regions.primary) }
    }

    fn regions(&self) -> Option<&'s Regions> {
        self.database?.notes.regions.as_ref()
    }

    /// The gateway's region; the primary one if the database lacks that.
    pub fn own(&self) -> &'s str {
        self.own
    }

    /// All regions, the gateway's first.
    pub fn all(&self) -> Vec<&'s str> {
        let names = self.regions().into_iter().flat_map(|regions| &regions.all);
        let mut all: Vec<&'s str> = names.map(String::as_str).collect();
        all.sort_by_key(|region| *region != self.own);
        all
    }

    /// Like [`Homes::all`], for an index whose entries cannot be found without regions.
    pub(crate) fn needed(&self) -> Result<Vec<&'s str>> {
        if self.database.is_some() { Ok(self.all()) } else { Err(no_regions()) }
    }

    /// A bare key in each region.
    pub fn everywhere(&self, bare: &Key) -> Result<Vec<Key>> {
        self.needed()?.into_iter().map(|region| in_region(bare, region)).collect()
    }

    /// Refuses a region that takes no new rows.
    pub(crate) fn check(&self, region: &str) -> Result<()> {
        let (Some(database), Some(regions)) = (self.database, self.regions()) else {
            return Err(no_regions());
        };
        regions.check_name(&database.name, region)
    }

    /// Looks up unique values, each of which has one of its `places` at most.
    pub async fn find(
        &self,
        stmt: &Statement,
        through: Through,
        places: &[Vec<Key>],
        locking: Locking,
    ) -> Result<Vec<Hit>> {
        self.find_with(Search { stmt, through, locking, along: None }, places).await
    }

    /// Like [`Homes::find_with`], for rows that the client gets or counts. A search under locks repeats its misses. While
    /// it waited in one region, a writer may have wounded it in another and moved the row there. The second search then
    /// meets the lost lock, and the statement is retried.
    pub(crate) async fn find_rows(&self, search: Search<'_>, places: &[Vec<Key>]) -> Result<Vec<Hit>> {
        let mut hits = self.find_with(search, places).await?;
        let missed: Vec<usize> =
            (0..hits.len()).filter(|at| hits[*at].is_none() && places[*at].len() > 1).collect();
        if missed.is_empty() || search.locking.wait == LockWait::SkipLocked {
            return Ok(hits);
        }
        let txn = &search.stmt.txn;
        if txn.id().is_some() && (search.locking.lock != ReadLock::None || txn.reads() == Reads::Locked) {
            let again: Vec<Vec<Key>> = missed.iter().map(|at| places[*at].clone()).collect();
            let found = Box::pin(self.find_with(search, &again)).await?;
            missed.into_iter().zip(found).for_each(|(at, hit)| hits[at] = hit);
        }
        Ok(hits)
    }

    pub(crate) async fn find_with(&self, search: Search<'_>, places: &[Vec<Key>]) -> Result<Vec<Hit>> {
        let (mut first, mut abroad) = (Probes::default(), BTreeMap::<String, Probes>::new());
        for (at, keys) in places.iter().enumerate() {
            for key in keys {
                // A single key need not be one of a regional index.
                let is_only = keys.len() == 1 && search.along.is_none();
                let region = if is_only { None } else { Some(regional::split(key).map_err(corrupted)?.0) };
                match region.filter(|region| region != self.own) {
                    Some(region) => abroad.entry(region).or_default().push(at, key),
                    None => first.push(at, key),
                }
            }
        }
        if !abroad.is_empty() {
            search.stmt.txn.expect_several_reads().map_err(crate::sql_error)?;
        }
        let mut hits: Vec<Hit> = vec![None; places.len()];
        Search { along: None, ..search }
            .ask(first)
            .await?
            .into_iter()
            .for_each(|(at, hit)| hits[at] = Some(hit));
        abroad.values_mut().for_each(|probes| probes.0.retain(|(at, _)| hits[*at].is_none()));
        abroad.retain(|_, probes| !probes.0.is_empty());
        let missing: BTreeSet<usize> =
            abroad.values().flat_map(|probes| &probes.0).map(|(at, _)| *at).collect();
        if missing.is_empty() {
            return Ok(hits);
        }
        let geography = search.stmt.kv.geography();
        let is_away =
            geography.spans_regions() && abroad.keys().any(|region| geography.nodes_in(region).is_empty());
        let patience = if is_away { Duration::ZERO } else { 2 * geography.farthest_round_trip() + PATIENCE };
        let mut claimed = Box::pin(async {
            tokio::time::sleep(patience).await;
            search.ask_claims(places, &missing).await
        })
        .fuse();
        let mut answers: FuturesUnordered<_> =
            abroad.into_values().map(|probes| search.ask(probes)).collect();
        let mut failure = None;
        while missing.iter().any(|at| hits[*at].is_none()) && !(answers.is_empty() && failure.is_none()) {
            let (answer, is_complete) = futures::select_biased! {
                answer = answers.select_next_some() => (answer, false),
                answer = claimed => match answer.transpose() {
                    Some(answer) => (answer, true),
                    None => continue,
                },
                complete => return failure.map_or(Ok(hits), Err),
            };
            match answer {
                Ok(found) => {
                    found.into_iter().for_each(|(at, hit)| hits[at] = Some(hit));
                    if is_complete {
                        break;
                    }
                }
                Err(error) if error.is_conflict || error.state == SqlState::QUERY_CANCELED => {
                    return Err(error);
                }
                // The regions can do without the claims.
                Err(_) if is_complete => {}
                // A region that fails does not matter if another one has the rows, or no claim names it.
                Err(error) => failure = Some(error),
            }
        }
        Ok(hits)
    }
}

/// Keys to read together, each with the number of its value.
#[derive(Default)]
struct Probes(Vec<(usize, Key)>);

impl Probes {
    fn push(&mut self, at: usize, key: &Key) {
        self.0.push((at, key.clone()));
    }
}

/// How [`Homes::find_with`] reads.
#[derive(Clone, Copy)]
pub(crate) struct Search<'a> {
    pub(crate) stmt: &'a Statement,
    pub(crate) through: Through,
    pub(crate) locking: Locking,
    /// Has another region send the rows of the entries that it finds.
    pub(crate) along: Option<&'a RowsAlong>,
}

impl Search<'_> {
    /// Finds all `wanted` values that exist, without asking a region that no claim names. Claims come before entries, as
    /// for writers. Returns `None` if the index has no claims.
    async fn ask_claims(
        self,
        places: &[Vec<Key>],
        wanted: &BTreeSet<usize>,
    ) -> Result<Option<Vec<(usize, (Key, Bytes))>>> {
        let (catalog, mut claims, mut entries) = (&self.stmt.catalog, Probes::default(), Probes::default());
        let mut writers = BTreeMap::new();
        for &at in wanted {
            let key = IndexKey::parse(places[at][0].as_bytes()).map_err(corrupted)?;
            let writer =
                writers.entry((key.table.get(), key.index.get())).or_insert_with_key(|(storage, index)| {
                    let table = catalog.table_of_storage(*storage)?;
                    let index =
                        table.index(IndexId(*index)).filter(|index| index.state == IndexState::Public)?;
                    IndexWriter::new(catalog, table, index).ok().filter(IndexWriter::has_claims)
                });
            // A claim that is skipped would pass for a missing one.
            let Some(writer) = writer.as_ref().filter(|_| self.locking.wait != LockWait::SkipLocked) else {
                return Ok(None);
            };
            claims.push(at, &writer.claim_key(&writer.identity(&places[at][0])?)?);
        }
        let search = Search { along: None, ..self };
        for (at, (_, claim)) in search.ask(claims).await? {
            let (_, bare) = regional::split(&places[at][0]).map_err(corrupted)?;
            let named = in_region(&bare, &regional::Claim::decode(&claim).map_err(corrupted)?.region)?;
            places[at].iter().filter(|key| **key == named).for_each(|key| entries.push(at, key));
        }
        search.ask(entries).await.map(Some)
    }

    async fn ask(self, probes: Probes) -> Result<Vec<(usize, (Key, Bytes))>> {
        let Search { stmt, through, locking, along } = self;
        let keys: Vec<Key> = probes.0.iter().map(|(_, key)| key.clone()).collect();
        let brought = match along {
            Some(along) => stmt.cancel.guard(along.look_up(stmt, &keys, locking)).await?,
            None => None,
        };
        let is_one = keys.len() == 1 && locking.wait != LockWait::SkipLocked;
        let values = match (brought, through) {
            (Some(values), _) => values,
            _ if keys.is_empty() => Vec::new(),
            (_, Through::Rows) if is_one => vec![stmt.wait(stmt.rows().get(keys[0].clone(), locking)).await?],
            (_, Through::Rows) => stmt.wait(stmt.rows().multi_get(keys, locking)).await?,
            (_, Through::Written) if is_one => vec![stmt.written_at(keys[0].clone(), locking).await?],
            (_, Through::Written) => stmt.written(keys, locking).await?,
        };
        Ok(probes
            .0
            .into_iter()
            .zip(values)
            .filter_map(|((at, key), value)| Some((at, (key, value?))))
            .collect())
    }
}

#[cold]
fn no_regions() -> SqlError {
    SqlError::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        "the database of a REGIONAL BY ROW table has no regions",
    )
    .with_hint("Give it those of the rows: ALTER DATABASE ... SET PRIMARY REGION ...")
}
