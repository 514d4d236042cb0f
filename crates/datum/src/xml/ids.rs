//! The attributes that a DTD declares as IDs. `xmlparser` checks no list of attributes, and gives no token for one.

use std::collections::HashMap;

use meridian_budget::{reserve, tick};

use super::tree::{Kind, ROOT, Tree};

/// `true` for each ID, by the names of its element and its attribute. The first declaration of an attribute counts.
pub(super) fn declared(tree: &Tree) -> HashMap<(&str, &str), bool> {
    let mut declared = HashMap::new();
    let dtd = tree.children(ROOT).map(|at| &tree.records[at]).find(|record| record.kind == Kind::Doctype);
    let mut rest = dtd.map_or("", |dtd| dtd.value.as_str());
    let mut words = std::iter::from_fn(|| next_word(&mut rest));
    while words.any(|word| word == "<!ATTLIST") {
        let Some(element) = words.next() else { break };
        let mut list = words.by_ref().take_while(|word| *word != ">");
        while let (Some(name), Some(kind)) = (list.next(), list.next()) {
            reserve(size_of::<((&str, &str), bool)>());
            declared.entry((element, name)).or_insert(kind == "ID");
            // The default ends the definition of an attribute.
            list.find(|word| matches!(*word, "#REQUIRED" | "#IMPLIED") || word.starts_with(['"', '\'']));
        }
    }
    declared
}

/// Takes a name or a `>` from the text, or else a whole comment, instruction, literal or list in parentheses.
fn next_word<'t>(rest: &mut &'t str) -> Option<&'t str> {
    const ENCLOSED: [(&str, &str); 6] =
        [("<!--", "-->"), ("<?", "?>"), ("\"", "\""), ("'", "'"), ("(", ")"), (">", "")];
    let text = rest.trim_start();
    let length = match ENCLOSED.into_iter().find(|(open, _)| text.starts_with(*open)) {
        Some((open, close)) => open.len() + text[open.len()..].find(close)? + close.len(),
        None => {
            text.char_indices().skip(1).find(|(_, c)| c.is_ascii_whitespace() || "<>\"'(".contains(*c))?.0
        }
    };
    tick(8 + length);
    *rest = &text[length..];
    Some(&text[..length])
}
