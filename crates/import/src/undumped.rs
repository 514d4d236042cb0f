//! What users have made or changed, and what no dump has. The two sides' dumps would agree without it.

use meridian_publisher::Target;

use crate::error::Result;
use crate::findings::Findings;
use crate::server::{Server, Side};
use crate::sql::{FIRST_USER_OID, outside_extensions};

/// A system table, its column of the schema, and a condition on its row `o` that leaves out the parts of other objects.
type Catalog = (&'static str, &'static str, &'static str);

/// True for a collation `o` that is not named after its locale, as those are that initdb and
/// `pg_import_system_collations` make. The column of an ICU locale differs between releases.
const IS_OWN_COLLATION: &str = "NOT (SELECT o.collisdeterministic AND j->>'collicurules' IS NULL AND CASE o.collprovider
        WHEN 'c' THEN o.collcollate = o.collctype AND o.collname IN
            (o.collcollate, regexp_replace(o.collcollate, '[.][A-Za-z0-9-]*', ''), replace(o.collcollate, '-', '_'))
        WHEN 'i' THEN o.collname = 'unicode'
            OR o.collname = coalesce(j->>'colllocale', j->>'colliculocale', o.collcollate) || '-x-icu'
        ELSE false END FROM to_jsonb(o) j)";

const CATALOGS: [Catalog; 7] = [
    ("pg_collation", "collnamespace", IS_OWN_COLLATION),
    ("pg_proc", "pronamespace", "true"),
    ("pg_operator", "oprnamespace", "true"),
    ("pg_ts_config", "cfgnamespace", "true"),
    ("pg_ts_dict", "dictnamespace", "true"),
    ("pg_type", "typnamespace", "o.typrelid = 0 AND o.typcategory <> 'A'"),
    ("pg_class", "relnamespace", "o.relkind NOT IN ('i', 'I')"),
];

/// The system tables whose rows only a change of a definition, a name or an owner replaces. A condition excepts the rows
/// whose privileges were changed, which a dump has, and those that change with another object. A table's or a view's new
/// name or owner shows in its row type.
const DEFINITIONS: [(&str, &str); 8] = [
    ("pg_collation", IS_OWN_COLLATION),
    (
        "pg_proc",
        "o.proacl IS NOT DISTINCT FROM (SELECT initprivs FROM pg_init_privs
                                        WHERE classoid = o.tableoid AND objoid = o.oid)",
    ),
    ("pg_type", "o.typacl IS NULL AND o.typcategory <> 'A'"),
    // A script of PostgreSQL's minor releases replaces these two views.
    ("pg_rewrite", "o.ev_class::regclass::text NOT IN ('pg_stats_ext', 'pg_stats_ext_exprs')"),
    ("pg_ts_config", "true"),
    ("pg_operator", "true"),
    ("pg_cast", "true"),
    ("pg_ts_dict", "true"),
];

/// Each built-in text search configuration has one dictionary for so many types of tokens.
const MAPPED_TOKEN_TYPES: u32 = 19;

/// True for a row `o` that is newer than initdb, which creates these two after its other objects.
const IS_CHANGED: &str = "o.xmin::text::bigint > (SELECT min(xmin::text::bigint) FROM (
    SELECT xmin FROM pg_language WHERE lanname = 'plpgsql'
    UNION ALL SELECT xmin FROM pg_database WHERE datname = 'template0') last)";

/// initdb gives everyone one privilege on an object of `information_schema`, or leaves its list NULL. A grant of what
/// everyone has changes nothing.
const STANDARD_PRIVILEGES: &str = "SELECT DISTINCT 'the changed privileges of schema information_schema and its objects'
    FROM pg_namespace n, LATERAL (
        SELECT nspacl, nspowner, 'USAGE'
        UNION ALL SELECT relacl, relowner, 'SELECT' FROM pg_class WHERE relnamespace = n.oid
        UNION ALL SELECT proacl, proowner, 'EXECUTE' FROM pg_proc WHERE pronamespace = n.oid) o (list, owner, usual)
    WHERE nspname = 'information_schema' AND list IS NOT NULL
      AND (NOT EXISTS (SELECT FROM aclexplode(list) WHERE grantee = 0 AND privilege_type = usual)
           OR EXISTS (SELECT FROM aclexplode(list) WHERE grantee <> owner AND privilege_type <> usual))";

/// The built-in objects that can be dropped, each with its schema. PostgreSQL pins most others. `plpgsql` is
/// missing, because the scripts of old dumps create it again with another oid.
const DROPPABLE: &str = "SELECT tableoid, oid, 0::oid AS whole FROM pg_namespace WHERE nspname <> 'public'
    UNION ALL SELECT tableoid, oid, relnamespace FROM pg_class WHERE relkind IN ('r', 'v')
    UNION ALL SELECT tableoid, oid, pronamespace FROM pg_proc WHERE pronamespace <> 'pg_catalog'::regnamespace
    UNION ALL SELECT tableoid, oid, typnamespace FROM pg_type WHERE typtype = 'd'
    UNION ALL SELECT tableoid, oid, collnamespace FROM pg_collation
    UNION ALL SELECT tableoid, oid, cfgnamespace FROM pg_ts_config
    UNION ALL SELECT tableoid, oid, dictnamespace FROM pg_ts_dict";

/// Each member `d` of an extension `e`.
const MEMBERS: &str = "pg_depend d JOIN pg_extension e
    ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'";

/// True for an extension `e` that `pg_upgrade` has carried over, which creates it empty and then adds each member.
const IS_UPGRADED: &str = "NOT EXISTS (SELECT FROM pg_depend own
    WHERE own.refclassid = e.tableoid AND own.refobjid = e.oid AND own.deptype = 'e'
      AND own.xmin::text::bigint <= e.xmin::text::bigint)";

fn queries(major: u32) -> Vec<String> {
    let mut queries = vec![
        STANDARD_PRIVILEGES.to_owned(),
        "SELECT 'the removal of the built-in extension plpgsql'
         WHERE NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'plpgsql')"
            .to_owned(),
        format!(
            "SELECT format('the changes of the built-in text search configuration %I', c.cfgname)
             FROM pg_ts_config c LEFT JOIN pg_ts_config_map o ON o.mapcfg = c.oid WHERE c.oid < {FIRST_USER_OID}
             GROUP BY c.cfgname HAVING count(*) <> {MAPPED_TOKEN_TYPES} OR bool_or({IS_CHANGED})"
        ),
        "SELECT DISTINCT format('the disabled triggers of constraint %I on table %s', conname, tgrelid::regclass)
         FROM pg_trigger JOIN pg_constraint c ON c.oid = tgconstraint WHERE contype <> 't' AND tgenabled <> 'O'"
            .to_owned(),
        // Foreign keys act in the order of their creation, and a dump creates them in the order of their names.
        "SELECT format('the order of the foreign keys %I and %I on table %s, which act differently on the same columns',
                       a.conname, b.conname, a.conrelid::regclass)
         FROM pg_constraint a JOIN pg_constraint b
           ON (a.conrelid, a.confrelid) = (b.conrelid, b.confrelid) AND a.conkey @> b.conkey AND a.conkey <@ b.conkey
         WHERE a.contype = 'f' AND a.conparentid = 0 AND b.conparentid = 0 AND a.oid < b.oid AND a.conname > b.conname
           AND (translate(a.confdeltype::text || a.confupdtype::text, 'r', 'a')
                <> translate(b.confdeltype::text || b.confupdtype::text, 'r', 'a'))"
            .to_owned(),
        // The copy of the roles has only the memberships of users' roles.
        format!(
            "SELECT DISTINCT format('the membership of the built-in role %s in role %s', member::regrole, roleid::regrole)
             FROM pg_auth_members WHERE roleid >= {FIRST_USER_OID} AND pg_get_userbyid(member) ~ '^pg_'"
        ),
        // A failed concurrent build can leave one.
        "SELECT format('the invalid index %s, which refuses duplicates', indexrelid::regclass)
         FROM pg_index JOIN pg_class c ON c.oid = indexrelid
         WHERE indisunique AND indisready AND NOT indisvalid AND c.relkind = 'i'"
            .to_owned(),
        format!(
            "SELECT format('%s, which was added to extension %I', pg_describe_object(d.classid, d.objid, 0), e.extname)
             FROM {MEMBERS} WHERE d.xmin::text::bigint > e.xmin::text::bigint
               AND (NOT ({IS_UPGRADED}) OR (d.classid, d.objid) IN (
                   SELECT tableoid, oid FROM pg_class WHERE relkind IN ('r', 'p', 'S')))"
        ),
    ];
    for (catalog, is_definition) in DEFINITIONS {
        let subject = format!("pg_describe_object('{catalog}'::regclass, o.oid, 0)");
        queries.push(format!(
            "SELECT 'the changes of the built-in ' || {subject} FROM {catalog} o
             WHERE o.oid < {FIRST_USER_OID} AND {IS_CHANGED} AND {is_definition} AND {}",
            outside_extensions(catalog)
        ));
        queries.push(format!(
            "SELECT format('the changes of %s of extension %I', {subject}, e.extname)
             FROM {MEMBERS} JOIN {catalog} o ON d.classid = o.tableoid AND d.objid = o.oid
             WHERE o.xmin::text::bigint > greatest(d.xmin::text::bigint, e.xmin::text::bigint) AND {is_definition}"
        ));
    }
    for (catalog, schema, is_whole) in CATALOGS {
        queries.push(format!(
            "SELECT format('%s, which lies in %I', pg_describe_object('{catalog}'::regclass, o.oid, 0), n.nspname)
             FROM {catalog} o JOIN pg_namespace n ON n.oid = o.{schema}
             WHERE o.oid >= {FIRST_USER_OID} AND n.nspname IN ('pg_catalog', 'information_schema') AND {is_whole} AND {}",
            outside_extensions(catalog)
        ));
    }
    if major >= 15 {
        queries.push(
            "SELECT format('the privileges on parameter %I', parname) FROM pg_parameter_acl".to_owned(),
        );
    }
    queries
}

/// A dropped object leaves no trace, so only another database of the server shows what is missing.
async fn check_drops(source: &mut Server, findings: &mut Findings) -> Result<()> {
    let from = format!("FROM ({DROPPABLE}) o WHERE oid < {FIRST_USER_OID}");
    let present = source.pairs(&format!("SELECT oid, whole {from}")).await?;
    let mut is_compared = false;
    for name in ["template1", "postgres"] {
        if source.address.database == name {
            continue;
        }
        let address = Target { database: name.to_owned(), ..source.address.clone() };
        let Ok(mut other) = Server::open(Side::Source, address).await else { continue };
        let sql = format!("SELECT oid, whole, pg_describe_object(tableoid, oid, 0) {from} ORDER BY 3");
        for [oid, whole, subject] in other.rows::<3>(&sql).await? {
            if !present.contains_key(&oid) && (whole == "0" || present.contains_key(&whole)) {
                findings.omission(format!("no dump has the removal of the built-in {subject}"));
            }
        }
        is_compared = true;
    }
    if !is_compared {
        findings
            .note("dropped built-in objects are not found without access to database template1".to_owned());
    }
    Ok(())
}

pub(crate) async fn check(source: &mut Server, findings: &mut Findings) -> Result<()> {
    for sql in queries(source.major()) {
        for subject in source.column(&format!("{sql} ORDER BY 1")).await? {
            findings.omission(format!("no dump has {subject}"));
        }
    }
    let upgraded = format!("SELECT quote_ident(extname) FROM pg_extension e WHERE {IS_UPGRADED} ORDER BY 1");
    for name in source.column(&upgraded).await? {
        findings.note(format!(
            "extension {name} has passed through pg_upgrade: of the objects that were added to it, only tables and sequences are found"
        ));
    }
    check_drops(source, findings).await
}
