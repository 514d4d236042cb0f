//! `pg_restore_relation_stats`, `pg_restore_attribute_stats`, and the two functions that clear statistics.
//!
//! A call checks its arguments and notes them in the transaction. The session stores them after the commit, when the tables
//! that the transaction has made exist. As in PostgreSQL, a bad statistic is left out with a warning.

use std::collections::BTreeMap;

use meridian_catalog::{
    ColumnDesc, IndexId, Part, Privileges, Relation, Stated, StatedColumn, StatedSize, TableId, TableRef,
    permission_denied,
};
use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState, cast, to_text};
use meridian_introspection::CatalogFunction;
use meridian_types::Gate;

use crate::context::Statement;

/// More rows than any table has. Estimates of sizes would overflow.
const ROWS_MAX: f32 = 1e12;
/// The text of one list of values. Every node keeps it in memory.
const LIST_BYTES_MAX: usize = 1 << 20;

const SYSTEM_COLUMNS: [&str; 6] = ["ctid", "xmin", "cmin", "xmax", "cmax", "tableoid"];

/// The type of an argument of a function.
fn declared(function: CatalogFunction, name: &str) -> Option<DataType> {
    let is_of_relation = function == CatalogFunction::RestoreRelationStats;
    Some(match (is_of_relation, name) {
        (_, "schemaname" | "relname") => DataType::Text,
        (true, "relpages" | "relallvisible" | "relallfrozen") | (false, "avg_width") => DataType::Int4,
        (true, "reltuples") | (false, "null_frac" | "n_distinct" | "correlation" | "range_empty_frac") => {
            DataType::Float4
        }
        (false, "attnum") => DataType::Int2,
        (false, "inherited") => DataType::Bool,
        (false, "most_common_freqs" | "most_common_elem_freqs" | "elem_count_histogram") => {
            DataType::array(DataType::Float4)
        }
        (false, "attname" | "most_common_vals" | "histogram_bounds" | "most_common_elems")
        | (false, "range_length_histogram" | "range_bounds_histogram") => DataType::Text,
        _ => return None,
    })
}

fn number(value: &Datum) -> Option<f32> {
    match value {
        Datum::Float4(number) => Some(*number),
        _ => None,
    }
}

pub(super) fn call(
    stmt: &Statement,
    function: CatalogFunction,
    args: &[Datum],
    types: &[DataType],
) -> Result<Datum> {
    stmt.eval.note(meridian_datum::Input::Session);
    crate::ops::standby::refuse_on_standby(&*stmt.kv, "restoring statistics")?;
    if stmt.deferred.is_tentative() {
        return Err(crate::majority::needs_majority("restoring statistics"));
    }
    if !stmt.catalog.has(Gate::Sql4) {
        return Err(meridian_plan::during_upgrade("restoring statistics"));
    }
    if function == CatalogFunction::UpdateSizes {
        return update_sizes(stmt, args, types).map(|()| Datum::Bool(false));
    }
    let mut call = Call { stmt, args: BTreeMap::new(), is_whole: true };
    let clears =
        matches!(function, CatalogFunction::ClearRelationStats | CatalogFunction::ClearAttributeStats);
    if clears {
        let named = ["schemaname", "relname", "attname", "inherited"].into_iter().zip(args);
        call.args.extend(named.filter(|(_, value)| !value.is_null()));
    } else {
        call.read_pairs(function, args, types)?;
    }
    match function {
        CatalogFunction::RestoreRelationStats | CatalogFunction::ClearRelationStats => {
            call.state_size(clears)?
        }
        _ => call.state_column(clears)?,
    }
    Ok(if clears { Datum::from("") } else { Datum::Bool(call.is_whole) })
}

/// Handles a row of an UPDATE of `pg_class`. The arguments are its oid, and pairs of columns and values.
fn update_sizes(stmt: &Statement, args: &[Datum], types: &[DataType]) -> Result<()> {
    let oid = args.first().and_then(Datum::expect_int).unwrap_or_default() as u32;
    let index = stmt.catalog.index_by_oid(oid).map(|(table, index)| (table, &index.name));
    let Some((table, name)) = index.or_else(|| stmt.catalog.table(TableId(oid)).map(|t| (t, &t.name))) else {
        let message = format!("cannot modify statistics for relation with OID {oid}");
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
    };
    if let Some([column, _]) = args[1..].chunks(2).find(|pair| pair.iter().any(Datum::is_null)) {
        let column = column.expect_str().unwrap_or_default();
        let message = format!(
            "null value in column \"{column}\" of relation \"pg_class\" violates not-null constraint"
        );
        return Err(SqlError::new(SqlState::NOT_NULL_VIOLATION, message));
    }
    let (schema, name) = (Datum::from(stmt.catalog.schema_name(table)), Datum::from(name.as_str()));
    let named = BTreeMap::from([("schemaname", &schema), ("relname", &name)]);
    let mut call = Call { stmt, args: named, is_whole: true };
    call.read_pairs(CatalogFunction::RestoreRelationStats, &args[1..], &types[1..])?;
    call.state_size(false)?;
    stmt.add_affected(1);
    Ok(())
}

struct Call<'a> {
    stmt: &'a Statement,
    /// The arguments that have the right type and are not NULL, by name.
    args: BTreeMap<&'a str, &'a Datum>,
    /// Nothing was left out.
    is_whole: bool,
}

impl<'a> Call<'a> {
    fn warn(&mut self, warning: SqlError) {
        self.is_whole = false;
        self.stmt.session.warn(warning);
    }

    fn complain(&mut self, message: String) {
        self.warn(SqlError::invalid_parameter(message));
    }

    /// PostgreSQL's warning about an argument that it can't use has no code of its own.
    fn pass_over(&mut self, message: String) {
        self.warn(SqlError::new(SqlState::WARNING, message));
    }

    fn read_pairs(&mut self, function: CatalogFunction, args: &'a [Datum], types: &[DataType]) -> Result<()> {
        if args.len() % 2 == 1 {
            return Err(SqlError::invalid_parameter("variadic arguments must be name/value pairs")
                .with_hint("Provide an even number of variadic arguments that can be divided into pairs."));
        }
        for at in (0..args.len()).step_by(2) {
            let Some(name) = (types[at] == DataType::Text).then(|| args[at].expect_str()).flatten() else {
                let fault = match args[at].is_null() {
                    true => "is null".to_owned(),
                    false => format!("has type {}, expected type text", types[at]),
                };
                return Err(SqlError::invalid_parameter(format!(
                    "name at variadic position {} {fault}",
                    at + 1
                )));
            };
            let (value, ty) = (&args[at + 1], &types[at + 1]);
            match declared(function, name) {
                // The release of PostgreSQL that the numbers are from. They mean the same in all.
                _ if value.is_null() || name == "version" => {}
                None => self.pass_over(format!("unrecognized argument name: \"{name}\"")),
                Some(wanted) if wanted != *ty => {
                    self.pass_over(format!("argument \"{name}\" has type {ty}, expected type {wanted}"));
                }
                Some(_) if number(value).is_some_and(|n| n.is_nan() || n.abs() > ROWS_MAX) => {
                    self.complain(format!("argument \"{name}\" is out of range"));
                }
                Some(_) => {
                    self.args.insert(name, value);
                }
            }
        }
        Ok(())
    }

    fn get(&self, name: &str) -> Option<&'a Datum> {
        self.args.get(name).copied()
    }

    fn required(&self, name: &str) -> Result<&'a Datum> {
        self.get(name)
            .ok_or_else(|| SqlError::invalid_parameter(format!("argument \"{name}\" must not be null")))
    }

    /// The table that the call is about, and perhaps its index. `None`, with a warning, where no statistics are kept.
    fn relation(&mut self) -> Result<Option<(TableRef, Option<IndexId>)>> {
        let stmt = self.stmt;
        let schema = self.required("schemaname")?.expect_str().unwrap_or_default();
        let name = self.required("relname")?.expect_str().unwrap_or_default();
        let (catalog, who) = (&stmt.catalog, stmt.authority());
        who.check_schema(catalog, stmt.session.database(), schema)?;
        let database = catalog.database(stmt.session.database());
        let (table, index) = match stmt.session.resolve(catalog, Some(schema), name) {
            Some(Relation::Table(table)) => (table, None),
            Some(Relation::Index(table, index)) => (table, Some(index)),
            Some(Relation::Virtual(_) | Relation::Object(_)) => {
                let message = format!("cannot modify statistics for relation \"{name}\"");
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            None if schema != "pg_temp" && database.and_then(|d| catalog.schema(d.id, schema)).is_none() => {
                let message = format!("schema \"{schema}\" does not exist");
                return Err(SqlError::new(SqlState::INVALID_SCHEMA_NAME, message));
            }
            None => {
                let message = format!("relation \"{schema}.{name}\" does not exist");
                return Err(SqlError::new(SqlState::UNDEFINED_TABLE, message));
            }
        };
        let is_owner = who.is(&table.owner) || database.is_some_and(|d| who.is(&d.owner));
        if !is_owner && !who.may(catalog, table.id.into(), Part::Whole).has(Privileges::MAINTAIN) {
            return Err(permission_denied("table", &table.name));
        }
        if table.id.is_temporary() {
            self.warn(SqlError::unsupported("keeping statistics of a temporary table"));
            return Ok(None);
        }
        Ok(Some((table, index)))
    }

    fn state_size(&mut self, clears: bool) -> Result<()> {
        let Some((table, index)) = self.relation()? else { return Ok(()) };
        let mut rows = self.get("reltuples").and_then(number).or(clears.then_some(-1.0));
        if rows.take_if(|rows| *rows < -1.0).is_some() {
            self.complain("argument \"reltuples\" must not be less than -1.0".to_owned());
        }
        let pages =
            |name| self.get(name).and_then(Datum::expect_int).map(|n| n as i32).or(clears.then_some(0));
        let size = StatedSize {
            oid: index.and_then(|id| table.index(id)).map_or(table.id.0, |index| index.oid),
            rows,
            pages: pages("relpages"),
            visible_pages: pages("relallvisible"),
            frozen_pages: pages("relallfrozen"),
        };
        self.stmt.deferred.state_statistics(table.id, Stated::Size(size));
        Ok(())
    }

    fn column<'t>(&self, table: &'t TableRef) -> Result<&'t ColumnDesc> {
        let mut columns = table.columns.iter().filter(|column| !column.hidden);
        let number = self.get("attnum").and_then(Datum::expect_int);
        let (found, written) = match (self.get("attname").and_then(Datum::expect_str), number) {
            (Some(name), None) if SYSTEM_COLUMNS.contains(&name) => {
                let message = format!("cannot modify statistics on system column \"{name}\"");
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            (Some(name), None) => (columns.find(|column| column.name == name), format!("\"{name}\"")),
            (None, Some(n)) => {
                (columns.find(|column| i64::from(table.attnum(column.id)) == n), n.to_string())
            }
            (Some(_), Some(_)) => {
                return Err(SqlError::invalid_parameter("cannot specify both \"attname\" and \"attnum\""));
            }
            (None, None) => {
                return Err(SqlError::invalid_parameter("must specify either \"attname\" or \"attnum\""));
            }
        };
        found.ok_or_else(|| {
            let message = format!("column {written} of relation \"{}\" does not exist", table.name);
            SqlError::new(SqlState::UNDEFINED_COLUMN, message)
        })
    }

    fn state_column(&mut self, clears: bool) -> Result<()> {
        let Some((table, index)) = self.relation()? else { return Ok(()) };
        if index.is_some() {
            self.warn(SqlError::unsupported("keeping statistics of an index's expression"));
            return Ok(());
        }
        let column = self.column(&table)?;
        // The rows of a partitioned table are those of its partitions. Other tables have statistics of their own rows alone.
        if self.required("inherited")?.expect_bool() != Some(table.partitioning.is_some()) {
            if !clears {
                self.warn(SqlError::unsupported("keeping statistics of an inheritance tree"));
            }
            return Ok(());
        }
        let stated = match clears {
            true => Stated::Cleared(column.id),
            false => Stated::Column(column.id, column.ty.oid(), self.values_of(column)),
        };
        self.stmt.deferred.state_statistics(table.id, stated);
        Ok(())
    }

    fn values_of(&mut self, column: &ColumnDesc) -> StatedColumn {
        let ty = column.ty.base();
        let common = self.pair("most_common_vals", "most_common_freqs").and_then(|(values, frequencies)| {
            let (values, frequencies) = (self.list(values, &ty)?, self.numbers(frequencies)?);
            if values.len() != frequencies.len() {
                self.complain("\"most_common_vals\" and \"most_common_freqs\" differ in length".to_owned());
                return None;
            }
            Some(values.into_iter().zip(frequencies.into_iter().map(f64::from)).collect())
        });
        let (bounds, shown) = (self.list("histogram_bounds", &ty), self.shown(column));
        let fraction = |name| self.get(name).and_then(number).map(f64::from);
        StatedColumn {
            null_fraction: fraction("null_frac"),
            width: self.get("avg_width").and_then(Datum::expect_int).map(|width| width as f64),
            distinct: fraction("n_distinct"),
            common,
            bounds,
            correlation: fraction("correlation"),
            shown,
        }
    }

    /// The statistics of the elements of arrays and documents, and of ranges.
    fn shown(&mut self, column: &ColumnDesc) -> BTreeMap<String, Vec<String>> {
        let ty = column.ty.base();
        let element = ty.element().or_else(|| (ty.pg_name() == "tsvector").then_some(DataType::Text));
        let range = (ty.category() == meridian_datum::TypeCategory::Range).then_some(DataType::Text);
        let mut shown = BTreeMap::new();
        for (of, values, numbers) in [
            (&element, "most_common_elems", "most_common_elem_freqs"),
            (&element, "", "elem_count_histogram"),
            (&range, "range_length_histogram", "range_empty_frac"),
            (&range, "range_bounds_histogram", ""),
        ] {
            if self.pair(values, numbers).is_none() {
                continue;
            }
            let Some(of) = of else {
                let name = if values.is_empty() { numbers } else { values };
                let message = format!("column \"{}\" of type {ty} can have no \"{name}\"", column.name);
                if name.starts_with("range_") {
                    self.complain(message)
                } else {
                    self.pass_over(message)
                }
                continue;
            };
            let eval = self.stmt.present_eval();
            let texts = self.list(values, of).map(|all| all.iter().map(|v| to_text(eval, v, of)).collect());
            let figures = self.numbers(numbers).map(|all| all.iter().map(f32::to_string).collect());
            let both: [(&str, Option<Vec<String>>); 2] = [(values, texts), (numbers, figures)];
            if both.iter().all(|(name, list)| name.is_empty() || list.is_some()) {
                shown.extend(both.into_iter().filter_map(|(name, list)| Some((name.to_owned(), list?))));
            }
        }
        shown
    }

    /// The names of two arguments that go together, if the call has both. An empty name stands for no argument.
    fn pair(&mut self, a: &'static str, b: &'static str) -> Option<(&'static str, &'static str)> {
        let (missing, given) = match (self.get(a), self.get(b)) {
            (None, None) => return None,
            (Some(_), Some(_)) => return Some((a, b)),
            (None, Some(_)) => (a, b),
            (Some(_), None) => (b, a),
        };
        if !missing.is_empty() {
            self.complain(format!(
                "argument \"{missing}\" must be specified when argument \"{given}\" is specified"
            ));
        }
        missing.is_empty().then_some((a, b))
    }

    /// An argument that is a number or an array of numbers.
    fn numbers(&mut self, name: &str) -> Option<Vec<f32>> {
        let value = self.get(name)?;
        let elements =
            if let Datum::Array(array) = value { array.elements() } else { std::slice::from_ref(value) };
        let numbers: Option<Vec<f32>> =
            elements.iter().map(|n| number(n).filter(|n| n.is_finite())).collect();
        if numbers.is_none() {
            self.complain(format!("argument \"{name}\" array must contain only finite numbers"));
        }
        numbers
    }

    /// An argument that is the text of an array of values.
    fn list(&mut self, name: &str, ty: &DataType) -> Option<Vec<Datum>> {
        let (text, eval) = (self.get(name)?, self.stmt.present_eval());
        let read = |text: &Datum, ty: &DataType| {
            cast(eval, text.clone(), &DataType::Unknown, ty, CastContext::Assignment)
        };
        let values = || -> Result<Vec<Datum>> {
            if text.expect_str().is_some_and(|text| text.len() > LIST_BYTES_MAX) {
                return Err(SqlError::invalid_parameter(format!("argument \"{name}\" is too long")));
            }
            // The values may be arrays themselves, so they are split as texts.
            let texts = read(text, &DataType::array(DataType::Text))?;
            let texts = texts.expect_array().map_or(&[][..], |array| array.elements());
            if texts.iter().any(Datum::is_null) {
                return Err(SqlError::invalid_parameter(format!(
                    "\"{name}\" array must not contain null values"
                )));
            }
            texts.iter().map(|text| read(text, ty)).collect()
        };
        values().map_err(|error| self.warn(error)).ok()
    }
}
