//! The addresses of a node, and their defaults.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

const NODE_PORT: u16 = 17_000;
const SQL_PORT: u16 = 5_432;
const HTTP_PORT: u16 = 8_080;

/// Reads a node's address, whose port may be left out.
pub(super) fn node_address(text: &str) -> Result<String, std::convert::Infallible> {
    Ok(match text.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, NODE_PORT).to_string(),
        Err(_) if text.is_empty() || text.contains(':') => text.to_owned(),
        Err(_) => format!("{text}:{NODE_PORT}"),
    })
}

/// The addresses for nodes, for SQL and for HTTP, as far as they are given.
pub(super) struct Ports {
    pub(super) listen: Option<SocketAddr>,
    pub(super) pg: Option<SocketAddr>,
    pub(super) http: Option<SocketAddr>,
}

impl Ports {
    /// Fills in the defaults. A port that asks nobody for a login is opened to other machines only on request.
    pub(super) fn complete(self, has_certificates: bool, has_http_login: bool) -> [SocketAddr; 3] {
        let local = IpAddr::from(Ipv4Addr::LOCALHOST);
        let usual = if has_certificates { Ipv4Addr::UNSPECIFIED.into() } else { local };
        let listen = self.listen.unwrap_or(SocketAddr::new(usual, NODE_PORT));
        let at = |is_guarded: bool, port| SocketAddr::new(if is_guarded { listen.ip() } else { local }, port);
        let http = self.http.unwrap_or(at(has_certificates && has_http_login, HTTP_PORT));
        [listen, self.pg.unwrap_or(at(has_certificates, SQL_PORT)), http]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_the_usual_port_unless_it_names_one() {
        let read = ["db1", "db1:1", "10.0.0.1", "fd00::1", "[fd00::1]", "[fd00::1]:1"]
            .map(|text| node_address(text).unwrap());
        assert_eq!(
            read,
            ["db1:17000", "db1:1", "10.0.0.1:17000", "[fd00::1]:17000", "[fd00::1]:17000", "[fd00::1]:1"]
        );
    }

    #[test]
    fn only_ports_with_a_login_are_open_by_default() {
        let ports = |listen: &str, has_certificates, has_http_login| {
            let given = Ports { listen: listen.parse().ok(), pg: None, http: None };
            given.complete(has_certificates, has_http_login).map(|address| address.to_string())
        };
        assert_eq!(ports("", false, true), ["127.0.0.1:17000", "127.0.0.1:5432", "127.0.0.1:8080"]);
        assert_eq!(ports("", true, false), ["0.0.0.0:17000", "0.0.0.0:5432", "127.0.0.1:8080"]);
        assert_eq!(ports("[fd00::1]:1", true, true), ["[fd00::1]:1", "[fd00::1]:5432", "[fd00::1]:8080"]);
    }
}
