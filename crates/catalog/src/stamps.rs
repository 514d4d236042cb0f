//! A persistent map that finds its differences from a relative without visiting the entries that both share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const BITS: u32 = 4;
const WIDTH: usize = 1 << BITS;
const ROOT_SHIFT: u32 = u32::BITS - BITS;

/// Identifies one change of a catalog in this process. A later change has a greater stamp. The default is no change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Stamp(u64);

impl Stamp {
    pub(crate) fn next() -> Stamp {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Stamp(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

type Link = Option<Arc<Node>>;

#[derive(Clone, Debug)]
enum Node {
    Inner([Link; WIDTH]),
    Leaf([Stamp; WIDTH]),
}

/// A radix tree of stamps. Invariant: all leaves have the same depth, and no node is empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stamps(Link);

impl Stamps {
    pub(crate) fn get(&self, key: u32) -> Stamp {
        let levels = (1..=ROOT_SHIFT / BITS).rev();
        stamp(levels.fold(&self.0, |link, level| child(link, digit(key, level * BITS))), digit(key, 0))
    }

    pub(crate) fn set(&mut self, key: u32, stamp: Stamp) {
        set(&mut self.0, ROOT_SHIFT, key, stamp);
    }

    pub(crate) fn remove(&mut self, key: u32) {
        self.set(key, Stamp::default());
    }

    /// The keys with other stamps in `other`, ascending.
    pub(crate) fn differing(&self, other: &Stamps) -> Vec<u32> {
        let mut keys = Vec::new();
        compare(&self.0, &other.0, ROOT_SHIFT, 0, &mut keys);
        keys
    }
}

fn digit(key: u32, shift: u32) -> usize {
    (key >> shift) as usize % WIDTH
}

fn child(link: &Link, at: usize) -> &Link {
    match link.as_deref() {
        Some(Node::Inner(children)) => &children[at],
        _ => &None,
    }
}

fn stamp(link: &Link, at: usize) -> Stamp {
    match link.as_deref() {
        Some(Node::Leaf(stamps)) => stamps[at],
        _ => Stamp::default(),
    }
}

fn set(link: &mut Link, shift: u32, key: u32, stamp: Stamp) {
    let empty = || {
        Arc::new(if shift == 0 { Node::Leaf(Default::default()) } else { Node::Inner(Default::default()) })
    };
    let is_empty = match Arc::make_mut(link.get_or_insert_with(empty)) {
        Node::Inner(children) => {
            set(&mut children[digit(key, shift)], shift - BITS, key, stamp);
            children.iter().all(Option::is_none)
        }
        Node::Leaf(stamps) => {
            stamps[digit(key, shift)] = stamp;
            *stamps == [Stamp::default(); WIDTH]
        }
    };
    if is_empty {
        *link = None;
    }
}

fn compare(one: &Link, other: &Link, shift: u32, prefix: u32, keys: &mut Vec<u32>) {
    if one.as_ref().map(Arc::as_ptr) == other.as_ref().map(Arc::as_ptr) {
        return;
    }
    for at in 0..WIDTH {
        let key = prefix | ((at as u32) << shift);
        if shift > 0 {
            compare(child(one, at), child(other, at), shift - BITS, key, keys);
        } else if stamp(one, at) != stamp(other, at) {
            keys.push(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relatives_differ_in_what_either_has_changed() {
        let (mut one, first) = (Stamps::default(), Stamp::next());
        [0, 15, 16, 70_000, u32::MAX].into_iter().for_each(|key| one.set(key, first));
        let mut other = one.clone();
        one.remove(70_000);
        other.set(u32::MAX, Stamp::next());
        other.set(17, Stamp::next());
        assert_eq!(one.differing(&other), [17, 70_000, u32::MAX]);
        assert_eq!((one.get(70_000), other.get(70_000)), (Stamp::default(), first));
        one.differing(&Stamps::default()).into_iter().for_each(|key| one.remove(key));
        assert!(one.0.is_none(), "removed keys take no room");
    }
}
