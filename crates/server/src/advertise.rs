//! The address by which other nodes know this one.
//!
//! A node may listen on all of its machine's addresses (`0.0.0.0`), which is no address to dial, and `--join` may name by
//! a host name what `--listen` gives as a number. Nodes compare addresses as texts, and a certificate names hosts. So
//! without `--advertise` a node takes the first of these:
//!
//! 1. the entry of `--join` that leads here;
//! 2. the name that it has advertised before, while the name server is down or late;
//! 3. a host of its certificate, if that lacks the numeric address;
//! 4. its numeric address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};

use meridian_rpc::admin::NodeAddress;

use crate::{ServerError, StartOptions};

/// Where a name leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Leads {
    Here,
    Elsewhere,
    Nowhere,
}

/// The addresses that may be this node's.
pub(crate) struct Candidates {
    /// The operator's choice.
    given: Option<String>,
    listen: SocketAddr,
    join: Vec<(String, Leads)>,
    /// The hosts of the node's certificate, with its port.
    certified: Vec<(String, Leads)>,
    numeric: Option<SocketAddr>,
}

fn refused(detail: String) -> ServerError {
    ServerError::Usage { detail }
}

impl Candidates {
    /// Looks the names up, unless `--advertise` is given.
    ///
    /// # Errors
    /// That flag is an address of no machine.
    pub(crate) fn of(options: &StartOptions) -> Result<Candidates, ServerError> {
        let given = options.advertise.clone().map(checked).transpose()?;
        let certificate = options.certs.as_ref().map(|dir| dir.join("node.crt"));
        let hosts = certificate.and_then(|path| meridian_authority::hosts_of(&path).ok()).unwrap_or_default();
        let look_up = |name: &str| name.to_socket_addrs().map(Iterator::collect).unwrap_or_default();
        Ok(Candidates::find(given, options.listen, &options.join, &hosts, look_up))
    }

    fn find(
        given: Option<String>,
        listen: SocketAddr,
        join: &[String],
        hosts: &[String],
        look_up: impl Fn(&str) -> Vec<SocketAddr> + Sync,
    ) -> Candidates {
        let given = given.or_else(|| Some(listen.to_string()).filter(|own| join.contains(own)));
        let is_everywhere = listen.ip().is_unspecified();
        let is_here = |address: &SocketAddr| {
            let ip = address.ip();
            address.port() == listen.port() && if is_everywhere { is_own(address) } else { ip == listen.ip() }
        };
        if let Some(own) = &given {
            // A lone node may list itself by another address than it advertises, and must not take that for a peer.
            let leads = |name: &String| {
                let numeric = name.replace("localhost:", "127.0.0.1:").parse::<SocketAddr>();
                let is_me = name == own || numeric.is_ok_and(|address| is_here(&address));
                (name.clone(), if is_me { Leads::Here } else { Leads::Elsewhere })
            };
            let join = join.iter().map(leads).collect();
            return Candidates { given, listen, join, certified: Vec::new(), numeric: None };
        }
        let with_port = |host: &String| match host.parse() {
            Ok(ip) => SocketAddr::new(ip, listen.port()).to_string(),
            Err(_) => format!("{host}:{}", listen.port()),
        };
        let certified = hosts.iter().filter(|host| !host.starts_with('*')).map(with_port);
        let names: Vec<String> = join.iter().cloned().chain(certified).collect();
        // A silent name server takes seconds for each name.
        let found: Vec<Vec<SocketAddr>> = std::thread::scope(|scope| {
            let look_up = &look_up;
            let lookups: Vec<_> = names.iter().map(|name| scope.spawn(move || look_up(name))).collect();
            lookups.into_iter().map(|lookup| lookup.join().unwrap_or_default()).collect()
        });
        let leads = |addresses: &Vec<SocketAddr>| match addresses.iter().any(is_here) {
            true => Leads::Here,
            false if addresses.is_empty() => Leads::Nowhere,
            false => Leads::Elsewhere,
        };
        let towards_peers = || found[..join.len()].iter().flatten().find_map(source);
        let ip = if is_everywhere { towards_peers() } else { Some(listen.ip()) };
        let mut all: Vec<_> = names.into_iter().zip(found.iter().map(leads)).collect();
        let certified = all.split_off(join.len());
        Candidates {
            given,
            listen,
            join: all,
            certified,
            numeric: ip.map(|ip| SocketAddr::new(ip, listen.port())),
        }
    }

    /// True if `--join` names another node. A lone name without an address may be this node's own.
    pub(crate) fn has_peers(&self) -> bool {
        match &self.join[..] {
            [(_, leads)] => *leads == Leads::Elsewhere,
            all => all.iter().any(|(_, leads)| *leads != Leads::Here),
        }
    }

    /// `before` is the node's record of its last start, and `home` the place of its folder now.
    ///
    /// # Errors
    /// The node listens everywhere, and no way leads to the others.
    pub(crate) fn choose(self, before: Option<&NodeAddress>, home: &str) -> Result<String, ServerError> {
        let Candidates { given, listen, join, certified, numeric } = self;
        let here = |names: &[(String, Leads)]| {
            let is_reachable = |name: &str| {
                listen.ip().is_loopback()
                    || !is_local(name)
                    || numeric.is_some_and(|own| own.ip().is_loopback())
            };
            names
                .iter()
                .find(|(name, leads)| *leads == Leads::Here && is_reachable(name))
                .map(|(name, _)| name.clone())
        };
        let listed = join.iter().find(|(_, leads)| *leads == Leads::Here).map(|(name, _)| name.clone());
        let remembered =
            before.filter(|before| before.address.parse::<SocketAddr>().is_err()).and_then(|before| {
                let (name, leads) =
                    join.iter().chain(&certified).find(|(name, _)| *name == before.address)?;
                (*leads != Leads::Elsewhere || before.home == home).then(|| name.clone())
            });
        let numeric = numeric.map(|own| own.to_string());
        let of_certificate = match &certified[..] {
            all if all.iter().any(|(name, _)| Some(name) == numeric.as_ref()) => None,
            [(only, _)] if !is_local(only) => Some(only.clone()),
            all => here(all),
        };
        given.or(listed).or(remembered).or(of_certificate).or(numeric).ok_or_else(|| {
            refused(format!(
                "--listen {listen} is no address that other nodes can dial: give --advertise HOST:PORT"
            ))
        })
    }
}

/// True for an address that means each machine itself. Certificates have one for commands on the node's machine.
fn is_local(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}

/// An `--advertise` that others can dial.
fn checked(address: String) -> Result<String, ServerError> {
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    let is_nowhere = address.parse::<SocketAddr>().is_ok_and(|a| a.ip().is_unspecified());
    if port.is_none_or(|port| port == 0) || is_nowhere {
        let detail = format!("--advertise {address} is no address that other nodes can dial: give HOST:PORT");
        return Err(refused(detail));
    }
    Ok(address)
}

/// Whether an address is one of this machine. With `ip_nonlocal_bind`, as beside a floating address, any can be bound.
/// But IPv4 has no route from a foreign address, and IPv6 chooses none as a source.
fn is_own(address: &SocketAddr) -> bool {
    let ip = address.ip();
    let is_routed = |socket: UdpSocket| match ip {
        IpAddr::V4(_) => socket.connect(address).is_ok(),
        IpAddr::V6(_) => source(address) == Some(ip),
    };
    !ip.is_unspecified() && UdpSocket::bind((ip, 0)).is_ok_and(is_routed)
}

/// The address that packets to `peer` would come from. To connect a datagram socket looks for the way and sends nothing.
fn source(peer: &SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match peer {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(peer).ok()?;
    let ip = socket.local_addr().ok()?.ip();
    (!ip.is_unspecified()).then_some(ip)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The name `one` has the address 127.0.0.1, and `two` has 127.0.0.2. No other name has any.
    fn candidates(listen: &str, join: &[&str], hosts: &[&str]) -> Candidates {
        let texts = |all: &[&str]| all.iter().map(ToString::to_string).collect::<Vec<_>>();
        let look_up = |name: &str| {
            name.replace("one", "127.0.0.1")
                .replace("two", "127.0.0.2")
                .parse::<SocketAddr>()
                .into_iter()
                .collect()
        };
        Candidates::find(None, listen.parse().unwrap(), &texts(join), &texts(hosts), look_up)
    }

    fn derived(listen: &str, join: &[&str]) -> Option<String> {
        candidates(listen, join, &[]).choose(None, "").ok()
    }

    #[test]
    fn the_address_of_join_that_leads_here_is_taken() {
        let numbers = ["127.0.0.1:17001", "127.0.0.1:17002"];
        assert_eq!(derived("127.0.0.1:17002", &numbers).as_deref(), Some("127.0.0.1:17002"));
        assert_eq!(derived("0.0.0.0:17002", &numbers).as_deref(), Some("127.0.0.1:17002"));
        let names = ["one:17001", "one:17002"];
        assert_eq!(derived("127.0.0.1:17001", &names).as_deref(), Some("one:17001"));
        assert_eq!(derived("0.0.0.0:17002", &names).as_deref(), Some("one:17002"));
    }

    #[test]
    fn a_node_that_joins_later_is_where_its_packets_come_from() {
        let others = ["127.0.0.1:17001"];
        assert_eq!(derived("127.0.0.1:17009", &others).as_deref(), Some("127.0.0.1:17009"));
        assert_eq!(derived("0.0.0.0:17009", &others).as_deref(), Some("127.0.0.1:17009"));
        assert_eq!(derived("0.0.0.0:17009", &["nowhere"]), None);
    }

    #[test]
    fn a_node_keeps_its_name_while_that_is_missing_or_late() {
        let chosen = |name: &str, home: &str| {
            let before =
                NodeAddress { address: name.into(), home: "m:/data".into(), ..NodeAddress::default() };
            candidates("127.0.0.3:1", &["one:1", "gone:1"], &[]).choose(Some(&before), home).unwrap()
        };
        assert_eq!(chosen("gone:1", "other:/data"), "gone:1");
        assert_eq!(chosen("one:1", "m:/data"), "one:1");
        assert_eq!(
            chosen("one:1", "other:/data"),
            "127.0.0.3:1",
            "the folder has moved, and its name has not"
        );
        assert_eq!(chosen("unlisted:1", "m:/data"), "127.0.0.3:1");
    }

    #[test]
    fn a_node_advertises_a_host_of_its_certificate() {
        let chosen = |hosts: &[&str]| candidates("127.0.0.2:1", &["one:1"], hosts).choose(None, "").unwrap();
        assert_eq!(chosen(&["one", "two"]), "two:1");
        assert_eq!(chosen(&["new"]), "new:1");
        assert_eq!(chosen(&["two", "127.0.0.2"]), "127.0.0.2:1");
    }

    #[test]
    fn a_lone_name_without_an_address_is_no_peer() {
        let has_peers = |join: &[&str]| candidates("127.0.0.1:1", join, &[]).has_peers();
        assert!(!has_peers(&["one:1"]) && !has_peers(&["gone:1"]));
        assert!(has_peers(&["two:1"]) && has_peers(&["one:1", "gone:1"]));
    }

    #[test]
    fn a_node_that_advertises_another_address_is_not_its_own_peer() {
        let has_peers = |listen: &str, join: &str| {
            let (given, join) = (Some("db:1".to_owned()), [join.to_owned()]);
            Candidates::find(given, listen.parse().unwrap(), &join, &[], |_| Vec::new()).has_peers()
        };
        for listen in ["127.0.0.1:1", "0.0.0.0:1"] {
            let entries = ["db:1", "127.0.0.1:1", "localhost:1", "localhost:2", "other:1"];
            assert_eq!(entries.map(|join| has_peers(listen, join)), [false, false, false, true, true]);
        }
        assert!(has_peers("127.0.0.2:1", "localhost:1"));
    }

    #[test]
    fn an_address_of_no_machine_is_refused() {
        for bad in ["0.0.0.0:17000", "[::]:17000", "node1", "node1:0", ""] {
            assert!(checked(bad.into()).is_err(), "{bad}");
        }
        assert_eq!(checked("node1:17000".into()).unwrap(), "node1:17000");
    }
}
