//! Partition keys, bounds, and the conditions that bounds are, as PostgreSQL prints them.

use meridian_datum::plain::is_reordered;
use meridian_datum::{DataType, Datum, EvalContext, Result, to_text};

use super::{Bound, Edge, PartitionKey, PartitionMap, Partitioning, Strategy, ValueBound};
use crate::collation::{C, DEFAULT, KeyCollation};
use crate::descriptor::TableDesc;
use crate::ident::quote_ident;
use crate::snapshot::CatalogSnapshot;

/// Whose text it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reader {
    /// PostgreSQL's clients.
    Client,
    /// The planner, which has a function of its own for hashes.
    Planner,
}

/// A constant; where the text is bound again, with its type.
fn constant(value: &Datum, ty: &DataType, is_typed: bool) -> String {
    constant_in(&EvalContext::default(), value, ty, is_typed)
}

fn constant_in(eval: &EvalContext, value: &Datum, ty: &DataType, is_typed: bool) -> String {
    let element = ty.element().unwrap_or_else(|| ty.clone());
    let text = to_text(eval, &meridian_datum::collation::text_of(value, &element), ty);
    let is_plain = match ty {
        _ if value.is_null() => return "NULL".to_owned(),
        DataType::Bool => return if value.expect_bool() == Some(true) { "true" } else { "false" }.to_owned(),
        DataType::Int4 => !text.starts_with('-'),
        DataType::Numeric(_) => text.starts_with(|c: char| c.is_ascii_digit()) && text.contains('.'),
        _ => false,
    };
    if is_plain {
        return text;
    }
    let quoted = format!("'{}'", text.replace('\'', "''"));
    if !is_typed {
        return quoted;
    }
    // A bare `character` or `bit` has a length of 1, so these keep the length of the key.
    let bare = ty.without_modifier();
    let keeps_modifier = bare.name_in_cast() != bare.to_string() || ty.extension().is_some();
    format!("{quoted}::{}", if keeps_modifier { ty.stored_name() } else { bare.stored_name() })
}

/// `FOR VALUES FROM (1) TO (10)`
pub fn bound_text(eval: &EvalContext, bound: &ValueBound, types: &[DataType]) -> String {
    let edges = |edges: &[Edge<Datum>]| {
        let edge = |(edge, ty): (&Edge<Datum>, &DataType)| match edge {
            Edge::Min => "MINVALUE".to_owned(),
            Edge::Value(value) => constant_in(eval, value, ty, false),
            Edge::Max => "MAXVALUE".to_owned(),
        };
        edges.iter().zip(types).map(edge).collect::<Vec<_>>().join(", ")
    };
    match bound {
        Bound::Default => "DEFAULT".to_owned(),
        Bound::List(values) => {
            let values: Vec<String> = values.iter().map(|v| constant_in(eval, v, &types[0], false)).collect();
            format!("FOR VALUES IN ({})", values.join(", "))
        }
        Bound::Range(from, to) => format!("FOR VALUES FROM ({}) TO ({})", edges(from), edges(to)),
        Bound::Hash { modulus, remainder } => {
            format!("FOR VALUES WITH (modulus {modulus}, remainder {remainder})")
        }
    }
}

/// `RANGE (a, lower(b))`
pub fn key_text(snapshot: &CatalogSnapshot, partitioning: &Partitioning, table: &TableDesc) -> String {
    let part = |part: &PartitionKey| match part {
        PartitionKey::Column(id) => quote_ident(&table.part_name(table.ordinal(*id))),
        PartitionKey::Expression { text, is_call: true, .. } => text.clone(),
        PartitionKey::Expression { text, .. } => format!("({text})"),
    };
    let collated = |(at, key)| part(key) + &partitioning.clause(snapshot, table, at);
    let parts: Vec<String> = partitioning.keys.iter().enumerate().map(collated).collect();
    format!("{} ({})", partitioning.strategy.word().to_uppercase(), parts.join(", "))
}

impl Partitioning {
    /// The COLLATE clause of a part of the key. Release 0.3 ordered `citext` by its bytes in any collation, so the
    /// ranges that it made under a language's are those of `"C"`.
    fn clause(&self, snapshot: &CatalogSnapshot, table: &TableDesc, at: usize) -> String {
        let (own, ty) = (self.collation(at), &self.types(table)[at]);
        let rules = || match own.map(|own| own.oid).filter(|oid| *oid != DEFAULT) {
            Some(oid) => snapshot.collation(oid)?.1.rules().ok(),
            None => snapshot.default_collation(table.schema),
        };
        let is_citext = matches!(ty, DataType::Plain(_)) && ty.is_collatable();
        if self.strategy == Strategy::Range && is_citext && rules().is_some_and(|r| r.collator.is_some()) {
            return KeyCollation::clause(Some(KeyCollation { oid: C, is_named: true, collator: None }));
        }
        KeyCollation::clause(own)
    }

    /// The parts of the key as they stand in expressions.
    pub fn texts(&self, table: &TableDesc) -> Vec<String> {
        let text = |part: &PartitionKey| match part {
            PartitionKey::Column(id) => quote_ident(&table.part_name(table.ordinal(*id))),
            PartitionKey::Expression { text, .. } => text.clone(),
        };
        self.keys.iter().map(text).collect()
    }
}

impl CatalogSnapshot {
    /// What the rows of a partition have in common by its bound and those of the tables above it: SQL text over its columns.
    /// `None` where it may have all rows, and for tables that are no partitions.
    ///
    /// # Errors
    /// A descriptor is damaged.
    pub fn partition_condition(&self, table: &TableDesc, reader: Reader) -> Result<Option<String>> {
        let mut parts = Vec::new();
        let mut next = Some(table);
        while let Some(partition) = next {
            let Some(parent) = self.partitioned_parent(partition) else { break };
            if let Some(of) = &partition.partition {
                let own = self.bound_condition(parent, &of.values(parent)?, reader)?;
                parts.splice(0..0, own);
            }
            next = Some(parent);
        }
        Ok((!parts.is_empty()).then(|| all(parts)))
    }

    /// The condition that a bound of a partition of this table is, as parts of a conjunction.
    ///
    /// # Errors
    /// A descriptor is damaged.
    pub fn bound_condition(
        &self,
        parent: &TableDesc,
        bound: &ValueBound,
        reader: Reader,
    ) -> Result<Vec<String>> {
        let Some(partitioning) = &parent.partitioning else { return Ok(Vec::new()) };
        let types = partitioning.types(parent);
        let collated = |(at, text): (usize, String)| match partitioning.clause(self, parent, at) {
            clause if clause.is_empty() => text,
            clause => format!("({text}{clause})"),
        };
        let texts = partitioning.texts(parent).into_iter().enumerate().map(collated).collect();
        let mut keys = Keys { texts, types, has_stored_order: false };
        if reader == Reader::Planner && partitioning.strategy == Strategy::Range {
            keys.compare_bytes_as_texts();
            keys.has_stored_order = self.has(meridian_types::Gate::Sql6);
        }
        Ok(match bound {
            Bound::Hash { modulus, remainder } => {
                let key = keys.texts.join(", ");
                vec![match reader {
                    Reader::Client => format!(
                        "satisfies_hash_partition('{}'::oid, {modulus}, {remainder}, {key})",
                        parent.id.oid()
                    ),
                    Reader::Planner => format!("meridian_hash_partition({modulus}, {remainder}, {key})"),
                }]
            }
            Bound::List(values) => keys.in_list(values),
            Bound::Range(from, to) => {
                let mut parts = keys.not_null();
                parts.extend(keys.in_range(from, to));
                parts
            }
            Bound::Default => {
                let map = PartitionMap::of(self, parent)?;
                keys.in_none(partitioning.strategy, &map)
            }
        })
    }
}

/// `(a AND b)`; one part stays as it is.
fn all(parts: Vec<String>) -> String {
    joined(parts, " AND ")
}

fn joined(mut parts: Vec<String>, word: &str) -> String {
    if parts.len() == 1 { parts.remove(0) } else { format!("({})", parts.join(word)) }
}

struct Keys {
    texts: Vec<String>,
    types: Vec<DataType>,
    /// Ranges of `hstore` and `tsquery` are in the order of their stored bytes, which their operators do not follow.
    has_stored_order: bool,
}

impl Keys {
    /// Stored ranges of `"char"` are in the order of its octal escapes, and conditions must agree with them.
    fn compare_bytes_as_texts(&mut self) {
        let in_c = KeyCollation::clause(Some(KeyCollation { oid: C, is_named: true, collator: None }));
        for (text, ty) in self.texts.iter_mut().zip(&mut self.types) {
            *ty = match ty.base() {
                DataType::InternalChar => DataType::Text,
                DataType::Array(element) if *element == DataType::InternalChar => {
                    DataType::array(DataType::Text)
                }
                _ => continue,
            };
            *text = format!("(({text})::{ty}{in_c})");
        }
    }

    fn not_null(&self) -> Vec<String> {
        self.texts.iter().map(|key| format!("({key} IS NOT NULL)")).collect()
    }

    fn compared(&self, at: usize, operator: &str, value: &Datum) -> String {
        let (key, ty) = (&self.texts[at], &self.types[at]);
        let value = constant(value, ty, true);
        if self.has_stored_order && is_reordered(&ty.element().unwrap_or_else(|| ty.clone()).base()) {
            return format!("(meridian_stored_order({key}) {operator} meridian_stored_order({value}))");
        }
        format!("({key} {operator} {value})")
    }

    fn in_list(&self, values: &[Datum]) -> Vec<String> {
        let key = &self.texts[0];
        let known: Vec<&Datum> = values.iter().filter(|v| !v.is_null()).collect();
        let is_one = match known.as_slice() {
            [] => None,
            [one] => Some(self.compared(0, "=", one)),
            // An array of arrays would be a list of their elements.
            several if self.types[0].is_array() => {
                Some(joined(several.iter().map(|value| self.compared(0, "=", value)).collect(), " OR "))
            }
            several => {
                let list: Vec<String> = several.iter().map(|v| constant(v, &self.types[0], true)).collect();
                Some(format!("({key} = ANY (ARRAY[{}]))", list.join(", ")))
            }
        };
        if known.len() < values.len() {
            let parts = [Some(format!("({key} IS NULL)")), is_one];
            return vec![joined(parts.into_iter().flatten().collect(), " OR ")];
        }
        [Some(format!("({key} IS NOT NULL)")), is_one].into_iter().flatten().collect()
    }

    /// Comparisons with the ends of a range. Parts of the key in which both ends agree are compared once; further ones matter
    /// where those before them are at an end.
    fn in_range(&self, from: &[Edge<Datum>], to: &[Edge<Datum>]) -> Vec<String> {
        let mut parts = Vec::new();
        let is_shared = |(a, b): &(&Edge<Datum>, &Edge<Datum>)| a == b && matches!(a, Edge::Value(_));
        let shared = from.iter().zip(to).take_while(is_shared).count();
        for (at, edge) in from.iter().take(shared).enumerate() {
            if let Edge::Value(value) = edge {
                parts.push(self.compared(at, "=", value));
            }
        }
        for (end, is_lower) in [(from, true), (to, false)] {
            let arms = self.arms(end, shared, is_lower);
            if !arms.is_empty() {
                parts.push(joined(arms, " OR "));
            }
        }
        parts
    }

    fn arms(&self, end: &[Edge<Datum>], shared: usize, is_lower: bool) -> Vec<String> {
        let mut arms = Vec::new();
        let mut equal: Vec<String> = Vec::new();
        for at in shared..end.len() {
            let Edge::Value(value) = &end[at] else { break };
            let next = end.get(at + 1);
            let operator = match (is_lower, next) {
                (true, None | Some(Edge::Min)) => ">=",
                (true, _) => ">",
                (false, Some(Edge::Max)) => "<=",
                (false, _) => "<",
            };
            let mut arm = equal.clone();
            arm.push(self.compared(at, operator, value));
            arms.push(all(arm));
            equal.push(self.compared(at, "=", value));
        }
        arms
    }

    /// What no partition but the default one has.
    fn in_none(&self, strategy: Strategy, map: &PartitionMap) -> Vec<String> {
        let others = map.partitions().iter().map(|(_, bound)| bound);
        let taken = if strategy == Strategy::List {
            let values =
                others.flat_map(|bound| if let Bound::List(values) = bound { &**values } else { &[] });
            let values: Vec<Datum> = values.cloned().collect();
            if values.is_empty() { Vec::new() } else { self.in_list(&values) }
        } else {
            let ranges = others.filter_map(|bound| match bound {
                Bound::Range(from, to) => Some(self.in_range(from, to)),
                _ => None,
            });
            let ranges: Vec<Vec<String>> = ranges.collect();
            let mut taken = if ranges.is_empty() { Vec::new() } else { self.not_null() };
            // One without an end has all keys, so that nothing is left but NULL.
            if !ranges.iter().any(Vec::is_empty) && !ranges.is_empty() {
                taken.push(joined(ranges.into_iter().map(all).collect(), " OR "));
            }
            taken
        };
        if taken.is_empty() { Vec::new() } else { vec![format!("(NOT {})", all(taken))] }
    }
}
