//! Objects in no backup. A copy that followed a publisher's slot, or wrote into the folder of the original and removed its chains,
//! would harm the original. So these are only named, and people decide.

use meridian_backup::{BackupPlan, Manifest, Omission, Omissions, RestorePlan, Scope};
use meridian_catalog::{CatalogChange, CatalogSnapshot, DatabaseId, Job};
use meridian_datum::Result;
use meridian_keys::SystemKey;
use meridian_types::Timestamp;

use super::source::Rows;
use crate::{DdlServices, ScheduleSource};

/// What the cluster has beside the contents of a backup.
pub(super) async fn find(services: &DdlServices, plan: &BackupPlan) -> Result<Omissions> {
    let mut all = Vec::new();
    let mut add = |kind: &str, name, database| all.push(Omission { kind: kind.to_owned(), name, database });
    let is_cluster = plan.scope.as_ref().is_some_and(|scope| scope.kind == Scope::CLUSTER);
    for span in [SystemKey::subscriptions(), SystemKey::slots()] {
        let mut rows = Rows::new(&*services.kv, Timestamp::from_nanos(plan.until), span);
        while let Some(page) = rows.next_page().await? {
            for (key, row) in page.iter() {
                let (kind, name, database) = match SystemKey::decode(key) {
                    Ok(SystemKey::Subscription { database, name }) => ("subscription", name, database.get()),
                    Ok(SystemKey::Slot(name)) => {
                        let database = meridian_catalog::Slot::decode(&name, row)?.database;
                        ("replication slot", name, u64::from(database.0))
                    }
                    _ => continue,
                };
                if let Some(database) = plan.databases.iter().find(|id| u64::from(**id) == database) {
                    add(kind, name, *database);
                }
            }
        }
    }
    if is_cluster {
        // The other schedules follow from tables, which the backup has.
        let of_backups = |job: &Job| ScheduleSource::of(job) == ScheduleSource::Backup;
        services
            .schedules()
            .all()
            .await?
            .into_iter()
            .filter(of_backups)
            .for_each(|job| add("schedule", job.table_name, 0));
    }
    Ok(Omissions { all })
}

/// The notices that a restore gives about omitted objects.
pub(super) fn notices(manifest: &Manifest, plan: &RestorePlan) -> Vec<String> {
    let is_cluster = plan.kind == Scope::CLUSTER;
    if !is_cluster && plan.kind != Scope::DATABASES {
        return Vec::new();
    }
    let mut notices: Vec<String> = match &manifest.omissions {
        Some(Omissions { all }) => {
            let wanted = all.iter().filter(|one| is_cluster || plan.objects.contains(&one.database));
            wanted
                .map(|one| format!("{} \"{}\" is not restored: make it again", one.kind, one.name))
                .collect()
        }
        None => {
            let more = if is_cluster { ", no schedules, and nothing of role \"root\"" } else { "" };
            vec![format!(
                "an earlier release has written the backup: it has no publications, casts or subscriptions{more}"
            )]
        }
    };
    if is_cluster {
        notices.push("settings of the cluster are not restored: SET CLUSTER SETTING sets them".to_owned());
    }
    notices
}

/// Takes regional autonomy from restored databases, if this cluster can't give it. A refusal would withhold their rows.
pub(super) fn omit_autonomy(services: &DdlServices, changes: &mut [CatalogChange]) {
    if services.check_cluster_for_autonomy().is_ok() {
        return;
    }
    for change in changes {
        if let CatalogChange::CreateDatabase(database) | CatalogChange::ReplaceDatabase(database) = change {
            database.notes.regions.iter_mut().for_each(|regions| regions.autonomy = None);
        }
    }
}

/// The notice that [`omit_autonomy`] will change something.
pub(super) fn of_autonomy(
    services: &DdlServices,
    then: &CatalogSnapshot,
    plan: &RestorePlan,
) -> Option<String> {
    let is_wanted = |database: DatabaseId| {
        plan.kind == Scope::CLUSTER || (plan.kind == Scope::DATABASES && plan.objects.contains(&database.0))
    };
    let refusal = services.check_cluster_for_autonomy().err()?;
    then.autonomous()
        .any(|(database, ..)| is_wanted(database))
        .then(|| format!("regional autonomy is not restored: {}", refusal.message))
}
