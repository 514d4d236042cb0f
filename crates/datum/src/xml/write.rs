//! Parts of a tree as text, in the form that PostgreSQL's library writes.

use super::Form;
use super::declaration::Declaration;
use super::tree::{Kind, Node, ROOT, Tree, XML_PREFIX};

/// The replacements of characters beyond `<`, `>` and `&`.
pub(super) type Escapes = &'static [(char, &'static str)];

/// For the text of an SQL value.
pub(super) const IN_VALUE: Escapes = &[('\r', "&#x0d;")];
pub(super) const IN_ATTRIBUTE: Escapes = &[('"', "&quot;"), ('\n', "&#10;"), ('\r', "&#13;"), ('\t', "&#9;")];
const IN_TEXT: Escapes = &[('\r', "&#13;")];

pub(super) fn escaped(text: &str, escapes: Escapes) -> String {
    meridian_budget::reserve(text.len());
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match (c, escapes.iter().find(|(own, _)| *own == c)) {
            ('<', _) => out.push_str("&lt;"),
            ('>', _) => out.push_str("&gt;"),
            ('&', _) => out.push_str("&amp;"),
            (_, Some((_, reference))) => out.push_str(reference),
            (c, None) => out.push(c),
        }
    }
    out
}

/// A node that a path has found, as a value of its own.
pub(super) fn node_text(node: Node<'_>) -> String {
    let (tree, record) = (node.tree, node.record());
    let mut writer = Writer { tree, out: String::new(), drops_blanks: false };
    match record.kind {
        Kind::Attribute | Kind::Declaration | Kind::Text => return escaped(&record.value, IN_VALUE),
        Kind::Root => writer.lines(None),
        _ => {
            // The element takes along the declarations around it that it needs.
            let mut inherited = Vec::new();
            for at in tree.records[node.index..record.end].iter().filter_map(|own| own.namespace) {
                meridian_budget::tick(inherited.len());
                if at < node.index && at != XML_PREFIX && !inherited.contains(&at) {
                    inherited.push(at);
                }
            }
            writer.node(node.index, &inherited, None);
        }
    }
    writer.out
}

/// The result of `XMLSERIALIZE(... INDENT)`. `source` is the text of the tree.
pub(super) fn indented(tree: &Tree, source: &str, form: Form) -> String {
    let mut writer = Writer { tree, out: String::new(), drops_blanks: true };
    if form == Form::Document || tree.children(ROOT).any(|at| tree.records[at].kind == Kind::Doctype) {
        let (declaration, _) = Declaration::of_value(source);
        if declaration.version.is_some() {
            writer.out = Declaration { encoding: Some("UTF-8"), ..declaration }.whole() + "\n";
        }
        writer.lines(Some(0));
        if form == Form::Document {
            writer.out.pop();
        }
        return writer.out;
    }
    for (i, at) in writer.children(ROOT).into_iter().enumerate() {
        if i > 0 && tree.records[at].kind != Kind::Text {
            writer.out.push('\n');
        }
        writer.node(at, &[], Some(0));
    }
    writer.out
}

struct Writer<'t> {
    tree: &'t Tree,
    out: String,
    /// Blanks between elements are left out.
    drops_blanks: bool,
}

impl Writer<'_> {
    /// Writes each child of the root with an end of line.
    fn lines(&mut self, level: Option<usize>) {
        for at in self.children(ROOT) {
            self.node(at, &[], level);
            self.out.push('\n');
        }
    }

    /// The children that are written. Blanks stay where they are all the content, behind text, and under
    /// `xml:space="preserve"`.
    fn children(&self, parent: usize) -> Vec<usize> {
        let records = &self.tree.records;
        let mut children: Vec<usize> = self.tree.children(parent).collect();
        if !self.drops_blanks || children.len() <= 1 {
            return children;
        }
        let space = std::iter::successors(Some(parent), |at| (*at != ROOT).then(|| records[*at].parent))
            .flat_map(|at| self.tree.of_tag(at, Kind::Attribute))
            .find(|at| records[*at].name == "xml:space")
            .map(|at| records[at].value.as_str());
        let (first, mut keeps_blanks) = (children[0], space == Some("preserve"));
        children.retain(|at| {
            if records[*at].kind != Kind::Text {
                return true;
            }
            let is_blank = records[*at].value.trim_ascii().is_empty();
            keeps_blanks |= !is_blank && (*at == first || space != Some("default"));
            keeps_blanks || !is_blank
        });
        children
    }

    /// Writes a record. `level` is its indentation, unless it stands in running text.
    fn node(&mut self, index: usize, inherited: &[usize], level: Option<usize>) {
        let tree = self.tree;
        let (name, value) = (tree.records[index].name.as_str(), tree.records[index].value.as_str());
        meridian_budget::reserve(name.len() + value.len());
        match tree.records[index].kind {
            Kind::Element => self.element(index, inherited, level),
            Kind::Declaration => {
                let colon = if name.is_empty() { "" } else { ":" };
                self.out.extend([" xmlns", colon, name, "=\"", &escaped(value, IN_ATTRIBUTE), "\""]);
            }
            Kind::Attribute => self.out.extend([" ", name, "=\"", &escaped(value, IN_ATTRIBUTE), "\""]),
            Kind::Text => self.out.push_str(&escaped(value, IN_TEXT)),
            Kind::Cdata => self.out.extend(["<![CDATA[", value, "]]>"]),
            Kind::Comment => self.out.extend(["<!--", value, "-->"]),
            Kind::Instruction => {
                self.out.extend(["<?", name, if value.is_empty() { "" } else { " " }, value, "?>"])
            }
            Kind::Doctype | Kind::Root => self.out.push_str(value),
        }
    }

    fn element(&mut self, index: usize, inherited: &[usize], level: Option<usize>) {
        let tree = self.tree;
        let name = tree.records[index].name.as_str();
        self.out.extend(["<", name]);
        let declarations = tree.of_tag(index, Kind::Declaration).chain(inherited.iter().copied());
        for at in declarations.chain(tree.of_tag(index, Kind::Attribute)) {
            self.node(at, &[], None);
        }
        let children = self.children(index);
        if children.is_empty() {
            return self.out.push_str("/>");
        }
        self.out.push('>');
        let level = level.filter(|_| !children.iter().any(|at| tree.records[*at].kind.is_text()));
        let inner = level.map(|level| level + 1);
        for at in children {
            self.new_line(inner);
            self.node(at, &[], inner);
        }
        self.new_line(level);
        self.out.extend(["</", name, ">"]);
    }

    fn new_line(&mut self, level: Option<usize>) {
        const LEVELS_MAX: usize = 30;
        if let Some(level) = level {
            self.out.push('\n');
            self.out.extend(std::iter::repeat_n("  ", level.min(LEVELS_MAX)));
        }
    }
}
