//! Compares the two sites: by queries, by `standby check`, and by the versions in their engines.

use std::sync::Arc;

use meridian_keys::{Scope, scope_of, version};
use meridian_rpc::site::proto::{FollowCheck, FollowRequest, follow_request, site_reply, site_request};
use meridian_storage::{Family, MemoryEngine, Reader};
use meridian_types::{Key, Span, Timestamp};
use meridian_workload::Place;
use tokio::task::JoinHandle;
use tokio_postgres::{Error, SimpleQueryMessage};

use super::pair::Pair;
use super::{EAST, NAMES, SitesReport, VIEWS, WEST};
use crate::run::check_tables;

/// Seconds within which every replica of a whole pair must have applied its rewinds.
const APPLIED_WITHIN: u32 = 20;

/// Runs statements on one connection, and returns the first column of all their rows.
async fn query(place: &dyn Place, statements: &[&str]) -> Result<Vec<String>, Error> {
    let (client, mut cells) = (place.connect().await?, Vec::new());
    for statement in statements {
        for message in client.simple_query(statement).await? {
            if let SimpleQueryMessage::Row(row) = message {
                cells.push(row.get(0).unwrap_or_default().to_owned());
            }
        }
    }
    Ok(cells)
}

async fn compare(standby: Arc<dyn Place>, primary: Arc<dyn Place>, sql: &str) -> Result<(), String> {
    let failed = |error| format!("{sql}: {error:?}");
    let mut copy = query(&*standby, &[sql, "SHOW read_timestamp"]).await.map_err(failed)?;
    let at = copy.pop().unwrap_or_default();
    let past = format!("SET read_staleness = 'read_timestamp {at}'");
    let original = query(&*primary, &[&past, sql]).await.map_err(failed)?;
    if copy == original {
        return Ok(());
    }
    Err(format!("S-1: at {at}, {sql} gives {original:?}, but {copy:?} at the standby's {standby:?}"))
}

/// A shared key in `span` with a version in `(after, until]`.
fn stored(engine: &MemoryEngine, span: &Span, after: Timestamp, until: Timestamp) -> Option<Key> {
    let mut cursor = engine.cursor(Family::Data, &version::versions_in(span));
    let mut more = cursor.first().expect("memory can be read");
    while more {
        let (row, at) = version::split(cursor.key()).expect("a version is written whole");
        if after < at && at <= until {
            let key = version::user_key(row).expect("a key was encoded");
            if scope_of(key.as_bytes()) == Scope::Shared {
                return Some(key);
            }
        }
        more = cursor.next().expect("memory can be read");
    }
    None
}

impl Pair {
    /// Starts to compare a query at a node of the standby with the primary's answer at the same timestamp.
    pub(super) fn start_comparison(&self, node: usize, sql: &'static str) -> JoinHandle<Result<(), String>> {
        self.spawn(compare(
            self.places(1 - self.primary).remove(node),
            self.places(self.primary).remove(0),
            sql,
        ))
    }

    pub(super) fn compare(&mut self, sql: &'static str) -> Result<(), String> {
        self.join(sql, self.start_comparison(0, sql))?
    }

    /// The first column of a query's rows.
    pub(super) fn query(&mut self, site: usize, sql: &str) -> Result<Vec<String>, String> {
        let (place, text) = (self.places(site).remove(0), sql.to_owned());
        let rows = self.spawn(async move { query(&*place, &[&text]).await });
        self.join(sql, rows)?.map_err(|error| format!("{sql}: {error:?}"))
    }

    /// A shared key in `span` of which a node of the site stores a version in `(after, until]`.
    pub(super) fn stored(
        &mut self,
        site: usize,
        span: &Span,
        after: Timestamp,
        until: Timestamp,
    ) -> Option<Key> {
        let world = &mut self.worlds[site];
        world.node_ids().into_iter().find_map(|node| stored(world.host(node).data(), span, after, until))
    }

    /// S-4: a site keeps nothing from between a view's cut and its beginning.
    pub(super) fn check_rewound(&mut self, site: usize) -> Result<(), String> {
        for change in self.status(site).history.iter() {
            let mut seconds = 0;
            while let Some(key) = self.stored(site, &Span::ALL, change.cut, change.beginning) {
                if seconds == APPLIED_WITHIN {
                    return Err(format!("S-4: {} keeps {key:?} above the cut of {change:?}", NAMES[site]));
                }
                seconds += 1;
                self.wait(1_000);
            }
        }
        Ok(())
    }

    /// `meridian standby check`
    pub(super) fn check_equal(&mut self) -> Result<(), String> {
        let reply = self.retry("standby check", |pair| {
            let kind = Some(follow_request::Kind::Check(FollowCheck {}));
            let check = site_request::Kind::Follow(FollowRequest { kind, ..FollowRequest::default() });
            let reply = pair.request(1 - pair.primary, check);
            match pair.join("standby check", reply)? {
                Some(site_reply::Kind::Follow(reply)) => Ok(reply),
                other => Err(format!("{other:?}")),
            }
        })?;
        if reply.is_equal { Ok(()) } else { Err(format!("S-1: the sites differ: {:?}", reply.lines)) }
    }

    /// The view service is another cluster, so a site cannot know the outcome of its receipts.
    fn check_foreign_receipt(&mut self) -> Result<(), String> {
        let outcome = self.retry("a foreign receipt", |pair| {
            let receipt = pair.query(VIEWS, "SHOW receipt")?.concat();
            Ok(pair.query(pair.primary, &format!("SELECT meridian.outcome('{receipt}')"))?.concat())
        })?;
        if outcome == "unknown" { Ok(()) } else { Err(format!("R-1: a foreign receipt is {outcome}")) }
    }

    /// Heals everything, and makes all final checks.
    pub(super) fn finish(&mut self) -> Result<SitesReport, String> {
        self.recover()?;
        let clients = self.clients.take().expect("the run has begun");
        let judged = self.spawn(clients.finish(self.primary, self.lossy.clone()));
        let counts = self.join("the clients' end", judged)??;
        self.catch_up()?;
        self.check_equal()?;
        for site in [EAST, WEST] {
            self.check_rewound(site)?;
            self.join("the check of the tables", self.spawn(check_tables(self.places(site))))??;
        }
        self.check_foreign_receipt()?;
        Ok(SitesReport { seconds: self.now() / 1_000, view: self.status(self.primary).view, counts })
    }
}
