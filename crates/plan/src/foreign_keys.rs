//! Which tables a write concerns besides its own: by foreign keys it looks at parents and at rows that refer to its rows, and
//! changes these.

use meridian_catalog::{CatalogSnapshot, ColumnId, KeyAction, TableDesc, TableId};

use crate::logical::{LogicalAction, LogicalModify, MergeAction};

/// The tables that foreign keys make a write look at or change; none where they ask nothing of it.
pub(crate) fn concerned(snapshot: &CatalogSnapshot, m: &LogicalModify) -> Vec<TableId> {
    let table = &m.table;
    let ids = |ordinals: &mut dyn Iterator<Item = usize>| -> Vec<ColumnId> {
        // Generated columns may change with any other.
        let generated = table.columns.iter().filter(|c| c.generated).map(|c| c.id);
        ordinals.filter_map(|o| Some(table.columns.get(o)?.id)).chain(generated).collect()
    };
    let mut search = Search { snapshot, found: Vec::new(), written: Vec::new() };
    match &m.action {
        LogicalAction::Insert { on_conflict, .. } => {
            search.parents(table, None);
            if let Some(update) = on_conflict.as_ref().and_then(|c| c.update.as_ref()) {
                search.changed(table, &ids(&mut update.assignments.iter().map(|(o, _)| *o)));
            }
        }
        LogicalAction::Update { assignments, .. } => {
            search.changed(table, &ids(&mut assignments.iter().map(|(o, _)| *o)));
        }
        LogicalAction::Delete { .. } => search.removed(table),
        LogicalAction::Merge { clauses, .. } => {
            for clause in clauses {
                match &clause.action {
                    MergeAction::Nothing => {}
                    MergeAction::Insert(_) => search.parents(table, None),
                    MergeAction::Update(assignments) => {
                        search.changed(table, &ids(&mut assignments.iter().map(|(o, _)| *o)));
                    }
                    MergeAction::Delete => search.removed(table),
                }
            }
        }
    }
    search.found
}

struct Search<'a> {
    snapshot: &'a CatalogSnapshot,
    found: Vec<TableId>,
    /// Tables whose rows may be removed or get any other value.
    written: Vec<TableId>,
}

impl Search<'_> {
    fn find(&mut self, table: TableId) {
        if !self.found.contains(&table) {
            self.found.push(table);
        }
    }

    /// The parents of rows that are written: in these columns, or in all.
    fn parents(&mut self, table: &TableDesc, columns: Option<&[ColumnId]>) {
        for key in table.enforced_keys() {
            if columns.is_none_or(|written| key.columns.iter().any(|c| written.contains(c))) {
                self.find(key.parent);
            }
        }
    }

    fn changed(&mut self, table: &TableDesc, columns: &[ColumnId]) {
        // A row that changes its region may have to flag its parents, or to be flagged itself.
        let moves = table.row_region.as_ref().is_some_and(|region| match region.inputs.is_empty() {
            true => columns.contains(&region.column),
            false => region.inputs.iter().any(|input| columns.contains(input)),
        });
        self.parents(table, Some(columns).filter(|_| !moves));
        for (child, key) in self.snapshot.keys_to(table.id) {
            if key.referenced.iter().any(|c| columns.contains(c)) {
                self.find(child.id);
                self.follow(child, key.on_update);
            } else if moves {
                self.find(child.id);
            }
        }
        // Keys to a table above it name that one's columns.
        for above in self.snapshot.partition_ancestors(table) {
            for (child, key) in self.snapshot.keys_to(above.id) {
                self.find(child.id);
                self.follow(child, key.on_update);
            }
        }
    }

    fn removed(&mut self, table: &TableDesc) {
        for (child, key) in self.snapshot.keys_to_rows(table) {
            self.find(child.id);
            self.follow(child, key.on_delete);
        }
        for child in self.snapshot.children(table.id) {
            self.removed(child);
        }
    }

    /// What an action does to a table's rows may concern others in turn.
    fn follow(&mut self, table: &TableDesc, action: KeyAction) {
        let writes = !matches!(action, KeyAction::NoAction | KeyAction::Restrict);
        if !writes || self.written.contains(&table.id) {
            return;
        }
        self.written.push(table.id);
        self.parents(table, None);
        let all: Vec<ColumnId> = table.columns.iter().map(|c| c.id).collect();
        self.changed(table, &all);
        self.removed(table);
    }
}
