//! Which backup of a folder a statement means. A folder may have chains of many things, and of several clusters.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_backup::{BackupError, Folder, Found, Manifest, Record, Scope, Survey, backup_name, chain_of};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_types::Timestamp;

use super::history::described;
use super::{file_error, load};
use crate::DdlServices;

/// The backup that a statement means.
pub(super) struct Picked<T> {
    /// The backups that it rests on, from the first one of its chain up to itself.
    pub(super) chain: Vec<Manifest>,
    /// The catalog of the moment that is restored.
    pub(super) then: Manifest,
    /// What the statement takes of it.
    pub(super) taken: T,
}

/// Clients see microseconds, and shall get the backup whose moment they have seen.
fn micros(at: Timestamp) -> u64 {
    at.as_nanos() / 1_000
}

/// The database whose tables a session in the `current` one means: that one, unless all backups of the folder are of a single other.
pub(super) fn source_database(found: &[Found], current: &str) -> Result<String> {
    let (mut chains, mut names) = (BTreeSet::new(), BTreeSet::new());
    for manifest in found.iter().filter_map(Found::whole).filter(|m| chains.insert(m.chain.as_str())) {
        // A difference has all databases, too. Records of release 0.4 have the rank 0.
        let descriptors =
            manifest.descriptors.iter().filter(|one| one.rank <= Record::DATABASE).cloned().collect();
        let databases = Manifest { name: manifest.name.clone(), descriptors, ..Manifest::default() };
        names.extend(load::carried(&databases)?.snapshot().databases().map(|d| d.name.clone()));
        if names.len() > 1 {
            break;
        }
    }
    // A chain without a manifest that can be read may be the current database's.
    let is_unknown =
        |found: &Found| matches!(found, Found::Damaged { .. }) && !chains.contains(found.place().0);
    let only = names.pop_first().filter(|_| names.is_empty() && !found.iter().any(is_unknown));
    Ok(only.unwrap_or_else(|| current.to_owned()))
}

/// The backups that restore `at` or a moment before it, each with the latest such moment, the latest first.
fn candidates(found: &[Found], at: Option<Timestamp>) -> Vec<(&Manifest, Timestamp)> {
    let moment = |m: &Manifest| match at {
        Some(at) if micros(at) < micros(m.moment()) => {
            // Within the microsecond of the backup before, that one is meant.
            (micros(m.reaches_back_to()) < micros(at)).then_some(at)
        }
        _ => Some(m.moment()),
    };
    let whole = found.iter().rev().filter_map(Found::whole);
    let mut all: Vec<_> = whole.filter_map(|m| Some((m, moment(m)?))).collect();
    all.sort_by_key(|(_, moment)| Reverse(*moment));
    all
}

pub(super) fn nothing(folder: &dyn Folder, at: Option<Timestamp>) -> SqlError {
    let when = if at.is_some() { " of that time or before it" } else { "" };
    let message = format!("there is no backup{when} in \"{}\"", folder.full_name(""));
    SqlError::new(SqlState::UNDEFINED_OBJECT, message)
}

impl DdlServices {
    /// The newest backup at a moment or before it that has what a statement names. `is_of` tells the chains that may have it, and
    /// `take` looks for it. Whatever is passed over that might have been the better one is said.
    pub(super) async fn pick<T>(
        &self,
        folder: &Arc<dyn Folder>,
        survey: &mut Survey,
        at: Option<Timestamp>,
        is_of: impl Fn(&Scope) -> bool,
        take: impl Fn(&Manifest) -> Result<T>,
    ) -> Result<Picked<T>> {
        let (wanted, suits) = (|m: &Manifest| is_of(&m.covers()), |m: &Manifest| take(m).is_ok());
        survey.read_best(&**folder, (Timestamp::ZERO, at), wanted, suits).await.map_err(file_error)?;
        let found = survey.found();
        let all = candidates(found, at);
        let is_exact = |moment: Timestamp| at.is_some_and(|at| micros(at) == micros(moment));
        let (mut best, mut refusal, mut lacking) = (None, None, None);
        for &(last, moment) in all.iter().filter(|(m, _)| is_of(&m.covers())) {
            // It was not there at the very moment that is asked for, so that an older state would be a wrong answer.
            if lacking.is_some_and(|(_, then)| is_exact(then)) && !is_exact(moment) {
                break;
            }
            let chain = chain_of(&**folder, found, last).map_err(file_error);
            let then = match moment == last.moment() && !last.is_difference() {
                true => last.clone(),
                false => described(folder, &chain.clone()?, moment).await?,
            };
            match take(&then) {
                Ok(taken) => {
                    best = Some(Picked { chain: chain?, then, taken });
                    break;
                }
                Err(e) if e.state == SqlState::DATA_CORRUPTED => return Err(e),
                Err(e) => {
                    refusal.get_or_insert(e);
                    if last.covers().kind != Scope::TABLES {
                        lacking.get_or_insert((&last.name, moment));
                    }
                }
            }
        }
        let moment = best.as_ref().map(|best| best.then.moment());
        // What a backup without a manifest is of, the others of its chain tell.
        let may_have = |chain: &str| {
            let other = found.iter().filter_map(Found::whole).rfind(|m| m.chain == chain);
            other.is_none_or(|m| {
                is_of(&m.covers())
                    && (m.covers().kind != Scope::TABLES
                        || survey.whole(&**folder, m).is_none_or(|m| take(&m).is_ok()))
            })
        };
        let since = best.as_ref().map_or_else(String::new, |best| backup_name(best.then.moment(), 0));
        let too_late =
            at.map(|at| backup_name(Timestamp::from_nanos(at.as_nanos().saturating_add(1_000)), 0));
        let is_newer = |found: &&Found| found.whole().is_none() && found.place().1 > since.as_str();
        let newer = found.iter().rev().filter(is_newer).filter(|found| may_have(found.place().0));
        for found in newer.filter(|_| !moment.is_some_and(is_exact)) {
            match found {
                // A chain that the key does not open may hold the backup that is meant, unless it began too late.
                Found::Damaged { error, .. } if error.is_about_keys() => {
                    if too_late.as_deref().is_none_or(|too_late| found.place().0 < too_late) {
                        return Err(file_error(error.clone()));
                    }
                }
                Found::Damaged { error: error @ BackupError::Archived { .. }, .. } if best.is_none() => {
                    return Err(file_error(error.clone()));
                }
                Found::Damaged { error, .. } if at.is_none() || best.is_none() => {
                    return Err(file_error(error.clone()).with_hint(
                        "AS OF SYSTEM TIME names an older backup. SHOW BACKUPS IN '...' lists them.",
                    ));
                }
                Found::Damaged { error, .. } => self.note(format!("{error}: that backup is passed over")),
                Found::Unfinished { .. } | Found::Whole(_) => {
                    self.note(format!("backup {} is unfinished, and is passed over", found.place().1));
                }
            }
        }
        let Some(best) = best else {
            // Where no backup is of what is named, the newest one says how it differs.
            let newest = all.first().map(|(m, _)| *m).or_else(|| {
                let began = |m: &&Manifest| at.is_none_or(|at| m.base <= at.as_nanos());
                found.iter().filter_map(Found::whole).rfind(began)
            });
            let mut newest = newest.filter(|_| refusal.is_none()).cloned();
            if let Some(difference) = newest.take_if(|manifest| manifest.is_difference()) {
                newest = super::write::chain_up_to(&**folder, &difference.folder()).await?.pop();
            }
            let refusal = refusal.or_else(|| take(&newest?).err());
            let refusal = refusal.unwrap_or_else(|| nothing(&**folder, at));
            return Err(match refusal.hint {
                Some(_) => refusal,
                None => refusal.with_hint("SHOW BACKUPS IN '...' lists the backups that there are."),
            });
        };
        let name = &best.then.name;
        if at.is_some() && !moment.is_some_and(is_exact) {
            self.note(format!("no backup covers that time: the newest one before it is {name}"));
        } else if let Some((newer, _)) = lacking.filter(|_| at.is_none()) {
            self.note(format!("backup {newer} lacks what is named: the newest one that has it is {name}"));
        }
        Ok(best)
    }
}
