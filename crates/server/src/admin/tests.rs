use meridian_rpc::admin::RecoverOptions;
use meridian_rpc::peer::Mark;
use meridian_rpc::{Capacity, Listener, NodeServices, Security, serve_node};
use meridian_types::GroupId;

use super::*;
use crate::identity::Plan;

/// Counts the shards that it was told to create.
#[derive(Default)]
struct Created(Mutex<Vec<GroupId>>);

#[async_trait]
impl Running for Created {
    fn status(&self, _: &mut NodeStatus, _: &Span) {}

    fn waits_for(&self) -> Vec<(TxnId, TxnId)> {
        Vec::new()
    }

    async fn set_default(&self, _: &str, _: &str) -> Result<(), AdminError> {
        Err(AdminError::NotInitialised)
    }

    fn locks(&self, _: usize) -> Vec<LockStatus> {
        Vec::new()
    }

    fn transactions(&self, _: usize) -> Vec<TransactionStatus> {
        Vec::new()
    }

    async fn publish_catalog(&self, _: meridian_rpc::admin::CatalogNews) -> Result<(), AdminError> {
        Ok(())
    }

    async fn admit(&self, _: &NodeAddress) -> Result<NodeId, AdminError> {
        Ok(NodeId::new(9))
    }

    async fn decommission(&self, node: NodeId) -> Result<Departure, AdminError> {
        Ok(Departure { node, replicas_left: 0, is_out: true })
    }

    async fn recover(&self, _: &[NodeId], _: RecoverOptions) -> Result<Vec<String>, AdminError> {
        Ok(Vec::new())
    }

    async fn drain(
        &self,
        _: meridian_rpc::admin::DrainOptions,
    ) -> Result<meridian_rpc::admin::Drained, AdminError> {
        Ok(Default::default())
    }

    fn create(&self, request: &BootstrapRequest) -> Result<(), AdminError> {
        self.0.lock().extend(request.shards.iter().map(|s| s.group));
        Ok(())
    }

    fn peers_changed(&self) {}

    fn cancel(&self, _pid: i32, _secret: &[u8]) {}

    fn sessions(&self) -> Vec<SessionStatus> {
        Vec::new()
    }

    fn usage(&self) -> Vec<Usage> {
        Vec::new()
    }

    async fn run_fragment(&self, _request: FragmentRequest) -> Result<FragmentPage, AdminError> {
        Err(AdminError::NotInitialised)
    }

    fn signal_session(&self, _session: u64, _signal: Signal) -> bool {
        false
    }
}

fn address(i: u32) -> NodeAddress {
    NodeAddress { address: format!("h{i}:1"), folder: FolderId::new(u128::from(i)), ..NodeAddress::default() }
}

/// A folder of its own that is removed at the end.
struct Scratch(std::path::PathBuf);

impl Scratch {
    fn new(name: &str) -> Scratch {
        let path = std::env::temp_dir().join(format!("meridian-admin-{}-{name}", std::process::id()));
        let _gone = std::fs::remove_dir_all(&path);
        Scratch(path)
    }

    /// A node that starts on the folder.
    fn start(&self, me: NodeAddress, join: Vec<String>) -> (Arc<Folder>, Arc<Admin>) {
        let folder = Arc::new(
            Folder::open(crate::encryption::Unlocked::plain(&self.0).expect("a lock")).expect("a folder"),
        );
        let me = NodeAddress { folder: folder.id, ..me };
        let admin = Admin::new(me, join, folder.clone(), Peers::new(Security::none()));
        if let Some(identity) = folder.identity().unwrap() {
            admin.resume(identity, folder.peers().unwrap()).unwrap();
        }
        (folder, admin)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _gone = std::fs::remove_dir_all(&self.0);
    }
}

fn request_for(folder: &Folder) -> BootstrapRequest {
    let mut nodes: Vec<NodeAddress> = (1..=3).map(address).collect();
    nodes[2].folder = folder.id;
    meridian_member::requests(ClusterId::new(7), &meridian_member::number(nodes))[&NodeId::new(3)].clone()
}

/// A node whose peer tells it who it is before `init` does, at any moment of its start, has its replicas all the same.
#[tokio::test]
async fn the_first_replicas_are_created_whoever_comes_first() {
    for runs_before in [false, true] {
        let scratch = Scratch::new(&format!("first-{runs_before}"));
        let (folder, admin) = scratch.start(address(3), Vec::new());
        let request = request_for(&folder);
        let identity = Identity { cluster: request.cluster, node: request.node };
        let created = Arc::new(Created::default());

        admin.admitted(identity, request.nodes.clone());
        if runs_before {
            admin.set_running(created.clone());
        }
        admin.take_bootstrap(request.clone()).expect("the same identity");
        if !runs_before {
            admin.set_running(created.clone());
        }
        assert_eq!(*created.0.lock(), [meridian_member::SYSTEM_GROUP, meridian_member::USER_GROUP]);
        admin.take_bootstrap(request).expect("told twice");
        assert_eq!(created.0.lock().len(), 2, "first replicas are created once");
    }
}

/// A node that answered, and crashed before it had its replicas, creates them at its next start, and only then.
#[tokio::test]
async fn a_crash_between_the_answer_and_the_first_replicas_does_not_lose_them() {
    let scratch = Scratch::new("crash");
    let (folder, admin) = scratch.start(address(3), Vec::new());
    let request = request_for(&folder);
    admin.take_bootstrap(request.clone()).unwrap();
    drop((folder, admin));

    let (folder, admin) = scratch.start(address(3), Vec::new());
    assert_eq!(admin.member().await.request, Some(request));
    folder.advance_plan(|plan| plan.created = true).unwrap();
    drop((folder, admin));

    let (_folder, admin) = scratch.start(address(3), Vec::new());
    let member = admin.member().await;
    assert_eq!((member.identity.node, member.request), (NodeId::new(3), None));
}

/// An `init` that failed in the middle goes on with the same cluster, after a restart too, and says the same once it
/// is done.
#[tokio::test]
async fn init_is_repeated_with_the_same_cluster() {
    let scratch = Scratch::new("init");
    // No server listens on the discard port.
    let peer = NodeAddress { address: "127.0.0.1:9".into(), ..address(2) };
    let join = vec![peer.address.clone()];
    let (folder, admin) = scratch.start(address(1), join.clone());
    admin.join(JoinRequest { node: peer.clone(), ..JoinRequest::default() }).await.unwrap();
    assert!(matches!(admin.init().await, Err(AdminError::Unreachable { .. })));
    let plan = folder.plan().unwrap().unwrap();
    assert!(plan.is_own && !plan.complete);
    assert_eq!(folder.identity().unwrap(), None);
    drop((folder, admin));

    let (folder, admin) = scratch.start(address(1), join);
    assert!(admin.init().await.is_err());
    assert_eq!(folder.plan().unwrap(), Some(plan.clone()));
    // As if the other one had been told in the end.
    let alone =
        Plan { nodes: plan.nodes.iter().filter(|n| n.folder == folder.id).cloned().collect(), ..plan };
    folder.set_plan(&alone).unwrap();
    for _ in 0..2 {
        assert_eq!(admin.init().await.unwrap().cluster, alone.cluster);
    }
    assert!(folder.plan().unwrap().unwrap().complete);
    assert_eq!(folder.identity().unwrap().unwrap().cluster, alone.cluster);
}

/// Of two nodes with rival plans, the one with the lesser folder keeps its own, whatever the clusters' ids are.
#[tokio::test]
async fn only_the_chooser_keeps_its_plan_against_a_rival() {
    for (other, own, is_kept) in [(u128::MAX, 9, true), (1, 5, false)] {
        let scratch = Scratch::new(&format!("rivals-{own}"));
        let (folder, admin) = scratch.start(address(1), Vec::new());
        let other = NodeAddress { folder: FolderId::new(other), ..address(2) };
        let nodes = meridian_member::number(vec![admin.me(), other]);
        let (cluster, rival) = (ClusterId::new(own), ClusterId::new(7));
        let plan = Plan { cluster, nodes: nodes.clone(), is_own: true, complete: false, created: false };
        folder.set_plan(&plan).unwrap();

        admin.admitted(Identity { cluster: rival, node: NodeId::new(1) }, nodes);
        assert_eq!(admin.cluster(), (!is_kept).then_some(rival));
        assert_eq!(folder.plan().unwrap(), is_kept.then_some(plan));
    }
}

#[tokio::test]
async fn a_repeated_init_passes_over_nodes_that_have_left() {
    let scratch = Scratch::new("init-after-departures");
    let (folder, admin) = scratch.start(address(3), Vec::new());
    admin.take_bootstrap(request_for(&folder)).unwrap();
    admin.forget(BTreeSet::from([NodeId::new(1), NodeId::new(2)]));
    assert_eq!(admin.init().await.unwrap().cluster, ClusterId::new(7));
}

#[tokio::test]
async fn a_node_that_has_joined_later_answers_init_with_its_cluster() {
    let scratch = Scratch::new("init-after-joining");
    let (_folder, admin) = scratch.start(address(4), Vec::new());
    admin.admitted(Identity { cluster: ClusterId::new(7), node: NodeId::new(4) }, Vec::new());
    assert_eq!(admin.init().await.unwrap().cluster, ClusterId::new(7));
}

#[tokio::test]
async fn a_repeated_init_asks_nodes_at_their_present_addresses() {
    let scratch = Scratch::new("init-after-moves");
    let (folder, admin) = scratch.start(address(3), Vec::new());
    admin.take_bootstrap(request_for(&folder)).unwrap();
    admin.forget(BTreeSet::from([NodeId::new(1)]));
    // No server listens on the discard port.
    admin.peers.put(NodeAddress { node: NodeId::new(2), address: "127.0.0.1:9".into(), ..address(2) }, None);
    let error = admin.init().await.unwrap_err().to_string();
    assert!(error.contains("127.0.0.1:9"), "{error}");
}

/// I-3: an id belongs to a folder, not to an address.
#[tokio::test]
async fn a_node_that_lost_its_folder_is_not_given_its_old_id() {
    let scratch = Scratch::new("lost");
    let (folder, admin) = scratch.start(address(3), Vec::new());
    admin.take_bootstrap(request_for(&folder)).unwrap();
    admin.set_running(Arc::new(Created::default()));
    let cluster = Some(ClusterId::new(7));
    let join = async |node: NodeAddress, cluster| {
        admin.join(JoinRequest { node, cluster, ..JoinRequest::default() }).await
    };

    let same = join(address(2), None).await.unwrap();
    assert_eq!(same.node, Some(NodeId::new(2)), "it was told before and does not know it");
    let lost = NodeAddress { folder: FolderId::new(77), ..address(2) };
    let given = join(lost.clone(), None).await.unwrap();
    assert_eq!(given.node, Some(NodeId::new(9)));
    assert_eq!(join(lost, None).await.unwrap().node, Some(NodeId::new(9)), "asked again");
    let back = NodeAddress { node: NodeId::new(2), ..address(2) };
    let same = join(back, cluster).await.unwrap();
    assert_eq!(same.node, Some(NodeId::new(2)), "its address says nothing about who it is");
    // What is meant for the folder that was lost does not reach the new one.
    let other = BootstrapRequest {
        nodes: vec![NodeAddress { node: NodeId::new(3), ..address(3) }],
        ..request_for(&folder)
    };
    assert_eq!(admin.take_bootstrap(other), Err(AdminError::OtherFolder));
}

#[tokio::test]
async fn a_member_moves_only_by_its_own_word_when_it_has_left_and_shares_the_history() {
    let (own, peer) = (Scratch::new("book"), Scratch::new("book-peer"));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap().to_string();
    let (_peer_folder, original) = peer.start(NodeAddress { address: at.clone(), ..address(2) }, Vec::new());
    let (folder, admin) = own.start(address(3), Vec::new());
    let (mut request, two) = (request_for(&folder), NodeId::new(2));
    request.nodes[1] = NodeAddress { node: two, ..original.me() };
    original.take_bootstrap(BootstrapRequest { node: two, ..request.clone() }).unwrap();
    admin.take_bootstrap(request).unwrap();
    let (listener, stop) = (Listener::new(listener, Capacity::new(8, 8)), CancellationToken::new());
    let services = NodeServices {
        peers: Arc::default(),
        admin: original.clone(),
        site: None,
        time: None,
        urgent: tokio::runtime::Handle::current(),
    };
    let end = stop.clone().cancelled_owned();
    let serving = tokio::spawn(async move { serve_node(listener, services, &Security::none(), end).await });

    let moved = NodeAddress { address: "h5:1".into(), starts: 7, ..original.me() };
    let claim = async |node: &NodeAddress, mark| {
        let heard = [(admin.me().node, mark)].into();
        let reply = admin.join(JoinRequest { node: node.clone(), cluster: admin.cluster(), heard }).await;
        reply.map(|reply| reply.node).map_err(|error| error.to_string())
    };
    let clone = NodeAddress { home: "elsewhere:/data".into(), ..original.me() };
    for copy in [&moved, &clone, &NodeAddress { address: "h6:1".into(), ..admin.me() }] {
        assert!(claim(copy, Mark::NONE).await.unwrap_err().contains("this is a copy"));
    }
    admin.learn(vec![moved.clone()]);
    assert_eq!(admin.rumours(), ["h5:1"]);
    stop.cancel();
    serving.await.unwrap().unwrap();
    assert!(claim(&moved, Mark { number: 1, token: 1 }).await.unwrap_err().contains("beside a copy"));
    assert_eq!(admin.peers.record(two), Some(original.me()));
    assert_eq!(claim(&moved, Mark::NONE).await, Ok(Some(two)));
    assert!(folder.peers().unwrap().contains(&moved) && admin.rumours().is_empty());
}

#[tokio::test]
async fn a_call_within_the_demo_goes_both_ways_and_is_counted() {
    use meridian_kv_api::trips;

    let (scratch, one_way) = (Scratch::new("far"), std::time::Duration::from_millis(10));
    let (_folder, admin) = scratch.start(address(2), Vec::new());
    let peers = Peers::new(Security::none());
    for (i, region) in [(1, "here"), (2, "there")] {
        let node = NodeAddress { node: NodeId::new(i), region: region.into(), ..address(i) };
        peers.put(node, Some(admin.handler()));
    }
    peers.set_me(NodeId::new(1));
    let mut table = meridian_rpc::LatencyTable::none();
    table.set("here", "there", one_way);
    peers.set_delays(Arc::new(crate::peers::Delays { table, regions: Default::default() }));
    let began = std::time::Instant::now();
    let counted = trips::metered(async {
        for i in 1..=2 {
            peers.peer(NodeId::new(i)).unwrap().usage().await.unwrap();
        }
        trips::take()
    });
    assert_eq!(counted.await.to_string(), "1 (1 call in there)");
    assert!(began.elapsed() >= 2 * one_way);
}
