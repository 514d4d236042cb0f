//! Abbreviations of time zones: what `12:00 PST` and `AT TIME ZONE 'PST'` mean. The lists are those that PostgreSQL's
//! setting `timezone_abbreviations` can name.

use crate::timezone::{TimeZone, database};

/// A list of abbreviations.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Abbreviations {
    /// PostgreSQL's own.
    #[default]
    Default,
    /// The same but for the names that Australians read otherwise.
    Australia,
    /// The same but for India's standard time.
    India,
}

/// The abbreviations with a fixed offset that mean summer time.
const SUMMER: &str = "\
    ACDT ACSST ADT AEDT AESST AKDT ALMST AWSST AZOST BDST BRST BST CADT CDT CEST CETDST CHADT CLST CLT EASST \
    EAST EDT EEST EETDST EGST FJST FNST IDT KDT KGST LHDT MDT MEST MESZ METDST MSD MUST NDT NZDT PDT PKST PMDT \
    PYST SADT ULAST UYST UZST WADT WDT WETDST WGST YEKST";

impl Abbreviations {
    /// Each abbreviation with its offset in seconds at a moment, and whether it means summer time.
    pub fn all(self, now: i64) -> impl Iterator<Item = (&'static str, i32, bool)> {
        let fixed = OFFSETS.iter().chain(AUSTRALIA).map(|(name, _)| *name);
        let names: std::collections::BTreeSet<_> = fixed.chain(ZONES.iter().map(|(name, _)| *name)).collect();
        names.into_iter().filter_map(move |name| {
            Some((name, self.find(name)?.offset_at(now), SUMMER.split(' ').any(|summer| summer == name)))
        })
    }

    /// The list of this name.
    pub fn named(name: &str) -> Option<Abbreviations> {
        [Self::Default, Self::Australia, Self::India].into_iter().find(|l| l.name() == name)
    }

    /// The list's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Default => "Default",
            Self::Australia => "Australia",
            Self::India => "India",
        }
    }

    /// What an abbreviation stands for, in any case.
    pub fn find(self, word: &str) -> Option<TimeZone> {
        let word = word.to_ascii_uppercase();
        let offset = |list: &[(&str, i32)]| {
            let found = list.binary_search_by_key(&word.as_str(), |(name, _)| name).ok()?;
            Some(TimeZone::Fixed(list[found].1))
        };
        let own = match self {
            Self::Default => None,
            Self::Australia => offset(AUSTRALIA),
            Self::India => offset(INDIA),
        };
        own.or_else(|| offset(OFFSETS)).or_else(|| {
            let found = ZONES.binary_search_by_key(&word.as_str(), |(name, _)| name).ok()?;
            Some(TimeZone::Abbreviated(database::load(ZONES[found].1)?, word.into()))
        })
    }
}

const AUSTRALIA: &[(&str, i32)] =
    &[("CST", 34_200), ("EAST", 36_000), ("EST", 36_000), ("SAST", 34_200), ("SAT", 34_200), ("WST", 28_800)];

const INDIA: &[(&str, i32)] = &[("IST", 19_800)];

/// Those that always meant the same, in seconds east of Greenwich.
#[rustfmt::skip]
const OFFSETS: &[(&str, i32)] = &[
    ("ACDT", 37_800), ("ACSST", 37_800), ("ACST", 34_200), ("ACT", -18_000), ("ACWST", 31_500),
    ("ADT", -10_800), ("AEDT", 39_600), ("AESST", 39_600), ("AEST", 36_000), ("AFT", 16_200),
    ("AKDT", -28_800), ("AKST", -32_400), ("ALMST", 25_200), ("ALMT", 21_600), ("AMT", -14_400),
    ("AST", -14_400), ("AWSST", 32_400), ("AWST", 28_800), ("AZOST", 0), ("AZOT", -3600), ("BDST", 7200),
    ("BDT", 21_600), ("BNT", 28_800), ("BORT", 28_800), ("BOT", -14_400), ("BRA", -10_800), ("BRST", -7200),
    ("BRT", -10_800), ("BST", 3600), ("BTT", 21_600), ("CADT", 37_800), ("CAST", 34_200), ("CCT", 28_800),
    ("CDT", -18_000), ("CEST", 7200), ("CET", 3600), ("CETDST", 7200), ("CHADT", 49_500), ("CHAST", 45_900),
    ("CHUT", 36_000), ("CLST", -10_800), ("COT", -18_000), ("CST", -21_600), ("CXT", 25_200),
    ("DDUT", 36_000), ("EAT", 10_800), ("EDT", -14_400), ("EEST", 10_800), ("EET", 7200), ("EETDST", 10_800),
    ("EGST", 0), ("EGT", -3600), ("EST", -18_000), ("FET", 10_800), ("FJST", 46_800), ("FJT", 43_200),
    ("FNST", -3600), ("FNT", -7200), ("GALT", -21_600), ("GAMT", -32_400), ("GFT", -10_800), ("GILT", 43_200),
    ("GMT", 0), ("HKT", 28_800), ("HST", -36_000), ("ICT", 25_200), ("IDT", 10_800), ("IRT", 12_600),
    ("IST", 7200), ("JAYT", 32_400), ("JST", 32_400), ("KDT", 36_000), ("KGST", 21_600), ("KST", 32_400),
    ("LHST", 37_800), ("LIGT", 36_000), ("MART", -34_200), ("MDT", -21_600), ("MEST", 7200), ("MESZ", 7200),
    ("MET", 3600), ("METDST", 7200), ("MEZ", 3600), ("MHT", 43_200), ("MMT", 23_400), ("MPT", 36_000),
    ("MSD", 14_400), ("MST", -25_200), ("MUST", 18_000), ("MUT", 14_400), ("MVT", 18_000), ("MYT", 28_800),
    ("NDT", -9000), ("NFT", -12_600), ("NPT", 20_700), ("NST", -12_600), ("NZDT", 46_800), ("NZST", 43_200),
    ("NZT", 43_200), ("PDT", -25_200), ("PET", -18_000), ("PGT", 36_000), ("PHT", 28_800), ("PKST", 21_600),
    ("PKT", 18_000), ("PMDT", -7200), ("PMST", -10_800), ("PONT", 39_600), ("PST", -28_800), ("PWT", 32_400),
    ("PYST", -10_800), ("RET", 14_400), ("SADT", 37_800), ("SAST", 7200), ("SCT", 14_400), ("TAHT", -36_000),
    ("TFT", 18_000), ("TJT", 18_000), ("TOT", 46_800), ("TRUT", 36_000), ("TVT", 43_200), ("UCT", 0),
    ("ULAST", 32_400), ("UT", 0), ("UTC", 0), ("UYST", -7200), ("UYT", -10_800), ("UZST", 21_600),
    ("UZT", 18_000), ("VUT", 39_600), ("WADT", 28_800), ("WAKT", 43_200), ("WAST", 25_200), ("WAT", 3600),
    ("WDT", 32_400), ("WET", 0), ("WETDST", 3600), ("WFT", 43_200), ("WGST", -7200), ("WGT", -10_800),
    ("XJT", 21_600), ("YAPT", 36_000), ("YEKST", 21_600), ("Z", 0), ("ZULU", 0),
];

/// Those whose offset changed over the years, with the zone that knows when.
#[rustfmt::skip]
const ZONES: &[(&str, &str)] = &[
    ("AMST", "Asia/Yerevan"), ("ANAST", "Asia/Anadyr"), ("ANAT", "Asia/Anadyr"),
    ("ARST", "America/Argentina/Buenos_Aires"), ("ART", "America/Argentina/Buenos_Aires"),
    ("AZST", "Asia/Baku"), ("AZT", "Asia/Baku"), ("CKT", "Pacific/Rarotonga"), ("CLT", "America/Santiago"),
    ("DAVT", "Antarctica/Davis"), ("EASST", "Pacific/Easter"), ("EAST", "Pacific/Easter"),
    ("FKST", "Atlantic/Stanley"), ("FKT", "Atlantic/Stanley"), ("GEST", "Asia/Tbilisi"),
    ("GET", "Asia/Tbilisi"), ("GYT", "America/Guyana"), ("IOT", "Indian/Chagos"), ("IRKST", "Asia/Irkutsk"),
    ("IRKT", "Asia/Irkutsk"), ("KGT", "Asia/Bishkek"), ("KOST", "Pacific/Kosrae"),
    ("KRAST", "Asia/Krasnoyarsk"), ("KRAT", "Asia/Krasnoyarsk"), ("LHDT", "Australia/Lord_Howe"),
    ("LINT", "Pacific/Kiritimati"), ("LKT", "Asia/Colombo"), ("MAGST", "Asia/Magadan"),
    ("MAGT", "Asia/Magadan"), ("MAWT", "Antarctica/Mawson"), ("MSK", "Europe/Moscow"),
    ("NOVST", "Asia/Novosibirsk"), ("NOVT", "Asia/Novosibirsk"), ("NUT", "Pacific/Niue"),
    ("OMSST", "Asia/Omsk"), ("OMST", "Asia/Omsk"), ("PETST", "Asia/Kamchatka"), ("PETT", "Asia/Kamchatka"),
    ("PYT", "America/Asuncion"), ("SGT", "Asia/Singapore"), ("TKT", "Pacific/Fakaofo"),
    ("TMT", "Asia/Ashgabat"), ("ULAT", "Asia/Ulaanbaatar"), ("VET", "America/Caracas"),
    ("VLAST", "Asia/Vladivostok"), ("VLAT", "Asia/Vladivostok"), ("VOLT", "Europe/Volgograd"),
    ("YAKST", "Asia/Yakutsk"), ("YAKT", "Asia/Yakutsk"), ("YEKT", "Asia/Yekaterinburg"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_sorted_and_their_zones_exist() {
        for list in [OFFSETS, AUSTRALIA, INDIA] {
            assert!(list.is_sorted_by(|a, b| a.0 < b.0));
        }
        assert!(ZONES.is_sorted_by(|a, b| a.0 < b.0));
        for (word, zone) in ZONES {
            assert!(Abbreviations::Default.find(word).is_some(), "{word} needs {zone}");
        }
    }
}
