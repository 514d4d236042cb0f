//! `SHOW BACKUPS`, `SHOW BACKUP`, `CHECK BACKUP`: rows for clients.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_backup::{BackupError, Folder, Found, Location, Survey, backups, check};
use meridian_catalog::Object;
use meridian_datum::{Datum, Result};
use meridian_exec::for_schema::timestamptz;
use meridian_types::Timestamp;

use super::keys::BackupPlace;
use super::names::full_name;
use super::pick::Picked;
use super::{contents, count, file_error, load};
use crate::DdlServices;

fn refusal_of_key(found: &Found) -> Option<&BackupError> {
    match found {
        Found::Damaged { error, .. } if error.is_about_keys() => Some(error),
        _ => None,
    }
}

impl DdlServices {
    /// `SHOW BACKUPS`
    pub fn list_backups<'a>(&'a self, place: &'a BackupPlace<'_>) -> BoxFuture<'a, Result<Vec<Vec<Datum>>>> {
        Box::pin(async move {
            let folder = place.open_to_read().await?;
            let found = self.cancel.guard(backups(&*folder)).await?.map_err(file_error)?;
            let read: BTreeSet<String> =
                found.iter().filter_map(Found::whole).map(|m| m.chain.clone()).collect();
            if let Some(error) = found.iter().rev().find_map(refusal_of_key).filter(|_| read.is_empty()) {
                return Err(file_error(error.clone()));
            }
            for chain in &read {
                place.warn_if_plain(&folder, chain).await?;
            }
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
                Found::Damaged { folder, error: BackupError::NotEncrypted { .. } } => {
                    bare(folder, "not encrypted")
                }
                Found::Damaged { folder, error } if error.is_about_keys() => bare(folder, "locked"),
                Found::Damaged { folder, .. } => bare(folder, "damaged"),
                Found::Unfinished { folder } => bare(folder, "unfinished"),
            };
            Ok(found.iter().map(row).collect())
        })
    }

    /// The newest backup of anything at a moment or before it.
    async fn newest(
        &self,
        place: &BackupPlace<'_>,
        at: Option<Timestamp>,
    ) -> Result<(Arc<Location>, Picked<()>)> {
        let location = place.open_to_read().await?;
        let folder: Arc<dyn Folder> = location.clone();
        let mut survey = Survey::list(&*folder, "").await.map_err(file_error)?;
        let picked = self.pick(&folder, &mut survey, at, |_| true, |_| Ok(())).await?;
        place.warn_if_plain(&location, &picked.then.chain).await?;
        Ok((location, picked))
    }

    /// `SHOW BACKUP`: what a backup has.
    pub fn show_backup<'a>(
        &'a self,
        place: &'a BackupPlace<'_>,
        at: Option<Timestamp>,
    ) -> BoxFuture<'a, Result<Vec<Vec<Datum>>>> {
        Box::pin(async move {
            let (location, Picked { then: manifest, .. }) = self.newest(place, at).await?;
            let keys = location.keys(&manifest.chain).await.map_err(file_error)?;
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
            for (url, opens) in keys.iter().flat_map(|keys| keys.urls()) {
                all.push(row(if opens { "key" } else { "missing key" }, url, "", Datum::Null));
            }
            Ok(all)
        })
    }

    /// `CHECK BACKUP`: reads every byte of a backup, and of those that it rests on.
    pub fn check_backup<'a>(
        &'a self,
        place: &'a BackupPlace<'_>,
        at: Option<Timestamp>,
    ) -> BoxFuture<'a, Result<Vec<Vec<Datum>>>> {
        Box::pin(async move {
            let (folder, Picked { chain, .. }) = self.newest(place, at).await?;
            let (mut rows, mut previous) = (Vec::new(), None);
            for manifest in chain {
                let manifest = match &previous {
                    Some(previous) if manifest.is_difference() => manifest.as_whole(previous),
                    _ => manifest,
                };
                let entries = self.cancel.guard(check(&*folder, &manifest)).await?.map_err(file_error)?;
                load::carried(&manifest)?;
                rows.push(vec![
                    Datum::from(manifest.name.as_str()),
                    timestamptz(manifest.moment()),
                    count(manifest.all_files().count() as u64),
                    count(entries),
                    count(manifest.bytes()),
                ]);
                previous = Some(manifest);
            }
            Ok(rows)
        })
    }
}
