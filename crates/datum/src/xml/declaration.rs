//! The declaration at the start of a value: `<?xml version="1.0" encoding="UTF-8" standalone="yes"?>`.
//!
//! Its encoding has no effect, because the text is in the database's encoding already.

use xmlparser::XmlCharExt;

const BLANKS: [char; 4] = [' ', '\t', '\n', '\r'];

/// The parts of a declaration. A value without one has none of them.
#[derive(Clone, Copy, Default)]
pub(super) struct Declaration<'t> {
    pub(super) version: Option<&'t str>,
    pub(super) encoding: Option<&'t str>,
    pub(super) standalone: Option<bool>,
}

/// Reads ` name="value"` if that comes next.
fn attribute<'t>(rest: &mut &'t str, name: &str) -> Option<&'t str> {
    let text = *rest;
    let named = text.strip_prefix(BLANKS)?.trim_start_matches(BLANKS).strip_prefix(name)?;
    let quoted = named.trim_start_matches(BLANKS).strip_prefix('=')?.trim_start_matches(BLANKS);
    let quote = quoted.chars().next().filter(|c| matches!(c, '"' | '\''))?;
    let (value, after) = quoted[1..].split_once(quote)?;
    *rest = after;
    Some(value)
}

impl<'t> Declaration<'t> {
    /// The declaration of a text and the rest; `None` if it is malformed.
    pub(super) fn read(text: &'t str) -> Option<(Declaration<'t>, &'t str)> {
        // `<?xml-stylesheet` is an instruction.
        let start = text.strip_prefix("<?xml").filter(|rest| !rest.starts_with(|c: char| c.is_xml_name()));
        let Some(mut rest) = start else { return Some((Declaration::default(), text)) };
        let version = Some(attribute(&mut rest, "version")?);
        let encoding = attribute(&mut rest, "encoding");
        let standalone = match attribute(&mut rest, "standalone") {
            None => None,
            Some("yes") => Some(true),
            Some("no") => Some(false),
            Some(_) => return None,
        };
        let rest = rest.trim_start_matches(BLANKS).strip_prefix("?>")?;
        text[..text.len() - rest.len()]
            .is_ascii()
            .then_some((Declaration { version, encoding, standalone }, rest))
    }

    /// The same for the text of a value. `XMLROOT` does not check the version, so its declaration may be malformed.
    pub(super) fn of_value(text: &'t str) -> (Declaration<'t>, &'t str) {
        Declaration::read(text).unwrap_or((Declaration::default(), text))
    }

    /// Its text with all its parts.
    pub(super) fn whole(self) -> String {
        let encoding = self.encoding.map(|name| format!(" encoding=\"{name}\"")).unwrap_or_default();
        let standalone = match self.standalone {
            None => "",
            Some(true) => " standalone=\"yes\"",
            Some(false) => " standalone=\"no\"",
        };
        format!("<?xml version=\"{}\"{encoding}{standalone}?>", self.version.unwrap_or("1.0"))
    }

    /// Its text without the encoding, or nothing if it states only what goes without saying.
    pub(super) fn needed(self) -> String {
        let is_usual = self.version.is_none_or(|version| version == "1.0") && self.standalone.is_none();
        if is_usual { String::new() } else { Declaration { encoding: None, ..self }.whole() }
    }
}

/// The text of a value as a client gets it.
pub(crate) fn shown(text: &str) -> String {
    let (declaration, rest) = Declaration::of_value(text);
    let head = declaration.needed();
    let rest = if head.is_empty() { rest.strip_prefix('\n').unwrap_or(rest) } else { rest };
    head + rest
}
