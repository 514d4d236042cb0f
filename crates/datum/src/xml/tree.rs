//! The tree of a value, and its view as the data model of XPath.

use std::cmp::Ordering;

use xpath_eval::{ExpandedName, NodeKind};

/// The namespace that the prefix `xml` has without a declaration.
pub(super) const XML_NAMESPACE: &str = "http://www.w3.org/XML/1998/namespace";

/// The index of the root, and that of the declaration of the prefix `xml`.
pub(super) const ROOT: usize = 0;
pub(super) const XML_PREFIX: usize = 1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Root,
    Element,
    /// `xmlns:name="value"`. The name is empty for the default namespace.
    Declaration,
    Attribute,
    Text,
    Cdata,
    Comment,
    Instruction,
    /// The value is the DTD as it was written.
    Doctype,
}

pub(super) struct Record {
    pub(super) kind: Kind,
    pub(super) parent: usize,
    /// The index behind its last descendant.
    pub(super) end: usize,
    /// The name with its prefix.
    pub(super) name: String,
    /// The text, with references replaced.
    pub(super) value: String,
    /// The declaration that gives an element or an attribute its namespace.
    pub(super) namespace: Option<usize>,
}

/// Invariant: the records are in document order, and an element's declarations and attributes come before its children.
pub(super) struct Tree {
    pub(super) records: Vec<Record>,
    /// A name has a prefix without a declaration. Only XPath refuses that.
    pub(super) has_unknown_prefix: bool,
}

impl Tree {
    pub(super) fn root(&self) -> Node<'_> {
        Node { tree: self, index: ROOT, declaration: None }
    }

    /// The indexes of the records directly below one.
    pub(super) fn below(&self, index: usize) -> impl Iterator<Item = usize> + '_ {
        let end = self.records[index].end;
        let within = move |at: &usize| *at < end;
        std::iter::successors(Some(index + 1).filter(within), move |at| {
            meridian_budget::tick(8);
            Some(self.records[*at].end).filter(within)
        })
    }

    /// The indexes of an element's declarations or attributes.
    pub(super) fn of_tag(&self, index: usize, kind: Kind) -> impl Iterator<Item = usize> + '_ {
        let in_tag = self.below(index).take_while(|at| self.records[*at].kind.is_in_tag());
        in_tag.filter(move |at| self.records[*at].kind == kind)
    }

    pub(super) fn children(&self, index: usize) -> impl Iterator<Item = usize> + '_ {
        self.below(index).filter(|at| !self.records[*at].kind.is_in_tag())
    }
}

impl Kind {
    fn is_in_tag(self) -> bool {
        matches!(self, Kind::Declaration | Kind::Attribute)
    }

    pub(super) fn is_text(self) -> bool {
        matches!(self, Kind::Text | Kind::Cdata)
    }
}

/// A node of XPath. A namespace node is an element together with a declaration that is in its scope.
#[derive(Clone, Copy)]
pub(super) struct Node<'t> {
    pub(super) tree: &'t Tree,
    pub(super) index: usize,
    declaration: Option<usize>,
}

impl<'t> Node<'t> {
    pub(super) fn record(self) -> &'t Record {
        &self.tree.records[self.declaration.unwrap_or(self.index)]
    }

    fn at(self, index: usize) -> Node<'t> {
        Node { tree: self.tree, index, declaration: None }
    }

    /// Its name with the prefix that the document gives it. Empty for a node without a name.
    pub(super) fn written_name(self) -> String {
        meridian_budget::reserve(self.record().name.len());
        self.record().name.clone()
    }

    /// Its namespace and its local name.
    pub(super) fn name(self) -> Option<(Option<&'t str>, &'t str)> {
        let record = self.record();
        meridian_budget::tick(record.name.len());
        match record.kind {
            Kind::Element | Kind::Attribute => {
                let local = record.name.split_once(':').map_or(record.name.as_str(), |(_, local)| local);
                Some((record.namespace.map(|at| self.tree.records[at].value.as_str()), local))
            }
            Kind::Declaration | Kind::Instruction => Some((None, record.name.as_str())),
            _ => None,
        }
    }
}

impl PartialEq for Node<'_> {
    fn eq(&self, other: &Self) -> bool {
        (self.index, self.declaration) == (other.index, other.declaration)
    }
}

impl Eq for Node<'_> {}

impl<'t> xpath_eval::Node<'t> for Node<'t> {
    fn kind(self) -> NodeKind {
        match self.record().kind {
            Kind::Root | Kind::Doctype => NodeKind::Root,
            Kind::Element => NodeKind::Element,
            Kind::Declaration => NodeKind::Namespace,
            Kind::Attribute => NodeKind::Attribute,
            Kind::Text | Kind::Cdata => NodeKind::Text,
            Kind::Comment => NodeKind::Comment,
            Kind::Instruction => NodeKind::ProcessingInstruction,
        }
    }

    fn parent(self) -> Option<Self> {
        meridian_budget::tick(8);
        match self.declaration {
            Some(_) => Some(self.at(self.index)),
            None => (self.index != ROOT).then(|| self.at(self.record().parent)),
        }
    }

    fn children(self) -> impl Iterator<Item = Self> + 't {
        let is_child =
            move |at: &usize| self.declaration.is_none() && self.tree.records[*at].kind != Kind::Doctype;
        self.tree.children(self.index).filter(is_child).map(move |at| self.at(at))
    }

    fn attributes(self) -> impl Iterator<Item = Self> + 't {
        let attributes =
            self.tree.of_tag(self.index, Kind::Attribute).filter(move |_| self.declaration.is_none());
        attributes.map(move |at| self.at(at))
    }

    fn namespaces(self) -> impl Iterator<Item = Self> + 't {
        let (tree, mut found) = (self.tree, Vec::<usize>::new());
        if self.record().kind == Kind::Element {
            let ancestors =
                std::iter::successors(Some(self.index), |at| (*at != ROOT).then(|| tree.records[*at].parent));
            for at in ancestors.flat_map(|at| tree.of_tag(at, Kind::Declaration)) {
                meridian_budget::tick(found.len());
                if found.iter().all(|inner| tree.records[*inner].name != tree.records[at].name) {
                    found.push(at);
                }
            }
        }
        // `xmlns=""` hides the default namespace.
        found.retain(|at| !tree.records[*at].value.is_empty());
        found.sort_unstable();
        found.into_iter().map(move |at| Node { declaration: Some(at), ..self })
    }

    fn expanded_name(self) -> Option<ExpandedName> {
        let (namespace, local) = self.name()?;
        Some(ExpandedName { namespace_uri: namespace.map(str::to_owned), local_name: local.to_owned() })
    }

    fn has_expanded_name(self, namespace_uri: Option<&str>, local_name: &str) -> bool {
        self.name().is_some_and(|(namespace, local)| namespace == namespace_uri && local == local_name)
    }

    fn string_value(self) -> String {
        let record = self.record();
        meridian_budget::tick(32);
        if !matches!(record.kind, Kind::Root | Kind::Element) {
            meridian_budget::reserve(record.value.len());
            return record.value.clone();
        }
        let below = &self.tree.records[self.index..record.end];
        let texts = below.iter().filter(|own| own.kind.is_text()).map(|own| own.value.as_str());
        meridian_budget::reserve(below.len() + texts.clone().map(str::len).sum::<usize>());
        texts.collect()
    }

    fn document_order(self, other: Self) -> Ordering {
        meridian_budget::tick(8);
        (self.index, self.declaration).cmp(&(other.index, other.declaration))
    }

    fn is_id_attribute(self) -> bool {
        self.record().name == "xml:id"
    }
}
