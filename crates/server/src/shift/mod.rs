//! Time shifts of a node's folder (docs/decisions/0124): which ones may be ordered, and carrying them out at a start.

mod command;

use std::time::Instant;

use meridian_keys::SystemKey;
use meridian_member::folder_version;
use meridian_node::machine_time;
use meridian_node::shift::{self, Shifter};
use meridian_rpc::admin::ShiftStatus;
use meridian_standby::{SiteState, Step};
use meridian_storage::StorageError;
use meridian_storage_rocksdb::{Options, RocksEngine, SharedCache};
use meridian_types::{Duration, Gate};
use tokio_util::sync::CancellationToken;

pub use self::command::clock_shift_back;
use crate::ServerError;
use crate::identity::Folder;

/// The folder of the engine through which sorted files are read.
const SCRATCH: &str = "shifting";
const SCRATCH_CACHE_BYTES: usize = 8 << 20;

const LOG_EVERY: std::time::Duration = std::time::Duration::from_secs(30);

const TOO_FAR: &str = "all time shifts of a cluster together may not exceed 50 years: run it under the wrong time, back it \
                       up, and restore that into a new cluster";

fn failed(folder: &Folder) -> impl Fn(StorageError) -> ServerError {
    |error| ServerError::Storage { path: folder.path().to_path_buf(), error }
}

/// Why no operator may order a shift here.
fn refusal(folder: &Folder) -> Result<Option<String>, StorageError> {
    let needed = Gate::Machines4.version();
    if folder_version(&*folder.log)? < Some(needed) {
        return Ok(Some(format!("a time shift needs cluster version {needed}")));
    }
    let record = shift::newest_version(&*folder.data, SystemKey::Site.encode().as_bytes())?;
    let step =
        record.and_then(|(_, record)| SiteState::decode(&record)).map_or(Step::Alone, |state| state.step);
    // A standby's timestamps are its primary's, and it cannot write the records that complete a shift.
    let is_own_history = matches!(step, Step::Alone | Step::Primary | Step::Switching | Step::Deposed);
    Ok((!is_own_history).then(|| {
        format!(
            "this site is in the state {}: replace it by a new standby, or promote it under the wrong time first",
            step.name()
        )
    }))
}

/// See [`meridian_rpc::admin::AdminHandler::shift_back`].
pub(crate) fn order(folder: &Folder, total: Duration) -> Result<ShiftStatus, ServerError> {
    let (log, failed) = (&*folder.log, failed(folder));
    let refusal =
        if shift::is_possible(total) { refusal(folder).map_err(&failed)? } else { Some(TOO_FAR.into()) };
    if refusal.is_none() {
        shift::order(log, total).map_err(&failed)?;
    }
    Ok(ShiftStatus {
        made: shift::made(log).map_err(&failed)?,
        ordered: shift::ordered(log).map_err(&failed)?,
        refusal: refusal.unwrap_or_default(),
    })
}

/// Orders the shift that the stopped nodes of one cluster need, if this machine's time is right.
pub(crate) fn order_all(folders: &[&Folder]) -> Result<(), ServerError> {
    let mut total = Duration::ZERO;
    for folder in folders {
        let past = shift::stored_past(&*folder.log).map_err(failed(folder))?;
        let status = order(folder, Duration::ZERO)?;
        total = total.max(status.ordered).max(shift::needed(status.made, past.since(machine_time())));
    }
    for folder in folders {
        let status = order(folder, total)?;
        if status.ordered < total && !status.refusal.is_empty() {
            return Err(ServerError::Usage { detail: status.refusal });
        }
    }
    Ok(())
}

/// True if the node has to start anew for a shift.
pub(crate) fn is_due(folder: &Folder) -> bool {
    shift::is_due(&*folder.log).unwrap_or(false)
}

/// Carries out the shift that is due, before the node opens. Returns `false` if `stop` has interrupted it.
pub(crate) fn carry_out(folder: &Folder, stop: &CancellationToken) -> Result<bool, ServerError> {
    let (failed, path) = (failed(folder), folder.path().join(SCRATCH));
    let remove_scratch = || match path.exists() {
        true => {
            std::fs::remove_dir_all(&path).map_err(|error| ServerError::Folder { path: path.clone(), error })
        }
        false => Ok(()),
    };
    remove_scratch()?;
    if !shift::is_due(&*folder.log).map_err(&failed)? {
        return Ok(true);
    }
    tracing::warn!(
        "the cluster goes back from the future: this node rewrites all its timestamps, and then starts"
    );
    let options =
        Options { keys: folder.keys().cloned(), ..Options::data(SharedCache::new(SCRATCH_CACHE_BYTES)) };
    let scratch = RocksEngine::open(&path, &options).map_err(&failed)?;
    let shifter = Shifter::new(&*folder.log, &*folder.data, &scratch);
    let (begun, mut logged) = (Instant::now(), Instant::now());
    while shifter.step().map_err(&failed)? {
        if stop.is_cancelled() {
            return Ok(false);
        }
        if logged.elapsed() >= LOG_EVERY {
            logged = Instant::now();
            tracing::info!(elapsed = ?begun.elapsed(), "timestamps are still being rewritten");
        }
    }
    drop(scratch);
    remove_scratch()?;
    tracing::info!(elapsed = ?begun.elapsed(), "all timestamps are rewritten");
    Ok(true)
}
