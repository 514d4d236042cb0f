//! The seam between a site's drivers and the network. Its messages are plain data, so the generated types serve.

use async_trait::async_trait;

/// The messages of `standby.proto`, `follow.proto` and `views.proto`.
pub mod proto {
    pub use crate::wire::proto::*;
}

pub use proto::{SiteReply, SiteRequest};

/// Reaches nodes by address: those of this site, of the other site, and of the view service.
#[async_trait]
pub trait SiteNetwork: Send + Sync {
    /// Sends one request, once. The caller limits the wait.
    ///
    /// # Errors
    /// The reason why no reply came, in words. The request may have been carried out.
    async fn call(&self, address: &str, request: SiteRequest) -> Result<SiteReply, String>;
}

/// The receiver of such requests.
#[async_trait]
pub trait SiteService: Send + Sync {
    /// Answers one request. The future may be dropped at any point.
    async fn handle(&self, request: SiteRequest) -> SiteReply;
}
