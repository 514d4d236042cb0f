//! Finds the objects that both sides have, but with other rights or another definition.
//!
//! The two servers print one expression differently. So a text of the source is first given to a temporary object in the
//! target, and the target's two texts are compared.

use std::collections::BTreeMap;

use crate::error::Result;
use crate::findings::Findings;
use crate::server::Server;
use crate::sql::{LABEL, USER_SCHEMA, outside_extensions, user_relations};

const PROBE: &str = "pg_temp.meridian_import_probe";

pub(crate) async fn compare(source: &mut Server, target: &mut Server, findings: &mut Findings) -> Result<()> {
    let mut changed = Vec::new();
    for sql in properties() {
        let copies = by_subject(target, &sql).await?;
        for [subject, value] in source.rows::<2>(&sql).await? {
            if let Some(copy) = copies.get(&subject).filter(|copy| **copy != value) {
                changed.push(format!("{subject}: the source has '{value}', and the target '{copy}'"));
            }
        }
    }
    changed.extend(changed_views(source, target).await?);
    changed.extend(changed_defaults(source, target).await?);
    changed.into_iter().for_each(|text| findings.omission(text));
    Ok(())
}

async fn by_subject(server: &mut Server, sql: &str) -> Result<BTreeMap<String, String>> {
    Ok(server.rows::<2>(sql).await?.into_iter().map(|[subject, value]| (subject, value)).collect())
}

/// The rights in an access list, without the owner's, which differ between releases.
fn rights(list: &str, owner: &str) -> String {
    format!(
        "(SELECT string_agg(item, ', ' ORDER BY item COLLATE \"C\") FROM (
            SELECT DISTINCT format('%s for %s%s', g.privilege_type, coalesce(r.rolname::text, 'PUBLIC'),
                                   CASE WHEN g.is_grantable THEN ' with grant option' END) AS item
            FROM aclexplode({list}) g LEFT JOIN pg_roles r ON r.oid = g.grantee WHERE g.grantee <> {owner}) items)"
    )
}

/// The columns `a` of the users' relations `t` of some kinds.
fn columns(kinds: &str) -> String {
    format!(
        "(SELECT o.oid, o.relowner, {LABEL} AS label FROM {} AND o.relkind IN ({kinds})) t
         JOIN pg_attribute a ON a.attrelid = t.oid AND a.attnum > 0 AND NOT a.attisdropped",
        user_relations()
    )
}

/// Queries of a subject and of a value that has the same text on both sides.
fn properties() -> [String; 4] {
    let of_functions = rights("coalesce(o.proacl, acldefault('f', o.proowner))", "o.proowner");
    [
        format!(
            "SELECT 'the rights on ' || {LABEL}, concat_ws(', ', 'owner ' || pg_get_userbyid(o.relowner), {},
                    CASE WHEN o.relrowsecurity THEN 'row security' END, CASE WHEN o.relforcerowsecurity THEN 'forced' END)
             FROM {} AND o.relkind IN ('r', 'p', 'v', 'm', 'S')",
            rights("o.relacl", "o.relowner"),
            user_relations()
        ),
        format!(
            "SELECT format('the rights on column %s.%I', t.label, a.attname), {} FROM {}",
            rights("a.attacl", "t.relowner"),
            columns("'r', 'p', 'v', 'm'")
        ),
        // No dump has the rights that `public` begins with, and they changed with release 15.
        format!(
            "SELECT format('the rights on schema %I', n.nspname),
                    concat_ws(', ', 'owner ' || pg_get_userbyid(n.nspowner), {})
             FROM pg_namespace n WHERE {USER_SCHEMA} AND n.nspname <> 'public'
             AND n.oid NOT IN (SELECT extnamespace FROM pg_extension)",
            rights("n.nspacl", "n.nspowner")
        ),
        format!(
            "SELECT format('the rights on function %I.%I(%s)', n.nspname, o.proname, oidvectortypes(o.proargtypes)),
                    concat_ws(', ', 'owner ' || pg_get_userbyid(o.proowner), {of_functions},
                              CASE WHEN o.prosecdef THEN 'security definer' END)
             FROM pg_proc o JOIN pg_namespace n ON n.oid = o.pronamespace JOIN pg_language l ON l.oid = o.prolang
             WHERE {USER_SCHEMA} AND {} AND l.lanname IN ('sql', 'plpgsql')",
            outside_extensions("pg_proc")
        ),
    ]
}

/// Creates a temporary object, and returns the text that `shown` gives for it. `None` if the target refuses it.
async fn probe(target: &mut Server, kind: &str, definition: &str, shown: &str) -> Result<Option<String>> {
    if target.refusal(&format!("CREATE {kind} {PROBE} {definition}")).await?.is_some() {
        return Ok(None);
    }
    let text = target.value(shown).await?;
    target.run(&format!("DROP {kind} {PROBE}")).await?;
    Ok(Some(text))
}

async fn changed_views(source: &mut Server, target: &mut Server) -> Result<Vec<String>> {
    let sql = format!(
        "SELECT {LABEL}, pg_get_viewdef(o.oid) FROM {} AND o.relkind IN ('v', 'm')",
        user_relations()
    );
    let shown = format!("SELECT pg_get_viewdef('{PROBE}'::regclass)");
    let (copies, mut changed) = (by_subject(target, &sql).await?, Vec::new());
    for [label, query] in source.rows::<2>(&sql).await? {
        if let Some(copy) = copies.get(&label).filter(|copy| **copy != query)
            && probe(target, "VIEW", &format!("AS {query}"), &shown).await?.as_ref() != Some(copy)
        {
            changed.push(format!("view {label} has another query in the source"));
        }
    }
    Ok(changed)
}

async fn changed_defaults(source: &mut Server, target: &mut Server) -> Result<Vec<String>> {
    let sql = format!(
        "SELECT format('%s.%I', t.label, a.attname), pg_get_expr(d.adbin, d.adrelid), format_type(a.atttypid, a.atttypmod)
         FROM {} LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
         WHERE a.attgenerated = '' AND a.attidentity = ''",
        columns("'r', 'p'")
    );
    let shown = format!(
        "SELECT max(pg_get_expr(adbin, adrelid)) FROM pg_attrdef WHERE adrelid = '{PROBE}'::regclass"
    );
    let copies: BTreeMap<String, String> =
        target.rows::<3>(&sql).await?.into_iter().map(|[column, default, _]| (column, default)).collect();
    let mut changed = Vec::new();
    for [column, default, type_name] in source.rows::<3>(&sql).await? {
        let Some(copy) = copies.get(&column).filter(|copy| **copy != default) else { continue };
        let definition = format!("(probed {type_name} DEFAULT {default})");
        if default.is_empty() || probe(target, "TABLE", &definition, &shown).await?.as_ref() != Some(copy) {
            changed.push(format!(
                "the default of column {column}: the source has '{default}', and the target '{copy}'"
            ));
        }
    }
    Ok(changed)
}
