//! `SHOW BACKUPS`, `SHOW BACKUP`, `CHECK BACKUP`: rows for clients.

use std::sync::Arc;

use meridian_backup::{BackupError, Folder, Found, Survey, backups, check, open};
use meridian_catalog::Object;
use meridian_datum::{Datum, Result};
use meridian_exec::for_schema::timestamptz;
use meridian_types::Timestamp;

use super::names::full_name;
use super::pick::Picked;
use super::{contents, count, file_error, load};
use crate::DdlServices;

impl DdlServices {
    /// `SHOW BACKUPS`
    pub async fn list_backups(&self, place: &str) -> Result<Vec<Vec<Datum>>> {
        let folder = open(place).await.map_err(file_error)?;
        let found = backups(&*folder).await.map_err(file_error)?;
        let text = |text: &str| Datum::from(text);
        let bare = |folder: &str, kind| {
            let name = folder.rsplit('/').next().unwrap_or(folder);
            let mut row = vec![text(name), Datum::Null, text(kind)];
            row.resize(8, Datum::Null);
            row
        };
        let row = |found: &Found| match found {
            Found::Whole(m) => vec![
                text(&m.name),
                timestamptz(m.moment()),
                text(if m.previous.is_empty() { "full" } else { "incremental" }),
                text(&contents(m)),
                count(m.rows),
                count(m.files.iter().map(|f| f.entries).sum()),
                count(m.bytes()),
                timestamptz(m.reaches_back_to()),
            ],
            Found::Damaged { folder, error: BackupError::Archived { .. } } => bare(folder, "archived"),
            Found::Damaged { folder, .. } => bare(folder, "damaged"),
            Found::Unfinished { folder } => bare(folder, "unfinished"),
        };
        Ok(found.iter().map(row).collect())
    }

    /// The newest backup of anything at a moment or before it.
    async fn newest(&self, folder: &Arc<dyn Folder>, at: Option<Timestamp>) -> Result<Picked<()>> {
        let mut survey = Survey::list(&**folder, "").await.map_err(file_error)?;
        self.pick(folder, &mut survey, at, |_| true, |_| Ok(())).await
    }

    /// `SHOW BACKUP`: what a backup has.
    pub async fn show_backup(&self, place: &str, at: Option<Timestamp>) -> Result<Vec<Vec<Datum>>> {
        let folder = open(place).await.map_err(file_error)?;
        let manifest = self.newest(&folder, at).await?.then;
        let carried = load::carried(&manifest)?;
        let then = carried.snapshot();
        let row = |kind: &str, name: &str, owner: &str, rows| {
            vec![Datum::from(kind), Datum::from(name), Datum::from(owner), rows]
        };
        let mut all: Vec<Vec<Datum>> = Vec::new();
        all.extend(then.databases().map(|d| row("database", &d.name, &d.owner, Datum::Null)));
        for table in &manifest.tables {
            let desc = then.table(meridian_catalog::TableId(table.id));
            // Every database has a storage of large objects.
            if desc.is_none() && table.rows.unwrap_or(0) == 0 {
                continue;
            }
            let (kind, owner) = desc.map_or(("table", ""), |t| (t.kind(), t.owner.as_str()));
            all.push(row(kind, &table.name, owner, table.rows.map_or(Datum::Null, count)));
        }
        all.extend(then.objects().map(|object: &Object| {
            let head = object.head();
            row(object.kind(), &full_name(then, head.schema, &head.name), &head.owner, Datum::Null)
        }));
        all.extend(manifest.roles.iter().map(|role| row("role", &role.name, "", Datum::Null)));
        Ok(all)
    }

    /// `CHECK BACKUP`: reads every byte of a backup, and of those that it rests on.
    pub async fn check_backup(&self, place: &str, at: Option<Timestamp>) -> Result<Vec<Vec<Datum>>> {
        let folder = open(place).await.map_err(file_error)?;
        let chain = self.newest(&folder, at).await?.chain;
        let mut rows = Vec::new();
        for manifest in chain {
            let entries = self.cancel.guard(check(&*folder, &manifest)).await?.map_err(file_error)?;
            load::carried(&manifest)?;
            rows.push(vec![
                Datum::from(manifest.name.as_str()),
                timestamptz(manifest.moment()),
                count(manifest.all_files().count() as u64),
                count(entries),
                count(manifest.bytes()),
            ]);
        }
        Ok(rows)
    }
}
