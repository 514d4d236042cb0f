//! Unicode's normal forms: the same letters written in one way.

use unicode_normalization::UnicodeNormalization;

use super::access::text;
use super::registry::Ty::{Bool, Text};
use super::registry::{FunctionDef, def};
use crate::datum::Datum;
use crate::error::{Result, SqlError};

fn normalized(value: &str, form: &str) -> Result<String> {
    // A character may become eighteen, so the statement's limits are checked on the way.
    let value = value.chars().inspect(|_| meridian_budget::tick(32));
    Ok(match form.to_ascii_uppercase().as_str() {
        "NFC" => value.nfc().collect(),
        "NFD" => value.nfd().collect(),
        "NFKC" => value.nfkc().collect(),
        "NFKD" => value.nfkd().collect(),
        _ => return Err(SqlError::invalid_parameter(format!("invalid normalization form: {form}"))),
    })
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("normalize", &[Text], Text, |_, a| normalized(text(&a[0]), "NFC").map(Datum::from)),
    def("normalize", &[Text, Text], Text, |_, a| normalized(text(&a[0]), text(&a[1])).map(Datum::from)),
    def("is_normalized", &[Text], Bool, |_, a| {
        Ok(Datum::Bool(normalized(text(&a[0]), "NFC")? == text(&a[0])))
    }),
    def("is_normalized", &[Text, Text], Bool, |_, a| {
        Ok(Datum::Bool(normalized(text(&a[0]), text(&a[1]))? == text(&a[0])))
    }),
];
