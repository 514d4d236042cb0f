//! `meridian demo`: a whole cluster in one process.
//!
//! The nodes are whole nodes with folders, replicas and SQL ports of their own; only the transport between them is in
//! process. Every message and call has the latency of the chosen table. The time masters are real servers.

mod sites;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use meridian_kv_api::Kv;
use meridian_loops::listener::Listener;
use meridian_node::{LocalNetwork, Oscillator, TimeMaster};
use meridian_rpc::admin::NodeAddress;
use meridian_rpc::{NodeServices, Security, TimeClient, serve_node};
use meridian_session::SessionFactory;
use meridian_types::ClusterId;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::admin::Admin;
use crate::assembly::{Member, Parts};
use crate::clocks::{discipline, run_master};
use crate::cuts::{Cuts, Endpoint};
use crate::http::{Logins, Pages};
use crate::identity::Folder;
use crate::peers::{Delays, Peers};
use crate::site::SiteHost;
use crate::start::bind_pg;
use crate::{
    DemoOptions, MasterOptions, MasterReference, Runtimes, ServerError, assembly, http, open_files, shutdown,
};

/// Time masters of a demo: a minority may lie.
const MASTERS: u64 = 3;

/// How fast the nodes' oscillators run, so that the clocks of a demo differ as those of real machines do.
const DRIFTS_PPM: [i64; 4] = [12, -35, 60, -8];

/// A demo has no operator, and its time is that of its one machine.
const CLOCK_POLICY: meridian_node::ClockPolicy =
    meridian_node::ClockPolicy { follows_jumps: true, shares_source: true, is_inherited: false };

/// Runs a cluster until a signal. Time is told and asked for on the thread of beats: a statement that computes for
/// long must not make the clocks unsure.
///
/// # Errors
/// A port is taken, or the folder is of no use.
pub fn demo(options: DemoOptions, runtimes: &Runtimes) -> BoxFuture<'_, Result<(), ServerError>> {
    Box::pin(async move {
        crate::start::check_sort_keys()?;
        let stop = shutdown::on_signal_or_hangup();
        let scratch = options.data.is_none().then(scratch_folder);
        let result = run(&options, scratch.as_ref().or(options.data.as_ref()), runtimes, stop).await;
        if let Some(scratch) = scratch
            && let Err(error) = std::fs::remove_dir_all(&scratch)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(%error, folder = %scratch.display(), "cannot remove the demo's data");
        }
        result
    })
}

/// Process ids repeat, above all in containers. With one alone, a demo would open and then delete another one's data.
fn scratch_folder() -> PathBuf {
    std::env::temp_dir().join(format!("meridian-demo-{}-{:016x}", std::process::id(), rand::random::<u64>()))
}

/// The folder and the ports of one cluster.
struct Layout {
    data: PathBuf,
    nodes: usize,
    /// The distance of its first SQL and HTTP ports from those of the options.
    offset: usize,
    /// The distance of its first port for other sites from the options' HTTP port, if it has such ports.
    rpc_offset: Option<usize>,
}

/// A node of the demo before it starts.
struct Prepared {
    folder: Arc<Folder>,
    admin: Arc<Admin>,
    peers: Arc<Peers>,
    site: Arc<SiteHost>,
    pg: meridian_pgwire_server::PgServer,
    ready: Arc<AtomicBool>,
    sessions: Arc<OnceLock<SessionFactory>>,
    region: String,
    _http: tokio::task::JoinHandle<()>,
}

async fn run(
    options: &DemoOptions,
    data: Option<&PathBuf>,
    runtimes: &Runtimes,
    stop: CancellationToken,
) -> Result<(), ServerError> {
    let shutdown = CancellationToken::new();
    let _ended = shutdown.clone().drop_guard();
    let beats = &runtimes.beats;
    crate::otlp::start(options.otlp.as_ref());
    let data = data.expect("either given or a scratch folder");
    let layouts = if options.standby {
        sites::layouts(options, data)
    } else {
        vec![Layout { data: data.clone(), nodes: options.nodes, offset: 0, rpc_offset: None }]
    };
    let other_kind = if options.standby { "node1" } else { "east/node1" };
    if data.join(other_kind).exists() {
        let detail = format!(
            "the data directory was made {} --standby",
            if options.standby { "without" } else { "with" }
        );
        return Err(ServerError::Usage { detail });
    }
    open_files::shared_by(layouts.iter().map(|layout| layout.nodes).sum());
    let (latency, table_regions) = options.latency.load()?;
    let regions = if options.regions.is_empty() { table_regions } else { options.regions.clone() };
    let masters = start_masters(beats, &shutdown).await?;
    let time_client =
        |address: &String| Box::new(TimeClient::new(address, Security::none())) as Box<dyn TimeMaster>;
    let mut nodes = Vec::new();
    for layout in &layouts {
        let network = LocalNetwork::new(latency.clone());
        let cuts = Cuts::new(network.clone());
        let mut cluster = Vec::new();
        for i in 0..layout.nodes {
            cluster.push(prepare(options, layout, &regions[i % regions.len()], i, &cuts, &shutdown).await?);
        }
        let folders: Vec<&Folder> = cluster.iter().map(|node| &*node.folder).collect();
        if options.shifts_back {
            crate::shift::order_all(&folders)?;
        }
        for folder in folders {
            if !crate::shift::carry_out(folder, &stop)? {
                return Ok(());
            }
        }
        form_cluster(&cluster)?;
        nodes.extend(cluster.into_iter().map(|node| (node, network.clone())));
    }
    let place = |node: &Prepared| (node.admin.me().address, node.region.clone());
    let delays =
        Arc::new(Delays { table: latency, regions: nodes.iter().map(|(node, _)| place(node)).collect() });
    nodes.iter().for_each(|(node, _)| node.peers.set_delays(delays.clone()));
    let (admins, hosts): (Vec<_>, Vec<_>) =
        nodes.iter().map(|(node, _)| (node.admin.clone(), node.site.clone())).unzip();
    let mut guards = Vec::new();
    // A session keeps the version with which it logs in, so none may begin before that is set.
    let has_defaults = CancellationToken::new();
    let held_until = options.postgres_version.as_ref().map(|_| has_defaults.clone());
    let starting = nodes.into_iter().enumerate().map(|(i, (prepared, network))| {
        let oscillator = Oscillator::beside_time_of_day(0, DRIFTS_PPM[i % DRIFTS_PPM.len()]);
        let (disciplined, guard) = {
            let _entered = beats.enter();
            discipline(masters.iter().map(time_client).collect(), oscillator, CLOCK_POLICY)
        };
        guards.push(guard);
        start_one(
            prepared,
            network,
            disciplined,
            (options.shards_per_table, options.turns),
            runtimes.clone(),
            held_until.clone(),
            (stop.clone(), shutdown.clone()),
        )
    });
    let starting = futures::future::try_join_all(starting.collect::<Vec<_>>());
    let members: Vec<Member> = tokio::select! {
        members = starting => members?,
        () = stop.cancelled() => return Ok(()),
    };
    for member in &members {
        let Some(ready) = stop.run_until_cancelled(member.become_ready()).await else { return Ok(()) };
        ready?;
    }
    if options.standby {
        tokio::select! {
            paired = sites::pair(options, &layouts, &hosts) => paired?,
            () = stop.cancelled() => return Ok(()),
        }
    }
    for admin in admins.iter().filter(|_| options.accepts_clock) {
        meridian_rpc::admin::AdminHandler::accept_clock(&**admin).await?;
    }
    // Defaults are set at each node, so that all have them before the first client comes.
    for (admin, host) in admins.into_iter().zip(&hosts) {
        if !host.member().is_some_and(|member| member.gateway.site_role().writes()) {
            continue;
        }
        if let Some(level) = options.isolation {
            meridian_rpc::admin::AdminHandler::set_isolation(&*admin, level).await?;
        }
        if let Some(version) = &options.postgres_version {
            meridian_rpc::admin::AdminHandler::set_postgres_version(&*admin, version).await?;
        }
    }
    has_defaults.cancel();
    println!(
        "ready: postgresql://root@127.0.0.1:{}/defaultdb console: http://127.0.0.1:{}",
        options.pg_port, options.http_port
    );
    stop.cancelled().await;
    futures::future::join_all(members.iter().map(Member::end_sessions)).await;
    shutdown.cancel();
    futures::future::join_all(members.into_iter().map(Member::stop)).await.into_iter().collect()
}

async fn start_masters(beats: &Handle, shutdown: &CancellationToken) -> Result<Vec<String>, ServerError> {
    let mut addresses = Vec::new();
    for seed in 0..MASTERS {
        let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let failed = |error| ServerError::Listen { what: "time", address: listen, error };
        let bound = beats.spawn(TcpListener::bind(listen)).await;
        let listener = bound.expect("binding a port does not panic").map_err(failed)?;
        addresses.push(listener.local_addr().map_err(failed)?.to_string());
        let listener = Listener::new(listener, open_files::ports().nodes.clone());
        let options = MasterOptions {
            listen,
            uncertainty: None,
            reference: MasterReference::Unchecked,
            offset_ns: 0,
            drift_ppm: 0,
            seed,
            certs: None,
        };
        let shutdown = shutdown.clone();
        // Ends with the shutdown.
        beats.spawn(async move {
            if let Err(error) = run_master(listener, &options, &Security::none(), shutdown).await {
                tracing::error!(%error, "a time master ended");
            }
        });
    }
    Ok(addresses)
}

async fn prepare(
    options: &DemoOptions,
    layout: &Layout,
    region: &str,
    i: usize,
    cuts: &Arc<Cuts>,
    shutdown: &CancellationToken,
) -> Result<Prepared, ServerError> {
    let (pg, http) =
        (local(options.pg_port, layout.offset + i)?, local(options.http_port, layout.offset + i)?);
    let rpc = layout.rpc_offset.map(|first| local(options.http_port, first + i)).transpose()?;
    let pg_server = bind_pg(pg, None, Arc::default(), Vec::new())?;
    let http_listener = http::bind(http).await?;
    let path = layout.data.join(format!("node{}", i + 1));
    let folder = Arc::new(Folder::open(crate::encryption::unlock(&path, &options.keys).await?)?);
    let me = NodeAddress {
        node: Default::default(),
        address: rpc.map_or_else(|| format!("demo-node-{}", i + 1), |rpc| rpc.to_string()),
        sql_address: pg.to_string(),
        http_address: http.to_string(),
        region: region.to_string(),
        zone: "demo".into(),
        version: env!("CARGO_PKG_VERSION").into(),
        folder: folder.id,
        home: folder.home(None),
        starts: folder.incarnation,
        utc: meridian_rpc::admin::UtcUse::Always,
    };
    if rpc.is_some()
        && folder.peers()?.iter().any(|known| known.folder == me.folder && known.address != me.address)
    {
        let detail = "the sites know each other by their ports: give the same --http-port and --nodes".into();
        return Err(ServerError::Usage { detail });
    }
    let peers = Peers::new(Security::none());
    let admin = Admin::new(me, Vec::new(), folder.clone(), peers.clone());
    let ready = Arc::new(AtomicBool::new(false));
    let site = SiteHost::new(peers.clone(), Security::none(), ready.clone());
    if let Some(address) = rpc {
        let listener = TcpListener::bind(address).await;
        let listener =
            listener.map_err(|error| ServerError::Listen { what: "other sites", address, error })?;
        let listener = Listener::new(listener, open_files::ports().nodes.clone());
        let services = NodeServices {
            peers: Arc::default(),
            admin: admin.clone(),
            site: Some(site.clone()),
            time: None,
            urgent: Handle::current(),
        };
        let end = shutdown.clone().cancelled_owned();
        tokio::spawn(async move { serve_node(listener, services, &Security::none(), end).await });
    }
    let pages = Pages::new(
        peers.clone(),
        site.clone(),
        &folder,
        ready.clone(),
        Logins::new(None, Arc::default(), false),
    );
    cuts.add(Endpoint {
        id: id_of(i),
        region: region.to_string(),
        peers: peers.clone(),
        admin: admin.handler(),
    });
    pages.cuts.get_or_init(|| cuts.clone());
    admin.pages.get_or_init(|| Arc::downgrade(&pages));
    crate::debug::note_demo(options);
    let sessions = pages.sessions.clone();
    let http_server = tokio::spawn(http::serve(http_listener, pages, shutdown.clone()));
    Ok(Prepared {
        folder,
        admin,
        peers,
        site,
        pg: pg_server,
        ready,
        sessions,
        region: region.to_string(),
        _http: http_server,
    })
}

fn local(first: u16, offset: usize) -> Result<SocketAddr, ServerError> {
    let port = u16::try_from(usize::from(first) + offset).map_err(|_| too_high())?;
    Ok(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
}

fn too_high() -> ServerError {
    ServerError::Usage { detail: "the ports of the last nodes would be above 65535".into() }
}

/// Makes the nodes members: of the cluster that their folders remember, or of a new one.
fn form_cluster(nodes: &[Prepared]) -> Result<(), ServerError> {
    let identities: Vec<_> = nodes.iter().map(|n| n.folder.identity()).collect::<Result<_, _>>()?;
    let records: Vec<NodeAddress> = nodes.iter().map(|n| n.admin.me()).collect();
    // Folders beyond `--nodes` are not opened, so only the first node's plan tells of them. A majority still works.
    let planned = nodes[0].folder.plan()?.map_or(0, |plan| plan.nodes.len());
    let found = identities.iter().flatten().count();
    let count = if planned >= 2 * nodes.len() { planned } else { found };
    let mut plan = match count {
        0 => Some(meridian_member::requests(
            ClusterId::new(rand::random()),
            &meridian_member::number(records.clone()),
        )),
        n if n == nodes.len() => None,
        n => {
            let detail =
                format!("the data directory has {n} nodes, not {}: give the same --nodes", nodes.len());
            return Err(ServerError::Usage { detail });
        }
    };
    for (i, node) in nodes.iter().enumerate() {
        for (j, other) in nodes.iter().enumerate() {
            if i != j {
                let record = NodeAddress { node: id_of(j), ..records[j].clone() };
                node.peers.put(record, Some(other.admin.handler()));
            }
        }
        match (&mut plan, &identities[i]) {
            (Some(plan), _) => {
                let request = plan.remove(&id_of(i)).expect("every node is in the plan");
                node.admin.take_bootstrap(request)?;
            }
            (None, Some(identity)) => node.admin.resume(*identity, Vec::new())?,
            (None, None) => unreachable!("either all folders have an identity or none"),
        }
    }
    Ok(())
}

fn id_of(i: usize) -> meridian_types::NodeId {
    meridian_types::NodeId::new(i as u32 + 1)
}

async fn start_one(
    prepared: Prepared,
    network: Arc<LocalNetwork>,
    clock: Arc<meridian_node::NodeClock>,
    (shards_per_table, turns): (u32, Option<usize>),
    runtimes: Runtimes,
    held_until: Option<CancellationToken>,
    (stop, shutdown): (CancellationToken, CancellationToken),
) -> Result<Member, ServerError> {
    let membership = prepared.admin.member().await;
    let transport = network.transport(membership.identity.node, &prepared.region);
    let parts = Parts {
        folder: prepared.folder,
        admin: prepared.admin,
        peers: prepared.peers,
        site: prepared.site,
        clock,
        transport,
        pg: prepared.pg,
        held_until,
        ready: prepared.ready,
        sessions: prepared.sessions,
        shards_per_table,
        turns,
        runtimes,
        stop,
        shutdown,
    };
    assembly::start(parts, membership).await
}
