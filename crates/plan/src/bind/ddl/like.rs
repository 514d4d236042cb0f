//! `CREATE TABLE ... (LIKE t INCLUDING ...)`: copies the definition of another table.

use std::sync::Arc;

use meridian_catalog::{
    Bond, ColumnDesc, ColumnId, Hint, IndexDesc, NamedPart, Object, Part, Relation, TableDesc, TableRef,
};
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use super::column::{refuse_system_name, room_for_column};
use super::inherit::Heritage;
use super::name::choose_name;
use super::sequence::NEXT_OF_NEW;
use crate::bind::definition::Definition;
use crate::ddl::{KeyPart, NewColumn, NewExpression, NewIndex, NewNear};
use crate::parse::ddl::LikeClause;

/// The source table of a LIKE clause, and the ordinals of its columns in the new table.
pub(super) struct LikeSource {
    clause: LikeClause,
    table: TableRef,
    places: Vec<(ColumnId, usize)>,
}

impl DdlBinder<'_> {
    /// Copies the columns. [`Self::like_rest`] must follow when the new table has all its columns.
    pub(super) fn like_columns(
        &mut self,
        clause: &LikeClause,
        heritage: &mut Heritage,
        d: &mut Definition,
    ) -> Result<Option<LikeSource>> {
        let relation = self.resolver.find_relation(&clause.table.parts)?;
        if let Some(columns) = self.plain_source(clause, relation.as_ref())? {
            for new in columns {
                let merged = place_for(&new.name, heritage, d)?;
                self.add_copy(merged, new, heritage, d)?;
            }
            return Ok(None);
        }
        let table = match relation {
            Some(Relation::Object(Object::View(view))) => Arc::new(view.as_table()),
            _ => self.resolver.stored_table(&clause.table.parts, clause.table.position)?,
        };
        let table = self.with_binder(|b| b.with_shared_identity(table));
        if table.row_region.is_some() {
            self.effects
                .notices
                .push(format!("LIKE does not copy REGIONAL BY ROW from table \"{}\"", table.name));
        }

        self.may_use(table.id.into(), meridian_catalog::Privileges::SELECT)?;
        let mut places = Vec::new();
        for column in table.columns.iter().filter(|c| !c.hidden) {
            let merged = place_for(&column.name, heritage, d)?;
            let ordinal = merged.unwrap_or(d.columns.len());
            let new = self.like_column(clause, &table, column, d)?;
            places.push((column.id, ordinal));
            if let Some(text) = table.notes.comments.get(&Part::Column(column.id)).filter(|_| clause.comments)
            {
                d.comments.push((NamedPart::Column(column.name.clone()), text.clone()));
            }
            let wanted = [(Hint::Storage, clause.storage), (Hint::Compression, clause.compression)];
            for (hint, _) in wanted.into_iter().filter(|(_, is_wanted)| *is_wanted) {
                super::inherit::copy_hint(&table, &column.name, hint, d)?;
            }
            self.add_copy(merged, new, heritage, d)?;
        }
        Ok(Some(LikeSource { clause: clause.clone(), table, places }))
    }

    /// The columns of a source that has nothing else to copy: a composite type or a system table.
    fn plain_source(
        &self,
        clause: &LikeClause,
        relation: Option<&Relation>,
    ) -> Result<Option<Vec<NewColumn>>> {
        if let Some(Relation::Virtual(table)) = relation {
            let shape = table.shape(self.postgres_version());
            return Ok(Some(
                shape.iter().map(|c| NewColumn::plain(c.name.to_string(), c.ty.clone())).collect(),
            ));
        }
        let found = if relation.is_none() { self.resolver.find_type(&clause.table.parts)? } else { None };
        let Some(Object::Type(ty)) = found else { return Ok(None) };
        self.may_use(ty.head.id, meridian_catalog::Privileges::USAGE)?;
        let column = |(at, field): (usize, &meridian_datum::Field)| NewColumn {
            collation: ty.head.field_collation(at),
            ..NewColumn::plain(field.name.clone(), field.ty.clone())
        };
        Ok(ty.relation().map(|_| ty.fields().iter().enumerate().map(column).collect()))
    }

    /// Adds a copied column, or merges it into the inherited one at `merged`.
    fn add_copy(
        &mut self,
        merged: Option<usize>,
        new: NewColumn,
        heritage: &mut Heritage,
        d: &mut Definition,
    ) -> Result<()> {
        match merged {
            Some(ordinal) => self.merge_declared(ordinal, new, heritage, d)?,
            None => d.columns.push(new),
        }
        Ok(())
    }

    fn like_column(
        &mut self,
        clause: &LikeClause,
        table: &TableRef,
        column: &ColumnDesc,
        d: &mut Definition,
    ) -> Result<NewColumn> {
        let is_taken = if column.identity.is_some() {
            clause.identity
        } else if column.generated {
            clause.generated
        } else {
            clause.defaults
        };
        let mut new = NewColumn {
            name: column.name.clone(),
            ty: column.ty.clone(),
            nullable: !column.has_not_null(),
            not_null: self.copied_not_null(table, column),
            is_virtual: column.is_virtual && is_taken,
            default: column.default.clone().filter(|_| is_taken),
            identity: column.identity.filter(|_| is_taken),
            generated: column.generated && is_taken,
            hidden: false,
            collation: table.collation(column.id),
            sequence: None,
        };
        let snapshot = self.ctx.snapshot;
        // The sequence of a partition's identity belongs to a table above.
        let mut owners = std::iter::once(table).chain(snapshot.partition_ancestors(table));
        let own = owners
            .find_map(|owner| snapshot.identity_sequence(owner.id, owner.visible_column(&column.name)?.id));
        if let Some(own) = own.filter(|_| new.identity.is_some()) {
            let own = Arc::clone(own);
            let mut sequence = self.column_sequence(&new.name, &new.ty, Bond::Internal, &Vec::new(), d)?;
            (sequence.start, sequence.first, sequence.increment) = (own.start, own.start, own.increment);
            (sequence.min, sequence.max) = (own.min, own.max);
            (sequence.cache, sequence.cycle) = (own.cache, own.cycle);
            (sequence.keeps_order, sequence.reversal) = (own.keeps_order, own.reversal);
            new.sequence = Some(sequence);
            new.default = Some(NEXT_OF_NEW.to_owned());
        }
        Ok(new)
    }

    /// Copies the checks, indexes and statistics objects.
    pub(super) fn like_rest(&mut self, like_source: &LikeSource, d: &mut Definition) -> Result<()> {
        let LikeSource { clause, table, places } = like_source;
        let comment = |part: Part| table.notes.comments.get(&part).filter(|_| clause.comments).cloned();
        for own in table.not_nulls() {
            d.comments
                .extend(comment(Part::Constraint(own.oid)).map(|text| (NamedPart::Check(own.name), text)));
        }
        for check in table.checks.iter().filter(|check| clause.constraints && !table.is_unfinished(check.oid))
        {
            self.copy_check(check, d)?;
            let part = NamedPart::Check(check.name.clone());
            d.comments.extend(comment(Part::Constraint(check.oid)).map(|text| (part.clone(), text)));
            d.set_hint(&part, Hint::NoInherit, table.hint(&part, Hint::NoInherit).cloned());
        }
        if clause.statistics {
            self.like_statistics(table, places, clause.comments, d);
        }
        let is_stored = self.ctx.snapshot.table(table.id).is_some();
        // The job of an unfinished index may still fail, and the index may have a column that is hidden until then.
        let is_finished = |index: &IndexDesc| index.state == meridian_catalog::IndexState::Public;
        let indexes = table.all_indexes().filter(|i| is_stored && table.is_named(i) && is_finished(i));
        for index in indexes.filter(|_| clause.indexes) {
            self.like_index((table, index), places, d)?;
            let copy = if table.is_key(index) { d.primary.as_ref() } else { d.indexes.last() };
            let named = copy.map(|copy| NamedPart::Index(copy.name.clone()));
            d.comments.extend(named.zip(comment(Part::Index(index.id))));
        }
        Ok(())
    }

    pub(super) fn like_index(
        &mut self,
        (table, index): (&TableDesc, &IndexDesc),
        places: &[(ColumnId, usize)],
        d: &mut Definition,
    ) -> Result<()> {
        let place = |id: ColumnId| {
            let column = places.iter().find(|(own, _)| *own == id).map(|(_, place)| *place);
            let expression =
                || index.expressions.iter().position(|e| e.id == id).map(|e| d.columns.len() + e);
            let missing = || SqlError::internal("an index has a column that its table has not");
            column.or_else(expression).ok_or_else(missing)
        };
        let key = index.columns.iter().map(|c| Ok((place(c.column)?, c.direction)));
        let columns = key.collect::<Result<Vec<_>>>()?;
        let storing = index.storing.iter().map(|id| place(*id)).collect::<Result<Vec<_>>>()?;
        if table.is_key(index) {
            self.primary_key(None, &columns, &storing, d)?;
            let new = d.primary.as_mut().expect("it was just defined");
            (new.buckets, new.parameters) = (index.buckets, table.index_parameters(index.id));
            return Ok(());
        }
        if index.constraint_oid.is_some() && index.excluded.is_none() {
            self.unique(None, &columns, &storing, d)?;
            let new = d.indexes.last_mut().expect("it was just defined");
            (new.buckets, new.nulls_equal) = (index.buckets, index.nulls_equal);
            new.parameters = table.index_parameters(index.id);
            return Ok(());
        }
        let names: Vec<String> = columns
            .iter()
            .map(|(place, _)| *place)
            .chain(storing.iter().copied())
            .map(|place| match place.checked_sub(d.columns.len()) {
                Some(e) => index.expressions[e].name.clone(),
                None => d.columns[place].name.clone(),
            })
            .collect();
        let is_constraint = index.excluded.is_some();
        let name = if is_constraint {
            let own = index
                .is_shown_unique()
                .then(|| super::temporal::key_name(&names, table.is_primary_key(index), d));
            self.constraint_name(own, &names, "excl", d)?
        } else {
            let name = choose_name(&d.table, &names, "idx", &|n| d.taken.contains(n));
            d.taken.push(name.clone());
            name
        };
        let expressions = index.expressions.iter().map(|e| NewExpression {
            name: e.name.clone(),
            text: e.text.clone(),
            ty: e.ty.clone(),
            is_call: e.is_call,
        });
        let dimensions =
            table.part_type(table.ordinal(index.columns[0].column)).type_modifier().max(0) as usize;
        d.indexes.push(NewIndex {
            name,
            method: index.method,
            unique: index.unique,
            nulls_equal: index.nulls_equal,
            settings: index.settings.clone(),
            is_global: index.is_global,
            is_constraint,
            columns,
            parts: index
                .columns
                .iter()
                .map(|c| KeyPart { class: c.class, nulls_apart: c.nulls_apart, collation: c.collation })
                .collect(),
            expressions: expressions.collect(),
            storing,
            predicate: index.predicate.clone(),
            buckets: index.buckets,
            excluded: index.excluded,
            parameters: table.index_parameters(index.id),
            near: index.near.as_ref().map(|near| NewNear {
                distance: near.lists.distance(),
                dimensions,
                lists: near.said,
            }),
        });
        super::temporal::note_exclusion_key(d)
    }
}

/// The ordinal of the inherited column into which a copied one is merged. `None` if there is room for a new one.
fn place_for(name: &str, heritage: &Heritage, d: &mut Definition) -> Result<Option<usize>> {
    refuse_system_name(name)?;
    let merged = heritage.claim(name, d);
    if merged.is_none() && d.columns.iter().any(|known| known.name == name) {
        let message = format!("column \"{name}\" specified more than once");
        return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
    }
    room_for_column(d.columns.len()).map(|()| merged)
}
