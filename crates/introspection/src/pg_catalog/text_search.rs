//! Configurations, dictionaries and the parser of full-text search. All of them are built in.

use meridian_catalog::VirtualTable;
use meridian_datum::Datum;
use meridian_datum::plain::{config_oid, dictionary_oid};
use meridian_text::{Config, Kind, configs};

use super::maker::{Maker, int, oid, text};
use super::{PG_CATALOG, ROOT_OID, Rows};

/// The only parser.
const PARSER: u32 = 3722;
/// The templates of dictionaries that keep words, and of those that stem them.
const SIMPLE: u32 = 3727;
const SNOWBALL: u32 = 13_098;

/// `pg_ts_config` and `pg_ts_dict` in `pg_class`.
const CONFIG: u32 = 3602;
const DICTIONARY: u32 = 3600;

/// The comments on configurations and dictionaries, by catalog and number.
pub(super) fn comments() -> impl Iterator<Item = ((u32, u32), &'static str)> {
    configs().iter().flat_map(|c| {
        [((CONFIG, config_oid(c)), c.comment), ((DICTIONARY, dictionary_oid(c)), c.dictionary_comment)]
    })
}

pub(super) fn pg_ts_config(table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid cfgname cfgnamespace cfgowner cfgparser");
    for config in configs() {
        rows.push([oid(config_oid(config)), text(config.name), oid(PG_CATALOG), oid(ROOT_OID), oid(PARSER)]);
    }
    rows.finish()
}

pub(super) fn pg_ts_config_map(table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "mapcfg maptokentype mapseqno mapdict");
    for config in configs() {
        for (kind, ..) in Kind::ALL {
            if let Some(dictionary) = config.dictionary_of(kind) {
                let dictionary = oid(dictionary_oid(dictionary));
                rows.push([oid(config_oid(config)), int(kind.number()), int(1), dictionary]);
            }
        }
    }
    rows.finish()
}

pub(super) fn pg_ts_dict(table: &VirtualTable) -> Rows {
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
    rows.finish()
}

pub(super) fn pg_ts_parser(table: &VirtualTable) -> Rows {
    let mut rows =
        Maker::new(table, "oid prsname prsnamespace prsstart prstoken prsend prsheadline prslextype");
    let [start, token, end, headline, types] = [3717, 3718, 3719, 3720, 3721].map(oid);
    rows.push([oid(PARSER), text("default"), oid(PG_CATALOG), start, token, end, headline, types]);
    rows.finish()
}

pub(super) fn pg_ts_template(table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid tmplname tmplnamespace tmplinit tmpllexize");
    for (id, name, init, lexize) in [(SIMPLE, "simple", 3725, 3726), (SNOWBALL, "snowball", 13_148, 13_149)] {
        rows.push([oid(id), text(name), oid(PG_CATALOG), oid(init), oid(lexize)]);
    }
    rows.finish()
}
