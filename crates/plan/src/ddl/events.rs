//! The reports of a schema change for event triggers.
//!
//! The change names the objects that it is about. Their parts in the catalog before and after it tell what has come and
//! gone, so the code that makes changes reports nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_catalog::{
    Bond, CatalogSnapshot, DatabaseId, IndexId, Object, ObjectId, Part, Relation, SchemaId, TableId, TableRef,
};
use meridian_datum::{ArrayValue, DataType, Datum};
use meridian_introspection::{Identified, identified};

use super::{AlterAction, Ddl, Dropped, GrantList};

/// The kinds of object whose CREATE, ALTER and DROP call triggers. A filter may name those that Meridian lacks.
const KINDS: &str = "ACCESS METHOD,AGGREGATE,CAST,COLLATION,CONSTRAINT,CONVERSION,DOMAIN,EXTENSION,\
    FOREIGN DATA WRAPPER,FOREIGN TABLE,FUNCTION,INDEX,LANGUAGE,MATERIALIZED VIEW,OPERATOR,OPERATOR CLASS,\
    OPERATOR FAMILY,POLICY,PROCEDURE,PUBLICATION,ROUTINE,RULE,SCHEMA,SEQUENCE,SERVER,STATISTICS,SUBSCRIPTION,TABLE,\
    TEXT SEARCH CONFIGURATION,TEXT SEARCH DICTIONARY,TEXT SEARCH PARSER,TEXT SEARCH TEMPLATE,TRANSFORM,TRIGGER,TYPE,\
    USER MAPPING,VIEW";
const COMMANDS: &str = "ALTER DEFAULT PRIVILEGES,ALTER LARGE OBJECT,COMMENT,CREATE TABLE AS,DROP OWNED,GRANT,\
    IMPORT FOREIGN SCHEMA,REFRESH MATERIALIZED VIEW,REINDEX,REVOKE,SECURITY LABEL,SELECT INTO";
const SILENT_KINDS: &str = "DATABASE,EVENT TRIGGER,ROLE,SYSTEM,TABLESPACE";
const SILENT_COMMANDS: &str = "ANALYZE,CALL,CLUSTER,COPY,DELETE,DO,GRANT ROLE,INSERT,LOCK TABLE,MERGE,REASSIGN OWNED,\
    REVOKE ROLE,SELECT,SET,TRUNCATE TABLE,UPDATE,VACUUM";

/// Whether commands with this tag call event triggers; `None` if it is no tag.
pub(crate) fn calls_triggers(tag: &str) -> Option<bool> {
    let kind = ["CREATE ", "ALTER ", "DROP "].iter().find_map(|verb| tag.strip_prefix(verb));
    let is_among = |kinds: &str, commands: &str| {
        kinds.split(',').any(|known| Some(known) == kind) || commands.split(',').any(|known| known == tag)
    };
    if is_among(KINDS, COMMANDS) {
        Some(true)
    } else {
        is_among(SILENT_KINDS, SILENT_COMMANDS).then_some(false)
    }
}

/// A function that gives an event trigger rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Report {
    /// The created and altered objects.
    Commands,
    /// The dropped objects.
    Dropped,
}

impl Report {
    /// The function's name.
    pub fn name(self) -> &'static str {
        match self {
            Report::Commands => "pg_event_trigger_ddl_commands",
            Report::Dropped => "pg_event_trigger_dropped_objects",
        }
    }

    pub(crate) fn named(name: &str) -> Option<Report> {
        [Report::Commands, Report::Dropped].into_iter().find(|report| report.name() == name)
    }

    pub(crate) fn columns(self) -> Vec<(Arc<str>, DataType)> {
        use DataType::{Bool, Int4, Oid, Text};
        let own = match self {
            Report::Commands => vec![
                ("command_tag object_type schema_name object_identity", Text),
                ("in_extension", Bool),
                ("command", Text),
            ],
            Report::Dropped => vec![
                ("original normal is_temporary", Bool),
                ("object_type schema_name object_name object_identity", Text),
                ("address_names address_args", DataType::array(Text)),
            ],
        };
        let all = [("classid objid", Oid), ("objsubid", Int4)].into_iter().chain(own);
        all.flat_map(|(names, ty)| names.split(' ').map(move |name| (Arc::from(name), ty.clone()))).collect()
    }
}

impl Ddl {
    /// `false` for changes of roles, of databases and of event triggers, which a faulty trigger must not prevent.
    pub fn calls_event_triggers(&self, tag: &str, catalog: &CatalogSnapshot) -> bool {
        let is_exempt = |id: ObjectId| {
            catalog.database_by_id(DatabaseId(id.0)).is_some()
                || matches!(catalog.object(id), Some(Object::EventTrigger(_)))
        };
        match self {
            Ddl::Roles(_) => false,
            Ddl::Comment { object, .. } => !is_exempt(*object),
            Ddl::Grant(all) => !all.iter().any(|g| matches!(g.list, GrantList::Of(_)) && is_exempt(g.object)),
            _ => calls_triggers(tag) == Some(true),
        }
    }

    /// The tables whose values are computed anew, with PostgreSQL's reasons: 2 for a default, 4 for a type.
    pub fn rewritten(&self) -> Vec<(TableId, i64)> {
        let of = |change: &Ddl| {
            let Ddl::AlterTable { table, actions } = change else { return None };
            let reasons = actions.iter().fold(0, |reasons, action| match action {
                AlterAction::AddColumn { .. } if action.rewrites() => reasons | 2,
                // Triggers are told where PostgreSQL tells them, also if the rows can stay here.
                AlterAction::SetType { column, ty, is_relabel, .. }
                    if !is_relabel || super::relabel::postgresql_rewrites(&table.columns[*column].ty, ty) =>
                {
                    reasons | 4
                }
                _ => reasons,
            });
            (reasons != 0 && table.partitioning.is_none()).then_some((table.id, reasons))
        };
        self.single_changes().into_iter().filter_map(of).collect()
    }

    fn single_changes(&self) -> Vec<&Ddl> {
        match self {
            Ddl::Several(changes) => changes.iter().flat_map(Ddl::single_changes).collect(),
            one => vec![one],
        }
    }

    /// The table that gains or loses a partition by ATTACH or DETACH.
    fn named_parent(&self) -> Option<TableId> {
        let Ddl::AlterTable { actions, .. } = self else { return None };
        actions.iter().find_map(|action| match action {
            AlterAction::Attach { parent, .. } | AlterAction::Detach { parent } => Some(parent.id),
            _ => None,
        })
    }

    fn drops(&self) -> Vec<&Dropped> {
        match self {
            Ddl::Drop(dropped) | Ddl::DropOwned { dropped, .. } => vec![dropped],
            Ddl::AlterTable { actions, .. } => actions
                .iter()
                .filter_map(|a| if let AlterAction::DropUsers(users) = a { Some(users) } else { None })
                .collect(),
            _ => Vec::new(),
        }
    }
}

/// A change that has been made.
pub struct Made<'a> {
    /// The change.
    pub ddl: &'a Ddl,
    /// Its command tag.
    pub tag: &'a str,
    /// The catalog without it.
    pub before: &'a CatalogSnapshot,
    /// The catalog with it, and perhaps with changes of other sessions.
    pub after: &'a CatalogSnapshot,
}

impl Made<'_> {
    /// The objects that a single change creates or alters.
    fn subjects(&self, change: &Ddl) -> Vec<ObjectId> {
        let one = match change {
            Ddl::CreateSchema { database, name, .. } => {
                self.after.schema(*database, name).map(|s| s.id.into())
            }
            Ddl::CreateTable(new) | Ddl::CreateTableAs { table: new, .. } => {
                match self.after.relation_in(new.schema, &new.name) {
                    Some(Relation::Table(table)) => Some(table.id.into()),
                    _ => None,
                }
            }
            Ddl::CreateObject(new) => {
                let is_it = |o: &&Object| {
                    (o.head().schema, &o.head().name, o.space())
                        == (new.head().schema, &new.head().name, new.space())
                        && o.unique_name() == new.unique_name()
                };
                self.after
                    .objects_with(meridian_catalog::directory::of_name(&new.head().name))
                    .find(is_it)
                    .map(Object::id)
            }
            Ddl::RenameSchema { schema, .. } => Some(schema.id.into()),
            Ddl::Extensions { database, .. } => Some((*database).into()),
            Ddl::ReplaceObject(object) => Some(object.id()),
            Ddl::AlterDomain(domain) => Some(domain.before.id()),
            Ddl::AlterSequence { sequence, .. } => Some(sequence.head.id),
            Ddl::ChangeOwner { objects, .. } => objects.first().copied(),
            Ddl::Comment { object, .. }
            | Ddl::Placement { object, .. }
            | Ddl::Locality { table: object, .. }
            | Ddl::Secure { table: object, .. }
            | Ddl::Hint { table: object, .. }
            | Ddl::Triggers { table: object, .. } => Some(*object),
            Ddl::Refresh { table, .. }
            | Ddl::CreateIndex { table, .. }
            | Ddl::RenameIndex { table, .. }
            | Ddl::AlterTable { table, .. } => Some(table.id.into()),
            Ddl::DropIndex { indexes } => return indexes.iter().map(|(table, _)| table.id.into()).collect(),
            _ => None,
        };
        one.into_iter().collect()
    }

    /// The rows of `pg_event_trigger_ddl_commands()`.
    pub fn commands(&self) -> Vec<Vec<Datum>> {
        if let Ddl::Grant(all) = self.ddl {
            let kind = all.first().map_or_else(String::new, |granted| match granted.list {
                GrantList::ToCome(_, kind) => format!("{}s", kind.word()),
                GrantList::Of(_) => match self.after.object(granted.object) {
                    Some(object) => object.securable().word(),
                    None if self.after.schema_by_id(SchemaId(granted.object.0)).is_some() => "schema",
                    None => "table",
                }
                .to_owned(),
            });
            let mut row = vec![Datum::Null; 9];
            (row[3], row[4], row[7]) = (self.tag.into(), kind.to_uppercase().into(), Datum::Bool(false));
            return vec![row];
        }
        // ATTACH and DETACH change the partition, but they are commands of its parent.
        let parent = self.ddl.single_changes().into_iter().find_map(Ddl::named_parent);
        if let Some(parent) = parent.filter(|_| self.tag == "ALTER TABLE") {
            return self.commands_of(&Ddl::Nothing, parent.into());
        }
        let changes = self.ddl.single_changes().into_iter().filter(|_| !self.tag.starts_with("DROP"));
        let all: Vec<_> =
            changes.filter_map(|change| Some((change, *self.subjects(change).first()?))).collect();
        // Partitions follow their parent without a command of their own.
        let is_new = |id: ObjectId| self.before.owned(id).is_none();
        let is_top = |id: ObjectId| self.after.table(TableId(id.0)).is_none_or(|t| t.partition.is_none());
        match all.iter().min_by_key(|(_, id)| (!is_new(*id), !is_top(*id))) {
            Some((change, id)) => self.commands_of(change, *id),
            None => Vec::new(),
        }
    }

    fn commands_of(&self, change: &Ddl, id: ObjectId) -> Vec<Vec<Datum>> {
        let (old, now) = (identified(self.before, id), identified(self.after, id));
        let is_new = |found: &&Identified| old.iter().all(|known| known.address != found.address);
        let is_renamed = |found: &&Identified| !old.contains(found);
        let main = match change {
            Ddl::Comment { part, .. } => now.iter().find(|found| found.source == Some((id, *part))),
            Ddl::CreateIndex { .. } | Ddl::Extensions { .. } => {
                return now.iter().filter(is_new).map(|found| command(self.tag, found)).collect();
            }
            Ddl::RenameIndex { .. } => now.iter().rfind(is_renamed),
            Ddl::Secure { .. } | Ddl::Triggers { .. } if self.tag != "ALTER TABLE" => self
                .changed_note(id)
                .and_then(|part| now.iter().find(|found| found.source == Some((id, part)))),
            _ => now.iter().filter(|found| !is_new(found)).find(is_renamed),
        };
        let Some(main) = main.or(now.first()) else { return Vec::new() };
        if matches!(change, Ddl::CreateSchema { .. }) && main.kind == "schema" {
            return [vec![command(self.tag, main)], self.commands_within(SchemaId(id.0))].concat();
        }
        let Some(table) = self.after.table(TableId(id.0)) else { return vec![command(self.tag, main)] };
        // PostgreSQL makes the sequences, indexes and foreign keys of a table by commands of their own.
        let sequences = self.new_sequences(table);
        let mut rows: Vec<_> = sequences.iter().map(|found| command("CREATE SEQUENCE", found)).collect();
        rows.push(command(self.tag, main));
        if old.is_empty() && table.partition.is_none() {
            rows.extend(
                now.iter().filter(|found| found.kind == "index").map(|found| command("CREATE INDEX", found)),
            );
            rows.extend(table.foreign_keys.first().map(|_| command("ALTER TABLE", main)));
        }
        rows.extend(sequences.iter().map(|found| command("ALTER SEQUENCE", found)));
        rows
    }

    /// The commands for the relations that a CREATE SCHEMA has made within it.
    fn commands_within(&self, schema: SchemaId) -> Vec<Vec<Datum>> {
        let tables = self.after.tables_in(schema).map(|t| ("CREATE TABLE", t.id.into()));
        let others = self.after.objects_in(schema).filter_map(|o| match o {
            Object::View(_) => Some(("CREATE VIEW", o.id())),
            Object::Sequence(_) if o.references().is_empty() => Some(("CREATE SEQUENCE", o.id())),
            _ => None,
        });
        tables
            .chain(others)
            .flat_map(|(tag, id)| Made { tag, ..*self }.commands_of(&Ddl::Nothing, id))
            .collect()
    }

    fn new_sequences(&self, table: &TableRef) -> Vec<Identified> {
        let all =
            table.columns.iter().flat_map(|c| self.after.sequences_of(table.id, c.id)).map(|s| s.head.id);
        all.filter(|id| self.before.object(*id).is_none()).flat_map(|id| identified(self.after, id)).collect()
    }

    /// The trigger or the policy of a relation that is new or altered.
    fn changed_note(&self, id: ObjectId) -> Option<Part> {
        let (old, now) = (self.before.notes(id)?, self.after.notes(id)?);
        let trigger = now.triggers.iter().find(|t| !old.triggers.contains(t));
        let policy = now.security.policies.iter().find(|p| !old.security.policies.contains(p));
        trigger.map(|t| Part::Trigger(t.oid)).or(policy.map(|p| Part::Policy(p.oid)))
    }

    /// The rows of `pg_event_trigger_dropped_objects()`.
    pub fn dropped(&self) -> Vec<Vec<Datum>> {
        let (mut named, mut in_schemas, mut others) = (Vec::new(), BTreeSet::new(), Vec::new());
        for change in self.ddl.single_changes() {
            named.extend(self.subjects(change));
            for dropped in change.drops() {
                named.extend(dropped.schemas.iter().map(|id| ObjectId::from(*id)));
                match change {
                    Ddl::Drop(_) if !dropped.schemas.is_empty() => {
                        in_schemas.extend(dropped.roots.iter().copied())
                    }
                    Ddl::AlterTable { .. } => {}
                    _ => named.extend(&dropped.roots),
                }
                others.extend(dropped.tables.iter().map(|t| ObjectId::from(t.id)));
                others.extend(dropped.objects.iter().map(Object::id));
                others.extend(dropped.parts.iter().map(|(id, _)| *id));
            }
        }
        let users = named.iter().chain(&others).flat_map(|id| self.before.users(*id));
        let needing: BTreeSet<_> = users.filter(|r| r.bond == Bond::Normal).map(|r| r.from).collect();
        // Sequences and foreign keys go with a column.
        others.extend(named.iter().flat_map(|id| self.before.users(*id)).map(|r| r.from.0));
        others.sort_unstable();
        let (mut seen, mut rows) = (BTreeSet::new(), Vec::new());
        for (at, id) in named.iter().chain(&others).enumerate().filter(|(_, id)| seen.insert(**id)) {
            let gone = self.gone(*id);
            for found in &gone {
                // An object precedes its parts, a column its constraints, and these their indexes.
                let is_first =
                    found.kind == gone[0].kind && (found.source.is_some() || found.kind == "extension");
                let is_normal = found.source.is_some_and(|source| {
                    needing.contains(&source)
                        || source.1 == Part::Whole && in_schemas.contains(id) && at >= named.len()
                });
                rows.push(dropped_row(found, [at < named.len() && is_first, is_normal, id.is_temporary()]));
            }
        }
        rows
    }

    /// The dropped parts of an object. The columns of a dropped relation are not listed.
    fn gone(&self, id: ObjectId) -> Vec<Identified> {
        let left: BTreeSet<_> = identified(self.after, id).iter().map(|found| found.address).collect();
        let mut all = identified(self.before, id);
        all.retain(|found| !left.contains(&found.address) && (found.address.2 == 0 || !left.is_empty()));
        all.retain(|found| found.kind != "event trigger");
        all
    }
}

/// The rows of `pg_event_trigger_ddl_commands()` for a REINDEX of these indexes.
pub fn reindexed(catalog: &CatalogSnapshot, indexes: &[(TableId, IndexId)]) -> Vec<Vec<Datum>> {
    let row = |(table, index): &(TableId, IndexId)| {
        let source = Some((ObjectId::from(*table), Part::Index(*index)));
        let all = identified(catalog, (*table).into());
        all.iter().find(|found| found.source == source).map(|found| command("REINDEX", found))
    };
    indexes.iter().filter_map(row).collect()
}

/// The rows of `pg_event_trigger_ddl_commands()` for a statement about large objects.
pub fn of_large_objects(tag: &str, oids: &[u32]) -> Vec<Vec<Datum>> {
    const CLASS: i64 = 2613;
    let mut row = vec![Datum::Null; 9];
    (row[3], row[4], row[7]) = (tag.into(), "LARGE OBJECT".into(), Datum::Bool(false));
    if let [oid] = oids
        && !matches!(tag, "GRANT" | "REVOKE")
    {
        (row[0], row[1], row[2]) = (Datum::Int(CLASS), Datum::Int((*oid).into()), Datum::Int(0));
        (row[4], row[6]) = ("large object".into(), oid.to_string().into());
    }
    vec![row]
}

fn address(found: &Identified) -> Vec<Datum> {
    <[u32; 3]>::from(found.address).map(|number| Datum::Int(number.into())).to_vec()
}

fn command(tag: &str, found: &Identified) -> Vec<Datum> {
    let mut row = address(found);
    let is_in_schema = !matches!(&*found.kind, "trigger" | "policy");
    let schema = found.schema.as_deref().filter(|_| is_in_schema);
    row.extend([Some(tag), Some(&*found.kind), schema, Some(&*found.identity)].map(Datum::from));
    row.extend([Datum::Bool(false), Datum::Null]);
    row
}

fn dropped_row(found: &Identified, flags: [bool; 3]) -> Vec<Datum> {
    let array = |texts: &Vec<String>| {
        let elements = texts.iter().map(|text| Datum::from(text.as_str())).collect();
        Datum::Array(Arc::new(ArrayValue::new(DataType::Text, elements)))
    };
    let mut row = address(found);
    row.extend(flags.map(Datum::Bool));
    row.extend(
        [Some(&*found.kind), found.schema.as_deref(), found.name.as_deref(), Some(&*found.identity)]
            .map(Datum::from),
    );
    row.extend([&found.names, &found.args].map(array));
    row
}
