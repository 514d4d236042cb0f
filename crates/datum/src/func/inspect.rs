//! Functions that tell about values of any type: `num_nulls`, `pg_column_size`.

use super::registry::Ty::{Any, AnyElement, Int4, Oid};
use super::registry::{FunctionDef, def};
use crate::datum::Datum;
use crate::large::StandIn;
use crate::row::encode_values;

fn nulls(values: &[Datum]) -> i64 {
    values.iter().filter(|value| value.is_null()).count() as i64
}

/// The length word that PostgreSQL counts for a value of variable length.
const HEADER: usize = 4;

/// The size of a value of variable length. The binder knows the size of the others from their type.
fn size(value: &Datum) -> usize {
    HEADER
        + match value {
            Datum::Text(s) | Datum::Char(s) => {
                StandIn::of(value).map_or(s.len(), |large| large.reference.bytes())
            }
            Datum::Bytea(b) => b.len(),
            Datum::Jsonb(v) => v.bytes().len(),
            Datum::Plain(v) => v.bytes().len(),
            Datum::Record(fields) => stored_size(fields),
            other => stored_size(std::slice::from_ref(other)),
        }
}

fn stored_size(values: &[Datum]) -> usize {
    let mut bytes = Vec::new();
    encode_values(values, &mut bytes);
    bytes.len()
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("any_value_transfn", &[AnyElement, AnyElement], AnyElement, |_, a| Ok(a[0].clone())),
    def("num_nulls", &[Any], Int4, |_, a| Ok(Datum::Int(nulls(a)))).variadic().on_null(),
    def("num_nonnulls", &[Any], Int4, |_, a| Ok(Datum::Int(a.len() as i64 - nulls(a)))).variadic().on_null(),
    // No value lies in a TOAST table: the pieces of a large one are part of its own table.
    def("pg_column_toast_chunk_id", &[Any], Oid, |_, _| Ok(Datum::Null)).stable(),
    def("pg_column_size", &[Any], Int4, |_, a| Ok(Datum::Int(size(&a[0]) as i64))).stable(),
];
