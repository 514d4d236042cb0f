//! The part of the change log that lies in families (docs/decisions/0198).
//!
//! Invariant: a head that is committed at `s` lies in a family only if [`logging_families`] names that family in the
//! catalog of `s`. Writers check that with [`Directory::is_followed`], and readers follow those families.

use std::collections::BTreeSet;

use meridian_catalog::{CatalogSnapshot, DatabaseId, Locality, TableDesc, TableId};
use meridian_datum::Result;
use meridian_keys::change_log::Minute;
use meridian_keys::{self as keys, family};
use meridian_types::{FamilyKey, Gate, Key, Span, Timestamp};

use super::{COMMIT_WINDOW, Stream};
use crate::records;

/// A search for the next head ends after so many minutes or hours without one.
const PROBES_MAX: usize = 64;

/// The family in which transactions may log their changes to a table.
pub(super) fn logging_family(catalog: &CatalogSnapshot, table: &TableDesc) -> Option<keys::TableId> {
    let family = table.family().filter(|_| catalog.has(Gate::Sql6) && table.dropped_at.is_none())?;
    let is_logged = !catalog.logged_for(table).is_empty();
    is_logged.then(|| keys::TableId::new(family.id.0.into()))
}

/// The families in which the transactions of one database, or of any, may log. They ascend.
pub(crate) fn logging_families(
    catalog: &CatalogSnapshot,
    database: Option<DatabaseId>,
) -> Vec<keys::TableId> {
    let all: BTreeSet<TableId> = catalog.families().map(|family| family.id).collect();
    let is_here = |table: &TableDesc| {
        database.is_none_or(|id| catalog.schema_by_id(table.schema).is_some_and(|own| own.database == id))
    };
    let logging = |id| {
        catalog
            .family_tables(id)
            .filter(|table| is_here(table))
            .find_map(|table| logging_family(catalog, table))
    };
    all.into_iter().filter_map(logging).collect()
}

/// A tenant's directory in which a transaction has written a published row.
#[derive(Clone, Debug)]
pub(super) struct Directory {
    table: TableId,
    pub(super) prefix: Key,
}

impl Directory {
    /// `None` for a row outside of families.
    pub(super) fn of_row(table: TableId, key: &Key) -> Option<Directory> {
        let length = FamilyKey::parse(key.as_bytes())?.directory_len;
        Some(Directory { table, prefix: Key::copy_from(&key.as_bytes()[..length]) })
    }

    /// `true` if readers look here for the commits under a catalog, and any row of the database may lie here. A GLOBAL
    /// family would copy the rows of other tables to all regions.
    pub(super) fn is_followed(&self, catalog: &CatalogSnapshot) -> bool {
        let table = catalog.table(self.table).filter(|table| catalog.locality_of(table) != Locality::Global);
        let logging = table.and_then(|table| logging_family(catalog, table));
        logging.is_some() && logging == family::of(self.prefix.as_bytes())
    }
}

/// The families that one stream follows.
///
/// Invariant: `ids` are the logging families of all commits after the stream's place and up to `until`.
#[derive(Default)]
pub(super) struct FollowedFamilies {
    ids: Vec<keys::TableId>,
    until: Timestamp,
    /// The version of the catalog just after `until`; `None` if its families may be others.
    catalog_version: Option<u64>,
}

impl FollowedFamilies {
    /// Returns how far towards `until` the stream may go with one set of families.
    pub(super) async fn advance(&mut self, stream: &Stream, until: Timestamp) -> Result<Timestamp> {
        if self.until > stream.seen {
            return Ok(self.until.min(until));
        }
        let database = Some(stream.wanted.database);
        if self.catalog_version.is_none() {
            let catalog = stream.catalog_after(stream.seen).await?;
            (self.ids, self.catalog_version) =
                (logging_families(&catalog, database), Some(catalog.version()));
        }
        let last = Some(stream.catalog_after(until).await?.version());
        if last != self.catalog_version {
            for moment in stream.catalog_changes(until).await? {
                if logging_families(&*stream.catalog_after(moment).await?, database) != self.ids {
                    (self.until, self.catalog_version) = (moment, None);
                    return Ok(moment);
                }
            }
        }
        (self.until, self.catalog_version) = (until, last);
        Ok(until)
    }

    /// A time up to `until` before which no head has its key, if it commits after the stream's place.
    pub(super) async fn first_head(&self, stream: &Stream, until: Timestamp) -> Result<Timestamp> {
        if self.ids.is_empty() {
            return Ok(until);
        }
        let mut minute = Minute::of(stream.seen.saturating_sub(COMMIT_WINDOW));
        for _ in 0..PROBES_MAX {
            if minute.start() > until {
                break;
            }
            if minute == minute.hour() && !self.has_keys(stream, |id| minute.heads_of_hour(id)).await? {
                minute = minute.next_hour();
            } else if self.has_keys(stream, |id| minute.heads(id)).await? {
                break;
            } else {
                minute = minute.next();
            }
        }
        Ok(minute.start().min(until))
    }

    async fn has_keys(&self, stream: &Stream, span: impl Fn(keys::TableId) -> Span) -> Result<bool> {
        for id in &self.ids {
            if records::first_key(&*stream.kv, span(*id)).await?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The heads whose keys have times from `first` through `last`. Each family has at least one span, so that all its
    /// shards compare the stream's place with their horizon.
    pub(super) fn heads(&self, first: Timestamp, last: Timestamp) -> Vec<Span> {
        let minutes = std::iter::successors(Some(Minute::of(first.min(last))), |minute| Some(minute.next()))
            .take_while(|minute| *minute <= Minute::of(last));
        self.ids.iter().flat_map(|id| minutes.clone().map(move |minute| minute.heads(*id))).collect()
    }
}
