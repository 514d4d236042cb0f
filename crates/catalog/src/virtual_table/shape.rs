//! The columns of a system table as each version of PostgreSQL shows them.
//!
//! A table's rows have the columns of all versions: those of 15 in their order, and then those that only 18 has. So makers
//! of rows need not know the version, and a view that was made under one version can be read under the other.

use meridian_datum::{DataType, Datum, EvalContext, PostgresVersion, parse_text};

use super::{VirtualColumn, VirtualTable, parse_type};

/// A column as a version shows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShownColumn {
    /// Its name.
    pub name: &'static str,
    /// Its type, to which the values are cast if theirs is another.
    pub ty: DataType,
    /// Where its values stand in [`VirtualTable::columns`] and in rows.
    pub column: usize,
}

impl VirtualTable {
    /// The columns of a version, in their order.
    pub fn shape(&self, version: PostgresVersion) -> &[ShownColumn] {
        &self.shapes[version as usize]
    }

    /// `true` if sessions of this version have the table.
    pub fn exists_in(&self, version: PostgresVersion) -> bool {
        self.since <= version
    }

    /// `true` if the versions differ in the table or its columns.
    pub fn differs_by_version(&self) -> bool {
        !self.exists_in(PostgresVersion::V15) || self.shapes[0] != self.shapes[1]
    }

    /// Derives the shapes from the declared columns, and adds the columns that only 18 has.
    pub(super) fn with_shapes(mut self) -> VirtualTable {
        let shown =
            |(column, c): (usize, &VirtualColumn)| ShownColumn { name: c.name, ty: c.ty.clone(), column };
        let of_15: Vec<ShownColumn> = self.columns.iter().enumerate().map(shown).collect();
        let mut of_18 = of_15.clone();
        let mut is_meant = false;
        for line in include_str!("columns_18.txt").lines().filter(|line| !line.starts_with('#')) {
            match line.strip_prefix("    ") {
                Some(change) if is_meant => self.change(&mut of_18, change),
                Some(_) => {}
                None => {
                    let mut names =
                        line.split(' ').map(|name| name.split_once('.').unwrap_or(("pg_catalog", name)));
                    is_meant = names.any(|name| name == (self.schema, self.name));
                }
            }
        }
        VirtualTable { shapes: [of_15, of_18], ..self }
    }

    /// Applies a line of `columns_18.txt`.
    fn change(&mut self, shape: &mut Vec<ShownColumn>, line: &'static str) {
        let words: Vec<&'static str> = line.split(' ').collect();
        let (name, ty, after, rest) = match words[..] {
            ["drop", ref names @ ..] => return shape.retain(|shown| !names.contains(&shown.name)),
            [name, ty, "after", after, ref rest @ ..] => (name, parse_type(ty), after, rest),
            _ => panic!("{line:?} changes no columns"),
        };
        let column = match *rest {
            ["from", source] => {
                self.columns.iter().position(|c| c.name == source).expect("the source is a column")
            }
            ["=", "NULL"] => self.add_column(name, &ty, Some(Datum::Null)),
            ["=", value] => {
                let value =
                    parse_text(&EvalContext::default(), value, &ty).expect("a default has its column's type");
                self.add_column(name, &ty, Some(value))
            }
            _ => self.add_column(name, &ty, None),
        };
        let before = shape.iter().position(|shown| shown.name == after);
        assert!(before.is_some() || after == "-", "{} has no column {after}", self.name);
        shape.insert(before.map_or(0, |at| at + 1), ShownColumn { name, ty, column });
    }

    fn add_column(&mut self, mut name: &'static str, ty: &DataType, default: Option<Datum>) -> usize {
        if self.columns.iter().any(|c| c.name == name) {
            name = String::leak(format!("{name}_18"));
        }
        self.columns.push(VirtualColumn { name, ty: ty.clone(), key: None, default });
        self.columns.len() - 1
    }
}
