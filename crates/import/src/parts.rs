//! Finds the indexes, constraints, triggers and policies that both sides have, but with other definitions.
//!
//! The two servers print one expression differently. So where the texts differ, each is given to an empty temporary table
//! in the target, and the target's two texts are compared.

use std::collections::BTreeMap;

use crate::error::Result;
use crate::renames::Renames;
use crate::server::Server;
use crate::sql::{LABEL, ident, literal, user_relations};

/// Each kind with a query of the `name`, the `relation` and the `statement` of its parts. Parts that partitions inherit
/// are left out, as in [`list`](crate::objects::list). `@role` stands for a role's name in the cluster.
const KINDS: [(&str, &str); 4] = [
    (
        "index",
        "SELECT c.relname AS name, pg_get_indexdef(c.oid) AS statement, i.indrelid AS relation
         FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
         WHERE i.indisvalid AND NOT i.indisexclusion AND NOT c.relispartition",
    ),
    (
        "constraint",
        "SELECT conname AS name, conrelid AS relation,
                format('ALTER TABLE %s ADD CONSTRAINT %I %s', conrelid::regclass, conname, pg_get_constraintdef(oid))
                AS statement
         FROM pg_constraint WHERE contype IN ('c', 'f', 'p', 'u', 'x') AND conparentid = 0 AND conislocal",
    ),
    (
        "trigger",
        "SELECT tgname AS name, pg_get_triggerdef(oid) AS statement, tgrelid AS relation
         FROM pg_trigger WHERE NOT tgisinternal AND tgparentid = 0",
    ),
    (
        "policy",
        "SELECT polname AS name, polrelid AS relation,
                format('CREATE POLICY %I ON %s AS %s FOR %s TO %s%s%s', polname, polrelid::regclass,
                       CASE WHEN polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END,
                       CASE polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE'
                                   WHEN 'd' THEN 'DELETE' ELSE 'ALL' END,
                       coalesce((SELECT string_agg(quote_ident(@role), ', ' ORDER BY @role COLLATE \"C\")
                                 FROM pg_roles r WHERE r.oid = ANY (polroles)), 'PUBLIC'),
                       ' USING (' || pg_get_expr(polqual, polrelid) || ')',
                       ' WITH CHECK (' || pg_get_expr(polwithcheck, polrelid) || ')') AS statement
         FROM pg_policy",
    ),
];

struct Part {
    /// The name of its table, without the schema.
    table: String,
    /// The table as `statement` names it.
    label: String,
    statement: String,
}

/// The parts of one kind, by their names and tables.
async fn list(server: &mut Server, query: &str) -> Result<BTreeMap<String, Part>> {
    let sql = format!(
        "SELECT format('%I on %s', p.name, t.label), t.relname, t.label, p.statement
         FROM ({query}) p JOIN (SELECT o.oid, o.relname, {LABEL} AS label FROM {}) t ON t.oid = p.relation",
        user_relations()
    );
    let rows = server.rows::<4>(&sql).await?.into_iter();
    Ok(rows.map(|[subject, table, label, statement]| (subject, Part { table, label, statement })).collect())
}

impl Part {
    /// The statement, for another table that has no partitions.
    fn moved_to(&self, table: &str) -> Option<String> {
        let (head, tail) = self.statement.split_once(&format!(" {} ", self.label))?;
        Some(format!("{} {table} {tail}", head.strip_suffix(" ONLY").unwrap_or(head)))
    }

    /// The target's own text of this part. `None` if it refuses the statement.
    async fn probe(&self, target: &mut Server, query: &str) -> Result<Option<String>> {
        // A policy's subquery refers to its table by name.
        let table = format!("pg_temp.{}", ident(&self.table));
        let Some(statement) = self.moved_to(&table) else { return Ok(None) };
        if target.refusal(&format!("CREATE TABLE {table} (LIKE {})", self.label)).await?.is_some() {
            return Ok(None);
        }
        let mut text = None;
        if target.refusal(&statement).await?.is_none() {
            let shown =
                format!("SELECT statement FROM ({query}) p WHERE relation = {}::regclass", literal(&table));
            text = target.column(&shown).await?.pop();
        }
        target.run(&format!("DROP TABLE {table}")).await?;
        Ok(text)
    }
}

/// Describes each part that has another definition in the target.
pub(crate) async fn changed(
    source: &mut Server,
    target: &mut Server,
    renames: &Renames,
) -> Result<Vec<String>> {
    let mut changed = Vec::new();
    for (kind, query) in KINDS {
        let query = &query.replace("@role", &renames.sql("rolname"));
        let copies = list(target, query).await?;
        for (subject, original) in list(source, query).await? {
            let Some(copy) = copies.get(&subject).filter(|copy| copy.statement != original.statement) else {
                continue;
            };
            let probed = original.probe(target, query).await?;
            if probed.is_none() || probed != copy.probe(target, query).await? {
                changed.push(format!(
                    "{kind} {subject}: the source has '{}', and the target '{}'",
                    original.statement, copy.statement
                ));
            }
        }
    }
    Ok(changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_table_of_a_statement_is_replaced() {
        let moved = |statement: &str| {
            let (table, label) = ("t".to_owned(), "public.t".to_owned());
            Part { table, label, statement: statement.to_owned() }.moved_to("pg_temp.t").unwrap()
        };
        assert_eq!(
            moved("CREATE INDEX i ON ONLY public.t USING btree (a)"),
            "CREATE INDEX i ON pg_temp.t USING btree (a)"
        );
        assert_eq!(
            moved("CREATE POLICY p ON public.t USING (a IN (SELECT a FROM public.t t_1))"),
            "CREATE POLICY p ON pg_temp.t USING (a IN (SELECT a FROM public.t t_1))"
        );
    }
}
