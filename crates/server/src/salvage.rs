//! `meridian salvage`: lets a stopped node go on with what is left of damaged data that has no sound copy.

use std::path::Path;

use futures::future::BoxFuture;
use meridian_keys::{Pretty, version};
use meridian_node::{record_holes, recorded_holes};
use meridian_rpc::admin::AdminError;
use meridian_storage::{Durability, Engine, Family, Hole, Holes, WriteBatch};
use meridian_storage_rocksdb::{
    Options, RocksEngine, SharedCache, check_manifest, keep_remains, restore_current, restore_manifest,
};
use meridian_types::Key;

use crate::data_engine::DATA;
use crate::encryption::{Unlocked, unlock};
use crate::identity::{Folder, block_cache_bytes};
use crate::{KeyOptions, ServerError};

const WARNING: &str = "Rows in these ranges may be missing, have older values, or be back after their deletion.\n\
                       Other replicas will copy them. Run this on one node, and check the tables afterwards.";

const WARNING_OF_WRITES: &str = "Any row that was written shortly before the node stopped may be missing or older.\n\
                                 A shard that has lost thousands of writes stays unavailable, and needs a restore.\n\
                                 Other replicas will not copy that: a node with sound peers needs only a start.";

fn describe(Hole { family, span }: &Hole) -> String {
    if *family != Family::Data {
        return format!("records of replicas ({}), which may include transactions under way", family.name());
    }
    let name = |key: &Key| Pretty(version::user_key_around(key.as_bytes()).as_bytes()).to_string();
    format!(
        "rows from {} to {}",
        name(&span.start),
        span.end.as_ref().map_or_else(|| "the end".to_owned(), name)
    )
}

/// Unlocks the folder of a stopped node. Unlike a start, it makes none.
pub(crate) async fn unlock_stopped(path: &Path, keys: &KeyOptions) -> Result<Unlocked, ServerError> {
    if !path.join(DATA).is_dir() {
        return Err(ServerError::Usage {
            detail: format!("{} is not the data directory of a node", path.display()),
        });
    }
    unlock(path, keys).await
}

/// Restores `CURRENT` and single bits of the manifest, and gives up the damaged keys and the lost writes of the folder
/// `path`. Asks on the terminal before it gives anything up, unless `is_confirmed`.
///
/// # Errors
/// A node runs on the folder, the keys do not fit, the manifest is beyond repair, or the answer is not yes.
pub fn salvage<'a>(
    path: &'a Path,
    keys: &'a KeyOptions,
    is_confirmed: bool,
) -> BoxFuture<'a, Result<(), ServerError>> {
    Box::pin(async move {
        let failed = |error| ServerError::Storage { path: path.to_path_buf(), error };
        let unlocked = unlock_stopped(path, keys).await?;
        let (data, keys) = (path.join(DATA), unlocked.keys.as_deref());
        if restore_manifest(&data, keys).map_err(failed)? > 0 {
            println!("restored the manifest");
        }
        if restore_current(&data, keys).map_err(failed)? {
            println!("restored CURRENT");
        }
        if !check_manifest(&data, keys).map_err(failed)? {
            let detail = format!("the directory `{DATA}` is empty, so nothing can be salvaged");
            return Err(AdminError::Failed { detail }.into());
        }
        let cache = SharedCache::new(block_cache_bytes());
        let log = Folder::open_log(&unlocked, &cache)?;
        let options = Options { keys: unlocked.keys.clone(), ..Options::data(cache) };
        RocksEngine::restore_wal(&data, &options).map_err(failed)?;
        let lost_writes = RocksEngine::lost_writes(&data, &options).map_err(failed)?;
        let holes = recorded_holes(&*log).map_err(failed)?;
        if holes.is_empty() && lost_writes.is_none() {
            println!("no keys are marked as damaged: start the node");
            return Ok(());
        }
        holes.list().iter().for_each(|hole| println!("{}", describe(hole)));
        if !holes.is_empty() {
            println!("{WARNING}");
        }
        if let Some(detail) = &lost_writes {
            println!("{detail}\n{WARNING_OF_WRITES}");
        }
        if !is_confirmed && !crate::recover::ask() {
            return Err(AdminError::Failed { detail: "no keys were given up".into() }.into());
        }
        keep_remains(&data).map_err(failed)?;
        let mut note = WriteBatch::new();
        note.put(Family::Node, meridian_keys::local::NODE_SALVAGED, Vec::new());
        log.write(note, Durability::Synced).map_err(failed)?;
        if lost_writes.is_some() {
            RocksEngine::give_up_lost_writes(&data, &options).map_err(failed)?;
        }
        record_holes(&*log, &Holes::default()).map_err(failed)?;
        println!("given up: start the node");
        Ok(())
    })
}
