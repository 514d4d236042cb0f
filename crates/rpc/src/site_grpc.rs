//! The service of a pair of sites over gRPC, and who may ask it for what.

use std::collections::HashMap;
use std::error::Error;
use std::sync::Arc;

use async_trait::boxed;
use parking_lot::Mutex;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::addressee::{Addressee, Addressing};
use crate::admin::{AdminHandler, Command};
use crate::caller::Caller;
use crate::dial::{pass_over, root_cause};
use crate::grpc::tunnels::Connector;
use crate::grpc::{MESSAGE_BYTES_MAX, endpoint};
use crate::guard::report;
use crate::security::{NODE, OPERATOR, STANDBY, Security};
use crate::site::{SiteReply, SiteRequest, SiteService};
use crate::wire::proto::standby_client::StandbyClient;
use crate::wire::proto::standby_server::Standby;
use crate::wire::proto::{follow_request, role_request, site_request};

// A node's certificate also serves operators who have none, and sites that share one authority.
const OPERATORS: &[&str] = &[NODE, OPERATOR];
const OTHER_SITES: &[&str] = &[NODE, STANDBY];
const OWN_NODES: &[&str] = &[NODE];

/// The common names that may send a request. A new kind of request is for this cluster's nodes until it is listed.
fn senders(request: &SiteRequest) -> &'static [&'static str] {
    use follow_request::Kind as Follow;
    use role_request::Kind as Role;
    match &request.kind {
        Some(site_request::Kind::Follow(follow)) => match follow.kind {
            Some(Follow::Check(_)) => OPERATORS,
            Some(
                Follow::Round(_)
                | Follow::Read(_)
                | Follow::Tell(_)
                | Follow::Digest(_)
                | Follow::Bounds(_)
                | Follow::Verdict(_),
            ) => OTHER_SITES,
            _ => OWN_NODES,
        },
        Some(site_request::Kind::Role(role)) => match role.kind {
            Some(
                Role::Status(_)
                | Role::Pair(_)
                | Role::Arbiter(_)
                | Role::Switch(_)
                | Role::Promote(_)
                | Role::Rejoin(_)
                | Role::Detach(_),
            ) => OPERATORS,
            Some(Role::Probe(_) | Role::Hello(_) | Role::Release(_)) => OTHER_SITES,
            _ => OWN_NODES,
        },
        Some(site_request::Kind::View(_)) => OTHER_SITES,
        None => OWN_NODES,
    }
}

/// Describes a request for the audit log. Those between nodes may hold rows, so they show no arguments.
fn command_of(request: &SiteRequest) -> Command {
    use role_request::Kind as Role;
    match &request.kind {
        Some(site_request::Kind::Role(role)) => match &role.kind {
            Some(Role::Status(_)) => Command::named("StandbyStatus"),
            Some(Role::Pair(pair)) => Command::changing("StandbyPair", pair),
            Some(Role::Arbiter(arbiter)) => Command::changing("StandbyArbiter", arbiter),
            Some(Role::Switch(switch)) => Command::changing("StandbySwitch", switch),
            Some(Role::Promote(promote)) => Command::changing("StandbyPromote", promote),
            // Such a URL is refused, but only after its line is written.
            Some(Role::Rejoin(rejoin)) if rejoin.lost_into.contains(['@', '?', '#']) => {
                Command::changing("StandbyRejoin", &"a URL that may hold a secret")
            }
            Some(Role::Rejoin(rejoin)) => Command::changing("StandbyRejoin", rejoin),
            Some(Role::Detach(detach)) => Command::changing("StandbyDetach", detach),
            _ => Command::named("StandbyCall"),
        },
        _ if senders(request) == OPERATORS => Command::named("StandbyCheck"),
        _ => Command::named("StandbyCall"),
    }
}

pub(crate) struct StandbyService {
    pub(crate) site: Arc<dyn SiteService>,
    pub(crate) security: Security,
    pub(crate) admin: Arc<dyn AdminHandler>,
}

#[tonic::async_trait]
impl Standby for StandbyService {
    async fn call(&self, request: Request<SiteRequest>) -> Result<Response<SiteReply>, Status> {
        let senders = senders(request.get_ref());
        let admitted = self.security.only(senders).admit(request.extensions().get::<Caller>());
        if senders == OPERATORS || admitted.is_err() {
            let command = Command { is_refused: admitted.is_err(), ..command_of(request.get_ref()) };
            report(&*self.admin, &request, command).await?;
        }
        admitted?;
        Ok(Response::new(self.site.handle(request.into_inner()).await))
    }
}

/// Whose node is called, which decides the certificates.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Callee {
    /// The node of the caller's own cluster that has the address.
    OwnCluster,
    /// This node of the caller's own cluster. Any other refuses the call.
    Member(Addressee),
    /// A node of the other site, or of the view service.
    OtherCluster,
}

/// Calls nodes by address, over one connection for each.
pub struct SiteClient {
    security: Security,
    channels: Mutex<HashMap<(String, Callee), Channel>>,
}

impl SiteClient {
    /// A client without connections.
    pub fn new(security: Security) -> Self {
        SiteClient { security, channels: Mutex::default() }
    }

    /// Sends a request once, and waits for as long as the connection lives.
    ///
    /// # Errors
    /// The reason why no reply came, in words.
    #[boxed]
    pub async fn call(
        &self,
        address: &str,
        callee: Callee,
        request: SiteRequest,
    ) -> Result<SiteReply, String> {
        let key = (address.to_owned(), callee);
        let known = self.channels.lock().get(&key).cloned();
        let channel = match known {
            Some(channel) => channel,
            None => {
                let channel = self.dial(address, callee).await.inspect_err(|_| pass_over(address))?;
                self.channels.lock().insert(key.clone(), channel.clone());
                channel
            }
        };
        let addressing = match callee {
            Callee::Member(member) => Addressing::to(member),
            Callee::OwnCluster | Callee::OtherCluster => Addressing::Anyone,
        };
        let mut client =
            StandbyClient::with_interceptor(channel, addressing).max_decoding_message_size(MESSAGE_BYTES_MAX);
        client.call(request).await.map(Response::into_inner).map_err(|status| {
            // A channel would dial again with the certificates that it began with.
            self.channels.lock().remove(&key);
            pass_over(address);
            explain(&status)
        })
    }

    async fn dial(&self, address: &str, callee: Callee) -> Result<Channel, String> {
        check_address(address)?;
        let security = match callee {
            Callee::OwnCluster | Callee::Member(_) => self.security.clone(),
            Callee::OtherCluster => self.security.for_other_sites(),
        };
        let endpoint = endpoint(address, &security).map_err(|error| root_cause(&error))?;
        endpoint.connect_with_connector(Connector::new(&security, None)).await.map_err(|error| match root_cause(&error) {
            cause if callee == Callee::OtherCluster && cause.contains("certificate") => {
                format!("{cause}; its authority belongs in standby-ca.crt, or in arbiter-ca.crt for a view service")
            }
            cause => cause,
        })
    }
}

/// Checks that an address has the form `HOST:PORT`. Without a port, HTTP's would be dialled.
///
/// # Errors
/// A sentence for the operator.
pub fn check_address(address: &str) -> Result<(), String> {
    let is_host = |host: &str| !host.is_empty() && !host.contains(['/', '@', ' ', ',', '?', '#']);
    match address.rsplit_once(':') {
        Some((host, port)) if is_host(host) && port.parse::<u16>().is_ok_and(|port| port > 0) => Ok(()),
        _ => Err(format!("'{address}' is not of the form HOST:PORT")),
    }
}

fn explain(status: &Status) -> String {
    match (status.code(), status.source()) {
        (Code::Unimplemented, _) => {
            "this is no node's --listen address, or its release knows no standby".to_owned()
        }
        (_, Some(cause)) => format!(
            "the connection ended ({}); if the node runs, check that this is its --listen address, and the certificates",
            root_cause(cause)
        ),
        (_, None) => status.message().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::proto::{FollowRequest, RoleRejoin, RoleRequest};

    #[test]
    fn another_site_can_follow_but_not_command() {
        let allowed = |kind| senders(&SiteRequest { clock: None, kind: Some(kind) }).contains(&STANDBY);
        let role = |kind| allowed(site_request::Kind::Role(RoleRequest { kind: Some(kind) }));
        let follow = |kind| {
            allowed(site_request::Kind::Follow(FollowRequest { kind: Some(kind), ..Default::default() }))
        };
        assert!(role(role_request::Kind::Hello(Default::default())));
        assert!(follow(follow_request::Kind::Round(Default::default())));
        assert!(!role(role_request::Kind::Promote(Default::default())));
        assert!(!role(role_request::Kind::Refresh(Default::default())));
        assert!(!follow(follow_request::Kind::Pull(Default::default())));
    }

    #[test]
    fn the_audit_log_gets_no_credentials_of_a_location() {
        let arguments = |url: &str| {
            let kind = Some(role_request::Kind::Rejoin(RoleRejoin { lost_into: url.to_owned() }));
            command_of(&SiteRequest {
                clock: None,
                kind: Some(site_request::Kind::Role(RoleRequest { kind })),
            })
            .arguments
        };
        assert!(arguments("s3://bucket/lost").contains("s3://bucket/lost"));
        for url in ["s3://id:pencil@bucket/lost", "s3://bucket/lost?key=pencil"] {
            assert!(!arguments(url).contains("pencil"), "{url}");
        }
    }

    #[test]
    fn an_address_has_a_host_and_a_port() {
        for address in ["a1:17000", "127.0.0.1:1", "[::1]:17000"] {
            assert_eq!(check_address(address), Ok(()));
        }
        for address in ["", "a1", ":17000", "a1:0", "a1:70000", "http://a1:17000", "a1:1,a2:1"] {
            assert!(check_address(address).is_err(), "{address}");
        }
    }
}
