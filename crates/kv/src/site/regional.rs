//! A gateway whose region is cut off (docs/decisions/0138): its lease on the site's record, its routes and its errors.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use meridian_kv_api::{Geography, KvError};
use meridian_standby::{SiteState, Step};
use meridian_types::{Key, Span, Timestamp};

use crate::call::Failure;
use crate::gateway::{Core, Gateway};
use crate::meta::Wanted;
use crate::router::Shard;
use crate::shard_update::ShardUpdate;

/// The end of the text that names absent regions.
const ABSENT: &str = "cannot be reached";

/// `true` if this is the stored record of a site that is in no pair.
pub fn is_alone_site(record: Option<&[u8]>) -> bool {
    record.is_none_or(|record| SiteState::decode(record).is_some_and(|state| state.step == Step::Alone))
}

impl Gateway {
    /// Extends this node's lease on the site's record. The region's record must show that end.
    pub fn hold_site_in_region(&self, until: Timestamp) {
        self.core.site.change(|known| {
            known.regional_until = known.regional_until.max(until);
            known.unlisted_until = known.unlisted_until.max(until);
        });
    }
}

impl Core {
    /// While the node has a lease from its region, learns the wanted shard from the region's replicas instead of the
    /// shard map. Returns `true` if one has it.
    pub(crate) async fn find_in_region(&self, wanted: Wanted<'_>) -> bool {
        let until = self.site.known.read().regional_until;
        if until == Timestamp::ZERO || until < self.latest() {
            return false;
        }
        let (Some(admin), Some(region)) = (self.admin.get(), self.own_region()) else { return false };
        let within = match wanted {
            Wanted::Key(key) => Span::new(key.clone(), None),
            Wanted::Before(end) => Span::new(Key::MIN, end.cloned()),
        };
        let ask = |node| self.while_live(node, admin.replicas_within(node, within.clone()));
        let asked = self.nodes_in(&region).into_iter().map(ask);
        let mut is_found = false;
        for update in join_all(asked).await.into_iter().flatten().flatten().map(ShardUpdate::of_replica) {
            is_found |= self.router.learn(&update) && wanted.is_held_by(&update.descriptor().span);
        }
        is_found
    }

    /// Adds to a failed search for a leader the other regions in which the shard has voters and no node answers.
    pub(crate) fn name_absent_regions(&self, shard: &Shard, failure: Failure) -> Failure {
        let Failure::GaveUp(KvError::Unavailable { detail }) = &failure else { return failure };
        let abroad =
            shard.voters().filter(|node| self.is_abroad(*node)).filter_map(|node| self.region_of(node));
        let absent: BTreeSet<Arc<str>> = abroad.filter(|region| self.nodes_in(region).is_empty()).collect();
        if absent.is_empty() || detail.ends_with(ABSENT) {
            return failure;
        }
        let names: Vec<String> = absent.iter().map(|region| format!("region \"{region}\"")).collect();
        Failure::GaveUp(KvError::Unavailable {
            detail: format!("{detail}: {} {ABSENT}", names.join(" and ")),
        })
    }
}
