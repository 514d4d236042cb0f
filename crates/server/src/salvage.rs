//! `meridian salvage`: lets a stopped node go on with what is left of damaged data that has no sound copy.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use futures::future::BoxFuture;
use meridian_keys::local::{NODE_PEERS, NODE_SALVAGED};
use meridian_keys::{Pretty, version};
use meridian_member::SYSTEM_GROUP;
use meridian_node::lost_entries::{self, Gap, Losses};
use meridian_node::{record_holes, recorded_holes};
use meridian_rpc::admin::AdminError;
use meridian_storage::{Durability, Engine, Family, Hole, Holes, Reader, StorageError, WriteBatch};
use meridian_storage_rocksdb::{
    Options, RocksEngine, SharedCache, check_manifest, keep_remains, restore_current, restore_manifest,
};
use meridian_types::Key;

use crate::data_engine::DATA;
use crate::encryption::{Unlocked, unlock};
use crate::identity::{Folder, block_cache_bytes, names_peers};
use crate::odd_rows::{date, failure};
use crate::{KeyOptions, ServerError};

const WARNING: &str = "Rows in these ranges may be missing, have older values, or be back after their deletion.\n\
                       Other replicas will copy them. Run this on one node, and check the tables afterwards.";

const WARNING_OF_WRITES: &str = "Any row that was written shortly before the node stopped may be missing or older.\n\
                                 Shards that have lost thousands of writes are listed next, and may need a restore.\n\
                                 Other replicas will not copy that: a node with sound peers needs only a start.";

const WARNING_OF_ENTRIES: &str = "In these shards, rows may be missing, be older, or be back after a deletion or rollback.\n\
                                  Older rows are missing too if their table was rewritten or restored since.\n\
                                  Other shards keep their parts of the same transactions, so indexes and keys may disagree.\n\
                                  Reindex and check the tables afterwards, and copy standbys and subscribers anew.";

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
    if let Some(warning) = ownership_warning(path, rustix::process::geteuid().as_raw()) {
        eprintln!("meridian: {warning}");
    }
    unlock(path, keys).await
}

/// Even a look at the engines writes files, and the node can't start with those of another user, such as root.
fn ownership_warning(path: &Path, user: u32) -> Option<String> {
    let data = path.join(DATA).metadata().ok().filter(|data| data.uid() != user)?;
    Some(format!(
        "this directory is another user's: before its node starts, run `chown -R {}:{} {}`",
        data.uid(),
        data.gid(),
        path.display()
    ))
}

/// Restores `CURRENT` and single bits of the manifest, and gives up the damaged keys and the lost writes of the folder
/// `path`. Asks on the terminal before it gives anything up, unless `is_confirmed`.
///
/// # Errors
/// A node runs on the folder, the keys do not fit, the manifest is beyond repair, the catalog or a split or merge is
/// lost, or the answer is not yes.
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
        let mut is_damaged = !holes.is_empty() || lost_writes.is_some();
        if is_damaged {
            list(&holes);
            if let Some(detail) = &lost_writes {
                println!("{detail}\n{WARNING_OF_WRITES}");
            }
            confirm(is_confirmed)?;
            keep_remains(&data).map_err(failed)?;
            note_salvage(&*log).map_err(failed)?;
            if lost_writes.is_some() {
                RocksEngine::give_up_lost_writes(&data, &options).map_err(failed)?;
            }
            record_holes(&*log, &Holes::default()).map_err(failed)?;
        }
        let has_peers = names_peers(log.get(Family::Node, NODE_PEERS).map_err(failed)?);
        drop(log);
        if !has_peers {
            let folder = Folder::open(unlocked)?;
            // The search for lost entries reads without a fence, so no hole may be left by then.
            is_damaged |= give_up_new_holes(&folder, is_confirmed)?;
            is_damaged |= skip_lost_entries(&folder, is_confirmed)?;
        }
        let done = if is_damaged { "given up" } else { "no keys are marked as damaged" };
        println!("{done}: start the node");
        Ok(())
    })
}

fn list(holes: &Holes) {
    holes.list().iter().for_each(|hole| println!("{}", describe(hole)));
    if !holes.is_empty() {
        println!("{WARNING}");
    }
}

fn confirm(is_confirmed: bool) -> Result<(), ServerError> {
    if is_confirmed || crate::recover::ask() { Ok(()) } else { Err(failure("these keys were not given up")) }
}

/// The note comes before the loss, so that no crash leaves a loss unreported.
fn note_salvage(log: &dyn Engine) -> Result<(), StorageError> {
    let mut note = WriteBatch::new();
    note.put(Family::Node, NODE_SALVAGED, Vec::new());
    log.write(note, Durability::Synced)
}

/// Gives up the holes that the opening of the data has recorded. False if there are none.
fn give_up_new_holes(folder: &Folder, is_confirmed: bool) -> Result<bool, ServerError> {
    let failed = |error| ServerError::Storage { path: folder.path().to_path_buf(), error };
    let holes = recorded_holes(&*folder.log).map_err(failed)?;
    if holes.is_empty() {
        return Ok(false);
    }
    list(&holes);
    confirm(is_confirmed)?;
    keep_remains(&folder.path().join(DATA)).map_err(failed)?;
    note_salvage(&*folder.log).map_err(failed)?;
    record_holes(&*folder.log, &Holes::default()).map_err(failed)?;
    Ok(true)
}

/// Lets the shards of a lone node go on without the writes that their logs can't repeat. False if there are none.
fn skip_lost_entries(folder: &Folder, is_confirmed: bool) -> Result<bool, ServerError> {
    let failed = |error| ServerError::Storage { path: folder.path().to_path_buf(), error };
    let Losses { gaps, reshaped } = lost_entries::find(&*folder.data, &*folder.log).map_err(failed)?;
    if gaps.is_empty() {
        return Ok(false);
    }
    for Gap { group, span, last_commit, entries, .. } in &gaps {
        let (start, since) = (Pretty(span.start.as_bytes()), date(*last_commit));
        println!(
            "shard {group}, from {start}: {entries} log entries are lost, with the commits after {since}"
        );
    }
    // Ids of tables and shards would be given out twice.
    if gaps.iter().any(|gap| gap.group == SYSTEM_GROUP) {
        return Err(failure("the catalog has lost writes that its log no longer has: restore a backup"));
    }
    if let Some(group) = reshaped.first() {
        return Err(failure(format!(
            "a split or merge of shard {group} may be lost, so the shards above stay unavailable. \
             A start repeats what the logs still have: salvage again after one, or restore a backup"
        )));
    }
    println!("{WARNING_OF_ENTRIES}");
    confirm(is_confirmed)?;
    note_salvage(&*folder.log).map_err(failed)?;
    gaps.into_iter().try_for_each(|gap| gap.skip(&*folder.data)).map_err(failed)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_user_is_told_to_give_the_files_back() {
        let path = std::env::temp_dir().join(format!("meridian-owner-{}", std::process::id()));
        std::fs::create_dir_all(path.join(DATA)).unwrap();
        let owner = path.metadata().unwrap().uid();
        assert_eq!(ownership_warning(&path, owner), None);
        assert!(ownership_warning(&path, owner + 1).unwrap().contains(&format!("chown -R {owner}:")));
        std::fs::remove_dir_all(&path).unwrap();
    }
}
