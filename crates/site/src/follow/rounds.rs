//! The standby's rounds. The next one is asked for while the last is ingested, so it already waits at the primary when
//! a synchronous commit needs it.

use std::time::Duration;

use futures::future::join_all;
use meridian_rpc::site::proto::follow_request::Kind;
use meridian_rpc::site::proto::{FollowNews, FollowPiece, FollowRound, FollowVersion};
use meridian_standby::frontier::Announcement;
use meridian_standby::planted::{Bug, is_planted};
use meridian_types::{Key, Span, Timestamp};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::pull::{LANES, ingest};
use super::tenure::{Stage, Tenure};
use super::wire::{announcements, ask_other, malformed, words};
use crate::SiteError;
use crate::metrics::count;

/// The time that a round covers, unless a commit waits. It must stay well within what leaders remember of recent keys.
const PAUSE: Duration = Duration::from_millis(100);

/// The same after a round without changes, since each round costs the standby a commit.
const PAUSE_IDLE: Duration = Duration::from_millis(250);

/// Rounds that may wait to be ingested.
const ROUNDS_AHEAD: usize = 2;

struct Round {
    after: Timestamp,
    until: Timestamp,
    versions: Vec<FollowVersion>,
    rest: Vec<FollowPiece>,
    announcements: Vec<(Timestamp, Announcement)>,
}

impl Tenure {
    /// Runs for ever.
    pub(super) async fn rounds(&self) {
        let (fetched, mut queue) = mpsc::channel(ROUNDS_AHEAD);
        let applying = async {
            while let Some(round) = queue.recv().await {
                self.apply(round).await;
            }
        };
        futures::join!(self.fetch_rounds(fetched), applying);
    }

    async fn fetch_rounds(&self, fetched: mpsc::Sender<Round>) {
        let (mut after, mut pause) = (self.progress.lock().reached, Duration::ZERO);
        while let Ok(place) = fetched.reserve().await {
            match self.fetch(after, pause).await {
                Ok(Some(round)) => {
                    self.succeeded(Stage::Fetch);
                    after = round.until;
                    pause =
                        if round.versions.is_empty() && round.rest.is_empty() { PAUSE_IDLE } else { PAUSE };
                    if is_planted(Bug::FrontierToldEarly) {
                        self.tell(FollowNews { frontier: after.as_nanos(), ..FollowNews::default() });
                    }
                    place.send(round);
                }
                Ok(None) => self.fell_behind(Stage::Fetch).await,
                Err(error) => self.failed(Stage::Fetch, error.to_string()).await,
            }
        }
    }

    /// `None` if the primary no longer has the versions.
    async fn fetch(&self, after: Timestamp, pause: Duration) -> Result<Option<Round>, SiteError> {
        let round = FollowRound { after: after.as_nanos(), pause_nanos: pause.as_nanos() as u64 };
        let reply = ask_other(&self.site, &self.header_with_run(), Kind::Round(round)).await?;
        self.heard.note(&self.site);
        let until = Timestamp::from_nanos(reply.until);
        if reply.is_too_old {
            return Ok(None);
        }
        self.adopt_runs(&reply, after).await?;
        if until <= after {
            return Err(malformed());
        }
        let announcements = announcements(&reply.versions)?;
        Ok(Some(Round { after, until, versions: reply.versions, rest: reply.rest, announcements }))
    }

    async fn apply(&self, round: Round) {
        let Round { after, until, versions, rest, mut announcements } = round;
        if is_planted(Bug::FrontierIsGreatest) {
            self.change(|progress| progress.advance(until, std::mem::take(&mut announcements)));
        }
        let pieces = Mutex::new(rest);
        let lanes: Vec<_> = (0..LANES).map(|lane| self.pull_pieces(lane, &pieces, (after, until))).collect();
        let ((), pulled) = futures::join!(self.ingest_all(&versions), join_all(lanes));
        announcements.extend(pulled.into_iter().flatten());
        self.change(|progress| progress.advance(until, announcements));
        count(&self.site.metrics.rounds, 1);
    }

    /// Tries until all is ingested, with ever smaller parts, so that each fits into a lease.
    async fn ingest_all(&self, mut versions: &[FollowVersion]) {
        let mut most = versions.len();
        while !versions.is_empty() {
            let (part, rest) = versions.split_at(most.min(versions.len()));
            self.waits_for(Stage::Ingest, format!("the standby's shards with {}", words(&extent(part))));
            match ingest(&self.site, part, self.lease_end()).await {
                Ok(closed) => {
                    self.progress.lock().ingested(closed);
                    (versions, most) = (rest, most.saturating_mul(2));
                }
                Err(error) => {
                    most = part.len().div_ceil(2);
                    self.failed(Stage::Ingest, error.to_string()).await;
                }
            }
        }
        self.succeeded(Stage::Ingest);
    }

    async fn pull_pieces(
        &self,
        lane: usize,
        pieces: &Mutex<Vec<FollowPiece>>,
        round: (Timestamp, Timestamp),
    ) -> Vec<(Timestamp, Announcement)> {
        let (mut announcements, mut rest) = (Vec::new(), None);
        while let Some(piece) = rest.take().or_else(|| pieces.lock().pop()) {
            let pulled = self.pull(lane, piece, Some(round)).await;
            announcements.extend(pulled.announcements);
            rest = pulled.rest;
        }
        announcements
    }
}

/// From the least key of some versions to the greatest.
fn extent(versions: &[FollowVersion]) -> Span {
    let keys = versions.iter().map(|version| &version.key);
    Span::new(Key::new(keys.clone().min().cloned().unwrap_or_default()), keys.max().cloned().map(Key::new))
}
