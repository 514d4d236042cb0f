//! Finds the indexes whose keys are too long for the cluster. PostgreSQL hashes or compresses such keys.

use crate::error::Result;
use crate::findings::{Findings, Weight};
use crate::server::Server;
use crate::sql::{LABEL, user_relations};
use crate::tables::Name;

/// A key has 16 KiB, with its prefix and the row's primary key.
const VALUE_BYTES_MAX: u32 = 16_200;

/// The key of the finding about a dump's entry.
pub(crate) fn key(subject: &str) -> String {
    format!("long keys of {subject}")
}

/// Reads the indexed values of unbounded length, and returns the indexes that must stay behind.
pub(crate) async fn check(source: &mut Server, findings: &mut Findings) -> Result<Vec<Name>> {
    // An index with users' functions is passed over, since they would run with the importer's privileges.
    let sql = format!(
        "SELECT t.nspname, t.relname, t.label, i.indisunique OR i.indisexclusion,
                format('EXISTS (SELECT FROM ONLY %s WHERE CASE WHEN %s THEN %s > {VALUE_BYTES_MAX} END)',
                       i.indrelid::regclass, coalesce(pg_get_expr(i.indpred, i.indrelid), 'true'), parts.bytes)
         FROM (SELECT o.oid, o.relam, n.nspname, o.relname, {LABEL} AS label FROM {} AND o.relkind = 'i') t
         JOIN pg_index i ON i.indexrelid = t.oid JOIN pg_am m ON m.oid = t.relam JOIN pg_class c ON c.oid = i.indrelid,
         LATERAL (SELECT string_agg(format(CASE WHEN a.atttypid IN ('text'::regtype, 'varchar'::regtype, 'bytea'::regtype)
                                                THEN 'coalesce(octet_length(%s), 0)' ELSE 'octet_length(concat(%s))' END,
                                           pg_get_indexdef(t.oid, part, false)), ' + ') AS bytes
                  FROM generate_series(1, i.indnkeyatts) part
                  LEFT JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[part - 1]
                  WHERE a.attnum IS NULL OR a.attstorage IN ('x', 'e') AND a.atttypmod NOT BETWEEN 0 AND 4000) parts
         WHERE m.amname IN ('btree', 'hash', 'brin') AND i.indisvalid AND c.relispopulated AND parts.bytes IS NOT NULL
         AND has_table_privilege(c.oid, 'SELECT')
         AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = t.oid
                         AND refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass, 'pg_type'::regclass))",
        user_relations()
    );
    let mut left = Vec::new();
    for [schema, name, label, is_constraint, has_long_key] in source.rows::<5>(&sql).await? {
        if !source.is_true(&has_long_key).await? {
            continue;
        }
        let text = format!(
            "index {label} has a key of more than {VALUE_BYTES_MAX} bytes: index a hash of the value"
        );
        if is_constraint == "t" {
            findings.obstacle(text);
        } else {
            findings.add(Weight::Omission, &key(&format!("index {schema}.{name}")), text);
            left.push(Name::new(schema, name));
        }
    }
    Ok(left)
}
