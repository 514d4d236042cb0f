//! HTTP on every node: health, metrics, the console, and the JSON behind it.
//!
//! ```text
//!   /healthz /readyz /settledz /metrics  open: for balancers and Prometheus
//!   / /console/FILE                      the console's files, which hold no data
//!   /api/v1/cluster /api/v1/node         from this node's own view and from what its peers answer within a second
//!   /api/v1/history                      the charts' numbers, from all nodes that answer; with a login too
//!   /api/v1/VIEW                         a view of SQL, for those who may see it (`login`)
//! ```
//! Pages about nodes and clocks need no quorum, so that the console works exactly when an operator needs it. The others say
//! what they wait for.

mod admission;
mod assets;
mod background;
mod cluster;
mod commands;
mod connections;
mod copies;
mod debug;
mod early;
mod encryption;
mod history;
mod login;
mod memory;
mod metrics;
mod outages;
mod ready;
mod scrapes;
mod site;
mod views;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};

use axum::Router;
use axum::extract::{ConnectInfo, Path, Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::get;
use meridian_loops::listener::Listener;
use meridian_session::SessionFactory;
use meridian_types::Span;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::ServerError;
use crate::cuts::Cuts;
use crate::identity::Folder;
use crate::peers::Peers;
use crate::site::SiteHost;
use connections::{Connections, Peer};
use site::SiteSeen;

pub(crate) use cluster::{hide_key_values, view as cluster_json};
pub(crate) use debug::report as debug_report;
pub(crate) use early::EarlyPort;
pub(crate) use login::Logins;

/// Views that are asked at once: the console must not take the node from its clients.
const VIEWS_AT_ONCE: usize = 4;

/// What the pages are made from.
pub(crate) struct Pages {
    /// This node and the others.
    pub(crate) peers: Arc<Peers>,
    /// SQL is served here.
    pub(crate) ready: Arc<AtomicBool>,
    /// Once it is: where views are asked.
    pub(crate) sessions: Arc<OnceLock<SessionFactory>>,
    /// The network of a demo.
    pub(crate) cuts: OnceLock<Arc<Cuts>>,
    /// The requests for metrics.
    pub(crate) scrapes: scrapes::Scrapes,
    settling: ready::Settling,
    site: Arc<SiteHost>,
    folder: Weak<Folder>,
    logins: Arc<Logins>,
    turns: Semaphore,
}

impl Pages {
    pub(crate) fn new(
        peers: Arc<Peers>,
        site: Arc<SiteHost>,
        folder: &Arc<Folder>,
        ready: Arc<AtomicBool>,
        logins: Logins,
    ) -> Arc<Self> {
        let turns = Semaphore::new(VIEWS_AT_ONCE);
        Arc::new(Pages {
            folder: Arc::downgrade(folder),
            peers,
            site,
            ready,
            sessions: Arc::default(),
            cuts: OnceLock::new(),
            scrapes: scrapes::Scrapes::new(),
            settling: ready::Settling::default(),
            logins: Arc::new(logins),
            turns,
        })
    }
}

/// Binds the port; the pages are served by [`serve`].
pub(crate) async fn bind(address: SocketAddr) -> Result<TcpListener, ServerError> {
    TcpListener::bind(address).await.map_err(|error| ServerError::Listen { what: "HTTP", address, error })
}

/// Serves until `shutdown`.
pub(crate) async fn serve(listener: TcpListener, pages: Arc<Pages>, shutdown: CancellationToken) {
    let listener = Listener::new(listener, crate::open_files::ports().http.clone());
    let connections = match Connections::accept_from(listener, pages.logins.security()) {
        Ok(connections) => connections,
        Err(error) => return tracing::error!(%error, "HTTP is not served"),
    };
    let routes = Router::new()
        .route("/", get(assets::index))
        .route("/console/{file}", get(assets::file))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/settledz", get(settled))
        .route("/metrics", get(scrape))
        .route("/api/v1/cluster", get(cluster_view))
        .route("/api/v1/node", get(node_view))
        .route("/api/v1/{view}", get(sql_view))
        .with_state(pages.clone())
        .merge(pages.cuts.get().map(Cuts::routes).unwrap_or_default())
        .layer(axum::middleware::from_fn_with_state(pages.clone(), commands::audit))
        .layer(axum::middleware::from_fn(connections::protect_first_request))
        .into_make_service_with_connect_info::<Peer>();
    let serving = axum::serve(connections, routes).with_graceful_shutdown(shutdown.clone().cancelled_owned());
    // A browser that polls keeps its connection: after the signal nobody waits for it.
    tokio::select! {
        result = serving => {
            if let Err(error) = result {
                tracing::error!(%error, "HTTP server ended");
            }
        }
        () = async { shutdown.cancelled().await; tokio::time::sleep(std::time::Duration::from_secs(1)).await; } => {}
    }
}

async fn ready(State(pages): State<Arc<Pages>>, Query(query): Query<BTreeMap<String, String>>) -> Response {
    if let Some(database) = query.get("available") {
        return readiness(ready::obstacle_for_copy(&pages, database).await);
    }
    let must_write = query.contains_key("primary");
    readiness(ready::obstacle_for_clients(&pages, must_write).await)
}

async fn settled(State(pages): State<Arc<Pages>>) -> Response {
    readiness(ready::unsettled(&pages).await)
}

fn readiness(obstacle: Option<String>) -> Response {
    match obstacle {
        None => "ready\n".into_response(),
        Some(obstacle) => (StatusCode::SERVICE_UNAVAILABLE, format!("{obstacle}\n")).into_response(),
    }
}

/// Unlike the debug archive's copy of the metrics, a scrape can raise an alert.
async fn scrape(State(pages): State<Arc<Pages>>) -> Response {
    let began = tokio::time::Instant::now();
    let response = metrics(State(pages.clone())).await;
    pages.scrapes.note(began);
    response
}

async fn metrics(State(pages): State<Arc<Pages>>) -> Response {
    match pages.peers.local_status().await {
        Ok(status) => {
            let kind = [(header::CONTENT_TYPE, "text/plain; version=0.0.4")];
            let outages = outages::metrics(&pages.peers, &status).await + &metrics::evictions();
            let latencies =
                pages.sessions.get().map(|sessions| sessions.services().latencies()).unwrap_or_default();
            let status = metrics::render(&status, pages.peers.addresses().len());
            // RocksDB walks its whole cache for these, which would hold up this thread's other tasks.
            let folder = pages.folder.clone();
            let measure =
                move || folder.upgrade().map(|folder| [folder.log.metrics(), folder.data.metrics()]);
            let engines = tokio::task::spawn_blocking(measure).await.ok().flatten();
            let member = pages.site.member();
            let node = member.as_ref().map(|member| &*member.node);
            let status = status + &memory::metrics(engines.as_slice().as_flattened(), node);
            let status = status + &encryption::metrics(pages.folder.upgrade().as_deref());
            let accounted = pages.sessions.get().map_or(0, |sessions| sessions.services().memory().used());
            let tasks = pages.sessions.get().map_or(0, |sessions| sessions.services().query_tasks());
            let resources = metrics::resources(engines.as_slice().as_flattened(), accounted, tasks);
            let resources = resources
                + &admission::metrics(pages.sessions.get())
                + &metrics::result_cache(
                    pages.sessions.get().map_or(0, |sessions| sessions.services().result_cache_bytes()),
                )
                + &background::metrics(pages.sessions.get());
            let site = SiteSeen::of(&pages.site).map(|site| site.metrics()).unwrap_or_default();
            let copies = copies::metrics(
                pages.sessions.get().map(|sessions| sessions.services().copies_status()).unwrap_or_default(),
            );
            (kind, status + &outages + &resources + &site + &copies + &metrics::latencies(latencies))
                .into_response()
        }
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")).into_response(),
    }
}

async fn cluster_view(
    State(pages): State<Arc<Pages>>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    headers: HeaderMap,
) -> Response {
    let is_known = match pages.logins.admit(&peer, &headers, pages.sessions.get()).await {
        Err(refusal) if pages.logins.asks_always() => return refusal,
        admitted => admitted.is_ok(),
    };
    let mut view = cluster::view(&pages.peers.all_statuses(Span::ALL).await);
    if !is_known {
        cluster::hide_key_values(&mut view["shards"]);
    }
    if let Some(site) = SiteSeen::of(&pages.site) {
        view["site"] = site.json();
        if let Some(alerts) = view["alerts"].as_array_mut() {
            let of_copies = copies::alerts(
                pages.sessions.get().map(|sessions| sessions.services().copies_status()).unwrap_or_default(),
            );
            alerts.extend(site.alerts().into_iter().chain(of_copies).map(serde_json::Value::String));
        }
    }
    if let Some(cuts) = pages.cuts.get() {
        view["cuts"] = cuts.json();
    }
    Json(view).into_response()
}

async fn node_view(
    State(pages): State<Arc<Pages>>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    headers: HeaderMap,
) -> Response {
    let is_known = match pages.logins.admit(&peer, &headers, pages.sessions.get()).await {
        Err(refusal) if pages.logins.asks_always() => return refusal,
        admitted => admitted.is_ok(),
    };
    match pages.peers.local_status().await {
        Ok(status) => {
            let mut view = cluster::node(&status);
            if !is_known {
                cluster::hide_key_values(&mut view["replicas"]);
            }
            Json(view).into_response()
        }
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")).into_response(),
    }
}

async fn sql_view(
    State(pages): State<Arc<Pages>>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    headers: HeaderMap,
    Path(view): Path<String>,
    Query(query): Query<BTreeMap<String, String>>,
) -> Response {
    match pages.logins.admit(&peer, &headers, pages.sessions.get()).await {
        Ok(_) if view == "debug" => debug::answer(&pages, query.get("part")).await,
        Ok(_) if view == "history" => history::answer(&pages, &query).await,
        Ok(viewer) => views::answer(&pages, &view, viewer).await,
        Err(refusal) => refusal,
    }
}
