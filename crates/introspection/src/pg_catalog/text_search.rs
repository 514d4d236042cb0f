//! Configurations, dictionaries and the parser of full-text search.

use meridian_catalog::{SearchDesc, VirtualTable};
use meridian_datum::Datum;
use meridian_datum::plain::text_search::{SearchKind, UNACCENT};
use meridian_datum::plain::{config_oid, dictionary_oid};
use meridian_text::{Config, configs};

use super::maker::{Maker, int, oid, text};
use super::{Context, PG_CATALOG, ROOT_OID, Rows};

/// The only parser.
const PARSER: u32 = 3722;
/// The templates of dictionaries that keep words, and of those that stem them.
const SIMPLE: u32 = 3727;
const SNOWBALL: u32 = 13_098;

/// `pg_ts_config` and `pg_ts_dict` in `pg_class`.
const CONFIG: u32 = 3602;
const DICTIONARY: u32 = 3600;

const TEMPLATE: u32 = 3764;
const UNACCENT_TEMPLATE: u32 = UNACCENT + 1;

/// The members of the extension `unaccent`, by catalog and oid.
pub(super) const OF_UNACCENT: [(u32, u32); 2] = [(DICTIONARY, UNACCENT), (TEMPLATE, UNACCENT_TEMPLATE)];

/// The catalog that lists a kind.
pub(super) fn catalog(kind: SearchKind) -> u32 {
    if kind == SearchKind::Configuration { CONFIG } else { DICTIONARY }
}

fn of_users(ctx: Context<'_>, kind: SearchKind) -> impl Iterator<Item = &SearchDesc> {
    ctx.objects().filter_map(move |object| ctx.scope.snapshot.search_object(kind, object.id().0))
}

fn unaccent_schema(ctx: Context<'_>) -> Option<Datum> {
    ctx.scope.snapshot.unaccent_schema(ctx.scope.session.database()).map(|schema| oid(schema.0))
}

/// The comments on configurations and dictionaries, by catalog and number.
pub(super) fn comments() -> impl Iterator<Item = ((u32, u32), &'static str)> {
    configs().iter().flat_map(|c| {
        [((CONFIG, config_oid(c)), c.comment), ((DICTIONARY, dictionary_oid(c)), c.dictionary_comment)]
    })
}

pub(super) fn pg_ts_config(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid cfgname cfgnamespace cfgowner cfgparser");
    for config in configs() {
        rows.push([oid(config_oid(config)), text(config.name), oid(PG_CATALOG), oid(ROOT_OID), oid(PARSER)]);
    }
    for SearchDesc { head, .. } in of_users(ctx, SearchKind::Configuration) {
        rows.push([
            oid(head.id.0),
            text(&*head.name),
            oid(head.schema.0),
            ctx.role(&head.owner),
            oid(PARSER),
        ]);
    }
    rows.finish()
}

pub(super) fn pg_ts_config_map(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "mapcfg maptokentype mapseqno mapdict");
    let kind = SearchKind::Configuration;
    for config in configs().iter().map(config_oid).chain(of_users(ctx, kind).map(|own| own.head.id.0)) {
        let steps = ctx.scope.snapshot.search_steps(kind, config).unwrap_or_default();
        for (step, place) in steps.chunk_by(|a, b| a.token == b.token).flat_map(|same| same.iter().zip(1..)) {
            rows.push([oid(config), int(step.token), Datum::Int(place), oid(step.oid)]);
        }
    }
    rows.finish()
}

pub(super) fn pg_ts_dict(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid dictname dictnamespace dictowner dicttemplate dictinitoption");
    let options = |config: &Config| {
        if config.number == 0 {
            return Datum::Null;
        }
        let stops =
            if config.has_stop_words() { format!(", stopwords = '{}'", config.name) } else { String::new() };
        text(format!("language = '{}'{stops}", config.name))
    };
    for config in configs() {
        rows.push([
            oid(dictionary_oid(config)),
            text(config.dictionary),
            oid(PG_CATALOG),
            oid(ROOT_OID),
            oid(if config.number == 0 { SIMPLE } else { SNOWBALL }),
            options(config),
        ]);
    }
    if let Some(schema) = unaccent_schema(ctx) {
        rows.push([
            oid(UNACCENT),
            text("unaccent"),
            schema,
            oid(ROOT_OID),
            oid(UNACCENT_TEMPLATE),
            text("rules = 'unaccent'"),
        ]);
    }
    for SearchDesc { head, definition } in of_users(ctx, SearchKind::Dictionary) {
        let template = match definition.template.as_deref() {
            Some("simple") => SIMPLE,
            Some("snowball") => SNOWBALL,
            _ => UNACCENT_TEMPLATE,
        };
        let options: Vec<String> = definition
            .options
            .iter()
            .map(|o| format!("{} = '{}'", o.name, o.value.replace('\'', "''")))
            .collect();
        let options = if options.is_empty() { Datum::Null } else { text(options.join(", ")) };
        rows.push([
            oid(head.id.0),
            text(&*head.name),
            oid(head.schema.0),
            ctx.role(&head.owner),
            oid(template),
            options,
        ]);
    }
    rows.finish()
}

pub(super) fn pg_ts_parser(table: &VirtualTable) -> Rows {
    let mut rows =
        Maker::new(table, "oid prsname prsnamespace prsstart prstoken prsend prsheadline prslextype");
    let [start, token, end, headline, types] = [3717, 3718, 3719, 3720, 3721].map(oid);
    rows.push([oid(PARSER), text("default"), oid(PG_CATALOG), start, token, end, headline, types]);
    rows.finish()
}

pub(super) fn pg_ts_template(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid tmplname tmplnamespace tmplinit tmpllexize");
    for (id, name, init, lexize) in [(SIMPLE, "simple", 3725, 3726), (SNOWBALL, "snowball", 13_148, 13_149)] {
        rows.push([oid(id), text(name), oid(PG_CATALOG), oid(init), oid(lexize)]);
    }
    if let Some(schema) = unaccent_schema(ctx) {
        rows.push([oid(UNACCENT_TEMPLATE), text("unaccent"), schema, oid(0), oid(0)]);
    }
    rows.finish()
}
