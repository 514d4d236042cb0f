//! `CREATE`, `ALTER` and `DROP POLICY`, and `ALTER TABLE ... ROW LEVEL SECURITY`.

use meridian_catalog::PolicyCommand;
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast;
use sqlparser::tokenizer::Token;

use super::commands::{Command, TableName, table_name};
use super::cursor::Cursor;
use super::roles::{RoleName, role_name};
use super::{error, parser};

/// A statement about the policies of a table.
#[derive(Clone, Debug)]
pub(crate) struct PolicySyntax {
    pub(crate) table: TableName,
    pub(crate) action: PolicyAction,
}

#[derive(Clone, Debug)]
pub(crate) enum PolicyAction {
    Create {
        name: String,
        permissive: bool,
        command: PolicyCommand,
        rest: PolicyRest,
    },
    Alter {
        name: String,
        rest: PolicyRest,
    },
    Rename {
        name: String,
        to: String,
    },
    Drop {
        name: String,
        if_exists: bool,
    },
    /// A list of `ENABLE`, `DISABLE`, `FORCE` and `NO FORCE`. `None` keeps the table's state.
    Switch {
        enabled: Option<bool>,
        forced: Option<bool>,
        /// `ALTER TABLE IF EXISTS`
        if_exists: bool,
    },
}

/// The clauses that CREATE POLICY and ALTER POLICY share.
#[derive(Clone, Debug, Default)]
pub(crate) struct PolicyRest {
    /// `TO`; `None` within the list is PUBLIC.
    pub(crate) roles: Option<Vec<Option<RoleName>>>,
    pub(crate) using: Option<ast::Expr>,
    pub(crate) check: Option<ast::Expr>,
}

/// Reads the statement after the word POLICY.
pub(super) fn read(verb: &'static str, c: &mut Cursor<'_>) -> Result<Command> {
    let if_exists = verb == "DROP" && c.words(&["IF", "EXISTS"]);
    let name = c.ident()?;
    c.expect_word("ON")?;
    super::ddl::legacy::only(c);
    let table = table_name(c)?;
    let (action, tag) = match verb {
        "CREATE" => {
            let permissive = !c.word("AS") || permissive(c)?;
            let command = if c.word("FOR") { command(c)? } else { PolicyCommand::All };
            (PolicyAction::Create { name, permissive, command, rest: rest(c)? }, "CREATE POLICY")
        }
        "ALTER" if c.words(&["RENAME", "TO"]) => {
            (PolicyAction::Rename { name, to: c.ident()? }, "ALTER POLICY")
        }
        "ALTER" => (PolicyAction::Alter { name, rest: rest(c)? }, "ALTER POLICY"),
        _ => {
            let _ = c.word("CASCADE") || c.word("RESTRICT");
            (PolicyAction::Drop { name, if_exists }, "DROP POLICY")
        }
    };
    c.expect_end()?;
    Ok(Command::Policy(Box::new(PolicySyntax { table, action }), tag))
}

/// Reads the actions of `ALTER TABLE name` if all are about `ROW LEVEL SECURITY`. Otherwise the cursor does not move.
pub(super) fn of_table(table: &TableName, if_exists: bool, c: &mut Cursor<'_>) -> Option<Command> {
    let (mut ahead, mut enabled, mut forced) = (*c, None, None);
    loop {
        match ahead.one_of(&["ENABLE", "DISABLE", "FORCE", "NO FORCE"])? {
            word @ ("ENABLE" | "DISABLE") => enabled = Some(word == "ENABLE"),
            word => forced = Some(word == "FORCE"),
        }
        if !ahead.phrase("ROW LEVEL SECURITY") {
            return None;
        }
        if ahead.at_end() {
            break;
        }
        if !ahead.token(&Token::Comma) {
            return None;
        }
    }
    *c = ahead;
    let syntax =
        PolicySyntax { table: table.clone(), action: PolicyAction::Switch { enabled, forced, if_exists } };
    Some(Command::Policy(Box::new(syntax), "ALTER TABLE"))
}

fn permissive(c: &mut Cursor<'_>) -> Result<bool> {
    let position = c.position();
    match c.ident()?.as_str() {
        "permissive" => Ok(true),
        "restrictive" => Ok(false),
        other => {
            let message = format!("unrecognized row security option \"{other}\"");
            Err(SqlError::new(SqlState::SYNTAX_ERROR, message)
                .with_hint("Only PERMISSIVE or RESTRICTIVE policies are supported currently.")
                .with_position(position))
        }
    }
}

fn command(c: &mut Cursor<'_>) -> Result<PolicyCommand> {
    let known = [
        ("ALL", PolicyCommand::All),
        ("SELECT", PolicyCommand::Select),
        ("INSERT", PolicyCommand::Insert),
        ("UPDATE", PolicyCommand::Update),
        ("DELETE", PolicyCommand::Delete),
    ];
    let found = known.into_iter().find(|(word, _)| c.word(word));
    found.map(|(_, command)| command).ok_or_else(|| c.error())
}

fn rest(c: &mut Cursor<'_>) -> Result<PolicyRest> {
    let mut rest = PolicyRest::default();
    if c.word("TO") {
        let mut roles = Vec::new();
        loop {
            roles.push(if super::roles::public(c) { None } else { Some(role_name(c)?) });
            if !c.token(&Token::Comma) {
                break;
            }
        }
        rest.roles = Some(roles);
    }
    if c.word("USING") {
        rest.using = Some(condition(c)?);
    }
    if c.words(&["WITH", "CHECK"]) {
        rest.check = Some(condition(c)?);
    }
    Ok(rest)
}

/// An expression in parentheses.
pub(super) fn condition(c: &mut Cursor<'_>) -> Result<ast::Expr> {
    c.expect(&Token::LParen)?;
    let mut p = parser(c.group()?);
    let expr = p.parse_expr().map_err(|e| error::syntax(e, c.source, &p))?;
    let next = p.peek_token();
    if next.token != Token::EOF {
        return Err(error::near(&next, c.source));
    }
    Ok(expr)
}
