//! Reads a text into a tree. `xmlparser` checks the tokens; tags, references and namespaces are checked here.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use xmlparser::{ElementEnd, EntityDefinition, Token, Tokenizer, XmlCharExt};

use super::Form;
use super::declaration::Declaration;
use super::tree::{Kind, ROOT, Record, Tree, XML_NAMESPACE, XML_PREFIX};
use crate::error::{Result, SqlError};
use crate::state::SqlState;

/// The longest text that is read.
const BYTES_MAX: usize = 256 << 20;

/// How deeply elements may stand in one another: a tree is written by recursion.
const DEPTH_MAX: usize = 1000;

/// How deeply entities may refer to one another.
const ENTITY_DEPTH_MAX: usize = 20;

/// The bytes that references to entities may add, beyond five times the length of the text.
const EXPANSION_BYTES: usize = 1 << 20;

/// The least that a reference counts for, so that empty entities are bounded, too.
const REFERENCE_BYTES: usize = 20;

/// The tree of a text.
///
/// # Errors
/// 2200M or 2200N if it is not well-formed, and 54000 or 54001 beyond a limit.
pub(super) fn read(text: &str, form: Form) -> Result<Tree> {
    if text.len() > BYTES_MAX {
        let message = format!("XML of {} bytes exceeds the limit of {BYTES_MAX} bytes", text.len());
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    // A file may have a byte order mark before its declaration.
    let text = text.strip_prefix('\u{feff}').filter(|_| form == Form::Document).unwrap_or(text);
    let mut reader = Reader::new(form, text.len());
    let Some((_, body)) = Declaration::read(text) else {
        let error = reader.malformed("The declaration is malformed.");
        return Err(SqlError::new(error.state, format!("{}: invalid XML declaration", error.message)));
    };
    if form == Form::Content && !has_doctype(body) {
        reader.tokens(body, Tokenizer::from_fragment(body, 0..body.len()), 0)?;
    } else {
        reader.tokens(body, Tokenizer::from(body), 0)?;
        if !reader.tree.records.iter().any(|record| record.kind == Kind::Element) {
            return Err(reader.malformed("The document has no element."));
        }
    }
    reader.tree.records[ROOT].end = reader.tree.records.len();
    Ok(reader.tree)
}

/// `true` if only blanks, comments and instructions come before a DTD. Such content is a document.
fn has_doctype(body: &str) -> bool {
    let is_prolog =
        |token: &Token<'_>| matches!(token, Token::Comment { .. } | Token::ProcessingInstruction { .. });
    let first = Tokenizer::from(body).map_while(|token| token.ok()).find(|token| !is_prolog(token));
    matches!(first, Some(Token::DtdStart { .. } | Token::EmptyDtd { .. }))
}

fn qualified(prefix: &str, local: &str) -> String {
    if prefix.is_empty() { local.to_owned() } else { format!("{prefix}:{local}") }
}

/// The character that a reference such as `#65` or `lt` stands for.
fn character(reference: &str) -> Option<char> {
    let (digits, radix) = match reference {
        "lt" => return Some('<'),
        "gt" => return Some('>'),
        "amp" => return Some('&'),
        "quot" => return Some('"'),
        "apos" => return Some('\''),
        _ => reference
            .strip_prefix("#x")
            .map(|digits| (digits, 16))
            .or_else(|| Some((reference.strip_prefix('#')?, 10)))?,
    };
    let code = u32::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?;
    char::from_u32(code).filter(|c| c.is_xml_char())
}

fn with_line_feeds(text: &str) -> String {
    if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text.to_owned() }
}

struct Reader {
    form: Form,
    tree: Tree,
    /// The root and the open elements.
    open: Vec<usize>,
    /// The declarations in scope by their prefix, the innermost last.
    scopes: HashMap<String, Vec<usize>>,
    /// The text of each entity of the DTD. That of an external one is empty.
    entities: HashMap<String, Rc<str>>,
    /// The DTD has a part that is not read, which may declare any entity.
    has_external_dtd: bool,
    /// The bytes that references may still add.
    allowance: usize,
}

impl Reader {
    fn new(form: Form, length: usize) -> Reader {
        let mut reader = Reader {
            form,
            tree: Tree { records: Vec::new(), has_unknown_prefix: false },
            open: vec![ROOT],
            scopes: HashMap::from([("xml".to_owned(), vec![XML_PREFIX])]),
            entities: HashMap::new(),
            has_external_dtd: false,
            allowance: EXPANSION_BYTES + 5 * length,
        };
        reader.add(Kind::Root, String::new(), String::new());
        reader.add(Kind::Declaration, "xml".to_owned(), XML_NAMESPACE.to_owned());
        reader
    }

    fn malformed(&self, detail: impl Into<String>) -> SqlError {
        let error = match self.form {
            Form::Document => SqlError::new(SqlState::INVALID_XML_DOCUMENT, "invalid XML document"),
            Form::Content => SqlError::new(SqlState::INVALID_XML_CONTENT, "invalid XML content"),
        };
        error.with_detail(detail.into())
    }

    fn innermost(&self) -> usize {
        self.open.last().copied().unwrap_or(ROOT)
    }

    /// Adds a record to the innermost open element, and returns its index.
    fn add(&mut self, kind: Kind, name: String, value: String) -> usize {
        meridian_budget::reserve(size_of::<Record>() + value.len());
        let (index, parent) = (self.tree.records.len(), self.innermost());
        self.tree.records.push(Record { kind, parent, end: index + 1, name, value, namespace: None });
        index
    }

    fn add_text(&mut self, text: &str) {
        let parent = self.innermost();
        match self.tree.records.last_mut() {
            _ if text.is_empty() => {}
            Some(last) if last.kind == Kind::Text && last.parent == parent => last.value.push_str(text),
            _ => _ = self.add(Kind::Text, String::new(), text.to_owned()),
        }
    }

    /// Reads the tokens of `source`, which is the value or the text of an entity that is `level` references deep.
    fn tokens(&mut self, source: &str, tokens: Tokenizer<'_>, level: usize) -> Result<()> {
        let (depth, mut dtd) = (self.open.len(), None);
        for token in tokens {
            meridian_budget::tick(32);
            match token.map_err(|error| self.malformed(format!("{error}.")))? {
                Token::Declaration { .. } => {
                    return Err(self.malformed("A declaration stands only at the start."));
                }
                Token::ProcessingInstruction { target, .. } if target.eq_ignore_ascii_case("xml") => {
                    return Err(self.malformed("A declaration stands only at the start."));
                }
                Token::ProcessingInstruction { .. } | Token::Comment { .. } if dtd.is_some() => {}
                Token::ProcessingInstruction { target, content, .. } => {
                    let content = content.map(|content| with_line_feeds(&content)).unwrap_or_default();
                    self.add(Kind::Instruction, target.as_str().to_owned(), content);
                }
                Token::Comment { text, .. } => {
                    _ = self.add(Kind::Comment, String::new(), with_line_feeds(&text))
                }
                Token::DtdStart { external_id, span, .. } => {
                    self.has_external_dtd = external_id.is_some();
                    dtd = Some(span.start());
                }
                Token::EmptyDtd { external_id, span, .. } => {
                    self.has_external_dtd = external_id.is_some();
                    self.add(Kind::Doctype, String::new(), span.as_str().to_owned());
                }
                Token::DtdEnd { span } => {
                    let written = &source[dtd.take().unwrap_or_default()..span.end()];
                    self.add(Kind::Doctype, String::new(), written.to_owned());
                }
                Token::EntityDeclaration { name, definition, span } => self.declare(&name, definition, &span),
                Token::ElementStart { prefix, local, .. } => self.open(qualified(&prefix, &local))?,
                Token::Attribute { prefix, local, value, .. } => {
                    let mut text = String::new();
                    self.attribute_text(&with_line_feeds(&value), level, &mut text)?;
                    match (prefix.as_str(), local.as_str()) {
                        ("xmlns", name) => self.add(Kind::Declaration, name.to_owned(), text),
                        ("", "xmlns") => self.add(Kind::Declaration, String::new(), text),
                        (prefix, local) => self.add(Kind::Attribute, qualified(prefix, local), text),
                    };
                }
                Token::ElementEnd { end: ElementEnd::Open, .. } => self.end_tag()?,
                Token::ElementEnd { end: ElementEnd::Empty, .. } => {
                    self.end_tag()?;
                    self.close();
                }
                Token::ElementEnd { end: ElementEnd::Close(prefix, local), .. } => {
                    let name = qualified(&prefix, &local);
                    if self.open.len() == depth || self.tree.records[self.innermost()].name != name {
                        return Err(
                            self.malformed(format!("The tag </{name}> closes no element of that name."))
                        );
                    }
                    self.close();
                }
                Token::Text { text } => self.content(&with_line_feeds(&text), level)?,
                Token::Cdata { text, .. } => _ = self.add(Kind::Cdata, String::new(), with_line_feeds(&text)),
            }
        }
        if self.open.len() > depth {
            return Err(self.malformed(format!(
                "The element <{}> is not closed.",
                self.tree.records[self.innermost()].name
            )));
        }
        Ok(())
    }

    fn open(&mut self, name: String) -> Result<()> {
        if self.open.len() > DEPTH_MAX {
            return Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "XML is nested too deeply")
                .with_detail(format!("Elements may stand {DEPTH_MAX} deep in one another.")));
        }
        let element = self.add(Kind::Element, name, String::new());
        self.open.push(element);
        Ok(())
    }

    /// Checks the attributes of a start tag, and finds the namespaces of its names.
    fn end_tag(&mut self) -> Result<()> {
        let (element, end) = (self.innermost(), self.tree.records.len());
        let mut names = HashSet::new();
        for (at, record) in self.tree.records.iter().enumerate().skip(element + 1) {
            if !names.insert((record.kind == Kind::Declaration, record.name.as_str())) {
                return Err(self.malformed(format!("The attribute \"{}\" comes twice.", record.name)));
            }
            if record.kind == Kind::Declaration {
                self.scopes.entry(record.name.clone()).or_default().push(at);
            }
        }
        for at in element..end {
            let record = &self.tree.records[at];
            let prefix = match (record.kind, record.name.split_once(':')) {
                (Kind::Element | Kind::Attribute, Some((prefix, _))) => prefix,
                (Kind::Element, None) => "",
                _ => continue,
            };
            let declaration = self.scopes.get(prefix).and_then(|scope| scope.last()).copied();
            let namespace = declaration.filter(|at| !self.tree.records[*at].value.is_empty());
            self.tree.has_unknown_prefix |= namespace.is_none() && !prefix.is_empty();
            self.tree.records[at].namespace = namespace;
        }
        Ok(())
    }

    fn close(&mut self) {
        let element = self.open.pop().expect("an element is open");
        self.tree.records[element].end = self.tree.records.len();
        for at in self.tree.of_tag(element, Kind::Declaration) {
            self.scopes.get_mut(&self.tree.records[at].name).and_then(Vec::pop);
        }
    }

    /// Notes an entity of the DTD. The first of a name counts, and references to characters are replaced at once.
    fn declare(&mut self, name: &str, definition: EntityDefinition<'_>, written: &str) {
        if written["<!ENTITY".len()..].trim_start().starts_with('%') {
            return;
        }
        let mut text = String::new();
        if let EntityDefinition::EntityValue(value) = definition {
            let mut parts = value.as_str().split('&');
            text.extend(parts.next());
            for part in parts {
                let numbered = part.split_once(';').filter(|_| part.starts_with('#'));
                match numbered.and_then(|(reference, rest)| Some((character(reference)?, rest))) {
                    Some((c, rest)) => text.extend([c].into_iter().chain(rest.chars())),
                    None => text.extend(["&", part]),
                }
            }
        }
        self.entities.entry(name.to_owned()).or_insert_with(|| text.into());
    }

    /// The text of an entity that a reference `level` references deep names.
    fn entity(&mut self, name: &str, level: usize) -> Result<Rc<str>> {
        let may_be_external = self.has_external_dtd && name.chars().all(|c| c.is_xml_name());
        let Some(text) = self.entities.get(name).cloned().or_else(|| may_be_external.then(|| "".into()))
        else {
            return Err(self.malformed(format!("The reference &{name}; is not defined.")));
        };
        // A chain of references that is longer than the list of entities names one of them twice.
        if level >= self.entities.len() && self.entities.contains_key(name) {
            return Err(self.malformed(format!("The entity &{name}; refers to itself.")));
        }
        let exceeded = |detail: String| {
            SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "XML entities expand too far").with_detail(detail)
        };
        if level == ENTITY_DEPTH_MAX {
            return Err(exceeded(format!("Entities may refer to one another {ENTITY_DEPTH_MAX} deep.")));
        }
        self.allowance = self.allowance.checked_sub(text.len() + REFERENCE_BYTES).ok_or_else(|| {
            exceeded(format!(
                "Entities may add {EXPANSION_BYTES} bytes, and five times the length of the value."
            ))
        })?;
        Ok(text)
    }

    /// The name of the reference that begins a text behind its `&`, and the rest.
    fn reference<'t>(&self, text: &'t str) -> Result<(&'t str, &'t str)> {
        text.split_once(';').ok_or_else(|| self.malformed("An & begins no reference."))
    }

    /// Adds the text between tags. An entity in it may have elements.
    fn content(&mut self, text: &str, level: usize) -> Result<()> {
        let mut parts = text.split('&');
        self.add_text(parts.next().unwrap_or_default());
        for part in parts {
            meridian_budget::tick(16);
            let (name, rest) = self.reference(part)?;
            match character(name) {
                Some(c) => self.add_text(c.encode_utf8(&mut [0; 4])),
                None => {
                    let entity = self.entity(name, level)?;
                    self.tokens(&entity, Tokenizer::from_fragment(&entity, 0..entity.len()), level + 1)?;
                }
            }
            self.add_text(rest);
        }
        Ok(())
    }

    /// Appends the value of an attribute, in which tabs and ends of lines are blanks.
    fn attribute_text(&mut self, text: &str, level: usize, out: &mut String) -> Result<()> {
        if text.contains('<') {
            return Err(self.malformed("The value of an attribute contains <."));
        }
        for (i, part) in text.split('&').enumerate() {
            meridian_budget::tick(16);
            let (name, rest) = if i == 0 { ("", part) } else { self.reference(part)? };
            match character(name) {
                Some(c) => out.push(c),
                None if i == 0 => {}
                None => {
                    let entity = self.entity(name, level)?;
                    self.attribute_text(&entity, level + 1, out)?;
                }
            }
            out.push_str(&rest.replace(['\t', '\n'], " "));
        }
        Ok(())
    }
}
