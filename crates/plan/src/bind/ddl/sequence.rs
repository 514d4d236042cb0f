//! Sequences: definitions, those that come with columns, and what ALTER changes of them.

use std::sync::Arc;

use meridian_catalog::{
    Bond, ColumnId, Head, Hint, Identity, Notes, Object, ObjectId, Part, Relation, SchemaId, SequenceDesc,
    TableId, TableRef,
};
use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::DdlBinder;
use super::name::choose_name;
use crate::bind::At;
use crate::bind::definition::Definition;
use crate::bind::resolver::undefined_schema;
use crate::ddl::{AlterAction, Ddl};
use crate::parse::{IdentityChange, SequenceChange, SequenceOption, SequenceOptions, TableName};

/// The default of a column whose sequence is yet to be made: the executor puts its oid in.
pub(super) const NEXT_OF_NEW: &str = "nextval('0'::regclass)";

/// A sequence as its options say, and where it begins again, if they say so.
struct Defined {
    sequence: SequenceDesc,
    restart: Option<i64>,
}

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn range(ty: &DataType) -> (i64, i64) {
    match ty {
        DataType::Int2 => (i16::MIN.into(), i16::MAX.into()),
        DataType::Int4 => (i32::MIN.into(), i32::MAX.into()),
        _ => (i64::MIN, i64::MAX),
    }
}

/// A sequence that counts up from 1.
fn plain(schema: SchemaId, name: String, ty: DataType) -> SequenceDesc {
    let max = range(&ty).1;
    SequenceDesc {
        head: Head { id: ObjectId(0), schema, name, owner: String::new(), notes: Notes::default() },
        ty,
        start: 1,
        increment: 1,
        min: 1,
        max,
        cache: 1,
        cycle: false,
        owned_by: None,
        counter: None,
        first: 1,
        keeps_order: false,
        reversal: None,
    }
}

/// Changes a sequence by its options. What is new has its bounds and its start by the rules for new ones.
fn define(mut s: SequenceDesc, is_new: bool, options: &SequenceOptions) -> Result<Defined> {
    use SequenceOption as O;
    let mut seen = Vec::new();
    for (option, at) in options {
        let kind = match option {
            O::StartCounter(n) => std::mem::discriminant(&O::Start(*n)),
            O::RestartCounter(_) => std::mem::discriminant(&O::Restart(None)),
            _ => std::mem::discriminant(option),
        };
        if seen.contains(&kind) {
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options").at(*at));
        }
        seen.push(kind);
    }
    // A bound that was the type's goes with the type.
    let (mut resets_max, mut resets_min) = (is_new, is_new);
    for (option, at) in options {
        match option {
            O::As(name) => {
                let ty = DataType::from_name(name).filter(DataType::is_integer);
                let Some(ty) = ty else {
                    return Err(
                        invalid("sequence type must be smallint, integer, or bigint".to_owned()).at(*at)
                    );
                };
                let (min, max) = range(&s.ty);
                resets_max |= s.max == max;
                resets_min |= s.min == min;
                s.ty = ty;
            }
            O::Increment(0) => return Err(invalid("INCREMENT must not be zero".to_owned()).at(*at)),
            O::Increment(n) => s.increment = *n,
            O::Cycle(cycle) => s.cycle = *cycle,
            O::Order(keeps) => s.keeps_order = *keeps,
            O::Cache(n) if *n <= 0 => {
                return Err(invalid(format!("CACHE ({n}) must be greater than zero")).at(*at));
            }
            O::Cache(n) => s.cache = *n,
            O::Logged(logged) => {
                let letter = if *logged { "p" } else { "u" };
                s.head.notes.hints.insert((Part::Whole, Hint::Unlogged), letter.to_owned());
            }
            _ => {}
        }
    }
    let (ascends, (least, greatest)) = (s.increment > 0, range(&s.ty));
    let max = options.iter().find_map(|(o, _)| if let O::Max(n) = o { Some(*n) } else { None });
    s.max = match max {
        Some(Some(n)) => n,
        None if !resets_max => s.max,
        None if !is_new => greatest,
        _ => {
            if ascends {
                greatest
            } else {
                -1
            }
        }
    };
    let min = options.iter().find_map(|(o, _)| if let O::Min(n) = o { Some(*n) } else { None });
    s.min = match min {
        Some(Some(n)) => n,
        None if !resets_min => s.min,
        None if !is_new => least,
        _ => {
            if ascends {
                1
            } else {
                least
            }
        }
    };
    for (value, what) in [(s.max, "MAXVALUE"), (s.min, "MINVALUE")] {
        if !(least..=greatest).contains(&value) {
            return Err(invalid(format!("{what} ({value}) is out of range for sequence data type {}", s.ty)));
        }
    }
    if s.min >= s.max {
        return Err(invalid(format!("MINVALUE ({}) must be less than MAXVALUE ({})", s.min, s.max)));
    }
    let start = options
        .iter()
        .find_map(|(o, _)| if let O::Start(n) | O::StartCounter(n) = o { Some(*n) } else { None });
    s.start = start.unwrap_or(if !is_new {
        s.start
    } else if ascends {
        s.min
    } else {
        s.max
    });
    s.reversal = super::reversal::define(&s, is_new, options)?;
    check_within("START", s.start, &s)?;
    let restart = options.iter().find_map(|(o, _)| match o {
        O::Restart(n) => Some(*n),
        O::RestartCounter(n) => Some(Some(*n)),
        _ => None,
    });
    let restart = restart.map(|value| value.unwrap_or(s.start));
    if let Some(value) = restart {
        check_within("RESTART", value, &s)?;
    }
    if is_new {
        s.first = restart.unwrap_or(s.start);
    }
    Ok(Defined { sequence: s, restart })
}

/// Refuses a value that the sequence does not have.
fn check_within(what: &str, value: i64, s: &SequenceDesc) -> Result<()> {
    if value < s.min {
        return Err(invalid(format!("{what} value ({value}) cannot be less than MINVALUE ({})", s.min)));
    }
    if value > s.max {
        return Err(invalid(format!("{what} value ({value}) cannot be greater than MAXVALUE ({})", s.max)));
    }
    Ok(())
}

impl DdlBinder<'_> {
    pub(super) fn create_sequence(
        &mut self,
        name: &TableName,
        if_not_exists: bool,
        options: &SequenceOptions,
    ) -> Result<Ddl> {
        let (schema, relation) = self.place_of(&name.parts).at(name.position)?;
        if self.ctx.snapshot.relation_in(schema, &relation).is_some() {
            return self.already_exists(schema, &relation, if_not_exists);
        }
        let reversed = self.with_default_kind(options);
        let defined =
            define(plain(schema, relation, DataType::Int8), true, reversed.as_ref().unwrap_or(options))?;
        let mut sequence = defined.sequence;
        if let Some(owner) = owner_named(options) {
            self.set_owning_column(&mut sequence, owner)?;
        }
        Ok(Ddl::CreateObject(Object::Sequence(Arc::new(sequence))))
    }

    /// `OWNED BY`. The sequence stays as logged as it is. If its table is the same, it follows that from now on.
    fn set_owning_column(&mut self, sequence: &mut SequenceDesc, owner: (&[String], u32)) -> Result<()> {
        let (snapshot, key) = (self.ctx.snapshot, (Part::Whole, Hint::Unlogged));
        let was_unlogged = snapshot.is_unlogged(sequence);
        sequence.owned_by = self.owning_column(owner, sequence.head.schema)?;
        sequence.head.notes.hints.remove(&key);
        if snapshot.is_unlogged(sequence) != was_unlogged {
            sequence.head.notes.hints.insert(key, if was_unlogged { "u" } else { "p" }.to_owned());
        }
        Ok(())
    }

    /// The column of `OWNED BY`.
    fn owning_column(
        &mut self,
        (name, at): (&[String], u32),
        schema: SchemaId,
    ) -> Result<Option<(TableId, ColumnId, Bond)>> {
        let (column, table) = match name {
            [] => return Ok(None),
            [_] => {
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, "invalid OWNED BY option")
                    .with_hint("Specify OWNED BY table.column or OWNED BY NONE.")
                    .at(at));
            }
            [table @ .., column] => (column, table),
        };
        let table = self.resolver.stored_table(table, at)?;
        if !self.resolver.authority().is(&table.owner) {
            let message = "sequence must have same owner as table it is linked to";
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        if table.schema != schema {
            let message = "sequence must be in same schema as table it is linked to";
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        match table.column_by_name(column) {
            Some((_, c)) if !c.hidden => Ok(Some((table.id, c.id, Bond::Auto))),
            _ => {
                let message = format!("column \"{column}\" of relation \"{}\" does not exist", table.name);
                Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message))
            }
        }
    }

    pub(super) fn alter_sequence(
        &mut self,
        name: &TableName,
        if_exists: bool,
        change: &SequenceChange,
    ) -> Result<Ddl> {
        let shown = name.parts.join(".");
        let old = match self.resolver.find_relation(&name.parts)? {
            Some(Relation::Object(Object::Sequence(sequence))) => sequence,
            Some(_) => {
                let message =
                    format!("\"{}\" is not a sequence", name.parts.last().map_or("", String::as_str));
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            None if if_exists => {
                self.effects.notices.push(format!("relation \"{shown}\" does not exist, skipping"));
                return Ok(Ddl::Nothing);
            }
            None => return Err(crate::bind::undefined_table(&name.parts).at(name.position)),
        };
        let mut next = SequenceDesc::clone(&old);
        match change {
            SequenceChange::Options(options) => return self.alter_options(&old, options),
            SequenceChange::Rename(name) => next.head.name.clone_from(name),
            SequenceChange::Schema(name) => {
                let snapshot = self.ctx.snapshot;
                let schema = snapshot.database(self.ctx.database).and_then(|d| snapshot.schema(d.id, name));
                next.head.schema = schema.ok_or_else(|| undefined_schema(name))?.id;
                if let Some((table, ..)) = old.owned_by {
                    let table = snapshot.table(table).map_or("", |t| &t.name);
                    return Err(SqlError::new(
                        SqlState::FEATURE_NOT_SUPPORTED,
                        "cannot move an owned sequence into another schema",
                    )
                    .with_detail(format!("Sequence \"{}\" is linked to table \"{table}\".", old.head.name)));
                }
            }
            SequenceChange::Owner(role) => next.head.owner.clone_from(role),
        }
        let place = |s: &SequenceDesc| (s.head.schema, s.head.name.clone());
        if place(&next) != place(&old)
            && self.ctx.snapshot.relation_in(next.head.schema, &next.head.name).is_some()
        {
            return self.already_exists(next.head.schema, &next.head.name, false);
        }
        Ok(Ddl::ReplaceObject(Object::Sequence(Arc::new(next))))
    }

    fn alter_options(&mut self, old: &SequenceDesc, options: &SequenceOptions) -> Result<Ddl> {
        let Defined { mut sequence, restart } = define(old.clone(), false, options)?;
        if let Some(owner) = owner_named(options) {
            if matches!(old.owned_by, Some((.., Bond::Internal))) {
                let message = "cannot change ownership of identity sequence";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            self.set_owning_column(&mut sequence, owner)?;
        }
        Ok(Ddl::AlterSequence { sequence: Box::new(sequence), restart })
    }

    /// The sequence of a new column. Its schema is the table's.
    pub(super) fn column_sequence(
        &mut self,
        column: &str,
        ty: &DataType,
        bond: Bond,
        options: &SequenceOptions,
        d: &mut Definition,
    ) -> Result<Box<SequenceDesc>> {
        let given =
            options.iter().find_map(|(o, _)| if let SequenceOption::Name(n) = o { n.last() } else { None });
        let taken = |n: &str| d.taken.contains(n);
        let name = match given {
            Some(name) if taken(name) => {
                let message = format!("relation \"{name}\" already exists");
                return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
            }
            Some(name) => name.clone(),
            None => choose_name(&d.table, &[column.to_owned()], "seq", &taken),
        };
        d.taken.push(name.clone());
        let defined = define(plain(SchemaId(0), name, ty.clone()), true, options)?;
        let owned_by = Some((TableId(0), ColumnId(0), bond));
        Ok(Box::new(SequenceDesc { owned_by, ..defined.sequence }))
    }

    /// A change of an identity, or of a generated column, that was read apart from its statement.
    pub(super) fn change_identity(
        &mut self,
        table: &TableRef,
        column: usize,
        change: &IdentityChange,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let name = d.columns[column].name.clone();
        let is_identity = d.columns[column].identity.is_some();
        let missing = |if_exists: bool| {
            let message =
                format!("column \"{name}\" of relation \"{}\" is not an identity column", table.name);
            if if_exists { Ok(format!("{message}, skipping")) } else { Err(message) }
        };
        let not_in_state = |message| SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
        match change {
            IdentityChange::Drop { if_exists } => {
                if !is_identity {
                    self.effects.notices.push(missing(*if_exists).map_err(not_in_state)?);
                    return Ok(());
                }
                (d.columns[column].identity, d.columns[column].default) = (None, None);
                // The sequence goes with what the same statement has changed of it.
                out.retain(|action| {
                    !matches!(action, AlterAction::AlterSequence { sequence, .. }
                    if sequence.owned_by.is_some_and(|(of, id, _)| {
                        of == table.id && table.columns.get(column).is_some_and(|c| c.id == id)
                    }))
                });
                out.push(AlterAction::SetIdentity { column, identity: None, sequence: None });
            }
            IdentityChange::Set { always, options } => {
                if !is_identity {
                    return Err(not_in_state(missing(false).expect_err("it is said to be an error")));
                }
                if let Some((identity, sequence)) =
                    out.iter_mut().rev().find_map(|a| added_identity(a, column, &name))
                {
                    if let Some(always) = always {
                        *identity = Some(if *always { Identity::Always } else { Identity::ByDefault });
                        d.columns[column].identity = *identity;
                    }
                    let defined = define(sequence.clone(), false, options)?;
                    if defined.restart.is_some() {
                        return Err(SqlError::unsupported(
                            "RESTART of an identity that the same statement adds",
                        ));
                    }
                    *sequence = defined.sequence;
                    return Ok(());
                }
                if let Some(always) = always {
                    let identity = if *always { Identity::Always } else { Identity::ByDefault };
                    d.columns[column].identity = Some(identity);
                    out.push(AlterAction::SetIdentity { column, identity: Some(identity), sequence: None });
                }
                if options.is_empty() {
                    return Ok(());
                }
                let id = table.columns.get(column).map(|c| c.id);
                let own = id.and_then(|id| self.ctx.snapshot.identity_sequence(table.id, id));
                let Some(own) = own else {
                    return Err(SqlError::unsupported("a sequence option of an identity without a sequence"));
                };
                // The same statement may have changed it before.
                let is_own = |action: &AlterAction| {
                    matches!(action, AlterAction::AlterSequence { sequence, .. }
                    if sequence.head.id == own.head.id)
                };
                let earlier = out.iter().position(is_own).map(|at| out.remove(at));
                let (before, restarted) = match earlier {
                    Some(AlterAction::AlterSequence { sequence, restart }) => (*sequence, restart),
                    _ => (SequenceDesc::clone(own), None),
                };
                let Defined { sequence, restart } = define(before, false, options)?;
                let restart = restart.or(restarted);
                out.push(AlterAction::AlterSequence { sequence: Box::new(sequence), restart });
            }
            IdentityChange::DropExpression { if_exists } => {
                if d.columns[column].is_virtual {
                    let message =
                        "ALTER TABLE / DROP EXPRESSION is not supported for virtual generated columns";
                    return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                        .with_detail(super::generated::is_virtual_column(&name, table)));
                }
                if d.columns[column].generated {
                    (d.columns[column].generated, d.columns[column].default) = (false, None);
                    out.push(AlterAction::DropExpression { column });
                    return Ok(());
                }
                // PostgreSQL 18 has generated columns that are not stored.
                let kind = if self.postgres_version().is_18() { "" } else { "stored " };
                let message = format!(
                    "column \"{name}\" of relation \"{}\" is not a {kind}generated column",
                    table.name
                );
                if !if_exists {
                    return Err(not_in_state(message));
                }
                self.effects.notices.push(format!("{message}, skipping"));
            }
        }
        Ok(())
    }

    /// The sequence of an identity column follows the column to its new type.
    pub(super) fn retype_identity(
        &self,
        table: &TableRef,
        column: usize,
        ty: &DataType,
    ) -> Result<Option<AlterAction>> {
        let column = &table.columns[column];
        let Some(own) = self.ctx.snapshot.identity_sequence(table.id, column.id) else {
            return Ok(None);
        };
        if !ty.is_integer() {
            return Err(invalid("identity column type must be smallint, integer, or bigint".to_owned()));
        }
        let options = vec![(SequenceOption::As(ty.to_string()), 0)];
        let Defined { sequence, restart } = define(SequenceDesc::clone(own), false, &options)?;
        Ok(Some(AlterAction::AlterSequence { sequence: Box::new(sequence), restart }))
    }

    /// `ALTER COLUMN ADD GENERATED ... AS IDENTITY`.
    pub(super) fn add_identity(
        &mut self,
        table: &TableRef,
        column: usize,
        identity: Identity,
        options: &SequenceOptions,
        d: &mut Definition,
    ) -> Result<AlterAction> {
        let NewIdentity { name, ty, nullable, is_identity, has_default } = NewIdentity::of(d, column);
        let refuse = |what: &str| {
            let message = format!("column \"{name}\" of relation \"{}\" {what}", table.name);
            Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
        };
        if !ty.is_integer() {
            return Err(invalid("identity column type must be smallint, integer, or bigint".to_owned()));
        }
        if nullable {
            return refuse("must be declared NOT NULL before identity can be added");
        }
        if is_identity {
            return refuse("is already an identity column");
        }
        if has_default {
            return refuse("already has a default value");
        }
        let reversed = self.with_default_kind(options);
        let sequence =
            self.column_sequence(&name, &ty, Bond::Internal, reversed.as_ref().unwrap_or(options), d)?;
        d.columns[column].identity = Some(identity);
        Ok(AlterAction::SetIdentity { column, identity: Some(identity), sequence: Some(sequence) })
    }
}

/// The identity that an action gives to this column, with its new sequence.
fn added_identity<'a>(
    action: &'a mut AlterAction,
    ordinal: usize,
    name: &str,
) -> Option<(&'a mut Option<Identity>, &'a mut SequenceDesc)> {
    match action {
        AlterAction::AddColumn { column, .. } if column.name == name => {
            Some((&mut column.identity, column.sequence.as_deref_mut()?))
        }
        AlterAction::SetIdentity { column, identity, sequence } if *column == ordinal => {
            Some((identity, sequence.as_deref_mut()?))
        }
        _ => None,
    }
}

/// What ADD GENERATED asks of a column.
struct NewIdentity {
    name: String,
    ty: DataType,
    nullable: bool,
    is_identity: bool,
    has_default: bool,
}

impl NewIdentity {
    fn of(d: &Definition, column: usize) -> Self {
        let c = &d.columns[column];
        NewIdentity {
            name: c.name.clone(),
            ty: c.ty.clone(),
            nullable: c.nullable,
            is_identity: c.identity.is_some(),
            has_default: c.default.is_some(),
        }
    }
}

fn owner_named(options: &SequenceOptions) -> Option<(&[String], u32)> {
    options.iter().find_map(|(option, at)| match option {
        SequenceOption::OwnedBy(name) => Some((name.as_slice(), *at)),
        _ => None,
    })
}
