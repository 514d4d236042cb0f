//! Functions that triggers call.

use std::sync::{Arc, OnceLock};

use meridian_catalog::{ColumnDesc, Returns, TableId, TableRef, TriggerEvent, TriggerTime};
use meridian_datum::{ArrayValue, DataType, Datum, Result, SqlError, SqlState, lookup_function};
use meridian_plan::routine::syntax::{Block, Sql};
use meridian_plan::routine::{Variables, given_table, system_row};
use meridian_plan::{PlanContext, VariableType, ctid_function};
use meridian_types::Gate;

use super::assign::Assigned;
use super::steps::{Flow, Run};
use super::variables::{Fields, Held, RowValue, Slot};
use super::{Body, Code, Within, shown, stack};
use crate::context::Statement;
use crate::dml::Trigger;
use crate::events::Written;

/// A call of a trigger's function.
pub(crate) struct TriggerCall<'c> {
    pub(crate) table: &'c TableRef,
    pub(crate) trigger: &'c Trigger,
    pub(crate) event: TriggerEvent,
    pub(crate) old: Option<&'c Vec<Datum>>,
    pub(crate) new: Option<&'c Vec<Datum>>,
    /// All rows of the write, for the names that the trigger gives them.
    pub(crate) written: Option<&'c Written>,
}

/// The variables that all calls of one trigger by one statement share.
#[derive(Debug, Default)]
pub(crate) struct TriggerVariables {
    /// The fields of NEW and OLD.
    row: OnceLock<Fields>,
    /// `TG_NAME` and the others, except for `TG_OP`.
    special: OnceLock<Vec<(&'static str, DataType, Datum)>>,
}

/// Calls the function: the row that it returns, as the table has it, or `None` for NULL.
pub(crate) async fn fire(stmt: &Statement, call: &TriggerCall<'_>) -> Result<Option<Vec<Datum>>> {
    let routine = &call.trigger.routine;
    super::check_depth(stmt.depth)?;
    let mut host = Within::new(stmt, &routine.desc)?.of_trigger();
    let body = Body::of(&routine.desc, stmt)?;
    let Code::Block(block) = &body.code else {
        return Err(SqlError::internal("the function of a trigger is written in PL/pgSQL"));
    };
    let mut run = Run::new(&mut host, Some(&**routine), &body.coercions);
    run.frame.enter(&routine.desc.head.name);
    stack::grown(run.trigger(block, call, &body)).await
}

/// Plans something with the names of a routine, for the session of a statement.
pub(crate) fn plan_context<T>(
    stmt: &Statement,
    variables: &Variables,
    plan: impl FnOnce(&PlanContext<'_>) -> T,
) -> T {
    stmt.context().plan(&stmt.catalog, stmt.session.database(), |ctx| {
        plan(&PlanContext { param_types: &variables.types(), variables, ..ctx })
    })
}

/// The columns that can be named, with their places.
fn visible(table: &TableRef) -> impl Iterator<Item = (usize, &ColumnDesc)> {
    table.columns.iter().enumerate().filter(|(_, c)| !c.hidden)
}

/// The places of the fields of NEW and OLD. The hidden region comes last, if it is one of them.
fn places(table: &TableRef, region: Option<usize>) -> impl Iterator<Item = usize> {
    visible(table).map(|(at, _)| at).chain(region)
}

/// The type to which a trigger's value for a column is coerced. The writer computes generated columns, and checks
/// commit timestamps.
fn declared_type(column: &ColumnDesc) -> DataType {
    if column.generated || column.ty.is_commit_timestamp() {
        column.ty.of_values()
    } else {
        column.ty.clone()
    }
}

fn row_fields(stmt: &Statement, table: &TableRef, region: Option<usize>) -> Fields {
    let columns = || places(table, region).map(|at| &table.columns[at]);
    let fields: Fields = columns().map(|c| (Arc::from(c.name.as_str()), declared_type(c))).collect();
    let collations: Vec<u32> =
        columns().map(|c| stmt.catalog.column_collation(&table.notes, c.id, &c.ty)).collect();
    fields.with_collations(
        collations.iter().map(|oid| (*oid > meridian_catalog::collation::DEFAULT).then_some(*oid)),
    )
}

/// The fields of NEW and OLD, with the row type of their table.
fn row_type(stmt: &Statement, table: &TableRef, region: Option<usize>, body: &Body) -> Fields {
    let fields = row_fields(stmt, table, region);
    // Partitions share the plans of a body that cannot tell their types apart. Until version 6, a partition's row is
    // cast to its parent's by position.
    let is_named = table.partition.is_none() || body.shows_row_type && stmt.catalog.has(Gate::Sql6);
    match is_named.then(|| stmt.catalog.user_type(table.id.0)).flatten() {
        Some(ty) => fields.within_type(ty),
        None => fields,
    }
}

/// `tableoid` and `ctid` of NEW or OLD. The `ctid` is NULL while the row has no key, and for a view.
fn system_columns(stmt: &Statement, table: &TableRef, row: Option<&Vec<Datum>>) -> Result<RowValue> {
    let ordinals =
        if stmt.catalog.table(table.id).is_some() { table.key_ordinals() } else { Default::default() };
    let key: Vec<Datum> =
        row.iter().flat_map(|row| ordinals.iter().map(move |at| row[*at].clone())).collect();
    let ctid = if key.is_empty() || key.iter().any(Datum::is_null) {
        Datum::Null
    } else {
        let types: Vec<DataType> = ordinals.iter().map(|at| table.columns[*at].ty.of_values()).collect();
        lookup_function(ctid_function(&stmt.catalog, table), &types)?.call(&stmt.eval, &key)?
    };
    let tid = DataType::from_name("tid").expect("a built-in type");
    let fields = Fields::from_iter([(Arc::from("tableoid"), DataType::Oid), (Arc::from("ctid"), tid)]);
    Ok(RowValue { fields, values: vec![row.map_or(Datum::Null, |_| Datum::Int(table.id.0.into())), ctid] })
}

fn special_variables(stmt: &Statement, call: &TriggerCall<'_>) -> Vec<(&'static str, DataType, Datum)> {
    let (table, desc) = (call.table, &call.trigger.desc);
    let text = |name: &'static str, value: &str| (name, DataType::Text, Datum::from(value));
    // They are counted from 0.
    let arguments =
        ArrayValue::vector(DataType::Text, desc.arguments.iter().map(|a| Datum::from(a.as_str())).collect());
    let count = Datum::Int(arguments.len() as i64);
    let arguments = if arguments.is_empty() { Datum::Null } else { Datum::Array(Arc::new(arguments)) };
    vec![
        text("tg_name", &desc.name),
        text("tg_when", desc.time.words()),
        text("tg_level", if desc.is_of_rows { "ROW" } else { "STATEMENT" }),
        text("tg_table_name", &table.name),
        text("tg_relname", &table.name),
        text("tg_table_schema", stmt.catalog.schema_name(table)),
        ("tg_relid", DataType::Oid, Datum::Int(i64::from(table.id.0))),
        ("tg_nargs", DataType::Int4, count),
        ("tg_argv", DataType::array(DataType::Text), arguments),
    ]
}

impl<'b> Run<'_, 'b> {
    async fn trigger(
        &mut self,
        block: &'b Block,
        call: &TriggerCall<'_>,
        body: &Body,
    ) -> Result<Option<Vec<Datum>>> {
        let (table, shared) = (call.table, &call.trigger.variables);
        let region = if body.names_region { table.hidden_region() } else { None };
        let fields = shared.row.get_or_init(|| row_type(self.host.statement(), table, region, body));
        self.heed_conflicts(block);
        for (name, row) in [("new", call.new), ("old", call.old)] {
            // Columns of a row that there is none of are NULL.
            let values = match row {
                Some(row) if region.is_none() && fields.len() == table.columns.len() => {
                    row[..fields.len()].to_vec()
                }
                Some(row) => places(table, region).map(|at| row[at].clone()).collect(),
                None => vec![Datum::Null; fields.len()],
            };
            self.frame.declare(Slot {
                held: Held::Row(Some(RowValue { fields: fields.clone(), values })),
                is_absent: row.is_none(),
                ..Slot::new(name, VariableType::Record)
            });
            if body.names_system_column {
                let held = Held::Row(Some(system_columns(self.host.statement(), table, row)?));
                self.frame.declare(Slot { held, ..Slot::new(system_row(name), VariableType::Record) });
            }
        }
        let op = match call.event {
            TriggerEvent::Insert => "INSERT",
            TriggerEvent::Delete => "DELETE",
            TriggerEvent::Update => "UPDATE",
            TriggerEvent::Truncate => "TRUNCATE",
        };
        if let Some(written) = call.written {
            let without_region = region.map(|_| row_fields(self.host.statement(), table, None));
            self.declare_tables(call, written, without_region.as_ref().unwrap_or(fields));
        }
        if body.names_trigger {
            self.frame.declare(Slot::value("tg_op", DataType::Text, Datum::from(op)));
            for (name, ty, value) in
                shared.special.get_or_init(|| special_variables(self.host.statement(), call))
            {
                self.frame.declare(Slot::value(name, ty.clone(), value.clone()));
            }
        }
        self.frame.enter_body();
        let Flow::Return(mut values) = self.block(block).await? else {
            let message = "control reached end of trigger procedure without RETURN";
            return Err(SqlError::new(SqlState::FUNCTION_EXECUTED_NO_RETURN_STATEMENT, message)
                .with_context(|| format!("PL/pgSQL function {}", shown(&call.trigger.routine.desc))));
        };
        self.read_ahead().await?;
        let Some(row) = call.new.or(call.old) else { return Ok(None) };
        // The row of a table without columns has no values either.
        if values.is_empty() && self.returned_fields.is_none() {
            return Ok(None);
        }
        // A row of the table's own type has no region, and leaves it as it is.
        let lacks_region = region.is_some() && values.len() + 1 == fields.len();
        if values.len() != fields.len() && !lacks_region {
            return Err(SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                "returned row structure does not match the structure of the triggering table",
            )
            .with_detail(format!(
                "Number of returned columns ({}) does not match expected column count ({}).",
                values.len(),
                fields.len()
            )));
        }
        // Only the row of a BEFORE or INSTEAD OF trigger is written, and a deleted row is not.
        if call.new.is_some() && call.trigger.desc.time != TriggerTime::After {
            let given = self.returned_fields.take().expect("RETURN has given a row");
            // NEW is a record, so an assignment can give it fields of any type.
            if given != *fields {
                for ((value, (_, from)), (_, to)) in values.iter_mut().zip(given.iter()).zip(fields.iter()) {
                    *value = self.convert(std::mem::take(value), from, to).await?;
                }
            }
        }
        if region.is_none() && values.len() == row.len() {
            return Ok(Some(values));
        }
        let mut row = row.clone();
        for (at, value) in places(table, region).zip(values) {
            if Some(at) == region
                && value != row[at]
                && let Some(name) = value.expect_str()
            {
                self.host.statement().catalog.check_region_of(table, name)?;
            }
            row[at] = value;
        }
        Ok(Some(row))
    }

    /// The variables and parameters of a statement, with anonymous rows for those of the trigger's table. `None` unless
    /// there is one, and the statement deserves a second try: programs of earlier releases run under 15 and may pass NEW
    /// as a row of any type with such fields, and some operators take a partition's row as its parent's only so.
    pub(super) fn with_anonymous_rows(
        &self,
        variables: &Variables,
        types: &[DataType],
    ) -> Option<(Variables, Vec<DataType>)> {
        self.routine.filter(|routine| routine.desc.returns == Returns::Trigger)?;
        let own = self.frame.row_at(self.frame.find("new")?)?.fields.row_type()?;
        let table = self.host.statement().catalog.table(TableId(own.oid()));
        if self.profile.postgres_version.is_18() && table.is_none_or(|table| table.partition.is_none()) {
            return None;
        }
        let mut rows = variables.clone();
        for record in rows.0.iter_mut().filter_map(|row| row.record.as_mut()) {
            record.ty.take_if(|ty| ty.oid() == own.oid());
        }
        let anonymous = |ty: &DataType| match ty.oid() == own.oid() {
            true => DataType::record_of(ty.fields().to_vec()),
            false => ty.clone(),
        };
        let has_changed = rows != *variables || types.iter().any(|ty| ty.oid() == own.oid());
        has_changed.then(|| (rows, types.iter().map(anonymous).collect()))
    }

    /// The tables that the trigger gives names to are rows of variables: the first is all of the table's rows, the others say
    /// what columns it has.
    fn declare_tables(&mut self, call: &TriggerCall<'_>, written: &Written, fields: &Fields) {
        let desc = &call.trigger.desc;
        for (name, rows) in [(&desc.old_table, &written.old), (&desc.new_table, &written.new)] {
            let Some(name) = name else { continue };
            let rows = ArrayValue::new(DataType::Record, rows.lock().clone());
            let mut values = vec![Datum::Array(Arc::new(rows))];
            values.resize(fields.len() + 1, Datum::Null);
            let all: Fields = std::iter::once((Arc::from(""), DataType::array(DataType::Record)))
                .chain(fields.iter().map(|(name, ty)| (name.clone(), ty.of_values())))
                .collect();
            let all = all.with_collations(std::iter::once(None).chain(fields.collations()));
            let name = given_table(name);
            self.frame.declare(Slot::new(name.clone(), VariableType::Record));
            let slot = self.frame.find(&name).expect("just declared");
            self.frame.set_row(slot, RowValue { fields: all, values });
        }
    }

    /// What RETURN gives in the function of a trigger: a row, or nothing for NULL.
    pub(super) async fn row_of_trigger(&mut self, value: Option<&Sql>) -> Result<Vec<Datum>> {
        let Some(sql) = value else {
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, "missing expression of RETURN"));
        };
        self.follow_row_types()?;
        let named = self.frame.named_by(&sql.text);
        if named.is_some_and(|slot| self.frame.slot(slot).is_absent) {
            return Ok(Vec::new());
        }
        let assigned = match named.and_then(|slot| self.frame.row_at(slot)) {
            Some(row) => Assigned::Row(row.clone()),
            None => self.assigned(sql).await?,
        };
        let (fields, values) = match assigned {
            Assigned::Row(row) => (row.fields, row.values),
            Assigned::Value(Datum::Record(values), ty) => (Fields::of_value(&values, &ty), values.to_vec()),
            Assigned::NullRow(_) | Assigned::Value(Datum::Null, _) => return Ok(Vec::new()),
            Assigned::Value(..) => {
                let message = "cannot return non-composite value from function returning composite type";
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
            }
        };
        self.returned_fields = Some(fields);
        Ok(values)
    }
}
