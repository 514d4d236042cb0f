//! Cutting regions of the demo off from the others, and healing the network.
//!
//! ```text
//!   PUT /demo/cuts     cuts off the region that the body names
//!   DELETE /demo/cuts  heals all cuts
//! ```
//! Browsers send neither PUT nor DELETE on behalf of another origin's page, so only the console can cut.

use std::collections::BTreeSet;
use std::error::Error;
use std::net::Ipv4Addr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::extract::State;
use axum::http::{Method, Request, StatusCode};
use axum::routing::put;
use axum::{Json, Router};
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use meridian_node::LocalNetwork;
use meridian_rpc::admin::AdminHandler;
use meridian_types::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;

use crate::ServerError;
use crate::admin::Admin;
use crate::peers::Peers;

const PATH: &str = "/demo/cuts";
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// A node with both of its ways to the others: the transport, and administrative calls.
pub(crate) struct Endpoint {
    pub(crate) id: NodeId,
    pub(crate) region: String,
    pub(crate) peers: Arc<Peers>,
    pub(crate) admin: Weak<dyn AdminHandler>,
}

/// The network of one cluster. Clients and time masters stay within reach of every node.
pub(crate) struct Cuts {
    network: Arc<LocalNetwork>,
    nodes: Mutex<Vec<Endpoint>>,
    regions: Mutex<Regions>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Regions {
    regions: BTreeSet<String>,
    cut: BTreeSet<String>,
}

impl Cuts {
    pub(crate) fn new(network: Arc<LocalNetwork>) -> Arc<Cuts> {
        Arc::new(Cuts { network, nodes: Mutex::default(), regions: Mutex::default() })
    }

    pub(crate) fn add(&self, node: Endpoint) {
        self.regions.lock().regions.insert(node.region.clone());
        self.nodes.lock().push(node);
    }

    /// The regions and their state, for the console.
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::json!(*self.regions.lock())
    }

    pub(crate) fn routes(self: &Arc<Self>) -> Router {
        Router::new().route(PATH, put(cut).delete(heal)).with_state(self.clone())
    }

    fn apply(&self, cut: &BTreeSet<String>) {
        let nodes = self.nodes.lock();
        for (from, to) in nodes.iter().flat_map(|from| nodes.iter().map(move |to| (from, to))) {
            if from.region != to.region && (cut.contains(&from.region) || cut.contains(&to.region)) {
                self.network.cut(from.id, to.id);
                from.peers.redirect(to.id, Weak::<Admin>::new());
            } else {
                from.peers.redirect(to.id, to.admin.clone());
            }
        }
    }
}

async fn cut(State(cuts): State<Arc<Cuts>>, region: String) -> Result<Json<Regions>, (StatusCode, String)> {
    let mut known = cuts.regions.lock();
    if known.regions.len() < 2 {
        return Err((
            StatusCode::BAD_REQUEST,
            "the demo has one region: start it with --latency world".into(),
        ));
    }
    if !known.regions.contains(&region) {
        let regions = Vec::from_iter(known.regions.iter().cloned()).join(", ");
        return Err((StatusCode::BAD_REQUEST, format!("there is no region '{region}'; there are {regions}")));
    }
    known.cut.insert(region);
    cuts.apply(&known.cut);
    Ok(Json(known.clone()))
}

async fn heal(State(cuts): State<Arc<Cuts>>) -> Json<Regions> {
    let mut known = cuts.regions.lock();
    known.cut.clear();
    cuts.apply(&known.cut);
    cuts.network.heal();
    Json(known.clone())
}

/// `meridian demo cut REGION`.
///
/// # Errors
/// No demo serves HTTP at the port, or it has no such region.
pub fn demo_cut(http_port: u16, region: String) -> BoxFuture<'static, Result<(), ServerError>> {
    Box::pin(async move { command(http_port, Method::PUT, region).await })
}

/// `meridian demo heal`.
///
/// # Errors
/// No demo serves HTTP at the port.
pub fn demo_heal(http_port: u16) -> BoxFuture<'static, Result<(), ServerError>> {
    Box::pin(async move { command(http_port, Method::DELETE, String::new()).await })
}

async fn command(port: u16, method: Method, body: String) -> Result<(), ServerError> {
    let no_demo =
        |why: String| ServerError::Usage { detail: format!("no demo answers at --http-port {port}: {why}") };
    let answer = tokio::time::timeout(ANSWER_WITHIN, request(port, method, body)).await;
    let (status, body) =
        answer.unwrap_or_else(|late| Err(late.into())).map_err(|error| no_demo(error.to_string()))?;
    if status == StatusCode::BAD_REQUEST {
        return Err(ServerError::Usage { detail: String::from_utf8_lossy(&body).into_owned() });
    }
    let Regions { regions, cut } = serde_json::from_slice(&body).map_err(|_| no_demo(status.to_string()))?;
    for region in regions {
        println!("{region}: {}", if cut.contains(&region) { "cut off" } else { "connected" });
    }
    Ok(())
}

async fn request(
    port: u16,
    method: Method,
    body: String,
) -> Result<(StatusCode, Bytes), Box<dyn Error + Send + Sync>> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // The task ends with the answer.
    tokio::spawn(connection);
    let request = Request::builder().method(method).uri(PATH).header("host", "localhost");
    let answer = sender.send_request(request.body(Full::new(Bytes::from(body)))?).await?;
    Ok((answer.status(), answer.into_body().collect().await?.to_bytes()))
}
