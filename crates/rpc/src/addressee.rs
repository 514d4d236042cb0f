//! The node that a call is meant for. Addresses pass from node to node, and from cluster to cluster, while certificates
//! may be shared.
//!
//! Invariant: a node neither acts on nor answers a call that names another node or cluster. Calls that name none come
//! from an operator, from a node that is joining, or from release 0.5.

use std::sync::{Arc, OnceLock};

use meridian_types::{ClusterId, NodeId};
use tonic::codegen::http::HeaderMap;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

/// The field of a request that names its addressee.
const FIELD: &str = "meridian-to";

/// The field that marks a refusal.
const REFUSAL: &str = "meridian-other-node";

/// A member of a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Addressee {
    /// The cluster.
    pub cluster: ClusterId,
    /// The member's id.
    pub node: NodeId,
}

impl Addressee {
    /// Decides whether `me` takes a call for this addressee. `me` is `None` until the node is a member.
    ///
    /// # Errors
    /// The reason for the caller.
    pub fn admit(self, me: Option<Addressee>) -> Result<(), &'static str> {
        match me {
            Some(me) if me == self => Ok(()),
            Some(me) if me.cluster == self.cluster => Err("another node answers at this address"),
            Some(_) => Err("another node, of another cluster, answers at this address"),
            None => Err("the node at this address is not a member yet"),
        }
    }

    fn text(self) -> String {
        format!("{:x}/{}", self.cluster.get(), self.node)
    }

    fn parse(text: &str) -> Option<Addressee> {
        let (cluster, node) = text.split_once('/')?;
        let cluster = ClusterId::new(u128::from_str_radix(cluster, 16).ok()?);
        Some(Addressee { cluster, node: NodeId::new(node.parse().ok()?) })
    }
}

/// Names the addressee in each request of a client.
#[derive(Clone)]
pub(crate) enum Addressing {
    /// The client asks any node that has the address.
    Anyone,
    /// The client asks any node until it has learned which one has the address, and then only that one.
    First(Arc<OnceLock<Addressee>>),
    /// The function returns `None` while the caller does not know its own cluster.
    To(Arc<dyn Fn() -> Option<Addressee> + Send + Sync>),
}

impl Addressing {
    pub(crate) fn to(addressee: Addressee) -> Addressing {
        Addressing::To(Arc::new(move || Some(addressee)))
    }
}

impl Interceptor for Addressing {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let addressee = match self {
            Addressing::Anyone => None,
            Addressing::First(first) => first.get().copied(),
            Addressing::To(find) => {
                Some(find().ok_or_else(|| Status::unavailable("this node is not serving yet"))?)
            }
        };
        if let Some(addressee) = addressee {
            request.metadata_mut().insert(FIELD, addressee.text().parse().expect("digits suit a field"));
        }
        Ok(request)
    }
}

/// The refusal of a request that names another addressee than `me`, which is `None` until the node is a member.
pub(crate) fn refusal(headers: &HeaderMap, me: Option<Addressee>) -> Option<Status> {
    let named = headers.get(FIELD)?.to_str().ok().and_then(Addressee::parse);
    let reason = named.map_or(Err("the call names no node"), |named| named.admit(me)).err()?;
    // To the caller, its addressee is out of reach.
    let mut status = Status::unavailable(reason);
    status.metadata_mut().insert(REFUSAL, MetadataValue::from_static("1"));
    Some(status)
}

/// True for the fields of a [`refusal`].
pub(crate) fn is_refusal(fields: &MetadataMap) -> bool {
    fields.contains_key(REFUSAL)
}
