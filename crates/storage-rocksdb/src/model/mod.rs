//! RocksDB against a model that never collects a version (I-11).
//!
//! The simulation's engine has no levels, files or filters. Here random histories with every kind of erasure run on the
//! real engine with tiny files, between flushes, ingestions, partial compactions, vacuums and restarts. All reads from
//! the horizon on must agree with the model.
//!
//! `MERIDIAN_MODEL_SECONDS` runs new seeds for so long, and `MERIDIAN_MODEL_SEED` repeats one.

mod checks;
mod history;
mod rows;
mod tuning;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use meridian_storage::{Engine, Family};
use meridian_types::{SeededRng, Span};

use self::history::History;
use self::tuning::Tuning;
pub(crate) use self::tuning::tune;
use crate::{Options, RocksEngine, SharedCache};

/// Each life ends with a restart.
const LIVES: usize = 3;
const STEPS_PER_LIFE: usize = 120;

/// An event of a history beside commits, flushes, compactions and vacuums. A seed draws some, since one kind of
/// erasure often repairs the damage of another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Feature {
    /// Large transactions, whose hidden versions are erased if they roll back.
    Loads,
    /// A former primary erases its commits above a cut.
    Rewinds,
    /// A standby is cleared, and gets a copy of a history that has forked.
    NewCopies,
    /// A snapshot or a repair brings the rows of a replica that has collected less.
    Replacements,
    /// A member of a family is erased.
    Purges,
    /// All versions move back in time.
    Shifts,
    /// Sorted files bring versions beneath newer ones.
    Fills,
    /// Engine snapshots stay open across compactions.
    Views,
    /// Writes meet compactions that lag.
    Stalls,
    /// A log is truncated, and its files are dropped.
    Truncations,
}

const FEATURES: [Feature; 10] = [
    Feature::Loads,
    Feature::Rewinds,
    Feature::NewCopies,
    Feature::Replacements,
    Feature::Purges,
    Feature::Shifts,
    Feature::Fills,
    Feature::Views,
    Feature::Stalls,
    Feature::Truncations,
];

/// Bugs that the model must find.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Planted {
    /// Compactions drop the versions that seem shadowed.
    CompactionFilter,
    /// The vacuum deletes what it has found before an erasure.
    IgnoreEra,
}

/// A folder that goes away with its run. It is in memory if possible, since a run syncs hundreds of files.
struct Folder(PathBuf);

impl Folder {
    fn new() -> Self {
        let memory = Path::new("/dev/shm");
        let parent = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
        Folder(parent.join(format!(
            "meridian-model-{}-{:?}",
            std::process::id(),
            std::thread::current().id()
        )))
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // Leaving files behind is no reason to fail a test.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Runs one history. The error describes the first difference.
fn run(seed: u64, features: &[Feature], planted: Option<Planted>) -> Result<(), String> {
    let (folder, mut rng) = (Folder::new(), SeededRng::new(seed));
    let mut history = History::new(rng.next_u64(), features, planted);
    let tuning = Tuning::draw(&mut rng, planted);
    let options = Options {
        families: vec![Family::Data, Family::Files, Family::Log],
        background_jobs: 2,
        reserve_bytes: 0,
        ..Options::data(SharedCache::new(1 << 20))
    };
    for life in 1..=LIVES {
        let engine = tuning.applied(|| RocksEngine::open(&folder.0, &options)).unwrap();
        let mut view = None;
        history.restarted(&engine);
        for step in 0..STEPS_PER_LIFE {
            let at = |what: &str, wrong: String| format!("life {life}, step {step}, {what}: {wrong}");
            tuning.publish(history.rows.horizon);
            let what = if rng.chance(1, 3) {
                rearrange(&engine, &mut rng, features.contains(&Feature::Stalls))
            } else {
                history.step(&engine)
            };
            if !features.contains(&Feature::Stalls) {
                tuning::await_compactions(&engine);
            }
            checks::reads(&engine, &history.rows, &mut rng).map_err(|wrong| at(what, wrong))?;
            checks::log(&engine, &history.log).map_err(|wrong| at(what, wrong))?;
            if features.contains(&Feature::Views)
                && rng.chance(1, 30)
                && let Some((view, rows)) = view.replace((engine.snapshot(), history.rows.clone()))
            {
                checks::reads(&*view, &rows, &mut rng).map_err(|wrong| at("an old view", wrong))?;
            }
        }
        drop(view);
        if life == LIVES {
            history.collect_all(&engine);
            checks::reads(&engine, &history.rows, &mut rng)?;
            checks::nothing_is_left(&engine, &history.rows)?;
        }
    }
    Ok(())
}

/// Changes the engine's files, and none of its rows.
fn rearrange(engine: &RocksEngine, rng: &mut SeededRng, stalls: bool) -> &'static str {
    match rng.below(16) {
        0 => {
            engine.reclaim(Family::Data, &meridian_keys::version::versions_in(&rows::some_span(rng)));
            "a compaction of a span"
        }
        1 if rng.chance(1, 4) => {
            engine.reclaim(Family::Data, &Span::ALL);
            "a full compaction"
        }
        2..=4 => {
            tuning::pause_compactions(engine, true);
            "a pause of compactions"
        }
        5..=7 => {
            tuning::pause_compactions(engine, false);
            if !stalls || rng.chance(1, 2) {
                tuning::await_compactions(engine);
            }
            "compactions without a flush"
        }
        _ => {
            engine.db().flush_cf(engine.handle(Family::Data)).unwrap();
            "a flush"
        }
    }
}

fn run_with_drawn_features(seed: u64) {
    let mut rng = SeededRng::new(!seed);
    let features: Vec<Feature> = FEATURES.into_iter().filter(|_| rng.chance(1, 2)).collect();
    let outcome = std::panic::catch_unwind(|| run(seed, &features, None));
    if let Err(wrong) = outcome.unwrap_or_else(|_| Err("the panic above".to_owned())) {
        panic!("MERIDIAN_MODEL_SEED={seed}, with {features:?}: {wrong}");
    }
}

#[test]
fn the_engine_agrees_with_a_model_that_never_collects() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect(name));
    if let Some(seed) = number("MERIDIAN_MODEL_SEED") {
        return run_with_drawn_features(seed);
    }
    let Some(seconds) = number("MERIDIAN_MODEL_SECONDS") else {
        return (0..12).for_each(run_with_drawn_features);
    };
    let first = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros() as u64;
    let end = Instant::now() + Duration::from_secs(seconds);
    let seeds = (first..).take_while(|_| Instant::now() < end).map(run_with_drawn_features).count();
    println!("{seeds} seeds from {first} on found nothing");
}

fn assert_found(planted: Planted, feature: Feature) {
    let found = (0..60).find_map(|seed| Some((seed, run(seed, &[feature], Some(planted)).err()?)));
    let (seed, wrong) = found.unwrap_or_else(|| panic!("{planted:?} passes beside {feature:?}"));
    println!("{planted:?} beside {feature:?}: seed {seed}, {wrong}");
}

#[test]
fn a_compaction_filter_is_found_beside_each_kind_of_erasure() {
    for feature in [Feature::Loads, Feature::Rewinds, Feature::NewCopies, Feature::Views] {
        assert_found(Planted::CompactionFilter, feature);
    }
}

#[test]
fn a_compaction_filter_passes_without_erasures() {
    for seed in 0..3 {
        assert_eq!(run(seed, &[], Some(Planted::CompactionFilter)), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_vacuum_that_overlooks_a_new_copy_is_found() {
    assert_found(Planted::IgnoreEra, Feature::NewCopies);
}
