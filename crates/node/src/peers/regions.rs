//! The regions of the nodes in the address book.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use meridian_rpc::admin::NodeAddress;
use meridian_types::{NodeId, ReadMostly};

#[derive(Default)]
pub(crate) struct Regions {
    of_node: ReadMostly<BTreeMap<NodeId, Arc<str>>>,
    are_several: AtomicBool,
}

impl Regions {
    pub(crate) fn set(&self, book: &[NodeAddress]) {
        *self.of_node.write() =
            book.iter().map(|node| (node.node, Arc::from(node.region.as_str()))).collect();
        let are_several = book.windows(2).any(|pair| pair[0].region != pair[1].region);
        self.are_several.store(are_several, Ordering::Relaxed);
    }

    pub(crate) fn of(&self, node: NodeId) -> Option<Arc<str>> {
        self.of_node.read().get(&node).cloned()
    }

    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.of_node.read().keys().copied().collect()
    }

    pub(crate) fn are_several(&self) -> bool {
        self.are_several.load(Ordering::Relaxed)
    }
}
