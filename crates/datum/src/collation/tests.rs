use super::*;

#[test]
fn the_version_is_that_of_the_crates_that_make_the_keys() {
    let lock = include_str!("../../../../Cargo.lock");
    let own = VERSION.splitn(3, '.').last().unwrap();
    for name in ["icu_collator", "icu_collator_data", "icu_normalizer_data"] {
        let entry = format!("name = \"{name}\"\nversion = \"{own}.");
        assert!(lock.contains(&entry), "{name} has changed, so VERSION must change: stored keys may differ");
    }
}

#[test]
fn spellings_of_one_locale_are_one_collator() {
    let of = |locale| Collator::new(locale, true).unwrap();
    assert_eq!(of("de_DE@collation=phonebook;colNumeric=yes"), of("de-DE-u-kn-co-phonebk"));
    assert_eq!(of(""), of("und"));
    assert_ne!(of("de"), Collator::new("de", false).unwrap());
    assert_ne!(of("de"), Collator::stored("de", "1").unwrap());
}

#[test]
fn equal_keys_keep_their_own_texts() {
    let collator = Collator::new("und-u-ks-level1", false).unwrap();
    let (a, b) = (collator.key(&Datum::text("Côte")), collator.key(&Datum::text("cote")));
    assert_eq!(a, b);
    assert_eq!(text_of(&a, &DataType::Text), Datum::text("Côte"));
}

#[test]
fn the_keys_are_those_that_indexes_hold() {
    let hex = |locale, text| -> String {
        let key = Collator::new(locale, false).unwrap().key_bytes(text, false);
        key.iter().map(|byte| format!("{byte:02x}")).collect()
    };
    let keys = [hex("und", "Côte"), hex("und-u-ks-level2", "Ab"), hex("sv", "å"), hex("und-u-kn", "a10")];
    assert_eq!(keys, ["2f47513301448e0601dc08", "2b2d0106", "5e7f0201050105", "2b100c01060106"]);
    check_sort_keys().unwrap();
    let refused = samples::check_against("0123456789abcdef").unwrap_err();
    assert!(refused.message.contains("other sort keys"), "{refused:?}");
}

#[test]
fn the_crates_that_make_the_keys_are_pinned() {
    let manifest = include_str!("../../../../Cargo.toml");
    let crates: Vec<&str> = manifest.lines().filter(|line| line.starts_with("icu_")).collect();
    assert!(crates.len() >= 7 && crates.iter().all(|line| line.contains("\"=")), "{crates:?}");
}

#[test]
fn only_new_collations_read_other_names_of_a_locale() {
    let tag = |locale| canonical(locale).map_err(|error| error.state);
    assert_eq!(tag("swe-SE@colNumeric=yes"), Ok(Some("sv-SE-u-kn-true".to_owned())));
    assert_eq!(tag("sv"), Ok(None));
    assert_eq!(tag("sv-u-co-search"), Err(SqlState::FEATURE_NOT_SUPPORTED));
    assert_eq!(tag("de__PHONEBOOK"), Err(SqlState::FEATURE_NOT_SUPPORTED));
    // Earlier releases stored keys of the root order under this name.
    let is_swedish = |of: Collator| of.key(&Datum::text("z")) < of.key(&Datum::text("å"));
    assert!(is_swedish(Collator::of_tag("sv", true).unwrap()));
    assert!(!is_swedish(Collator::new("swe", true).unwrap()));
}

#[test]
fn a_search_collator_refuses_the_scripts_that_it_has_no_rules_for() {
    let collator = Collator::of_tag(&canonical("de-u-co-search-ks-level1").unwrap().unwrap(), false).unwrap();
    assert_eq!(collator.key(&Datum::text("Bär")), collator.key(&Datum::text("baer")));
    let refused =
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| collator.key(&Datum::text("한글"))));
    assert_eq!(refused.unwrap_err().downcast::<SqlError>().unwrap().state, SqlState::FEATURE_NOT_SUPPORTED);
}

#[test]
fn a_comparison_that_stops_early_has_the_order_of_the_keys() {
    let words = [
        "", " ", "a", "A", "a ", "ä", "a\u{308}", "ab", "a-b", "a10", "a9", "cote", "coté", "côte", "ch",
        "ß", "ss", "東",
    ];
    let locales = [
        "und",
        "cs",
        "fr-CA",
        "und-u-kn",
        "und-u-ks-level1",
        "und-u-ka-shifted-ks-level4",
        "und-u-ks-identic",
    ];
    for (locale, is_deterministic) in locales.into_iter().flat_map(|locale| [(locale, true), (locale, false)])
    {
        let collator = Collator::new(locale, is_deterministic).unwrap();
        for ty in [DataType::Text, DataType::Char(None)] {
            let values = words.into_iter().map(Datum::from).chain([Datum::Null]);
            let texts = crate::Column::from_datums(&ty, values);
            let keys = collator.keys(&texts);
            for a in 0..texts.len() {
                assert_eq!(text_of(&keys.get(a), &ty).expect_str(), texts.get(a).expect_str());
                for b in 0..texts.len() {
                    let wanted = collator.key(&texts.get(a)).cmp(&collator.key(&texts.get(b)));
                    assert_eq!(
                        collator.compare_row(&texts, a, &keys.get(b)),
                        wanted,
                        "{locale}: {a} and {b}"
                    );
                }
            }
        }
    }
}
