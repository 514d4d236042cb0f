//! Lists of entries, merged by the primary keys that they end in.

use meridian_datum::Result;
use meridian_tuning::tunable;
use meridian_types::{Key, KeyValues, Span};

use crate::table::after_token;

tunable! {
    /// A list that has so many times as many entries as another one, from which a row must be as well, is not worth reading: the
    /// rows of the other one are looked at anyway, and each costs about as much as so many entries.
    const DENSE: usize = 8, eager = 1;

    /// Entries of tokens that begin alike which are gathered. With more of them all rows are looked at.
    const GATHERED_MAX: usize = 1 << 18, small = 4;
}

/// The entries of a token.
#[derive(Debug)]
pub(super) struct List {
    /// What their keys begin with.
    token: Key,
    /// Entries that were read, of which the first ones are passed.
    page: KeyValues,
    passed: usize,
    /// What is left to be read.
    rest: Option<Span>,
    /// Of several tokens: entries that are yet to be brought into the order of the primary key.
    gathered: Vec<KeyValues>,
    is_gathered: bool,
    /// Their keys have a region before the token.
    is_regional: bool,
}

impl List {
    /// The entries whose keys begin with `token`.
    pub(super) fn new(token: Key) -> List {
        let (page, rest) = (KeyValues::default(), Some(Span::prefix(&token)));
        List { token, page, passed: 0, rest, gathered: Vec::new(), is_gathered: false, is_regional: false }
    }

    /// The entries in a span of several tokens, as if they all had one.
    pub(super) fn of_several(span: Span, token: Key, is_regional: bool) -> List {
        List { rest: Some(span), is_gathered: true, is_regional, ..List::new(token) }
    }

    /// Brings all that was gathered into order.
    fn arrange(&mut self) -> Result<()> {
        let token = self.token.as_bytes();
        let mut all: Vec<(Vec<u8>, &[u8])> = Vec::new();
        for (key, value) in self.gathered.iter().flat_map(KeyValues::iter) {
            all.push(([token, after_token(key, self.is_regional)?].concat(), value));
        }
        all.sort_unstable();
        all.dedup_by(|a, b| a.0 == b.0);
        self.page = all.into_iter().collect();
        self.gathered.clear();
        Ok(())
    }

    fn primary_key(&self, at: usize) -> &[u8] {
        &self.page.get(at).0[self.token.as_bytes().len()..]
    }

    fn is_passed(&self) -> bool {
        self.passed == self.page.len()
    }

    /// The last primary key up to which all is known; `None` where that is the end.
    fn reach(&self) -> Option<&[u8]> {
        self.rest.as_ref().map(|_| self.primary_key(self.page.len() - 1))
    }

    /// Where the entries behind a primary key begin.
    fn behind(&self, key: Option<&[u8]>) -> usize {
        let Some(key) = key else { return self.page.len() };
        let (mut low, mut high) = (self.passed, self.page.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.primary_key(middle) <= key { low = middle + 1 } else { high = middle }
        }
        low
    }
}

/// What lists are merged to.
#[derive(Debug)]
pub(super) enum Node {
    /// The rows of a list, by its number.
    List(usize),
    /// The rows that are in at least so many of these.
    AtLeast(usize, Vec<Node>),
}

/// An entry: its list and its place there.
type Place = (usize, usize);

/// Lists that are being merged.
///
/// Invariant: a list that is not read to its end has entries that are not passed, once nothing is [`Merge::wanted`].
#[derive(Debug)]
pub(super) struct Merge {
    root: Node,
    lists: Vec<List>,
}

impl Merge {
    pub(super) fn new(root: Node, lists: Vec<List>) -> Merge {
        Merge { root, lists }
    }

    /// The lists of which a page is to be read, and from where on.
    pub(super) fn wanted(&self) -> impl Iterator<Item = (usize, Span)> + '_ {
        let wanted = self.lists.iter().enumerate().filter(|(_, list)| list.is_passed());
        wanted.filter_map(|(at, list)| Some((at, list.rest.clone()?)))
    }

    /// Takes in a page. False where there are too many entries to go on.
    pub(super) fn add(&mut self, list: usize, page: KeyValues, rest: Option<Span>) -> Result<bool> {
        let list = &mut self.lists[list];
        assert!(list.is_passed(), "a page takes the place of one that is passed");
        list.rest = rest;
        if !list.is_gathered {
            (list.page, list.passed) = (page, 0);
            return Ok(true);
        }
        list.gathered.push(page);
        if list.rest.is_none() {
            list.arrange()?;
        }
        Ok(!GATHERED_MAX.is_exceeded_by(list.gathered.iter().map(KeyValues::len).sum()))
    }

    /// Leaves out lists that are not worth reading. So rows may come that are not in all lists that they must be in.
    pub(super) fn thin(&mut self) {
        let mut root = std::mem::replace(&mut self.root, Node::AtLeast(0, Vec::new()));
        self.thin_node(&mut root);
        self.root = root;
    }

    fn thin_node(&mut self, node: &mut Node) {
        let Node::AtLeast(least, parts) = node else { return };
        parts.iter_mut().for_each(|part| self.thin_node(part));
        if *least < 2 || parts.iter().all(|part| self.reach(part).is_none()) {
            return;
        }
        let known: Vec<Vec<Place>> = parts.iter().map(|part| self.merged(part, self.reach(part))).collect();
        // The rarest: what is known to its end, and then what reaches farthest.
        let ends = |at: &usize| match self.reach(&parts[*at]) {
            None => (true, &[][..], usize::MAX - known[*at].len()),
            Some(key) => (false, key, 0),
        };
        let Some(rarest) = (0..parts.len()).max_by_key(ends) else { return };
        let is_dense = |at: usize| {
            let Some(reach) = self.reach(&parts[at]).filter(|_| at != rarest) else { return false };
            let among = known[rarest].partition_point(|place| self.key(place) <= reach);
            DENSE.is_exceeded_by(known[at].len().div_ceil(among.max(1)))
        };
        let dense: Vec<usize> = (0..parts.len()).filter(|at| is_dense(*at)).take(*least - 1).collect();
        for at in dense.into_iter().rev() {
            self.close(&parts.remove(at));
            *least -= 1;
        }
    }

    /// Reads no more of the lists beneath.
    fn close(&mut self, node: &Node) {
        match node {
            Node::List(at) => {
                let list = &mut self.lists[*at];
                (list.page, list.passed, list.rest) = (KeyValues::default(), 0, None);
            }
            Node::AtLeast(_, parts) => parts.iter().for_each(|part| self.close(part)),
        }
    }

    /// Passes on what the pages tell, as keys and values of entries: each row once, in the order of the primary key. False at the
    /// end, when there is nothing left to tell.
    pub(super) fn next(&mut self, found: &mut dyn FnMut(&[u8], &[u8])) -> bool {
        if self.lists.iter().all(|list| list.is_passed() && list.rest.is_none()) {
            return false;
        }
        let reach = self.lists.iter().filter_map(List::reach).min();
        for (list, at) in self.merged(&self.root, reach) {
            let (key, value) = self.lists[list].page.get(at);
            found(key, value);
        }
        let passed: Vec<usize> = self.lists.iter().map(|list| list.behind(reach)).collect();
        self.lists.iter_mut().zip(passed).for_each(|(list, passed)| list.passed = passed);
        true
    }

    fn key(&self, (list, at): &Place) -> &[u8] {
        self.lists[*list].primary_key(*at)
    }

    /// Up to where all is known of a part.
    fn reach(&self, node: &Node) -> Option<&[u8]> {
        match node {
            Node::List(at) => self.lists[*at].reach(),
            Node::AtLeast(_, parts) => parts.iter().filter_map(|part| self.reach(part)).min(),
        }
    }

    /// The rows of `few` that are in `many` too. Doubling steps pass most of a long list without a comparison.
    fn common(&self, mut few: Vec<Place>, mut many: &[Place]) -> Vec<Place> {
        few.retain(|place| {
            let (key, mut step) = (self.key(place), 1);
            while many.get(step - 1).is_some_and(|other| self.key(other) < key) {
                many = &many[step..];
                step *= 2;
            }
            many = &many[many[..many.len().min(step - 1)].partition_point(|other| self.key(other) < key)..];
            many.first().is_some_and(|other| self.key(other) == key)
        });
        few
    }

    /// The rows up to a primary key, in order.
    fn merged(&self, node: &Node, reach: Option<&[u8]>) -> Vec<Place> {
        let (least, parts) = match node {
            Node::List(at) => {
                let list = &self.lists[*at];
                return (list.passed..list.behind(reach)).map(|entry| (*at, entry)).collect();
            }
            Node::AtLeast(least, parts) => (*least, parts),
        };
        if least == parts.len() {
            let mut lists: Vec<Vec<Place>> = parts.iter().map(|part| self.merged(part, reach)).collect();
            lists.sort_by_key(Vec::len);
            return lists.into_iter().reduce(|few, many| self.common(few, &many)).unwrap_or_default();
        }
        let mut all: Vec<Place> = parts.iter().flat_map(|part| self.merged(part, reach)).collect();
        if parts.len() > 1 {
            // Sorted parts one behind the other: sorting merges them.
            all.sort_by(|a, b| self.key(a).cmp(self.key(b)));
        }
        let same = all.chunk_by(|a, b| self.key(a) == self.key(b));
        same.filter(|rows| rows.len() >= least).map(|rows| rows[0]).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use meridian_types::SeededRng;

    use super::*;

    /// Rows of a list: `b"t"` and a number of two bytes.
    fn key(row: u16) -> Vec<u8> {
        [b"t", &row.to_be_bytes()[..]].concat()
    }

    fn rows_of(node: &Node, rows: &[BTreeSet<u16>]) -> BTreeSet<u16> {
        match node {
            Node::List(at) => rows[*at].clone(),
            Node::AtLeast(least, parts) => {
                let parts: Vec<BTreeSet<u16>> = parts.iter().map(|part| rows_of(part, rows)).collect();
                let all: BTreeSet<u16> = parts.iter().flatten().copied().collect();
                let is_met = |row: &u16| parts.iter().filter(|part| part.contains(row)).count() >= *least;
                all.into_iter().filter(is_met).collect()
            }
        }
    }

    fn random_node(rng: &mut SeededRng, depth: u64, lists: &mut usize) -> Node {
        if depth == 0 || rng.chance(1, 4) {
            *lists += 1;
            return Node::List(*lists - 1);
        }
        let parts: Vec<Node> = (0..2 + rng.below(3)).map(|_| random_node(rng, depth - 1, lists)).collect();
        Node::AtLeast(1 + rng.below(parts.len() as u64) as usize, parts)
    }

    /// Merges lists by pages of random lengths. Returns the rows, and how many entries were read.
    fn merge(rng: &mut SeededRng, root: Node, rows: &[BTreeSet<u16>], thins: bool) -> (Vec<u16>, usize) {
        let lists = rows.iter().map(|_| List::new(Key::copy_from(b"t"))).collect();
        let mut merge = Merge::new(root, lists);
        let (mut found, mut read) = (Vec::new(), 0);
        let mut thins = thins;
        loop {
            let wanted: Vec<(usize, Span)> = merge.wanted().collect();
            if !wanted.is_empty() {
                for (list, span) in wanted {
                    let within = rows[list].iter().map(|row| key(*row)).filter(|key| span.contains(key));
                    // An empty page may have a rest.
                    let most = if rng.chance(1, 8) { 0 } else { 1 + rng.below(20) as usize };
                    let page: Vec<Vec<u8>> = within.take(most).collect();
                    read += page.len();
                    let from = page.last().map_or(span.start.clone(), |last| Key::copy_from(last).next());
                    let rest = (page.len() == most).then(|| Span::new(from, span.end.clone()));
                    let page = page.iter().map(|key| (key, b"")).collect();
                    assert!(merge.add(list, page, rest).unwrap());
                }
                continue;
            }
            if std::mem::take(&mut thins) {
                merge.thin();
            }
            let add = &mut |key: &[u8], _: &[u8]| found.push(u16::from_be_bytes([key[1], key[2]]));
            if !merge.next(add) {
                return (found, read);
            }
        }
    }

    #[test]
    fn lists_are_merged_as_sets_are() {
        let mut rng = SeededRng::new(7);
        for _ in 0..400 {
            let mut lists = 0;
            let root = random_node(&mut rng, 2, &mut lists);
            let rows: Vec<BTreeSet<u16>> =
                (0..lists).map(|_| (0..rng.below(120)).map(|_| rng.below(150) as u16).collect()).collect();
            let expected: Vec<u16> = rows_of(&root, &rows).into_iter().collect();
            let text = format!("{root:?}");
            let thins = rng.chance(1, 2);
            let (found, _) = merge(&mut rng, root, &rows, thins);
            assert!(found.windows(2).all(|w| w[0] < w[1]), "{text}: {found:?} has an order");
            if thins {
                assert!(expected.iter().all(|row| found.binary_search(row).is_ok()), "{text}");
            } else {
                assert_eq!(found, expected, "{text}");
            }
        }
    }

    #[test]
    fn common_tokens_are_not_read_beside_rare_ones() {
        let mut rng = SeededRng::new(8);
        let rows = [(0..10_000).collect(), (0..10_000).step_by(500).collect()];
        let root = Node::AtLeast(2, vec![Node::List(0), Node::List(1)]);
        let (found, read) = merge(&mut rng, root, &rows, true);
        assert_eq!(found, rows[1].iter().copied().collect::<Vec<_>>());
        assert!(read < 100, "{read} entries were read");
    }
}
