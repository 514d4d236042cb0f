//! Finds the backups of a location, and reads only the manifests that a statement needs.
//!
//! The list of files tells the chains and the moments of their backups, because both are in the folders' names. So old
//! chains cost a statement little, and they may be archived.

use std::collections::BTreeMap;

use async_trait::boxed;
use futures::{StreamExt, TryStreamExt, stream};
use meridian_types::{Duration, Timestamp};

use crate::chain::{Found, MANIFEST, READS, chain_of, is_completed, read};
use crate::manifest::{backup_name, is_backup_name};
use crate::{BackupError, Folder, Manifest, Result};

/// A folder that is named like a backup.
#[derive(Debug)]
struct Listed {
    name: String,
    has_manifest: bool,
    is_read: bool,
}

/// The backups of a location, and what has been read of them.
#[derive(Debug, Default)]
pub struct Survey {
    /// By the names of their chains, each oldest first.
    chains: BTreeMap<String, Vec<Listed>>,
    found: Vec<Found>,
}

impl Survey {
    /// Lists one chain, or the whole location if `chain` is empty. No manifest is read.
    ///
    /// # Errors
    /// The folder cannot be read.
    #[boxed]
    pub async fn list(folder: &dyn Folder, chain: &str) -> Result<Survey> {
        let mut survey = Survey::default();
        for (path, _) in folder.list(chain).await? {
            // Backups in folders further down are those of other addresses.
            let [chain, name, file] = path.split('/').collect::<Vec<_>>()[..] else { continue };
            if !is_backup_name(chain) || !is_backup_name(name) {
                continue;
            }
            let (listed, has_manifest) =
                (survey.chains.entry(chain.to_owned()).or_default(), *file == MANIFEST[1..]);
            match listed.last_mut().filter(|last| last.name == name) {
                Some(last) => last.has_manifest |= has_manifest,
                None => listed.push(Listed { name: name.to_owned(), has_manifest, is_read: false }),
            }
        }
        Ok(survey)
    }

    /// A manifest with its whole catalog; `None` if a backup that it needs for that is unread or damaged.
    pub fn whole(&self, folder: &dyn Folder, manifest: &Manifest) -> Option<Manifest> {
        match manifest.is_difference() {
            true => chain_of(folder, &self.found, manifest).ok()?.pop(),
            false => Some(manifest.clone()),
        }
    }

    /// The backups that have been read, oldest first. Their catalogs are as stored, so most are differences.
    pub fn found(&self) -> &[Found] {
        &self.found
    }

    /// The names of the chains that have a manifest, oldest first.
    pub fn chains_with_backups(&self) -> Vec<String> {
        let chains = self.chains.iter().filter(|(_, listed)| listed.iter().any(|backup| backup.has_manifest));
        chains.map(|(chain, _)| chain.clone()).collect()
    }

    /// Reads every listed backup.
    ///
    /// # Errors
    /// The folder cannot be read.
    #[boxed]
    pub async fn read_all(mut self, folder: &dyn Folder) -> Result<Vec<Found>> {
        self.read(folder, None, false).await?;
        Ok(self.found)
    }

    /// Reads the last manifest of each chain, which tells what the chain is of.
    ///
    /// # Errors
    /// The folder cannot be read.
    #[boxed]
    pub async fn read_heads(&mut self, folder: &dyn Folder) -> Result<()> {
        self.read(folder, None, true).await
    }

    /// Reads the chains that may have the best backup for a moment: the newest one up to `at` that `suits`, or one whose
    /// history covers `at`. A chain is left out if it began before `since`, or if a manifest shows that it is not `wanted`.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub async fn read_best(
        &mut self,
        folder: &dyn Folder,
        (since, at): (Timestamp, Option<Timestamp>),
        wanted: impl Fn(&Manifest) -> bool,
        suits: impl Fn(&Manifest) -> bool,
    ) -> Result<()> {
        // Clients name moments in microseconds.
        let end = at.filter(|at| *at < Timestamp::MAX.saturating_sub(Duration::from_secs(1)));
        let end = end.map(|at| backup_name(at + Duration::from_micros(1), 0));
        let first = backup_name(since, 0);
        let mut offers: Vec<(String, String)> = Vec::new();
        for (chain, listed) in &self.chains {
            let Some(last) = listed.last() else { continue };
            if *chain >= first && end.as_ref().is_none_or(|end| chain < end) {
                let latest = end.as_ref().map_or(&last.name, |end| end.min(&last.name));
                offers.push((latest.clone(), chain.clone()));
            }
        }
        offers.sort_unstable();
        let mut best = String::new();
        while let Some((_, chain)) = offers.pop().filter(|(latest, _)| *latest > best) {
            self.read(folder, Some(&chain), true).await?;
            if self.manifests(&chain).any(|manifest| !wanted(manifest)) {
                continue;
            }
            self.read(folder, Some(&chain), false).await?;
            let is_good = |m: &&Manifest| {
                at.is_none_or(|at| m.moment() <= at) && self.whole(folder, m).is_some_and(|m| suits(&m))
            };
            if let Some(manifest) = self.manifests(&chain).rfind(is_good) {
                best = best.max(manifest.name.clone());
            }
        }
        Ok(())
    }

    fn manifests<'a>(&'a self, chain: &'a str) -> impl DoubleEndedIterator<Item = &'a Manifest> {
        self.found.iter().filter_map(Found::whole).filter(move |manifest| manifest.chain == chain)
    }

    /// Reads the unread backups of one chain or of all. With `only_head`, just the last one that has a manifest.
    async fn read(&mut self, folder: &dyn Folder, only: Option<&str>, only_head: bool) -> Result<()> {
        let mut unread = Vec::new();
        for (chain, listed) in &mut self.chains {
            if only.is_some_and(|only| only != chain) {
                continue;
            }
            let head = listed.iter().rposition(|backup| backup.has_manifest).unwrap_or(listed.len() - 1);
            for (at, backup) in listed.iter_mut().enumerate() {
                if (!only_head || at == head) && !std::mem::replace(&mut backup.is_read, true) {
                    unread.push(read_backup(folder, format!("{chain}/{}", backup.name), backup.has_manifest));
                }
            }
        }
        let found: Vec<Option<Found>> = stream::iter(unread).buffered(READS).try_collect().await?;
        self.found.extend(found.into_iter().flatten());
        self.found.sort_by(|a, b| a.place().1.cmp(b.place().1));
        Ok(())
    }
}

/// `None` for a folder that is no backup after all.
async fn read_backup(folder: &dyn Folder, path: String, has_manifest: bool) -> Result<Option<Found>> {
    if !has_manifest {
        match is_completed(folder, &path).await {
            Ok(true) => {}
            Ok(false) => return Ok(Some(Found::Unfinished { folder: path })),
            // The mark of a locked chain can't be read, and a lost manifest is far rarer than a running job.
            Err(error) if error.is_about_keys() => return Ok(Some(Found::Unfinished { folder: path })),
            Err(error @ BackupError::Damaged { .. }) => {
                return Ok(Some(Found::Damaged { folder: path, error }));
            }
            Err(error) => return Err(error),
        }
    }
    match read(folder, &format!("{path}{MANIFEST}")).await {
        Ok(manifest) if manifest.folder() == path => Ok(Some(Found::Whole(Box::new(manifest)))),
        // A copy under another name: the files that it names lie elsewhere.
        Ok(_) => Ok(None),
        // Its chain is being removed.
        Err(BackupError::Missing { .. }) if !is_completed(folder, &path).await? => Ok(None),
        Err(error) if error.is_about_one_backup() => Ok(Some(Found::Damaged { folder: path, error })),
        // Nothing is known of the backup, and an older one must not pass for the newest.
        Err(error) => Err(error),
    }
}
