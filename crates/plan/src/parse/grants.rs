//! GRANT, REVOKE, and ALTER DEFAULT PRIVILEGES, whose tail is one of them.

use meridian_catalog::GrantOptions;
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::Token;

use super::commands::Command;
use super::cursor::Cursor;
use super::roles::{Members, RoleName, RoleSyntax, role_name, role_names};
use super::subject::{self, Subject};

/// A privilege as it is written, with the columns that it is about.
#[derive(Clone, Debug)]
pub(crate) struct PrivilegeSyntax {
    /// `None` is ALL.
    pub(crate) name: Option<String>,
    pub(crate) columns: Vec<(String, u32)>,
}

/// What privileges are granted on.
#[derive(Clone, Debug)]
pub(crate) enum GrantTarget {
    /// Objects of a kind: `TABLE`, `SEQUENCE`, `DATABASE` ...
    Objects(&'static str, Vec<Subject>),
    /// `ALL TABLES IN SCHEMA`
    InSchemas(&'static str, Vec<String>),
    /// What these roles will make, in these schemas or anywhere in the database.
    ToCome { kind: &'static str, makers: Vec<RoleName>, schemas: Vec<String> },
}

/// A grantee; `None` is PUBLIC.
pub(crate) type Grantee = Option<RoleName>;

/// GRANT or REVOKE of privileges.
#[derive(Clone, Debug)]
pub(crate) struct GrantSyntax {
    pub(crate) revoke: bool,
    /// `WITH GRANT OPTION`, `GRANT OPTION FOR`
    pub(crate) options: bool,
    pub(crate) privileges: Vec<PrivilegeSyntax>,
    pub(crate) on: GrantTarget,
    pub(crate) to: Vec<Grantee>,
    pub(crate) by: Option<RoleName>,
    pub(crate) cascade: bool,
}

/// Kinds with their words, longer ones first.
const KINDS: &[(&[&str], &str)] = &[
    (&["FOREIGN", "DATA", "WRAPPER"], "FOREIGN DATA WRAPPER"),
    (&["FOREIGN", "SERVER"], "FOREIGN SERVER"),
    (&["DATABASE"], "DATABASE"),
    (&["DOMAIN"], "DOMAIN"),
    (&["FUNCTION"], "FUNCTION"),
    (&["LANGUAGE"], "LANGUAGE"),
    (&["PARAMETER"], "PARAMETER"),
    (&["PROCEDURE"], "PROCEDURE"),
    (&["ROUTINE"], "ROUTINE"),
    (&["SCHEMA"], "SCHEMA"),
    (&["SEQUENCE"], "SEQUENCE"),
    (&["TABLESPACE"], "TABLESPACE"),
    (&["TABLE"], "TABLE"),
    (&["TYPE"], "TYPE"),
];

/// Kinds in the plural, as ALL ... IN SCHEMA and default privileges have them.
const PLURALS: &[(&str, &str)] = &[
    ("TABLES", "TABLE"),
    ("SEQUENCES", "SEQUENCE"),
    ("FUNCTIONS", "FUNCTION"),
    ("PROCEDURES", "PROCEDURE"),
    ("ROUTINES", "ROUTINE"),
    ("TYPES", "TYPE"),
    ("SCHEMAS", "SCHEMA"),
];

type RoleOption = fn(&mut GrantOptions) -> &mut Option<bool>;

/// The options of a membership, by their words.
const ROLE_OPTIONS: [(&str, RoleOption); 3] =
    [("ADMIN", |o| &mut o.admin), ("INHERIT", |o| &mut o.inherits), ("SET", |o| &mut o.may_set)];

/// Reads GRANT or REVOKE behind the first word.
pub(super) fn read(revoke: bool, c: &mut Cursor<'_>) -> Result<Command> {
    for (word, option) in ROLE_OPTIONS {
        if revoke && c.words(&[word, "OPTION", "FOR"]) {
            let mut options = GrantOptions::default();
            *option(&mut options) = Some(false);
            return memberships(revoke, options, c);
        }
    }
    let options = revoke && c.words(&["GRANT", "OPTION", "FOR"]);
    let start = c.at;
    let privileges = privileges(c)?;
    if !c.word("ON") {
        if options {
            return Err(c.error());
        }
        // Words without an object are roles.
        c.at = start;
        return memberships(revoke, GrantOptions::default(), c);
    }
    if c.phrase("LARGE OBJECT") {
        let oids = c.list(super::large_objects::oid)?;
        let grant = tail(c, revoke, options, privileges, GrantTarget::Objects("LARGE OBJECT", Vec::new()))?;
        return Ok(Command::LargeObjects(oids, super::LargeObjectSyntax::Grant(Box::new(grant))));
    }
    let on = target(c)?;
    let grant = tail(c, revoke, options, privileges, on)?;
    Ok(Command::Grant(Box::new(grant)))
}

/// `ALTER DEFAULT PRIVILEGES`; these words are read.
pub(super) fn defaults(c: &mut Cursor<'_>) -> Result<Command> {
    let (mut makers, mut schemas) = (Vec::new(), Vec::new());
    loop {
        if c.words(&["FOR", "ROLE"]) || c.words(&["FOR", "USER"]) {
            makers = role_names(c)?;
        } else if c.words(&["IN", "SCHEMA"]) {
            schemas = names(c)?;
        } else {
            break;
        }
    }
    let revoke = !c.word("GRANT");
    if revoke {
        c.expect_word("REVOKE")?;
    }
    let options = revoke && c.words(&["GRANT", "OPTION", "FOR"]);
    let privileges = privileges(c)?;
    c.expect_word("ON")?;
    let kind = if c.words(&["LARGE", "OBJECTS"]) { "LARGE OBJECT" } else { plural(c)? };
    let on = GrantTarget::ToCome { kind, makers, schemas };
    Ok(Command::Grant(Box::new(tail(c, revoke, options, privileges, on)?)))
}

fn names(c: &mut Cursor<'_>) -> Result<Vec<String>> {
    let mut names = vec![c.ident()?];
    while c.token(&Token::Comma) {
        names.push(c.ident()?);
    }
    Ok(names)
}

fn plural(c: &mut Cursor<'_>) -> Result<&'static str> {
    let found = PLURALS.iter().find(|(word, _)| c.word(word));
    found.map(|(_, kind)| *kind).ok_or_else(|| c.error())
}

fn privileges(c: &mut Cursor<'_>) -> Result<Vec<PrivilegeSyntax>> {
    let mut list = Vec::new();
    loop {
        let name = if c.word("ALL") {
            let _ = c.word("PRIVILEGES");
            None
        } else {
            Some(c.ident()?)
        };
        let mut columns = Vec::new();
        if c.token(&Token::LParen) {
            loop {
                let at = c.position();
                columns.push((c.ident()?, at));
                if !c.token(&Token::Comma) {
                    break;
                }
            }
            c.expect(&Token::RParen)?;
        }
        list.push(PrivilegeSyntax { name, columns });
        if !c.token(&Token::Comma) {
            return Ok(list);
        }
    }
}

fn target(c: &mut Cursor<'_>) -> Result<GrantTarget> {
    if c.word("ALL") {
        let kind = plural(c)?;
        c.expect_word("IN")?;
        c.expect_word("SCHEMA")?;
        return Ok(GrantTarget::InSchemas(kind, names(c)?));
    }
    // A table may be called like a kind; then its name ends here.
    let is_name = |c: &Cursor<'_>| {
        let next = c.tokens.get(c.at + 1).map(|t| &t.token);
        next.is_none_or(|t| {
            matches!(t, Token::Comma | Token::Period)
                || super::cursor::is_word(t, "TO")
                || super::cursor::is_word(t, "FROM")
        })
    };
    let kind = if is_name(c) { None } else { KINDS.iter().find(|(words, _)| c.words(words)) };
    let kind = kind.map_or("TABLE", |(_, kind)| *kind);
    if !matches!(
        kind,
        "DATABASE"
            | "DOMAIN"
            | "FUNCTION"
            | "LANGUAGE"
            | "PROCEDURE"
            | "ROUTINE"
            | "SCHEMA"
            | "SEQUENCE"
            | "TABLE"
            | "TYPE"
    ) {
        return Err(SqlError::unsupported(format!("GRANT and REVOKE on {kind}")).with_position(c.start()));
    }
    let mut objects = vec![subject::named(kind, c)?];
    while c.token(&Token::Comma) {
        objects.push(subject::named(kind, c)?);
    }
    Ok(GrantTarget::Objects(kind, objects))
}

fn grantee(c: &mut Cursor<'_>) -> Result<Grantee> {
    if super::roles::public(c) {
        return Ok(None);
    }
    let _ = c.word("GROUP");
    role_name(c).map(Some)
}

/// From the grantees on.
fn tail(
    c: &mut Cursor<'_>,
    revoke: bool,
    options: bool,
    privileges: Vec<PrivilegeSyntax>,
    on: GrantTarget,
) -> Result<GrantSyntax> {
    c.expect_word(if revoke { "FROM" } else { "TO" })?;
    let mut to = vec![grantee(c)?];
    while c.token(&Token::Comma) {
        to.push(grantee(c)?);
    }
    let options = options || !revoke && c.words(&["WITH", "GRANT", "OPTION"]);
    let by = granted_by(c)?;
    let cascade = revoke && cascades(c);
    c.expect_end()?;
    Ok(GrantSyntax { revoke, options, privileges, on, to, by, cascade })
}

fn granted_by(c: &mut Cursor<'_>) -> Result<Option<RoleName>> {
    if c.words(&["GRANTED", "BY"]) { role_name(c).map(Some) } else { Ok(None) }
}

fn cascades(c: &mut Cursor<'_>) -> bool {
    let cascade = c.word("CASCADE");
    let _ = !cascade && c.word("RESTRICT");
    cascade
}

fn memberships(revoke: bool, mut options: GrantOptions, c: &mut Cursor<'_>) -> Result<Command> {
    let roles = role_names(c)?;
    c.expect_word(if revoke { "FROM" } else { "TO" })?;
    let members = role_names(c)?;
    let mut has_option = !revoke && c.word("WITH");
    while has_option {
        let at = c.position();
        let Some((_, option)) = ROLE_OPTIONS.into_iter().find(|(word, _)| c.word(word)) else {
            let message = format!("unrecognized role option \"{}\"", c.ident()?);
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(at));
        };
        *option(&mut options) = Some(c.choice(&[("OPTION", true), ("TRUE", true), ("FALSE", false)])?);
        has_option = c.token(&Token::Comma);
    }
    let by = granted_by(c)?;
    let cascade = revoke && cascades(c);
    c.expect_end()?;
    let tag = if revoke { "REVOKE ROLE" } else { "GRANT ROLE" };
    let members = Members { roles, members, revoke, options, by, cascade };
    Ok(Command::Role(Box::new(RoleSyntax::Members(members)), tag))
}
