//! Where the rows of a span are, for scans that send a fragment there (docs/decisions/0064).

use meridian_kv_api::Stretch;
use meridian_types::Span;

use crate::gateway::Core;

/// A scan may end early, and asks again for what lies behind so many shards.
const SHARDS_MAX: usize = 64;

impl Core {
    /// See [`meridian_kv_api::KvTxn::stretches`].
    pub(crate) fn stretches(&self, mut span: Span) -> Vec<Stretch> {
        let mut stretches = Vec::new();
        while stretches.len() < SHARDS_MAX
            && let Some(route) = self.router.route(&span.start)
        {
            let part = span.intersect(&route.span);
            let beyond = part.end.clone().filter(|_| part.end != span.end);
            stretches.push(Stretch { span: part, is_remote: !route.shard.has_data_on(self.node) });
            match beyond {
                Some(start) => span.start = start,
                None => return stretches,
            }
        }
        stretches.push(Stretch { span, is_remote: false });
        stretches
    }
}
