//! Sequences that come with columns, and ALTER SEQUENCE.
//!
//! A sequence that begins anew gets a new counter, which is in force together with its descriptor: at one timestamp, on all
//! nodes, or never. So does one that a block numbers differently. A block also locks the sequence until it ends.

use std::sync::Arc;

use meridian_catalog::{
    CatalogChange, CatalogSnapshot, ColumnDesc, ColumnId, Object, ObjectId, SchemaId, SequenceDesc, TableId,
};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_plan::Expr;
use meridian_plan::ddl::NewColumn;

use crate::DdlServices;

/// The default that draws from a sequence.
pub(crate) fn default_of(sequence: ObjectId) -> String {
    format!("nextval('{sequence}'::regclass)")
}

/// Puts the sequence into a default that was planned before it had an oid.
pub(crate) fn with_sequence(mut default: Expr, sequence: ObjectId) -> Expr {
    if let Expr::Const(Datum::Int(oid @ 0), DataType::RegClass) = &mut default {
        *oid = i64::from(sequence.0);
    }
    default.for_each_child_mut(&mut |child| {
        let planned = std::mem::replace(child, Expr::bool(false));
        *child = with_sequence(planned, sequence);
    });
    default
}

impl DdlServices {
    /// The sequence of a column that is being made; the column's default draws from it.
    pub(crate) async fn sequence_of(
        &self,
        new: Option<&SequenceDesc>,
        schema: SchemaId,
        table: TableId,
        owner: &str,
        column: &mut ColumnDesc,
    ) -> Result<Option<Arc<SequenceDesc>>> {
        let Some(new) = new else { return Ok(None) };
        let mut sequence = new.clone();
        sequence.head.id = self.allocate_table(schema).await?.into();
        sequence.head.schema = schema;
        sequence.head.owner = owner.to_owned();
        sequence.owned_by = sequence.owned_by.map(|(.., bond)| (table, column.id, bond));
        column.default = Some(default_of(sequence.head.id));
        Ok(Some(Arc::new(sequence)))
    }

    /// The same for all columns of a new table, whose numbers are those of their places.
    pub(crate) async fn sequences_of(
        &self,
        new: &[NewColumn],
        schema: SchemaId,
        table: TableId,
        columns: &mut [ColumnDesc],
    ) -> Result<Vec<CatalogChange>> {
        let mut changes = Vec::new();
        for (new, column) in new.iter().zip(columns) {
            let sequence =
                self.sequence_of(new.sequence.as_deref(), schema, table, &self.owner, column).await?;
            changes.extend(sequence.map(create));
        }
        Ok(changes)
    }

    /// A sequence with other options. What is not begun anew goes on from where it is, which must be within its bounds.
    pub(crate) async fn alter_sequence(
        &self,
        sequence: &SequenceDesc,
        restart: Option<i64>,
    ) -> Result<CatalogChange> {
        let (mut next, id) = (sequence.clone(), sequence.head.id);
        // A new type comes with a conversion of its column, which is to stop no writer.
        let old = self.catalog.latest().sequence(id).cloned();
        let is_renumbered = self.may_lock_sequences()
            && old.as_ref().is_some_and(|old| old.ty == next.ty && !old.counts_like(&next));
        let has_new_counter = restart.is_some() || is_renumbered;
        if has_new_counter {
            self.lock_sequences(vec![id]).await?;
        }
        let position = match restart {
            Some(_) => None,
            None => Some(self.session.counter(sequence, &self.cancel).await?),
        };
        position.as_ref().map_or(Ok(()), |position| check_bounds(&next, position.last))?;
        if has_new_counter {
            next.counter = Some(self.allocate_table(sequence.head.schema).await?.into());
            next.first = restart.or(position.map(|position| position.last)).unwrap_or(next.first);
            self.cancel.guard(self.session.begin_counter(&next, position)).await??;
        } else if old.is_some_and(|old| old.ty != next.ty) {
            // The counter stays, but the transaction must draw from it under its own options.
            self.cancel.guard(self.session.begin_counter(&next, None)).await??;
        }
        Ok(CatalogChange::ReplaceObject(Object::Sequence(Arc::new(next))))
    }

    /// Sequences that begin with their first values again.
    pub(crate) async fn restart(&self, sequences: &[Arc<SequenceDesc>]) -> Result<Vec<CatalogChange>> {
        self.lock_sequences(sequences.iter().map(|sequence| sequence.head.id).collect()).await?;
        let mut changes = Vec::with_capacity(sequences.len());
        for sequence in sequences {
            changes.push(self.alter_sequence(sequence, Some(sequence.start)).await?);
        }
        Ok(changes)
    }
}

fn check_bounds(sequence: &SequenceDesc, last: i64) -> Result<()> {
    let refused = if last < sequence.min {
        format!("RESTART value ({last}) cannot be less than MINVALUE ({})", sequence.min)
    } else if last > sequence.max {
        format!("RESTART value ({last}) cannot be greater than MAXVALUE ({})", sequence.max)
    } else {
        return Ok(());
    };
    Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, refused))
}

/// Makes a sequence.
pub(crate) fn create(sequence: Arc<SequenceDesc>) -> CatalogChange {
    CatalogChange::CreateObject(Object::Sequence(sequence))
}

/// A job's change of a sequence, with the table's present owner and the sequence's present privileges and comment.
/// These pass the job's holds.
pub(crate) fn with_annotations(
    mut change: CatalogChange,
    catalog: &CatalogSnapshot,
    owner: &str,
) -> CatalogChange {
    if let CatalogChange::CreateObject(sequence) | CatalogChange::ReplaceObject(sequence) = &mut change {
        let head = sequence.head_mut();
        owner.clone_into(&mut head.owner);
        if let Some(stored) = catalog.sequence(head.id) {
            head.notes.clone_from(&stored.head.notes);
        }
    }
    change
}

/// Moves the sequences that a table owns into its new schema.
pub(crate) fn moved_with(
    catalog: &meridian_catalog::CatalogSnapshot,
    table: TableId,
    schema: SchemaId,
) -> impl Iterator<Item = CatalogChange> {
    let owned = catalog.users(table.into()).iter().filter_map(|user| catalog.sequence(user.from.0));
    owned.map(move |sequence| {
        let mut moved = Object::Sequence(sequence.clone());
        moved.head_mut().schema = schema;
        CatalogChange::ReplaceObject(moved)
    })
}

/// The sequences that go with columns of a table.
pub(crate) fn dropped_with<'c>(
    catalog: &'c meridian_catalog::CatalogSnapshot,
    table: TableId,
    columns: &'c [ColumnId],
) -> impl Iterator<Item = CatalogChange> + 'c {
    let sequences = columns.iter().flat_map(move |column| catalog.sequences_of(table, *column));
    sequences.map(|sequence| CatalogChange::DropObject(sequence.head.id))
}

/// The sequence of a serial column that an ancestor of the table got earlier in the same statement.
pub(crate) fn of_ancestor(
    catalog: &CatalogSnapshot,
    table: &meridian_catalog::TableDesc,
    column: &NewColumn,
) -> Option<ObjectId> {
    column.sequence.as_ref()?;
    let mut open: Vec<_> =
        catalog.parents_of(table).chain(catalog.partition_ancestors(table).pop()).collect();
    while let Some(above) = open.pop() {
        let Some(same) = above.visible_column(&column.name) else { continue };
        if let Some(sequence) = catalog.sequences_of(above.id, same.id).next() {
            return Some(sequence.head.id);
        }
        open.extend(catalog.parents_of(above));
    }
    None
}
