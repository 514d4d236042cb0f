//! Statements about roles: CREATE, ALTER, DROP of ROLE, USER and GROUP, and memberships.

use meridian_catalog::GrantOptions;
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::Token;

use super::commands::{Command, reset_name, setting};
use super::cursor::Cursor;
use crate::role::RoleOptions;
use crate::session::Password;

/// A role as statements name it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RoleName {
    Named(String, u32),
    /// `CURRENT_USER`, `CURRENT_ROLE`
    Current,
    /// `SESSION_USER`
    Session,
}

/// A statement about roles.
#[derive(Clone, Debug)]
pub(crate) enum RoleSyntax {
    Create {
        name: RoleName,
        options: RoleOptions,
        /// `IN ROLE`
        of: Vec<RoleName>,
        /// `ROLE`
        members: Vec<RoleName>,
        /// `ADMIN`
        admins: Vec<RoleName>,
    },
    Alter {
        role: RoleName,
        options: RoleOptions,
    },
    Rename {
        role: RoleName,
        to: RoleName,
    },
    /// `ALTER ROLE ... SET`: the setting, and its value unless it is reset. Without a setting, all are reset.
    Set {
        role: RoleName,
        database: Option<String>,
        setting: Option<String>,
        value: Option<String>,
    },
    Drop {
        roles: Vec<RoleName>,
        if_exists: bool,
    },
    Members(Members),
}

/// `GRANT role TO role`, `REVOKE role FROM role`.
#[derive(Clone, Debug)]
pub(crate) struct Members {
    pub(crate) roles: Vec<RoleName>,
    pub(crate) members: Vec<RoleName>,
    pub(crate) revoke: bool,
    /// `WITH ...`. `REVOKE ... OPTION FOR` sets its option to false.
    pub(crate) options: GrantOptions,
    pub(crate) by: Option<RoleName>,
    pub(crate) cascade: bool,
}

/// Reads the rest of the statement behind `CREATE`, `ALTER` or `DROP`; `None` when it is not about roles.
pub(super) fn read(verb: &str, c: &mut Cursor<'_>) -> Result<Option<Command>> {
    let is_user = c.word("USER");
    if is_user && c.word("MAPPING") {
        c.at -= 2;
        return Ok(None);
    }
    let is_group = !is_user && c.word("GROUP");
    if !is_user && !is_group && !c.word("ROLE") {
        return Ok(None);
    }
    let (syntax, tag) = match verb {
        "DROP" => {
            let if_exists = c.words(&["IF", "EXISTS"]);
            (RoleSyntax::Drop { roles: role_names(c)?, if_exists }, "DROP ROLE")
        }
        "ALTER" if is_group => (group(c)?, "ALTER ROLE"),
        "ALTER" => (alter(c)?, "ALTER ROLE"),
        _ => (create(c, is_user)?, "CREATE ROLE"),
    };
    c.expect_end()?;
    Ok(Some(Command::Role(Box::new(syntax), tag)))
}

pub(super) fn role_name(c: &mut Cursor<'_>) -> Result<RoleName> {
    let position = c.position();
    if c.word("CURRENT_USER") || c.word("CURRENT_ROLE") {
        return Ok(RoleName::Current);
    }
    if c.word("SESSION_USER") {
        return Ok(RoleName::Session);
    }
    let is_quoted = matches!(c.peek(), Some(Token::Word(w)) if w.quote_style.is_some());
    let name = c.ident()?;
    if !is_quoted && name == "none" {
        let message = "role name \"none\" is reserved";
        return Err(SqlError::new(SqlState::RESERVED_NAME, message).with_position(position));
    }
    Ok(RoleName::Named(name, position))
}

/// Reads PUBLIC if it follows. No role can have that name, so it may stand in quotes.
pub(super) fn public(c: &mut Cursor<'_>) -> bool {
    let follows = matches!(c.peek(), Some(Token::Word(word)) if super::cursor::folded(word) == "public");
    c.at += usize::from(follows);
    follows
}

pub(super) fn role_names(c: &mut Cursor<'_>) -> Result<Vec<RoleName>> {
    let mut names = vec![role_name(c)?];
    while c.token(&Token::Comma) {
        names.push(role_name(c)?);
    }
    Ok(names)
}

/// `ALTER GROUP role ADD USER members`
fn group(c: &mut Cursor<'_>) -> Result<RoleSyntax> {
    let role = role_name(c)?;
    if c.words(&["RENAME", "TO"]) {
        return Ok(RoleSyntax::Rename { role, to: role_name(c)? });
    }
    let revoke = !c.word("ADD");
    if revoke {
        c.expect_word("DROP")?;
    }
    c.expect_word("USER")?;
    let members = role_names(c)?;
    Ok(RoleSyntax::Members(Members {
        roles: vec![role],
        members,
        revoke,
        options: GrantOptions::default(),
        by: None,
        cascade: false,
    }))
}

fn alter(c: &mut Cursor<'_>) -> Result<RoleSyntax> {
    if c.word("ALL") {
        return Err(SqlError::unsupported("ALTER ROLE ALL").with_position(c.start()));
    }
    let role = role_name(c)?;
    if c.words(&["RENAME", "TO"]) {
        return Ok(RoleSyntax::Rename { role, to: role_name(c)? });
    }
    let database = if c.words(&["IN", "DATABASE"]) { Some(c.ident()?) } else { None };
    if c.word("SET") {
        let (name, value) = setting(c)?;
        return Ok(RoleSyntax::Set { role, database, setting: Some(name), value });
    }
    if c.word("RESET") {
        let setting = reset_name(c)?;
        return Ok(RoleSyntax::Set { role, database, setting, value: None });
    }
    if database.is_some() {
        return Err(c.error());
    }
    let mut options = RoleOptions::default();
    let _ = c.word("WITH");
    while !c.at_end() {
        option(c, &mut options)?;
    }
    Ok(RoleSyntax::Alter { role, options })
}

fn create(c: &mut Cursor<'_>, is_user: bool) -> Result<RoleSyntax> {
    let name = role_name(c)?;
    let mut options = RoleOptions::default();
    let (mut of, mut members, mut admins) = (Vec::new(), Vec::new(), Vec::new());
    let _ = c.word("WITH");
    while !c.at_end() {
        if c.words(&["IN", "ROLE"]) || c.words(&["IN", "GROUP"]) {
            of.extend(role_names(c)?);
        } else if c.word("ROLE") || c.word("USER") {
            members.extend(role_names(c)?);
        } else if c.word("ADMIN") {
            admins.extend(role_names(c)?);
        } else if c.word("SYSID") {
            // Noise from before roles, as in PostgreSQL.
            number(c)?;
        } else {
            option(c, &mut options)?;
        }
    }
    options.login = options.login.or(is_user.then_some(true));
    Ok(RoleSyntax::Create { name, options, of, members, admins })
}

fn set<T>(option: &mut Option<T>, value: T, position: u32) -> Result<()> {
    if option.replace(value).is_some() {
        let message = "conflicting or redundant options";
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(position));
    }
    Ok(())
}

/// An option that CREATE and ALTER have in common.
fn option(c: &mut Cursor<'_>, o: &mut RoleOptions) -> Result<()> {
    let at = c.position();
    if c.word("ENCRYPTED") || c.word("PASSWORD") {
        if matches!(c.tokens.get(c.at - 1), Some(t) if super::cursor::is_word(&t.token, "ENCRYPTED")) {
            c.expect_word("PASSWORD")?;
        }
        return set(&mut o.password, password(c)?, at);
    }
    if c.words(&["CONNECTION", "LIMIT"]) {
        return set(&mut o.connection_limit, number(c)?, at);
    }
    if c.words(&["VALID", "UNTIL"]) {
        let Some(Token::SingleQuotedString(text)) = c.peek() else { return Err(c.error()) };
        c.at += 1;
        return set(&mut o.valid_until, text.clone(), at);
    }
    let Some(Token::Word(word)) = c.peek() else { return Err(c.error()) };
    let word = word.value.to_ascii_uppercase();
    let (name, value) = match word.strip_prefix("NO") {
        Some(name) => (name, false),
        None => (word.as_str(), true),
    };
    let flag = match name {
        "SUPERUSER" => &mut o.superuser,
        "INHERIT" => &mut o.inherit,
        "CREATEROLE" => &mut o.create_role,
        "CREATEDB" => &mut o.create_db,
        "LOGIN" => &mut o.login,
        "REPLICATION" => &mut o.replication,
        "BYPASSRLS" => &mut o.bypass_rls,
        _ => {
            let message = format!("unrecognized role option \"{}\"", word.to_lowercase());
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(at));
        }
    };
    c.at += 1;
    set(flag, value, at)
}

fn number(c: &mut Cursor<'_>) -> Result<i32> {
    let minus = c.token(&Token::Minus);
    match c.peek() {
        Some(Token::Number(n, _)) => {
            let text = if minus { format!("-{n}") } else { n.clone() };
            let value = text
                .parse()
                .map_err(|_| SqlError::literal_out_of_range(&text, "integer").with_position(c.position()))?;
            c.at += 1;
            Ok(value)
        }
        _ => Err(c.error()),
    }
}

fn password(c: &mut Cursor<'_>) -> Result<Option<Password>> {
    if c.word("NULL") {
        return Ok(None);
    }
    match c.peek() {
        Some(Token::SingleQuotedString(s) | Token::EscapedStringLiteral(s)) => {
            c.at += 1;
            Ok(Some(Password(s.clone())))
        }
        _ => Err(c.error()),
    }
}
