//! The objects of a schema other than tables: those that a side has, and those that Meridian can't have.

use std::collections::BTreeSet;

use crate::error::Result;
use crate::findings::Findings;
use crate::server::Server;
use crate::sides::Sides;
use crate::sql::{FIRST_USER_OID, LABEL, USER_SCHEMA, ident, outside_extensions, user_relations};

/// System tables, each with a condition on its row `o`, whose objects Meridian does not support.
const UNSUPPORTED: [(&str, &str); 14] = [
    ("pg_rewrite", "o.rulename <> '_RETURN'"),
    ("pg_class", "o.relkind = 'f'"),
    ("pg_foreign_server", "true"),
    ("pg_foreign_data_wrapper", "true"),
    ("pg_ts_dict", "o.dicttemplate IN (SELECT oid FROM pg_ts_template WHERE tmplname !~ '^(simple|snowball|unaccent)$')"),
    ("pg_ts_parser", "true"),
    ("pg_ts_template", "true"),
    ("pg_opclass", "true"),
    ("pg_conversion", "true"),
    ("pg_transform", "true"),
    ("pg_am", "true"),
    ("pg_language", "true"),
    ("pg_type", "o.typtype = 'b' AND o.typcategory <> 'A'"),
    (
        "pg_proc",
        "o.prokind <> 'a' AND o.prolang NOT IN (SELECT oid FROM pg_language WHERE lanname IN ('sql', 'plpgsql'))
         AND o.oid NOT IN (SELECT objid FROM pg_depend WHERE classid = 'pg_proc'::regclass AND deptype = 'i')",
    ),
];

/// Describes each object in a line that is the same on both sides. Objects that partitions inherit are left out,
/// because each server names them by itself.
pub(crate) async fn list(server: &mut Server) -> Result<BTreeSet<String>> {
    let relations = user_relations();
    let owner = format!("(SELECT o.oid, {LABEL} AS label FROM {relations}) t");
    let (is_own_function, is_own_type) = (outside_extensions("pg_proc"), outside_extensions("pg_type"));
    let queries = [
        format!(
            "SELECT CASE o.relkind WHEN 'v' THEN 'view ' WHEN 'm' THEN 'materialized view ' WHEN 'S' THEN 'sequence '
                    WHEN 'p' THEN 'partitioned table ' ELSE 'type ' END || {LABEL}
             FROM {relations} AND o.relkind IN ('v', 'm', 'S', 'p', 'c')"
        ),
        format!(
            "SELECT 'index ' || {LABEL} FROM {relations} AND NOT o.relispartition
             AND o.oid IN (SELECT indexrelid FROM pg_index WHERE indisvalid)"
        ),
        format!(
            "SELECT format('constraint %I on %s', conname, label) FROM pg_constraint, {owner}
             WHERE t.oid = conrelid AND contype IN ('c', 'f') AND conparentid = 0 AND conislocal"
        ),
        format!(
            "SELECT format('trigger %I on %s', tgname, label) FROM pg_trigger, {owner}
             WHERE t.oid = tgrelid AND NOT tgisinternal AND tgparentid = 0"
        ),
        format!("SELECT format('policy %I on %s', polname, label) FROM pg_policy, {owner} WHERE t.oid = polrelid"),
        format!(
            "SELECT format('function %I.%I', n.nspname, o.proname)
                    || CASE l.lanname WHEN 'plpgsql' THEN ' with the body ' || left(md5(convert_to(o.prosrc, 'UTF8')), 8)
                       ELSE '' END
             FROM pg_proc o JOIN pg_namespace n ON n.oid = o.pronamespace JOIN pg_language l ON l.oid = o.prolang
             WHERE {USER_SCHEMA} AND {is_own_function} AND l.lanname IN ('sql', 'plpgsql')"
        ),
        format!(
            "SELECT format('type %I.%I', n.nspname, o.typname) || coalesce(' with the value ' || e.enumlabel, '')
             FROM pg_type o JOIN pg_namespace n ON n.oid = o.typnamespace LEFT JOIN pg_enum e ON e.enumtypid = o.oid
             WHERE {USER_SCHEMA} AND {is_own_type} AND o.typtype IN ('d', 'e', 'r')"
        ),
    ];
    let mut objects = BTreeSet::new();
    for sql in &queries {
        objects.extend(server.column(sql).await?);
    }
    Ok(objects)
}

/// The system's tables on which a role has more than initdb gave it. The target answers such a GRANT with a mere warning.
const OPENED_SYSTEM_TABLES: &str = "SELECT DISTINCT c.relname
    FROM pg_class c, LATERAL (
        SELECT 0, c.relacl UNION ALL SELECT attnum, attacl FROM pg_attribute WHERE attrelid = c.oid) l (part, list),
        aclexplode(list) given
    WHERE c.relnamespace = 'pg_catalog'::regnamespace AND given.grantee <> c.relowner AND NOT EXISTS (
        SELECT FROM pg_init_privs, aclexplode(initprivs) usual
        WHERE classoid = c.tableoid AND objoid = c.oid AND objsubid IN (0, part)
          AND usual.grantee IN (0, given.grantee) AND usual.privilege_type = given.privilege_type)
    ORDER BY 1";

/// Finds the source's objects that the target can't have.
pub(crate) async fn check(sides: &mut Sides, findings: &mut Findings) -> Result<()> {
    let Sides { source, target, .. } = sides;
    for (catalog, condition) in UNSUPPORTED {
        let sql = format!(
            "SELECT pg_describe_object('{catalog}'::regclass, o.oid, 0) FROM {catalog} o
             WHERE o.oid >= {FIRST_USER_OID} AND {condition} AND {} ORDER BY 1",
            outside_extensions(catalog)
        );
        for object in source.column(&sql).await? {
            findings.omission(format!("{object} is not supported"));
        }
    }
    let available = target.column("SELECT name FROM pg_available_extensions").await?;
    for extension in source.column("SELECT extname FROM pg_extension ORDER BY 1").await? {
        if !available.contains(&extension) {
            findings.omission(format!("extension {extension} is not available"));
        }
    }
    let configured = "SELECT DISTINCT t::regclass::text FROM pg_extension, unnest(extconfig) t ORDER BY 1";
    for table in source.column(configured).await? {
        findings.omission(format!("the rows of {table} belong to an extension, and are not copied"));
    }
    for table in source.column(OPENED_SYSTEM_TABLES).await? {
        findings.omission(format!("the grants on the system's {table} are not supported"));
    }
    if source.is_true("EXISTS (SELECT FROM pg_namespace WHERE nspname = 'meridian')").await? {
        findings.obstacle("the name of schema meridian is reserved: rename it on the source".to_owned());
    }
    crate::undumped::check(source, findings).await?;
    check_columns(source, target, findings).await?;
    note_differences(source, findings).await
}

/// Finds built-in types and collations that the target lacks. A table with such a column can't be created.
async fn check_columns(source: &mut Server, target: &mut Server, findings: &mut Findings) -> Result<()> {
    let columns = format!(
        "(SELECT o.oid, {LABEL} AS label FROM {} AND o.relkind = 'r') t
         JOIN pg_attribute a ON a.attrelid = t.oid AND a.attnum > 0 AND NOT a.attisdropped",
        user_relations()
    );
    let types = format!(
        "SELECT format_type(a.atttypid, NULL), min(t.label) FROM {columns} WHERE a.atttypid < {FIRST_USER_OID} GROUP BY 1"
    );
    for [name, table] in source.rows::<2>(&types).await? {
        if let Some(why) = target.refusal(&format!("SELECT NULL::{name}")).await? {
            findings.obstacle(format!("table {table} has a column of type {name}: {why}"));
        }
    }
    let collations = format!(
        "SELECT c.collname, min(t.label) FROM {columns} JOIN pg_collation c ON c.oid = a.attcollation
         WHERE c.collnamespace = 'pg_catalog'::regnamespace GROUP BY 1"
    );
    for [name, table] in source.rows::<2>(&collations).await? {
        if let Some(why) = target.refusal(&format!("SELECT '' COLLATE {}", ident(&name))).await? {
            findings.obstacle(format!("table {table} has a column with the collation {name}: {why}"));
        }
    }
    Ok(())
}

async fn note_differences(source: &mut Server, findings: &mut Findings) -> Result<()> {
    let sql = "
        SELECT format('publication %I is not copied', pubname) FROM pg_publication WHERE pubname !~ '^meridian_import_'
        UNION ALL SELECT format('subscription %I is not copied', subname) FROM pg_subscription
            WHERE subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())
        UNION ALL SELECT DISTINCT format('the objects in tablespace %I are stored like all others', spcname)
            FROM pg_class c JOIN pg_tablespace s ON s.oid = c.reltablespace WHERE spcname <> 'pg_global'";
    source.column(sql).await?.into_iter().for_each(|text| findings.note(text));
    Ok(())
}
