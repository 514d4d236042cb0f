//! The task that drives a call link on a loop.

use std::io;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use tokio::io::unix::AsyncFd;

use super::link::{Flushed, Link};
use super::{Role, TcpLinks};
use crate::peer::PeerHandler;

struct Driver {
    link: Arc<Link>,
    handler: Weak<dyn PeerHandler>,
    /// The socket's registration, and the loop that has it.
    registered: Option<(Option<usize>, AsyncFd<Arc<Link>>)>,
    /// Set for the caller's end, where several sessions may have a call in the same turn of the loop.
    gathers: bool,
    has_yielded: bool,
}

/// Reads and writes a link until it ends.
pub(super) async fn drive(links: Arc<TcpLinks>, role: Role, link: Arc<Link>, handler: Weak<dyn PeerHandler>) {
    let gathers = matches!(role, Role::Calling(_));
    let mut driver = Driver { link, handler, registered: None, gathers, has_yielded: false };
    let error = std::future::poll_fn(|cx| driver.turn(cx).err().map_or(Poll::Pending, Poll::Ready)).await;
    links.end(role, &driver.link, &error);
}

impl Driver {
    fn turn(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let (link, here) = (&self.link, meridian_loops::current());
        #[allow(
            deprecated,
            reason = "the successor of `AsyncFd::new` is unsafe, and a link keeps one socket for life"
        )]
        let (_, socket) = match &mut self.registered {
            Some(registered) if registered.0 == here => registered,
            registered => registered.insert((here, AsyncFd::new(link.clone())?)),
        };
        // Answers that are given below need not wake this task again.
        link.task.take();
        if let Poll::Ready(mut ready) = socket.poll_read_ready(cx)? {
            let handler = self.handler.upgrade().ok_or(io::ErrorKind::NotConnected)?;
            if link.receive(|messages| handler.receive_admitted(link.peer, messages))? {
                ready.clear_ready();
            }
            if socket.poll_read_ready(cx).is_ready() {
                cx.waker().wake_by_ref();
            }
        }
        link.task.register(cx.waker());
        // A task that wakes itself goes to the end of the loop's queue, so one write serves all sessions before it.
        self.has_yielded = self.gathers && !self.has_yielded && link.has_queued();
        if self.has_yielded {
            cx.waker().wake_by_ref();
            return Ok(());
        }
        if let Poll::Ready(mut ready) = socket.poll_write_ready(cx)? {
            match link.flush()? {
                Flushed::All => return Ok(()),
                Flushed::Part => {}
                Flushed::Blocked => ready.clear_ready(),
            }
            cx.waker().wake_by_ref();
        }
        Ok(())
    }
}
