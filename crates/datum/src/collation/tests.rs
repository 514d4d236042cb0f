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
