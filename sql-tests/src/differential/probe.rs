//! Queries that evaluate one expression of a statement for every row.
//!
//! SQL leaves open whether an expression is evaluated when the result does not need it, so a statement may fail on one
//! server only. A probe removes that freedom: both servers must then fail.

use std::collections::{BTreeMap, BTreeSet};

use super::tree::Tree;

pub(super) struct Probe {
    pub(super) expression: String,
    pub(super) query: String,
}

impl Probe {
    /// `true` if the expression names a column of a subquery, a table function or a recursive query.
    pub(super) fn has_derived_column(&self) -> bool {
        let mut columns = words(&self.expression).filter_map(|word| word.split_once('.'));
        columns.any(|(alias, column)| alias == "d" || matches!(column, "v" | "n"))
    }
}

/// The probes of a statement, inner expressions first. A probe that names a column of a derived table is invalid.
pub(super) fn probes(statement: &Tree) -> Vec<Probe> {
    let sql = statement.to_string();
    let tables = tables_by_alias(&sql);
    let mut probes = Vec::new();
    for expression in statement.expressions() {
        let inner = tables_by_alias(&expression);
        let is_used = |alias: &str| {
            words(&expression).any(|word| word.split_once('.').is_some_and(|(a, _)| a == alias))
        };
        // Branches of a statement may use one alias for different tables. Each combination is tried.
        let mut queries = vec![format!("SELECT DISTINCT ({expression})::text AS v FROM (SELECT) AS one")];
        for (alias, candidates) in tables.iter().filter(|(alias, _)| is_used(alias)) {
            if inner.contains_key(alias) {
                continue;
            }
            // The outer join gives a row even if the table is empty.
            let joined = |query| {
                candidates.iter().map(move |table| format!("{query} LEFT JOIN {table} AS {alias} ON true"))
            };
            queries = queries.into_iter().flat_map(joined).collect();
        }
        probes.extend(queries.into_iter().map(|query| Probe { expression: expression.clone(), query }));
    }
    probes
}

fn words(sql: &str) -> impl Iterator<Item = &str> {
    sql.split(|c: char| !c.is_alphanumeric() && c != '.')
}

fn is_table(word: &str) -> bool {
    word.strip_prefix('t').is_some_and(|number| number.parse::<u32>().is_ok())
}

fn tables_by_alias(sql: &str) -> BTreeMap<&str, BTreeSet<&str>> {
    let words: Vec<&str> = words(sql).collect();
    let mut tables = BTreeMap::<_, BTreeSet<_>>::new();
    for (at, &table) in words.iter().enumerate().filter(|(_, word)| is_table(word)) {
        let alias = if let ["AS", alias, ..] = words[at + 1..] { alias } else { table };
        tables.entry(alias).or_default().insert(table);
    }
    tables
}

#[cfg(test)]
mod tests {
    use super::super::tree::{all, text, value};
    use super::*;

    #[test]
    fn a_probe_reads_only_the_tables_of_its_expression() {
        let constant = value("int4", all!["(1 / 0)"]);
        let sum = value("int4", all!["(", value("int4", text("b.c1")), " + ", constant, ")"]);
        let probes = probes(&all!["SELECT ", sum, " FROM t1 AS a JOIN t2 AS b ON false"]);
        assert_eq!(
            probes.iter().map(|probe| &probe.query).collect::<Vec<_>>(),
            [
                "SELECT DISTINCT ((1 / 0))::text AS v FROM (SELECT) AS one",
                "SELECT DISTINCT ((b.c1 + (1 / 0)))::text AS v FROM (SELECT) AS one LEFT JOIN t2 AS b ON true"
            ]
        );
    }
}
