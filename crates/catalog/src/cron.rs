//! The objects of the extension pg_cron. They are ordinary objects in the schema `cron`, made by its script.

use crate::descriptor::{DatabaseDesc, SchemaDesc, TableRef};
use crate::ids::ObjectId;
use crate::notes::Part;
use crate::object::Object;
use crate::privilege::{AccessList, Authority, Grant, Privileges};
use crate::role::RoleId;
use crate::snapshot::{CatalogSnapshot, Relation};

/// The extension's name.
pub const PG_CRON: &str = "pg_cron";

/// The relations whose contents belong to the user, so that dumps have them.
const WITH_DATA: [&str; 4] = ["job", "jobid_seq", "job_run_details", "runid_seq"];
const VIEWS: [&str; 3] = ["job_ids", "own_jobs", "writable_jobs"];
/// The columns of `writable_jobs` that a role may set in its own jobs.
const CHOSEN_BY_CALLER: [&str; 5] = ["jobname", "schedule", "command", "database", "active"];
const ROUTINES: [&str; 6] =
    ["schedule", "schedule_in_database", "unschedule", "alter_job", "database_name", "store_job"];

/// The extension in one database.
#[derive(Clone, Copy)]
pub struct Cron<'a> {
    catalog: &'a CatalogSnapshot,
    database: &'a DatabaseDesc,
    /// The schema `cron`.
    pub schema: &'a SchemaDesc,
}

impl CatalogSnapshot {
    /// The extension pg_cron, if the database has it.
    pub fn cron(&self, database: &str) -> Option<Cron<'_>> {
        let database =
            self.database(database).filter(|database| database.notes.extensions.contains_key(PG_CRON))?;
        Some(Cron { catalog: self, database, schema: self.schema(database.id, "cron")? })
    }

    /// The most that roles other than the owner may do with a view of the extension; `None` for other objects.
    ///
    /// The views pass the policy of `cron.job` by, so any further write could make a job for another role. Neither
    /// `pg_write_all_data` nor a GRANT on all tables of the schema may add one.
    pub(crate) fn cron_view_privileges(&self, id: ObjectId, part: Part) -> Option<Privileges> {
        let view @ Object::View(_) = self.object(id)? else { return None };
        let is_chosen_by_caller =
            || CHOSEN_BY_CALLER.iter().any(|name| view.column(name).map(Part::Column) == Some(part));
        let writes = match view.head().name.as_str() {
            "own_jobs" => Privileges::DELETE,
            "writable_jobs" if is_chosen_by_caller() => Privileges::INSERT.and(Privileges::UPDATE),
            "writable_jobs" | "job_ids" => Privileges::NONE,
            _ => return None,
        };
        let schema = self.schema_by_id(view.head().schema)?;
        let cron = self.cron(&self.database_by_id(schema.database)?.name)?;
        (cron.schema.id == schema.id).then(|| Privileges::SELECT.and(writes))
    }
}

impl<'a> Cron<'a> {
    /// `cron.job`, if a superuser owns the extension's objects. Its rows run as any role, and the scheduler reads them
    /// as `root`.
    pub fn jobs(self) -> Option<TableRef> {
        let is_trusted = |id: ObjectId| {
            let is_superuser =
                |owner| Authority::of(self.catalog, owner, &self.database.name, true).is_superuser();
            self.catalog.owned(id).is_some_and(|(.., owner)| is_superuser(owner))
        };
        match self.catalog.relation_in(self.schema.id, "job")? {
            Relation::Table(table) if self.members().all(is_trusted) => Some(table),
            _ => None,
        }
    }

    fn relation(self, name: &str) -> Option<ObjectId> {
        match self.catalog.relation_in(self.schema.id, name)? {
            Relation::Table(table) => Some(table.id.into()),
            Relation::Object(object) => Some(object.id()),
            Relation::Virtual(_) | Relation::Index(..) => None,
        }
    }

    /// The value of `pg_extension.extconfig`.
    pub fn with_data(self) -> impl Iterator<Item = ObjectId> + 'a {
        WITH_DATA.into_iter().filter_map(move |name| self.relation(name))
    }

    /// Its tables, sequences and views.
    pub fn relations(self) -> impl Iterator<Item = ObjectId> + 'a {
        self.with_data().chain(VIEWS.into_iter().filter_map(move |name| self.relation(name)))
    }

    /// Its functions.
    pub fn routines(self) -> impl Iterator<Item = ObjectId> + 'a {
        let named = move |name| self.catalog.routines_in(self.schema.id, name).map(|routine| routine.head.id);
        ROUTINES.into_iter().flat_map(named)
    }

    /// The access lists that the extension's script gives a member, where they are not the default.
    pub fn initial_grants(self, id: ObjectId) -> Vec<(Part, AccessList)> {
        use Privileges as P;
        let Some(((_, name, owner), kind)) = self.catalog.owned(id).zip(self.catalog.securable(id)) else {
            return Vec::new();
        };
        let owner = self.catalog.roles().id_of(owner);
        let to_public = |privileges| Grant { to: RoleId::PUBLIC, by: owner, privileges, options: P::NONE };
        let mut whole = kind.default_list(owner);
        match name {
            "schedule_in_database" | "alter_job" => whole.0.retain(|grant| grant.to != RoleId::PUBLIC),
            "job" | "runid_seq" | "job_ids" | "writable_jobs" => whole.0.push(to_public(P::SELECT)),
            "job_run_details" | "own_jobs" => whole.0.push(to_public(P::SELECT.and(P::DELETE))),
            "jobid_seq" => whole.0.push(to_public(P::SELECT.and(P::USAGE))),
            _ => return Vec::new(),
        }
        let writable = self.catalog.object(id).filter(|_| name == "writable_jobs");
        let columns = CHOSEN_BY_CALLER.into_iter().filter_map(|column| {
            let privileges = if column == "jobname" { P::INSERT } else { P::INSERT.and(P::UPDATE) };
            Some((Part::Column(writable?.column(column)?), AccessList(vec![to_public(privileges)])))
        });
        std::iter::once((Part::Whole, whole)).chain(columns).collect()
    }

    /// All its objects. Only DROP EXTENSION drops them.
    pub fn members(self) -> impl Iterator<Item = ObjectId> + 'a {
        std::iter::once(self.schema.id.into()).chain(self.relations()).chain(self.routines())
    }
}
