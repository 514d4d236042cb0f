//! Who a node is, and whom it knows: what its folder remembers outside of any shard.
//!
//! The records are in the log engine's Node family, written synced: the format's version and the folder's own id when the
//! folder is made, cluster and node id once the node is a member, the first nodes of the cluster with them, the address
//! book whenever it changes.
//!
//! Invariant (I-3, as far as whole folders go): a node id belongs to one folder for ever. The log engine holds what the
//! node has promised, so whoever has lost it gets another id (see `admin`), and the id is in the same engine as the
//! promises. The data engine carries the folder's id too: data whose log is gone is not taken for a node's.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use meridian_keys::local::{
    NODE_FOLDER, NODE_IDENTITY, NODE_INCARNATION, NODE_PEERS, NODE_PLAN, NODE_WENT_BACK,
};
use meridian_member::{folder_version, raise_folder};
use meridian_rpc::admin::NodeAddress;
use meridian_session::TemporaryFiles;
use meridian_storage::{Durability, Engine, Family, Reader, StorageError, WriteBatch};
use meridian_storage_rocksdb::{
    Keyring, Options, RocksEngine, SharedCache, check_manifest, restore_current, restore_manifest,
};
use meridian_types::{ClusterId, ClusterVersion, FolderId, NodeId, Version};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::ServerError;
use crate::data_engine::{self, DATA};
use crate::encryption::{Master, Unlocked, Usage};
use crate::open_files::OpenFiles;

/// Bytes of uncompressed blocks that a node caches. A small machine gives a sixteenth of its memory, a large one more.
const BLOCK_CACHE_BYTES: usize = 256 << 20;

/// Even light work fills every memtable in time. So on a small machine each one of the small families gets one part in
/// so many of the memory.
const STATE_MEMTABLE_PARTS: usize = 128;

/// The size of the block cache on this machine.
pub(crate) fn block_cache_bytes() -> usize {
    crate::memory::share(BLOCK_CACHE_BYTES, 16) + crate::memory::spare(25)
}

/// A member of a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Identity {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
}

/// An opened data folder.
pub(crate) struct Folder {
    /// Drawn when the folder was made.
    pub(crate) id: FolderId,
    pub(crate) log: Arc<RocksEngine>,
    pub(crate) data: Arc<RocksEngine>,
    /// How often a process has started on this folder, this one included.
    pub(crate) incarnation: u64,
    /// What this build speaks, and the cluster's version as far as it is known.
    pub(crate) version: Arc<ClusterVersion>,
    /// Held while the plan is changed.
    planning: Mutex<()>,
    /// How much each data key has encrypted.
    pub(crate) key_usage: Usage,
    /// The last field, so that the lock outlives the engines.
    unlocked: Arc<Unlocked>,
}

/// The first nodes of a cluster, and how far this one is with becoming one of them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Plan {
    pub(crate) cluster: ClusterId,
    /// In the order of their ids.
    pub(crate) nodes: Vec<NodeAddress>,
    /// `init` was asked for at this node, which goes on with it by itself.
    pub(crate) is_own: bool,
    /// Every node was told.
    pub(crate) complete: bool,
    /// The first replicas of this node were created. They are created once: later ones come as snapshots.
    pub(crate) created: bool,
}

/// Moves parts of a folder to `name` within it. What was set aside before stays: it may be the last copy of some rows.
fn set_aside(path: &Path, parts: &[&str], name: &str) -> Result<PathBuf, ServerError> {
    let failed = |error| ServerError::Folder { path: path.to_path_buf(), error };
    let aside = data_engine::unused_name(path, name);
    std::fs::create_dir_all(&aside).map_err(failed)?;
    for part in parts {
        let from = path.join(part);
        if from.exists() {
            std::fs::rename(&from, aside.join(part)).map_err(failed)?;
        }
    }
    // The renames are durable before anything new is written.
    meridian_kernel::sync_with_parents(&aside).map_err(failed)?;
    Ok(aside)
}

#[derive(Serialize, Deserialize)]
struct PlanRecord {
    cluster: String,
    nodes: Vec<Peer>,
    is_own: bool,
    complete: bool,
    created: bool,
}

#[derive(Serialize, Deserialize)]
struct Peer {
    node: u32,
    address: String,
    sql_address: String,
    http_address: String,
    region: String,
    zone: String,
    version: String,
    /// Hexadecimal; empty where it is not known.
    #[serde(default)]
    folder: String,
    #[serde(default)]
    home: String,
    #[serde(default)]
    starts: u64,
    /// The addresses that the name in `address` had at its last lookup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    resolved: Vec<SocketAddr>,
    #[serde(default)]
    utc: u32,
}

impl From<&NodeAddress> for Peer {
    fn from(p: &NodeAddress) -> Peer {
        Peer {
            node: p.node.get(),
            address: p.address.clone(),
            sql_address: p.sql_address.clone(),
            http_address: p.http_address.clone(),
            region: p.region.clone(),
            zone: p.zone.clone(),
            version: p.version.clone(),
            folder: format!("{:x}", p.folder.get()),
            home: p.home.clone(),
            starts: p.starts,
            resolved: Vec::new(),
            utc: p.utc as u32,
        }
    }
}

impl From<Peer> for NodeAddress {
    fn from(p: Peer) -> NodeAddress {
        NodeAddress {
            node: NodeId::new(p.node),
            address: p.address,
            sql_address: p.sql_address,
            http_address: p.http_address,
            region: p.region,
            zone: p.zone,
            version: p.version,
            // One that can't be read is as good as none: it is learned anew.
            folder: FolderId::new(u128::from_str_radix(&p.folder, 16).unwrap_or(0)),
            home: p.home,
            starts: p.starts,
            utc: p.utc.into(),
        }
    }
}

impl Folder {
    /// Opens the folder, and counts the start. See [`data_engine`] for damaged data.
    ///
    /// # Errors
    /// It is of another format, or its log is damaged.
    pub(crate) fn open(unlocked: Unlocked) -> Result<Folder, ServerError> {
        Folder::open_engines(&Arc::new(unlocked))
    }

    /// The same, where a folder whose log is lost or damaged is set aside too, and the node begins anew: it joins as
    /// another one, and takes the place of the one that it was.
    pub(crate) fn open_or_begin_anew(unlocked: Unlocked) -> Result<Folder, ServerError> {
        let unlocked = Arc::new(unlocked);
        match Folder::open_engines(&unlocked) {
            Err(ServerError::LogLost { detail, .. }) => {
                let aside = set_aside(&unlocked.path, &["log", DATA], "damaged")?;
                tracing::error!(
                    detail,
                    aside = %aside.display(),
                    "this node does not know what it has promised: its directory is set aside, and it joins as a new node"
                );
                Folder::open_engines(&unlocked)
            }
            opened => opened,
        }
    }

    /// The folder for rows of statements that do not fit into memory. What an earlier process left in it is removed.
    ///
    /// # Errors
    /// It can't be made or read.
    pub(crate) fn temporary(&self) -> Result<TemporaryFiles, ServerError> {
        let path = self.path().join("temporary");
        TemporaryFiles::open(path.clone(), self.keys().is_some())
            .map_err(|error| ServerError::Folder { path, error })
    }

    pub(crate) fn open_log(
        unlocked: &Unlocked,
        cache: &SharedCache,
    ) -> Result<Arc<RocksEngine>, ServerError> {
        let path = &unlocked.path;
        restore_log_manifest(unlocked).map_err(|error| log_error(path, error))?;
        let usual = Options { keys: unlocked.keys.clone(), ..Options::log(cache.clone()) };
        let state_memtable_bytes = crate::memory::share(usual.state_memtable_bytes, STATE_MEMTABLE_PARTS);
        let options = Options { open_files: OpenFiles::of_node().log, state_memtable_bytes, ..usual };
        let opened = RocksEngine::open(&path.join("log"), &options);
        opened.map(Arc::new).map_err(|error| log_error(path, error))
    }

    fn open_engines(unlocked: &Arc<Unlocked>) -> Result<Folder, ServerError> {
        let (path, keys) = (unlocked.path.as_path(), &unlocked.keys);
        let cache = SharedCache::new(block_cache_bytes());
        // Opening the log rewrites some of its files, and a lone node that can't start leaves all as they are.
        let has_data = check_manifest(&path.join(DATA), keys.as_deref());
        let is_data_missing = has_data == Ok(false);
        if let Err(StorageError::Corruption { detail }) = has_data {
            restore_log_manifest(unlocked).map_err(|error| log_error(path, error))?;
            let options = Options { keys: keys.clone(), ..Options::log(cache.clone()) };
            let book = RocksEngine::peek(&path.join("log"), &options, Family::Node, NODE_PEERS);
            if !names_peers(book.map_err(|error| log_error(path, error))?) {
                return Err(ServerError::DataLost { path: path.to_path_buf(), detail });
            }
        }
        let log = Folder::open_log(unlocked, &cache)?;
        let open_files = OpenFiles::of_node().data;
        let usual = Options::data(cache).for_memory(crate::memory::of_process() / crate::open_files::nodes());
        let data_memtable_bytes = crate::memory::share(usual.data_memtable_bytes, 64);
        let state_memtable_bytes = crate::memory::share(usual.state_memtable_bytes, STATE_MEMTABLE_PARTS);
        let options =
            Options { keys: keys.clone(), open_files, data_memtable_bytes, state_memtable_bytes, ..usual };
        let book = log.get(Family::Node, NODE_PEERS).map_err(|error| log_error(path, error))?;
        let has_peers = names_peers(book);
        let identity = log.get(Family::Node, NODE_IDENTITY).map_err(|error| log_error(path, error))?;
        if is_data_missing && identity.is_some() && !has_peers {
            let detail = format!("the directory `{DATA}` is empty");
            return Err(ServerError::DataLost { path: path.to_path_buf(), detail });
        }
        let data = Arc::new(data_engine::open(path, &options, &log, has_peers)?);
        let mut folder = Folder {
            id: FolderId::default(),
            log,
            data,
            incarnation: 0,
            version: Arc::default(),
            planning: Mutex::default(),
            key_usage: Usage::default(),
            unlocked: unlocked.clone(),
        };
        folder.check_version()?;
        folder.id = folder.own_id()?;
        meridian_node::verify_log(&*folder.log).map_err(|error| folder.log_error(error))?;
        folder.incarnation = folder.read_u64(NODE_INCARNATION)?.unwrap_or(0) + 1;
        folder.write(NODE_INCARNATION, folder.incarnation.to_be_bytes().to_vec())?;
        Ok(folder)
    }

    /// Refuses a folder that this build does not understand, or that nodes of this cluster have left behind. One of the
    /// first version is taken over whole; no build of that version opens it again.
    fn check_version(&self) -> Result<(), ServerError> {
        let spoken = self.version.spoken();
        match folder_version(&*self.log).map_err(|error| self.log_error(error))? {
            Some(found) if found > spoken.newest => {
                let advice = "start a newer build";
                Err(ServerError::Format { path: self.path().to_path_buf(), found, spoken, advice })
            }
            Some(found) if found < spoken.oldest && found != Version::FIRST => {
                let advice =
                    "start the release before this one first, and raise the cluster's version with it";
                Err(ServerError::Format { path: self.path().to_path_buf(), found, spoken, advice })
            }
            Some(_) | None => raise_folder(&*self.log, spoken.oldest).map_err(|error| self.log_error(error)),
        }
    }

    /// Reads the folder's id, or draws it. The log has it first, so that data with an id and a log without one means that
    /// the log was lost.
    fn own_id(&self) -> Result<FolderId, ServerError> {
        let of = |engine: &RocksEngine| {
            let Some(record) = engine.get(Family::Node, NODE_FOLDER)? else { return Ok(None) };
            let malformed = |_| StorageError::Corruption { detail: "the directory's id is malformed".into() };
            let bytes = record.as_ref().try_into().map_err(malformed)?;
            Ok::<_, StorageError>(Some(FolderId::new(u128::from_be_bytes(bytes))))
        };
        let log = of(&self.log).map_err(|error| self.log_error(error))?;
        let data = match of(&self.data) {
            // The id is written again, unless the log has none to vouch for this data.
            Err(StorageError::Damaged { .. }) if log.is_some() => None,
            found => {
                found.map_err(|error| ServerError::Storage { path: self.path().to_path_buf(), error })?
            }
        };
        if data.is_some() && data != log {
            let detail = "its log is not the one that its data belongs to".to_owned();
            return Err(ServerError::LogLost { path: self.path().to_path_buf(), detail });
        }
        let id = log.unwrap_or_else(|| FolderId::new(rand::random()));
        for (engine, known) in [(&self.log, log), (&self.data, data)] {
            if known.is_none() {
                let mut batch = WriteBatch::new();
                batch.put(Family::Node, NODE_FOLDER, id.get().to_be_bytes().to_vec());
                let written = engine.write(batch, Durability::Synced);
                written.map_err(|error| ServerError::Storage { path: self.path().to_path_buf(), error })?;
            }
        }
        Ok(id)
    }

    /// The folder.
    pub(crate) fn path(&self) -> &Path {
        &self.unlocked.path
    }

    /// The keys of an encrypted folder.
    pub(crate) fn keys(&self) -> Option<&Arc<Keyring>> {
        self.unlocked.keys.as_ref()
    }

    /// `None` for a plain folder.
    pub(crate) fn master(&self) -> Option<&Arc<Master>> {
        self.unlocked.master.as_ref()
    }

    /// Why the next start would not open the folder, as of the last check.
    pub(crate) fn master_fault(&self) -> Option<String> {
        self.master()?.fault()
    }

    /// Checks now that the next start would open the folder.
    pub(crate) async fn check_master(&self) -> Result<(), String> {
        match self.master() {
            Some(master) => master.check().await,
            None => Ok(()),
        }
    }

    /// Where the folder is: the machine's name and the path. Empty where the machine has no name.
    pub(crate) fn home(&self, machine: Option<&str>) -> String {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let path = self.path().canonicalize().unwrap_or_else(|_| self.path().to_path_buf());
        match machine.unwrap_or(host.trim()) {
            "" => String::new(),
            host => format!("{host}:{}", path.display()),
        }
    }

    /// How another node has shown that this folder is an older copy of itself, once one has.
    pub(crate) fn went_back(&self) -> Option<String> {
        let detail = self.read(NODE_WENT_BACK).ok()??;
        Some(String::from_utf8_lossy(&detail).into_owned())
    }

    /// Who this node is, once it is a member.
    pub(crate) fn identity(&self) -> Result<Option<Identity>, ServerError> {
        let Some(record) = self.read(NODE_IDENTITY)? else { return Ok(None) };
        let corrupt = || self.corrupt("the node's identity is malformed");
        let (cluster, node) = record.split_at_checked(16).ok_or_else(corrupt)?;
        let cluster = ClusterId::new(u128::from_be_bytes(cluster.try_into().map_err(|_| corrupt())?));
        let node = NodeId::new(u32::from_be_bytes(node.try_into().map_err(|_| corrupt())?));
        Ok(Some(Identity { cluster, node }))
    }

    /// Remembers who this node is, and with it the plan of a cluster that it is among the first nodes of. The identity never
    /// changes once written. The plan of another cluster is dropped.
    ///
    /// # Panics
    /// When the folder has another identity: a node that changed its id would vote twice.
    pub(crate) fn set_identity(&self, identity: Identity, plan: Option<Plan>) -> Result<(), ServerError> {
        let _planning = self.planning.lock();
        if let Some(known) = self.identity()? {
            assert!(known == identity, "the identity of a data directory may not change");
        }
        let mut record = identity.cluster.get().to_be_bytes().to_vec();
        record.extend_from_slice(&identity.node.get().to_be_bytes());
        let mut batch = WriteBatch::new();
        batch.put(Family::Node, NODE_IDENTITY, record);
        if let Some(plan) = plan {
            batch.put(Family::Node, NODE_PLAN, encode_plan(&plan));
        } else if self.plan()?.is_some_and(|lost| lost.cluster != identity.cluster) {
            batch.delete(Family::Node, NODE_PLAN);
        }
        self.write_batch(batch)
    }

    /// The first nodes of the cluster, where this node is or was to be one of them.
    pub(crate) fn plan(&self) -> Result<Option<Plan>, ServerError> {
        let Some(record) = self.read(NODE_PLAN)? else { return Ok(None) };
        let record: PlanRecord =
            serde_json::from_slice(&record).map_err(|e| self.corrupt(&format!("the plan: {e}")))?;
        let cluster = u128::from_str_radix(&record.cluster, 16);
        Ok(Some(Plan {
            cluster: ClusterId::new(cluster.map_err(|e| self.corrupt(&format!("the plan's cluster: {e}")))?),
            nodes: record.nodes.into_iter().map(Into::into).collect(),
            is_own: record.is_own,
            complete: record.complete,
            created: record.created,
        }))
    }

    /// Remembers the plan of a cluster that is to be made.
    pub(crate) fn set_plan(&self, plan: &Plan) -> Result<(), ServerError> {
        let _planning = self.planning.lock();
        self.write(NODE_PLAN, encode_plan(plan))
    }

    /// Notes how far the plan has come. Does nothing where there is none.
    pub(crate) fn advance_plan(&self, change: impl FnOnce(&mut Plan)) -> Result<(), ServerError> {
        let _planning = self.planning.lock();
        let Some(mut plan) = self.plan()? else { return Ok(()) };
        let before = plan.clone();
        change(&mut plan);
        if plan == before { Ok(()) } else { self.write(NODE_PLAN, encode_plan(&plan)) }
    }

    fn book(&self) -> Result<Vec<Peer>, ServerError> {
        let Some(record) = self.read(NODE_PEERS)? else { return Ok(Vec::new()) };
        serde_json::from_slice(&record).map_err(|e| self.corrupt(&format!("the address book: {e}")))
    }

    /// The address book as last known.
    pub(crate) fn peers(&self) -> Result<Vec<NodeAddress>, ServerError> {
        Ok(self.book()?.into_iter().map(Into::into).collect())
    }

    /// Tells the dialler which addresses the names in the book had.
    pub(crate) fn recall_names(&self) -> Result<(), ServerError> {
        for peer in self.book()?.into_iter().filter(|peer| !peer.resolved.is_empty()) {
            meridian_rpc::dial::recall(&peer.address, peer.resolved);
        }
        Ok(())
    }

    /// Remembers the address book, with the addresses that the name of each node has.
    pub(crate) fn set_peers(
        &self,
        peers: &[NodeAddress],
        resolved: &[Vec<SocketAddr>],
    ) -> Result<(), ServerError> {
        let peer =
            |(node, resolved): (_, &Vec<SocketAddr>)| Peer { resolved: resolved.clone(), ..Peer::from(node) };
        let peers: Vec<Peer> = peers.iter().zip(resolved).map(peer).collect();
        self.write(NODE_PEERS, serde_json::to_vec(&peers).expect("plain data is JSON"))
    }

    fn read(&self, key: &[u8]) -> Result<Option<bytes::Bytes>, ServerError> {
        self.log.get(Family::Node, key).map_err(|error| self.log_error(error))
    }

    fn read_u64(&self, key: &[u8]) -> Result<Option<u64>, ServerError> {
        let Some(record) = self.read(key)? else { return Ok(None) };
        let bytes =
            record.as_ref().try_into().map_err(|_| self.corrupt("a node record is not eight bytes long"))?;
        Ok(Some(u64::from_be_bytes(bytes)))
    }

    fn write(&self, key: &'static [u8], value: Vec<u8>) -> Result<(), ServerError> {
        let mut batch = WriteBatch::new();
        batch.put(Family::Node, key, value);
        self.write_batch(batch)
    }

    fn write_batch(&self, batch: WriteBatch) -> Result<(), ServerError> {
        self.log.write(batch, Durability::Synced).map_err(|error| self.log_error(error))
    }

    fn corrupt(&self, detail: &str) -> ServerError {
        self.log_error(StorageError::Corruption { detail: detail.to_owned() })
    }

    fn log_error(&self, error: StorageError) -> ServerError {
        log_error(self.path(), error)
    }
}

/// Restores `CURRENT` and single bits in the manifest of the log engine, and fails for worse damage.
fn restore_log_manifest(unlocked: &Unlocked) -> Result<(), StorageError> {
    let (folder, keys) = (unlocked.path.join("log"), unlocked.keys.as_deref());
    if let Err(StorageError::Corruption { .. }) = check_manifest(&folder, keys) {
        restore_manifest(&folder, keys)?;
        if restore_current(&folder, keys)? {
            tracing::warn!("the file CURRENT of the log was damaged, and is written again");
        }
        check_manifest(&folder, keys)?;
    }
    Ok(())
}

/// True if a stored address book has more nodes than this one.
pub(crate) fn names_peers(book: Option<bytes::Bytes>) -> bool {
    book.and_then(|record| serde_json::from_slice::<Vec<Peer>>(&record).ok())
        .is_some_and(|peers| peers.len() > 1)
}

/// What an error of the log engine means.
fn log_error(path: &Path, error: StorageError) -> ServerError {
    let path = path.to_path_buf();
    match error {
        StorageError::Corruption { detail } => ServerError::LogLost { path, detail },
        error => ServerError::Storage { path, error },
    }
}

fn encode_plan(plan: &Plan) -> Vec<u8> {
    let record = PlanRecord {
        cluster: format!("{:x}", plan.cluster.get()),
        nodes: plan.nodes.iter().map(Into::into).collect(),
        is_own: plan.is_own,
        complete: plan.complete,
        created: plan.created,
    };
    serde_json::to_vec(&record).expect("plain data is JSON")
}
