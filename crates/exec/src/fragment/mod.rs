//! Fragments: the part of a query that runs on the node that has the rows (docs/decisions/0064).
//!
//! ```text
//!   gateway                                      node with a replica
//!   layout, conditions, aggregate  -- wire -->   pages at the same timestamp -> columns -> filter -> groups
//!   rest of the filter, merging    <- values --  after a quarter of a second, or a megabyte
//! ```
//!
//! A fragment is self-contained: the remote node needs no catalog, session or settings. It is only an optimisation. The
//! gateway evaluates whatever a fragment cannot express, and reads the rows itself if a fragment fails.
//!
//! This module sends the work of one scan, and streams its results. [`tree`] sends joins and the operators above them.

mod along;
mod expr;
mod serve;
mod tree;
mod wire;

use std::sync::Arc;

use bytes::Bytes;
use meridian_catalog::Direction;
use meridian_datum::{
    Batch, Column, DataType, Datum, EvalContext, PostgresVersion, Result, SqlError, decode_values,
    encode_values, lookup_aggregate,
};
use meridian_plan::Expr;
use meridian_tuning::tunable;
use prost::Message;

use crate::eval::Scope;
use crate::ops::partial::{Partial, PartialCall};
use crate::ops::{JoinFilter, JoinKeys};
use crate::table::{IndexReader, Layout, Prefix};

pub(crate) use along::RowsAlong;
pub use serve::serve_fragment;
pub(crate) use tree::{Distribution, offer};
pub use tree::{TaskHost, TaskServices};

/// A node runs only fragments of its own version. Raise it with any change to the meaning of a fragment.
const VERSION: u32 = 1;

tunable! {
    /// Largest join filter to send, in 64-bit words. The filter is repeated in every request.
    const JOIN_WORDS_MAX: usize = 8_192, small = 1;
}

/// An encoded fragment, with the information that the gateway needs to read its results.
pub(crate) struct Shipped {
    bytes: Bytes,
    /// The column types of the result.
    types: Vec<DataType>,
    /// `true` if the fragment evaluates the scan's whole filter.
    pub(crate) filters: bool,
    /// `true` if the result holds the groups of the partial aggregate instead of rows.
    pub(crate) aggregates: bool,
}

impl Shipped {
    /// Encodes as much of a scan's work as another node can do. Returns `None` if a column's type cannot be sent.
    pub(crate) fn new(
        scope: Scope<'_>,
        reader: &IndexReader,
        filter: Option<&Expr>,
        joins: &[JoinFilter],
        partial: Option<&Partial>,
        role: u32,
    ) -> Option<Shipped> {
        let layout = reader.layout();
        let conditions = match filter {
            Some(Expr::And(conditions)) => conditions.as_slice(),
            other => other.map_or(&[][..], std::slice::from_ref),
        };
        let sent: Vec<wire::Expr> = conditions.iter().filter_map(|e| expr::encode(scope, e)).collect();
        let filters = sent.len() == conditions.len();
        let aggregate = partial.filter(|_| filters).and_then(|partial| encode_partial(scope, partial));
        let types = match partial.filter(|_| aggregate.is_some()) {
            Some(partial) => partial.types(),
            None => layout.columns.iter().map(|(_, ty, _)| ty.clone()).collect(),
        };
        let join = |join: &JoinFilter| {
            let JoinKeys { range, spread: (factor, shift), bits } = &*join.keys;
            let (column, least, greatest) = (join.column as u32, *range.start(), *range.end());
            wire::Join { column, least, greatest, factor: *factor, shift: *shift, bits: bits.clone() }
        };
        let is_sent = |join: &&JoinFilter| {
            !JOIN_WORDS_MAX.is_exceeded_by(join.keys.bits.len())
                && expr::arrives_unchanged(&layout.columns[join.column].1)
        };
        let fragment = wire::Fragment {
            version: VERSION,
            layout: Some(encode_layout(layout)?),
            conditions: sent,
            joins: joins.iter().filter(is_sent).map(join).collect(),
            aggregate,
            lookup: None,
            postgres_version: sent_version(scope.eval),
            role,
        };
        let aggregates = fragment.aggregate.is_some();
        Some(Shipped { bytes: fragment.encode_to_vec().into(), types, filters, aggregates })
    }

    pub(crate) fn bytes(&self) -> Bytes {
        self.bytes.clone()
    }

    /// Decodes a result. Also returns how many rows passed the filter before aggregation.
    pub(crate) fn read(&self, output: &[u8]) -> Result<(Batch, u64)> {
        let output = wire::Output::decode(output).map_err(|_| malformed())?;
        if output.columns.len() != self.types.len() {
            return Err(malformed());
        }
        let column = |(bytes, ty): (&Vec<u8>, &DataType)| {
            let values = decode_values(bytes, &vec![ty.base(); output.rows as usize])?;
            Ok(Column::from_datums(ty, values))
        };
        let columns = output.columns.iter().zip(&self.types).map(column).collect::<Result<_>>()?;
        Ok((Batch::new(columns, output.rows as usize), output.passed))
    }
}

/// The oid of the role under whose limits an encoded fragment or task runs; 0 for none.
pub fn role_of_work(work: &[u8]) -> u32 {
    wire::Sender::decode(work).map_or(0, |sender| sender.role)
}

fn malformed() -> SqlError {
    SqlError::internal("a fragment of a query, or its answer, is not of a form that this node knows")
}

fn encoded(values: &[Datum]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_values(values, &mut bytes);
    bytes
}

fn encode_layout(layout: &Layout) -> Option<wire::Layout> {
    let part = |&(direction, output): &(Direction, Option<usize>)| wire::KeyPart {
        descending: direction == Direction::Descending,
        output: output.map(|at| at as u32),
    };
    let column = |(id, ty, missing): &(u32, DataType, Option<Datum>)| {
        let missing = encoded(&[missing.clone().unwrap_or_default()]);
        Some(wire::Column { id: *id, ty: Some(expr::encode_type(ty)?), missing })
    };
    Some(wire::Layout {
        prefix: layout.prefix.numbers(),
        key: layout.key.iter().map(part).collect(),
        suffix_from: layout.suffix_from.map(|at| at as u32),
        columns: layout.columns.iter().map(column).collect::<Option<_>>()?,
        has_children: layout.has_children,
        has_sketch: layout.has_sketch,
    })
}

fn encode_partial(scope: Scope<'_>, partial: &Partial) -> Option<wire::Aggregate> {
    let all = |exprs: &[Expr]| exprs.iter().map(|e| expr::encode(scope, e)).collect::<Option<Vec<_>>>();
    let call = |call: &PartialCall| {
        let function = &call.function;
        let types: Vec<wire::Type> =
            function.arg_types.iter().map(expr::encode_type).collect::<Option<_>>()?;
        let there = lookup_aggregate(function.name, &expr::decode_types(&types)?).ok()?;
        let filter = all(call.filter.as_slice())?.pop();
        let call = wire::Call { name: function.name.into(), types, args: all(&call.args)?, filter };
        (there.state_types() == function.state_types()).then_some(call)
    };
    Some(wire::Aggregate {
        keys: all(&partial.keys)?,
        calls: partial.calls.iter().map(call).collect::<Option<_>>()?,
    })
}

/// The session's version, as work for another node names it. The default is left out.
fn sent_version(eval: &EvalContext) -> Option<String> {
    let version = eval.postgres_version();
    (version != PostgresVersion::default()).then(|| version.name().to_owned())
}

/// The inverse of [`sent_version`]; `None` for a version that this node lacks.
fn received_version(sent: Option<&str>) -> Option<PostgresVersion> {
    sent.map_or(Some(PostgresVersion::default()), PostgresVersion::named)
}

/// A decoded fragment on the node that runs it.
struct Fragment {
    eval: EvalContext,
    reader: IndexReader,
    filter: Expr,
    joins: Vec<JoinFilter>,
    partial: Option<Partial>,
    lookup: Option<wire::Lookup>,
}

impl Fragment {
    fn decode(bytes: &[u8]) -> Option<Fragment> {
        let fragment = wire::Fragment::decode(bytes).ok().filter(|fragment| fragment.version == VERSION)?;
        let layout = decode_layout(fragment.layout?)?;
        let types: Vec<DataType> = layout.columns.iter().map(|(_, ty, _)| ty.clone()).collect();
        let all =
            |exprs: &[wire::Expr]| exprs.iter().map(|e| expr::decode(e, &types)).collect::<Option<Vec<_>>>();
        let call = |call: &wire::Call| {
            let function = Arc::new(lookup_aggregate(&call.name, &expr::decode_types(&call.types)?).ok()?);
            Some(PartialCall { function, args: all(&call.args)?, filter: all(call.filter.as_slice())?.pop() })
        };
        let partial = match &fragment.aggregate {
            Some(wire::Aggregate { keys, calls }) => {
                let calls = calls.iter().map(call).collect::<Option<_>>()?;
                Some(Partial { keys: all(keys)?, calls, rows: 0.into() })
            }
            None => None,
        };
        let join = |wire::Join { column, least, greatest, factor, shift, bits }| {
            let keys = Arc::new(JoinKeys { range: least..=greatest, spread: (factor, shift), bits });
            ((column as usize) < types.len() && shift < 64)
                .then_some(JoinFilter { column: column as usize, keys })
        };
        let joins = fragment.joins.into_iter().map(join).collect::<Option<_>>()?;
        let version = received_version(fragment.postgres_version.as_deref())?;
        Some(Fragment {
            eval: EvalContext::default().with_postgres_version(version),
            filter: Expr::And(all(&fragment.conditions)?),
            joins,
            partial,
            lookup: fragment.lookup,
            reader: IndexReader::of(layout),
        })
    }
}

fn decode_layout(layout: wire::Layout) -> Option<Layout> {
    let part = |part: &wire::KeyPart| {
        let direction = if part.descending { Direction::Descending } else { Direction::Ascending };
        let output = part.output.map(|at| at as usize);
        output.is_none_or(|at| at < layout.columns.len()).then_some((direction, output))
    };
    let column = |column: &wire::Column| {
        let ty = expr::decode_type(column.ty.as_ref()?)?;
        let missing = decode_values(&column.missing, std::slice::from_ref(&ty)).ok()?.pop();
        Some((column.id, ty, missing.filter(|value| !value.is_null())))
    };
    Some(Layout {
        prefix: Prefix::of_numbers(&layout.prefix)?,
        key: layout.key.iter().map(part).collect::<Option<_>>()?,
        suffix_from: layout.suffix_from.map(|at| at as usize),
        columns: layout.columns.iter().map(column).collect::<Option<_>>()?,
        has_children: layout.has_children,
        has_sketch: layout.has_sketch,
    })
}

#[cfg(test)]
mod tests {
    use meridian_datum::{UserKind, UserType};

    use super::*;

    #[test]
    fn a_join_filter_travels_only_if_its_column_hashes_alike_at_the_other_node() {
        let user_type = |oid, kind| {
            let (name, sql_name) = ("t".to_owned(), "t".to_owned());
            DataType::User(Arc::new(UserType { oid, array_oid: oid + 1, name, sql_name, kind }))
        };
        let label = user_type(20_000, UserKind::Enum(Vec::new()));
        for (ty, is_sent) in [
            (DataType::Int4, true),
            (DataType::Bytea, true),
            (user_type(20_002, UserKind::Domain(DataType::Text)), true),
            (user_type(20_004, UserKind::Domain(label.clone())), false),
            (DataType::array(label.clone()), false),
            (label, false),
        ] {
            let reader = IndexReader::of(Layout {
                prefix: Prefix::of_numbers(&[1, 0, 1, 20_010, 0]).unwrap(),
                key: vec![(Direction::Ascending, None)].into(),
                suffix_from: None,
                columns: vec![(2, ty.clone(), None)],
                has_children: false,
                has_sketch: false,
            });
            let keys = Arc::new(JoinKeys { range: i64::MIN..=i64::MAX, spread: (1, 58), bits: vec![1] });
            let (eval, joins) = (EvalContext::default(), [JoinFilter { column: 0, keys }]);
            let shipped = Shipped::new(Scope::of_row_in(&eval), &reader, None, &joins, None, 0).unwrap();
            assert_eq!(Fragment::decode(&shipped.bytes).unwrap().joins.len(), usize::from(is_sent), "{ty}");
        }
    }

    #[test]
    fn a_call_travels_only_if_its_zone_is_the_same_in_each_session() {
        let types = [DataType::Text, DataType::TimestampTz];
        let function = Arc::new(meridian_datum::lookup_function("timezone", &types).unwrap());
        let named = |name: &str| Expr::Const(Datum::from(name), DataType::Text);
        let eval = EvalContext::default();
        for (zone, is_sent) in [
            (named("Asia/Kolkata"), true),
            (named("utc"), true),
            (named("IST"), false),
            (Expr::Column { index: 1, ty: DataType::Text }, false),
        ] {
            let args = vec![zone, Expr::Column { index: 0, ty: DataType::TimestampTz }];
            let call = Expr::Call { function: function.clone(), args };
            assert_eq!(expr::encode(Scope::of_row_in(&eval), &call).is_some(), is_sent);
        }
    }
}
