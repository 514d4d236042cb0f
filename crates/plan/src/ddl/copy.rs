//! COPY: its direction and the format of its data.

use meridian_catalog::TableRef;

use crate::expr::Expr;
use crate::modify::Modify;
use crate::physical::Plan;

/// `COPY`.
#[derive(Clone, Debug)]
pub struct Copy {
    /// What it does.
    pub direction: CopyDirection,
    /// How fields are written.
    pub format: CopyFormat,
}

/// Into or out of the database.
#[derive(Clone, Debug)]
pub enum CopyDirection {
    /// `FROM STDIN`.
    From {
        /// The table.
        table: TableRef,
        /// Which columns come, as ordinals, with their types.
        columns: Vec<usize>,
        /// The write: an INSERT whose input is one text field per column of `columns`, already parsed as the column's
        /// type (`InsertSource::Query` over the received rows; its `input` is an empty `Values` of those types).
        insert: Box<Modify>,
        /// `WHERE`: over the new row; only rows for which it is true are added.
        filter: Option<Expr>,
    },
    /// `TO STDOUT`.
    To {
        /// The rows.
        query: Box<Plan>,
        /// The column names, for HEADER.
        names: Vec<String>,
    },
}

/// Options of `COPY`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CopyFormat {
    /// Text, CSV or binary.
    pub kind: CopyKind,
    /// `DELIMITER`
    pub delimiter: u8,
    /// `NULL`
    pub null: String,
    /// `HEADER`
    pub header: CopyHeader,
    /// `QUOTE`
    pub quote: u8,
    /// `ESCAPE`
    pub escape: u8,
    /// `ENCODING`; without it the client's.
    pub encoding: Option<meridian_datum::Encoding>,
    /// `FORCE_QUOTE`: for each column whether all its values are quoted. Empty where none is, here and below.
    pub force_quote: Vec<bool>,
    /// `FORCE_NOT_NULL`: for each column whether an unquoted text is never NULL.
    pub force_not_null: Vec<bool>,
    /// `FORCE_NULL`: for each column whether a quoted text can be NULL.
    pub force_null: Vec<bool>,
    /// `DEFAULT`: the text of a field that stands for its column's default. The received rows then have one more
    /// boolean for each column, which is true for such a field.
    pub default: Option<String>,
    /// With `DEFAULT`: for each column whether it has a default.
    pub has_default: Vec<bool>,
    /// `ON_ERROR ignore`: rows with a value that its type refuses are skipped.
    pub skipping: Option<CopySkipping>,
    /// The rule of PostgreSQL 18 for `\.`: it is data in CSV, and must be alone on its line in text.
    pub has_strict_end: bool,
}

/// The options that go with `ON_ERROR ignore`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CopySkipping {
    /// `REJECT_LIMIT`: the COPY fails if more rows are skipped.
    pub limit: Option<u64>,
    /// `LOG_VERBOSITY`
    pub verbosity: CopyVerbosity,
}

/// The notices about skipped rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CopyVerbosity {
    /// None.
    Silent,
    /// One with their number.
    #[default]
    Count,
    /// One more for each row.
    Verbose,
}

impl CopyFormat {
    /// The code page of the stream, in a session with these formats.
    pub fn page(&self, formats: &meridian_datum::Formats) -> Option<&'static meridian_datum::CodePage> {
        self.encoding.map_or(formats.page, meridian_datum::Encoding::page)
    }

    /// A format without options.
    pub fn of(kind: CopyKind) -> Self {
        let csv = kind == CopyKind::Csv;
        CopyFormat {
            kind,
            delimiter: if csv { b',' } else { b'\t' },
            null: if csv { "" } else { "\\N" }.to_owned(),
            header: CopyHeader::Absent,
            quote: b'"',
            escape: b'"',
            encoding: None,
            force_quote: Vec::new(),
            force_not_null: Vec::new(),
            force_null: Vec::new(),
            default: None,
            has_default: Vec::new(),
            skipping: None,
            has_strict_end: false,
        }
    }
}

/// Whether the first line of a `COPY` stream holds the columns' names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CopyHeader {
    /// It is a row.
    #[default]
    Absent,
    /// It does.
    Present,
    /// It does, and they must be those of the columns that are copied.
    Match,
}

/// The form of a `COPY` stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CopyKind {
    /// Tab-separated with backslash escapes.
    Text,
    /// Comma-separated values.
    Csv,
    /// PostgreSQL's binary format.
    Binary,
}
