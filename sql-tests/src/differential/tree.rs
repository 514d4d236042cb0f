//! A statement as a tree that knows how to become smaller.

use std::fmt;

/// A part of a statement.
#[derive(Clone, Debug)]
pub(super) enum Tree {
    Text(String),
    /// Its parts, one after the other.
    All(Vec<Tree>),
    /// A value of a type; any value of the same type may stand in its place.
    Value {
        of: &'static str,
        tree: Box<Tree>,
    },
    /// Something that may be left out.
    Maybe(Box<Tree>),
    /// Items between separators, of which so many must stay.
    List {
        items: Vec<Tree>,
        separator: &'static str,
        least: usize,
    },
}

pub(super) fn text(text: impl Into<String>) -> Tree {
    Tree::Text(text.into())
}

pub(super) fn value(of: &'static str, tree: Tree) -> Tree {
    Tree::Value { of, tree: Box::new(tree) }
}

pub(super) fn maybe(tree: Tree) -> Tree {
    Tree::Maybe(Box::new(tree))
}

pub(super) fn list(separator: &'static str, least: usize, items: Vec<Tree>) -> Tree {
    Tree::List { items, separator, least }
}

/// `all!["a ", tree, " b"]`: texts and trees, one after the other.
macro_rules! all {
    ($($part:expr),* $(,)?) => { $crate::differential::tree::Tree::All(vec![$($crate::differential::tree::Tree::from($part)),*]) };
}
pub(super) use all;

impl From<&str> for Tree {
    fn from(from: &str) -> Tree {
        text(from)
    }
}

impl From<String> for Tree {
    fn from(from: String) -> Tree {
        text(from)
    }
}

impl fmt::Display for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Tree::Text(text) => f.write_str(text),
            Tree::All(parts) => parts.iter().try_for_each(|part| part.fmt(f)),
            Tree::Value { tree, .. } | Tree::Maybe(tree) => tree.fmt(f),
            Tree::List { items, separator, .. } => items.iter().enumerate().try_for_each(|(i, item)| {
                f.write_str(if i > 0 { separator } else { "" })?;
                item.fmt(f)
            }),
        }
    }
}

impl Tree {
    /// Trees that are a step smaller, the smallest first.
    pub(super) fn smaller(&self) -> Vec<Tree> {
        let mut found = Vec::new();
        self.steps(&mut |tree| found.push(tree));
        found.sort_by_cached_key(|tree| tree.to_string().len());
        let own = self.to_string().len();
        found.retain(|tree| tree.to_string().len() < own);
        found
    }

    /// The text of each expression that is more than a column or a literal. Operands come before their operator.
    pub(super) fn expressions(&self) -> Vec<String> {
        match self {
            Tree::Text(_) => Vec::new(),
            Tree::Value { tree, .. } if matches!(**tree, Tree::All(_)) => {
                tree.expressions().into_iter().chain([tree.to_string()]).collect()
            }
            Tree::Value { tree, .. } | Tree::Maybe(tree) => tree.expressions(),
            Tree::All(parts) | Tree::List { items: parts, .. } => {
                parts.iter().flat_map(Tree::expressions).collect()
            }
        }
    }

    fn steps(&self, take: &mut dyn FnMut(Tree)) {
        match self {
            Tree::Text(_) => {}
            Tree::All(parts) => each(parts, &mut |parts| take(Tree::All(parts))),
            Tree::Maybe(tree) => {
                take(text(""));
                tree.steps(&mut |tree| take(maybe(tree)));
            }
            Tree::List { items, separator, least } => {
                let again = |items| list(separator, *least, items);
                if items.len() > *least {
                    for i in 0..items.len() {
                        let mut fewer = items.clone();
                        fewer.remove(i);
                        take(again(fewer));
                    }
                }
                each(items, &mut |items| take(again(items)));
            }
            Tree::Value { of, tree } => {
                take(value(of, text(format!("NULL::{of}"))));
                tree.inner_values(of, take);
                tree.steps(&mut |tree| take(value(of, tree)));
            }
        }
    }

    /// Values of a type inside of this tree.
    fn inner_values(&self, wanted: &str, take: &mut dyn FnMut(Tree)) {
        match self {
            Tree::Text(_) => {}
            Tree::Value { of, .. } if *of == wanted => take(self.clone()),
            Tree::Value { tree, .. } | Tree::Maybe(tree) => tree.inner_values(wanted, take),
            Tree::All(parts) | Tree::List { items: parts, .. } => {
                parts.iter().for_each(|part| part.inner_values(wanted, take));
            }
        }
    }
}

/// The steps of each part, with the others as they are.
fn each(parts: &[Tree], take: &mut dyn FnMut(Vec<Tree>)) {
    for (i, part) in parts.iter().enumerate() {
        part.steps(&mut |smaller| {
            let mut changed = parts.to_vec();
            changed[i] = smaller;
            take(changed);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_becomes_smaller_in_every_place() {
        let sum = value("int4", all!["(", value("int4", text("a1")), " + ", value("int4", text("b22")), ")"]);
        let tree = all!["SELECT ", list(", ", 1, vec![sum, text("5")]), maybe(text(" LIMIT 3"))];
        assert_eq!(tree.to_string(), "SELECT (a1 + b22), 5 LIMIT 3");
        let smaller: Vec<String> = tree.smaller().iter().map(Tree::to_string).collect();
        assert_eq!(smaller.first().map(String::as_str), Some("SELECT 5 LIMIT 3"));
        for one in ["SELECT a1, 5 LIMIT 3", "SELECT b22, 5 LIMIT 3", "SELECT (a1 + b22), 5"] {
            assert!(smaller.iter().any(|found| found == one), "{one} is not among {smaller:?}");
        }
    }
}
