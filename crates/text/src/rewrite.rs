//! `ts_rewrite`: puts one query in the place of another within a third.
//!
//! Chains of `&` and of `|` count as sets of operands, so `a & c` is found in `a & b & c`. Operands are sorted to compare
//! such sets, and the result shows them in that order, as PostgreSQL's does.

use std::cmp::Reverse;

use crate::error::{Result, too_large};
use crate::query::{Item, Query};
use crate::query_stored::checksum;

/// Most operators that may lie in each other: the functions here are recursive.
const DEPTH_MAX: usize = 200;

/// A part of a query with its operands, the rightmost first.
#[derive(Clone)]
struct Node {
    item: Item,
    operands: Vec<Node>,
    /// A substitute is not searched again.
    is_substitute: bool,
}

impl Node {
    /// The tree of a query; `None` for an empty one. With `joins_chains` a chain of `&` or `|` is one node.
    fn of(query: &Query, joins_chains: bool) -> Result<Option<Node>> {
        let mut stack: Vec<(Node, usize)> = Vec::new();
        for item in query.items() {
            let count = match item {
                Item::Word(_) => 0,
                Item::Not => 1,
                _ => 2,
            };
            // Operands are gathered from left to right, so that a long chain only grows at its end.
            let (mut operands, mut depth) = (Vec::new(), 0);
            for (mut operand, below) in stack.split_off(stack.len() - count) {
                if joins_chains && matches!(item, Item::And | Item::Or) && operand.item == *item {
                    if operands.is_empty() {
                        operands = operand.operands;
                    } else {
                        operands.append(&mut operand.operands);
                    }
                    depth = depth.max(below);
                } else {
                    operands.push(operand);
                    depth = depth.max(below + 1);
                }
            }
            if depth > DEPTH_MAX {
                return Err(too_large("tsquery is nested too deeply".to_owned()));
            }
            stack.push((Node { item: item.clone(), operands, is_substitute: false }, depth));
        }
        Ok(stack.pop().map(|(node, _)| node.turned()))
    }

    fn turned(self) -> Node {
        Node { operands: self.operands.into_iter().rev().map(Node::turned).collect(), ..self }
    }

    /// Operators come before words, and words go by a checksum. Weights and prefixes do not count.
    fn compare(&self, other: &Node) -> std::cmp::Ordering {
        meridian_budget::tick(64);
        let head = |node: &Node| {
            let (kind, detail) = match &node.item {
                Item::Phrase(distance) => (0, i32::from(*distance)),
                Item::Or => (1, 0),
                Item::And => (2, 0),
                Item::Not => (3, 0),
                Item::Word(word) => (4, checksum(word.text.as_bytes()) as i32),
            };
            ((kind, Reverse(node.operands.len())), Reverse(detail))
        };
        let (own, theirs) = (head(self), head(other));
        let mut operands = self.operands.iter().zip(&other.operands).map(|(a, b)| a.compare(b));
        let order =
            own.0.cmp(&theirs.0).then_with(|| operands.find(|o| o.is_ne()).unwrap_or(own.1.cmp(&theirs.1)));
        match (&self.item, &other.item) {
            (Item::Word(a), Item::Word(b)) => order.then_with(|| a.text.cmp(&b.text)),
            _ => order,
        }
    }

    fn sort(&mut self) {
        self.operands.iter_mut().for_each(Node::sort);
        if !matches!(self.item, Item::Phrase(_)) {
            self.operands.sort_by(Node::compare);
        }
    }

    /// The places of the operands that `target` has too, if it is a shorter chain of the same operator and all are found.
    fn places_of(&self, target: &Node) -> Option<Vec<usize>> {
        if self.item != target.item || self.operands.len() <= target.operands.len() {
            return None;
        }
        let mut own = self.operands.iter().enumerate();
        let place =
            |wanted: &Node| own.find(|(_, operand)| operand.compare(wanted).is_eq()).map(|(at, _)| at);
        target.operands.iter().map(place).collect()
    }

    /// `None` where nothing is left of the node.
    fn rewritten(mut self, target: &Node, substitute: Option<&Node>) -> Option<Node> {
        meridian_budget::tick(64);
        if self.is_substitute {
            return Some(self);
        }
        if self.compare(target).is_eq() {
            return substitute.cloned();
        }
        if matches!(self.item, Item::Word(_)) {
            return Some(self);
        }
        if let Some(places) = self.places_of(target) {
            let others =
                self.operands.into_iter().enumerate().filter(|(at, _)| places.binary_search(at).is_err());
            self.operands = others.map(|(_, operand)| operand).chain(substitute.cloned()).collect();
            self.sort();
        }
        self.operands = self.operands.into_iter().filter_map(|o| o.rewritten(target, substitute)).collect();
        match self.operands.len() {
            0 => None,
            1 if self.item != Item::Not => self.operands.pop(),
            _ => Some(self),
        }
    }

    /// Writes the parts in postfix order. Of a chain the first two operands are joined first, then the others from the end.
    fn write(&self, items: &mut Vec<Item>) {
        meridian_budget::tick(64);
        let (pair, others) = self.operands.split_at(self.operands.len().min(2));
        others.iter().chain(pair.iter().rev()).for_each(|operand| operand.write(items));
        items.extend(std::iter::repeat_n(self.item.clone(), 1 + others.len()));
    }
}

/// Most parts that a result may have.
const ITEMS_MAX: usize = 1 << 22;

impl Query {
    /// The query with `substitute` wherever it has `target`.
    ///
    /// # Errors
    /// Queries have a greatest depth and size here.
    pub fn rewritten(&self, target: &Query, substitute: &Query) -> Result<Query> {
        if self.items.len().saturating_mul(substitute.items.len()) / target.items.len().max(1) > ITEMS_MAX {
            return Err(too_large("tsquery is too large".to_owned()));
        }
        let (Some(mut tree), Some(mut target)) = (Node::of(self, true)?, Node::of(target, true)?) else {
            return Ok(self.clone());
        };
        tree.sort();
        target.sort();
        let substitute = Node::of(substitute, false)?.map(|node| Node { is_substitute: true, ..node });
        let mut items = Vec::new();
        if let Some(tree) = tree.rewritten(&target, substitute.as_ref()) {
            tree.write(&mut items);
        }
        Ok(Query { items })
    }
}
