//! A host name with its port, and the addresses that were found for it.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::sleep;

/// An address gets this lead over the next one (RFC 8305).
const LEAD: Duration = Duration::from_millis(250);

/// The least pause between two lookups of a name.
const LOOKUP_PAUSE: Duration = Duration::from_millis(200);

/// Names come from flags and from the address book. Beyond this number, those that are not being dialled are forgotten.
const NAMES_MAX: usize = 4_096;

static NAMES: Mutex<BTreeMap<String, Arc<Name>>> = Mutex::new(BTreeMap::new());

type Lookup = Box<dyn Fn() -> io::Result<Vec<SocketAddr>> + Send + Sync>;

#[derive(Default)]
struct Found {
    /// In the order in which they are tried. A failed lookup leaves them.
    addresses: Vec<SocketAddr>,
    /// An address was passed over since the last dial began.
    has_passed: bool,
    is_looking: bool,
    /// The end of the last lookup.
    looked: Option<Instant>,
    /// Why it has failed.
    failure: Option<String>,
}

impl Found {
    fn take_in(&mut self, answer: io::Result<Vec<SocketAddr>>) {
        (self.is_looking, self.looked) = (false, Some(Instant::now()));
        self.failure = answer.as_ref().err().map(ToString::to_string);
        let Some(mut new) = answer.ok().filter(|new| !new.is_empty()) else { return };
        self.addresses.retain(|address| new.contains(address));
        new.retain(|address| !self.addresses.contains(address));
        // The families alternate, so that one which is blocked delays a dial only once.
        while !new.is_empty() {
            let family = self.addresses.last().map(SocketAddr::is_ipv4);
            let next = new.iter().position(|address| Some(address.is_ipv4()) != family).unwrap_or(0);
            self.addresses.push(new.remove(next));
        }
    }
}

pub(super) struct Name {
    lookup: Lookup,
    found: watch::Sender<Found>,
}

impl Name {
    fn new(lookup: Lookup) -> Arc<Name> {
        Arc::new(Name { lookup, found: watch::Sender::new(Found::default()) })
    }

    pub(super) fn known(address: &str) -> Option<Arc<Name>> {
        NAMES.lock().get(address).cloned()
    }

    pub(super) fn of(address: &str) -> Arc<Name> {
        let (mut names, text) = (NAMES.lock(), address.to_owned());
        if names.len() >= NAMES_MAX {
            names.retain(|_, name| Arc::strong_count(name) > 1);
        }
        let new = || Name::new(Box::new(move || text.to_socket_addrs().map(Iterator::collect)));
        names.entry(address.to_owned()).or_insert_with(new).clone()
    }

    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.found.borrow().addresses.clone()
    }

    pub(super) fn recall(&self, addresses: Vec<SocketAddr>) {
        self.found.send_modify(|found| {
            if found.addresses.is_empty() {
                found.addresses = addresses;
            }
        });
    }

    /// Tries the address last that is tried first now. It may accept connections, and belong to another machine.
    /// Calls that fail together count once, or two of them would bring the bad one of two addresses back.
    pub(super) fn pass_over(&self) {
        self.found.send_modify(|found| {
            if !std::mem::replace(&mut found.has_passed, true) {
                let first = found.addresses.len().min(1);
                found.addresses.rotate_left(first);
            }
        });
    }

    /// Begins a lookup, unless one is under way or has just ended.
    fn refresh(self: &Arc<Self>) {
        let begins = self.found.send_if_modified(|found| {
            let is_due = !found.is_looking && found.looked.is_none_or(|at| at.elapsed() >= LOOKUP_PAUSE);
            found.is_looking |= is_due;
            is_due
        });
        if !begins {
            return;
        }
        // A lookup can't be cancelled, and would hold up the end of a runtime.
        let name = self.clone();
        let spawned = std::thread::Builder::new().name("lookup".to_owned()).spawn(move || {
            let answer = (name.lookup)();
            name.found.send_modify(|found| found.take_in(answer));
        });
        if let Err(error) = spawned {
            self.found.send_modify(|found| found.take_in(Err(error)));
        }
    }

    pub(super) async fn resolve(self: Arc<Self>) {
        self.refresh();
        let mut found = self.found.subscribe();
        // The sender lives in `self`.
        found.wait_for(|found| !found.is_looking || !found.addresses.is_empty()).await.ok();
    }

    /// Races the addresses. Fails as soon as all that are known have failed.
    pub(super) async fn connect(self: Arc<Self>, within: Duration) -> io::Result<TcpStream> {
        self.found.send_modify(|found| found.has_passed = false);
        self.refresh();
        let (mut found, mut deadline) = (self.found.subscribe(), std::pin::pin!(sleep(within)));
        let (mut attempts, mut tried, mut failure) = (FuturesUnordered::new(), Vec::new(), None);
        loop {
            let (next, is_looking) = {
                let found = found.borrow_and_update();
                (found.addresses.iter().copied().find(|address| !tried.contains(address)), found.is_looking)
            };
            match next {
                Some(address) => {
                    tried.push(address);
                    attempts.push(async move { (address, TcpStream::connect(address).await) });
                }
                None if attempts.is_empty() && (failure.is_some() || !is_looking) => break,
                None => {}
            }
            tokio::select! {
                biased;
                Some((address, connected)) = attempts.next() => match connected {
                    Ok(stream) => {
                        self.found.send_modify(|found| found.addresses.sort_by_key(|other| *other != address));
                        return Ok(stream);
                    }
                    Err(error) => failure = Some(error),
                },
                () = &mut deadline => break,
                () = sleep(LEAD), if next.is_some() => {}
                _ = found.changed(), if next.is_none() => {}
            }
        }
        Err(self.explain(tried, failure))
    }

    fn explain(&self, mut tried: Vec<SocketAddr>, failure: Option<io::Error>) -> io::Error {
        let lookup = self.found.borrow().failure.clone();
        if tried.is_empty() {
            let why = lookup.as_deref().unwrap_or("no name server has answered yet");
            return io::Error::other(format!("the name has no address: {why}"));
        }
        tried.sort();
        let at: Vec<String> = tried.iter().map(|address| address.ip().to_string()).collect();
        let error = failure.unwrap_or_else(|| ErrorKind::TimedOut.into());
        let stale = lookup.map(|why| format!(", which the name had before its lookup failed: {why}"));
        io::Error::new(error.kind(), format!("{error} at {}{}", at.join(" and "), stale.unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::net::TcpListener;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    /// Each lookup of this name hangs until it is sent an answer.
    fn scripted() -> (Arc<Name>, mpsc::Sender<io::Result<Vec<SocketAddr>>>) {
        let (sender, answers) = mpsc::channel::<io::Result<Vec<SocketAddr>>>();
        let answers = Mutex::new(answers);
        (Name::new(Box::new(move || answers.lock().recv().map_err(io::Error::other)?)), sender)
    }

    async fn listener() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    async fn reached(name: &Arc<Name>) -> SocketAddr {
        name.clone().connect(PATIENCE).await.unwrap().peer_addr().unwrap()
    }

    async fn answer(
        name: &Arc<Name>,
        server: &mpsc::Sender<io::Result<Vec<SocketAddr>>>,
        with: io::Result<Vec<SocketAddr>>,
    ) {
        name.found.send_modify(|found| found.looked = None);
        name.refresh();
        server.send(with).unwrap();
        name.found.subscribe().wait_for(|found| !found.is_looking).await.unwrap();
    }

    #[tokio::test]
    async fn a_name_keeps_its_address_until_a_lookup_finds_another() {
        let ((name, server), (_old, old), (_new, new)) = (scripted(), listener().await, listener().await);
        name.recall(vec![old]);
        assert_eq!(reached(&name).await, old, "while the lookup hangs");
        answer(&name, &server, Err(io::Error::other("no name server"))).await;
        assert_eq!(reached(&name).await, old);
        answer(&name, &server, Ok(vec![new])).await;
        assert_eq!(reached(&name).await, new);
        assert_eq!(name.addresses(), [new]);
    }

    #[tokio::test]
    async fn a_dial_says_why_a_name_has_no_address() {
        let (name, server) = scripted();
        server.send(Err(io::Error::other("no such host"))).unwrap();
        let error = name.connect(PATIENCE).await.unwrap_err();
        assert_eq!(error.to_string(), "the name has no address: no such host");
    }

    #[tokio::test]
    async fn the_address_that_has_answered_comes_first_until_it_is_passed_over() {
        let ((name, server), (_good, good)) = (scripted(), listener().await);
        // A bound socket that does not listen refuses connections.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let dead = socket.local_addr().unwrap();
        server.send(Ok(vec![dead, good])).unwrap();
        assert_eq!(reached(&name).await, good);
        answer(&name, &server, Ok(vec![dead, good])).await;
        assert_eq!(name.addresses(), [good, dead]);
        for _ in 0..2 {
            name.pass_over();
            assert_eq!(name.addresses(), [dead, good], "failures count once for each dial");
        }
    }

    #[test]
    fn the_families_alternate() {
        let [a, b, c] = ["[::1]:1", "[::1]:2", "127.0.0.1:3"].map(|text| text.parse::<SocketAddr>().unwrap());
        let mut found = Found::default();
        found.take_in(Ok(vec![a, b, c]));
        assert_eq!(found.addresses, [a, c, b]);
    }
}
