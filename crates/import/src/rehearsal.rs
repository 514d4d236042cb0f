//! Restores the source's schema into a scratch database of the cluster, which shows what the target should be like.
//!
//! The two servers print one definition differently, so only two dumps of the cluster can be compared as texts. Both
//! lack what the cluster drops without an error, so the catalogs are also compared with the source's.

use meridian_publisher::{IMPORT_PREFIX, Target};

use crate::conninfo::with_settings;
use crate::error::Result;
use crate::findings::{Findings, Ids, Weight, id_of};
use crate::renames::Renames;
use crate::schema::Schema;
use crate::server::{Server, Side};
use crate::sides::Sides;
use crate::{database, definitions, objects, settings, tables};

/// The name is the same in each step, so the next one removes what a killed one has left.
fn scratch_name(sides: &Sides) -> String {
    format!("{IMPORT_PREFIX}scratch_{}", id_of(&sides.database))
}

pub(crate) async fn drop_scratch(sides: &mut Sides) -> Result<()> {
    let sql = format!("DROP DATABASE IF EXISTS {} WITH (FORCE)", scratch_name(sides));
    sides.target.run(&sql).await
}

/// Makes the scratch database, which only superusers can enter. It never has rows, so no job of pg_cron runs there.
async fn open_scratch(sides: &mut Sides) -> Result<Server> {
    drop_scratch(sides).await?;
    let database = scratch_name(sides);
    database::create_like_source(sides, &database, "CONNECTION LIMIT 0").await?;
    let version = format!("postgres_version={}", sides.target.major());
    let address = with_settings(Target { database, ..sides.target.address.clone() }, &[&version]);
    Server::open(Side::Target, address).await?.open_for_rows().await
}

/// Finds what `start` could not create, and tries the dump that `finish` will need.
pub(crate) async fn without_roles(sides: &mut Sides, findings: &mut Findings) -> Result<()> {
    let schema = Schema::without_roles(&sides.source, &sides.target.address.user).await?;
    let mut scratch = open_scratch(sides).await?;
    let tried = async {
        for refusal in schema.restore(&sides.source, &scratch, &findings.ids(Weight::Omission)).await? {
            // A constant of the type `regrole` needs its role.
            let weight = if refusal.why.starts_with("role \"") { Weight::Note } else { Weight::Omission };
            refusal.report(weight, findings);
        }
        let mut created = tables::list(&mut scratch).await?;
        if sides.has_database() {
            created.extend(tables::list(&mut sides.target).await?);
        }
        tables::require(&tables::list(&mut sides.source).await?, &created, findings);
        settings::try_on(sides, &mut scratch, findings).await?;
        Schema::of_copy(&scratch).await.map(drop)
    }
    .await;
    drop(scratch);
    tried.and(drop_scratch(sides).await)
}

/// Restores a schema into an empty database, and finds what the cluster can't have. `source` has the schema's snapshot.
pub(crate) async fn fill(
    (schema, source): (&Schema, &mut Server),
    empty: &mut Server,
    (renames, listed): (&Renames, &Ids),
    findings: &mut Findings,
) -> Result<Schema> {
    schema
        .restore(source, empty, listed)
        .await?
        .iter()
        .for_each(|refusal| refusal.report(Weight::Omission, findings));
    for object in objects::list(source).await?.difference(&objects::list(empty).await?) {
        findings.omission(format!("only the source has {object}"));
    }
    definitions::compare(source, empty, renames, findings).await?;
    Schema::of_copy(empty).await
}

/// Finds what the cluster can't have of a schema, and in what else the target differs from it.
pub(crate) async fn compare(
    sides: &mut Sides,
    original: (&Schema, &mut Server),
    listed: &Ids,
    findings: &mut Findings,
) -> Result<()> {
    println!("comparing the schema");
    let mut scratch = open_scratch(sides).await?;
    let wanted = fill(original, &mut scratch, (&sides.renames, listed), findings).await;
    drop(scratch);
    let dropped = drop_scratch(sides).await;
    wanted?.compare(&Schema::of_copy(&sides.target).await?, findings);
    dropped
}
