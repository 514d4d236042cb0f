//! Bank and list-append over tables by row, by table and GLOBAL, while regions are cut off and clocks drift.
//!
//! Beside the workload, a client in each region sends lone statements. It moves the workload's rows between regions,
//! races for unique values, adds children to parents anywhere, and counts in a far table.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use meridian_history::{History, Isolation, check_at};
use meridian_truetime::MasterFault;
use meridian_types::NodeId;
use meridian_workload::{Options as WorkloadOptions, Place, Recorder, by_name};
use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::SmallRng;
use tokio::time::timeout;
use tokio_postgres::SimpleQueryMessage;

use super::{AMERICA, ASIA, EUROPE, Globe, GlobeOptions, REGIONS, globe};
use crate::faults::Faults;
use crate::place::NodePlace;
use crate::planted::Planted;
use crate::run::{Buffer, Violation, check_tables};
use crate::time::absolute;
use crate::world::stream;

/// A client gives a transaction up after this long.
const LIMIT: Duration = Duration::from_secs(10);

/// Few values, so that clients meet.
const VALUES: u64 = 6;

/// Queries that find nothing in a sound database. The last compares searches by foreign key with a scan.
const FINDS_NOTHING: [&str; 3] = [
    "SELECT email || '' FROM person GROUP BY 1 HAVING count(*) > 1",
    "SELECT id FROM pet WHERE owner::text NOT IN (SELECT id::text FROM person)",
    "SELECT id FROM person p WHERE (SELECT count(*) FROM pet WHERE owner = p.id)
        <> (SELECT count(*) FROM pet WHERE owner::text = p.id::text)",
];

/// Runs one seed for so long, and describes the run. Even seeds run bank, and odd ones list-append.
///
/// # Errors
/// A promise was broken. The text lists the faults.
pub fn regional_histories(seed: u64, time: Duration, planted: Planted) -> Result<String, Violation> {
    let nodes_per_region = if seed % 4 == 3 { 1 } else { 3 };
    globe(seed, GlobeOptions { nodes_per_region, is_calm: false, planted }, move |globe| {
        let mut events = Vec::new();
        run(globe, seed, time, &mut events).map_err(|what| format!("{what}\n{}", events.join("\n")))
    })
}

fn schema(name: &str, has_zones: bool, rng: &mut SmallRng) -> Vec<String> {
    let in_europe = format!("REGIONAL BY TABLE IN \"{EUROPE}\"");
    let mut statements = vec![
        format!("ALTER DATABASE defaultdb SET PRIMARY REGION \"{AMERICA}\""),
        format!("ALTER DATABASE defaultdb ADD REGION \"{EUROPE}\""),
        format!("ALTER DATABASE defaultdb ADD REGION \"{ASIA}\""),
    ];
    match rng.random_range(0..4) {
        0 => statements.push("ALTER DATABASE defaultdb SURVIVE REGION FAILURE".to_owned()),
        1 if has_zones => statements.push("ALTER DATABASE defaultdb SET REGIONAL AUTONOMY '1min'".to_owned()),
        _ => {}
    }
    let localities = ["REGIONAL BY ROW", in_europe.as_str(), "GLOBAL"];
    let mut tables = format!(
        "CREATE TABLE kind (id int PRIMARY KEY) LOCALITY GLOBAL;
         CREATE TABLE person (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), email text UNIQUE) LOCALITY REGIONAL BY ROW;
         CREATE TABLE pet (id bigserial PRIMARY KEY, owner uuid REFERENCES person ON DELETE CASCADE,
             kind int REFERENCES kind ON DELETE CASCADE) LOCALITY REGIONAL BY ROW;
         CREATE INDEX ON pet (owner);
         CREATE TABLE tally (id int PRIMARY KEY, n bigint) LOCALITY {in_europe};"
    );
    let mut rows = "INSERT INTO tally VALUES (1, 0); INSERT INTO kind VALUES (0), (1);".to_owned();
    if name == "bank" {
        for (table, locality) in [localities[0], localities[rng.random_range(0..3)]].iter().enumerate() {
            tables += &format!(
                "CREATE TABLE bank_{table} (id bigint PRIMARY KEY, balance bigint NOT NULL, writer bigint NOT NULL)
                 LOCALITY {locality};"
            );
            rows += &format!("INSERT INTO bank_{table} SELECT generate_series({table}, 9, 2), 100, 0;");
        }
    } else {
        for (table, locality) in localities.iter().enumerate() {
            tables += &format!(
                "CREATE TABLE list_{table} (id bigint PRIMARY KEY, elements text NOT NULL) LOCALITY {locality};"
            );
        }
    }
    statements.extend([tables, rows]);
    statements
}

fn run(globe: &mut Globe, seed: u64, time: Duration, events: &mut Vec<String>) -> Result<String, String> {
    let (name, moved) = if seed.is_multiple_of(2) { ("bank", "bank_0") } else { ("list-append", "list_0") };
    let mut rng = stream(seed, 132);
    let admin = globe.connect(AMERICA, "defaultdb")?;
    for sql in schema(name, globe.nodes_in(ASIA).len() > 1, &mut rng) {
        globe.run(&admin, &sql)?;
        events.push(sql);
    }
    globe.settle()?;
    let isolation = match rng.random_range(0..6) {
        0 => Isolation::ReadCommitted,
        1 => Isolation::RepeatableRead,
        _ => Isolation::Serializable,
    };
    let faces = globe.world.faces.clone();
    let place = |node: NodeId| Arc::new(NodePlace { node, faces: faces.clone() }) as Arc<dyn Place>;
    let places: Vec<Arc<dyn Place>> = globe.world.node_ids().into_iter().map(place).collect();
    let (buffer, beside) = (Buffer::default(), Arc::new(Beside::default()));
    let (running, clients) = {
        let _entered = globe.world.clients.enter();
        let options = WorkloadOptions { places: places.clone(), clients: 6, seed, limit: LIMIT, isolation };
        let workload = by_name(name).expect("it is one of the names");
        let client = |at: usize| {
            tokio::spawn(beside.clone().client(places[at].clone(), moved, stream(seed, 140 + at as u64)))
        };
        let clients: Vec<_> = (0..REGIONS.len()).map(client).collect();
        (meridian_workload::start(workload, options, Some(Recorder::new(Box::new(buffer.clone())))), clients)
    };
    disturb(globe, seed, time, events);
    beside.stop.store(true, Relaxed);
    let finished = globe.world.clients.spawn(running.finish());
    let summary = globe.world.until("the workload's end", finished)?.map_err(|error| format!("{error:?}"))?;
    for client in clients {
        globe.world.until("a client's end", client)??;
    }
    let described = format!(
        "{name}, {isolation}: {:?} {:?}, beside it {:?}",
        summary.counts,
        summary.codes,
        beside.codes.lock()
    );
    events.push(described.clone());
    if let Some(violation) = summary.violations.first() {
        return Err(violation.clone());
    }
    if summary.counts.ok == 0 || summary.codes.keys().any(|code| code.starts_with("XX")) {
        return Err("nothing has committed, or an internal error was reported".to_owned());
    }
    let history = History::parse(&buffer.0.lock()).map_err(|error| error.to_string())?;
    let report = check_at(&history, isolation).map_err(|error| error.to_string())?;
    if !report.is_valid() {
        return Err(format!("{}\n{}", report.summary(), report.explanation()));
    }
    let tables = globe.world.clients.spawn(check_tables(places));
    globe.world.until("the check of the tables", tables)??;
    let admin = globe.connect(AMERICA, "defaultdb")?;
    for sql in FINDS_NOTHING {
        let found = globe.run(&admin, sql)?;
        if !found.rows.is_empty() {
            return Err(format!("{sql}: {}", found.text()));
        }
    }
    let least = beside.increments.load(Relaxed);
    beside.check_tally(least, &globe.run(&admin, "SELECT n FROM tally")?.text())?;
    Ok(described)
}

/// Cuts regions for some time, and heals all in the end. A third of the seeds have the faults of other runs too.
fn disturb(globe: &mut Globe, seed: u64, time: Duration, events: &mut Vec<String>) {
    let mut rng = stream(seed, 133);
    let mut faults = seed.is_multiple_of(3).then(|| Faults::new(stream(seed, 134)));
    if faults.is_none() {
        globe.world.masters[0].lock().fault =
            MasterFault::Drift { since: absolute(globe.now()), drift_ppm: 500 };
    }
    let (end, mut next, mut is_cut) = (globe.now() + time.as_millis() as u64, globe.now() + 4_000, false);
    while globe.now() < end {
        let now = globe.now();
        if now >= next {
            let first = rng.random_range(0..REGIONS.len());
            let (a, b) = (REGIONS[first], REGIONS[(first + rng.random_range(1..3)) % REGIONS.len()]);
            let event = match rng.random_range(0..4) {
                _ if is_cut => {
                    globe.heal();
                    "healed".to_owned()
                }
                0 => {
                    globe.cut(a, b);
                    format!("{a} does not reach {b}")
                }
                1 => {
                    REGIONS.into_iter().filter(|other| *other != a).for_each(|other| globe.cut(other, a));
                    format!("{a} hears nothing")
                }
                _ => {
                    globe.cut_off(a);
                    format!("{a} is cut off")
                }
            };
            events.push(format!("{now} ms: {event}"));
            next = now + if is_cut { rng.random_range(4_000..12_000) } else { rng.random_range(100..8_000) };
            is_cut = !is_cut;
        }
        if let Some(faults) = &mut faults {
            faults.tick(&mut globe.world, now);
        }
        globe.pass(1);
    }
    globe.heal();
    if let Some(faults) = &mut faults {
        faults.heal_all(&mut globe.world);
        events.push(format!("other faults: {:?}", faults.counts));
    }
}

/// The state of the clients beside the workload.
#[derive(Default)]
struct Beside {
    stop: AtomicBool,
    /// Increments of the tally that were acknowledged.
    increments: AtomicU64,
    /// Increments that were sent, without those that have certainly failed.
    possible: AtomicU64,
    /// How the statements have ended.
    codes: Mutex<BTreeMap<String, u64>>,
}

const INCREMENT: &str = "UPDATE tally SET n = n + 1 WHERE id = 1 RETURNING n";

fn statement(moved: &str, rng: &mut SmallRng) -> String {
    let (region, email) = (REGIONS[rng.random_range(0..REGIONS.len())], rng.random_range(0..VALUES));
    let (other, kind) = (rng.random_range(0..VALUES), rng.random_range(0..2));
    match rng.random_range(0..20) {
        0..3 => format!("UPDATE {moved} SET meridian_region = '{region}' WHERE id % 3 = {}", other % 3),
        3..6 => format!("INSERT INTO person (email) VALUES ('{email}')"),
        6 => format!(
            "INSERT INTO person (email) VALUES ('{email}') ON CONFLICT (email) DO UPDATE SET email = '{other}'"
        ),
        7 => format!("UPDATE person SET email = '{other}' WHERE email = '{email}'"),
        8..10 => format!("UPDATE person SET meridian_region = '{region}' WHERE email = '{email}'"),
        10 => format!("DELETE FROM person WHERE email = '{email}'"),
        11..15 => {
            format!("INSERT INTO pet (owner, kind) SELECT id, {kind} FROM person WHERE email = '{email}'")
        }
        15 if kind == 0 => "DELETE FROM kind WHERE id = 1".to_owned(),
        15 => "INSERT INTO kind VALUES (1)".to_owned(),
        16 => "SELECT n FROM tally WHERE id = 1".to_owned(),
        _ => INCREMENT.to_owned(),
    }
}

impl Beside {
    /// The tally has every increment that was acknowledged before it was read, and none twice.
    fn check_tally(&self, least: u64, found: &str) -> Result<(), String> {
        let most = self.possible.load(Relaxed);
        match found.parse::<u64>() {
            Ok(n) if (least..=most).contains(&n) => Ok(()),
            _ => Err(format!("the tally is '{found}', and not from {least} to {most}")),
        }
    }

    async fn client(
        self: Arc<Self>,
        place: Arc<dyn Place>,
        moved: &'static str,
        mut rng: SmallRng,
    ) -> Result<(), String> {
        while !self.stop.load(Relaxed) {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let Ok(Ok(client)) = timeout(LIMIT, place.connect()).await else { continue };
            while !self.stop.load(Relaxed) && !client.is_closed() {
                tokio::time::sleep(Duration::from_millis(rng.random_range(1..200))).await;
                let (sql, least) = (statement(moved, &mut rng), self.increments.load(Relaxed));
                let adds = u64::from(sql == INCREMENT);
                self.possible.fetch_add(adds, Relaxed);
                let Ok(answer) = timeout(LIMIT, client.simple_query(&sql)).await else { break };
                let code = match &answer {
                    Ok(_) => "ok",
                    Err(error) => error.code().map_or("connection", |code| code.code()),
                };
                *self.codes.lock().entry(code.to_owned()).or_default() += 1;
                match &answer {
                    Ok(messages) if sql.contains("tally") => {
                        let found = messages.iter().find_map(|message| match message {
                            SimpleQueryMessage::Row(row) => row.get(0),
                            _ => None,
                        });
                        self.check_tally(least + adds, found.unwrap_or_default())?;
                        self.increments.fetch_add(adds, Relaxed);
                    }
                    Err(error) if code.starts_with("XX") || code.starts_with("42") => {
                        return Err(format!("{sql} at {place:?}: {error:?}"));
                    }
                    Err(_) if code == "40001" => _ = self.possible.fetch_sub(adds, Relaxed),
                    _ => {}
                }
            }
        }
        Ok(())
    }
}
