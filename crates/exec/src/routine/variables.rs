//! Variables: where they are, what they hold, and how statements see them.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use meridian_datum::{ArrayValue, DataType, Datum, RecordValue, Result, SqlError, SqlState};
use meridian_plan::VariableType;
pub(super) use meridian_plan::routine::Fields;
use meridian_plan::routine::syntax::{Declaration, Target};
use meridian_plan::routine::{RecordVariable, Variable, VariableRow, Variables, labelled_row, unassigned};

use super::altered::Altered;
use crate::eval::Columns;

/// A row that a variable holds.
#[derive(Clone, Debug)]
pub(super) struct RowValue {
    pub(super) fields: Fields,
    pub(super) values: Vec<Datum>,
}

impl RowValue {
    /// The fields of a value. `ty` is the type of its expression.
    pub(super) fn of(row: &RecordValue, ty: &DataType) -> RowValue {
        RowValue { fields: Fields::of_value(row, ty), values: row.to_vec() }
    }

    /// The row as one value, which knows its type.
    pub(super) fn into_datum(self) -> Datum {
        Datum::Record(RecordValue::of_type(self.values, self.fields.data_type()))
    }
}

/// What a variable holds.
#[derive(Clone, Debug)]
pub(super) enum Held {
    Value(Datum),
    /// `None` for a record that was never assigned.
    Row(Option<RowValue>),
    /// `ALIAS FOR`: another name of the variable in this slot, which is no alias itself.
    Alias(usize),
}

impl Held {
    fn heap_size(&self) -> usize {
        match self {
            Held::Value(value) => value.heap_size(),
            Held::Row(row) => row.iter().flat_map(|row| &row.values).map(Datum::heap_size).sum(),
            Held::Alias(_) => 0,
        }
    }
}

/// A string that is appended to. It becomes a datum only when it is read.
#[derive(Debug)]
pub(super) struct Growing {
    text: String,
    datum: OnceLock<Datum>,
}

/// A variable.
#[derive(Debug)]
pub(super) struct Slot<'b> {
    pub(super) name: Cow<'b, str>,
    /// Takes the place of the value in `held`.
    pub(super) growing: Option<Box<Growing>>,
    pub(super) ty: VariableType,
    pub(super) held: Held,
    pub(super) is_constant: bool,
    pub(super) not_null: bool,
    /// The row is NULL, and not a row of NULLs. Its fields can still be read and assigned.
    pub(super) is_absent: bool,
    /// The cursor that it stands for.
    pub(super) cursor: Option<&'b Declaration>,
    /// The collation that its declaration gives a value.
    pub(super) collation: Option<u32>,
    /// Set while the variable holds a value from before a change of its row type.
    pub(super) altered: Option<Box<Altered>>,
}

/// Variables that were declared together.
#[derive(Debug)]
struct Level<'b> {
    label: &'b str,
    /// The first of them.
    from: usize,
}

/// The variables that [`Frame::hide_after`] has taken out of a frame.
pub(super) struct Hidden<'b> {
    slots: Vec<Slot<'b>>,
    levels: Vec<Level<'b>>,
}

/// All that can be named at a place.
#[derive(Debug, Default)]
pub(super) struct Frame<'b> {
    pub(super) conflict: meridian_plan::routine::Conflict,
    slots: Vec<Slot<'b>>,
    levels: Vec<Level<'b>>,
    /// The collation of the call's arguments, for the variables that name none.
    collation: Option<u32>,
    /// The slot of the built-in FOUND, which a variable of that name may hide.
    found: Option<usize>,
    /// How statements see them, until that changes.
    layout: Option<Arc<Layout>>,
}

/// The names and types of a frame, without its values. A plan serves every frame that has its layout.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) variables: Variables,
    /// The place of each of `variables`.
    pub(super) places: Vec<Place>,
    slots: Vec<SlotLayout>,
    levels: Vec<(String, usize)>,
    collation: Option<u32>,
}

#[derive(Debug)]
struct SlotLayout {
    name: String,
    ty: VariableType,
    /// Has no values.
    held: Held,
    is_absent: bool,
    collation: Option<u32>,
}

impl SlotLayout {
    fn of(slot: &Slot<'_>) -> Self {
        let held = match &slot.held {
            Held::Value(_) => Held::Value(Datum::Null),
            Held::Row(Some(row)) => {
                Held::Row(Some(RowValue { fields: row.fields.clone(), values: Vec::new() }))
            }
            other => other.clone(),
        };
        SlotLayout {
            name: slot.name.to_string(),
            ty: slot.ty.clone(),
            held,
            is_absent: slot.is_absent,
            collation: slot.collation,
        }
    }

    fn describes(&self, slot: &Slot<'_>) -> bool {
        let is_alike = match (&self.held, &slot.held) {
            (Held::Value(_), Held::Value(_)) => match (&self.ty, &slot.ty) {
                (VariableType::Value(a), VariableType::Value(b)) => a.is_identical(b),
                (a, b) => a == b,
            },
            (Held::Row(Some(a)), Held::Row(Some(b))) => a.fields == b.fields,
            (Held::Row(None), Held::Row(None)) => true,
            (Held::Alias(a), Held::Alias(b)) => a == b,
            _ => false,
        };
        is_alike
            && self.is_absent == slot.is_absent
            && self.name == slot.name
            && self.collation == slot.collation
    }
}

/// A place in a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Place {
    pub(super) slot: usize,
    /// The field of a row.
    pub(super) field: Option<usize>,
}

impl<'b> Slot<'b> {
    pub(super) fn value(name: &'b str, ty: DataType, value: Datum) -> Self {
        Slot {
            name: name.into(),
            growing: None,
            ty: VariableType::Value(ty),
            held: Held::Value(value),
            is_constant: false,
            not_null: false,
            is_absent: false,
            cursor: None,
            collation: None,
            altered: None,
        }
    }

    /// A variable without a value.
    pub(super) fn new(name: impl Into<Cow<'b, str>>, ty: VariableType) -> Self {
        let held = match &ty {
            VariableType::Value(_) | VariableType::Cursor => Held::Value(Datum::Null),
            VariableType::Row(fields) => {
                let values = vec![Datum::Null; fields.len()];
                Held::Row(Some(RowValue { fields: fields.clone(), values }))
            }
            VariableType::Record => Held::Row(None),
        };
        Slot {
            name: name.into(),
            growing: None,
            is_absent: matches!(ty, VariableType::Row(_)),
            ty,
            held,
            is_constant: false,
            not_null: false,
            cursor: None,
            collation: None,
            altered: None,
        }
    }

    /// Refuses a new value for a constant, and NULL for a variable that is NOT NULL.
    #[inline]
    pub(super) fn check_assignment(&self, is_null: bool) -> Result<()> {
        if self.is_constant {
            let message = format!("variable \"{}\" is declared CONSTANT", self.name);
            return Err(SqlError::new(SqlState::ERROR_IN_ASSIGNMENT, message));
        }
        if self.not_null && is_null {
            let message =
                format!("null value cannot be assigned to variable \"{}\" declared NOT NULL", self.name);
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        Ok(())
    }

    fn data_type(&self) -> DataType {
        match &self.ty {
            VariableType::Value(ty) => ty.clone(),
            VariableType::Cursor => DataType::from_name("refcursor").expect("a built-in type"),
            _ => DataType::Text,
        }
    }
}

impl<'b> Frame<'b> {
    pub(super) fn new(collation: Option<u32>) -> Self {
        Frame { collation, slots: Vec::with_capacity(8), ..Frame::default() }
    }

    /// The size of all values.
    pub(super) fn heap_size(&self) -> usize {
        let size = |slot: &Slot<'_>| {
            slot.held.heap_size()
                + slot.growing.as_ref().map_or(0, |growing| growing.text.len())
                + slot.altered.as_ref().map_or(0, |past| past.held.heap_size())
        };
        self.slots.iter().map(size).sum()
    }

    /// Begins a level.
    pub(super) fn enter(&mut self, label: &'b str) {
        self.levels.push(Level { label, from: self.slots.len() });
    }

    /// Ends it.
    pub(super) fn leave(&mut self) {
        let level = self.levels.pop().expect("a level was entered");
        if self.slots.len() > level.from {
            self.slots.truncate(level.from);
            self.layout = None;
        }
    }

    /// How many levels there are.
    pub(super) fn depth(&self) -> usize {
        self.levels.len()
    }

    /// Ends those further in, which an error has left open.
    pub(super) fn leave_to(&mut self, depth: usize) {
        while self.levels.len() > depth {
            self.leave();
        }
    }

    pub(super) fn declare(&mut self, slot: Slot<'b>) {
        self.slots.push(slot);
        self.layout = None;
    }

    /// Makes the frame what it was when a bound cursor was declared, until [`Frame::restore`].
    pub(super) fn hide_after(&mut self, cursor: &Declaration) -> Hidden<'b> {
        let is_own = |slot: &Slot<'_>| slot.cursor.is_some_and(|own| std::ptr::eq(own, cursor));
        let at = self.slots.iter().position(is_own).expect("the cursor is declared");
        let depth = self.levels.partition_point(|level| level.from <= at);
        self.layout = None;
        Hidden { slots: self.slots.split_off(at + 1), levels: self.levels.split_off(depth) }
    }

    pub(super) fn restore(&mut self, hidden: Hidden<'b>) {
        self.slots.extend(hidden.slots);
        self.levels.extend(hidden.levels);
        self.layout = None;
    }

    /// The first slot of the body's own variables.
    fn end_of_parameters(&self) -> usize {
        self.levels.get(1).map_or(self.slots.len(), |body| body.from)
    }

    /// The slot that holds the parameter which was declared in slot `at`. A named row has a second one, with fields.
    pub(super) fn parameter(&self, at: usize) -> usize {
        let is_own = |slot: &Slot<'_>| matches!(slot.held, Held::Row(_)) && slot.name == self.slots[at].name;
        let is_row = |ty: DataType| ty == DataType::Record || ty.is_composite();
        self.slots[..self.end_of_parameters()]
            .iter()
            .rposition(is_own)
            .filter(|_| is_row(self.slots[at].data_type()))
            .unwrap_or(at)
    }

    /// Begins the level around a routine's body, which has FOUND.
    pub(super) fn enter_body(&mut self) {
        self.enter("");
        self.found = Some(self.slots.len());
        self.declare(Slot::value("found", DataType::Bool, Datum::Bool(false)));
    }

    /// The number of slots.
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Changes a variable, which may get another type.
    pub(super) fn change(&mut self, at: usize, change: impl FnOnce(&mut Slot<'b>)) {
        change(&mut self.slots[at]);
        self.layout = None;
    }

    pub(super) fn found_slot(&self) -> Option<usize> {
        self.found
    }

    pub(super) fn slot(&self, at: usize) -> &Slot<'b> {
        &self.slots[at]
    }

    /// The slot of the variable that a name means.
    pub(super) fn find(&self, name: &str) -> Option<usize> {
        self.innermost(name).map(|at| self.behind_alias(at))
    }

    /// The slot of the variable that an expression consists of, if that is a name without quotes.
    pub(super) fn named_by(&self, expression: &str) -> Option<usize> {
        let name = expression.trim();
        let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_' || !c.is_ascii();
        if !name.starts_with(is_letter)
            || !name.chars().all(|c| is_letter(c) || c.is_ascii_digit() || c == '$')
        {
            return None;
        }
        let is_own = |slot: &Slot<'_>| slot.name.bytes().eq(name.bytes().map(|b| b.to_ascii_lowercase()));
        self.slots.iter().rposition(is_own).map(|at| self.behind_alias(at))
    }

    /// The last slot that has a name.
    fn innermost(&self, name: &str) -> Option<usize> {
        self.slots.iter().rposition(|slot| *slot.name == *name)
    }

    fn behind_alias(&self, at: usize) -> usize {
        if let Held::Alias(of) = self.slots[at].held { of } else { at }
    }

    /// Gives the variable in a slot another name.
    pub(super) fn alias(&mut self, name: &'b str, of: usize) {
        let mut slot = Slot::new(name, self.slots[of].ty.clone());
        slot.held = Held::Alias(of);
        self.declare(slot);
    }

    /// The variable or the field of a row that a target names. It must name nothing deeper.
    pub(super) fn place(&self, target: &Target) -> Result<Place> {
        match self.place_and_fields(target)? {
            (place, []) => Ok(place),
            _ => Err(unknown_variable(target)),
        }
    }

    /// The place that holds a target, and the names of the fields that lead from its value to the target.
    pub(super) fn place_and_fields<'t>(&self, target: &'t Target) -> Result<(Place, &'t [String])> {
        let unknown = || unknown_variable(target);
        let mut path = target.path.as_slice();
        let first = path.first().ok_or_else(unknown)?;
        let mut slot = match first.strip_prefix('$').and_then(|n| n.parse::<usize>().ok()) {
            Some(n @ 1..) => (n <= self.end_of_parameters()).then(|| self.parameter(n - 1)),
            _ => self.find(first),
        };
        let is_scalar = |at: usize| {
            matches!(self.slots[at].held, Held::Value(_)) && !self.slots[at].data_type().base().is_composite()
        };
        if path.len() > 1 && slot.is_none_or(is_scalar) {
            // The label of a block, which a variable without fields does not hide.
            let level = self.levels.iter().rposition(|level| *level.label == **first).ok_or_else(unknown)?;
            let end = self.levels.get(level + 1).map_or(self.slots.len(), |next| next.from);
            let own = &self.slots[self.levels[level].from..end];
            slot = own.iter().rposition(|s| *s.name == *path[1]).map(|at| self.levels[level].from + at);
            path = &path[1..];
        }
        let slot = self.behind_alias(slot.ok_or_else(unknown)?);
        let Some(field) = path.get(1) else { return Ok((Place { slot, field: None }, &[])) };
        match &self.slots[slot].held {
            Held::Row(Some(row)) => {
                let at = row.fields.iter().position(|(name, _)| **name == **field);
                let at = at.ok_or_else(|| {
                    let message = format!("record \"{}\" has no field \"{field}\"", self.slots[slot].name);
                    SqlError::new(SqlState::UNDEFINED_COLUMN, message)
                })?;
                Ok((Place { slot, field: Some(at) }, &path[2..]))
            }
            Held::Row(None) => Err(unassigned(&self.slots[slot].name)),
            Held::Value(_) if self.slots[slot].data_type().base().is_composite() => {
                Ok((Place { slot, field: None }, &path[1..]))
            }
            Held::Value(_) | Held::Alias(_) => Err(unknown()),
        }
    }

    /// The type of a place, where it has one.
    pub(super) fn type_at(&self, place: Place) -> Option<DataType> {
        match (&self.slots[place.slot].held, place.field) {
            (Held::Row(Some(row)), Some(field)) => Some(row.fields[field].1.clone()),
            (Held::Value(_), _) => Some(self.slots[place.slot].data_type()),
            _ => None,
        }
    }

    /// The type that a new value of a place gets. It is [`Frame::type_at`] unless a field was retyped under the old value.
    pub(super) fn declared_at(&self, place: Place) -> Option<DataType> {
        self.slots[place.slot].retyped(place.field).cloned().or_else(|| self.type_at(place))
    }

    /// The collation of the value at a place, if a declaration or a row has given it one.
    pub(super) fn collation_at(&self, place: Place) -> Option<u32> {
        match place.field {
            Some(field) => self.row_at(place.slot)?.fields.collation(field),
            None => self.slots[place.slot].collation,
        }
    }

    pub(super) fn value_at(&self, place: Place) -> Datum {
        match (self.row_at(place.slot), place.field) {
            (Some(row), None) if !self.slots[place.slot].is_absent => row.clone().into_datum(),
            _ => self.single(place).clone(),
        }
    }

    /// The value at a place that is no whole row.
    #[inline]
    fn single(&self, place: Place) -> &Datum {
        let slot = &self.slots[place.slot];
        match (&slot.growing, &slot.held, place.field) {
            (Some(growing), ..) => growing.datum.get_or_init(|| Datum::text(growing.text.as_str())),
            (_, Held::Value(value), _) => value,
            (_, Held::Row(Some(row)), Some(field)) => &row.values[field],
            _ => &Datum::Null,
        }
    }

    /// The array at a place, to be changed there. It is copied if others share it. `None` for NULL, for a constant,
    /// and for a variable with a past, which only [`Frame::set`] ends.
    pub(super) fn array_mut(&mut self, place: Place) -> Option<&mut ArrayValue> {
        if self.slots[place.slot].altered.is_some() {
            return None;
        }
        let slot = &mut self.slots[place.slot];
        let value = match (&mut slot.held, place.field) {
            (Held::Value(value), _) => value,
            (Held::Row(Some(row)), Some(field)) => &mut row.values[field],
            _ => return None,
        };
        match value {
            Datum::Array(array) if !slot.is_constant => Some(Arc::make_mut(array)),
            _ => None,
        }
    }

    /// The string in a slot, to be changed there. `None` for NULL and for a constant.
    pub(super) fn text_mut(&mut self, slot: usize) -> Option<&mut String> {
        let slot = &mut self.slots[slot];
        if let (Held::Value(Datum::Text(text)), false) = (&slot.held, slot.is_constant) {
            slot.growing = Some(Box::new(Growing { text: String::from(&**text), datum: OnceLock::new() }));
            slot.held = Held::Value(Datum::Null);
        }
        let growing = slot.growing.as_mut()?;
        growing.datum.take();
        Some(&mut growing.text)
    }

    pub(super) fn row_at(&self, slot: usize) -> Option<&RowValue> {
        match &self.slots[slot].held {
            Held::Row(row) => row.as_ref(),
            Held::Value(_) | Held::Alias(_) => None,
        }
    }

    /// Whether a place takes whole rows.
    pub(super) fn is_row(&self, place: Place) -> bool {
        place.field.is_none() && matches!(self.slots[place.slot].held, Held::Row(_))
    }

    /// Gives a place a value of its [declared type](Frame::declared_at).
    pub(super) fn set(&mut self, place: Place, value: Datum) -> Result<()> {
        let slot = &mut self.slots[place.slot];
        slot.check_assignment(place.field.is_none() && value.is_null())?;
        match (&mut slot.held, place.field) {
            (Held::Value(held), _) => *held = value,
            (Held::Row(Some(row)), Some(field)) => row.values[field] = value,
            (Held::Row(_) | Held::Alias(_), _) => panic!("a row takes rows, and a place is behind its alias"),
        }
        slot.growing = None;
        if std::mem::take(&mut slot.is_absent) {
            self.layout = None;
        }
        if slot.has_past() {
            self.change(place.slot, |slot| slot.forget_past(place.field));
        }
        Ok(())
    }

    /// The same for an integer.
    #[inline]
    pub(super) fn set_integer(&mut self, place: Place, value: i64) -> Result<()> {
        if let Slot { held: Held::Value(Datum::Int(held)), is_constant: false, .. } =
            &mut self.slots[place.slot]
        {
            *held = value;
            return Ok(());
        }
        self.set(place, Datum::Int(value))
    }

    /// Gives a record another row.
    pub(super) fn set_row(&mut self, slot: usize, row: RowValue) {
        let slot = &mut self.slots[slot];
        let has_same_fields = matches!(&slot.held, Held::Row(Some(old)) if old.fields == row.fields);
        if std::mem::take(&mut slot.is_absent) || !has_same_fields {
            self.layout = None;
        }
        (slot.held, slot.altered) = (Held::Row(Some(row)), None);
    }

    /// Makes a row NULL.
    pub(super) fn clear_row(&mut self, slot: usize) {
        if let Slot { held: Held::Row(Some(row)), is_absent, .. } = &mut self.slots[slot] {
            row.values.fill(Datum::Null);
            *is_absent = true;
            self.change(slot, |slot| slot.forget_past(None));
        }
    }

    /// Makes a variable what it was declared to be, or its first value.
    pub(super) fn settle(&mut self, is_constant: bool, not_null: bool) -> Result<()> {
        let slot = self.slots.last_mut().expect("a variable was declared");
        slot.not_null = not_null;
        slot.check_assignment(
            slot.is_absent || matches!(slot.held, Held::Value(Datum::Null) | Held::Row(None)),
        )?;
        slot.is_constant = is_constant;
        Ok(())
    }

    /// Whether the frame has this layout. It remembers that until its variables change.
    #[inline]
    pub(super) fn adopts(&mut self, layout: &Arc<Layout>) -> bool {
        self.layout.as_ref().is_some_and(|own| Arc::ptr_eq(own, layout)) || self.compare_and_adopt(layout)
    }

    fn compare_and_adopt(&mut self, layout: &Arc<Layout>) -> bool {
        let fits = layout.slots.len() == self.slots.len()
            && (layout.variables.1, layout.collation) == (self.conflict, self.collation)
            && layout.slots.iter().zip(&self.slots).all(|(known, slot)| known.describes(slot))
            && self.used_levels().eq(layout.levels.iter().map(|(label, from)| (label.as_str(), *from)));
        if fits {
            self.layout = Some(layout.clone());
        }
        fits
    }

    /// The labels and first slots of the levels, up to the last one that has variables.
    fn used_levels(&self) -> impl Iterator<Item = (&str, usize)> {
        self.levels
            .iter()
            .filter(|level| level.from < self.slots.len())
            .map(|level| (level.label, level.from))
    }

    /// How statements see the variables: those of each level under its label, and the fields of rows under their names.
    pub(super) fn layout(&mut self) -> Arc<Layout> {
        if let Some(layout) = &self.layout {
            return layout.clone();
        }
        let mut places = Vec::with_capacity(self.slots.len());
        let mut rows = Vec::with_capacity(self.levels.len());
        let mut records = Vec::new();
        for (i, level) in self.levels.iter().enumerate() {
            let end = self.levels.get(i + 1).map_or(self.slots.len(), |next| next.from);
            let mut values = Vec::with_capacity(end - level.from);
            for at in level.from..end {
                let slot = &self.slots[at];
                let is_bare = self.innermost(&slot.name) == Some(at);
                let held = &self.slots[self.behind_alias(at)];
                match &held.held {
                    Held::Value(_) => {
                        let collation = held.collation.or(self.collation);
                        places.push(Place { slot: self.behind_alias(at), field: None });
                        values.push(Variable {
                            name: Arc::from(&*slot.name),
                            ty: held.data_type(),
                            is_bare,
                            collation,
                        })
                    }
                    Held::Row(row) if is_bare || !level.label.is_empty() => {
                        let fields = row.as_ref().map(|row| row.fields.clone()).unwrap_or_default();
                        let ty =
                            if row.is_some() { fields.row_type().cloned() } else { Some(DataType::Record) };
                        let field = |(at, (name, ty)): (usize, &(Arc<str>, DataType))| Variable {
                            name: name.clone(),
                            ty: ty.clone(),
                            is_bare: false,
                            collation: fields.collation(at),
                        };
                        let values = fields.iter().enumerate().map(field).collect();
                        records.push((
                            self.behind_alias(at),
                            VariableRow {
                                hidden: Vec::new(),
                                name: if is_bare {
                                    Arc::from(&*slot.name)
                                } else {
                                    labelled_row(level.label, &slot.name).into()
                                },
                                values,
                                is_absent: held.is_absent,
                                record: Some(RecordVariable { block: level.label.into(), ty }),
                            },
                        ));
                    }
                    Held::Row(_) | Held::Alias(_) => {}
                }
            }
            rows.push(VariableRow {
                hidden: Vec::new(),
                name: level.label.into(),
                values,
                is_absent: false,
                record: None,
            });
        }
        // Nearer ones come first.
        for (slot, record) in records.into_iter().rev() {
            places.extend((0..record.values.len()).map(|field| Place { slot, field: Some(field) }));
            rows.push(record);
        }
        let layout = Arc::new(Layout {
            variables: Variables(rows, self.conflict),
            places,
            slots: self.slots.iter().map(SlotLayout::of).collect(),
            levels: self.used_levels().map(|(label, from)| (label.to_owned(), from)).collect(),
            collation: self.collation,
        });
        self.layout = Some(layout.clone());
        layout
    }

    /// The values in the order of the frame's layout.
    pub(super) fn values(&self, layout: &Layout) -> Vec<Datum> {
        layout.places.iter().map(|place| self.single(*place).clone()).collect()
    }
}

impl Columns for Frame<'_> {
    #[inline]
    fn column(&self, index: usize) -> &Datum {
        let layout = self.layout.as_ref().expect("finding an expression's plan has settled the layout");
        self.single(layout.places[index])
    }
}

fn unknown_variable(target: &Target) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, format!("\"{}\" is not a known variable", target.path.join(".")))
}
