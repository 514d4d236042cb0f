//! The databases and roles that a rule or a map names.

use regex::{Regex, RegexBuilder};

use crate::client::Client;
use crate::file::Word;

/// A quoted word that begins with a slash is a name in PostgreSQL 15, and a regular expression from 16 on. Without one
/// of these it may mean either, and the wrong reading would send clients to a later line.
const OPERATORS: [char; 13] = ['^', '$', '*', '+', '?', '|', '\\', '(', ')', '[', ']', '{', '}'];

/// PostgreSQL's boundaries, as the library spells them. It would take the first two for sets of characters.
const BOUNDARIES: [(&str, &str); 7] = [
    ("[[:<:]]", r"\b{start}"),
    ("[[:>:]]", r"\b{end}"),
    (r"\m", r"\b{start}"),
    (r"\M", r"\b{end}"),
    (r"\y", r"\b"),
    (r"\Y", r"\B"),
    (r"\Z", r"\z"),
];

/// An item of a list of databases or of roles.
pub(crate) enum Name {
    All,
    Exact(String),
    Pattern(Regex),
    /// `+role`
    MemberOf(String),
    /// The database has the user's name.
    SameUser,
    /// The database has the name of one of the user's roles.
    SameRole,
}

impl Name {
    pub(crate) fn of_database(word: &Word) -> Result<Name, String> {
        if word.is("sameuser") {
            Ok(Name::SameUser)
        } else if word.is("samerole") || word.is("samegroup") {
            Ok(Name::SameRole)
        } else {
            Name::of_either(word)
        }
    }

    pub(crate) fn of_role(word: &Word) -> Result<Name, String> {
        match word.text.strip_prefix('+').filter(|_| !word.is_quoted) {
            Some(role) => Ok(Name::MemberOf(role.to_owned())),
            None => Name::of_either(word),
        }
    }

    fn of_either(word: &Word) -> Result<Name, String> {
        match word.text.strip_prefix('/') {
            Some(rest) if !word.is_quoted || rest.contains(OPERATORS) => pattern(rest).map(Name::Pattern),
            Some(_) => Err(format!(
                "{} is a name in PostgreSQL 15 and a regular expression from 16 on; write \"/^/NAME$\" or \"/(PATTERN)\"",
                word.shown()
            )),
            None if word.is("all") => Ok(Name::All),
            None => Ok(Name::Exact(word.text.clone())),
        }
    }

    /// `true` if the item covers `name`, which is the client's database or its user.
    pub(crate) fn covers(&self, name: &str, client: &Client<'_>) -> bool {
        match self {
            Name::All => true,
            Name::Exact(exact) => exact == name,
            Name::Pattern(pattern) => pattern.is_match(name),
            Name::MemberOf(role) => client.roles.contains(role),
            Name::SameUser => client.user == name,
            Name::SameRole => client.roles.iter().any(|role| role == name),
        }
    }
}

/// Compiles a regular expression. As in PostgreSQL, a dot also matches a line break.
pub(crate) fn pattern(text: &str) -> Result<Regex, String> {
    RegexBuilder::new(&respelled(text)).dot_matches_new_line(true).build().map_err(|error| {
        let error = error.to_string();
        let last = error.lines().last().unwrap_or_default();
        format!("invalid regular expression \"{text}\": {}", last.trim_start_matches("error: "))
    })
}

/// Gives the boundaries the library's spelling, but not within an escape.
fn respelled(text: &str) -> String {
    let (mut spelled, mut rest) = (String::new(), text);
    while !rest.is_empty() {
        let width = if rest.starts_with('\\') { 2 } else { 1 };
        let kept = &rest[..rest.chars().take(width).map(char::len_utf8).sum::<usize>()];
        let (old, new) =
            BOUNDARIES.into_iter().find(|(old, _)| rest.starts_with(*old)).unwrap_or((kept, kept));
        spelled.push_str(new);
        rest = &rest[old.len()..];
    }
    spelled
}
