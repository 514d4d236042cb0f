//! Texts in other encodings, as bytes: `convert`, `convert_from`, `convert_to`.

use super::access::{bytes, text};
use super::registry::Ty::{Bytea, Text};
use super::registry::{FunctionDef, def};
use crate::datum::Datum;
use crate::encoding::{CodePage, Encoding};
use crate::error::{Result, SqlError};
use crate::format::client_text;

/// The page of a name; `None` for encodings whose bytes are those of the database.
fn page(name: &Datum, end: &str) -> Result<Option<&'static CodePage>> {
    let name = text(name);
    match Encoding::named(name) {
        Some(Encoding::Other) => Err(SqlError::unsupported(format_args!("encoding \"{name}\""))),
        Some(encoding) => Ok(encoding.page()),
        None => Err(SqlError::invalid_parameter(format!("invalid {end} encoding name \"{name}\""))),
    }
}

fn decoded(bytes: &[u8], page: Option<&CodePage>) -> Result<String> {
    client_text(&page.map_or(Ok(bytes.into()), |page| page.decode(bytes))?).map(str::to_owned)
}

fn encoded(text: &str, page: Option<&CodePage>) -> Result<Datum> {
    let bytes = text.as_bytes();
    Ok(Datum::bytea(&*page.map_or(Ok(bytes.into()), |page| page.encode(bytes))?))
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("convert_from", &[Bytea, Text], Text, |_, a| {
        decoded(bytes(&a[0]), page(&a[1], "source")?).map(Datum::from)
    }),
    def("convert_to", &[Text, Text], Bytea, |_, a| encoded(text(&a[0]), page(&a[1], "destination")?)),
    def("convert", &[Bytea, Text, Text], Bytea, |_, a| {
        let (from, to) = (page(&a[1], "source")?, page(&a[2], "destination")?);
        // SQL_ASCII says nothing about bytes, so they stay as they are.
        let is_raw = |name: &Datum| Encoding::named(text(name)) == Some(Encoding::SqlAscii);
        let stays_raw = is_raw(&a[1]) && is_raw(&a[2]) && !bytes(&a[0]).contains(&0);
        if stays_raw || is_raw(&a[2]) && from.is_some() || is_raw(&a[1]) && to.is_some() {
            return Ok(a[0].clone());
        }
        encoded(&decoded(bytes(&a[0]), from)?, to)
    }),
];
