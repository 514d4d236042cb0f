//! `meridian start`: one node as a process.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_login::{AccessRules, Network};
use meridian_loops::listener::Listener;
use meridian_member::Refused;
use meridian_pgwire_server::{PgSecurity, PgServer, PgServerOptions};
use meridian_rpc::admin::{AdminHandler, NodeAddress};
use meridian_rpc::peer::Transport;
use meridian_rpc::{GrpcConfig, GrpcTransport, LatencyTable, NodeServices, serve_node};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::admin::Admin;
use crate::advertise::Candidates;
use crate::assembly::Parts;
use crate::certificates::NodeSecurity;
use crate::http::{Logins, Pages};
use crate::identity::Folder;
use crate::joining::{ASK_EVERY, Joining};
use crate::open_files::{OpenFiles, SESSIONS_MAX, ports};
use crate::peers::Peers;
use crate::site::SiteHost;
use crate::{
    Runtimes, ServerError, StartOptions, assembly, certificates, clocks, http, login_rules, shift, shutdown,
};

/// How often a node looks whether its folder has turned out to be an old copy, or has to make a time shift.
const LOOK_BACK_EVERY: Duration = Duration::from_millis(200);

/// How often a node looks whether its clock needs a new process.
const LOOK_AT_CLOCK_EVERY: Duration = Duration::from_secs(1);

/// Runs a node until a signal. Where another node shows that this one's folder is an older copy of itself, the process
/// begins anew: it sets the folder aside and joins as a new node.
///
/// # Errors
/// What keeps it from starting; see [`ServerError`].
pub fn start(options: StartOptions, runtimes: &Runtimes) -> BoxFuture<'_, Result<(), ServerError>> {
    Box::pin(async move {
        restore_name();
        crate::debug::note_start(&options);
        check_sort_keys()?;
        for flaw in meridian_storage_rocksdb::missing_build_flags() {
            tracing::warn!("{flaw}");
        }
        let (security, rules) = follow_files(&options)?;
        // The wish to stop comes first: clients are still served then, and what serves them ends with the shutdown.
        let stop = shutdown::on_signal();
        let http = http::EarlyPort::open(options.http, security.clients.clone()).await;
        // Whoever has nobody to rebuild from keeps what is left.
        let candidates = Candidates::of(&options)?;
        let has_peers = candidates.has_peers();
        let unlocked = crate::encryption::unlock(&options.data, &options.keys).await?;
        let folder = if has_peers { Folder::open_or_begin_anew(unlocked)? } else { Folder::open(unlocked)? };
        if !shift::carry_out(&folder, &stop)? {
            return Ok(());
        }
        folder.recall_names()?;
        let before = folder.peers()?.into_iter().find(|known| known.folder == folder.id);
        let address = candidates.choose(before.as_ref(), &folder.home(options.machine.as_deref()))?;
        let (folder, access) = (Arc::new(folder), (security, rules));
        let detail = tokio::select! {
            // A node that must not vote ends by itself, too.
            ended = run(options, address, runtimes, access, folder.clone(), http, stop) => match folder.went_back() {
                Some(detail) => detail,
                None => {
                    if matches!(ended, Err(ServerError::Refused(Refused::Decommissioned(_)))) {
                        crate::departure::write_out_logs(&folder);
                    }
                    return ended;
                }
            },
            detail = went_back(&folder) => detail,
            () = shift_is_due(&folder) => {
                tracing::warn!("a time shift is ordered: this process begins anew");
                return Err(ServerError::Folder { path: folder.path().to_path_buf(), error: begin_anew() });
            }
        };
        if has_peers {
            tracing::error!("{detail}; this process begins anew, and joins as a new node");
            begin_anew();
        }
        Err(ServerError::LogLost { path: folder.path().to_path_buf(), detail })
    })
}

/// Reads certificates and rules, and again when they change and at SIGHUP. This begins before the data is opened, which
/// can take minutes: a change in that time must count, and SIGHUP ends a process that has no handler.
fn follow_files(options: &StartOptions) -> Result<(NodeSecurity, Arc<AccessRules>), ServerError> {
    let watched = options.certs.as_ref().map(|dir| (dir.clone(), certificates::files(dir)));
    let security = certificates::of_node(options.certs.as_deref())?;
    let rules = Arc::new(login_rules::read(options)?);
    let (renewed, dir, reloaded) = (security.clone(), options.certs.clone(), rules.clone());
    let renew = move || renewed.reload(dir.as_deref());
    meridian_loops::spawn_permanent(login_rules::watch(rules.clone()));
    if let Some((dir, read)) = watched {
        meridian_loops::spawn_permanent(certificates::renew_on_change(dir, read, renew.clone()));
    }
    shutdown::reload_on_hangup(move || [renew(), login_rules::reload(&reloaded)]);
    Ok((security, rules))
}

/// Starts the same command in the place of this process, of which nothing can go on. Returns only if that fails.
fn begin_anew() -> std::io::Error {
    let mut args = std::env::args_os();
    let program = args.next().unwrap_or_else(|| "meridian".into());
    let error = std::process::Command::new("/proc/self/exe").arg0(program).args(args).exec();
    tracing::error!(%error, "it can't: start it again");
    error
}

/// The kernel calls a process `exe` that has begun anew. Operators and scripts look for its old name.
fn restore_name() -> Option<()> {
    const NAME: &str = "/proc/self/comm";
    std::fs::read(NAME).ok().filter(|name| name == b"exe\n")?;
    let program = std::path::PathBuf::from(std::env::args_os().next()?);
    std::fs::write(NAME, program.file_name()?.as_encoded_bytes()).ok()
}

/// Replaces a process whose clock has run ahead, once its source is corrected. The clock has logged why.
async fn begin_anew_for_clock(clock: Arc<meridian_node::NodeClock>, folder: Arc<Folder>) {
    // While the master key fails, this process has the only keys of the data.
    while !clock.needs_restart() || folder.check_master().await.is_err() {
        tokio::time::sleep(LOOK_AT_CLOCK_EVERY).await;
    }
    // The log is written by another thread.
    tokio::time::sleep(LOOK_AT_CLOCK_EVERY).await;
    begin_anew();
}

async fn shift_is_due(folder: &Folder) {
    while !shift::is_due(folder) {
        tokio::time::sleep(LOOK_BACK_EVERY).await;
    }
}

/// Refuses a binary that would miss rows in the indexes of collated texts.
pub(crate) fn check_sort_keys() -> Result<(), ServerError> {
    meridian_session::check_sort_keys().map_err(|e| ServerError::SortKeys { detail: e.message.to_string() })
}

/// Returns once another node has shown that the folder is an older copy of itself.
async fn went_back(folder: &Folder) -> String {
    loop {
        tokio::time::sleep(LOOK_BACK_EVERY).await;
        if let Some(detail) = folder.went_back() {
            return detail;
        }
    }
}

async fn run(
    options: StartOptions,
    advertise: String,
    runtimes: &Runtimes,
    (security, rules): (NodeSecurity, Arc<AccessRules>),
    folder: Arc<Folder>,
    http: http::EarlyPort,
    stop: CancellationToken,
) -> Result<(), ServerError> {
    let Runtimes { replication, beats, .. } = runtimes;
    let shutdown = CancellationToken::new();
    let _ended = shutdown.clone().drop_guard();
    crate::otlp::start(options.otlp.as_ref());
    if let Some(clients) = security.clients.as_ref().filter(|_| options.allows_unencrypted) {
        clients.allow_unencrypted();
    }
    let pg = bind_pg(options.pg, security.clients.clone(), rules.clone(), options.proxies.clone())?;
    let peers = Peers::new(security.peers.clone());
    let logins = Logins::new(security.clients.clone(), rules, options.http_login);
    let security = security.peers;
    let http = http.into_listener().await?;
    let address = options.listen;
    let rpc = replication.spawn(TcpListener::bind(address)).await.expect("binding a port does not panic");
    let rpc = rpc.map_err(|error| ServerError::Listen { what: "other nodes", address, error })?;
    let rpc = Listener::new(rpc, ports().nodes.clone());
    let me = NodeAddress {
        node: Default::default(),
        address: advertise.clone(),
        sql_address: reachable(options.pg, &advertise),
        http_address: reachable(options.http, &advertise),
        region: options.region.clone(),
        zone: options.zone.clone(),
        version: env!("CARGO_PKG_VERSION").into(),
        folder: folder.id,
        home: folder.home(options.machine.as_deref()),
        starts: folder.incarnation,
        utc: clocks::utc_use(&options.clock, &folder)?,
    };
    let admin = Admin::new(me, options.join.clone(), folder.clone(), peers.clone());
    let endpoint = peers.endpoint();
    let ready = Arc::new(AtomicBool::new(false));
    let site = SiteHost::new(peers.clone(), security.clone(), ready.clone());
    // Both end with the shutdown.
    let services = NodeServices {
        peers: endpoint.clone(),
        admin: admin.clone(),
        site: Some(site.clone()),
        time: None,
        urgent: beats.clone(),
    };
    let (serving, end) = (security.clone(), shutdown.clone().cancelled_owned());
    let rpc_server = replication.spawn(async move { serve_node(rpc, services, &serving, end).await });
    let pages = Pages::new(peers.clone(), site.clone(), &folder, ready.clone(), logins);
    let (sessions, scrapes) = (pages.sessions.clone(), pages.scrapes.clone());
    admin.pages.get_or_init(|| Arc::downgrade(&pages));
    let http_server = tokio::spawn(http::serve(http, pages, shutdown.clone()));
    let (clock, _discipline) = {
        let _entered = beats.enter();
        clocks::start(&options.clock, options.follows_clock_jumps, &security)
    };
    meridian_loops::spawn_permanent(
        shutdown.clone().run_until_cancelled_owned(begin_anew_for_clock(clock.clone(), folder.clone())),
    );

    if let Some(identity) = folder.identity()? {
        admin.resume(identity, folder.peers()?)?;
    }
    if folder.plan()?.is_some_and(|plan| plan.is_own && !plan.complete) {
        // Ends with the shutdown, or when every node has been told.
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(finish_init(admin.clone())));
    }
    let joining = Joining { admin: &admin, peers: &peers, folder: &folder, listed: &options.join };
    let membership = tokio::select! {
        membership = admin.member() => membership,
        refused = joining.run() => return Err(refused),
        () = stop.cancelled() => return Ok(()),
    };
    let config = GrpcConfig {
        cluster: membership.identity.cluster,
        node: membership.identity.node,
        region: options.region,
        incarnation: folder.incarnation,
        latency: LatencyTable::none(),
        security,
        version: folder.version.clone(),
    };
    let transport = GrpcTransport::new(config, replication.clone(), beats.clone());
    transport.limit_tunnels(crate::open_files::tunnels());
    endpoint.set(transport.clone());
    let transport: Arc<dyn Transport> = transport;
    let parts = Parts {
        folder: folder.clone(),
        admin: admin.clone(),
        peers: peers.clone(),
        site,
        clock,
        transport,
        pg,
        held_until: None,
        ready,
        sessions,
        shards_per_table: options.shards_per_table,
        turns: options.turns,
        runtimes: runtimes.clone(),
        stop: stop.clone(),
        shutdown: shutdown.clone(),
    };
    // Goes on asking: addresses of peers may have changed since they were written down.
    let mut asking = std::pin::pin!(joining.run());
    let member = tokio::select! {
        member = assembly::start(parts, membership) => member?,
        refused = &mut asking => return Err(refused),
        () = stop.cancelled() => return Ok(()),
    };
    let until_stopped = async {
        let asking = async { stop.run_until_cancelled(asking).await.map_or(Ok(()), Err) };
        let ready = async { stop.run_until_cancelled(member.become_ready()).await.unwrap_or(Ok(())) };
        tokio::try_join!(asking, ready)?;
        stop.cancelled().await;
        if let Some(time) = options.drain_on_stop {
            member.drain(time).await;
        }
        Ok(())
    };
    let mut failed_at = None;
    let refused: Result<(), ServerError> = tokio::select! {
        refused = until_stopped => refused,
        // Another process takes over, as far as there is anything to be taken over.
        () = member.storage_failed() => {
            failed_at = Some(tokio::time::Instant::now());
            Ok(())
        }
    };
    refused?;
    member.withdraw().await;
    if let Some(failed_at) = failed_at {
        stop.run_until_cancelled(scrapes.await_one(failed_at)).await;
    }
    shutdown.cancel();
    let stopped = member.stop().await;
    let _ended = tokio::join!(rpc_server, http_server);
    stopped
}

/// Where clients find a port of this node: by the name that other nodes know, where it listens on all addresses.
fn reachable(listen: SocketAddr, advertise: &str) -> String {
    match advertise.rsplit_once(':') {
        Some((host, _)) if listen.ip().is_unspecified() => format!("{host}:{}", listen.port()),
        _ => listen.to_string(),
    }
}

/// Goes on with an `init` that this node began and did not end.
async fn finish_init(admin: Arc<Admin>) {
    while let Err(error) = admin.init().await {
        tracing::warn!(%error, "an interrupted init is not finished yet");
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// Binds the SQL port.
pub(crate) fn bind_pg(
    listen: SocketAddr,
    security: Option<Arc<PgSecurity>>,
    rules: Arc<AccessRules>,
    proxies: Vec<Network>,
) -> Result<PgServer, ServerError> {
    let max_connections = OpenFiles::of_node().sessions;
    if max_connections < SESSIONS_MAX {
        tracing::warn!(max_connections, "the limit on open files leaves room for fewer clients");
    }
    let capacity = ports().sql.clone();
    PgServer::bind(&PgServerOptions { listen, max_connections, capacity, security, rules, proxies })
        .map_err(|error| ServerError::Listen { what: "SQL", address: listen, error })
}
