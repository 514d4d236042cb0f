//! The administrative questions that a gateway puts to single nodes.

use async_trait::async_trait;
use bytes::Bytes;
use meridian_kv_api::{
    ClockInfo, Cuts, DataKeyInfo, FragmentPage, FragmentRequest, KvError, NodeInfo, SessionStatus, Signal,
};
use meridian_rpc::admin::CatalogNews;
use meridian_shard::{LockStatus, ReplicaStatus};
use meridian_types::{NodeId, Span, TxnId};

/// What the placement of replicas has to know of a node.
#[derive(Clone, Debug)]
pub struct NodeReport {
    /// Which.
    pub node: NodeId,
    /// Its region.
    pub region: String,
    /// Its zone.
    pub zone: String,
    /// The name of its machine.
    pub machine: String,
    /// What it says of itself; `None` when it does not answer.
    pub load: Option<NodeLoad>,
}

/// What a node says of its load.
#[derive(Clone, Debug)]
pub struct NodeLoad {
    /// Whether it may be given replicas.
    pub takes: bool,
    /// Free bytes of its disk.
    pub free: u64,
    /// All bytes of its disk.
    pub total: u64,
    /// The used share of its scarcest resource, in per cent. Nodes of version 5 report none.
    pub share: Option<u64>,
    /// Its replicas.
    pub replicas: Vec<ReplicaStatus>,
}

/// What a gateway asks single nodes, this one included. A node that can't be reached answers
/// [`KvError::Unavailable`].
#[async_trait]
pub trait NodeAdmin: Send + Sync {
    /// The members of the cluster, as far as this node knows, with what they say of themselves.
    async fn nodes(&self) -> Result<Vec<NodeInfo>, KvError>;

    /// Where the members stand, without their loads. On a real network this sends no message.
    async fn places(&self) -> Result<Vec<NodeReport>, KvError> {
        let place = |info: NodeInfo| NodeReport {
            node: info.node,
            region: info.region,
            zone: info.zone,
            machine: info.address,
            load: None,
        };
        Ok(self.nodes().await?.into_iter().map(place).collect())
    }

    /// Whether one member answers. On a real network this asks no other.
    async fn answers(&self, node: NodeId) -> Result<bool, KvError> {
        Ok(self.nodes().await?.iter().any(|info| info.node == node && info.is_live))
    }

    /// The replicas on a node.
    async fn replicas(&self, node: NodeId) -> Result<Vec<ReplicaStatus>, KvError>;

    /// Those of them that have keys in a span, at least.
    async fn replicas_within(&self, node: NodeId, _span: Span) -> Result<Vec<ReplicaStatus>, KvError> {
        self.replicas(node).await
    }

    /// Every node with what the placement of replicas has to know of it. Other fields of replicas may be stale.
    async fn reports(&self) -> Result<Vec<NodeReport>, KvError> {
        Err(KvError::Unavailable { detail: "nodes do not report here".into() })
    }

    /// The locks of the shards that a node leads.
    async fn locks(&self, node: NodeId, limit: usize) -> Result<Vec<LockStatus>, KvError>;

    /// The open read-write transactions of a node's gateway, with the bytes buffered; see
    /// [`Gateway::local_transactions`](crate::Gateway::local_transactions).
    async fn transactions(&self, node: NodeId, limit: usize) -> Result<Vec<(TxnId, u64)>, KvError>;

    /// The edges of the waits-for graph at a node's leaders.
    async fn waits_for(&self, _node: NodeId) -> Result<Vec<(TxnId, TxnId)>, KvError> {
        Err(KvError::Unavailable { detail: "nodes do not report waits here".into() })
    }

    /// The SQL sessions of a node.
    async fn sessions(&self, node: NodeId) -> Result<Vec<SessionStatus>, KvError>;

    /// What a node has counted of tables. Simulated nodes tell nothing.
    async fn usage(&self, _node: NodeId) -> Result<Vec<meridian_kv_api::Usage>, KvError> {
        Ok(Vec::new())
    }

    /// A node's statistics of statements. Simulated nodes tell nothing.
    async fn statements(&self, _node: NodeId) -> Result<Bytes, KvError> {
        Ok(Bytes::new())
    }

    /// See [`Cluster::cut`](meridian_kv_api::Cluster::cut). Simulated nodes have no files.
    async fn cut(&self, _node: NodeId, _span: Span, _offsets: Vec<u64>) -> Result<Cuts, KvError> {
        Ok(Cuts::default())
    }

    /// Has a node run a fragment.
    async fn run_fragment(&self, _node: NodeId, _request: FragmentRequest) -> Result<FragmentPage, KvError> {
        Err(KvError::Unavailable { detail: "nodes run no fragments here".into() })
    }

    /// Interrupts a session of a node: whether there is one with this number.
    async fn signal_session(&self, node: NodeId, session: u64, signal: Signal) -> Result<bool, KvError>;

    /// The clock of a node.
    async fn clock(&self, node: NodeId) -> Result<ClockInfo, KvError>;

    /// The data keys in use at a node. Simulated nodes have none.
    async fn data_keys(&self, _node: NodeId) -> Result<Vec<DataKeyInfo>, KvError> {
        Ok(Vec::new())
    }

    /// The number of a node's surveys of deleted rows that have begun. `None` if it has none to do, or does not answer.
    async fn survey_round(&self, _node: NodeId) -> Option<u64> {
        None
    }

    /// Whether the node may be given leadership: it can bound its clock, its disk works, and it is not being drained.
    async fn may_lead(&self, node: NodeId) -> Result<bool, KvError>;

    /// A node's [`NodeLoad::share`]. `None` if it reports none, or does not answer.
    async fn load_share(&self, _node: NodeId) -> Option<u64> {
        None
    }

    /// Whether the node answers that it has just restarted, and so grants no lease yet.
    async fn is_settling(&self, _node: NodeId) -> bool {
        false
    }

    /// Returns when the node's plans and commits heed the news.
    async fn publish_catalog(&self, node: NodeId, news: CatalogNews) -> Result<(), KvError>;
}
