//! The settings that decide how values are written and read, but for the time zone and `DateStyle`.

use meridian_text::Config;

use crate::timezone::Abbreviations;

/// `IntervalStyle`: how intervals are written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum IntervalStyle {
    /// `1 year 2 mons -3 days 04:05:06`
    #[default]
    Postgres,
    /// `@ 1 year 2 mons -3 days 4 hours 5 mins 6 secs`
    PostgresVerbose,
    /// `+1-2 -3 +4:05:06`
    SqlStandard,
    /// `P1Y2M-3DT4H5M6S`
    Iso8601,
}

impl IntervalStyle {
    /// The style of this name, as the setting has it.
    pub fn named(name: &str) -> Option<IntervalStyle> {
        Some(match name {
            "postgres" => Self::Postgres,
            "postgres_verbose" => Self::PostgresVerbose,
            "sql_standard" => Self::SqlStandard,
            "iso_8601" => Self::Iso8601,
            _ => return None,
        })
    }
}

/// From which similarity on the operators of `pg_trgm` take texts to be alike. Kept as bits, which can be compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Thresholds([u64; 3]);

impl Thresholds {
    /// For whole texts, for words, and for words that are not cut.
    pub fn new(shares: [f64; 3]) -> Thresholds {
        Thresholds(shares.map(f64::to_bits))
    }

    /// `pg_trgm.similarity_threshold`
    pub fn texts(self) -> f64 {
        f64::from_bits(self.0[0])
    }

    /// `pg_trgm.word_similarity_threshold`
    pub fn words(self) -> f64 {
        f64::from_bits(self.0[1])
    }

    /// `pg_trgm.strict_word_similarity_threshold`
    pub fn strict_words(self) -> f64 {
        f64::from_bits(self.0[2])
    }
}

impl Default for Thresholds {
    fn default() -> Self {
        Thresholds::new([0.3, 0.6, 0.5])
    }
}

/// The settings, at PostgreSQL's defaults unless a session says otherwise.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Formats {
    /// `IntervalStyle`
    pub interval_style: IntervalStyle,
    /// `bytea_output` is `escape`.
    pub escapes_bytea: bool,
    /// `xmloption` is `document`.
    pub xml_is_document: bool,
    /// `xmlbinary` is `hex`.
    pub xml_is_hex: bool,
    /// `extra_float_digits`; from 1 on floats are written in the fewest digits that read back as the same value.
    pub extra_float_digits: i8,
    /// `array_nulls`: an element `NULL` without quotes is one.
    pub array_nulls: bool,
    /// `quote_all_identifiers`
    pub quotes_all_identifiers: bool,
    /// `timezone_abbreviations`
    pub abbreviations: Abbreviations,
    /// `default_text_search_config`
    pub text_search: &'static Config,
    /// That setting names a user's configuration instead, which only the catalog knows.
    pub has_users_text_search: bool,
    /// The text of a row may lack its last fields. No session has this: see [`crate::format::parse_stored`].
    pub completes_rows: bool,
    /// `pg_trgm.similarity_threshold` and its kin.
    pub similarity: Thresholds,
    /// `ivfflat.probes`: how many lists of vectors a search reads first.
    pub near_lists: Option<usize>,
    /// `hnsw.ef_search`: of how many vectors it computes the distance, at least.
    pub near_rows: usize,
    /// `ivfflat.max_probes` under `ivfflat.iterative_scan`: the most lists that a search reads.
    pub near_lists_max: Option<usize>,
    /// `hnsw.max_scan_tuples` under `hnsw.iterative_scan`: after so many rows, a search gives no more.
    pub near_rows_max: Option<usize>,
    /// `client_encoding`, where it is not the database's.
    pub page: Option<&'static crate::CodePage>,
}

impl Default for Formats {
    fn default() -> Self {
        Formats {
            interval_style: IntervalStyle::default(),
            escapes_bytea: false,
            xml_is_document: false,
            xml_is_hex: false,
            extra_float_digits: 1,
            array_nulls: true,
            quotes_all_identifiers: false,
            abbreviations: Abbreviations::default(),
            similarity: Thresholds::default(),
            near_lists: None,
            near_rows: 40,
            near_lists_max: None,
            near_rows_max: None,
            page: None,
            has_users_text_search: false,
            completes_rows: false,
            text_search: Config::named("english").expect("there is English"),
        }
    }
}
