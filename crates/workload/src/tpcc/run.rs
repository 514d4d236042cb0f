//! The clients of TPC-C, and their report.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::inputs::{Input, NEW_ORDER};
use super::regions::Homes;
use super::transactions::{End, Terminal};
use super::{DISTRICTS, ENTER_SCHEMA, Scale, connect};
use crate::session::{CONNECT_PAUSE, CONNECT_TIMEOUT};
use crate::stats::Stats;
use crate::{Counts, Failure, Latencies, Options, Summary, WorkloadError};

/// Clients that pause begin within this time, about one mean pause, so that they do not march in step.
const RAMP_UP: Duration = Duration::from_secs(20);

/// The speed of a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pace {
    /// Each transaction follows the last one at once.
    Flat,
    /// With keying and think times, which allow 1.29 new orders a minute.
    Human,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Report {
    /// All transactions together. Their latencies include retries.
    pub summary: Summary,
    /// The completed transactions of each kind.
    pub kinds: BTreeMap<&'static str, Latencies>,
    /// Attempts that were repeated after a serialization failure or a deadlock.
    pub retries: u64,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, latencies) in &self.kinds {
            let [median, p90, p99] = [0.5, 0.9, 0.99].map(|share| latencies.quantile(share));
            writeln!(
                f,
                "{name:12} {:8}  median {median:.1?}, p90 {p90:.1?}, p99 {p99:.1?}",
                latencies.count()
            )?;
        }
        let orders = self.kinds.get(NEW_ORDER).map_or(0, Latencies::count) as f64;
        let rate = orders * 60.0 / self.summary.elapsed.as_secs_f64();
        write!(f, "{rate:.0} new orders a minute; {} retries\n{}", self.retries, self.summary)
    }
}

#[derive(Default)]
struct Tally {
    stats: Stats,
    kinds: BTreeMap<&'static str, Latencies>,
    retries: u64,
}

struct Shared {
    options: Options,
    scale: Scale,
    homes: Homes,
    pace: Pace,
    tally: Mutex<Tally>,
}

/// Clients that run.
pub struct Running {
    shared: Arc<Shared>,
    stop: watch::Sender<bool>,
    clients: JoinSet<()>,
    began: Instant,
}

/// Starts the clients on the tables of [`load`](super::load).
///
/// # Errors
/// No server answers, or the tables are missing.
pub fn start(options: Options, pace: Pace) -> BoxFuture<'static, Result<Running, WorkloadError>> {
    Box::pin(async move {
        let first = connect(&options.places).await?;
        let (scale, homes) = (Scale::read(&first).await?, Homes::read(&first, &options.places).await?);
        let shared = Arc::new(Shared { options, scale, homes, pace, tally: Mutex::default() });
        let stop = watch::Sender::new(false);
        let clients = (0..shared.options.clients)
            .map(|number| client(shared.clone(), number, stop.subscribe()))
            .collect();
        Ok(Running { shared, stop, clients, began: Instant::now() })
    })
}

impl Running {
    /// One line about the time since `before`, which becomes now.
    pub fn progress(&self, before: &mut Counts) -> String {
        self.shared.tally.lock().stats.progress(self.began.elapsed(), before)
    }

    /// Lets the clients end their transactions, and sums up.
    pub fn finish(self) -> BoxFuture<'static, Report> {
        Box::pin(async move {
            self.stop.send_replace(true);
            self.clients.join_all().await;
            let Tally { stats, kinds, retries } = std::mem::take(&mut *self.shared.tally.lock());
            Report { summary: stats.summary(self.began.elapsed()), kinds, retries }
        })
    }
}

async fn client(shared: Arc<Shared>, number: u64, mut stop: watch::Receiver<bool>) {
    let Shared { options, scale, homes, pace, tally } = &*shared;
    let mut rng = SmallRng::seed_from_u64(options.seed.wrapping_mul(1_000_003).wrapping_add(number));
    // With fewer clients than warehouses, each client serves several of one region in turn.
    let first = number as i32 % scale.warehouses + 1;
    let warehouses = (first..=scale.warehouses).step_by(options.clients as usize);
    let warehouses = warehouses.filter(|warehouse| homes.are_together(first, *warehouse)).cycle();
    let near = homes.places_near(first);
    let district = number as i32 / scale.warehouses % DISTRICTS + 1;
    // Regions take turns among the clients, so only every so many of them share these servers.
    let (mut place, mut connected) = (number as usize * near.len() / options.places.len(), None);
    let mut pause = RAMP_UP.mul_f64(rng.random());
    for warehouse in warehouses {
        if *stop.borrow() || *pace == Pace::Human && timeout(pause, stop.changed()).await.is_ok() {
            return;
        }
        if connected.is_none() {
            connected = shared.connect(near[place % near.len()]).await;
            place += 1;
        }
        let Some(terminal) = &mut connected else {
            tally.lock().stats.add_failure(Failure::unreachable());
            sleep(CONNECT_PAUSE).await;
            continue;
        };
        let input = Input::draw(&mut rng, *scale, (warehouse, district));
        let began = Instant::now();
        let ended = shared.complete(terminal, &input, began + options.limit).await;
        let mut tally = tally.lock();
        match ended {
            Ok(()) => {
                tally.stats.add_success(began.elapsed());
                tally.kinds.entry(input.name()).or_default().add(began.elapsed());
            }
            Err(failure) => {
                tally.stats.add_failure(failure);
                // Closing the connection rolls back, and the next place may be healthier.
                connected = None;
            }
        }
        pause = input.pause(&mut rng);
    }
}

impl Shared {
    async fn connect(&self, place: usize) -> Option<Terminal> {
        let connecting = async {
            let client = self.options.places[place].connect().await.ok()?;
            client.batch_execute(ENTER_SCHEMA).await.ok().map(|()| Terminal::new(client))
        };
        timeout(CONNECT_TIMEOUT, connecting).await.ok()?
    }

    /// Runs a transaction until it gets through without a conflict, or the deadline passes.
    async fn complete(
        &self,
        terminal: &mut Terminal,
        input: &Input,
        deadline: Instant,
    ) -> Result<(), Failure> {
        loop {
            let ended = match by(deadline, false, terminal.run(input, self.options.isolation)).await {
                Ok(end) => by(deadline, end == End::Commit, terminal.end(end)).await,
                Err(failure) => Err(failure),
            };
            match ended {
                Err(failure) if ["40001", "40P01"].contains(&failure.code.as_str()) => {
                    self.tally.lock().retries += 1
                }
                ended => return ended,
            }
            by(deadline, false, terminal.end(End::Rollback)).await?;
        }
    }
}

async fn by<T>(
    deadline: Instant,
    at_commit: bool,
    step: impl Future<Output = Result<T, tokio_postgres::Error>>,
) -> Result<T, Failure> {
    let answer = timeout_at(deadline, step).await.map_err(|_| Failure::timeout(at_commit))?;
    answer.map_err(|error| Failure::of(&error, at_commit))
}
