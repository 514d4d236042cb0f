//! Rows by column name.
//!
//! System tables are wide and mostly constant: a maker fills the columns that it names and leaves the rest at what
//! PostgreSQL has there for want of anything to say. In tables that is zero, false or the empty `"char"` for types of
//! fixed length, which are never NULL there, and NULL for the others; in views it is NULL.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use meridian_catalog::VirtualTable;
use meridian_datum::{ArrayValue, DataType, Datum};
use parking_lot::Mutex;

use super::Rows;

/// Builds the rows of one table.
pub(crate) struct Maker {
    defaults: Vec<Datum>,
    at: Vec<usize>,
    rows: Rows,
}

impl Maker {
    /// A maker that is given values for `columns`, names separated by blanks.
    ///
    /// # Panics
    /// When the table has no such column.
    pub(crate) fn new(table: &VirtualTable, columns: &str) -> Maker {
        let default = |ty: &DataType| if table.is_view { Datum::Null } else { zero(ty) };
        Maker {
            defaults: table
                .columns
                .iter()
                .map(|c| c.default.clone().unwrap_or_else(|| default(&c.ty)))
                .collect(),
            at: columns.split_ascii_whitespace().map(|name| position(table, name)).collect(),
            rows: Vec::new(),
        }
    }

    /// Adds a row.
    ///
    /// # Panics
    /// When there are not as many values as columns were named.
    pub(crate) fn push<const N: usize>(&mut self, values: [Datum; N]) {
        assert_eq!(N, self.at.len(), "a row has a value per named column");
        self.push_all(values);
    }

    /// Adds a row whose number of values is not known when the code is compiled.
    pub(crate) fn push_all(&mut self, values: impl IntoIterator<Item = Datum>) {
        let mut row = self.defaults.clone();
        for (at, value) in self.at.iter().zip(values) {
            row[*at] = value;
        }
        self.rows.push(row);
    }

    /// Gives more columns of the last row a value.
    ///
    /// # Panics
    /// Without a row, and as [`Maker::new`] and [`Maker::push`] do.
    pub(crate) fn fill<const N: usize>(&mut self, table: &VirtualTable, columns: &str, values: [Datum; N]) {
        let (row, mut names) =
            (self.rows.last_mut().expect("a row was added"), columns.split_ascii_whitespace());
        for value in values {
            row[position(table, names.next().expect("each value has a named column"))] = value;
        }
        assert_eq!(names.next(), None, "each named column has a value");
    }

    pub(crate) fn finish(self) -> Rows {
        self.rows
    }
}

pub(crate) fn position(table: &VirtualTable, name: &str) -> usize {
    let found = table.columns.iter().position(|c| c.name == name);
    found.unwrap_or_else(|| panic!("{} has no column {name}", table.name))
}

/// Rows that depend on nothing, made once: introspection asks for them with every query.
pub(crate) fn constant(what: &'static str, make: impl FnOnce() -> Rows) -> Arc<Rows> {
    static KNOWN: Mutex<BTreeMap<&'static str, Arc<Rows>>> = Mutex::new(BTreeMap::new());
    let known = KNOWN.lock().get(what).cloned();
    // Two threads may both make them; either result serves.
    known.unwrap_or_else(|| {
        let rows = Arc::new(make());
        KNOWN.lock().insert(what, Arc::clone(&rows));
        rows
    })
}

fn zero(ty: &DataType) -> Datum {
    match ty {
        DataType::Bool => Datum::Bool(false),
        DataType::InternalChar => Datum::from(""),
        DataType::Float4 => Datum::Float4(0.0),
        DataType::Float8 => Datum::Float8(0.0),
        t if t.is_integer() || t.is_oid_like() => Datum::Int(0),
        DataType::Plain(_) => meridian_datum::parse_text(&Default::default(), "0", ty).unwrap_or_default(),
        _ => Datum::Null,
    }
}

pub(crate) fn oid(v: u32) -> Datum {
    Datum::Int(i64::from(v))
}

pub(crate) fn int(v: impl TryInto<i64>) -> Datum {
    Datum::Int(v.try_into().unwrap_or(i64::MAX))
}

pub(crate) fn text(v: impl Into<Arc<str>>) -> Datum {
    Datum::Text(v.into())
}

/// An ASCII letter as a `"char"`, where zero is the empty one. Most rows have several, so they are allocated once.
pub(crate) fn letter(letter: char) -> Datum {
    static LETTERS: LazyLock<Vec<Datum>> = LazyLock::new(|| {
        (0..128u8).map(|byte| text(char::from(byte).to_string().replace('\0', ""))).collect()
    });
    LETTERS[letter as usize].clone()
}

pub(crate) fn flag(v: bool) -> Datum {
    Datum::Bool(v)
}

pub(crate) fn yes_no(v: bool) -> Datum {
    static WORDS: LazyLock<[Datum; 2]> = LazyLock::new(|| [text("NO"), text("YES")]);
    WORDS[usize::from(v)].clone()
}

pub(crate) fn ints(element: DataType, values: impl IntoIterator<Item = i64>) -> Datum {
    Datum::Array(Arc::new(ArrayValue::new(element, values.into_iter().map(Datum::Int).collect())))
}

pub(crate) fn texts(values: impl IntoIterator<Item = String>) -> Datum {
    Datum::Array(Arc::new(ArrayValue::new(DataType::Text, values.into_iter().map(Datum::from).collect())))
}

/// `int2vector` and `oidvector`.
pub(crate) fn vector(element: DataType, values: impl IntoIterator<Item = i64>) -> Datum {
    Datum::Array(Arc::new(ArrayValue::vector(element, values.into_iter().map(Datum::Int).collect())))
}
