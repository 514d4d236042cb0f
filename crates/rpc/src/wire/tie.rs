//! The mark of a tied request.

use meridian_kv_api::Tie;
use meridian_types::{GroupId, NodeId};

use super::proto;

impl From<Tie> for proto::Tie {
    fn from(Tie { gateway, number, group, twin, is_second }: Tie) -> Self {
        proto::Tie { gateway: gateway.get(), number, group: group.get(), twin: twin.get(), is_second }
    }
}

impl From<proto::Tie> for Tie {
    fn from(proto::Tie { gateway, number, group, twin, is_second }: proto::Tie) -> Self {
        Tie {
            gateway: NodeId::new(gateway),
            number,
            group: GroupId::new(group),
            twin: NodeId::new(twin),
            is_second,
        }
    }
}
