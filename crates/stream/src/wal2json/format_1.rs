//! Format 1: a transaction is one object, in which a row has one list for each property of its columns.

use meridian_datum::Datum;

use super::{Change, Members, NULL, Wal2Json, message, string, type_string};
use crate::details::{ColumnDetails, TypeWords};
use crate::lsn::Lsn;
use crate::messages::{RelationColumn, ReplicaIdentity};
use crate::plugin::{Event, Position, Sink, cells, time_of};

type Cell<'a> = (&'a RelationColumn, &'a ColumnDetails, &'a Datum);

/// The white space of `pretty-print`, or none.
#[derive(Clone, Copy)]
struct Layout {
    tab: &'static str,
    line: &'static str,
    space: &'static str,
}

impl Layout {
    fn list(self, items: impl Iterator<Item = String>) -> String {
        format!("[{}]", items.collect::<Vec<_>>().join(&format!(",{}", self.space)))
    }

    /// The members of an object that is nested `depth` levels deep, without a last line break.
    fn members(self, members: &Members, depth: usize) -> String {
        let (indent, space) = (self.tab.repeat(depth + 1), self.space);
        let lines = members.iter().map(|(name, value)| format!("{indent}\"{name}\":{space}{value}"));
        lines.collect::<Vec<_>>().join(&format!(",{}", self.line))
    }

    fn object(self, members: &Members, depth: usize) -> String {
        format!("{{{0}{1}{0}{2}}}", self.line, self.members(members, depth), self.tab.repeat(depth))
    }

    /// A transaction up to its first change.
    fn opening(self, mut members: Members) -> String {
        members.push(("change", "[".to_owned()));
        format!("{{{}{}", self.line, self.members(&members, 0))
    }

    fn closing(self) -> String {
        format!("{}]{}}}", self.tab, self.line)
    }
}

impl Wal2Json {
    fn layout(&self) -> Layout {
        match self.options.pretty_print {
            true => Layout { tab: "\t", line: "\n", space: " " },
            false => Layout { tab: "", line: "", space: "" },
        }
    }

    pub(super) fn encode_1(&mut self, event: Event<'_>, position: Position, sink: &mut Sink) {
        let (layout, options) = (self.layout(), &self.options);
        let members = match event {
            Event::Begin => {
                let mut members = Members::new();
                members.extend(options.xids.then(|| ("xid", position.transaction.to_string())));
                members
                    .extend(options.lsn.then(|| ("nextlsn", string(&Lsn::after(position.at).to_string()))));
                members.extend(
                    options.timestamp.then(|| ("timestamp", string(&time_of(&self.context, position.at)))),
                );
                members.extend(options.origin.then(|| ("origin", "0".to_owned())));
                self.has_changes = false;
                return self.write(&layout.opening(members), sink);
            }
            Event::Commit => {
                self.held.push_str(&layout.closing());
                return sink.bodies.push(std::mem::take(&mut self.held).into_bytes());
            }
            // The format has no such change.
            Event::Truncate { .. } => return,
            Event::Row { relation, old, new } => match self.change(relation, (old, new), sink) {
                Some(change) => self.row_1(change),
                None => return,
            },
            Event::Message { is_transactional, prefix, content } => {
                let mut members = message(is_transactional, prefix, content);
                members.insert(0, ("kind", string("message")));
                if !is_transactional {
                    let change = layout.tab.repeat(2) + &layout.object(&members, 2);
                    let lines = [layout.opening(Members::new()), change, layout.closing()];
                    return sink.bodies.push(lines.join(layout.line).into_bytes());
                }
                members
            }
        };
        let comma = if std::mem::replace(&mut self.has_changes, true) { "," } else { "" };
        self.write(&format!("{}{comma}{}", layout.tab.repeat(2), layout.object(&members, 2)), sink);
    }

    fn write(&mut self, part: &str, sink: &mut Sink) {
        if self.options.write_in_chunks {
            sink.bodies.push(part.into());
        } else {
            let line = self.layout().line;
            self.held.extend([part, line]);
        }
    }

    fn type_1<'a>(&self, details: &'a ColumnDetails) -> &'a TypeWords {
        details.base.as_ref().filter(|_| self.options.domain_data_type).unwrap_or(&details.ty)
    }

    fn row_1(&self, Change { action, relation, old, new }: Change<'_>) -> Members {
        let (layout, options) = (self.layout(), &self.options);
        let list =
            |cells: &[Cell<'_>], item: &dyn Fn(&Cell<'_>) -> String| layout.list(cells.iter().map(item));
        let names = |cells: &[Cell<'_>]| list(cells, &|(column, ..)| string(&column.name));
        let types = |cells: &[Cell<'_>]| {
            list(cells, &|(_, details, _)| match self.type_1(details) {
                ty if options.typmod => type_string(&ty.full),
                ty => string(&ty.name),
            })
        };
        let oids = |cells: &[Cell<'_>]| list(cells, &|(_, details, _)| self.type_1(details).oid.to_string());
        let values = |cells: &[Cell<'_>]| {
            list(cells, &|(column, details, value)| self.value(column, self.type_1(details).oid, value))
        };
        let mut members = vec![("kind", string(action.name()))];
        self.table(relation, &mut members);
        let all: Vec<Cell<'_>> = cells(relation, new.or(old).unwrap_or_default()).collect();
        if new.is_some() {
            members.push(("columnnames", names(&all)));
            members.extend(options.types.then(|| ("columntypes", types(&all))));
            members.extend(options.type_oids.then(|| ("columntypeoids", oids(&all))));
            if options.column_positions {
                members
                    .push(("columnpositions", list(&all, &|(_, details, _)| details.position.to_string())));
            }
            if options.not_null {
                members.push((
                    "columnoptionals",
                    list(&all, &|(_, details, _)| details.is_optional.to_string()),
                ));
            }
            if options.default {
                let all = relation.details.columns.iter();
                let defaults = all.map(|details| details.default.as_deref().map_or(NULL.to_owned(), string));
                members.push(("columndefaults", layout.list(defaults)));
            }
            members.push(("columnvalues", values(&all)));
        }
        if options.pk && relation.identity == ReplicaIdentity::Default {
            let key: Vec<Cell<'_>> =
                all.iter().copied().filter(|(_, details, _)| details.is_primary).collect();
            let typed = if options.types { &key[..] } else { &[] };
            let lists = vec![("pknames", names(&key)), ("pktypes", types(typed))];
            members.extend((!key.is_empty()).then(|| ("pk", layout.object(&lists, 3))));
        }
        if let Some(old) = old {
            let key: Vec<Cell<'_>> =
                cells(relation, old).filter(|(column, _, value)| column.is_key && !value.is_null()).collect();
            let mut lists = vec![("keynames", names(&key))];
            lists.extend(options.types.then(|| ("keytypes", types(&key))));
            lists.extend(options.type_oids.then(|| ("keytypeoids", oids(&key))));
            lists.push(("keyvalues", values(&key)));
            members.push(("oldkeys", layout.object(&lists, 3)));
        }
        members
    }
}
