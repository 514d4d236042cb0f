//! The tables that a routine may read or write.
//!
//! A quoted body has no references, so its words stand for all tables, views and routines of those names. The answer
//! may therefore include too many tables.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use crate::RoutineVolatility;
use crate::descriptor::TableDesc;
use crate::directory::of_name;
use crate::ids::{ObjectId, TableId};
use crate::notes::Part;
use crate::object::{CastDesc, Object};
use crate::references::of_text;
use crate::snapshot::CatalogSnapshot;

/// The statement and the built-in functions that read tables which are chosen at run time.
const RUNS_QUERIES: [&str; 11] = [
    "execute",
    "query_to_xml",
    "query_to_xml_and_xmlschema",
    "table_to_xml",
    "table_to_xml_and_xmlschema",
    "schema_to_xml",
    "schema_to_xml_and_xmlschema",
    "database_to_xml",
    "database_to_xml_and_xmlschema",
    "ts_stat",
    "ts_rewrite",
];

/// The tables that a routine names, itself or through views and other routines.
#[derive(Default)]
pub struct Reach {
    tables: BTreeSet<TableId>,
    /// The routines and views on the way.
    pub definitions: Vec<ObjectId>,
    /// A statement is put together at run time, and may name any table.
    is_dynamic: bool,
    /// One of the routines may write to the tables.
    is_volatile: bool,
    /// One of the routines may create an object, or return to the savepoint of an exception handler.
    changes_transaction: bool,
    /// One of the routines is volatile, and has a statement that writes or locks rows.
    has_writes: bool,
    /// One of the routines may send a notification.
    notifies: bool,
    /// One of the routines looks at the values that its session has drawn, or changes a counter or a setting.
    pub shares_session_state: bool,
    /// The settings that the routines read by a constant name, in lower case.
    pub settings: BTreeSet<String>,
    /// One of the routines asks for the current role, and does not run as its owner.
    pub asks_role: bool,
}

impl Reach {
    /// `true` if the routine may name one of these tables.
    pub fn includes_any(&self, mut tables: impl Iterator<Item = TableId>) -> bool {
        self.is_dynamic || tables.any(|table| self.tables.contains(&table))
    }

    /// The tables that are named.
    pub fn tables(&self) -> impl Iterator<Item = TableId> {
        self.tables.iter().copied()
    }

    /// `true` if others may be named at run time.
    pub fn is_dynamic(&self) -> bool {
        self.is_dynamic
    }

    /// `true` if the routine neither writes nor returns to a savepoint.
    pub fn only_reads(&self) -> bool {
        !self.is_dynamic && !self.changes_transaction && (!self.is_volatile || self.tables.is_empty())
    }
}

/// Everything in a body that can be an identifier, with or without quotes.
fn names_in(body: &str) -> BTreeSet<String> {
    // A dollar sign may also begin or end a quoted text.
    let spaced = body.replace('$', " ");
    // A quote within a quoted name stands twice.
    let doubled = body.replace("\"\"", "\u{1}");
    let quoted = body.split('"').chain(doubled.split('"')).map(|name| name.replace('\u{1}', "\""));
    let names = words_in(body).chain(words_in(&spaced)).chain(quoted);
    names.map(|name| crate::truncated(&name).to_owned()).collect()
}

fn words_in(body: &str) -> impl Iterator<Item = String> {
    let words = body.split(|c: char| c.is_ascii() && !c.is_ascii_alphanumeric() && !matches!(c, '_' | '$'));
    words.map(str::to_ascii_lowercase)
}

/// A body without its comments, and without its string constants unless they are kept.
fn code_of(body: &str, keeps_strings: bool) -> String {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let (mut code, mut rest) = (String::new(), body);
    while let Some(first) = rest.chars().next() {
        let through =
            |from: usize, end: &str| rest[from..].find(end).map_or(rest.len(), |at| from + at + end.len());
        let (length, is_kept) = match first {
            '-' if rest.starts_with("--") => (through(2, "\n"), false),
            '/' if rest.starts_with("/*") => (through(2, "*/"), false),
            '"' => (through(1, "\""), true),
            '\'' => (through(1, "'"), keeps_strings),
            'e' | 'E' if rest[1..].starts_with('\'') => (escape_string_length(rest), keeps_strings),
            '$' => match rest[1..].split_once('$').filter(|(tag, _)| tag.chars().all(is_word)) {
                Some((tag, _)) => (through(tag.len() + 2, &rest[..tag.len() + 2]), keeps_strings),
                None => (1, true),
            },
            _ if is_word(first) => (rest.find(|c: char| !is_word(c) && c != '$').unwrap_or(rest.len()), true),
            _ => (first.len_utf8(), true),
        };
        code.push_str(if is_kept { &rest[..length] } else { " " });
        rest = &rest[length..];
    }
    code
}

/// The bytes of the constant `E'...'` with which `text` begins.
fn escape_string_length(text: &str) -> usize {
    let mut is_escaped = false;
    for (at, c) in text.char_indices().skip(2) {
        if c == '\'' && !is_escaped {
            return at + 1;
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    text.len()
}

/// `true` if a body has the key words of a statement that writes or locks rows. Strings count only beside EXECUTE.
fn has_writes(body: &str) -> bool {
    let words = words_of_statements(body);
    (1..words.len()).any(|next| match (words[next - 1].as_str(), words[next].as_str()) {
        ("insert" | "merge", "into") | ("delete", "from") | ("for", "update" | "share") | ("truncate", _) => {
            true
        }
        ("create", "table" | "temp" | "temporary") | ("key", "update" | "share") => true,
        ("lo_creat" | "lo_create" | "lo_from_bytea" | "lo_put" | "lo_unlink" | "lowrite", _) => true,
        // ONLY, a schema, the table, AS and an alias may precede SET.
        ("update", _) => words[next..].iter().take(6).any(|word| word == "set"),
        _ => false,
    })
}

/// `true` if a body calls `pg_notify`, or has NOTIFY as a statement. A column or a variable may have that name too.
fn notifies(body: &str) -> bool {
    let words = words_of_statements(body);
    let has = |wanted: &str| words.iter().any(|word| word == wanted);
    let code = code_of(body, false).to_ascii_lowercase();
    let is_statement = |at: usize| {
        let (before, after) = (code[..at].trim_end(), &code[at + "notify".len()..]);
        let channel = after.trim_start();
        let is_word = after.starts_with(char::is_whitespace)
            && !matches!(words_in(channel).next().as_deref(), Some("" | "end" | "else" | "when"));
        precedes_statement(before) && (is_word || channel.starts_with('"'))
    };
    has("pg_notify")
        || (has("notify") && (has("execute") || code.match_indices("notify").any(|(at, _)| is_statement(at))))
}

/// `true` if a body has SET or RESET as a statement, also in a string beside EXECUTE.
fn changes_settings(body: &str) -> bool {
    let is_dynamic = words_in(&code_of(body, false)).any(|word| word == "execute");
    let code = code_of(body, is_dynamic).to_ascii_lowercase();
    code.match_indices("set").any(|(at, word)| {
        let (before, after) = (&code[..at], &code[at + word.len()..]);
        let before = before.strip_suffix("re").unwrap_or(before).trim_end();
        after.starts_with(|c: char| c.is_whitespace() || c == '"')
            && (precedes_statement(before) || is_dynamic && before.ends_with(['\'', '$']))
    })
}

/// The constant names that a body passes to `current_setting`.
fn settings_read(body: &str) -> Vec<String> {
    let body = body.to_ascii_lowercase();
    let names = body.split("current_setting").skip(1).filter_map(|rest| {
        let argument = rest.trim_start_matches(|c: char| c == '(' || c.is_whitespace());
        // Within the text of an EXECUTE, a quote stands twice.
        argument.strip_prefix('\'')?.trim_start_matches('\'').split_once('\'')
    });
    names.map(|(name, _)| name.to_owned()).collect()
}

/// `true` if a body names the current role.
fn asks_role(body: &str) -> bool {
    let words = words_of_statements(body);
    words.iter().any(|word| matches!(word.as_str(), "current_user" | "current_role" | "pg_has_role"))
}

/// `true` if a statement may follow this code, which ends in no space.
fn precedes_statement(code: &str) -> bool {
    let last = code.rsplit(|c: char| !c.is_alphanumeric() && c != '_').next();
    code.is_empty() || code.ends_with(';') || matches!(last, Some("begin" | "then" | "else" | "loop"))
}

/// The words of a body's code, and those of its strings if it may run them.
fn words_of_statements(body: &str) -> Vec<String> {
    let is_dynamic = words_in(&code_of(body, false)).any(|word| word == "execute");
    let code = code_of(body, is_dynamic);
    words_in(&code).filter(|word| !word.is_empty()).collect()
}

impl CatalogSnapshot {
    /// The reach of a routine, which is computed once for each snapshot.
    pub fn reach(&self, routine: ObjectId) -> Arc<Reach> {
        let follow = || Ok::<_, Infallible>(self.follow_names(Reach::default(), vec![routine], false));
        let Ok(reach) = self.derived.get_or_make((routine.0, 0), follow);
        reach
    }

    /// The permanent routines and views that a stored text may run, together with those of the `named` objects.
    pub fn definitions_behind(
        &self,
        text: &str,
        named: impl Iterator<Item = ObjectId>,
    ) -> BTreeSet<ObjectId> {
        let in_text = of_text((ObjectId(0), Part::Whole), text).map(|reference| reference.to.0);
        let mut all = BTreeSet::new();
        for id in named.chain(in_text) {
            all.extend(self.reach(id).definitions.iter().copied().filter(|id| !id.is_temporary()));
        }
        all
    }

    /// `true` if the routine may write, notify, or read a temporary relation. A job's snapshot allows none of these.
    pub fn needs_session(&self, routine: ObjectId) -> bool {
        let reach = self.reach(routine);
        reach.has_writes
            || reach.notifies
            || reach.tables().any(|id| id.is_temporary())
            || reach.definitions.iter().any(|id| id.is_temporary())
            || reach.is_dynamic && self.ids_from(crate::temporary::FIRST_TEMPORARY_OID).next().is_some()
    }

    /// Like [`Self::reach`], with the tables that the routine's writes may touch through triggers and foreign keys.
    pub fn reach_with_writes(&self, routine: ObjectId) -> Arc<Reach> {
        let follow = || Ok::<_, Infallible>(self.follow_names(Reach::default(), vec![routine], true));
        let Ok(reach) = self.derived.get_or_make((routine.0, 1), follow);
        reach
    }

    /// The reach of statements that have used these objects and run this text. It includes the tables that their writes
    /// may touch through triggers, foreign keys and partitions.
    pub fn reach_of_work(&self, used: &[ObjectId], text: &str) -> Reach {
        let (mut reach, mut open) = (Reach::default(), used.to_vec());
        self.note_names(text, &mut reach, &mut open);
        self.follow_names(reach, open, true)
    }

    fn note_names(&self, text: &str, reach: &mut Reach, open: &mut Vec<ObjectId>) {
        let operators = self.operators().filter(|operator| text.contains(operator.head.name.as_str()));
        open.extend(operators.filter_map(|operator| operator.function.routine()));
        // Names with Unicode escapes are not decoded here, so they may be any.
        reach.is_dynamic |= text.contains("U&\"") || text.contains("u&\"");
        for name in names_in(text) {
            reach.changes_transaction |= name == "exception" || name == "create";
            reach.is_dynamic |= RUNS_QUERIES.contains(&name.as_str());
            reach.shares_session_state |=
                matches!(name.as_str(), "currval" | "lastval" | "setval" | "set_config");
            let entry = of_name(&name);
            open.extend(self.tables_with(entry).filter(|t| t.name == name).map(|t| ObjectId::from(t.id)));
            open.extend(self.objects_with(entry).filter(|o| o.head().name == name).map(Object::id));
        }
    }

    /// Notes what a write to a table runs, writes and looks at.
    fn note_writes(&self, table: &TableDesc, reach: &mut Reach, open: &mut Vec<ObjectId>) {
        open.extend(self.triggers(table).iter().map(|trigger| trigger.function));
        let below = self.partition_tree(table.id).into_iter().chain(self.descendants(table.id));
        open.extend(below.chain(self.children(table.id)).map(|relative| ObjectId::from(relative.id)));
        for reference in table.references() {
            match self.table(TableId(reference.to.0.0)) {
                Some(parent) => _ = reach.tables.insert(parent.id),
                None => open.push(reference.to.0),
            }
        }
        for (child, key) in self.keys_to(table.id) {
            reach.tables.insert(child.id);
            open.extend(
                (key.on_delete.writes() || key.on_update.writes()).then_some(ObjectId::from(child.id)),
            );
        }
    }

    fn follow_names(&self, mut reach: Reach, mut open: Vec<ObjectId>, follows_writes: bool) -> Reach {
        let mut seen = BTreeSet::new();
        while let Some(id) = open.pop() {
            if !seen.insert(id) {
                continue;
            }
            if let Some(table) = self.table(TableId(id.0)) {
                reach.tables.insert(table.id);
                if follows_writes {
                    self.note_writes(table, &mut reach, &mut open);
                }
            }
            let Some(object) = self.object(id) else { continue };
            // These run the functions of their checks, defaults, casts and folds. A row type reads no table.
            if matches!(object, Object::Routine(_) | Object::Type(_) | Object::Cast(_) | Object::Operator(_))
            {
                let needed = object.references().into_iter().map(|reference| reference.to.0);
                open.extend(
                    needed
                        .filter(|id| matches!(self.object(*id), Some(Object::Routine(_) | Object::Type(_)))),
                );
            }
            if matches!(object, Object::Type(_)) {
                let is_cast_of_it =
                    |cast: &&Arc<CastDesc>| [&cast.from, &cast.to].iter().any(|ty| ty.oid() == id.0);
                open.extend(self.casts().filter(is_cast_of_it).map(|cast| cast.head.id));
            }
            if !matches!(object, Object::Routine(_) | Object::View(_)) {
                continue;
            }
            reach.definitions.push(id);
            let Object::Routine(routine) = object else {
                open.extend(object.references().iter().map(|reference| reference.to.0));
                continue;
            };
            if routine.atomic.is_some() {
                open.extend(object.references().iter().map(|reference| reference.to.0));
            }
            // The functions of libraries run the queries that they are given.
            reach.is_dynamic |= routine.symbol().is_some();
            reach.is_volatile |= routine.volatility == RoutineVolatility::Volatile;
            reach.has_writes |=
                routine.volatility == RoutineVolatility::Volatile && has_writes(&routine.body);
            reach.notifies |= notifies(&routine.body);
            reach.shares_session_state |= changes_settings(&routine.body);
            reach.settings.extend(settings_read(&routine.body));
            reach.asks_role |= !routine.is_definer && asks_role(&routine.body);
            self.note_names(&routine.body, &mut reach, &mut open);
        }
        reach
    }
}

#[cfg(test)]
mod tests {
    use super::{changes_settings, has_writes, notifies};

    #[test]
    fn only_statements_change_settings() {
        for body in ["update t set a = 1", "select 1 offset 2; select 'set a'", "begin settle := 1; end"] {
            assert!(!changes_settings(body), "{body}");
        }
        for body in [
            "SET a.b = 1",
            "begin if x then reset all; end if; end",
            "begin execute format('set local a.b = %L', $1); end",
        ] {
            assert!(changes_settings(body), "{body}");
        }
    }

    #[test]
    fn a_column_or_a_variable_does_not_notify() {
        for body in [
            "select notify from t where notify and u.notify",
            "select case when a then notify else notify end from t",
            "begin notify := true; return notify; end",
        ] {
            assert!(!notifies(body), "{body}");
        }
        for body in [
            "NOTIFY c; select 1",
            r#"select 1; notify"end""#,
            "begin if (a)then notify/**/c, 'x'; end if; end",
            "begin execute 'notify ' || $1; end",
            "select pg_notify('c', '')",
        ] {
            assert!(notifies(body), "{body}");
        }
    }

    #[test]
    fn only_statements_count_as_writes() {
        for body in [
            "begin raise exception 'cannot truncate negative values'; end",
            "-- delete from the front\nselect $1 /* for update */",
            r"select E'it\'s for update', $a$insert into$a$, $$truncate it$$ -- execute",
        ] {
            assert!(!has_writes(body), "{body}");
        }
        for body in [
            "-- it's a counter\nupdate c set n = $1 || $2 returning n",
            r#"select '\', '--', "it's" from t for update"#,
            "begin execute 'delete from ' || $1; end",
        ] {
            assert!(has_writes(body), "{body}");
        }
    }
}
