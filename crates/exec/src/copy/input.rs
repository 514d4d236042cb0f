//! COPY ... FROM STDIN.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_datum::{
    Batch, CastContext, CodePage, Column, DataType, IntKind, Result, SqlError, SqlState, cast, parse_binary,
    parse_text,
};
use meridian_plan::ddl::{Copy, CopyDirection, CopyFormat, CopyHeader, CopyKind};
use meridian_plan::modify::{InsertSource, Modify, ModifyAction};
use meridian_plan::session::SessionStatement;
use meridian_plan::{Expr, StatementPlan};

use super::advice::Suspect;
use super::binary::Tuples;
use super::careful::Converter;
use super::origin::{Origins, at_field, at_line, at_record};
use super::record::{Fields, Records};
use crate::context::Statement;
use crate::dml::{self, FailedRow, Inserter, Loader, Lot, Pace, Target, WRITE_ROWS};
use crate::ops;
use crate::table::TableWriter;

/// A COPY that receives rows.
pub struct CopyIn {
    statement: Arc<Statement>,
    /// `None` for a view, whose triggers take the rows.
    writer: Option<Arc<TableWriter>>,
    /// Set if the COPY has `DEFAULT` or skips rows.
    converter: Option<Converter>,
    /// The rows of the binary format; those of the others are records.
    tuples: Option<Tuples>,
    records: Records,
    fields: Fields,
    types: Vec<DataType>,
    batch: Batch,
    /// The bytes that the rows of `batch` had in the stream.
    batch_bytes: usize,
    rows: u64,
    /// The triggers of the statement have been called.
    has_begun: bool,
    pace: Pace,
    needs_header: bool,
    /// The first bytes of a character whose others come with the next piece.
    undecoded: Vec<u8>,
    /// The line that HEADER has skipped, for hints.
    header: Vec<u8>,
    /// The lines of the batch's rows.
    origins: Origins,
    loader: Loader<Origins>,
}

impl std::fmt::Debug for CopyIn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CopyIn").field("rows", &self.rows).finish_non_exhaustive()
    }
}

/// The COPY of a statement.
fn copy_of(statement: &Statement) -> &Copy {
    match &statement.planned.plan {
        StatementPlan::Session(s) => match s.as_ref() {
            SessionStatement::Copy(copy) => copy,
            _ => panic!("only COPY is copied"),
        },
        _ => panic!("only COPY is copied"),
    }
}

pub(super) struct Parts<'a> {
    pub(super) format: &'a CopyFormat,
    pub(super) columns: &'a [usize],
    pub(super) insert: &'a Modify,
    pub(super) row: &'a [Expr],
    filter: Option<&'a Expr>,
}

fn parts(statement: &Statement) -> Parts<'_> {
    let copy = copy_of(statement);
    let CopyDirection::From { columns, insert, filter, .. } = &copy.direction else {
        panic!("COPY FROM is received")
    };
    let ModifyAction::Insert { source: InsertSource::Query { row, .. }, .. } = &insert.action else {
        panic!("COPY FROM inserts the received rows");
    };
    Parts { format: &copy.format, columns, insert, row, filter: filter.as_ref() }
}

#[cold]
pub(super) fn bad_format(message: String) -> SqlError {
    SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, message)
}

impl CopyIn {
    /// A COPY that awaits its first data.
    ///
    /// # Errors
    /// The table is not in the catalog any more.
    pub fn new(statement: Arc<Statement>) -> Result<Self> {
        let p = parts(&statement);
        let table = &p.insert.table;
        let types: Vec<DataType> = p.columns.iter().map(|&c| table.columns[c].ty.base()).collect();
        let writer = (!p.insert.is_instead())
            .then(|| TableWriter::new(&statement.catalog, table))
            .transpose()?
            .map(Arc::new);
        let converter = (p.format.default.is_some() || p.format.skipping.is_some()).then(Converter::default);
        let records = Records::new(p.format);
        let needs_header = p.format.header != CopyHeader::Absent;
        let batch = empty_batch(&types, p.format);
        let tuples = (p.format.kind == CopyKind::Binary).then(|| Tuples::new(types.len()));
        let pace = Pace::of(&statement, p.insert);
        statement.open_sight();
        Ok(CopyIn {
            statement,
            writer,
            converter,
            tuples,
            records,
            fields: Fields::default(),
            types,
            batch,
            batch_bytes: 0,
            rows: 0,
            has_begun: false,
            pace,
            needs_header,
            undecoded: Vec::new(),
            header: Vec::new(),
            origins: Origins::default(),
            loader: Loader::default(),
        })
    }

    /// How many columns a row has.
    pub fn columns(&self) -> usize {
        self.types.len()
    }

    /// Whether the stream is of the binary format.
    pub fn is_binary(&self) -> bool {
        self.tuples.is_some()
    }

    /// Takes a piece of the stream.
    pub fn feed<'a>(&'a mut self, data: &'a [u8]) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            match self.take(data).await {
                Err(e) if self.loader.comes_before(&e) => Box::pin(self.end_load()).await.and(Err(e)),
                taken => taken,
            }
        })
    }

    async fn take(&mut self, data: &[u8]) -> Result<()> {
        self.statement.checkpoint().await?;
        if let Some(tuples) = &mut self.tuples {
            tuples.feed(data);
            return self.take_tuples().await;
        }
        match parts(&self.statement).format.page(&self.statement.eval.formats) {
            // psql sends such a file up to its first zero byte, which would pass for a header and no rows.
            None if self.needs_header && matches!(data, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) => {
                let message = format!("invalid byte sequence for encoding \"UTF8\": 0x{:02x}", data[0]);
                return Err(SqlError::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message)
                    .with_hint("The data is in UTF-16. Save the file as UTF-8."));
            }
            None => self.records.feed(data),
            Some(page) => {
                self.undecoded.extend_from_slice(data);
                let whole = page.whole_characters(&self.undecoded);
                self.records.feed(&page.decode(&self.undecoded[..whole])?);
                self.undecoded.drain(..whole);
            }
        }
        self.take_records(false).await
    }

    /// Ends the stream; how many rows were added.
    pub fn finish(mut self) -> BoxFuture<'static, Result<u64>> {
        Box::pin(async move {
            match self.take_last().await {
                Err(e) if !self.loader.comes_before(&e) => return Err(e),
                taken => self.end_load().await.and(taken)?,
            }
            self.call_statement_triggers(true).await?;
            self.statement.settle().await?;
            if let Some(converter) = &self.converter {
                converter.report(&self.statement, parts(&self.statement).format.skipping);
            }
            Ok(self.rows + self.loader.written())
        })
    }

    async fn take_last(&mut self) -> Result<()> {
        if let Some(page) = parts(&self.statement).format.page(&self.statement.eval.formats) {
            // This fails if the stream ends within a character.
            page.decode(&self.undecoded)?;
        }
        match &self.tuples {
            Some(tuples) => tuples.finish()?,
            None => self.take_records(true).await?,
        }
        // An empty file has an empty header, which matches no columns.
        if self.needs_header && parts(&self.statement).format.header == CopyHeader::Match {
            self.take_header(0..0).map_err(|e| self.explain(e, 1, &[]))?;
        }
        self.flush().await
    }

    fn is_full(&self) -> bool {
        self.pace == Pace::Row
            || WRITE_ROWS.is_reached_by(self.batch.len())
            || ops::BATCH_BYTES.is_reached_by(self.batch_bytes)
    }

    async fn take_tuples(&mut self) -> Result<()> {
        while let Some(tuples) = &mut self.tuples
            && let Some(fields) = tuples.next()?
        {
            let (statement, types) = (&self.statement, &self.types);
            self.batch_bytes += fields.iter().flatten().map(ExactSizeIterator::len).sum::<usize>();
            if fields.is_empty() {
                self.batch.push_empty_row();
            } else {
                self.batch.push_with(|columns: &mut [Column]| {
                    for ((column, ty), field) in columns.iter_mut().zip(types).zip(&fields) {
                        let Some(range) = field else {
                            column.push_null();
                            continue;
                        };
                        let value = match self.statement.eval.formats.page {
                            None => parse_binary(tuples.bytes(range), ty)?,
                            Some(page) => parse_binary(
                                &page.recode_binary(CodePage::decode, tuples.bytes(range), ty)?,
                                ty,
                            )?,
                        };
                        let from = ty.without_modifier();
                        column.push(cast(&statement.eval, value, &from, ty, CastContext::Assignment)?);
                    }
                    Ok::<(), SqlError>(())
                })?;
            }
            if self.is_full() {
                self.flush().await?;
            }
        }
        Ok(())
    }

    async fn take_records(&mut self, at_end: bool) -> Result<()> {
        loop {
            let range = match self.records.next(at_end) {
                Ok(Some(range)) => range,
                Ok(None) => return Ok(()),
                Err(e) => {
                    let table = &parts(&self.statement).insert.table.name;
                    return Err(e.with_context(|| at_line(table, self.records.line())));
                }
            };
            self.batch_bytes += range.len();
            let is_header = std::mem::replace(&mut self.needs_header, false);
            let taken = match (is_header, self.converter.is_some() && !self.types.is_empty()) {
                (true, _) => self.take_header(range.clone()),
                (false, true) => Box::pin(self.convert_record(range.clone())).await,
                (false, false) => self.take_record(range.clone()),
            };
            if let Err(e) = taken {
                return Err(self.explain(e, self.records.line(), self.records.bytes(range)));
            }
            if self.is_full() {
                Box::pin(self.flush()).await?;
            }
        }
    }

    /// An error about a record, with its line and what may be wrong with the file.
    #[cold]
    fn explain(&self, e: SqlError, line: u64, record: &[u8]) -> SqlError {
        let p = parts(&self.statement);
        let table = &p.insert.table;
        let suspect =
            Suspect { table, columns: p.columns, format: p.format, header: &self.header, line, record };
        suspect.advise(e).with_context(|| at_record(&table.name, line, record))
    }

    /// The line of column names, which `HEADER match` compares.
    fn take_header(&mut self, range: std::ops::Range<usize>) -> Result<()> {
        let p = parts(&self.statement);
        if p.format.header != CopyHeader::Match {
            self.header = self.records.bytes(range).to_vec();
            return Ok(());
        }
        self.fields.split(self.records.bytes(range), p.format)?;
        let (found, wanted) = (self.fields.len(), p.columns.len());
        if found != wanted {
            let message = format!("wrong number of fields in header line: got {found}, expected {wanted}");
            return Err(bad_format(message));
        }
        for (at, column) in p.columns.iter().enumerate() {
            let (name, number) = (&p.insert.table.columns[*column].name, at + 1);
            let message = match self.fields.get(at)? {
                Some(field) if field == name => continue,
                Some(field) => format!(
                    "column name mismatch in header line field {number}: got \"{field}\", expected \"{name}\""
                ),
                None => format!(
                    "column name mismatch in header line field {number}: got null value (\"{}\"), expected \"{name}\"",
                    p.format.null
                ),
            };
            return Err(bad_format(message));
        }
        Ok(())
    }

    /// Like [`Self::take_record`], through the converter.
    async fn convert_record(&mut self, range: std::ops::Range<usize>) -> Result<()> {
        let (p, line, record) = (parts(&self.statement), self.records.line(), self.records.bytes(range));
        self.fields.split(record, p.format)?;
        if self.fields.len() > self.types.len() {
            return Err(bad_format("extra data after last expected column".to_owned()));
        }
        let converter = self.converter.as_mut().expect("the caller has looked");
        if let Some(row) = converter.row(&self.statement, &p, &self.fields, line).await? {
            self.origins.push(line, record);
            self.batch.push_row(&row);
        }
        Ok(())
    }

    fn take_record(&mut self, range: std::ops::Range<usize>) -> Result<()> {
        let p = parts(&self.statement);
        let record = self.records.bytes(range);
        self.fields.split(record, p.format)?;
        let wanted = self.types.len();
        if self.fields.len() > wanted && !(wanted == 0 && record.is_empty()) {
            return Err(bad_format("extra data after last expected column".to_owned()));
        }
        self.origins.push(self.records.line(), record);
        if wanted == 0 {
            self.batch.push_empty_row();
            return Ok(());
        }
        let (fields, types, statement) = (&self.fields, &self.types, &self.statement);
        let line = self.records.line();
        let (table, all) = (&p.insert.table, fields.all());
        self.batch.push_with(|columns: &mut [Column]| {
            for (at, (column, ty)) in columns.iter_mut().zip(types).enumerate() {
                let name = &table.columns[p.columns[at]].name;
                if at >= fields.len() {
                    return Err(bad_format(format!("missing data for column \"{name}\"")));
                }
                let field = fields.get_forced(at, all, p.format)?;
                push_field(statement, column, ty, field)
                    .map_err(|e| e.with_context(|| at_field(&table.name, line, name, field)))?;
            }
            Ok(())
        })
    }

    /// Calls the triggers of the statement, before its first row or when it has written all.
    async fn call_statement_triggers(&mut self, has_written: bool) -> Result<()> {
        let p = parts(&self.statement);
        let (ctx, has_begun) = (self.statement.ctx(), std::mem::replace(&mut self.has_begun, true));
        if p.insert.table.notes.triggers.is_empty() {
            return Ok(());
        }
        let target =
            self.writer.clone().map(|writer| Target::with_writer(ctx, p.insert, writer)).transpose()?;
        for (is_after, is_due) in [(false, !has_begun), (true, has_written)] {
            match &target {
                _ if !is_due => {}
                Some(target) => target.call_statement_triggers(is_after).await?,
                None => Box::pin(dml::call_view_triggers(ctx, p.insert, is_after)).await?,
            }
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        if self.batch.is_empty() {
            return Ok(());
        }
        if !self.has_begun {
            self.call_statement_triggers(false).await?;
        }
        self.batch_bytes = 0;
        let (statement, mut origins) = (self.statement.clone(), std::mem::take(&mut self.origins));
        let (p, ctx) = (parts(&statement), statement.ctx());
        let batch = std::mem::replace(&mut self.batch, empty_batch(&self.types, p.format));
        let target =
            self.writer.clone().map(|writer| Target::with_writer(ctx, p.insert, writer)).transpose()?;
        let mut rows = ops::project(ctx, p.row, &batch).await?;
        if let Some(filter) = p.filter {
            let resolved = ctx.resolve([filter], &rows).await?;
            let wanted = ctx.scope_with(&resolved).filter(filter, &rows)?;
            (rows, origins) = (rows.gather(&wanted), origins.gather(&wanted));
        }
        let Some(target) = target else {
            self.rows += Box::pin(dml::insert_into_view(ctx, p.insert, &rows)).await?;
            return Ok(());
        };
        let lot = self.loader.push(&target, rows, origins).await?;
        self.insert(&target, lot).await
    }

    /// Has all rows written that the loader holds.
    async fn end_load(&mut self) -> Result<()> {
        let (statement, Some(writer)) = (self.statement.clone(), self.writer.clone()) else { return Ok(()) };
        let target = Target::with_writer(statement.ctx(), parts(&statement).insert, writer)?;
        let lot = self.loader.finish(&target).await?;
        self.insert(&target, lot).await
    }

    async fn insert(&mut self, target: &Target<'_>, lot: Lot<Origins>) -> Result<()> {
        let mut returned = Vec::new();
        for (rows, origins) in lot {
            let mut inserter = Inserter::new(target, None);
            for row in 0..rows.len() {
                if let Err(e) = inserter.push(rows.row(row), &mut returned).await {
                    return Err(self.blame(e, inserter.failed(), &origins));
                }
            }
            match inserter.finish(&mut returned).await {
                Ok(added) => self.rows += added,
                Err(e) => return Err(self.blame(e, inserter.failed(), &origins)),
            }
        }
        Ok(())
    }

    /// The error of a row that can't be added, with the row's line.
    #[cold]
    fn blame(&self, e: SqlError, failed: Option<FailedRow>, origins: &Origins) -> SqlError {
        let Some((line, record)) = failed.and_then(|failed| origins.get(failed.row)) else { return e };
        if failed.is_some_and(|f| f.is_constraint) {
            return self.explain(e, line, record);
        }
        e.with_context(|| at_line(&parts(&self.statement).insert.table.name, line))
    }
}

/// A batch for received rows with fields of these types.
fn empty_batch(types: &[DataType], format: &CopyFormat) -> Batch {
    let flags = vec![DataType::Bool; format.has_default.len()];
    Batch::with_capacity(types.iter().chain(&flags), WRITE_ROWS.get())
}

/// Parses a field onto a column, without a datum between where the type allows it.
fn push_field(statement: &Statement, column: &mut Column, ty: &DataType, field: Option<&str>) -> Result<()> {
    let Some(text) = field else {
        column.push_null();
        return Ok(());
    };
    match (column, ty) {
        (Column::Int(IntKind::Int, v), DataType::Int4 | DataType::Int8 | DataType::Int2) => {
            let limit = match ty {
                DataType::Int2 => i64::from(i16::MAX),
                DataType::Int4 => i64::from(i32::MAX),
                _ => i64::MAX,
            };
            match text.parse::<i64>() {
                Ok(n) if n <= limit && n >= -limit - 1 => v.push(Some(n)),
                // Blanks around, or an error with its proper words.
                _ => v.push(parse_text(&statement.eval, text, ty)?.expect_int()),
            }
        }
        (Column::Text(v), DataType::Text | DataType::Varchar(None)) => v.push(Some(text)),
        (Column::Text(v), DataType::Varchar(Some(most))) if text.len() <= *most as usize => {
            v.push(Some(text))
        }
        (Column::Char(v), DataType::Char(Some(length)))
            if text.len() <= *length as usize && text.is_ascii() =>
        {
            v.push_padded(text, *length as usize - text.len());
        }
        (
            column,
            DataType::Date | DataType::Timestamp | DataType::TimestampTz | DataType::Bool | DataType::Float8,
        ) => {
            column.push(parse_text(&statement.eval, text, ty)?);
        }
        (column, _) => {
            let value = parse_text(&statement.eval, text, ty)?;
            column.push(cast(&statement.eval, value, &ty.without_modifier(), ty, CastContext::Assignment)?);
        }
    }
    Ok(())
}
