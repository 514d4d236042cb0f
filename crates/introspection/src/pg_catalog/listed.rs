//! The rows of built-in objects, made from their listings.

use meridian_catalog::{AccessMethod, VirtualTable};
use meridian_datum::absent::{self, Kind};
use meridian_datum::inverted::Class;
use meridian_datum::{Datum, EvalContext, PostgresVersion, parse_text};

use super::maker::Maker;
use super::{Context, Rows};
use crate::built_in::listing::{self, Line, Listing};
use crate::built_in::procs;

/// The listing of a catalog, and the names under which its rows in each version are kept.
fn listing_of(catalog: &str) -> (&'static Listing, [&'static str; 2]) {
    macro_rules! catalogs {
        ($($name:literal $listing:ident),+) => {
            match catalog {
                $($name => (&*listing::$listing, [concat!($name, " 15"), concat!($name, " 18")]),)+
                other => panic!("{other} has no listing"),
            }
        };
    }
    catalogs!(
        "pg_aggregate" AGGREGATES, "pg_am" METHODS, "pg_amop" STRATEGIES, "pg_amproc" SUPPORT_FUNCTIONS,
        "pg_cast" CASTS, "pg_conversion" CONVERSIONS, "pg_language" LANGUAGES, "pg_opclass" CLASSES,
        "pg_operator" OPERATORS, "pg_opfamily" FAMILIES, "pg_proc" FUNCTIONS, "pg_range" RANGES, "pg_type" TYPES
    )
}

/// `false` for the row of an object that is missing here.
fn is_here(catalog: &str, line: Line, version: PostgresVersion) -> bool {
    match catalog {
        "pg_proc" => procs::by_oid(line.number("oid"), version).is_some_and(procs::Proc::is_listed),
        "pg_conversion" => absent::reason(Kind::Conversion, line.text("conname")).is_none(),
        "pg_opclass" => {
            let method =
                AccessMethod::ALL.into_iter().find(|method| method.oid() == line.number("opcmethod"));
            method.and_then(AccessMethod::inverted).is_none() || Class::by_oid(line.number("oid")).is_some()
        }
        _ => true,
    }
}

/// The built-in rows of a catalog in the session's version.
pub(super) fn rows(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = rows_of(ctx, table, listing_of(table.name));
    let earlier: (&'static Listing, _) = match table.name {
        "pg_proc" => (&*listing::EARLIER_FUNCTIONS, ["earlier pg_proc 15", "earlier pg_proc 18"]),
        "pg_aggregate" => {
            (&*listing::EARLIER_AGGREGATES, ["earlier pg_aggregate 15", "earlier pg_aggregate 18"])
        }
        _ => return rows,
    };
    rows.extend(rows_of(ctx, table, earlier));
    rows
}

fn rows_of(
    ctx: Context<'_>,
    table: &VirtualTable,
    (listing, names): (&'static Listing, [&'static str; 2]),
) -> Rows {
    let version = ctx.scope.session.postgres_version();
    ctx.constant(names[usize::from(version.is_18())], || {
        let mut rows = Maker::new(table, &listing.columns.join(" "));
        let column = |name: &&str| table.columns.iter().find(|c| c.name == *name).map(|c| &c.ty);
        let types: Vec<_> = listing.columns.iter().filter_map(column).collect();
        let eval = EvalContext::default();
        for line in
            listing.lines().filter(|line| line.exists_in(version) && is_here(table.name, *line, version))
        {
            rows.push_all(line.fields().zip(&types).map(|(field, ty)| match field {
                None => Datum::Null,
                Some(text) if ty.is_oid_like() => Datum::Int(text.parse().expect("an oid is a number")),
                Some(text) => parse_text(&eval, text, ty).expect("a listed value is of its column's type"),
            }));
        }
        rows.finish()
    })
}
