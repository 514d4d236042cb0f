//! `meridian upgrade damage`: finds what releases up to 0.5 have stored wrongly, and prints a script that mends it.
//!
//! ```text
//!   each database    definitions -> each table: check_table, its rules -> rules of partitioned tables -> foreign keys
//! ```
//! The command is a client whose transactions are read-only. The server builds the statements from its catalog, so it
//! quotes all names. It also scans and counts the rows, so the command's memory does not grow with them.
//!
//! Checks, domains and casts can call users' functions. So each statement that evaluates them runs as the table's owner,
//! here and in the script. An `owner` is empty if it is a superuser.

mod report;
mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;

use meridian_publisher::Target;
pub use report::Damage;

use crate::conninfo;
use crate::error::{ImportError, Result};
use crate::sql::literal;
use report::Report;
use session::{Refusal, Session};

const MISTYPED: &str = "XX001";
const DISAGREES: &str = "XX002";

/// The settings under which printed expressions and values are read back, in the command and in the script.
const INPUT: &str = "SET standard_conforming_strings = on; SET array_nulls = on; SET xmloption = content;";

/// A damaged table is read without its indexes.
const WITHOUT_INDEXES: &str = "SET LOCAL enable_indexscan = off; SET LOCAL enable_indexonlyscan = off; SET LOCAL enable_bitmapscan = off;\n";

/// The rows that a rule compares.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Each row by itself.
    Row,
    /// The rows of a unique or exclusion index. The rule holds if `check_table` passes.
    Index,
    /// All rows of a table, or of its partitions.
    Table,
    /// The rows of two tables.
    Reference,
}

/// A constraint, or something else that each row must obey. `rules.sql` lists them.
struct Rule {
    /// The table's oid.
    table: String,
    /// The oid of the table that a foreign key refers to.
    parent: String,
    scope: Scope,
    name: String,
    /// The table as FROM names it.
    source: String,
    /// Continues the words "rows that".
    what: String,
    /// True for a row that breaks the rule.
    condition: String,
    /// Empty if a sound row can come to break the rule, or would lose its parent.
    mend: String,
    owner: String,
}

impl Rule {
    fn of([table, parent, scope, name, source, what, condition, mend, owner]: [String; 9]) -> Rule {
        let scope = match scope.as_str() {
            "row" => Scope::Row,
            "index" => Scope::Index,
            "table" => Scope::Table,
            _ => Scope::Reference,
        };
        Rule { table, parent, scope, name, source, what, condition, mend, owner }
    }
}

/// Examines all databases of the cluster at `url`. Prints the script to standard output, and progress to standard error.
///
/// # Errors
/// The cluster can't be reached, or the role is no superuser.
pub fn find_damage(url: String) -> Pin<Box<dyn Future<Output = Result<Damage>>>> {
    Box::pin(async move {
        let mut address = conninfo::of_cluster("--url", &url)?;
        let mut first = Session::open(&address).await?;
        if first.list::<1>("SHOW is_superuser").await? != [["on"]] {
            return Err(ImportError::Usage { flag: "--url", detail: "the role must be a superuser".into() });
        }
        if first.list::<1>("SHOW CLUSTER SETTING version").await? == [["5"]] {
            eprintln!(
                "meridian: run this again at cluster version 6, which corrects functions that indexes use"
            );
        }
        let mut report = Report::default();
        for [database] in first.list::<1>("SELECT datname FROM pg_database ORDER BY 1").await? {
            report.enter(&database);
            address.database = database;
            let surveyed = async {
                let session = open_database(&address).await?;
                Survey { session, report: &mut report }.database().await
            };
            if let Err(error) = surveyed.await {
                report.unchecked("the rest of this database", &error.to_string());
            }
        }
        Ok(report.end())
    })
}

/// A session whose `damage.not_valid` lists the columns with a NOT NULL that is NOT VALID. Only the catalog of version 18
/// has them, but the rules must run under the database's own version.
async fn open_database(address: &Target) -> Result<Session> {
    let options = format!("{} -c postgres_version=18", address.options.as_deref().unwrap_or_default());
    let mut newer = Session::open(&Target { options: Some(options), ..address.clone() }).await?;
    let sql = "SELECT ARRAY(SELECT format('%s.%s', conrelid, conkey[1]) FROM pg_constraint \
        WHERE contype = 'n' AND NOT convalidated)";
    let [columns] = newer.row::<1>(sql).await?;
    drop(newer);
    let mut session = Session::open(address).await?;
    session
        .list::<1>(&format!("SELECT set_config('damage.not_valid', {}, false)", literal(&columns)))
        .await?;
    Ok(session)
}

/// The examination of one database.
struct Survey<'a> {
    session: Session,
    report: &'a mut Report,
}

impl Survey<'_> {
    async fn database(&mut self) -> Result<()> {
        self.report.progress("definitions");
        let definitions = self.session.list::<4>(include_str!("definitions.sql")).await?;
        // An invalid definition fails the statements that mend rows, and invalid rows fail a new definition.
        for [finding, mend, ..] in definitions.iter().filter(|row| row[2] == "t") {
            self.report.finding(finding, mend);
        }
        self.rows().await?;
        for [finding, mend, _, owner] in definitions.iter().filter(|row| row[2] != "t") {
            self.report.finding_of(owner, finding, mend);
        }
        Ok(())
    }

    async fn rows(&mut self) -> Result<()> {
        let tables = self.session.list::<3>(include_str!("tables.sql")).await?;
        let rules: Vec<Rule> =
            self.session.list::<9>(include_str!("rules.sql")).await?.into_iter().map(Rule::of).collect();
        let references: Vec<&Rule> = rules.iter().filter(|rule| rule.scope == Scope::Reference).collect();
        let mut by_table: BTreeMap<&str, Vec<&Rule>> = BTreeMap::new();
        for rule in rules.iter().filter(|rule| rule.scope != Scope::Reference) {
            by_table.entry(rule.table.as_str()).or_default().push(rule);
        }
        let mut unsound: BTreeSet<String> = BTreeSet::new();
        for (at, table @ [oid, name, _]) in tables.iter().enumerate() {
            self.report.progress(&format!("table {} of {}, {name}", at + 1, tables.len()));
            let own = by_table.remove(oid.as_str()).unwrap_or_default();
            if !self.table(table, &own, &references).await? {
                unsound.extend(self.with_ancestors(oid).await?);
            }
        }
        for rule in by_table.into_values().flatten().chain(references) {
            // A lookup in a damaged table can miss a row, and the script would then remove its sound children.
            if unsound.contains(&rule.table) || unsound.contains(&rule.parent) {
                self.report.unchecked(&rows_of(rule), "a table must be mended first");
            } else {
                self.report.progress(&rows_of(rule));
                self.rule(rule, "").await?;
            }
        }
        Ok(())
    }

    /// The oids of a table, and of those that it is a partition of.
    async fn with_ancestors(&mut self, oid: &str) -> Result<Vec<String>> {
        let sql = format!("SELECT {oid}::oid UNION SELECT relid::oid FROM pg_partition_ancestors({oid})");
        Ok(self.session.list::<1>(&sql).await?.into_iter().flatten().collect())
    }

    /// Returns `true` if the table passes `check_table`.
    async fn table(&mut self, table: &[String; 3], rules: &[&Rule], references: &[&Rule]) -> Result<bool> {
        let [oid, name, owner] = table;
        self.session
            .list::<1>(&format!("SELECT set_config('damage.relation', {}, false)", literal(name)))
            .await?;
        let [state, text, mend] = self.session.row::<3>(include_str!("check.sql")).await?;
        match state.as_str() {
            "" => self.sound_table(rules).await?,
            DISAGREES => {
                self.damaged_table(rules).await?;
                let warning = "If rows are lost, this destroys the evidence: compare with a backup first.";
                self.report.finding(&format!("{name}: {text}\n{warning}"), &mend);
            }
            MISTYPED => {
                let parents = self.with_ancestors(oid).await?;
                let children: Vec<&Rule> =
                    references.iter().copied().filter(|rule| parents.contains(&rule.parent)).collect();
                self.mistyped_table(owner, &format!("{name}: {text}"), rules, &children).await?;
            }
            _ => self.report.unchecked(name, &text),
        }
        Ok(state.is_empty())
    }

    async fn sound_table(&mut self, rules: &[&Rule]) -> Result<()> {
        // One scan usually clears all rules of single rows.
        let of_rows: Vec<&Rule> = rules.iter().copied().filter(|rule| rule.scope == Scope::Row).collect();
        let mut are_obeyed = true;
        if let Some(first) = of_rows.first() {
            let any: Vec<String> = of_rows.iter().map(|rule| format!("({})", rule.condition)).collect();
            let sql = format!("SELECT count(*) FROM {} WHERE {}", first.source, any.join(" OR "));
            are_obeyed = matches!(self.session.count(&first.owner, &sql).await?, Ok(0));
        }
        for rule in rules {
            if rule.scope == Scope::Table || (rule.scope == Scope::Row && !are_obeyed) {
                self.rule(rule, "").await?;
            }
        }
        Ok(())
    }

    /// The script must remove invalid and duplicate rows before it rebuilds the table's indexes.
    async fn damaged_table(&mut self, rules: &[&Rule]) -> Result<()> {
        for rule in rules {
            self.rule(rule, WITHOUT_INDEXES).await?;
        }
        Ok(())
    }

    /// A rewrite converts the values and keys. If some rows would fail it, the table is filled again without them.
    async fn mistyped_table(
        &mut self,
        owner: &str,
        finding: &str,
        rules: &[&Rule],
        children: &[&Rule],
    ) -> Result<()> {
        let [
            read_rows,
            read_keys,
            count_twins,
            rewrite,
            sift_values,
            sift_keys,
            sift_twins,
            refill,
            add_keys,
        ] = self.session.row::<9>(include_str!("remedies.sql")).await?;
        let sift = if self.is_readable(owner, &read_rows).await? {
            // DELETE goes by the converted key, so it would remove the wrong one of two rows that share it.
            let twins = self.session.count(owner, &format!("{WITHOUT_INDEXES}{count_twins}")).await?;
            if matches!(twins, Ok(0)) {
                self.damaged_table(rules).await?;
                self.report.finding_of(owner, finding, &rewrite);
                return Ok(());
            }
            sift_twins
        } else if self.is_readable(owner, &read_keys).await? {
            sift_values
        } else {
            sift_keys
        };
        let finding = format!(
            "{finding}\nRows that are unreadable or repeat a key must be set aside, with their children."
        );
        if sift.is_empty() {
            self.report.finding(&finding, "");
            return Ok(());
        }
        let orphans: Vec<String> = children.iter().map(|rule| format!("{}\n", rule.mend)).collect();
        let mend = format!("{WITHOUT_INDEXES}{sift}\n{refill}\n{}{add_keys}", orphans.concat());
        self.report.finding_in_rows(owner, &finding, mend.trim_end());
        Ok(())
    }

    /// Any other failure than damage is left to the rewrite, which loses no row.
    async fn is_readable(&mut self, owner: &str, sql: &str) -> Result<bool> {
        let counted = self.session.count(owner, &format!("{WITHOUT_INDEXES}{sql}")).await?;
        Ok(!counted.is_err_and(|refusal| refusal.state == MISTYPED))
    }

    /// Counts the rows that break a rule, after the statements in `settings`.
    async fn rule(&mut self, rule: &Rule, settings: &str) -> Result<()> {
        let sql = format!("{settings}SELECT count(*) FROM {} WHERE {}", rule.source, rule.condition);
        let to_see = format!("To see them:\nSELECT * FROM {} WHERE {};", rule.source, rule.condition);
        let mend = format!("{settings}{}", rule.mend);
        match self.session.count(&rule.owner, &sql).await? {
            Ok(0) => {}
            Ok(count) if rule.mend.is_empty() => self.report.unchecked(
                &rows_of(rule),
                &format!(
                    "{count} do so now, but that may depend on the time or the session, or they may have children. {to_see}"
                ),
            ),
            // The mend of a sequence changes no row.
            Ok(count) if rule.mend.starts_with("ALTER SEQUENCE ") => {
                self.report.finding_of(&rule.owner, &format!("{}: {count}", rows_of(rule)), &mend);
            }
            Ok(count) => {
                let finding = format!("{}: {count}\n{to_see}", rows_of(rule));
                self.report.finding_in_rows(&rule.owner, &finding, &mend);
            }
            Err(Refusal { message, .. }) => self.report.unchecked(&rows_of(rule), &message),
        }
        Ok(())
    }
}

/// The statement after which a transaction goes on as `owner`, with no way back for the owner's functions.
fn acting_as(owner: &str) -> String {
    if owner.is_empty() {
        String::new()
    } else {
        format!("SET LOCAL restricted_role = {};\n", literal(owner))
    }
}

fn rows_of(rule: &Rule) -> String {
    format!("rows of {} that {}", rule.name, rule.what)
}
