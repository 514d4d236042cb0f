//! The streams to one peer: a main one that always stands, one for snapshots while there are any, and one for urgent
//! messages. That one has a runtime of its own at both ends, since the others keep their thread busy with bulk data.
//!
//! ```text
//!   dialling --connected, Hello--> streaming --broken or closed--> backing off --> dialling
//! ```
//! A stream pulls from its queue when HTTP/2 can take more, so frames grow with load and the queue, not the network
//! buffer, is where the bound is. What was queued when a stream breaks is dropped. Where the node has chosen a detour,
//! the streams are dialled through [`super::tunnels`].

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::Stream;
use meridian_types::NodeId;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Sleep, sleep, timeout};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};

use super::probing::StreamSocket;
use super::tunnels::{Connector, Detour};
use super::{DialError, GrpcTransport, MESSAGE_BYTES_MAX, PROCESS_FIELD, endpoint};
use crate::addressee::{Addressee, Addressing};
use crate::dial;
use crate::peer::{PeerMessage, SendError};
use crate::queue::{Epoch, SendQueue, Taken};
use crate::wire::proto::peer_client::PeerClient;
use crate::wire::{frame_of, proto};

/// The first pause after a failed dial; doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(20);

/// The longest pause between dials: a node that comes back is found within it.
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// An incoming stream waits this long until its sender's process has answered at the sender's address.
pub(super) const CONFIRM_WITHIN: Duration = Duration::from_secs(2);

/// A stream that has stood for this long was not refused.
const ADMITTED_AFTER: Duration = CONFIRM_WITHIN.saturating_mul(3);

/// The stream of snapshots ends after this time without a message. Their senders give up sooner.
const SNAPSHOTS_IDLE: Duration = Duration::from_secs(90);

/// A heavier message is bulk data, behind which no urgent one should wait.
const BULK_BYTES: usize = 128 << 10;

/// The pause after a failed dial of the urgent stream.
const URGENT_PAUSE: Duration = Duration::from_secs(1);

/// The state that the streams to one address share with the transport.
pub(super) struct Route {
    transport: Weak<GrpcTransport>,
    peer: NodeId,
    pub(super) address: String,
    pub(super) queue: Arc<SendQueue>,
    pub(super) socket: Arc<StreamSocket>,
    urgent: Arc<SendQueue>,
    pub(super) urgent_socket: Arc<StreamSocket>,
    /// True once the peer has answered the urgent stream, and until the main one ends.
    has_urgent: AtomicBool,
    /// Tells that the main stream has been given an urgent message.
    urgency: Notify,
    /// Tells that the main stream has been given bulk data.
    bulk: Notify,
    snapshots: Arc<SendQueue>,
    /// `None` without a stream of snapshots. Otherwise `true` if it was used since the last look.
    snapshots_used: Mutex<Option<bool>>,
    /// The process that has last answered at the address; zero for a build that does not tell.
    process: watch::Sender<Option<u64>>,
    is_up: AtomicBool,
    /// The peer has refused a stream, since it knows this node at another address or not at all.
    pub(super) is_doubted: AtomicBool,
    /// Ends the pause between two dials.
    redial: Notify,
}

impl Route {
    /// Every message becomes due `delay` after it was queued.
    pub(super) fn new(
        transport: Weak<GrpcTransport>,
        peer: NodeId,
        address: String,
        delay: Duration,
    ) -> Arc<Route> {
        let delayed = || {
            let queue = Arc::new(SendQueue::new());
            queue.set_delay(delay);
            queue
        };
        Arc::new(Route {
            transport,
            peer,
            address,
            queue: delayed(),
            socket: Arc::default(),
            urgent: delayed(),
            urgent_socket: Arc::default(),
            has_urgent: AtomicBool::new(false),
            urgency: Notify::new(),
            bulk: Notify::new(),
            snapshots: delayed(),
            snapshots_used: Mutex::default(),
            process: watch::Sender::new(None),
            is_up: AtomicBool::new(false),
            is_doubted: AtomicBool::new(false),
            redial: Notify::new(),
        })
    }

    /// True while the stream stands.
    pub(super) fn is_up(&self) -> bool {
        self.is_up.load(Ordering::Acquire)
    }

    /// True if this process has last answered at the address.
    pub(super) fn leads_to(&self, process: u64) -> bool {
        *self.process.borrow() == Some(process)
    }

    /// True if another process answers at the address right now.
    pub(super) fn contradicts(&self, process: u64) -> bool {
        self.is_up() && !self.leads_to(process)
    }

    /// Waits a moment until the route [leads to](Route::leads_to) a process, which may have just started.
    pub(super) async fn confirm(&self, process: u64) -> bool {
        if !self.leads_to(process) {
            self.redial.notify_one();
        }
        let mut answering = self.process.subscribe();
        timeout(CONFIRM_WITHIN, answering.wait_for(|answering| *answering == Some(process))).await.is_ok()
    }

    /// Keeps the stream up until the sender of `detours` is dropped.
    pub(super) async fn keep_stream(self: Arc<Self>, mut detours: watch::Receiver<Option<NodeId>>) {
        let mut backoff = BACKOFF_MIN;
        loop {
            let via = *detours.borrow_and_update();
            let streamed = tokio::select! {
                streamed = self.stream(via) => Some(streamed),
                changed = detours.changed() => changed.ok().map(Ok),
            };
            self.is_up.store(false, Ordering::Release);
            self.socket.release();
            self.urgent_socket.release();
            self.has_urgent.store(false, Ordering::Release);
            self.urgent.close();
            let Some(streamed) = streamed else { return };
            self.queue.close();
            match streamed {
                Ok(()) => backoff = BACKOFF_MIN,
                Err(error) => {
                    if matches!(&error, DialError::Status(status) if status.code() == Code::NotFound) {
                        self.is_doubted.store(true, Ordering::Release);
                    }
                    dial::failed(&self.address, &error.reason());
                }
            }
            match self.transport.upgrade() {
                Some(transport) => transport.disconnected(self.peer),
                None => return,
            }
            tokio::select! {
                () = sleep(backoff) => {}
                () = self.redial.notified() => {}
                changed = detours.changed() => if changed.is_err() { return },
            }
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    /// Dials, and streams until the connection breaks. `Ok` if a stream had stood, and was not refused.
    async fn stream(&self, via: Option<NodeId>) -> Result<(), DialError> {
        let (channel, hello) = self.dial(via, Some(&self.socket)).await?;
        let (process, answers) = self.open(channel, hello, &self.queue, self.queue.open()).await?;
        self.process.send_replace(Some(process));
        self.is_up.store(true, Ordering::Release);
        let mut ending = std::pin::pin!(async {
            tokio::select! {
                biased;
                ended = end_of(answers) => ended,
                ended = self.stream_urgent(via) => ended,
            }
        });
        if let Ok(ended) = timeout(ADMITTED_AFTER, &mut ending).await {
            return ended;
        }
        dial::succeeded(&self.address);
        ending.await
    }

    /// Queues a message for the stream that suits it. Needs `Gate::Replication6`.
    pub(super) fn send(&self, message: PeerMessage) -> Result<(), SendError> {
        if message.is_urgent() {
            if self.has_urgent.load(Ordering::Acquire) {
                return self.urgent.push(message);
            }
            self.urgency.notify_one();
        }
        if message.weight() > BULK_BYTES {
            self.bulk.notify_one();
        }
        self.queue.push(message)
    }

    /// Opens the urgent stream after the first urgent message, and returns when it breaks. The main stream then ends
    /// too, because it has no beats by which to notice a lost machine.
    ///
    /// The urgent stream is never given up, because a beat that overtakes another wakes the resting groups.
    async fn stream_urgent(&self, via: Option<NodeId>) -> Result<(), DialError> {
        // A third node carries few tunnels, so a detour gets this one only beside bulk data.
        let need = if via.is_some() { &self.bulk } else { &self.urgency };
        need.notified().await;
        let answers = loop {
            match self.open_urgent(via).await {
                Ok(answers) => break answers,
                Err(error) => {
                    dial::failed(&self.address, &format!("no connection for beats: {}", error.reason()));
                }
            }
            self.urgent.close();
            self.urgent_socket.release();
            sleep(URGENT_PAUSE).await;
        };
        self.has_urgent.store(true, Ordering::Release);
        end_of(answers).await
    }

    async fn open_urgent(&self, via: Option<NodeId>) -> Result<Streaming<proto::Frame>, DialError> {
        let (endpoint, connector, hello) = self.prepare_dial(via, Some(&self.urgent_socket))?;
        let runtime = self.transport.upgrade().ok_or_else(stopped)?.urgent_runtime.clone();
        // The socket and the tasks of a connection stay with the runtime that has dialled it.
        let dialling =
            runtime.spawn(async move { endpoint.connect_with_connector(connector.urgent()).await });
        let channel = dialling.await.map_err(|_| stopped())??;
        Ok(self.open_aside(channel, hello, &self.urgent, self.urgent.open()).await?)
    }

    /// Queues an offer or a chunk. They take a connection of their own, where they hold up no call and no answer.
    pub(super) fn send_snapshot(
        self: &Arc<Self>,
        message: PeerMessage,
        detours: &watch::Sender<Option<NodeId>>,
        runtime: &tokio::runtime::Handle,
    ) -> Result<(), SendError> {
        if !self.is_up() {
            return Err(SendError::Disconnected);
        }
        let mut used = self.snapshots_used.lock();
        if used.replace(true).is_none() {
            runtime.spawn(self.clone().stream_snapshots(self.snapshots.open(), detours.subscribe()));
        }
        self.snapshots.push(message)
    }

    /// The handler does not hear of this stream's end: a snapshot's sender repeats what gets no reply.
    async fn stream_snapshots(self: Arc<Self>, epoch: Epoch, mut detours: watch::Receiver<Option<NodeId>>) {
        let via = *detours.borrow_and_update();
        let streaming = async {
            let (channel, hello) = self.dial(via, None).await?;
            let answers = self.open_aside(channel, hello, &self.snapshots, epoch).await?;
            end_of(answers).await
        };
        let idle = async {
            while self.snapshots_used.lock().replace(false) == Some(true) {
                sleep(SNAPSHOTS_IDLE).await;
            }
        };
        tokio::select! {
            streamed = streaming => if let Err(error) = streamed {
                dial::failed(&self.address, &format!("no connection for snapshots: {}", error.reason()));
            },
            () = idle => {}
            _ = detours.changed() => {}
        }
        let mut used = self.snapshots_used.lock();
        self.snapshots.close();
        *used = None;
    }

    async fn dial(
        &self,
        via: Option<NodeId>,
        watcher: Option<&Arc<StreamSocket>>,
    ) -> Result<(Channel, proto::Hello), DialError> {
        let (endpoint, connector, hello) = self.prepare_dial(via, watcher)?;
        Ok((endpoint.connect_with_connector(connector).await?, hello))
    }

    fn prepare_dial(
        &self,
        via: Option<NodeId>,
        watcher: Option<&Arc<StreamSocket>>,
    ) -> Result<(Endpoint, Connector, proto::Hello), DialError> {
        let transport = self.transport.upgrade().ok_or_else(stopped)?;
        let (security, hello) = (&transport.config.security, transport.hello(self.peer));
        let detour = via.map(|via| Detour { transport: self.transport.clone(), via, to: self.peer });
        let connector = Connector::new(security, detour).watched_by(watcher);
        let endpoint =
            endpoint(&self.address, security)?.http2_keep_alive_interval(transport.ping_interval());
        Ok((endpoint, connector, hello))
    }

    /// Begins a stream. Returns the process that answers, and its side of the stream.
    async fn open(
        &self,
        channel: Channel,
        hello: proto::Hello,
        queue: &Arc<SendQueue>,
        epoch: Epoch,
    ) -> Result<(u64, Streaming<proto::Frame>), Status> {
        let mut client = PeerClient::with_interceptor(channel, Addressing::to(Addressee::from(&hello)))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let outgoing = Outgoing { hello: Some(hello), queue: queue.clone(), epoch, timer: None };
        let response = client.exchange(outgoing).await?;
        let process =
            response.metadata().get(PROCESS_FIELD).and_then(|field| field.to_str().ok()?.parse().ok());
        Ok((process.unwrap_or(0), response.into_inner()))
    }

    /// Begins a stream beside the main one, to the same process. The peer's name may also lead to a copy of it.
    async fn open_aside(
        &self,
        channel: Channel,
        hello: proto::Hello,
        queue: &Arc<SendQueue>,
        epoch: Epoch,
    ) -> Result<Streaming<proto::Frame>, Status> {
        let hello = proto::Hello { aside: true, ..hello };
        let (process, answers) = self.open(channel, hello, queue, epoch).await?;
        if !self.leads_to(process) {
            return Err(Status::unavailable("a second process answers as this node"));
        }
        Ok(answers)
    }
}

fn stopped() -> Status {
    Status::unavailable("this node has stopped")
}

/// The peer's side carries nothing but a refusal. Its end is the end of the stream.
async fn end_of(mut answers: Streaming<proto::Frame>) -> Result<(), DialError> {
    loop {
        match answers.message().await {
            Ok(Some(_)) => {}
            Err(status) if matches!(status.code(), Code::NotFound | Code::FailedPrecondition) => {
                return Err(status.into());
            }
            Ok(None) | Err(_) => return Ok(()),
        }
    }
}

/// The frames of one stream, pulled from the queue.
struct Outgoing {
    hello: Option<proto::Hello>,
    queue: Arc<SendQueue>,
    epoch: Epoch,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Stream for Outgoing {
    type Item = proto::Frame;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<proto::Frame>> {
        if let Some(hello) = self.hello.take() {
            return Poll::Ready(Some(frame_of(Some(hello), Vec::new())));
        }
        loop {
            if let Some(timer) = &mut self.timer {
                std::task::ready!(timer.as_mut().poll(cx));
                self.timer = None;
            }
            match std::task::ready!(self.queue.poll_take(self.epoch, cx)) {
                Taken::Messages(messages) => return Poll::Ready(Some(frame_of(None, messages))),
                Taken::NotBefore(due) => self.timer = Some(Box::pin(tokio::time::sleep_until(due.into()))),
                Taken::Empty | Taken::Closed => return Poll::Ready(None),
            }
        }
    }
}
