//! What functions tell of partitions.

use meridian_catalog::objects::RelationRef;
use meridian_catalog::{IndexDesc, Reader, TableRef, key_text};
use meridian_datum::{DataType, Datum, Result};

use super::describe::array;
use super::visible::resolve_class;
use super::{CatalogFunction, Scope};

/// A table or an index among partitions.
#[derive(Clone, Copy)]
struct Node<'a> {
    table: &'a TableRef,
    index: Option<&'a IndexDesc>,
}

impl<'a> Node<'a> {
    fn of(relation: Option<RelationRef<'a>>) -> Option<Node<'a>> {
        let node = match relation? {
            RelationRef::Table(table) => Node { table, index: None },
            RelationRef::Index(table, index) => Node { table, index: Some(index) },
            _ => return None,
        };
        (node.table.partition.is_some() || node.table.partitioning.is_some()).then_some(node)
    }

    fn oid(self) -> Datum {
        Datum::Int(i64::from(self.index.map_or(self.table.id.oid(), |i| i.oid)))
    }

    fn parent(self, scope: Scope<'a>) -> Option<Node<'a>> {
        match self.index {
            None => scope.snapshot.partitioned_parent(self.table).map(|table| Node { table, index: None }),
            Some(own) => {
                let (table, index) = scope.snapshot.index_of_parent(self.table, own.id)?;
                Some(Node { table, index: Some(index) })
            }
        }
    }

    /// The node with all below it, each with its depth.
    fn tree(self, scope: Scope<'a>) -> Vec<(Node<'a>, i64)> {
        let mut all = vec![(self, 0)];
        let mut next = 0;
        while let Some(&(node, level)) = all.get(next) {
            next += 1;
            for table in scope.snapshot.partitions(node.table.id) {
                let index = node.index.map(|i| scope.snapshot.index_of_partition(node.table, i.id, table));
                match index {
                    None => all.push((Node { table, index: None }, level + 1)),
                    Some(Some(index)) => all.push((Node { table, index: Some(index) }, level + 1)),
                    Some(None) => {}
                }
            }
        }
        all
    }
}

pub(super) fn evaluate(function: CatalogFunction, args: &[Datum], scope: Scope<'_>) -> Result<Datum> {
    use CatalogFunction as F;
    let relation = resolve_class(&args[0], scope)?;
    let table = match relation {
        Some(RelationRef::Table(table)) => Some(table),
        _ => None,
    };
    match function {
        F::GetPartkeydef => {
            let text = |t: &TableRef| t.partitioning.as_ref().map(|p| key_text(scope.snapshot, p, t));
            return Ok(table.and_then(text).into());
        }
        F::GetPartitionConstraintdef => {
            let Some(table) = table else { return Ok(Datum::Null) };
            return Ok(scope.snapshot.partition_condition(table, Reader::Client)?.into());
        }
        _ => {}
    }
    let node = Node::of(relation);
    let above = |node: Node<'_>| -> Vec<Datum> {
        std::iter::successors(Some(node), |node| node.parent(scope)).map(Node::oid).collect()
    };
    let tree = || node.map(|node| node.tree(scope)).unwrap_or_default();
    let classes = |oids: Vec<Datum>| array(DataType::RegClass, oids);
    Ok(match function {
        F::PartitionRoot => node.and_then(|node| above(node).pop()).unwrap_or_default(),
        F::PartitionAncestors => classes(node.map(above).unwrap_or_default()),
        F::PartitionTree => classes(tree().into_iter().map(|(node, _)| node.oid()).collect()),
        F::PartitionParents => {
            let parent = |(node, _): (Node<'_>, i64)| node.parent(scope).map_or(Datum::Null, Node::oid);
            classes(tree().into_iter().map(parent).collect())
        }
        F::PartitionLeaves => {
            let is_leaf = |(node, _): (Node<'_>, i64)| Datum::Bool(node.table.partitioning.is_none());
            array(DataType::Bool, tree().into_iter().map(is_leaf).collect())
        }
        F::PartitionLevels => {
            array(DataType::Int4, tree().into_iter().map(|(_, level)| Datum::Int(level)).collect())
        }
        other => panic!("{other:?} is not about partitions"),
    })
}
