//! Finds what would fail or stay behind. It only reads.

use meridian_publisher::Connection;

use crate::error::Result;
use crate::findings::{Findings, Weight};
use crate::link::Link;
use crate::server::Server;
use crate::sides::Sides;
use crate::sql::{LABEL, THIS_DATABASE, user_relations};
use crate::tables::{Name, Tables};
use crate::{database, link, long_keys, objects, programs, roles, routes, tables};

/// The oldest release whose system tables have all that the import asks for.
const OLDEST_SOURCE: u32 = 14;

#[derive(Default)]
pub(crate) struct Checked {
    pub(crate) findings: Findings,
    pub(crate) tables: Tables,
    /// The tables that the stream carries.
    pub(crate) published: Vec<Name>,
    /// The indexes that stay behind for their long keys.
    pub(crate) too_long: Vec<Name>,
}

pub(crate) async fn check(sides: &mut Sides) -> Result<Checked> {
    let mut findings = Findings::default();
    if let Some(obstacle) = wrong_server(sides).await? {
        findings.obstacle(obstacle);
        return Ok(Checked { findings, ..Checked::default() });
    }
    let link = Link::find(sides).await?;
    if link.is_none() {
        check_target_is_empty(sides, &mut findings).await?;
    }
    programs::check(sides.source.major(), &mut findings).await;
    check_replication(&mut sides.source, link.as_ref(), &mut findings).await?;
    check_rights(&mut sides.source, &mut findings).await?;
    database::check(sides, &mut findings).await?;
    roles::check(sides, &mut findings).await?;
    objects::check(sides, &mut findings).await?;
    let tables = tables::list(&mut sides.source).await?;
    let published = routes::published(&mut sides.source, &tables, &mut findings).await?;
    // Missing rights would fail these scans.
    let may_read = findings.ids(Weight::Obstacle).is_empty();
    let too_long =
        if may_read { long_keys::check(&mut sides.source, &mut findings).await? } else { Vec::new() };
    println!(
        "database {} of PostgreSQL {} goes into database {}; tables: {}",
        sides.source.address.database,
        sides.source.major(),
        sides.database,
        tables.len()
    );
    Ok(Checked { findings, tables, published, too_long })
}

async fn is_meridian(server: &mut Server) -> Result<bool> {
    server.is_true("EXISTS (SELECT FROM pg_extension WHERE extname = 'meridian')").await
}

/// An obstacle that makes all other questions pointless.
pub(crate) async fn wrong_server(sides: &mut Sides) -> Result<Option<String>> {
    let Sides { source, target, .. } = sides;
    Ok(if !is_meridian(target).await? {
        Some("the target is not a Meridian cluster".to_owned())
    } else if !target.is_true("current_setting('import_rows', true) IS NOT NULL").await? {
        Some("the cluster runs an older release than this program: upgrade it first".to_owned())
    } else if is_meridian(source).await? {
        Some("the source is a Meridian cluster: use BACKUP and RESTORE".to_owned())
    } else if source.major() < OLDEST_SOURCE {
        Some(format!("the source is PostgreSQL {}, and must be {OLDEST_SOURCE} or later", source.major()))
    } else if source.is_true("pg_is_in_recovery()").await? {
        Some("the source is a standby, which can't make a publication: name its primary".to_owned())
    } else {
        None
    })
}

async fn check_target_is_empty(sides: &mut Sides, findings: &mut Findings) -> Result<()> {
    if !sides.has_database() {
        return Ok(());
    }
    let target = &mut sides.target;
    let mut contents: Vec<String> =
        tables::list(target).await?.values().map(|table| format!("table {}", table.label)).collect();
    contents.extend(objects::list(target).await?);
    let others = format!(
        "SELECT 'subscription ' || subname FROM pg_subscription WHERE subdbid = {THIS_DATABASE}
         UNION ALL SELECT 'large object ' || oid FROM pg_largeobject_metadata LIMIT 1"
    );
    contents.extend(target.column(&others).await?);
    if let Some(first) = contents.first() {
        findings.obstacle(format!(
            "database {} of the target has other contents, such as {first}: drop it, or name another one in --to",
            sides.database
        ));
    }
    Ok(())
}

async fn check_replication(source: &mut Server, link: Option<&Link>, findings: &mut Findings) -> Result<()> {
    let restart = "On the source, run this and restart it:\n    ALTER SYSTEM SET";
    let level = source.value("SHOW wal_level").await?;
    if level != "logical" {
        findings.obstacle(format!("wal_level is {level}. {restart} wal_level = logical;"));
    }
    // The stream, the table that is being copied and the witness of `finish` each need a slot, and at most one sender.
    let name = link.map_or("", |link| link.name.as_str());
    let users = [
        (
            "max_replication_slots",
            format!("pg_replication_slots WHERE slot_name <> '{name}' AND NOT temporary"),
        ),
        (
            "max_wal_senders",
            format!("pg_stat_replication WHERE application_name <> '{name}' OR '{name}' = ''"),
        ),
    ];
    for (setting, users) in users {
        let sql =
            format!("SELECT count(*) + 3, count(*) + 3 > current_setting('{setting}')::int FROM {users}");
        let [needed, is_short] = source.row::<2>(&sql).await?;
        if is_short == "t" {
            findings.obstacle(format!("{setting} is too low. {restart} {setting} = {needed};"));
        }
    }
    if let Err(error) = Connection::open(&source.address, true).await {
        findings.obstacle(format!("the source refuses a replication connection: {error}"));
    }
    link::strays(source, link).await?.into_iter().for_each(|stray| findings.note(stray));
    Ok(())
}

async fn check_rights(source: &mut Server, findings: &mut Findings) -> Result<()> {
    let sql = format!(
        "SELECT format('role %I may not create a publication. On the source, run:%s    GRANT CREATE ON DATABASE %I TO %1$I;',
                       current_user, chr(10), current_database())
         WHERE NOT has_database_privilege(current_database(), 'CREATE')
         UNION ALL SELECT format('role %I can''t publish table %s, because it is no member of its owner %s',
                                 current_user, {LABEL}, o.relowner::regrole)
         FROM {0} AND o.relkind = 'r' AND NOT pg_has_role(o.relowner, 'USAGE')
         UNION ALL SELECT format('policies hide rows of table %s from role %I, which needs BYPASSRLS', {LABEL}, current_user)
         FROM {0} AND o.relkind = 'r' AND row_security_active(o.oid)
         UNION ALL SELECT format('role %I may not read %s', current_user, {LABEL}) FROM {0} AND o.relkind IN ('r', 'p', 'S')
         AND NOT (has_table_privilege(o.oid, 'SELECT') AND has_schema_privilege(n.oid, 'USAGE'))
         UNION ALL SELECT format('role %I may not read %s large objects of role %s, such as %s',
                                 current_user, count(*), lomowner::regrole, min(oid))
         FROM pg_largeobject_metadata
         WHERE NOT current_setting('is_superuser')::bool AND NOT current_setting('lo_compat_privileges')::bool
         AND NOT EXISTS (SELECT FROM aclexplode(coalesce(lomacl, acldefault('L', lomowner)))
                         WHERE privilege_type = 'SELECT' AND (grantee = 0 OR pg_has_role(grantee, 'USAGE')))
         GROUP BY lomowner",
        user_relations()
    );
    source.column(&sql).await?.into_iter().for_each(|text| findings.obstacle(text));
    Ok(())
}
