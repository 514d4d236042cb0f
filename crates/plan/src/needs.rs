//! What a statement has to be allowed.
//!
//! The binder gathers what a plan reads and writes. The privileges of the role that runs it are compared at each run, since
//! the plan may be older than they are; a role that was found to have them is not asked again in the same catalog.

use std::sync::atomic::{AtomicU64, Ordering};

use meridian_catalog::{
    Authority, CatalogSnapshot, ColumnId, Object, ObjectId, Part, Privileges, Securable, TableId,
    permission_denied,
};
use meridian_datum::{Result, SqlError, SqlState};

use crate::moment::Moment;

/// Rows of a table or a view that a statement touches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Access {
    /// The table or the view.
    pub object: ObjectId,
    /// The columns that it reads; `None` where it reads nothing.
    pub select: Option<Vec<ColumnId>>,
    /// The columns that it gives values in new rows.
    pub insert: Option<Vec<ColumnId>>,
    /// The columns that it changes; none of them for a row that is locked.
    pub update: Option<Vec<ColumnId>>,
    /// What is about whole rows: `DELETE`.
    pub whole: Privileges,
    /// The role that must be allowed to, where that is not the one that runs the statement: the owner of a view.
    pub owner: Option<String>,
}

/// One thing that a statement has to be allowed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Need {
    /// Rows.
    Rows(Access),
    /// Any one of these privileges on a routine or a sequence.
    On(ObjectId, Privileges),
    /// To be a superuser, or the error says that permission is denied for this.
    Superuser(&'static str),
    /// The same, or to be a member of all these predefined roles.
    Member(&'static str, &'static [&'static str]),
    /// To be among the readers of a virtual table. Within a view, the named owner must be, and not the caller.
    Virtual(std::sync::Arc<meridian_catalog::VirtualTable>, Option<String>),
    /// What another role has to be allowed: the owner of a materialized view, whose query runs as that role.
    Of(String, Box<Need>),
    /// The needs of a query that reads another time. They name objects of that time's catalog.
    At(Moment, Vec<Need>),
    /// Rights are looked up in rows, so a bounded staleness does not apply. The choice of the snapshot meets this need.
    Lookup,
}

/// All that a statement has to be allowed.
#[derive(Debug, Default)]
pub struct Needs {
    list: Vec<Need>,
    /// The authority that had it all last; 0 for none.
    met_by: AtomicU64,
}

impl Clone for Needs {
    fn clone(&self) -> Self {
        Needs::from(self.list.clone())
    }
}

impl From<Vec<Need>> for Needs {
    fn from(list: Vec<Need>) -> Self {
        Needs { list, met_by: AtomicU64::new(0) }
    }
}

impl Needs {
    /// Whether everybody may run the statement.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// `true` if the statement looks rights up in rows.
    pub fn has_lookups(&self) -> bool {
        self.list.contains(&Need::Lookup)
    }

    /// Each need.
    pub fn all(&self) -> &[Need] {
        &self.list
    }

    /// Whether a superuser has to be asked, too: the owner of a view may not be one.
    fn is_for_others(&self) -> bool {
        self.list.iter().any(Need::is_for_others)
    }

    /// Refuses a role that lacks something. `number` is another one for each authority that was worked out.
    ///
    /// # Errors
    /// 42501 with what it lacks first.
    pub fn check(
        &self,
        who: &Authority,
        number: u64,
        snapshot: &CatalogSnapshot,
        database: &str,
    ) -> Result<()> {
        if self.list.is_empty() || self.met_by.load(Ordering::Relaxed) == number {
            return Ok(());
        }
        self.check_anew(who, snapshot, database)?;
        self.met_by.store(number, Ordering::Relaxed);
        Ok(())
    }

    /// Like [`Self::check`], for an authority without a number.
    ///
    /// # Errors
    /// 42501 with what it lacks first.
    pub fn check_anew(&self, who: &Authority, snapshot: &CatalogSnapshot, database: &str) -> Result<()> {
        if who.is_superuser() && !self.is_for_others() {
            return Ok(());
        }
        check_all(&self.list, who, snapshot, database)
    }
}

fn check_all(needs: &[Need], who: &Authority, snapshot: &CatalogSnapshot, database: &str) -> Result<()> {
    for need in needs {
        need.check(who, snapshot, database)?;
        if snapshot.present().is_some() {
            need.check_definer(who, snapshot)?;
        }
    }
    Ok(())
}

impl Need {
    fn is_for_others(&self) -> bool {
        matches!(
            self,
            Need::Of(..)
                | Need::At(..)
                | Need::Virtual(_, Some(_))
                | Need::Rows(Access { owner: Some(_), .. })
        )
    }

    /// Refuses a SECURITY DEFINER routine in a read of the past. It may look its caller up in rows, and would then lend
    /// its owner's rights to a role that has since lost them.
    fn check_definer(&self, who: &Authority, snapshot: &CatalogSnapshot) -> Result<()> {
        let id = match self {
            Need::On(id, _) => *id,
            Need::Of(_, need) => return need.check_definer(who, snapshot),
            _ => return Ok(()),
        };
        match snapshot.object(id) {
            Some(Object::Routine(routine)) if routine.is_definer && !who.is(&routine.head.owner) => {
                Err(permission_denied("function", &routine.head.name)
                    .with_detail(
                        "In a read of the past, only its owner may call a SECURITY DEFINER function.",
                    )
                    .with_hint(
                        "Call it without AS OF SYSTEM TIME, an imported snapshot or an exact read_staleness.",
                    ))
            }
            _ => Ok(()),
        }
    }

    fn check(&self, who: &Authority, snapshot: &CatalogSnapshot, database: &str) -> Result<()> {
        match self {
            Need::Rows(access) => match &access.owner {
                None => access.check(who, snapshot),
                // In the past, what has been dropped since is closed even to the owner of a view over it.
                Some(_) if who.is_superuser() && access.reads_dropped(snapshot) => Ok(()),
                Some(owner) => access.check(&Authority::of(snapshot, owner, database, true), snapshot),
            },
            Need::On(id, wanted) => {
                if who.is_superuser() || !who.may(snapshot, *id, Part::Whole).common(*wanted).is_empty() {
                    return Ok(());
                }
                let (kind, name, _) = snapshot.owned(*id).unwrap_or_default();
                Err(permission_denied(kind, name))
            }
            Need::Of(role, need) => {
                need.check(&Authority::of(snapshot, role, database, true), snapshot, database)
            }
            Need::At(moment, needs) => check_all(needs, who, moment.catalog(), database),
            Need::Lookup => Ok(()),
            Need::Virtual(table, owner) => {
                let owner = owner.as_ref().map(|owner| Authority::of(snapshot, owner, database, true));
                if table.readers.include(owner.as_ref().unwrap_or(who), snapshot) {
                    return Ok(());
                }
                let kind = if table.is_view && table.schema != "meridian" { "view" } else { "table" };
                Err(permission_denied(kind, table.name))
            }
            Need::Superuser(_) if who.is_superuser() => Ok(()),
            Need::Superuser(what) => {
                let message = format!("permission denied for {what}");
                Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
            }
            Need::Member(what, roles) => {
                let is_member =
                    |name: &&str| snapshot.roles().named(name).is_some_and(|r| who.is_member(r.id));
                if roles.iter().all(is_member) {
                    return Ok(());
                }
                let message = format!("permission denied for {what}");
                let roles = roles.join("\" and \"");
                Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
                    .with_hint(format!("It takes a superuser, or a member of \"{roles}\".")))
            }
        }
    }
}

impl Access {
    /// `true` in a read of the past if the object, or a column that is read, has been dropped since.
    fn reads_dropped(&self, past: &CatalogSnapshot) -> bool {
        let Some(present) = past.present() else { return false };
        let has = |catalog: &CatalogSnapshot, id: ColumnId| {
            catalog
                .table(TableId(self.object.0))
                .is_some_and(|table| table.columns.iter().any(|c| c.id == id))
        };
        past.owned(self.object).is_some() && present.owned(self.object).is_none()
            || self.select.iter().flatten().any(|id| has(past, *id) && !has(present, *id))
    }

    fn check(&self, who: &Authority, snapshot: &CatalogSnapshot) -> Result<()> {
        if who.is_superuser() {
            return Ok(());
        }
        let may = who.may(snapshot, self.object, Part::Whole);
        let columns = |columns: &Option<Vec<ColumnId>>, wanted: Privileges| {
            let Some(columns) = columns else { return true };
            may.has(wanted) || who.may_with_columns(snapshot, self.object, columns, wanted)
        };
        let is_allowed = may.has(self.whole)
            && columns(&self.select, Privileges::SELECT)
            && columns(&self.insert, Privileges::INSERT)
            && columns(&self.update, Privileges::UPDATE);
        if is_allowed {
            return Ok(());
        }
        let (kind, name, _) = snapshot.owned(self.object).unwrap_or(("table", "", ""));
        let kind = if kind == Securable::Table.word() { "table" } else { kind };
        Err(permission_denied(kind, name))
    }
}
