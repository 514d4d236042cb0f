use meridian_types::SeededRng;

use super::{Class, Method, Search, Tokens};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::format::parse_text;
use crate::func::lookup_operator;
use crate::types::DataType;

fn tokens(class: &Class, value: &Datum) -> Vec<Vec<u8>> {
    let mut tokens = Tokens::default();
    tokens.add(0, class, value);
    tokens.finish()
}

fn read(text: &str, ty: &DataType) -> Datum {
    parse_text(&EvalContext::default(), text, ty).unwrap_or_else(|e| panic!("{text}: {e}"))
}

fn pick<'t>(rng: &mut SeededRng, of: &[&'t str]) -> &'t str {
    of[rng.below(of.len() as u64) as usize]
}

const KEYS: [&str; 3] = ["a", "b", "cc"];

fn scalar(rng: &mut SeededRng) -> String {
    pick(rng, &["1", "1.0", "2", "-3.50", "\"a\"", "\"b\"", "\"\"", "true", "false", "null"]).to_owned()
}

fn document(rng: &mut SeededRng, depth: u32) -> String {
    let inner = |rng: &mut SeededRng| document(rng, depth + 1);
    match rng.below(if depth > 2 { 1 } else { 4 }) {
        0 => scalar(rng),
        1 => {
            let items: Vec<String> = (0..rng.below(3)).map(|_| inner(rng)).collect();
            format!("[{}]", items.join(","))
        }
        _ => {
            let members = (0..rng.below(4)).map(|_| format!("\"{}\":{}", pick(rng, &KEYS), inner(rng)));
            format!("{{{}}}", members.collect::<Vec<_>>().join(","))
        }
    }
}

/// Steps of a path, of which some go on from `@`.
fn steps(rng: &mut SeededRng, depth: u32) -> String {
    let one = |rng: &mut SeededRng| match rng.below(if depth > 1 { 7 } else { 9 }) {
        0..=3 => format!(".{}", pick(rng, &KEYS)),
        4 => pick(rng, &["[*]", "[0]", "[last]", ".*"]).to_owned(),
        5 => pick(rng, &[".**", ".**{1}"]).to_owned(),
        6 => pick(rng, &[".size()", ".type()", ".keyvalue().key", ".keyvalue().value"]).to_owned(),
        _ => format!(" ?({})", condition(rng, "@", depth + 1)),
    };
    (0..rng.below(3)).map(|_| one(rng)).collect()
}

fn condition(rng: &mut SeededRng, from: &str, depth: u32) -> String {
    let part = |rng: &mut SeededRng| condition(rng, from, depth + 1);
    match rng.below(if depth > 2 { 5 } else { 10 }) {
        0..=2 => format!("{from}{} == {}", steps(rng, depth), scalar(rng)),
        3 => {
            let operator = pick(rng, &["==", "!=", "<", ">="]);
            format!("{}{} {operator} {from}{}", from, steps(rng, depth), steps(rng, depth))
        }
        4 => format!("{from}{} starts with \"a\"", steps(rng, depth)),
        5 => format!("exists({from}{})", steps(rng, depth)),
        6 => format!("!({})", part(rng)),
        7 => format!("({}) is unknown", part(rng)),
        8 => format!("({} && {})", part(rng), part(rng)),
        _ => format!("({} || {})", part(rng), part(rng)),
    }
}

fn path(rng: &mut SeededRng) -> String {
    let mode = pick(rng, &["", "", "strict "]);
    if rng.chance(1, 2) {
        format!("{mode}${}", steps(rng, 0))
    } else {
        format!("{mode}{}", condition(rng, "$", 0))
    }
}

fn array(rng: &mut SeededRng) -> String {
    let items: Vec<&str> = (0..rng.below(4)).map(|_| pick(rng, &["1", "2", "3", "NULL"])).collect();
    format!("{{{}}}", items.join(","))
}

/// Every value that an operator is true of has the tokens that the search asks for. Returns how many values there were that a
/// search kept and left out.
fn compare(
    class: &Class,
    seed: u64,
    value: fn(&mut SeededRng) -> Datum,
    query: fn(&mut SeededRng, &str) -> (Datum, DataType),
    ty: &DataType,
) -> (u32, u32) {
    let mut rng = SeededRng::new(seed);
    let (mut kept, mut left_out) = (0, 0);
    for operator in class.operators {
        for _ in 0..600 {
            let (query, query_ty) = query(&mut rng, operator);
            let search = class.search(0, operator, &query).unwrap();
            let function = lookup_operator(operator, Some(ty), &query_ty).unwrap();
            for _ in 0..8 {
                let value = value(&mut rng);
                let holds = function.call(&EvalContext::default(), &[value.clone(), query.clone()]).unwrap();
                let is_met = search.is_met_by(&tokens(class, &value));
                let is_found = is_met || holds.expect_bool() != Some(true);
                assert!(is_found, "{}: {value:?} {operator} {query:?}: {search:?}", class.name);
                *(if is_met { &mut kept } else { &mut left_out }) += 1;
            }
        }
    }
    (kept, left_out)
}

#[test]
fn documents_have_the_tokens_of_what_finds_them() {
    let value = |rng: &mut SeededRng| read(&document(rng, 0), &DataType::Jsonb);
    let query = |rng: &mut SeededRng, operator: &str| {
        let keys = DataType::array(DataType::Text);
        match operator {
            "@>" => (read(&document(rng, 1), &DataType::Jsonb), DataType::Jsonb),
            "?" => (Datum::from(pick(rng, &KEYS).to_owned()), DataType::Text),
            "?|" | "?&" => (read(pick(rng, &["{a}", "{a,b}", "{a,NULL}", "{}"]), &keys), keys),
            _ => (read(&path(rng), &DataType::JsonPath), DataType::JsonPath),
        }
    };
    for (name, seed) in [("jsonb_ops", 1), ("jsonb_path_ops", 2)] {
        let class = Class::named(Method::Gin, name, &DataType::Jsonb).unwrap();
        let (kept, left_out) = compare(class, seed, value, query, &DataType::Jsonb);
        assert!(left_out > kept / 4, "{name} spares {left_out} of {}", kept + left_out);
    }
}

#[test]
fn arrays_have_the_tokens_of_what_finds_them() {
    let ty = DataType::array(DataType::Int4);
    let value = |rng: &mut SeededRng| read(&array(rng), &DataType::array(DataType::Int4));
    let query = |rng: &mut SeededRng, _: &str| {
        let ty = DataType::array(DataType::Int4);
        (read(&array(rng), &ty), ty)
    };
    let (kept, left_out) = compare(Class::default_of(Method::Gin, &ty).unwrap(), 3, value, query, &ty);
    assert!(left_out > kept / 4, "{left_out} of {} are spared", kept + left_out);
}

#[test]
fn pairs_have_the_tokens_of_what_finds_them() {
    fn pairs(rng: &mut SeededRng) -> Datum {
        let pair = |rng: &mut SeededRng| format!("{}=>{}", pick(rng, &KEYS), pick(rng, &["1", "b", "NULL"]));
        let all: Vec<String> = (0..rng.below(4)).map(|_| pair(rng)).collect();
        read(&all.join(","), &DataType::from_name("hstore").unwrap())
    }
    let query = |rng: &mut SeededRng, operator: &str| {
        let keys = DataType::array(DataType::Text);
        match operator {
            "@>" => (pairs(rng), DataType::from_name("hstore").unwrap()),
            "?" => (Datum::from(pick(rng, &KEYS).to_owned()), DataType::Text),
            _ => (read(pick(rng, &["{a}", "{a,b}", "{a,NULL}", "{}"]), &keys), keys),
        }
    };
    let ty = DataType::from_name("hstore").unwrap();
    let (kept, left_out) = compare(Class::default_of(Method::Gin, &ty).unwrap(), 6, pairs, query, &ty);
    assert!(left_out > kept / 4, "{left_out} of {} are spared", kept + left_out);
}

#[test]
fn texts_have_the_trigrams_of_patterns_that_match() {
    fn of(rng: &mut SeededRng, parts: &[&str]) -> Datum {
        let count = rng.below(7);
        Datum::from((0..count).map(|_| pick(rng, parts)).collect::<String>())
    }
    let value = |rng: &mut SeededRng| of(rng, &["ab", "abc", "B", "é", " ", "-", "%", "c"]);
    let query = |rng: &mut SeededRng, _: &str| {
        let pattern = of(rng, &["%", "%", "_", "ab", "abc", "B", "é", " ", "\\%", "c", "abc?", "b+"]);
        (pattern, DataType::Text)
    };
    let class = Class::named(Method::Gin, "gin_trgm_ops", &DataType::Varchar(None)).unwrap();
    let (_, left_out) = compare(class, 5, value, query, &DataType::Text);
    assert!(left_out > 1000, "{left_out} are spared");
}

#[test]
fn trigrams_find_capitals_whose_lower_case_is_another_letter() {
    let class = Class::named(Method::Gin, "gin_trgm_ops", &DataType::Text).unwrap();
    for (text, pattern) in [("KIRMIZI", "kırmızı"), ("ΟΔΟΣ", "οδος")] {
        let search = class.search(0, "~*", &Datum::from(pattern)).unwrap();
        assert!(search.is_met_by(&tokens(class, &Datum::from(text))), "{pattern} misses {text}");
    }
}

/// A query with the operators of full-text search.
fn lexemes(rng: &mut SeededRng, depth: u32) -> String {
    let inner = |rng: &mut SeededRng| lexemes(rng, depth + 1);
    match rng.below(if depth > 2 { 4 } else { 8 }) {
        0..=2 => pick(rng, &["a", "b", "cc", "a:B"]).to_owned(),
        3 => pick(rng, &["a:*", "c:*"]).to_owned(),
        4 => format!("!({})", inner(rng)),
        5 => format!("({} | {})", inner(rng), inner(rng)),
        6 => format!("({} <-> {})", inner(rng), inner(rng)),
        _ => format!("({} & {})", inner(rng), inner(rng)),
    }
}

#[test]
fn texts_have_the_tokens_of_what_finds_them() {
    let named = |name: &str| DataType::from_name(name).unwrap();
    let value = |rng: &mut SeededRng| {
        let words = (0..rng.below(4)).map(|at| format!("{}:{}", pick(rng, &["a", "b", "cc", "ab"]), at + 1));
        read(&words.collect::<Vec<_>>().join(" "), &DataType::from_name("tsvector").unwrap())
    };
    let query = |rng: &mut SeededRng, _: &str| {
        let ty = DataType::from_name("tsquery").unwrap();
        (read(&lexemes(rng, 0), &ty), ty)
    };
    let class = Class::default_of(Method::Gin, &named("tsvector")).unwrap();
    let (kept, left_out) = compare(class, 4, value, query, &named("tsvector"));
    assert!(left_out > kept / 4, "{left_out} of {} are spared", kept + left_out);
    let empty = class.search(0, "@@", &read("", &named("tsquery"))).unwrap();
    assert_eq!(empty, Search::Nothing);
}

#[test]
fn searches_ask_for_what_they_can_tell() {
    let class = Class::default_of(Method::Gin, &DataType::Jsonb).unwrap();
    let search = |operator: &str, query: &str, ty: &DataType| {
        let name = |token: &[u8]| String::from_utf8_lossy(&token[1..]).into_owned();
        match class.search(0, operator, &read(query, ty)).unwrap() {
            Search::Token(token) => name(&token),
            Search::AtLeast(least, parts) => {
                let parts = parts.iter().map(|part| match part {
                    Search::Token(token) => name(token),
                    other => format!("{other:?}"),
                });
                format!("{least} of {}", parts.collect::<Vec<_>>().join(" "))
            }
            other => format!("{other:?}"),
        }
    };
    let keys = DataType::array(DataType::Text);
    assert_eq!(search("@>", r#"{"k": "v", "l": ["w"]}"#, &DataType::Jsonb), "4 of av kk kl kw");
    assert_eq!(search("@>", "{}", &DataType::Jsonb), "All");
    assert_eq!(search("?", "k", &DataType::Text), "kk");
    assert_eq!(search("?|", "{k,l}", &keys), "1 of kk kl");
    assert_eq!(search("?|", "{}", &keys), "Nothing");
    assert_eq!(search("?&", "{k,l}", &keys), "2 of kk kl");
    assert_eq!(search("@?", "$.k.l", &DataType::JsonPath), "2 of kk kl");
    assert_eq!(search("@@", "$.k > 3", &DataType::JsonPath), "kk");
    assert_eq!(search("@@", "!($.k == true)", &DataType::JsonPath), "All");
    assert_eq!(
        search("@@", "$ starts with \"s\"", &DataType::JsonPath),
        "1 of Prefix([48, 97, 115]) Prefix([48, 107, 115])"
    );
}

/// What lies in stores has to be found by later builds.
#[test]
fn tokens_stay_as_they_are() {
    let value = read(r#"{"k": [1, "e", null, true], "l": "v"}"#, &DataType::Jsonb);
    let hex = |name: &str| -> Vec<String> {
        let tokens = tokens(Class::named(Method::Gin, name, &DataType::Jsonb).unwrap(), &value);
        tokens.iter().map(|t| t.iter().map(|b| format!("{b:02x}")).collect()).collect()
    };
    assert_eq!(hex("jsonb_ops"), ["30233721010c01", "306176", "306b65", "306b6b", "306b6c", "306e", "3074"]);
    assert_eq!(
        hex("jsonb_path_ops"),
        [
            "3003626d59d5ca89dd",
            "30083556f37f91c496",
            "3008b6c709e81d4624",
            "3053373fed6184f43a",
            "30eb8b20ed0c92dd43"
        ]
    );
    let long = read(&format!("\"{}\"", "x".repeat(1000)), &DataType::Jsonb);
    let token = &tokens(Class::default_of(Method::Gin, &DataType::Jsonb).unwrap(), &long)[0];
    assert_eq!(token.len(), 1 + super::TOKEN_BYTES_MAX);
}

/// Numbers near each other and near borders of cells, so that shapes touch.
fn coordinate(rng: &mut SeededRng) -> String {
    pick(rng, &["0", "1", "-1", "0.5", "2.25", "3", "16", "15.999999", "-4", "1e30", "NaN", "Infinity"])
        .to_owned()
}

fn shape(rng: &mut SeededRng, name: &str) -> Datum {
    let mut point = || format!("({},{})", coordinate(rng), coordinate(rng));
    let text = match name {
        "point" => point(),
        "box" => format!("{},{}", point(), point()),
        "circle" => format!("<{},{}>", point(), pick(rng, &["0", "1", "2.5"])),
        _ => format!("({},{},{})", point(), point(), point()),
    };
    read(&text, &DataType::from_name(name).unwrap())
}

#[test]
fn shapes_share_cells_with_those_that_they_meet() {
    let named = |name: &str| DataType::from_name(name).unwrap();
    let value: [fn(&mut SeededRng) -> Datum; 4] =
        [|r| shape(r, "point"), |r| shape(r, "box"), |r| shape(r, "circle"), |r| shape(r, "polygon")];
    let query: [fn(&mut SeededRng, &str) -> (Datum, DataType); 4] = [
        |r, operator| {
            let name = if operator == "~=" { "point" } else { pick(r, &["box", "polygon", "circle"]) };
            (shape(r, name), DataType::from_name(name).unwrap())
        },
        |r, _| (shape(r, "box"), DataType::from_name("box").unwrap()),
        |r, _| (shape(r, "circle"), DataType::from_name("circle").unwrap()),
        |r, _| (shape(r, "polygon"), DataType::from_name("polygon").unwrap()),
    ];
    for (n, name) in ["point", "box", "circle", "polygon"].into_iter().enumerate() {
        for method in [Method::Gist, Method::SpGist] {
            let Some(class) = Class::default_of(method, &named(name)) else { continue };
            let (_, left_out) = compare(class, 20 + n as u64, value[n], query[n], &named(name));
            assert!(left_out > 20, "{name}: {left_out} are spared");
        }
    }
}

#[test]
fn ranges_share_cells_with_those_that_they_meet() {
    fn range(rng: &mut SeededRng) -> Datum {
        let text = match rng.below(8) {
            0 => "empty".to_owned(),
            1 => format!("[{},)", rng.below(600)),
            2 => format!("(,{}]", rng.below(600)),
            _ => {
                let low = rng.below(600) as i64 - 40;
                format!("[{low},{}]", low + rng.below(9) as i64)
            }
        };
        read(&text, &DataType::from_name("int4range").unwrap())
    }
    let ty = DataType::from_name("int4range").unwrap();
    let query = |rng: &mut SeededRng, operator: &str| match operator {
        "@>" if rng.chance(1, 2) => (Datum::Int(rng.below(600) as i64), DataType::Int4),
        _ => (range(rng), DataType::from_name("int4range").unwrap()),
    };
    let (kept, left_out) = compare(Class::default_of(Method::Gist, &ty).unwrap(), 30, range, query, &ty);
    assert!(left_out > kept / 2, "{left_out} of {} are spared", kept + left_out);
}

#[test]
fn trigrams_find_both_spellings_of_a_dotted_i_under_icu() {
    let class = Class::named(Method::Gin, "gin_trgm_ops", &DataType::Text).unwrap();
    for (text, pattern) in [("İzmir", "i\u{307}zmir"), ("i\u{307}zmir", "İzmir")] {
        let marked = [crate::regex::Alphabet::Icu.mark(), pattern].concat();
        let search = class.search(0, "~~*", &Datum::from(marked)).unwrap();
        assert!(search.is_met_by(&tokens(class, &Datum::from(text))), "{pattern} misses {text}");
    }
}
