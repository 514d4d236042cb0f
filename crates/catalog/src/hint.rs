//! What PostgreSQL is told of how to keep a table, and what means nothing here: definitions and catalogs have it, so that dumps do.

use prost::Message;

use crate::notes::{Part, PartRecord};
use crate::store::CodecError;

/// A kind of hint.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Hint {
    /// `SET STATISTICS`: how much to find out about a column.
    Statistics = 1,
    /// `SET STORAGE`: its letter in `pg_attribute`.
    Storage = 2,
    /// `SET COMPRESSION`: its letter there.
    Compression = 3,
    /// `REPLICA IDENTITY`: its letter in `pg_class`, or of the index that it is.
    Identity = 4,
    /// `CLUSTER ON`: of an index.
    Clustered = 5,
    /// `UNLOGGED`: of a table, whose rows are as safe here as all others.
    Unlogged = 6,
    /// `CONNECTION LIMIT`: of a database.
    Connections = 7,
    /// Of a database: the settings that its sessions begin with, `name=value`, each ended by a zero byte.
    Settings = 8,
}

impl Hint {
    const ALL: [Hint; 8] = [
        Hint::Statistics,
        Hint::Storage,
        Hint::Compression,
        Hint::Identity,
        Hint::Clustered,
        Hint::Unlogged,
        Hint::Connections,
        Hint::Settings,
    ];
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HintRecord {
    #[prost(message, optional, tag = "1")]
    part: Option<PartRecord>,
    #[prost(uint32, tag = "2")]
    hint: u32,
    #[prost(string, tag = "3")]
    value: String,
}

impl HintRecord {
    pub(crate) fn of(((part, hint), value): (&(Part, Hint), &String)) -> Self {
        HintRecord { part: Some(PartRecord::of(*part)), hint: *hint as u32, value: value.clone() }
    }

    pub(crate) fn hint(self) -> Result<((Part, Hint), String), CodecError> {
        let part = self.part.ok_or(CodecError::Missing("what a hint is about"))?.part()?;
        let unknown = CodecError::Unknown { field: "hint", value: u64::from(self.hint) };
        let hint = Hint::ALL.into_iter().find(|hint| *hint as u32 == self.hint).ok_or(unknown)?;
        Ok(((part, hint), self.value))
    }
}

/// The names and values in a [`Hint::Settings`].
pub fn settings_in(hints: &std::collections::BTreeMap<(crate::Part, Hint), String>) -> Vec<(String, String)> {
    let all = hints
        .get(&(crate::Part::Whole, Hint::Settings))
        .into_iter()
        .flat_map(|text| text.split_terminator('\0'));
    all.filter_map(|setting| setting.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}
