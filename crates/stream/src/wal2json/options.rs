//! The options of `wal2json`.

use meridian_datum::{Result, SqlError, SqlState};

use crate::messages::Relation;
use crate::plugin::{flag, no_origins, unknown_option, unreadable};

/// A kind of change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Action {
    Insert,
    Update,
    Delete,
    Truncate,
}

impl Action {
    const ALL: [Action; 4] = [Action::Insert, Action::Update, Action::Delete, Action::Truncate];

    pub(super) fn name(self) -> &'static str {
        ["insert", "update", "delete", "truncate"][self as usize]
    }

    pub(super) fn letter(self) -> &'static str {
        ["I", "U", "D", "T"][self as usize]
    }
}

/// A schema and a table. `None` stands for any.
type TablePattern = [Option<String>; 2];

/// The flags are named as their options, without `include-`.
#[derive(Debug, Default)]
pub(super) struct Options {
    pub(super) is_format_2: bool,
    pub(super) transaction: bool,
    pub(super) xids: bool,
    pub(super) timestamp: bool,
    pub(super) origin: bool,
    pub(super) lsn: bool,
    pub(super) schemas: bool,
    pub(super) types: bool,
    pub(super) type_oids: bool,
    pub(super) typmod: bool,
    pub(super) domain_data_type: bool,
    pub(super) column_positions: bool,
    pub(super) not_null: bool,
    pub(super) default: bool,
    pub(super) pk: bool,
    pub(super) pretty_print: bool,
    pub(super) write_in_chunks: bool,
    actions: Vec<Action>,
    added_tables: Vec<TablePattern>,
    filtered_tables: Vec<TablePattern>,
    /// Empty for all.
    added_prefixes: Vec<String>,
    filtered_prefixes: Vec<String>,
}

impl Options {
    pub(super) fn of(options: &[(String, String)]) -> Result<Options> {
        let mut read = Options {
            transaction: true,
            schemas: true,
            types: true,
            typmod: true,
            actions: Action::ALL.to_vec(),
            added_tables: vec![[None, None]],
            ..Options::default()
        };
        options.iter().try_for_each(|(name, value)| read.set(name, value))?;
        Ok(read)
    }

    fn flag(&mut self, name: &str) -> Option<&mut bool> {
        Some(match name {
            "include-transaction" => &mut self.transaction,
            "include-xids" => &mut self.xids,
            "include-timestamp" => &mut self.timestamp,
            "include-origin" => &mut self.origin,
            "include-lsn" => &mut self.lsn,
            "include-schemas" => &mut self.schemas,
            "include-types" => &mut self.types,
            "include-type-oids" => &mut self.type_oids,
            "include-typmod" => &mut self.typmod,
            "include-domain-data-type" => &mut self.domain_data_type,
            "include-column-positions" => &mut self.column_positions,
            "include-not-null" => &mut self.not_null,
            "include-default" => &mut self.default,
            "include-pk" => &mut self.pk,
            "pretty-print" => &mut self.pretty_print,
            "write-in-chunks" => &mut self.write_in_chunks,
            _ => return None,
        })
    }

    fn set(&mut self, name: &str, value: &str) -> Result<()> {
        if let Some(own) = self.flag(name) {
            *own = flag(name, value)?;
            return Ok(());
        }
        let bad_value = || SqlError::invalid_parameter(unreadable(name, value));
        let bad_list = || SqlError::new(SqlState::INVALID_NAME, unreadable(name, value));
        let list = || items(value).ok_or_else(bad_list);
        let tables = || -> Result<Vec<TablePattern>> {
            list()?.into_iter().map(|item| table_pattern(item).ok_or_else(bad_list)).collect()
        };
        let prefixes = || list().map(|items| items.into_iter().map(unescaped).collect::<Vec<_>>());
        match name {
            "format-version" => {
                self.is_format_2 = is_format_2(value.trim().parse().map_err(|_| bad_value())?)?
            }
            "actions" => {
                let action = |item| Action::ALL.into_iter().find(|a| a.name() == item).ok_or_else(bad_value);
                self.actions = list()?.into_iter().map(action).collect::<Result<_>>()?;
            }
            "add-tables" => self.added_tables = tables()?,
            "filter-tables" => self.filtered_tables = tables()?,
            "add-msg-prefixes" => self.added_prefixes = prefixes()?,
            "filter-msg-prefixes" => self.filtered_prefixes = prefixes()?,
            "filter-origins" if list()?.is_empty() => {}
            "filter-origins" => return Err(no_origins(name)),
            "include-unchanged-toast" => {
                return Err(SqlError::new(
                    SqlState::INVALID_NAME,
                    format!("parameter \"{name}\" was deprecated"),
                ));
            }
            _ => return Err(unknown_option(name, value)),
        }
        Ok(())
    }

    pub(super) fn sends(&self, action: Action, table: &Relation) -> bool {
        let matches = |pattern: &TablePattern| {
            let mut parts = pattern.iter().zip([&*table.schema, &*table.name]);
            parts.all(|(part, name)| part.as_deref().is_none_or(|part| part == name))
        };
        self.actions.contains(&action)
            && self.added_tables.iter().any(matches)
            && !self.filtered_tables.iter().any(matches)
    }

    pub(super) fn sends_message(&self, prefix: &str) -> bool {
        let has = |list: &[String]| list.iter().any(|known| known == prefix);
        (self.added_prefixes.is_empty() || has(&self.added_prefixes)) && !has(&self.filtered_prefixes)
    }
}

fn is_format_2(version: i32) -> Result<bool> {
    let bound = match version {
        1 | 2 => return Ok(version == 2),
        ..1 => "1 or higher",
        3.. => "2 or lower",
    };
    let message = format!("client sent format_version={version} but we only support format {bound}");
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
}

/// The first character of a kind that no backslash protects.
fn find_bare(text: &str, is_sought: impl Fn(char) -> bool) -> Option<usize> {
    let mut is_escaped = false;
    text.find(|c| {
        let is_found = !is_escaped && is_sought(c);
        is_escaped = !is_escaped && c == '\\';
        is_found
    })
}

/// The items between commas, with their backslashes. `None` if one is empty or has a bare space.
fn items(list: &str) -> Option<Vec<&str>> {
    let (mut items, mut rest) = (Vec::new(), list.trim_ascii_start());
    while !rest.is_empty() {
        let end = find_bare(rest, |c| c == ',' || c.is_ascii_whitespace()).unwrap_or(rest.len());
        items.push(Some(&rest[..end]).filter(|item| !item.is_empty())?);
        rest = rest[end..].trim_ascii_start();
        if !rest.is_empty() {
            rest = Some(rest.strip_prefix(',')?.trim_ascii_start()).filter(|rest| !rest.is_empty())?;
        }
    }
    Some(items)
}

fn unescaped(text: &str) -> String {
    let mut chars = text.chars();
    std::iter::from_fn(|| chars.next().and_then(|c| if c == '\\' { chars.next() } else { Some(c) })).collect()
}

fn table_pattern(item: &str) -> Option<TablePattern> {
    let dot = find_bare(item, |c| c == '.')?;
    Some([&item[..dot], &item[dot + 1..]].map(|part| (part != "*").then(|| unescaped(part))))
}
