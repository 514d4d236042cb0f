//! The built-in rows of a catalog, as `sql-tests/census/generate.py` writes them.
//!
//! Fields are separated by tabs. The first line that is no comment has `column=default` for each column; a default
//! `@column` stands for the row's value in that column. A row begins with the only version that has it, or with an empty
//! field. Its empty and missing fields have the default, and `\N` is NULL.

use std::sync::LazyLock;

use meridian_datum::PostgresVersion;

/// The rows of one catalog in both versions.
#[derive(Debug)]
pub(crate) struct Listing {
    pub(crate) columns: Vec<&'static str>,
    rows: Vec<(Option<PostgresVersion>, Vec<&'static str>)>,
}

/// A row of a listing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Line {
    columns: &'static [&'static str],
    fields: &'static [&'static str],
    only: Option<PostgresVersion>,
}

macro_rules! listings {
    ($($name:ident $file:literal),+ $(,)?) => {$(
        pub(crate) static $name: LazyLock<Listing> = LazyLock::new(|| Listing::read(include_str!($file)));
    )+};
}

listings! {
    AGGREGATES "pg_aggregate.tsv",
    METHODS "pg_am.tsv",
    STRATEGIES "pg_amop.tsv",
    SUPPORT_FUNCTIONS "pg_amproc.tsv",
    COLUMNS "pg_attribute.tsv",
    CASTS "pg_cast.tsv",
    CONVERSIONS "pg_conversion.tsv",
    EARLIER_AGGREGATES "earlier_pg_aggregate.tsv",
    EARLIER_FUNCTIONS "earlier_pg_proc.tsv",
    LANGUAGES "pg_language.tsv",
    CLASSES "pg_opclass.tsv",
    OPERATORS "pg_operator.tsv",
    FAMILIES "pg_opfamily.tsv",
    FUNCTIONS "pg_proc.tsv",
    RANGES "pg_range.tsv",
    TYPES "pg_type.tsv",
}

impl Listing {
    fn read(text: &'static str) -> Listing {
        let mut lines = text.lines().filter(|line| !line.starts_with('#'));
        let head = lines.next().expect("a listing names its columns").split('\t');
        let (columns, defaults): (Vec<&str>, Vec<&str>) =
            head.map(|column| column.split_once('=').expect("a column has a default")).unzip();
        let row = |line: &'static str| {
            let mut given = line.split('\t');
            let only = match given.next() {
                Some("15") => Some(PostgresVersion::V15),
                Some("18") => Some(PostgresVersion::V18),
                _ => None,
            };
            let mut fields: Vec<&'static str> = Vec::with_capacity(defaults.len());
            for default in &defaults {
                let source = default.strip_prefix('@').and_then(|own| columns.iter().position(|c| *c == own));
                let default = source.map_or(*default, |at| fields[at]);
                fields.push(given.next().filter(|field| !field.is_empty()).unwrap_or(default));
            }
            (only, fields)
        };
        let rows = lines.map(row).collect();
        Listing { columns, rows }
    }

    /// The rows of both versions, by their first column. Where a row differs between them, that of 15 comes first.
    pub(crate) fn lines(&'static self) -> impl Iterator<Item = Line> {
        self.rows.iter().map(move |(only, fields)| Line { columns: &self.columns, fields, only: *only })
    }

    /// The first row with this number in its first column.
    pub(crate) fn line(&'static self, oid: u32) -> Option<Line> {
        let at = self.rows.partition_point(|(_, fields)| fields[0].parse().is_ok_and(|own: u32| own < oid));
        let (only, fields) = self.rows.get(at).filter(|(_, fields)| fields[0].parse() == Ok(oid))?;
        Some(Line { columns: &self.columns, fields, only: *only })
    }
}

impl Line {
    pub(crate) fn exists_in(self, version: PostgresVersion) -> bool {
        self.only.is_none_or(|only| only == version)
    }

    /// The text of each column; `None` for NULL.
    pub(crate) fn fields(self) -> impl Iterator<Item = Option<&'static str>> {
        self.fields.iter().map(|field| Some(*field).filter(|field| *field != "\\N"))
    }

    /// The text of a column; `None` for NULL.
    pub(crate) fn get(self, column: &str) -> Option<&'static str> {
        let at = self.columns.iter().position(|own| *own == column).expect("the listing has the column");
        Some(self.fields[at]).filter(|field| *field != "\\N")
    }

    pub(crate) fn text(self, column: &str) -> &'static str {
        self.get(column).unwrap_or_default()
    }

    pub(crate) fn number(self, column: &str) -> u32 {
        self.text(column).parse().expect("the column holds numbers")
    }

    pub(crate) fn flag(self, column: &str) -> bool {
        self.text(column) == "t"
    }

    /// The elements of an array or an `oidvector`. None of them has a blank or a comma.
    pub(crate) fn elements(self, column: &str) -> impl Iterator<Item = &'static str> + use<> {
        let all = self.text(column).split(['{', '}', ',', ' ']);
        all.filter(|element| !element.is_empty()).map(|element| element.trim_matches('"'))
    }

    pub(crate) fn numbers(self, column: &str) -> Vec<u32> {
        self.elements(column).map(|element| element.parse().expect("the column holds numbers")).collect()
    }
}
