//! The facts of a connection, as its requests see them.

use std::sync::Arc;

use meridian_loops::listener::Pass;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tonic::Request;

/// The facts of a connection that its requests carry.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) pass: Pass,
    /// The verified chain; `None` in clear text.
    pub(crate) certificates: Option<Arc<[CertificateDer<'static>]>>,
}

/// Protects the connection of an admitted request from eviction, as far as the port has room.
pub(crate) fn settle<T>(request: &Request<T>) {
    if let Some(caller) = request.extensions().get::<Caller>() {
        caller.pass.settle();
    }
}
