//! Case folding, and what is known of Unicode.

use icu_casemap::CaseMapper;
use icu_properties::CodePointMapData;
use icu_properties::props::GeneralCategory;

use super::access::text;
use super::registry::Ty::{Bool, Text};
use super::registry::{FunctionDef, def};
use crate::datum::Datum;

/// The release of Unicode in the data of the ICU crates, which the manifest pins.
const VERSION: &str = "18.0";

fn is_assigned(c: char) -> bool {
    CodePointMapData::<GeneralCategory>::new().get(c) != GeneralCategory::Unassigned
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("casefold", &[Text], Text, |_, a| {
        Ok(Datum::from(text(&a[0]).chars().map(|c| CaseMapper::new().simple_fold(c)).collect::<String>()))
    }),
    def("unicode_assigned", &[Text], Bool, |_, a| Ok(Datum::Bool(text(&a[0]).chars().all(is_assigned)))),
    def("unicode_version", &[], Text, |_, _| Ok(Datum::from(VERSION))),
    def("icu_unicode_version", &[], Text, |_, _| Ok(Datum::from(VERSION))),
];
