//! One connection that carries frames in both directions, and never blocks.
//!
//! A frame is its length in four bytes, big-endian, and a `Frame` of peer.proto.

use std::collections::VecDeque;
use std::io::{self, BufRead, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsRawFd, RawFd};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bytes::Bytes;
use futures::task::AtomicWaker;
use meridian_paxos::Message;
use meridian_revocation::Watch;
use meridian_tuning::tunable;
use meridian_types::NodeId;
use parking_lot::Mutex;
use prost::Message as _;
use tokio_rustls::rustls::Connection;

use crate::grpc::MESSAGE_BYTES_MAX;
use crate::peer::{FRAME_BYTES, PeerMessage, QUEUE_BYTES_MAX, QUEUE_MESSAGES_MAX, SendError};
use crate::wire::{frame_of, proto};

tunable! {
    /// The size of a buffer at first, and after a very large frame.
    const BUFFER_BYTES: usize = 8 << 10, small = 64;

    /// A read or a flush ends after so many bytes, to give other links their turn.
    const TURN_BYTES: usize = 2 << 20, small = 1_024;

    /// Accepts are merged up to this weight.
    const MERGED_BYTES: usize = 64 << 10, small = 256;
}

static NEXT_TOKEN: AtomicU32 = AtomicU32::new(0);

/// How far a flush has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Flushed {
    All,
    /// The socket takes more, in another turn.
    Part,
    /// The socket is full.
    Blocked,
}

#[derive(Default)]
struct Queue {
    /// Each with its weight.
    messages: VecDeque<(usize, PeerMessage)>,
    bytes: usize,
    /// Some sender has been told to see to a flush.
    is_due: bool,
    is_closed: bool,
}

impl Queue {
    fn push(&mut self, mut message: PeerMessage) -> Result<(), SendError> {
        let weight = message.weight();
        if self.is_closed {
            return Err(SendError::Disconnected);
        }
        let is_full = self.bytes + weight > QUEUE_BYTES_MAX || self.messages.len() >= QUEUE_MESSAGES_MAX;
        if is_full && !message.is_answer() {
            return Err(SendError::Full);
        }
        self.bytes += weight;
        if let Some((before, last)) = self.messages.back_mut()
            && !MERGED_BYTES.is_exceeded_by(*before + weight)
            && merge(last, &mut message)
        {
            *before += weight;
        } else {
            self.messages.push_back((weight, message));
        }
        Ok(())
    }
}

#[derive(Default)]
struct Output {
    bytes: Vec<u8>,
    written: usize,
}

#[derive(Default)]
struct Input {
    /// The socket is read into this.
    raw: Vec<u8>,
    /// The clear text of frames that are not complete yet.
    pending: Vec<u8>,
}

pub(super) struct Link {
    pub(super) peer: NodeId,
    pub(super) socket: TcpStream,
    tls: Option<Mutex<Connection>>,
    /// Checked at each use. An idle link ends with the stream to its peer.
    watch: Option<Watch>,
    queue: Mutex<Queue>,
    output: Mutex<Output>,
    input: Mutex<Input>,
    /// The task that drives a link for calls.
    pub(super) task: AtomicWaker,
    /// Names this link at a poller.
    pub(super) token: u32,
    /// The poller reports room in this socket. Locked during a flush, since several turns may share a link.
    pub(super) awaits_room: Mutex<bool>,
    /// A bit for each turn that is going to flush this log link.
    pub(super) listed_by: AtomicU32,
    /// Set by each use, and cleared by the search for idle links.
    pub(super) was_used: AtomicBool,
}

impl AsRawFd for Link {
    fn as_raw_fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }
}

impl Link {
    /// Takes a non-blocking socket whose handshakes are over.
    pub(super) fn new(
        peer: NodeId,
        socket: TcpStream,
        mut tls: Option<Connection>,
        watch: Option<Watch>,
    ) -> Link {
        let mut input = Input { raw: vec![0; BUFFER_BYTES.get()], pending: Vec::new() };
        if let Some(tls) = &mut tls {
            // Only one frame is encrypted at a time.
            tls.set_buffer_limit(None);
            take_clear_text(tls, &mut input.pending);
        }
        Link {
            peer,
            socket,
            tls: tls.map(Mutex::new),
            watch,
            queue: Mutex::default(),
            output: Mutex::default(),
            input: Mutex::new(input),
            task: AtomicWaker::new(),
            token: NEXT_TOKEN.fetch_add(1, Ordering::Relaxed),
            awaits_room: Mutex::new(false),
            listed_by: 0.into(),
            was_used: true.into(),
        }
    }

    /// Queues a message. Returns `true` for the first one, whose sender must see to a flush.
    pub(super) fn push(&self, message: PeerMessage) -> Result<bool, SendError> {
        let mut queue = self.queue.lock();
        queue.push(message)?;
        Ok(!std::mem::replace(&mut queue.is_due, true))
    }

    /// Queues a message that leaves with the next flush, and asks for none.
    pub(super) fn push_unhurried(&self, message: PeerMessage) -> Result<(), SendError> {
        self.queue.lock().push(message)
    }

    pub(super) fn has_queued(&self) -> bool {
        !self.queue.lock().messages.is_empty()
    }

    /// Drops the queue. The readers at both ends then find the end of the stream.
    pub(super) fn close(&self) {
        *self.queue.lock() = Queue { is_closed: true, ..Queue::default() };
        // The peer may have reset the connection already.
        self.socket.shutdown(Shutdown::Both).ok();
    }

    fn take_frame(&self) -> Vec<PeerMessage> {
        let mut queue = self.queue.lock();
        let (mut messages, mut bytes) = (Vec::new(), 0);
        while !FRAME_BYTES.is_reached_by(bytes)
            && let Some((weight, message)) = queue.messages.pop_front()
        {
            bytes += weight;
            messages.push(message);
        }
        queue.bytes -= bytes;
        if queue.messages.is_empty() {
            queue.is_due = false;
        }
        messages
    }

    /// Writes the queued messages.
    pub(super) fn flush(&self) -> io::Result<Flushed> {
        self.watch.as_ref().map_or(Ok(()), Watch::check)?;
        let Output { bytes, written } = &mut *self.output.lock();
        let mut total = 0;
        while !TURN_BYTES.is_reached_by(total) {
            if *written == bytes.len() {
                *written = 0;
                bytes.clear();
                let messages = self.take_frame();
                if messages.is_empty() {
                    release(bytes);
                    return Ok(Flushed::All);
                }
                self.encode(messages, bytes)?;
            }
            match (&self.socket).write(&bytes[*written..]) {
                Ok(count) => {
                    *written += count;
                    total += count;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(Flushed::Blocked),
                Err(error) => return Err(error),
            }
        }
        Ok(Flushed::Part)
    }

    fn encode(&self, messages: Vec<PeerMessage>, bytes: &mut Vec<u8>) -> io::Result<()> {
        bytes.extend([0; 4]);
        frame_of(None, messages).encode(bytes)?;
        let length = u32::try_from(bytes.len() - 4).map_err(malformed)?;
        bytes[..4].copy_from_slice(&length.to_be_bytes());
        if let Some(tls) = &self.tls {
            let mut tls = tls.lock();
            tls.writer().write_all(bytes)?;
            bytes.clear();
            while tls.wants_write() {
                tls.write_tls(bytes)?;
            }
        }
        Ok(())
    }

    /// Reads the socket and delivers the complete frames. Returns `true` if the socket was found empty.
    pub(super) fn receive(&self, mut deliver: impl FnMut(Vec<PeerMessage>)) -> io::Result<bool> {
        self.watch.as_ref().map_or(Ok(()), Watch::check)?;
        let input = &mut *self.input.lock();
        // Frames that came before the end of the stream still count.
        let is_drained = self.read(input);
        let mut rest = &input.pending[..];
        while let Some((length, body)) = rest.split_first_chunk() {
            let length = u32::from_be_bytes(*length) as usize;
            if length > MESSAGE_BYTES_MAX {
                return Err(malformed("a frame is too long"));
            }
            let Some((frame, next)) = body.split_at_checked(length) else { break };
            // Log entries keep slices of their frame, and must not keep the buffer alive.
            let frame = proto::Frame::decode(Bytes::copy_from_slice(frame))?;
            let messages = frame.messages.into_iter().map(PeerMessage::try_from);
            deliver(messages.collect::<Result<_, _>>().map_err(malformed)?);
            rest = next;
        }
        let used = input.pending.len() - rest.len();
        input.pending.drain(..used);
        release(&mut input.pending);
        is_drained
    }

    fn read(&self, Input { raw, pending }: &mut Input) -> io::Result<bool> {
        let mut total = 0;
        while !TURN_BYTES.is_reached_by(total) {
            let count = match (&self.socket).read(raw) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(true),
                read => read?,
            };
            match &self.tls {
                Some(tls) => decrypt(&mut tls.lock(), &raw[..count], pending)?,
                None => pending.extend_from_slice(&raw[..count]),
            }
            if count < raw.len() {
                return Ok(true);
            }
            total += count;
            BUFFER_BYTES.note_crossing();
            raw.resize((2 * count).min(16 * BUFFER_BYTES.get()), 0);
        }
        Ok(false)
    }
}

/// Frees an empty buffer that large frames have grown, since a node may have thousands of links.
fn release(buffer: &mut Vec<u8>) {
    if buffer.is_empty() && buffer.capacity() > 16 * BUFFER_BYTES.get() {
        *buffer = Vec::with_capacity(BUFFER_BYTES.get());
    }
}

pub(super) fn malformed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}

fn decrypt(tls: &mut Connection, mut raw: &[u8], clear: &mut Vec<u8>) -> io::Result<()> {
    while !raw.is_empty() {
        if tls.read_tls(&mut raw)? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        tls.process_new_packets().map_err(malformed)?;
        take_clear_text(tls, clear);
    }
    Ok(())
}

fn take_clear_text(tls: &mut Connection, clear: &mut Vec<u8>) {
    let mut reader = tls.reader();
    while let Ok(chunk @ [_, ..]) = reader.fill_buf() {
        let count = chunk.len();
        clear.extend_from_slice(chunk);
        reader.consume(count);
    }
}

/// Moves an Accept into the one before it, if it continues that. The result is the message that the leader would have
/// sent for both proposals at once, and costs the follower one step and one answer.
fn merge(first: &mut PeerMessage, second: &mut PeerMessage) -> bool {
    let (PeerMessage::Paxos(first), PeerMessage::Paxos(second)) = (first, second) else { return false };
    let (
        Message::Accept { ballot, entries, commit, lease },
        Message::Accept { ballot: same, entries: more, commit: later, lease: newer },
    ) = (&mut first.message, &mut second.message)
    else {
        return false;
    };
    let continues =
        entries.last().zip(more.first()).is_some_and(|(last, next)| last.slot.next() == next.slot);
    if first.group != second.group || ballot != same || !continues {
        return false;
    }
    entries.append(more);
    *commit = *later.max(commit);
    *lease = newer.or(*lease);
    true
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::ops::Range;

    use meridian_paxos::{Command, Envelope, LogEntry};
    use meridian_types::{Ballot, GroupId, Slot};

    use super::*;

    fn pair() -> [Link; 2] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        [near, listener.accept().unwrap().0].map(|socket| {
            socket.set_nonblocking(true).unwrap();
            Link::new(NodeId::new(1), socket, None, None)
        })
    }

    fn accept(group: u64, round: u64, slots: Range<u64>, bytes: usize) -> PeerMessage {
        let (from, to) = (NodeId::new(1), NodeId::new(2));
        let (ballot, commit) = (Ballot::new(round, from), Slot::new(slots.end - 2));
        let entry = |slot| LogEntry {
            slot: Slot::new(slot),
            ballot,
            command: Command::Normal(vec![7; bytes].into()),
        };
        let message = Message::Accept { ballot, entries: slots.map(entry).collect(), commit, lease: None };
        PeerMessage::Paxos(Envelope { group: GroupId::new(group), from, to, message })
    }

    #[test]
    fn only_accepts_that_continue_each_other_merge_and_large_ones_pass_a_full_socket() {
        let [near, far] = pair();
        let apart = [
            accept(1, 1, 5..6, 9),
            accept(1, 2, 6..7, 9),
            accept(2, 2, 7..8, 9),
            accept(2, 2, 8..9, 9 << 20),
        ];
        assert_eq!(near.push(accept(1, 1, 1..2, 9)), Ok(true));
        for message in [accept(1, 1, 2..4, 9)].iter().chain(&apart) {
            assert_eq!(near.push(message.clone()), Ok(false));
        }
        let mut received = Vec::new();
        while received.len() < 5 {
            while near.flush().unwrap() == Flushed::Part {}
            far.receive(|messages| received.extend(messages)).unwrap();
        }
        assert_eq!(received[0], accept(1, 1, 1..4, 9));
        assert!(received[1..] == apart);
    }

    #[test]
    fn an_unhurried_message_leaves_before_the_next_one_which_still_asks_for_a_flush() {
        let [near, far] = pair();
        let messages = [1, 2].map(|id| PeerMessage::Cancel { id });
        for _ in 0..2 {
            near.push_unhurried(messages[0].clone()).unwrap();
            assert_eq!(near.push(messages[1].clone()), Ok(true));
            assert_eq!(near.flush().unwrap(), Flushed::All);
            let mut frames = Vec::new();
            while frames.is_empty() {
                far.receive(|frame| frames.push(frame)).unwrap();
            }
            assert_eq!(frames, [messages.to_vec()]);
        }
    }

    #[test]
    fn a_malformed_frame_is_an_error() {
        for bytes in [&[255, 255, 255, 255][..], &[0, 0, 0, 1, 255], &[0, 0, 0, 2, 18, 0]] {
            let [near, far] = pair();
            (&near.socket).write_all(bytes).unwrap();
            let error = std::iter::repeat_with(|| far.receive(|_| panic!("delivered"))).find_map(Result::err);
            assert_eq!(error.unwrap().kind(), ErrorKind::InvalidData);
        }
    }
}
