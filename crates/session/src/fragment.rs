//! Fragments of other nodes' queries, which belong to no session here.

use meridian_datum::Result;
use meridian_kv_api::{FragmentPage, FragmentRequest};

use crate::factory::SessionFactory;

impl SessionFactory {
    /// Runs a fragment on the threads of long statements.
    ///
    /// # Errors
    /// Whatever keeps it from being run. The node that asks does the work itself then.
    pub async fn run_fragment(&self, request: FragmentRequest) -> Result<FragmentPage> {
        let shared = &self.shared;
        meridian_exec::serve_fragment(
            shared.kv.clone(),
            shared.server.long_statements.as_ref(),
            &shared.server.memory,
            request,
        )
        .await
    }
}
