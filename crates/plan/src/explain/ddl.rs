//! Schema changes: whether descriptors alone change, or rows are looked at, given index entries, or rewritten.
//!
//! This file and the executor both ask [`AlterAction::rewrites`] and [`writers_wait`]. In a transaction block the answer
//! also depends on the earlier statements, so the session asks the executor and calls [`super::explain_locking`].

use meridian_catalog::{CatalogSnapshot, IndexDesc, Object, TableDesc};

use super::Explainer;
use super::document::field;
use super::node::{Node, Property};
use super::scans::index_name;
use crate::ddl::{
    AlterAction, Ddl, Dropped, NewForeignKey, NewIndex, numbers_online, only_unique, writers_wait,
};
use crate::optimize::estimate::Estimator;

impl Explainer<'_> {
    pub(super) fn ddl(&mut self, ddl: &Ddl) {
        match ddl {
            Ddl::Nothing => self.title("Nothing to do"),
            Ddl::Doubtful { table, .. } => self.title(&format!("Wait for the change of {}", table.name)),
            Ddl::Several(changes) => changes.iter().for_each(|change| self.ddl(change)),
            Ddl::CreateDatabase { name, .. } => self.metadata(&format!("Create Database {name}")),
            Ddl::RenameDatabase { name, .. } => self.metadata(&format!("Rename Database to {name}")),
            Ddl::DropDatabase { .. } => self.dropped("Drop Database"),
            Ddl::CreateSchema { name, .. } => self.metadata(&format!("Create Schema {name}")),
            Ddl::RenameSchema { schema, name } => {
                self.metadata(&format!("Rename Schema {} to {name}", schema.name));
            }
            Ddl::Comment { .. } => self.metadata("Comment"),
            Ddl::Grant(_) => self.metadata("Change Privileges"),
            Ddl::ChangeOwner { owner, .. } => self.metadata(&format!("Change Owner to {owner}")),
            Ddl::DropOwned { dropped, .. } => self.drop_objects(dropped),
            Ddl::Secure { .. } => self.metadata("Change Policies"),
            Ddl::Triggers { .. } => self.metadata("Change Triggers"),
            Ddl::Hint { .. } => self.metadata("Change Hints"),
            Ddl::Placement { .. } => self.moves_replicas("Change Placement"),
            Ddl::Regions { .. } => self.moves_replicas("Change Regions"),
            Ddl::Locality { locality, .. } => self.moves_replicas(&format!("Change Locality to {locality}")),
            Ddl::Extensions { .. } => self.metadata("Change Extensions"),
            Ddl::Roles(_) => self.metadata("Change Roles"),
            Ddl::Drop(dropped) => self.drop_objects(dropped),
            Ddl::CreateObject(object) => self.metadata(&titled("Create", object)),
            Ddl::ReplaceObject(object) => self.metadata(&titled("Alter", object)),
            Ddl::AlterDomain(altered) => {
                self.title(&titled("Alter", &altered.after));
                for of in &altered.columns {
                    self.work(&format!("Scan: every row is read; {}", self.others()), Some(&of.table));
                }
            }
            Ddl::AlterSequence { sequence, .. } => {
                self.metadata(&format!("Alter Sequence {}", sequence.head.name));
            }
            Ddl::CreateTable(table) => self.metadata(&format!("Create Table {}", table.name)),
            Ddl::CreateTableAs { table, with_data: false, .. } => {
                self.metadata(&format!("Create Table {}", table.name));
            }
            Ddl::CreateTableAs { table, query, .. } => {
                self.title(&format!("Create Table {}", table.name));
                self.query(query);
            }
            Ddl::Refresh { table, query, .. } => {
                self.title(&format!("Refresh Materialized View {}", table.name));
                self.query(query);
            }
            Ddl::Truncate { tables, .. } => {
                for table in tables {
                    self.title(&format!("Truncate {}", table.name));
                    self.work(
                        "Deletion: every row, in the transaction; writes wait for its commit",
                        Some(table),
                    );
                }
            }
            Ddl::CreateIndex { table, index, .. } => self.create_index(table, index),
            Ddl::DropIndex { indexes } => {
                for (table, id) in indexes {
                    self.dropped_index(&format!("Drop Index {} on {}", index_name(table, *id), table.name));
                }
            }
            Ddl::RenameIndex { table, index, name } => {
                let from = index_name(table, *index);
                self.metadata(&format!("Rename Index {from} on {} to {name}", table.name));
            }
            Ddl::AlterTable { table, actions } => self.alter_table(table, actions),
        }
    }

    fn drop_objects(&mut self, dropped: &Dropped) {
        let tables: Vec<&str> = dropped.tables.iter().map(|t| t.name.as_str()).collect();
        dropped.objects.iter().for_each(|object| self.metadata(&titled("Drop", object)));
        match (dropped.schemas.is_empty(), tables.is_empty()) {
            (true, true) => {}
            (true, false) => self.dropped(&format!("Drop Table {}", tables.join(", "))),
            (false, true) => self.metadata("Drop Schema"),
            (false, false) => self.dropped("Drop Schema"),
        }
    }

    fn title(&mut self, text: &str) {
        let mut node = Node::new(text, "Result");
        node.properties.push(Property { line: None, fields: vec![field("Operator", text)] });
        self.roots.push(node);
    }

    /// Adds a line to the last step.
    pub(super) fn remark(&mut self, text: &str) {
        if let Some(step) = self.roots.last_mut() {
            step.properties.push(Property::remark(text));
        }
    }

    /// Adds the plan that gives the last step its rows.
    fn query(&mut self, plan: &crate::Plan) {
        let node = self.plan(plan);
        if let Some(step) = self.roots.last_mut() {
            step.inputs.push(node);
        }
    }

    fn metadata(&mut self, title: &str) {
        self.title(title);
        self.remark("Metadata only");
    }

    fn moves_replicas(&mut self, title: &str) {
        self.title(title);
        self.remark("Metadata only; replicas move afterwards, in the background");
    }

    fn dropped(&mut self, title: &str) {
        self.title(title);
        self.remark("Metadata only; rows are removed afterwards, in the background");
    }

    fn dropped_index(&mut self, title: &str) {
        self.title(title);
        self.remark("Metadata only; entries are removed afterwards, in the background");
    }

    /// How other sessions fare during the work on rows.
    fn others(&self) -> &'static str {
        if self.locks {
            "reads go on, writes wait until the transaction ends"
        } else {
            "reads and writes go on"
        }
    }

    /// Something that is done to rows, with how many there may be.
    fn work(&mut self, text: &str, rows_of: Option<&TableDesc>) {
        let rows =
            rows_of.filter(|_| self.form.costs).map_or_else(String::new, |t| estimate(self.snapshot, t));
        self.remark(&format!("{text}{rows}"));
    }

    fn create_index(&mut self, table: &TableDesc, index: &NewIndex) {
        self.title(&format!("Create Index {} on {}", index.name, table.name));
        self.work(&format!("Backfill: an entry for every row; {}", self.others()), Some(table));
        self.unique(index);
    }

    fn unique(&mut self, index: &NewIndex) {
        if index.unique {
            self.compared(&index.name);
        }
    }

    fn compared(&mut self, index: &str) {
        self.work(&format!("Validation: no two rows have the same key in \"{index}\""), None);
    }

    fn alter_table(&mut self, table: &TableDesc, actions: &[AlterAction]) {
        // These two alone are changes of an index, which wait for nobody.
        match actions {
            [AlterAction::AddUnique { index }] => return self.create_index(table, index),
            [AlterAction::DropUnique { index }] => {
                let name = index_name(table, *index);
                return self.dropped_index(&format!("Drop Index {name} on {}", table.name));
            }
            _ => {}
        }
        self.title(&format!("Alter Table {}", table.name));
        // Several of them are filled together.
        if let Some(indexes) = only_unique(actions) {
            let names: Vec<String> = indexes.iter().map(|i| format!("\"{}\"", i.name)).collect();
            let text = format!(
                "Backfill: entries in {} for every row, with one read of the table; {}",
                names.join(", "),
                self.others()
            );
            self.work(&text, Some(table));
            indexes.iter().for_each(|index| self.unique(index));
            return;
        }
        let rewrites = actions.iter().any(AlterAction::rewrites);
        let conditions = conditions(table, actions);
        let is_numbered =
            numbers_online(table, actions) && self.snapshot.has(meridian_types::Gate::Migrations4);
        let others = match writers_wait(table, actions) && !is_numbered && !self.locks {
            true => "reads go on, writes wait until it is done",
            false => self.others(),
        };
        if rewrites {
            self.work(&format!("Rewrite: every row and all its index entries; {others}"), Some(table));
        } else if !conditions.is_empty() {
            self.work(&format!("Scan: every row is read; {others}"), Some(table));
        }
        for condition in &conditions {
            self.work(&format!("Validation: {condition}"), None);
        }
        let mut has_indexes = false;
        for action in actions {
            match action {
                AlterAction::AddUnique { index } => {
                    has_indexes = true;
                    if !rewrites {
                        let text =
                            format!("Backfill: an entry in \"{}\" for every row; {others}", index.name);
                        self.work(&text, Some(table));
                    }
                    self.unique(index);
                }
                AlterAction::AddPrimaryKey { index } => self.unique(index),
                AlterAction::RebuildIndex(id) => {
                    has_indexes = true;
                    let name = index_name(table, *id);
                    self.work(
                        &format!("Backfill: an entry in \"{name}\" for every row; {others}"),
                        Some(table),
                    );
                }
                AlterAction::SetType { column, is_relabel: false, .. } => {
                    let id = table.columns[*column].id;
                    let is_in = |i: &&IndexDesc| i.unique && i.columns.iter().any(|c| c.column == id);
                    for index in table.all_indexes().filter(is_in) {
                        self.compared(&index.name);
                    }
                }
                _ => {}
            }
        }
        for action in actions.iter().filter(|_| !rewrites) {
            if let Some(name) = key_to_index(table, action) {
                has_indexes = true;
                let text = format!("Backfill: a hidden index for foreign key \"{name}\"; {others}");
                self.work(&text, Some(table));
            }
        }
        if !rewrites && !has_indexes && conditions.is_empty() {
            self.remark("Metadata only");
        }
    }
}

/// The name of the foreign key for which an action builds a hidden index.
fn key_to_index<'a>(table: &TableDesc, action: &'a AlterAction) -> Option<&'a String> {
    match action {
        AlterAction::AddForeignKey(key) => {
            (!key.is_unindexed && !has_finder(table, key)).then_some(&key.name)
        }
        AlterAction::SetKeyIndex { name, is_on: true } => {
            table.enforced_keys().any(|key| key.name == *name && table.finder(key).is_none()).then_some(name)
        }
        _ => None,
    }
}

/// `true` if an index of the table begins with the columns of a new foreign key.
fn has_finder(table: &TableDesc, key: &NewForeignKey) -> bool {
    table.all_indexes().any(|index| {
        let ordinals = table.index_ordinals(index);
        let is_of_key =
            |first: &[usize]| first.iter().all(|o| *o < table.columns.len() && key.columns.contains(o));
        let is_ordered = index.predicate.is_none() && !index.is_inverted() && index.buckets == 0;
        is_ordered && ordinals.get(..key.columns.len()).is_some_and(is_of_key)
    })
}

/// What every row must meet, in the order of the actions.
fn conditions(table: &TableDesc, actions: &[AlterAction]) -> Vec<String> {
    let mut columns: Vec<(&str, bool)> =
        table.columns.iter().map(|c| (c.name.as_str(), c.nullable)).collect();
    let mut found = Vec::new();
    let not_null = |name: &str| format!("column \"{name}\" has no nulls");
    for action in actions {
        match action {
            AlterAction::AddColumn { column, default } => {
                columns.push((column.name.as_str(), column.nullable));
                // A value that is computed once is not NULL, or fails when it is computed.
                let is_given = default
                    .as_ref()
                    .is_some_and(|e| !e.is_volatile() && e.as_const().is_none_or(|value| !value.is_null()));
                if !column.nullable && !is_given {
                    found.push(not_null(&column.name));
                }
            }
            AlterAction::DropPrimaryKey { row_id, .. } => columns.push((row_id.name.as_str(), false)),
            AlterAction::SetNullable { column, nullable, is_proven } => {
                let was = std::mem::replace(&mut columns[*column].1, *nullable);
                if was && !nullable && !is_proven {
                    found.push(not_null(columns[*column].0));
                }
            }
            AlterAction::AddPrimaryKey { index } => {
                for (column, _) in &index.columns {
                    if std::mem::replace(&mut columns[*column].1, false) {
                        found.push(not_null(columns[*column].0));
                    }
                }
            }
            AlterAction::AddCheck(check) if !check.not_valid => {
                found.push(format!("check \"{}\" holds for every row", check.name));
            }
            AlterAction::ValidateCheck { name, .. } => {
                found.push(format!("check \"{name}\" holds for every row"));
            }
            AlterAction::LookAtRows { name, .. } if name.starts_with(meridian_catalog::NOT_NULL_CHECK) => {}
            AlterAction::LookAtRows { name, .. } if table.check_named(name).is_some() => {
                found.push(format!("check \"{name}\" holds for every row"));
            }
            AlterAction::LookAtRows { .. } => found.push("every row lies in its partition".to_owned()),
            AlterAction::AddForeignKey(NewForeignKey { name, not_valid: false, .. })
            | AlterAction::ValidateForeignKey { name } => {
                found.push(format!("every row has the parents of foreign key \"{name}\""));
            }
            _ => {}
        }
    }
    found
}

fn estimate(snapshot: &CatalogSnapshot, table: &TableDesc) -> String {
    let rows = Estimator { snapshot, guide: &crate::optimize::UNGUIDED }.table_rows(table).round() as u64;
    match snapshot.statistics(table.id) {
        Some(_) => format!("  (rows={rows})"),
        None => format!("  (rows={rows}, a guess before ANALYZE)"),
    }
}

/// `Create View v`
fn titled(verb: &str, object: &Object) -> String {
    let kind = object.kind().split(' ').map(|word| {
        let (first, rest) = word.split_at(1);
        first.to_uppercase() + rest
    });
    format!("{verb} {} {}", kind.collect::<Vec<_>>().join(" "), object.head().name)
}
