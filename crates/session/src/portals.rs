//! The portals of a session by name.

use std::collections::HashMap;

use crate::portal::Portal;

/// Most drivers use none but the unnamed portal, which has a place of its own.
#[derive(Default)]
pub(crate) struct Portals {
    unnamed: Option<Portal>,
    named: HashMap<String, Portal>,
    /// How many there have been.
    born: u64,
}

impl Portals {
    pub(crate) fn get(&self, name: &str) -> Option<&Portal> {
        if name.is_empty() { self.unnamed.as_ref() } else { self.named.get(name) }
    }

    /// How many portals there have been: a savepoint tells by it which ones came later.
    pub(crate) fn born(&self) -> u64 {
        self.born
    }

    pub(crate) fn any(&self, is: impl Fn(&Portal) -> bool) -> bool {
        self.unnamed.iter().chain(self.named.values()).any(is)
    }

    /// Each with its name; the unnamed one has none.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, &Portal)> {
        let unnamed = self.unnamed.iter().map(|portal| ("", portal));
        unnamed.chain(self.named.iter().map(|(name, portal)| (name.as_str(), portal)))
    }

    /// In place of one that had the name.
    pub(crate) fn insert(&mut self, name: &str, mut portal: Portal) {
        if portal.born == 0 {
            self.born += 1;
            portal.born = self.born;
        }
        if name.is_empty() {
            self.unnamed = Some(portal);
        } else {
            self.named.insert(name.to_owned(), portal);
        }
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<Portal> {
        if name.is_empty() { self.unnamed.take() } else { self.named.remove(name) }
    }

    /// Ends those that are not to be kept.
    pub(crate) fn retain(&mut self, keep: impl Fn(&mut Portal) -> bool) {
        if self.unnamed.as_mut().is_some_and(|portal| !keep(portal)) {
            self.unnamed = None;
        }
        self.named.retain(|_, portal| keep(portal));
    }

    /// Takes out those that are not to stay.
    pub(crate) fn split_off(&mut self, stays: impl Fn(&Portal) -> bool) -> Vec<(String, Portal)> {
        let unnamed = self.unnamed.take_if(|portal| !stays(portal)).map(|portal| (String::new(), portal));
        unnamed.into_iter().chain(self.named.extract_if(|_, portal| !stays(portal))).collect()
    }

    /// Puts back the portals that were set aside for a replay. A suspended one is replaced by the portal that the replay
    /// has fetched to the same row. Returns `false` if there is no such portal.
    pub(crate) fn restore(&mut self, set_aside: Vec<(String, Portal)>) -> bool {
        let mut replayed = self.split_off(Portal::outlives);
        let mut is_complete = true;
        for (name, mut portal) in set_aside {
            if portal.is_midway() {
                match replayed.iter().position(|(n, p)| *n == name && p.is_midway()) {
                    Some(at) => portal = replayed.swap_remove(at).1,
                    None => is_complete = false,
                }
            }
            self.insert(&name, portal);
        }
        is_complete
    }

    pub(crate) fn clear(&mut self) {
        self.unnamed = None;
        self.named.clear();
    }
}
