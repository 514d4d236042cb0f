//! Objects in words.

use std::sync::Arc;

use meridian_catalog::objects::RelationRef;
use meridian_catalog::{AccessMethod, Direction, IndexDesc, Object};
use meridian_datum::{ArrayValue, DataType, Datum, Result};

use super::reg::{builtin_type_text, type_text_in};
use super::visible::resolve_class;
use super::{CatalogFunction, Scope};
use crate::pg_catalog::views::{DELETE, INSERT, UPDATE};
use crate::pg_catalog::{addresses, role_name, views};

pub(super) fn array(element: DataType, elements: Vec<Datum>) -> Datum {
    Datum::Array(Arc::new(ArrayValue::new(element, elements)))
}

/// The commands that can write a relation, or its column at a position.
fn commands(
    relation: Option<RelationRef<'_>>,
    column: Option<usize>,
    counts_triggers: &Datum,
    scope: Scope<'_>,
) -> i64 {
    match relation {
        Some(RelationRef::Table(t)) if t.materialized.is_none() => UPDATE | INSERT | DELETE,
        Some(RelationRef::Object(Object::View(v))) => {
            let columns = column.map_or(0..v.columns.len(), |at| at..at + 1);
            views::commands(scope.snapshot, v, columns, counts_triggers.expect_bool() == Some(true))
        }
        _ => 0,
    }
}

pub(super) fn evaluate(function: CatalogFunction, args: &[Datum], scope: Scope<'_>) -> Result<Datum> {
    use CatalogFunction as F;
    let oid = || args[0].expect_int().unwrap_or_default() as u32;
    Ok(match function {
        F::GetUserbyid => {
            let oid = oid();
            Datum::from(role_name(scope, oid).unwrap_or_else(|| format!("unknown (OID={oid})")))
        }
        F::FormatType => format_type(args, scope),
        F::RelationFilenode => match resolve_class(&args[0], scope)? {
            Some(RelationRef::Table(t) | RelationRef::Index(t, _)) if t.partitioning.is_some() => Datum::Null,
            Some(RelationRef::Object(Object::Sequence(s))) => Datum::Int(i64::from(s.counter_id().oid())),
            Some(RelationRef::Table(t)) => Datum::Int(i64::from(t.storage.0)),
            Some(RelationRef::Index(_, i)) => Datum::Int(i64::from(i.oid)),
            Some(RelationRef::Virtual(_) | RelationRef::Object(_)) | None => Datum::Null,
        },
        F::RelationIsUpdatable => {
            Datum::Int(commands(resolve_class(&args[0], scope)?, None, &args[1], scope))
        }
        F::ColumnIsUpdatable => {
            let at = args[1].expect_int().and_then(|number| usize::try_from(number - 1).ok());
            let found = commands(resolve_class(&args[0], scope)?, at, &args[2], scope);
            Datum::Bool(at.is_some() && found & UPDATE != 0 && found & DELETE != 0)
        }
        F::DescribeObject => {
            let address = [0, 1, 2].map(|at: usize| args[at].expect_int().unwrap_or_default() as u32);
            addresses::describe(scope, address.into())?.into()
        }
        F::IndexColumnProperty => index_column_property(args, scope)?,
        other => panic!("{other:?} describes nothing"),
    })
}

pub(super) fn format_type(args: &[Datum], scope: Scope<'_>) -> Datum {
    let Some(oid) = args[0].expect_int() else { return Datum::Null };
    let oid = oid as u32;
    let modifier = args[1].expect_int();
    let text = match DataType::from_oid(oid, modifier.map_or(-1, |m| m as i32)) {
        // With an explicit -1, which columns have, the bare name is not SQL's `character`, whose length is 1.
        Some(DataType::Char(None)) if modifier.is_some() => "bpchar".to_owned(),
        Some(DataType::Array(e)) if *e == DataType::Char(None) && modifier.is_some() => "bpchar[]".to_owned(),
        // Nor is it SQL's `bit`.
        Some(t) if modifier.is_some() && matches!(t.to_string().as_str(), "bit" | "bit[]") => {
            t.to_string().replacen("bit", "\"bit\"", 1)
        }
        Some(t) => builtin_type_text(&t, scope),
        None if oid == 0 => "-".to_owned(),
        None => type_text_in(oid, scope).unwrap_or_else(|| "???".to_owned()),
    };
    Datum::from(text)
}

fn index_column_property(args: &[Datum], scope: Scope<'_>) -> Result<Datum> {
    let Some(RelationRef::Index(_, index)) = resolve_class(&args[0], scope)? else { return Ok(Datum::Null) };
    let number = args[1].expect_int().unwrap_or_default();
    let property = args[2].expect_str().unwrap_or_default().to_lowercase();
    Ok(usize::try_from(number - 1).ok().and_then(|at| property_of(index, at, &property)).into())
}

fn property_of(index: &IndexDesc, at: usize, property: &str) -> Option<bool> {
    let Some(column) = index.columns.get(at) else {
        // An included column is kept for reading and has no order.
        let included = at < index.columns.len() + index.storing.len();
        return match property {
            "orderable" | "distance_orderable" | "search_array" | "search_nulls" if included => Some(false),
            "returnable" if included => Some(true),
            _ => None,
        };
    };
    let (descending, is_ordered) =
        (column.direction == Direction::Descending, index.method == AccessMethod::Btree);
    let is_among = |methods: &[AccessMethod]| Some(methods.contains(&index.method));
    use AccessMethod as M;
    match property {
        "asc" => Some(is_ordered && !descending),
        "desc" => Some(is_ordered && descending),
        "nulls_first" => Some(is_ordered && column.nulls_first()),
        "nulls_last" => Some(is_ordered && !column.nulls_first()),
        "orderable" | "returnable" | "search_array" => Some(is_ordered),
        "search_nulls" => is_among(&[M::Btree, M::Gist, M::SpGist, M::Brin]),
        "distance_orderable" => is_among(&[M::Hnsw, M::Ivfflat]),
        _ => None,
    }
}

pub(super) fn sequence_parameters(oid: &Datum, scope: Scope<'_>) -> Result<Datum> {
    let oid = oid.expect_int().unwrap_or_default() as u32;
    let Some(s) = scope.snapshot.sequence(meridian_catalog::ObjectId(oid)) else {
        let message = format!("sequence with OID {oid} does not exist");
        return Err(meridian_datum::SqlError::new(meridian_datum::SqlState::UNDEFINED_TABLE, message));
    };
    let numbers = [s.start, s.min, s.max, s.increment].map(Datum::Int);
    let others = [Datum::Bool(s.cycle), Datum::Int(s.cache), Datum::Int(s.ty.oid().into())];
    Ok(CatalogFunction::SequenceParameters.record(numbers.into_iter().chain(others).collect()))
}

/// `oidvectortypes`
pub(super) fn type_names(oids: &Datum, scope: Scope<'_>) -> Datum {
    let oids = oids.expect_array().into_iter().flat_map(|a| a.elements()).filter_map(Datum::expect_int);
    let is_here = |oid: &u32| !scope.snapshot.is_elsewhere(*oid, scope.session.database());
    let name = |oid: i64| super::reg::type_text_in(Some(oid as u32).filter(is_here)?, scope);
    let names = oids.map(|oid| name(oid).unwrap_or_else(|| "???".to_owned()));
    Datum::from(names.collect::<Vec<_>>().join(", "))
}
