//! Values of any type.

use rand::Rng;
use rand::rngs::SmallRng;

use super::catalogue::{Catalogue, Routine};
use super::tree::{Tree, all, list, maybe, text, value};
use super::types::{self, pick};

/// What an expression may name.
pub(super) struct Scope<'a> {
    pub(super) rng: &'a mut SmallRng,
    pub(super) catalogue: &'a Catalogue,
    /// Columns, with their tables' names, and their types.
    pub(super) columns: Vec<(String, &'static str)>,
    /// Subqueries may be made of these tables.
    pub(super) tables: &'a [super::schema::Table],
}

/// Casts that seldom fail.
const CASTS: [(&str, &str); 22] = [
    ("int4", "int8"),
    ("int4", "numeric"),
    ("int4", "text"),
    ("int2", "int4"),
    ("int8", "numeric"),
    ("int8", "text"),
    ("numeric", "text"),
    ("numeric", "float8"),
    ("int4", "float8"),
    ("bool", "text"),
    ("bool", "int4"),
    ("date", "timestamp"),
    ("date", "text"),
    ("timestamp", "date"),
    ("timestamp", "time"),
    ("timestamp", "text"),
    ("interval", "text"),
    ("jsonb", "text"),
    ("_int4", "text"),
    ("_text", "text"),
    ("text", "varchar"),
    ("bpchar", "text"),
];

impl Scope<'_> {
    /// A value of a type, at most so many levels deep.
    pub(super) fn value(&mut self, of: &'static str, depth: u32) -> Tree {
        let tree = match self.rng.random_range(0..if depth == 0 { 10 } else { 30 }) {
            0..3 => text(types::literal(self.rng, of)),
            3..10 => self.column(of),
            10..18 => self.operator(of, depth - 1),
            18..24 => self.call(of, depth - 1),
            24 => self.case(of, depth - 1),
            25 => {
                let name = pick(self.rng, &["coalesce", "nullif", "greatest", "least"]);
                all![name, "(", self.value(of, depth - 1), ", ", self.value(of, depth - 1), ")"]
            }
            26 => self.cast(of, depth - 1),
            27 if self.tables.len() > 1 => self.subquery(of, depth - 1),
            _ if of == "bool" => self.condition(depth - 1),
            _ => self.column(of),
        };
        value(of, tree)
    }

    fn column(&mut self, of: &'static str) -> Tree {
        let fit: Vec<&str> = self.columns.iter().filter(|c| c.1 == of).map(|c| c.0.as_str()).collect();
        if fit.is_empty() { text(types::literal(self.rng, of)) } else { text(pick(self.rng, &fit)) }
    }

    fn one_of<'r>(&mut self, routines: &'r [Routine], of: &str) -> Option<&'r Routine> {
        let fit: Vec<&Routine> = routines.iter().filter(|routine| routine.result == of).collect();
        if fit.is_empty() { None } else { Some(pick(self.rng, &fit)) }
    }

    fn operator(&mut self, of: &'static str, depth: u32) -> Tree {
        let catalogue = self.catalogue;
        let Some(operator) = self.one_of(&catalogue.operators, of) else { return self.column(of) };
        let name = format!(" {} ", operator.name);
        match operator.arguments[..] {
            [only] => all!["(", name, self.value(only, depth), ")"],
            [left, right] => all!["(", self.value(left, depth), name, self.value(right, depth), ")"],
            _ => unreachable!("an operator has one or two sides"),
        }
    }

    fn call(&mut self, of: &'static str, depth: u32) -> Tree {
        let catalogue = self.catalogue;
        let Some(function) = self.one_of(&catalogue.functions, of) else { return self.column(of) };
        let arguments = function.arguments.iter().map(|of| self.value(of, depth)).collect();
        all![format!("{}(", quoted(&function.name)), list(", ", function.arguments.len(), arguments), ")"]
    }

    fn case(&mut self, of: &'static str, depth: u32) -> Tree {
        let arms = (0..self.rng.random_range(1..3))
            .map(|_| all![" WHEN ", self.value("bool", depth), " THEN ", self.value(of, depth)])
            .collect();
        let other = maybe(all![" ELSE ", self.value(of, depth)]);
        all!["CASE", list("", 1, arms), other, " END"]
    }

    fn cast(&mut self, of: &'static str, depth: u32) -> Tree {
        let from: Vec<&'static str> = CASTS.iter().filter(|cast| cast.1 == of).map(|cast| cast.0).collect();
        if from.is_empty() {
            return self.column(of);
        }
        let from = from[self.rng.random_range(0..from.len())];
        all!["CAST(", self.value(from, depth), format!(" AS {of})")]
    }

    /// What only truth values are made of.
    pub(super) fn condition(&mut self, depth: u32) -> Tree {
        let of = types::random(self.rng);
        match self.rng.random_range(0..9) {
            0..3 => {
                let word = pick(self.rng, &[" AND ", " OR "]);
                let sides = (0..self.rng.random_range(2..4)).map(|_| self.value("bool", depth)).collect();
                all!["(", list(word, 1, sides), ")"]
            }
            3 => all!["(NOT ", self.value("bool", depth), ")"],
            4 => {
                let what = pick(self.rng, &[" IS NULL)", " IS NOT NULL)"]);
                all!["(", self.value(of, depth), what]
            }
            5 => {
                let items = (0..self.rng.random_range(1..4)).map(|_| self.value(of, depth)).collect();
                let word = pick(self.rng, &[" IN (", " NOT IN ("]);
                all!["(", self.value(of, depth), word, list(", ", 1, items), "))"]
            }
            6 => {
                let word = pick(self.rng, &[" BETWEEN ", " NOT BETWEEN ", " BETWEEN SYMMETRIC "]);
                all![
                    "(",
                    self.value(of, depth),
                    word,
                    self.value(of, depth),
                    " AND ",
                    self.value(of, depth),
                    ")"
                ]
            }
            7 => {
                let word =
                    pick(self.rng, &[" IS DISTINCT FROM ", " IS NOT DISTINCT FROM ", " = ", " <> ", " < "]);
                all!["(", self.value(of, depth), word, self.value(of, depth), ")"]
            }
            _ => self.exists(of, depth),
        }
    }

    /// A table of a subquery under a name of its own; its columns are seen until [`Scope::leave`].
    fn enter(&mut self) -> (String, usize) {
        let table = &self.tables[self.rng.random_range(0..self.tables.len())];
        let before = self.columns.len();
        let alias = format!("s{before}");
        self.columns.extend(table.columns.iter().map(|(name, of)| (format!("{alias}.{name}"), *of)));
        (format!("{} AS {alias}", table.name), before)
    }

    fn leave(&mut self, before: usize) {
        self.columns.truncate(before);
    }

    fn exists(&mut self, of: &'static str, depth: u32) -> Tree {
        let outer = self.value(of, depth);
        let (from, before) = self.enter();
        let inner = self.value(of, depth.min(1));
        let filter = maybe(all![" WHERE ", self.value("bool", depth)]);
        self.leave(before);
        match self.rng.random_range(0..4) {
            0 => all![format!("EXISTS (SELECT FROM {from}"), filter, ")"],
            1 => all![format!("(NOT EXISTS (SELECT FROM {from}"), filter, "))"],
            2 => all!["(", outer, " IN (SELECT ", inner, format!(" FROM {from}"), filter, "))"],
            _ => all!["(", outer, " NOT IN (SELECT ", inner, format!(" FROM {from}"), filter, "))"],
        }
    }

    fn subquery(&mut self, of: &'static str, depth: u32) -> Tree {
        let (from, before) = self.enter();
        let catalogue = self.catalogue;
        let aggregate = self.one_of(&catalogue.aggregates, of);
        let tree = match aggregate {
            Some(aggregate) => {
                let filter = maybe(all![" WHERE ", self.value("bool", depth)]);
                // One that names columns from outside alone would belong to the outer query.
                let outer: Vec<_> = self.columns.drain(..before).collect();
                let argument = self.value(aggregate.arguments[0], 0);
                self.columns.splice(0..0, outer);
                all![format!("(SELECT {}(", aggregate.name), argument, format!(") FROM {from}"), filter, ")"]
            }
            None => {
                let result = self.value(of, depth.min(1));
                let key = &self.columns[before].0;
                all!["(SELECT ", result, format!(" FROM {from} ORDER BY {key} LIMIT 1)")]
            }
        };
        self.leave(before);
        tree
    }
}

/// Names that the grammar takes for something else are quoted.
fn quoted(name: &str) -> String {
    const KNOWN: [&str; 13] = [
        "overlay",
        "position",
        "substring",
        "overlaps",
        "normalize",
        "extract",
        "timestamp",
        "timestamptz",
        "time",
        "date",
        "interval",
        "like",
        "bit",
    ];
    if KNOWN.contains(&name) { format!("\"{name}\"") } else { name.to_owned() }
}
