//! The node that a call is meant for. Addresses pass from node to node, and from cluster to cluster, while certificates
//! may be shared.
//!
//! Invariant: a node neither acts on nor answers a call that names another node or cluster. Calls that name none come
//! from an operator, from a node that is joining, or from release 0.5.

use std::sync::Arc;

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
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Addressee {
    /// The cluster.
    pub cluster: ClusterId,
    /// The member's id.
    pub node: NodeId,
}

impl Addressee {
    fn text(self) -> String {
        format!("{:x}/{}", self.cluster.get(), self.node)
    }
}

/// Names the addressee in each request of a client.
#[derive(Clone)]
pub(crate) enum Addressing {
    /// The client asks any node that has the address.
    Anyone,
    /// The function returns `None` while the caller does not know its own cluster.
    To(Arc<dyn Fn() -> Option<Addressee> + Send + Sync>),
}

impl Interceptor for Addressing {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Addressing::To(find) = self {
            let addressee = find().ok_or_else(|| Status::unavailable("this node is not serving yet"))?;
            request.metadata_mut().insert(FIELD, addressee.text().parse().expect("digits suit a field"));
        }
        Ok(request)
    }
}

/// The refusal of a request that names another addressee than `me`, which is `None` until the node is a member.
pub(crate) fn refusal(headers: &HeaderMap, me: Option<Addressee>) -> Option<Status> {
    let named = headers.get(FIELD)?;
    if me.is_some_and(|me| *named == me.text()) {
        return None;
    }
    // To the caller, its addressee is out of reach.
    let mut status = Status::unavailable("another node answers at this address");
    status.metadata_mut().insert(REFUSAL, MetadataValue::from_static("1"));
    Some(status)
}

/// True for the fields of a [`refusal`].
pub(crate) fn is_refusal(fields: &MetadataMap) -> bool {
    fields.contains_key(REFUSAL)
}
