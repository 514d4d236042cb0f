//! The portals of a session by name.

use std::collections::HashMap;

use meridian_datum::SqlError;
use meridian_exec::is_retry;

use crate::run::portal::{Portal, PortalState};

/// Most drivers use only the unnamed portal, so it is kept outside the map.
#[derive(Default)]
pub(crate) struct Portals {
    unnamed: Option<Portal>,
    named: HashMap<String, Portal>,
    created: u64,
}

impl Portals {
    pub(crate) fn get(&self, name: &str) -> Option<&Portal> {
        if name.is_empty() { self.unnamed.as_ref() } else { self.named.get(name) }
    }

    /// The number of portals created so far. ROLLBACK TO uses it to close those created after the savepoint.
    pub(crate) fn created(&self) -> u64 {
        self.created
    }

    /// Lets a replay number its portals and savepoints as the first attempt has, although it repeats no Bind.
    pub(crate) fn set_created(&mut self, created: u64) {
        self.created = created;
    }

    pub(crate) fn any(&self, is: impl Fn(&Portal) -> bool) -> bool {
        self.unnamed.iter().chain(self.named.values()).any(is)
    }

    /// All portals with their names. The unnamed portal has the empty name.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, &Portal)> {
        let unnamed = self.unnamed.iter().map(|portal| ("", portal));
        unnamed.chain(self.named.iter().map(|(name, portal)| (name.as_str(), portal)))
    }

    /// Stores a portal, replacing any of the same name.
    pub(crate) fn insert(&mut self, name: &str, mut portal: Portal) {
        if portal.serial == 0 {
            self.created += 1;
            portal.serial = self.created;
        }
        if name.is_empty() {
            self.unnamed = Some(portal);
        } else {
            self.named.insert(name.to_owned(), portal);
        }
    }

    /// A portal comes back from what was done with it. After an error it is not to be used any more, unless the
    /// transaction is run again.
    pub(crate) fn put_back<T>(&mut self, name: &str, mut portal: Portal, outcome: &Result<T, SqlError>) {
        if outcome.as_ref().is_err_and(|e| !is_retry(e)) {
            portal.fail();
        }
        self.insert(name, portal);
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<Portal> {
        if name.is_empty() { self.unnamed.take() } else { self.named.remove(name) }
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&mut Portal) -> bool) {
        if self.unnamed.as_mut().is_some_and(|portal| !keep(portal)) {
            self.unnamed = None;
        }
        self.named.retain(|_, portal| keep(portal));
    }

    /// The serial of each portal whose functions have written, with the number of such batches.
    pub(crate) fn writers(&self) -> Vec<(u64, u32)> {
        let of = |(_, portal): (&str, &Portal)| match &portal.state {
            PortalState::Running(running) if running.writing_batches > 0 => {
                Some((portal.serial, running.writing_batches))
            }
            _ => None,
        };
        self.all().filter_map(of).collect()
    }

    /// Follows a rollback to the moment of these [`Portals::writers`]. A portal computes rows ahead of its fetches, and
    /// must not give a row whose writes are undone.
    pub(crate) fn fail_undone(&mut self, writers: &[(u64, u32)]) {
        for portal in self.unnamed.iter_mut().chain(self.named.values_mut()) {
            let kept = writers.iter().find(|(serial, _)| *serial == portal.serial).map_or(0, |known| known.1);
            if portal.as_running().is_some_and(|running| running.writing_batches > kept && running.is_ahead())
            {
                portal.fail();
            }
        }
    }

    /// Takes back the routines' moves of held cursors, for a retry.
    pub(crate) fn rewind(&mut self) {
        self.named.values_mut().for_each(Portal::rewind);
    }

    /// Removes and returns the portals for which `stays` is `false`.
    pub(crate) fn split_off(&mut self, stays: impl Fn(&Portal) -> bool) -> Vec<(String, Portal)> {
        let unnamed = self.unnamed.take_if(|portal| !stays(portal)).map(|portal| (String::new(), portal));
        unnamed.into_iter().chain(self.named.extract_if(|_, portal| !stays(portal))).collect()
    }

    /// Puts back the portals that were set aside for a replay. A suspended one is replaced by the portal that the
    /// replay has fetched to the same row. Returns `false` if there is no such portal.
    pub(crate) fn restore(&mut self, set_aside: Vec<(String, Portal)>) -> bool {
        let mut replayed = self.split_off(Portal::is_held_over);
        let mut is_complete = true;
        for (name, mut portal) in set_aside {
            if portal.is_suspended() {
                match replayed.iter().position(|(n, p)| *n == name && p.is_suspended()) {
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
