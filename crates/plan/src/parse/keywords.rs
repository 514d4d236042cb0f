//! PostgreSQL's key words: which of them may name what.
//!
//! sqlparser knows the words of many dialects. The lexer marks only these as key words, so that a word which means nothing
//! to PostgreSQL (`match`, `top`, `date`) is a name like any other.

use std::sync::LazyLock;

use meridian_datum::PostgresVersion;

/// Where a key word may stand as a name. A word behind AS in a select list, or behind a dot, is always one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Category {
    /// Anywhere.
    Unreserved,
    /// A column or table, but no function or type.
    ColumnName,
    /// A function or type, but no column or table.
    TypeOrFunction,
    /// Nowhere.
    Reserved,
}

/// A key word.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyWord {
    pub(crate) word: &'static str,
    pub(crate) category: Category,
    /// May be a column's label without AS.
    pub(crate) is_bare_label: bool,
}

const UNRESERVED: &str = "\
    abort absolute access action add admin after aggregate also alter always asensitive assertion assignment at \
    atomic attach attribute backward before begin breadth by cache call called cascade cascaded catalog chain \
    characteristics checkpoint class close cluster columns comment comments commit committed compression \
    configuration conflict connection constraints content continue conversion copy cost csv cube current cursor \
    cycle data database day deallocate declare defaults deferred definer delete delimiter delimiters depends \
    depth detach dictionary disable discard document domain double drop each enable encoding encrypted enum \
    escape event exclude excluding exclusive execute explain expression extension external family filter \
    finalize first following force forward function functions generated global granted groups handler header \
    hold hour identity if immediate immutable implicit import include including increment index indexes inherit \
    inherits inline input insensitive insert instead invoker isolation key label language large last leakproof \
    level listen load local location lock locked logged mapping match matched materialized maxvalue merge method \
    minute minvalue mode month move name names new next nfc nfd nfkc nfkd no normalized nothing notify nowait \
    nulls object of off oids old operator option options ordinality others over overriding owned owner parallel \
    parameter parser partial partition passing password plans policy preceding prepare prepared preserve prior \
    privileges procedural procedure procedures program publication quote range read reassign recheck recursive \
    ref referencing refresh reindex relative release rename repeatable replace replica reset restart restrict \
    return returns revoke role rollback rollup routine routines rows rule savepoint schema schemas scroll search \
    second security sequence sequences serializable server session set sets share show simple skip snapshot sql \
    stable standalone start statement statistics stdin stdout storage stored strict strip subscription support \
    sysid system tables tablespace temp template temporary text ties transaction transform trigger truncate \
    trusted type types uescape unbounded uncommitted unencrypted unknown unlisten unlogged until update vacuum \
    valid validate validator value varying version view views volatile whitespace within without work wrapper \
    write xml year yes zone";

const COLUMN_NAMES: &str = "\
    between bigint bit boolean char character coalesce dec decimal exists extract float greatest grouping inout \
    int integer interval least national nchar none normalize nullif numeric out overlay position precision real \
    row setof smallint substring time timestamp treat trim values varchar xmlattributes xmlconcat xmlelement \
    xmlexists xmlforest xmlnamespaces xmlparse xmlpi xmlroot xmlserialize xmltable";

const TYPES_OR_FUNCTIONS: &str = "\
    authorization binary collation concurrently cross current_schema freeze full ilike inner is isnull join left \
    like natural notnull outer overlaps right similar tablesample verbose";

const RESERVED: &str = "\
    all analyse analyze and any array as asc asymmetric both case cast check collate column constraint create \
    current_catalog current_date current_role current_time current_timestamp current_user default deferrable \
    desc distinct do else end except false fetch for foreign from grant group having in initially intersect into \
    lateral leading limit localtime localtimestamp not null offset on only or order placing primary references \
    returning select session_user some symmetric table then to trailing true union unique user using variadic \
    when where window with";

/// Those that need AS before them as labels.
const NO_BARE_LABELS: &str = "\
    array as char character create day except fetch filter for from grant group having hour intersect into \
    isnull limit minute month notnull offset on order over overlaps precision returning second to union varying \
    where window with within without year";

/// All of them, by word.
static KEY_WORDS: LazyLock<Vec<KeyWord>> = LazyLock::new(|| {
    let lists = [
        (UNRESERVED, Category::Unreserved),
        (COLUMN_NAMES, Category::ColumnName),
        (TYPES_OR_FUNCTIONS, Category::TypeOrFunction),
        (RESERVED, Category::Reserved),
    ];
    let is_bare_label = |word: &str| !NO_BARE_LABELS.split(' ').any(|w| w == word);
    let mut all: Vec<KeyWord> = lists
        .into_iter()
        .flat_map(|(words, category)| words.split(' ').map(move |word| (word, category)))
        .map(|(word, category)| KeyWord { word, category, is_bare_label: is_bare_label(word) })
        .collect();
    all.sort_unstable_by_key(|k| k.word);
    all
});

/// The longest key word, in bytes.
const LONGEST: usize = 17;

/// The key word that an unquoted word is, in any case.
pub(crate) fn key_word(word: &str) -> Option<&'static KeyWord> {
    let mut folded = [0; LONGEST];
    let folded = folded.get_mut(..word.len())?;
    folded.copy_from_slice(word.as_bytes());
    folded.make_ascii_lowercase();
    let at = KEY_WORDS.binary_search_by(|k| k.word.as_bytes().cmp(folded)).ok()?;
    Some(&KEY_WORDS[at])
}

/// The words that PostgreSQL 16 to 18 have added. They are only listed: here they stay names wherever they were.
const ADDED: [(&str, Category); 3] = [
    (
        "absent conditional empty enforced error format indent keep keys nested objects omit path period plan quotes \
         scalar source string target unconditional virtual",
        Category::Unreserved,
    ),
    (
        "json json_array json_arrayagg json_exists json_object json_objectagg json_query json_scalar json_serialize \
         json_table json_value merge_action",
        Category::ColumnName,
    ),
    ("system_user", Category::Reserved),
];

/// All key words of a version, sorted.
pub(crate) fn all(version: PostgresVersion) -> Vec<KeyWord> {
    let mut all = KEY_WORDS.to_vec();
    if version.is_18() {
        all.retain(|k| k.word != "recheck");
        for (words, category) in ADDED {
            all.extend(words.split(' ').map(|word| KeyWord { word, category, is_bare_label: true }));
        }
        all.sort_unstable_by_key(|k| k.word);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::{Category, LONGEST, PostgresVersion, all, key_word};

    #[test]
    fn words_are_found_in_any_case() {
        for (version, count) in [(PostgresVersion::V15, 460), (PostgresVersion::V18, 494)] {
            let words = all(version);
            assert_eq!(words.len(), count);
            assert!(words.is_sorted_by(|a, b| a.word < b.word));
            assert_eq!(words.iter().map(|k| k.word.len()).max(), Some(LONGEST));
        }
        let word = key_word("SeLeCt").unwrap();
        assert_eq!((word.category, word.is_bare_label), (Category::Reserved, true));
        assert!(!key_word("day").unwrap().is_bare_label);
        assert!(key_word("\u{130}f").is_none() && key_word("date").is_none());
    }
}
