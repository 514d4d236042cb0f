//! The rows of `pg_hba_file_rules` and `pg_ident_file_mappings`.

use std::sync::Arc;

use meridian_datum::{ArrayValue, DataType, Datum};
use meridian_login::{AccessRules, Listed, ListedMapping, ListedRule};
use meridian_session::{NamedRow, RuleListing};

pub(crate) struct Listing(pub(crate) Arc<AccessRules>);

impl RuleListing for Listing {
    fn rules(&self) -> Vec<NamedRow> {
        rows(self.0.listed_rules(), "rule_number", |rule: ListedRule| {
            vec![
                ("type", text(&rule.kind)),
                ("database", array(&rule.databases)),
                ("user_name", array(&rule.users)),
                ("address", rule.address.as_deref().map_or(Datum::Null, text)),
                ("netmask", rule.netmask.as_deref().map_or(Datum::Null, text)),
                ("auth_method", text(&rule.method)),
                ("options", if rule.options.is_empty() { Datum::Null } else { array(&rule.options) }),
            ]
        })
    }

    fn mappings(&self) -> Vec<NamedRow> {
        rows(self.0.listed_mappings(), "map_number", |mapping: ListedMapping| {
            vec![
                ("map_name", text(&mapping.map)),
                ("sys_name", text(&mapping.system_name)),
                ("pg_username", text(&mapping.role)),
            ]
        })
    }
}

/// Only valid entries are numbered, in the column `number`.
fn rows<T>(all: Vec<Listed<T>>, number: &'static str, columns: impl Fn(T) -> NamedRow) -> Vec<NamedRow> {
    let (mut rows, mut valid) = (Vec::new(), 0);
    for Listed { place, entry } in all {
        let mut row = vec![
            ("file_name", text(&place.file.to_string_lossy())),
            ("line_number", Datum::Int(place.line as i64)),
        ];
        match entry {
            Ok(entry) => {
                valid += 1;
                row.push((number, Datum::Int(valid)));
                row.extend(columns(entry));
            }
            Err(error) => row.push(("error", text(&error))),
        }
        rows.push(row);
    }
    rows
}

fn text(value: &str) -> Datum {
    Datum::from(value)
}

fn array(values: &[String]) -> Datum {
    Datum::Array(ArrayValue::new(DataType::Text, values.iter().map(|value| text(value)).collect()).into())
}
