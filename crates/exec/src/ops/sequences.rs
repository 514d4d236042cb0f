//! What sequences have given so far: queries of one, and `pg_sequences`.

use meridian_catalog::ObjectId;
use meridian_catalog::{Part, Privileges};
use meridian_datum::{Datum, Result};
use meridian_introspection::sequence_rows;

use crate::context::Statement;
use crate::eval::sequence;

/// The one row of a sequence: `last_value`, `log_cnt` and `is_called`. Nothing is logged ahead.
pub(super) async fn row(stmt: &Statement, id: ObjectId) -> Result<Vec<Datum>> {
    stmt.before_sequence_read(id).await?;
    let counter = stmt.shown_counter(sequence(stmt, id.0)?).await?;
    Ok(vec![Datum::Int(counter.last), Datum::Int(0), Datum::Bool(counter.is_called)])
}

/// The rows of `pg_sequences`.
pub(super) async fn rows(stmt: &Statement) -> Result<Vec<Vec<Datum>>> {
    let database = stmt.catalog.database(stmt.session.database()).map(|d| d.id);
    let (mut rows, who) = (Vec::new(), stmt.authority());
    for (sequence, mut row) in sequence_rows(&stmt.catalog, database) {
        stmt.before_sequence_read(sequence.head.id).await?;
        let counter = stmt.shown_counter(sequence.clone()).await?;
        let may = who.may(&stmt.catalog, sequence.head.id, Part::Whole);
        let is_shown = may.has(Privileges::SELECT) || may.has(Privileges::USAGE);
        row.push(if counter.is_called && is_shown { Datum::Int(counter.last) } else { Datum::Null });
        rows.push(row);
    }
    Ok(rows)
}
