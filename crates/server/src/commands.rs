//! The small commands: `init`, `status`, `node`, `time-master`.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Empty};
use hyper::Request;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use meridian_loops::listener::Listener;
use meridian_member::Countdown;
use meridian_member::health::Seen;
use meridian_rpc::admin::{AdminError, JoinRequest, NO_REPLICAS, NodeAddress};
use meridian_rpc::{Addressee, AdminClient};
use meridian_types::{NodeId, Span};
use serde_json::Value;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::clocks::run_master;
use crate::http::cluster_json;
use crate::peers::{LONG_STATUS_TIMEOUT, await_status};
use crate::{MasterOptions, ServerError, certificates, shutdown};

/// The time in which a changed cluster setting reaches all nodes.
const SETTINGS_SPREAD: Duration = Duration::from_secs(3);

/// Initialising waits for nodes that are still starting.
pub(crate) const INIT_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Scripts start a node and initialise its cluster in one breath, before the node listens.
pub(crate) const START_WITHIN: Duration = Duration::from_secs(5);

/// How often a node that starts is asked.
pub(crate) const ASK_AGAIN: Duration = Duration::from_millis(100);

/// To move one replica may take as long as its data takes to be copied.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The node that a command is for.
#[derive(Clone, Debug)]
pub struct Target {
    /// Its address for other nodes.
    pub host: String,
    /// Certificates, where the cluster has them.
    pub certs: Option<PathBuf>,
    /// The member that is meant, where a command has found it in an address book.
    member: Option<Addressee>,
}

impl Target {
    /// The node that has this address.
    pub fn new(host: String, certs: Option<PathBuf>) -> Target {
        Target { host, certs, member: None }
    }

    /// One of the members that [`ask_all`] has found. Any other node at its address refuses the calls.
    pub(crate) fn member(&self, all: &[Seen], member: &NodeAddress) -> Target {
        let cluster = all.iter().find_map(|seen| seen.status.as_ref()?.cluster).unwrap_or_default();
        let addressee = Addressee { cluster, node: member.node };
        Target { host: member.address.clone(), certs: self.certs.clone(), member: Some(addressee) }
    }

    pub(crate) fn client(&self, timeout: Duration) -> Result<AdminClient, ServerError> {
        let security = certificates::of_operator(self.certs.as_deref())?;
        Ok(match self.member {
            Some(member) => AdminClient::of_member(member, &self.host, &security, timeout)?,
            None => AdminClient::new(&self.host, &security, timeout)?,
        })
    }

    /// The same for several calls, which no later node at the address must get, as after a question to the operator.
    pub(crate) async fn steady_client(&self, timeout: Duration) -> Result<AdminClient, ServerError> {
        let security = certificates::of_operator(self.certs.as_deref())?;
        Ok(AdminClient::of_first(&self.host, &security, timeout).await?)
    }
}

/// `meridian init`: makes a cluster of the nodes that gathered at a host.
///
/// # Errors
/// The node is not there, is a member already, or lacks peers.
pub fn init<'a>(
    target: &'a Target,
    isolation: Option<&'a str>,
    postgres_version: Option<&'a str>,
) -> BoxFuture<'a, Result<(), ServerError>> {
    Box::pin(async move {
        let client = target.client(INIT_TIMEOUT)?;
        let until = Instant::now() + START_WITHIN;
        // Asked again, a node goes on where it was interrupted.
        let reply = loop {
            match client.init().await {
                Err(AdminError::Unreachable { .. }) if Instant::now() < until => {
                    tokio::time::sleep(ASK_AGAIN).await
                }
                reply => break reply?,
            }
        };
        println!("cluster {:032x} with {} nodes", reply.cluster.get(), reply.nodes.len());
        if let Some(level) = isolation {
            set_default(|| client.set_isolation(level)).await?;
            println!("default isolation level: {level}");
        }
        if let Some(version) = postgres_version {
            set_default(|| client.set_postgres_version(version)).await?;
            println!("default version of PostgreSQL: {version}");
        }
        Ok(())
    })
}

/// Sets a default as soon as the node serves SQL, and gives the other nodes time to read it.
async fn set_default<F: Future<Output = Result<(), AdminError>>>(
    set: impl Fn() -> F,
) -> Result<(), AdminError> {
    let until = Instant::now() + INIT_TIMEOUT;
    loop {
        match set().await {
            Err(AdminError::NotInitialised) if Instant::now() < until => tokio::time::sleep(ASK_AGAIN).await,
            result => break result?,
        }
    }
    tokio::time::sleep(SETTINGS_SPREAD).await;
    Ok(())
}

/// `meridian time-master`: serves time until a signal.
///
/// # Errors
/// The port is taken.
pub fn time_master(options: MasterOptions) -> BoxFuture<'static, Result<(), ServerError>> {
    Box::pin(async move {
        let certificates = certificates::of_node(options.certs.as_deref())?;
        let (security, certs) = (certificates.peers.clone(), options.certs.clone());
        shutdown::reload_on_hangup(move || [certificates.reload(certs.as_deref())]);
        let address = options.listen;
        let listener = TcpListener::bind(address).await.map_err(|error| ServerError::Listen {
            what: "time",
            address,
            error,
        })?;
        tracing::info!(%address, "serving time");
        let listener = Listener::new(listener, crate::open_files::of_time_master());
        run_master(listener, &options, &security, shutdown::on_signal()).await
    })
}

/// `meridian status`: what the cluster looks like from a host, the address of a node for other nodes or for HTTP.
///
/// # Errors
/// The node does not answer.
pub fn status(target: &Target, as_json: bool) -> BoxFuture<'_, Result<(), ServerError>> {
    Box::pin(async move {
        let view = cluster_view(target).await?;
        if as_json {
            println!("{view:#}");
            return Ok(());
        }
        print_nodes(&view);
        println!();
        println!(
            "{:<7} {:<24} {:<7} {:<12} {:>10} {:>10}",
            "shard", "keys from", "leader", "replicas", "committed", "applied"
        );
        for shard in rows(&view, "shards") {
            let kinds = rows(shard, "kinds").map(|kind| kind.as_str().unwrap_or_default());
            let replica = |(n, kind): (&Value, &str)| match kind {
                "" | "voter" => format!("n{n}"),
                kind => format!("n{n}:{kind}"),
            };
            let replicas: Vec<String> = rows(shard, "replicas").zip(kinds).map(replica).collect();
            let leader = shard["leader"].as_u64().map_or("none".to_string(), |n| format!("n{n}"));
            println!(
                "{:<7} {:<24} {:<7} {:<12} {:>10} {:>10}",
                format!("g{}", shard["group"]),
                text(shard, "start"),
                leader,
                replicas.join(" "),
                number(shard, "committed"),
                number(shard, "applied"),
            );
        }
        if let Ok(Some(site)) = timeout(STATUS_TIMEOUT, crate::standby::summary(target)).await {
            println!("\n{site}");
        }
        for alert in rows(&view, "alerts") {
            println!("\nalert: {}", alert.as_str().unwrap_or_default());
        }
        Ok(())
    })
}

/// `meridian node list`: the members of the cluster as a host knows them.
///
/// # Errors
/// The node does not answer.
pub fn node_list(target: &Target) -> BoxFuture<'_, Result<(), ServerError>> {
    Box::pin(async move {
        print_nodes(&cluster_view(target).await?);
        Ok(())
    })
}

/// `meridian node decommission`: moves every replica away from a node, the one at the host or another, which may be dead;
/// then it is no member any more, and its process ends.
///
/// # Errors
/// The host does not answer; no other node can take a replica; tentative writes may be lost, and the answer is not yes.
pub fn node_decommission(
    target: &Target,
    node: Option<u32>,
    is_confirmed: bool,
) -> BoxFuture<'_, Result<(), ServerError>> {
    Box::pin(async move {
        let client = target.steady_client(DEPARTURE_TIMEOUT).await?;
        let (mut told, mut has_warned, countdown) = (None, false, Countdown::default());
        loop {
            // The node may die while its replicas are moved.
            let losses =
                if has_warned { Vec::new() } else { client.departure_losses(node.map(NodeId::new)).await? };
            if !losses.is_empty() {
                println!("{}", losses.join("\n"));
                if !is_confirmed && !crate::recover::ask() {
                    let detail = "the node is still a member: start it, so that it hands its writes off, or pass --yes";
                    return Err(AdminError::Failed { detail: detail.into() }.into());
                }
                has_warned = true;
            }
            let departure = client.decommission(node.map(NodeId::new)).await?;
            if departure.is_out {
                println!("decommissioned: node {} is no member any more", departure.node);
                return Ok(());
            }
            if told != Some(departure.replicas_left) {
                let left = departure.replicas_left;
                countdown.note(left);
                let estimate = Countdown::phrase(countdown.left().1);
                match left {
                    0 => println!(
                        "node {}: has no replicas left, and hands over its other duties",
                        departure.node
                    ),
                    _ => println!("node {}: {left} replicas are to be moved still{estimate}", departure.node),
                }
                told = Some(departure.replicas_left);
            }
        }
    })
}

fn rows<'a>(of: &'a Value, name: &str) -> impl Iterator<Item = &'a Value> {
    of[name].as_array().into_iter().flatten()
}

fn text<'a>(of: &'a Value, name: &str) -> &'a str {
    of[name].as_str().unwrap_or_default()
}

fn number(of: &Value, name: &str) -> u64 {
    of[name].as_u64().unwrap_or_default()
}

fn print_nodes(view: &Value) {
    println!(
        "{:<5} {:<22} {:<22} {:<12} {:<6} {:>6} {:>9} {:>10} {:>11}",
        "node", "address", "SQL", "region", "live", "leads", "sessions", "epsilon", "disk delay"
    );
    for (node, clock) in rows(view, "nodes").zip(rows(view, "clocks")) {
        let epsilon = clock["epsilon_ns"].as_u64();
        let epsilon = epsilon.map_or("unsure".to_string(), |ns| format!("{:.3} ms", ns as f64 / 1e6));
        println!(
            "{:<5} {:<22} {:<22} {:<12} {:<6} {:>6} {:>9} {:>10} {:>11}",
            format!("n{}", node["node"]),
            text(node, "address"),
            text(node, "sql_address"),
            text(node, "region"),
            if node["live"].as_bool().unwrap_or_default() { "yes" } else { "no" },
            number(node, "leads"),
            number(node, "sessions"),
            epsilon,
            node["disk_delay_ns"].as_u64().map_or(String::new(), |ns| format!("{:.1} ms", ns as f64 / 1e6)),
        );
    }
}

/// The cluster as a host sees it. The nodes of `demo` have no port for other nodes, only one for HTTP.
async fn cluster_view(target: &Target) -> Result<Value, ServerError> {
    match ask_all(target).await {
        Ok(seen) => Ok(cluster_json(&seen)),
        Err(error) => match timeout(STATUS_TIMEOUT, get_json(&target.host, "/api/v1/cluster")).await {
            Ok(Some(view)) if view["nodes"].is_array() => Ok(view),
            _ => Err(error),
        },
    }
}

/// Asks a node's port for HTTP. `None` if the answer is no JSON.
pub(crate) async fn get_json(host: &str, path: &str) -> Option<Value> {
    let stream = TcpStream::connect(host).await.ok()?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.ok()?;
    // Ends with the answer, or with the command.
    tokio::spawn(connection);
    let request = Request::get(path)
        .header("host", host)
        .header("user-agent", meridian_rpc::security::COMMAND_AGENT)
        .body(Empty::<Bytes>::new())
        .ok()?;
    let answer = sender.send_request(request).await.ok()?;
    let body = answer.into_body().collect().await.ok()?.to_bytes();
    serde_json::from_slice(&body).ok()
}

/// Asks the host who is there, and then each of them.
pub(crate) async fn ask_all(target: &Target) -> Result<Vec<Seen>, ServerError> {
    let security = certificates::of_operator(target.certs.as_deref())?;
    let first = AdminClient::new(&target.host, &security, STATUS_TIMEOUT)?;
    let status = first.node_status(NO_REPLICAS).await?;
    let cluster = status.cluster.ok_or(AdminError::NotInitialised)?;
    let request =
        JoinRequest { node: status.node.clone(), cluster: status.cluster, ..JoinRequest::default() };
    let nodes = first.join(request).await?.nodes;
    let security = &security;
    let ask = nodes.into_iter().map(|address| async move {
        let member = Addressee { cluster, node: address.node };
        let status = match AdminClient::of_member(member, &address.address, security, LONG_STATUS_TIMEOUT) {
            Ok(client) => {
                let (asked, probe) = (client.node_status(Span::ALL), client.node_status(NO_REPLICAS));
                await_status(address.node, STATUS_TIMEOUT, asked, probe).await
            }
            Err(_) => None,
        };
        Seen { address, status }
    });
    Ok(futures::future::join_all(ask).await)
}
