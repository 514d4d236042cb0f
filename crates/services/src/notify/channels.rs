//! Wakes only the sessions that listen to a notification's channel.
//!
//! A session that has read everything goes to sleep. Invariant: no notification since then was on one of its channels.
//! So its place is the node's, and is written down when it wakes. Its channels change only while it is awake.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

/// The places of sessions, by channel and by the session's number.
#[derive(Debug)]
pub(super) struct Channels<P>(BTreeMap<String, BTreeMap<u64, Arc<P>>>);

impl<P> Default for Channels<P> {
    fn default() -> Self {
        Channels(BTreeMap::new())
    }
}

impl<P> Channels<P> {
    /// Adds a session to a channel, or removes it if `place` is `None`.
    pub(super) fn set(&mut self, channel: &str, session: u64, place: Option<&Arc<P>>) {
        let listeners = self.0.entry(channel.to_owned()).or_default();
        match place {
            Some(place) => listeners.insert(session, place.clone()),
            None => listeners.remove(&session),
        };
        if listeners.is_empty() {
            self.0.remove(channel);
        }
    }

    pub(super) fn listeners<'a>(&'a self, channels: BTreeSet<&'a str>) -> impl Iterator<Item = &'a Arc<P>> {
        channels.into_iter().filter_map(|channel| self.0.get(channel)).flat_map(BTreeMap::values)
    }
}

/// Ends a sleep when its future is dropped, as it is when the client sends a statement.
pub(super) struct Waking<F: FnMut()>(pub(super) F);

impl<F: FnMut()> Drop for Waking<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// Adds a place to a list. Those of ended sessions go whenever the list is full, which costs a constant for each.
pub(super) fn enlist<P>(places: &mut Vec<Weak<P>>, place: &Arc<P>) {
    if places.len() == places.capacity() {
        places.retain(|known| known.strong_count() > 0);
        places.reserve(places.len());
    }
    places.push(Arc::downgrade(place));
}
