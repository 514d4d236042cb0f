//! The properties of columns that only `wal2json` and `test_decoding` send. Tags never change.

use meridian_catalog::{CatalogSnapshot, ColumnDesc, DatabaseId, TableDesc, quote_ident};
use meridian_datum::{DataType, PostgresVersion, Result};
use meridian_introspection::Speller;
use meridian_stream::{ColumnDetails, TableDetails, TypeWords};
use prost::Message;

use super::record::{self, damaged};

#[derive(Clone, PartialEq, Message)]
pub(super) struct Details {
    #[prost(int32, tag = "1")]
    position: i32,
    #[prost(bool, tag = "2")]
    is_required: bool,
    #[prost(bool, tag = "3")]
    is_primary: bool,
    #[prost(string, optional, tag = "5")]
    default_text: Option<String>,
    /// The declared type, and for a domain the one beneath it.
    #[prost(message, repeated, tag = "6")]
    types: Vec<Words>,
}

#[derive(Clone, PartialEq, Message)]
struct Words {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(string, tag = "2")]
    full: String,
    /// Empty, as is `bare`, where it equals `full`. Each transaction logs these texts.
    #[prost(string, tag = "3")]
    name: String,
    #[prost(string, tag = "4")]
    bare: String,
}

impl Words {
    fn of(speller: &Speller<'_>, ty: &DataType) -> Words {
        let full = speller.type_text(ty, true);
        let [name, bare] = [ty.pg_name().into_owned(), speller.type_text(ty, false)]
            .map(|text| if text == full { String::new() } else { text });
        Words { oid: ty.oid(), full, name, bare }
    }

    fn read(&self) -> TypeWords {
        let [name, bare] =
            [&self.name, &self.bare].map(|text| if text.is_empty() { &self.full } else { text }.clone());
        TypeWords { oid: self.oid, name, full: self.full.clone(), bare }
    }
}

/// Adds the details to the logged columns of a table.
pub(super) fn add(
    catalog: &CatalogSnapshot,
    database: DatabaseId,
    table: &TableDesc,
    logged: &mut [record::Column],
) {
    let Some(database) = catalog.database_by_id(database).filter(|database| database.logs_all_tables())
    else {
        return;
    };
    let speller = Speller {
        snapshot: catalog,
        database: &database.name,
        path: "public",
        version: PostgresVersion::V15,
    };
    let key = table.immediate_key();
    let details = |column: &ColumnDesc| {
        let beneath = if let DataType::User(user) = &column.ty { user.base() } else { None };
        Details {
            position: table.attnum(column.id) as i32,
            is_required: !column.accepts_null(),
            is_primary: key.is_some_and(|key| key.columns.iter().any(|part| part.column == column.id)),
            default_text: speller.default_text(column),
            types: std::iter::once(&column.ty).chain(beneath).map(|ty| Words::of(&speller, ty)).collect(),
        }
    };
    for logged in logged {
        logged.details = table.columns.iter().find(|column| column.name == logged.name).map(details);
    }
}

/// The details of the columns that a subscriber is sent, by their indexes.
pub(super) fn read(table: &record::Table, shape: &record::Shape, sent: &[u32]) -> Result<TableDetails> {
    let column = |at: &u32| {
        let column = &table.columns[*at as usize];
        let details = column.details.as_ref()?;
        Some(ColumnDetails {
            quoted_name: quote_ident(&column.name),
            position: details.position,
            is_optional: !details.is_required,
            is_primary: details.is_primary,
            default: details.default_text.clone(),
            ty: details.types.first()?.read(),
            base: details.types.get(1).map(Words::read),
        })
    };
    Ok(TableDetails {
        quoted_name: format!("{}.{}", quote_ident(&shape.schema), quote_ident(&shape.name)),
        columns: sent
            .iter()
            .map(column)
            .collect::<Option<_>>()
            .ok_or_else(|| damaged("a column lacks its details"))?,
    })
}
