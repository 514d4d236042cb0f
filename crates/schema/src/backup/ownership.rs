//! Tells this history's backups from those of copies and of lost histories, which have the same origin (H-2).

use std::collections::BTreeSet;

use meridian_backup::{Found, Manifest, Provenance, Scope, Step};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_kv_api::Runs;
use meridian_types::Timestamp;

use crate::DdlServices;

/// This cluster's history.
pub(super) struct Owner {
    lineage: u128,
    /// `None` below cluster version 4.
    runs: Option<Runs>,
}

impl Owner {
    /// True if the cluster has had the rows of this backup.
    fn owns(&self, manifest: &Manifest) -> bool {
        match (&self.runs, &manifest.provenance) {
            (Some(runs), Some(Provenance { lineage, run, .. })) => {
                *lineage == self.lineage.to_be_bytes() && runs.has(*run, manifest.moment())
            }
            // Until its upgrade is finished, a cluster can go only by the origin.
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        }
    }

    /// Leaves out each chain with a backup that is not this history's.
    pub(super) fn own_chains(&self, mut found: Vec<Found>) -> Vec<Found> {
        let foreign = found.iter().filter_map(Found::whole).filter(|manifest| !self.owns(manifest));
        let foreign: BTreeSet<String> = foreign.map(|manifest| manifest.chain.clone()).collect();
        found.retain(|found| !foreign.contains(found.place().0));
        found
    }
}

impl DdlServices {
    /// Vouches for the history up to `at`. Call it after listing a location, so that it covers all own backups there.
    pub(super) async fn history_owner(&self, at: Timestamp) -> Result<Owner> {
        let runs = self.cancel.guard(self.kv.vouch(at)).await?.map_err(sql_error)?;
        Ok(Owner { lineage: self.kv.site().lineage, runs })
    }

    /// Lets a backup at `until` continue only one of this history. Returns its step, and its own provenance.
    pub(super) async fn own_step(&self, next: Step, until: Timestamp) -> Result<(Step, Option<Provenance>)> {
        let owner = self.history_owner(until).await?;
        let (next, follows_fork) = match next {
            Step::After(last) if !owner.owns(&last) => {
                let (name, is_fork) = (&last.name, last.provenance.is_some());
                let note = match is_fork {
                    true => format!("backup {name} belongs to another history"),
                    false => format!("backup {name} was written before cluster version 4"),
                };
                let note =
                    format!("{note}: the backup begins a new chain, and KEEP will not delete the old one");
                tracing::warn!("{note}");
                self.note(note);
                (Step::Base, is_fork)
            }
            next => (next, false),
        };
        let lineage = owner.lineage.to_be_bytes().to_vec();
        Ok((next, owner.runs.map(|runs| Provenance { lineage, run: runs.last().id, follows_fork })))
    }

    /// Warns a restore of the newest backup if that follows a loss, and an older one has rows from before the loss.
    pub(super) fn warn_of_loss(&self, found: &[Found], picked: &Manifest) {
        let site = self.kv.site();
        let Some(runs) = site.runs.as_ref().filter(|runs| !runs.is_cut_off(picked.moment())) else { return };
        let lineage = site.lineage.to_be_bytes();
        let is_here = |m: &Manifest| m.provenance.as_ref().is_some_and(|own| own.lineage == lineage);
        let is_before = |m: &&Manifest| {
            is_here(m) && m.scope == picked.scope && m.until < picked.until && runs.is_cut_off(m.moment())
        };
        if let Some(before) =
            found.iter().filter_map(Found::whole).rfind(is_before).filter(|_| is_here(picked))
        {
            let message = format!("backup {} was taken after the cluster had given commits up", picked.name);
            self.session.warn(SqlError::new(SqlState::WARNING, message).with_hint(format!(
                "Backup {} is from before. To get lost rows back, name its moment with AS OF SYSTEM TIME.",
                before.name
            )));
        }
    }

    /// Warns a restore of the backup `picked` if the location also has the same objects from another cluster or
    /// history.
    pub(super) async fn note_histories(&self, found: &[Found], picked: &Manifest) -> Result<()> {
        if picked.moment() > self.timestamp()? {
            self.note(format!(
                "backup {} was taken by a clock that was ahead, so a later backup may have an earlier name",
                picked.name
            ));
        }
        // A new cluster may have backed itself up over the backups of the one that it replaces.
        let is_hidden = |other: &&Manifest| {
            other.origin != picked.origin
                && other.until < picked.until
                && (other.scope == picked.scope || picked.scope.iter().any(|s| s.kind == Scope::CLUSTER))
        };
        if let Some(other) = found.iter().filter_map(Found::whole).rfind(is_hidden) {
            self.note(format!(
                "backup {} is of another cluster than the earlier backup {}: to restore that one, name its moment with AS OF SYSTEM TIME",
                picked.name, other.name
            ));
        }
        let Some(provenance) = &picked.provenance else { return Ok(()) };
        let is_here = provenance.lineage == self.kv.site().lineage.to_be_bytes();
        let is_lost = is_here && !self.history_owner(Timestamp::ZERO).await?.owns(picked);
        let kin = found.iter().filter_map(Found::whole);
        let kin = kin.filter(|other| other.origin == picked.origin && other.scope == picked.scope);
        let mut others = kin.filter_map(|other| other.provenance.as_ref());
        if is_lost || others.any(|other| other.follows_fork || other.lineage != provenance.lineage) {
            let whose = match (is_here, is_lost) {
                (true, false) => "this cluster's",
                (true, true) => "one that this cluster has lost",
                (false, _) => "another cluster's",
            };
            self.note(format!(
                "the location holds backups of several histories, and that of backup {} is {whose}",
                picked.name
            ));
        }
        Ok(())
    }
}
