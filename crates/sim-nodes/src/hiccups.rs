//! Small faults between the large ones: one link breaks or stalls, or one turn of a node stands still.

use rand::Rng;
use rand::rngs::SmallRng;

use crate::world::World;

pub(crate) struct Hiccups {
    rng: SmallRng,
    next: u64,
}

impl Hiccups {
    pub(crate) fn new(rng: SmallRng) -> Hiccups {
        Hiccups { rng, next: 1_000 }
    }

    /// Returns the kind of fault that has begun at `now`, if one has. Each ends by itself.
    pub(crate) fn tick(&mut self, world: &mut World, now: u64) -> Option<&'static str> {
        if now < self.next {
            return None;
        }
        self.next = now + self.rng.random_range(100..4_000);
        // A long one outlasts a lease.
        let most = if self.rng.random_ratio(1, 5) { 5_000 } else { 500 };
        let millis = self.rng.random_range(5..most);
        match self.rng.random_range(0..3) {
            0 => world.network.break_a_link().then_some("broken link"),
            1 => world.network.stall_a_link(millis).then_some("stalled link"),
            _ => {
                let nodes = world.node_ids();
                let node = nodes[self.rng.random_range(0..nodes.len())];
                world.host(node).stall_a_turn(millis).then_some("stalled turn")
            }
        }
    }
}
