//! Large objects when their database is restored or dropped.
//!
//! A restore may fill an empty database that exists already. Its keys can be read and written meanwhile, so ordinary
//! transactions load them, and remove them after a failure.

use meridian_catalog::{CatalogChange, CatalogSnapshot, DatabaseId, JobWork, Landed, TableId};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::large_object::Head;
use meridian_exec::sql_error;
use meridian_exec::table::corrupted;
use meridian_keys::large_object::{Section, Space, parse};
use meridian_kv_api::KvWrite;
use meridian_types::Span;

use super::rows::Pages;
use super::source::Rows;
use crate::DdlServices;
use crate::jobs::{Directive, Running};
use crate::rows::commit_writes;

impl DdlServices {
    fn present_rows(&self, span: Span) -> Result<Rows> {
        Ok(Rows::new(&*self.kv, self.kv.now().map_err(sql_error)?.latest(), span))
    }

    async fn has_large_objects(&self, space: Space) -> Result<bool> {
        Ok(self.present_rows(space.section(Section::Heads))?.next_page().await?.is_some())
    }

    /// The job that removes the large objects of a dropped database, if it has any.
    pub(crate) async fn drop_large_objects(&self, database: DatabaseId) -> Result<Option<CatalogChange>> {
        let space = Space::of(database.0);
        if !self.has_large_objects(space).await? {
            return Ok(None);
        }
        let work =
            JobWork::Clean { storage: TableId(space.storage()), index: None, forget: false, unread: false };
        let job = self.queued(work, None, "pg_largeobject", &self.statement_text).await?;
        Ok(Some(CatalogChange::SetJob(Box::new(job))))
    }
}

/// Refuses to restore into a database that has large objects.
pub(super) async fn check_empty(services: &DdlServices, space: Space) -> Result<()> {
    if !services.has_large_objects(space).await? {
        return Ok(());
    }
    Err(SqlError::new(SqlState::DUPLICATE_DATABASE, "the database already exists, and has large objects")
        .with_hint("Restore it under another name: RESTORE DATABASE ... FROM ... INTO new_name."))
}

/// Removes what a failed restore has loaded into a database that exists.
pub(super) async fn clear(services: &DdlServices, space: Space) -> Result<()> {
    let mut rows = services.present_rows(space.span())?;
    while let Some(page) = rows.next_page().await? {
        let writes = page.into_iter().map(|(key, _)| KvWrite { key, value: None }).collect();
        commit_writes(&*services.kv, writes).await.map_err(sql_error)?;
    }
    Ok(())
}

/// Loads the objects of one database. `then` is the backup's catalog, and `heir` gets what missing roles owned.
pub(super) async fn load(
    services: &DdlServices,
    running: &Running,
    (then, landed, heir): (&CatalogSnapshot, &Landed, &str),
    mut pages: Pages,
    into: Space,
) -> Result<Directive> {
    let heir = landed.snapshot.roles().id_of(heir);
    while let Some(page) = pages.next().await? {
        match running.directive() {
            Directive::Go => running.count(page.len() as u64),
            stopped => return Ok(stopped),
        };
        let mut writes = Vec::with_capacity(page.len());
        for (key, mut value) in page {
            let (section, oid, number) = parse(key.as_bytes()).map_err(corrupted)?;
            if section == Section::Heads {
                let mut head = Head::decode(&value)?;
                head.renumber(
                    |id| then.roles().get(id).map_or(Some(id), |_| landed.roles.get(&id).copied()),
                    heir,
                );
                value = head.encode();
            }
            writes.push(KvWrite { key: into.key(section, oid, number), value: Some(value) });
        }
        commit_writes(&*services.kv, writes).await.map_err(sql_error)?;
    }
    Ok(Directive::Go)
}
