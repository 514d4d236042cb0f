//! The changes that make what was chosen of a backup.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_datum::{DataType, Result, SqlError, SqlState};
use meridian_types::Timestamp;

use super::choose::{Choice, Chooser};
use super::families::lay_apart;
use super::renumber::Renumber;
use super::roles::{addition, successor, with_addition};
use super::values::{Oids, following_list, lists_follow};
use super::{Carried, Wanted};
use crate::descriptor::{DatabaseDesc, TableDesc, TableRef};
use crate::foreign_key::ForeignKeyDesc;
use crate::ids::{DatabaseId, FIRST_USER_OID, SchemaId, TableId};
use crate::notes::{Notes, Part};
use crate::object::Object;
use crate::objects::is_derived;
use crate::role::{Attributes, RoleDesc, RoleId, Roles};
use crate::snapshot::{CatalogSnapshot, Relation};
use crate::store::{CatalogChange, Descriptor};

/// Bytes of a name.
const NAME_BYTES_MAX: usize = 63;

/// What is about to be made, but for its numbers.
#[derive(Debug)]
pub struct Landing {
    descriptors: Vec<Descriptor>,
    choice: Choice,
    /// The roles of the backup under the numbers that they have here.
    roles: BTreeMap<RoleId, RoleId>,
    /// Roles that are made; those without a number yet have another one than in the backup.
    new_roles: Vec<RoleDesc>,
    /// Additions to roles that exist already.
    additions: Vec<RoleDesc>,
    /// What needs a number, by its number in the backup.
    open: Vec<u32>,
    /// The partitions whose lists of values name objects, by their numbers in the backup, with the values' types.
    lists: BTreeMap<u32, DataType>,
}

/// What is made.
#[derive(Debug)]
pub struct Landed {
    /// The changes of the catalog, to be made together.
    pub changes: Vec<CatalogChange>,
    /// The catalog with them.
    pub snapshot: CatalogSnapshot,
    /// The tables that are made, by their numbers in the backup.
    pub tables: BTreeMap<TableId, TableRef>,
    /// The ids of the restored databases, in the backup and here.
    pub databases: Vec<(u32, u32)>,
    /// The same of the roles that exist here.
    pub roles: BTreeMap<RoleId, RoleId>,
    /// The same of all other objects that were made or found here.
    pub oids: BTreeMap<u32, u32>,
    numbers: BTreeMap<u32, u32>,
    additions: Vec<RoleDesc>,
}

impl Landed {
    /// The changes of roles that were there before, to be made with the others. They start from the `latest` catalog, since
    /// loading rows may take hours, and what was taken from a role meanwhile must not come back.
    pub fn role_changes(&self, latest: &CatalogSnapshot) -> Vec<CatalogChange> {
        let changed = self.additions.iter().filter_map(|addition| with_addition(latest.roles(), addition));
        changed.map(|role| CatalogChange::ReplaceRole(Box::new(role))).collect()
    }

    /// Lets the empty databases that are filled keep the slots and extensions that they have in the `latest` catalog.
    /// Returns `false` if there is no such database.
    pub fn keep_present(&mut self, latest: &CatalogSnapshot) -> bool {
        let mut fills = false;
        for change in &mut self.changes {
            if let CatalogChange::ReplaceDatabase(database) = change {
                *database = with_present(database, latest);
                fills = true;
            }
        }
        fills
    }

    /// The foreign keys of the new tables.
    pub fn foreign_keys(&self) -> impl Iterator<Item = &ForeignKeyDesc> {
        self.tables.values().flat_map(|table| &table.foreign_keys)
    }

    /// The number of something new by its number in the backup: of a storage, or a sequence's counter. What was there before keeps
    /// what it has.
    pub fn number(&self, old: u32) -> Option<u32> {
        self.numbers.get(&old).copied()
    }
}

impl Landing {
    /// Chooses what is wanted, and gives it names that are free.
    ///
    /// # Errors
    /// A name is taken, or something is needed that is neither wanted nor there.
    pub fn new(carried: &Carried, wanted: &Wanted, now: &CatalogSnapshot) -> Result<Landing> {
        let mut chooser = Chooser::new(carried, now);
        match wanted {
            Wanted::Cluster => {
                for database in carried.snapshot.databases() {
                    chooser.database(database, &database.name)?;
                }
                chooser.doubt_oids(true);
            }
            Wanted::Database { database, name } => {
                let found = carried.snapshot.database_by_id(*database);
                chooser.database(found.expect("a database of the backup"), name)?;
                chooser.doubt_oids(true);
            }
            Wanted::Tables { tables, database, rename } => {
                if let Some((Some(schema), _)) = rename {
                    let to = now.schema(*database, schema).map(|schema| schema.id);
                    let from = tables.first().and_then(|id| carried.snapshot.table(*id)).map(|t| t.schema);
                    let missing = format!("schema \"{schema}\" does not exist");
                    let to = to.ok_or_else(|| SqlError::new(SqlState::INVALID_SCHEMA_NAME, missing))?;
                    chooser.moved = from.map(|from| (from, to));
                }
                chooser.tables(tables, *database)?;
            }
        }
        let choice = chooser.choice;
        let is_chosen = |d: &&Descriptor| choice.made.contains(&d.id()) || choice.replaced.contains(&d.id());
        let descriptors = carried.descriptors.iter().filter(is_chosen).cloned().collect();
        let (roles, new_roles, additions) = (BTreeMap::new(), Vec::new(), Vec::new());
        let (old, follow) =
            (&carried.snapshot, lists_follow(now) && !matches!(wanted, Wanted::Tables { .. }));
        let list = |id: &u32| Some((*id, following_list(old, old.table(TableId(*id))?)?));
        let lists = choice.made.iter().filter(|_| follow).filter_map(list).collect();
        let mut landing =
            Landing { descriptors, choice, roles, new_roles, additions, open: Vec::new(), lists };
        landing.leave_out(carried);
        if let Wanted::Database { name, .. } = wanted {
            let databases = landing.descriptors.iter_mut().filter_map(|d| match d {
                Descriptor::Database(d) => Some(d),
                _ => None,
            });
            databases.for_each(|d| d.name.clone_from(name));
        }
        if let Wanted::Tables { tables, rename, .. } = wanted {
            let new_name = rename.as_ref().and_then(|(_, name)| Some((*tables.first()?, name.as_str())));
            landing.find_names(now, new_name)?;
            landing.check_type_names(now)?;
        }
        landing.choice.notices.extend(lay_apart(&mut landing.descriptors, wanted, now));
        landing.note_publications(carried, now);
        landing.find_roles(carried, now, *wanted == Wanted::Cluster);
        landing.find_open();
        Ok(landing)
    }

    fn leave_out(&mut self, carried: &Carried) {
        let Choice { made, left_out, unproven, .. } = &self.choice;
        for descriptor in &mut self.descriptors {
            match descriptor {
                Descriptor::Table(t) => {
                    let of_table = left_out.iter().filter(|(id, _)| *id == t.id).map(|(_, part)| *part);
                    for part in of_table.collect::<Vec<_>>() {
                        match part {
                            Part::Whole => carried.snapshot.detach(t),
                            part => t.remove(part),
                        }
                    }
                    t.notes.lineage.parents.retain(|parent| made.contains(&parent.0));
                    if t.notes.lineage.parents.is_empty() {
                        t.notes.hints.retain(|(_, hint), _| *hint != crate::Hint::Inherited);
                    }
                    let keys = t.foreign_keys.iter_mut().filter(|key| unproven.contains(&key.oid));
                    keys.for_each(|key| key.validated = false);
                    let checks = t.checks.iter_mut().filter(|check| unproven.contains(&check.oid));
                    checks.for_each(|check| check.validated = false);
                    (t.version, t.quiet_changes, t.valid_from) = (1, 0, Timestamp::ZERO);
                }
                Descriptor::Object(Object::Sequence(s)) => {
                    if s.owned_by.is_some_and(|(table, ..)| !made.contains(&table.0)) {
                        Arc::make_mut(s).owned_by = None;
                    }
                }
                Descriptor::Database(_) | Descriptor::Schema(_) | Descriptor::Object(_) => {}
            }
        }
    }

    /// Gives tables and what goes with them names that are free in their schemas. The name of a table has to be free,
    /// unless it is a partition or a child of one that gets a new name. Indexes and sequences may get others.
    fn find_names(&mut self, now: &CatalogSnapshot, new_name: Option<(TableId, &str)>) -> Result<()> {
        let Choice { there, notices, .. } = &mut self.choice;
        let mut given: BTreeSet<(SchemaId, String)> = BTreeSet::new();
        let is_there = |schema: SchemaId, name: &str| {
            there.get(&schema.0).copied().map(SchemaId).is_some_and(|schema| {
                now.relation_in(schema, name).is_some() || now.type_in(schema, name).is_some_and(is_composite)
            })
        };
        // Takes the first free name that is `wish` or has a number after it.
        let mut take = |schema: SchemaId, wish: &str| {
            let numbered = |n: u32| {
                let number = if n == 0 { String::new() } else { n.to_string() };
                let end = wish.floor_char_boundary(NAME_BYTES_MAX - number.len());
                format!("{}{number}", &wish[..end])
            };
            let found = (0..)
                .map(numbered)
                .find(|name| !is_there(schema, name) && given.insert((schema, name.clone())));
            found.expect("there are more numbers than relations")
        };
        let tables = self.descriptors.iter_mut().filter_map(|descriptor| match descriptor {
            Descriptor::Table(table) => Some(table),
            _ => None,
        });
        let (named, parts): (Vec<_>, Vec<_>) =
            tables.partition(|t| new_name.is_none_or(|(id, _)| id == t.id));
        let mut renamed: Vec<(String, String)> = Vec::new();
        for t in named {
            if let Some((_, name)) = new_name {
                renamed.push((std::mem::replace(&mut t.name, name.to_owned()), name.to_owned()));
            }
            if take(t.schema, &t.name) != t.name {
                let message = format!("relation \"{}\" already exists", t.name);
                return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message)
                    .with_hint("Restore it under another name: RESTORE TABLE ... FROM ... INTO new_name."));
            }
        }
        for t in parts {
            // `log_2024` of a table that is `earlier` now becomes `earlier_2024`.
            let wish = match renamed.first().filter(|_| is_there(t.schema, &t.name)) {
                Some((old, new)) => match t.name.strip_prefix(old.as_str()) {
                    Some(rest) => format!("{new}{rest}"),
                    None => format!("{new}_{}", t.name),
                },
                None => t.name.clone(),
            };
            let name = take(t.schema, &wish);
            if name != t.name {
                notices.push(format!("table \"{}\" is restored as \"{name}\"", t.name));
                renamed.push((std::mem::replace(&mut t.name, name.clone()), name));
            }
        }
        let mut free = |schema: SchemaId, name: &mut String| {
            // `t_pkey` of a table that is `u` now becomes `u_pkey`.
            let is_of = |old: &str| name.strip_prefix(old).is_some_and(|rest| rest.starts_with('_'));
            if let Some((old, new)) =
                renamed.iter().filter(|(old, _)| is_of(old)).max_by_key(|(old, _)| old.len())
            {
                *name = format!("{new}{}", &name[old.len()..]);
            }
            *name = take(schema, name);
        };
        for descriptor in &mut self.descriptors {
            match descriptor {
                Descriptor::Table(t) => {
                    let named: Vec<_> = t.all_indexes().filter(|i| t.is_named(i)).map(|i| i.id).collect();
                    let schema = t.schema;
                    let TableDesc { primary, indexes, .. } = &mut **t;
                    let all = std::iter::once(primary).chain(indexes);
                    all.filter(|i| named.contains(&i.id)).for_each(|i| free(schema, &mut i.name));
                }
                Descriptor::Object(o @ (Object::Sequence(_) | Object::View(_))) => {
                    let head = o.head_mut();
                    let old = head.name.clone();
                    free(head.schema, &mut head.name);
                    if new_name.is_none() && head.name != old {
                        let name = &head.name;
                        notices.push(format!(
                            "\"{old}\" already exists: the restored objects use a copy, \"{name}\""
                        ));
                    }
                }
                Descriptor::Database(_) | Descriptor::Schema(_) | Descriptor::Object(_) => {}
            }
        }
        Ok(())
    }

    /// Refuses a second type of one name. A table or a view is the type of its rows, and a composite type is a relation.
    fn check_type_names(&self, now: &CatalogSnapshot) -> Result<()> {
        let there = |schema: SchemaId| self.choice.there.get(&schema.0).copied().map(SchemaId);
        // A new schema has only its id in the backup, which may be that of another one here.
        let home = |schema: SchemaId| there(schema).ok_or(schema);
        let mut new_types = BTreeSet::new();
        for descriptor in &self.descriptors {
            if let Descriptor::Object(Object::Type(ty)) = descriptor {
                new_types.insert((home(ty.head.schema), ty.head.name.as_str()));
            }
        }
        for descriptor in &self.descriptors {
            let (schema, name, as_type) = match descriptor {
                Descriptor::Table(table) => (table.schema, table.name.as_str(), None),
                Descriptor::Object(Object::View(view)) => (view.head.schema, view.head.name.as_str(), None),
                Descriptor::Object(o @ Object::Type(_)) => (o.head().schema, o.head().name.as_str(), Some(o)),
                _ => continue,
            };
            let relation = there(schema).and_then(|schema| now.relation_in(schema, name));
            if matches!(relation, Some(Relation::Table(_) | Relation::Object(Object::View(_))))
                || there(schema).is_some_and(|schema| now.type_in(schema, name).is_some())
                || (as_type.is_none() && new_types.contains(&(home(schema), name)))
            {
                let message = format!("type \"{name}\" already exists");
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
            if relation.is_some() && as_type.is_some_and(is_composite) {
                let message = format!("relation \"{name}\" already exists");
                return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
            }
        }
        Ok(())
    }

    /// Names the existing slots and publications that will have restored tables. A restore logs no changes.
    fn note_publications(&mut self, carried: &Carried, now: &CatalogSnapshot) {
        let there = |id: u32| self.choice.there.get(&id).copied();
        let homes = self.descriptors.iter().filter_map(|descriptor| match descriptor {
            Descriptor::Table(table) if table.is_publishable() => Some(table.schema),
            _ => None,
        });
        let homes: BTreeSet<SchemaId> = homes.collect();
        let schemas: BTreeSet<SchemaId> = homes.iter().filter_map(|id| there(id.0).map(SchemaId)).collect();
        let database = |id: &SchemaId| there(carried.snapshot.schema_by_id(*id)?.database.0).map(DatabaseId);
        let databases: BTreeSet<DatabaseId> = homes.iter().filter_map(database).collect();
        let slots = databases.iter().filter_map(|id| now.database_by_id(*id)).flat_map(|d| d.logged_slots());
        self.choice
            .notices
            .extend(slots.map(|(name, _)| format!("slot \"{name}\" does not send the restored rows")));
        let publications = databases.into_iter().flat_map(|database| now.publications(database));
        let covering =
            publications.filter(|p| p.all_tables || p.schemas.iter().any(|id| schemas.contains(id)));
        self.choice.notices.extend(covering.map(|p| {
            let name = &p.head.name;
            format!(
                "publication \"{name}\" does not send the restored rows: its subscribers must copy the tables"
            )
        }));
    }

    /// This cluster's own roles are known by their ids, and others by their names. A backup of the whole cluster brings
    /// those that are not there.
    fn find_roles(&mut self, carried: &Carried, now: &CatalogSnapshot, brings_roles: bool) {
        let mut missing = Vec::new();
        let databases = self.descriptors.iter().filter(|d| matches!(d, Descriptor::Database(_)));
        let databases: BTreeSet<u32> = databases.map(Descriptor::id).collect();
        let built_in = Roles::default();
        let own = |role: &RoleDesc| successor(role, now.roles()).filter(|_| carried.is_own);
        let taken: BTreeSet<RoleId> =
            carried.snapshot.roles().iter().filter_map(|role| Some(own(role)?.id)).collect();
        // Objects know their owners by name. All are renamed at once, since roles may have exchanged their names.
        let mut owners: BTreeMap<&str, String> = BTreeMap::new();
        for role in carried.snapshot.roles().iter() {
            let namesake =
                now.roles().named(&role.name).filter(|same| brings_roles || !taken.contains(&same.id));
            if let Some(same) = own(role).or(namesake.map(|same| &**same)) {
                self.roles.insert(role.id, same.id);
                owners.insert(&role.name, same.name.clone());
                let (name, added) = (&role.name, addition(role, &databases, brings_roles));
                let verifier = added.as_ref().and_then(|added| added.verifier.as_ref());
                if verifier.is_some_and(|new| same.verifier.as_ref() != Some(new)) {
                    self.choice
                        .notices
                        .push(format!("role \"{name}\" gets the password that it has in the backup"));
                } else if brings_roles && built_in.get(role.id).is_none() {
                    self.choice.notices.push(format!(
                        "role \"{name}\" already exists: it keeps its own password, attributes and memberships"
                    ));
                }
                self.additions.extend(added);
            } else if brings_roles {
                // One that follows from the name is the same everywhere.
                if is_derived(role.id.0) && now.roles().get(role.id).is_none() {
                    self.roles.insert(role.id, role.id);
                }
                self.new_roles.push((**role).clone());
            } else if self.descriptors.iter_mut().any(|d| *owner_of(d) == role.name || restricts(d, role.id))
            {
                owners.insert(&role.name, self.add_custodian(role, carried, now));
            } else {
                missing.push(&**role);
            }
        }
        for owner in self.descriptors.iter_mut().map(owner_of) {
            if let Some(name) = owners.get(owner.as_str()) {
                owner.clone_from(name);
            }
        }
        let with_settings = missing.iter().filter(|role| addition(role, &databases, false).is_some());
        self.choice.notices.extend(with_settings.map(|role| {
            format!("role \"{}\" does not exist: its settings in the database are left out", role.name)
        }));
        let mut forgotten = BTreeSet::new();
        for notes in self.descriptors.iter_mut().map(notes_of) {
            for role in missing.iter().filter(|role| notes.mention(role.id)) {
                forgotten.insert(role.name.clone());
            }
            missing.iter().for_each(|role| notes.forget(role.id));
        }
        let notices = forgotten.into_iter();
        let notices =
            notices.map(|role| format!("role \"{role}\" does not exist: what was granted to it is left out"));
        self.choice.notices.extend(notices);
    }

    /// Gives the objects of a missing owner to a new role that can do nothing else. Views, SECURITY DEFINER functions and
    /// row TTL run with their owner's rights, so they must not pass to the superuser who restores. The role also keeps
    /// restrictive policies from being lost. Returns its name.
    fn add_custodian(&mut self, owner: &RoleDesc, carried: &Carried, now: &CatalogSnapshot) -> String {
        let numbered = |n: u32| {
            let end = if n == 0 { "_restored".to_owned() } else { format!("_restored{n}") };
            format!("{}{end}", &owner.name[..owner.name.floor_char_boundary(NAME_BYTES_MAX - end.len())])
        };
        let is_free = |name: &String| {
            [now, &carried.snapshot].iter().all(|catalog| catalog.roles().named(name).is_none())
                && self.new_roles.iter().all(|role| role.name != *name)
        };
        let name = (0..u32::MAX).map(numbered).find(is_free).expect("there are more numbers than roles");
        self.choice.notices.push(format!(
            "role \"{}\" does not exist: its objects, grants and policies go to the new role \"{name}\", which cannot log in",
            owner.name
        ));
        self.new_roles.push(RoleDesc::new(owner.id, &name, Attributes::PLAIN));
        name
    }

    /// Notes all numbers that are not known yet.
    fn find_open(&mut self) {
        let open = RefCell::new(BTreeSet::new());
        let Choice { made, there, .. } = &self.choice;
        let note = |id: u32| {
            let is_given = id >= FIRST_USER_OID && !is_derived(id) || made.contains(&id);
            if is_given && !there.contains_key(&id) {
                open.borrow_mut().insert(id);
            }
            id
        };
        let renumber = Renumber { id: &note, role: &|role| role };
        for descriptor in &self.descriptors {
            renumber.descriptor(descriptor.clone());
        }
        self.open = open.into_inner().into_iter().collect();
    }

    /// The ids of the existing objects that stand for those of the backup, by their ids there.
    pub fn borrowed(&self) -> &BTreeMap<u32, u32> {
        &self.choice.there
    }

    /// What the client that restores should know.
    pub fn notices(&self) -> &[String] {
        &self.choice.notices
    }

    /// How many numbers are needed.
    pub fn numbers(&self) -> usize {
        self.open.len() + self.new_roles.iter().filter(|role| !self.roles.contains_key(&role.id)).count()
    }

    /// Makes the changes, with numbers that nothing has.
    ///
    /// # Panics
    /// When there are fewer than [`Landing::numbers`].
    pub fn land(self, now: &CatalogSnapshot, numbers: &[u32]) -> Landed {
        assert!(numbers.len() >= self.numbers(), "everything gets a number");
        let Landing { descriptors, choice, mut roles, new_roles, additions, open, lists } = self;
        let mut numbers = numbers.iter().copied();
        let new: BTreeMap<u32, u32> = open.into_iter().zip(numbers.by_ref()).collect();
        let mut ids = choice.there;
        ids.extend(&new);
        let mut changes = Vec::new();
        for role in &new_roles {
            roles.entry(role.id).or_insert_with(|| RoleId(numbers.next().expect("everything gets a number")));
        }
        let id = |id: u32| ids.get(&id).copied().unwrap_or(id);
        let of_role = |role: RoleId| roles.get(&role).copied().unwrap_or(role);
        let renumbered = |mut role: RoleDesc| {
            role.id = of_role(role.id);
            role.memberships.iter_mut().for_each(|m| (m.of, m.by) = (of_role(m.of), of_role(m.by)));
            let databases = role.settings.iter_mut().filter_map(|s| s.database.as_mut());
            databases.for_each(|database| *database = DatabaseId(id(database.0)));
            role
        };
        changes
            .extend(new_roles.into_iter().map(|role| CatalogChange::CreateRole(Box::new(renumbered(role)))));
        let additions = additions.into_iter().map(renumbered).collect();
        let renumber = Renumber { id: &id, role: &of_role };
        let databases = descriptors.iter().filter(|d| matches!(d, Descriptor::Database(_)));
        let databases = databases.map(|d| (d.id(), id(d.id()))).collect();
        let oids = Oids::new(&ids, &roles, true);
        let (mut next, mut tables) = (Vec::new(), Vec::new());
        for descriptor in descriptors {
            let old = descriptor.id();
            let is_there = choice.replaced.contains(&old);
            let descriptor = match renumber.descriptor(descriptor) {
                // The backup's slots stay behind.
                Descriptor::Database(database) => Descriptor::Database(database.with_logged_slots(&[])),
                Descriptor::Table(mut table) => {
                    if let (Some(of), Some(ty)) = (&mut table.partition, lists.get(&old)) {
                        oids.renumber_list(&mut of.bound, ty);
                    }
                    Descriptor::Table(table)
                }
                other => other,
            };
            next.push((descriptor.id(), Some(descriptor.clone()), None));
            changes.push(match descriptor {
                Descriptor::Database(d) if is_there => CatalogChange::ReplaceDatabase(d),
                Descriptor::Database(d) => CatalogChange::CreateDatabase(d),
                Descriptor::Schema(s) if is_there => CatalogChange::ReplaceSchema(s),
                Descriptor::Schema(s) => CatalogChange::CreateSchema(s),
                Descriptor::Table(t) => {
                    tables.push((TableId(old), t.id));
                    CatalogChange::CreateTable(t)
                }
                Descriptor::Object(o) => CatalogChange::CreateObject(o),
            });
        }
        let snapshot = now.changed(now.version(), now.read_at(), next);
        let made = |id: TableId| snapshot.table(id).cloned().expect("the table was made");
        let tables = tables.into_iter().map(|(old, new)| (old, made(new))).collect();
        Landed { changes, tables, snapshot, databases, roles, oids: ids, numbers: new, additions }
    }
}

/// A restored database with the slots and extensions of the empty one that it fills.
fn with_present(database: &DatabaseDesc, now: &CatalogSnapshot) -> DatabaseDesc {
    let Some(present) = now.database_by_id(database.id) else { return database.clone() };
    let mut merged = database.with_logged_slots(&present.logged_slots());
    for (name, schema) in &present.notes.extensions {
        if !merged.notes.extensions.contains_key(name) {
            merged.notes.extensions.insert(name.clone(), *schema);
            let owner = present.notes.extension_owners.get(name);
            merged.notes.extension_owners.extend(owner.map(|owner| (name.clone(), *owner)));
        }
    }
    merged
}

fn is_composite(object: &Object) -> bool {
    matches!(object, Object::Type(ty) if ty.relation().is_some())
}

/// `true` if a restrictive policy of the descriptor names the role.
fn restricts(descriptor: &Descriptor, role: RoleId) -> bool {
    matches!(descriptor, Descriptor::Table(table)
        if table.notes.security.policies.iter().any(|policy| !policy.permissive && policy.roles.contains(&role)))
}

fn notes_of(descriptor: &mut Descriptor) -> &mut Notes {
    match descriptor {
        Descriptor::Database(d) => &mut d.notes,
        Descriptor::Schema(s) => &mut s.notes,
        Descriptor::Table(t) => &mut t.notes,
        Descriptor::Object(o) => &mut o.head_mut().notes,
    }
}

fn owner_of(descriptor: &mut Descriptor) -> &mut String {
    match descriptor {
        Descriptor::Database(d) => &mut d.owner,
        Descriptor::Schema(s) => &mut s.owner,
        Descriptor::Table(t) => &mut t.owner,
        Descriptor::Object(o) => &mut o.head_mut().owner,
    }
}
