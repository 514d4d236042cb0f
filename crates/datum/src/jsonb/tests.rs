use super::Jsonb;
use super::path::{Path, Run};

fn doc(text: &str) -> Jsonb {
    Jsonb::parse(text).unwrap_or_else(|e| panic!("{text}: {e}"))
}

#[test]
fn documents_are_written_in_one_form() {
    for (text, expected) in [
        ("1.10", "1.10"),
        ("1e3", "1000"),
        (" [ 1 ,2,{} ] ", "[1, 2, {}]"),
        ("{\"bb\":1,\"a\":2,\"a\":[null,true]}", "{\"a\": [null, true], \"bb\": 1}"),
        ("\"\\u00e9\\ud83d\\ude00\\n\"", "\"é😀\\n\""),
        ("{\"\":{\"\":[]}}", "{\"\": {\"\": []}}"),
    ] {
        assert_eq!(doc(text).to_string(), expected, "{text}");
        assert_eq!(Jsonb::from_stored(doc(text).bytes()), Some(doc(text)), "{text}");
    }
}

#[test]
fn what_is_no_document_is_refused() {
    for text in ["\"\\u0000\"", "\"\\ud800\"", "\"\\udc00\\ud800\"", "\"\\ud800x\"", "nul", "[1,", ""] {
        assert!(Jsonb::parse(text).is_err(), "{text}");
    }
    let deep = |n: usize| "[".repeat(n) + &"]".repeat(n);
    assert!(Jsonb::parse(&deep(super::JSONB_DEPTH_MAX)).is_ok());
    assert!(Jsonb::parse(&deep(super::JSONB_DEPTH_MAX + 1)).is_err());
}

/// Whatever bytes are read, reading them ends with a document or with nothing, and a document can be used.
#[test]
fn damaged_bytes_are_told() {
    let whole = doc("{\"a\":[1,\"b\",null],\"cc\":{\"d\":1.5}}");
    for at in 0..whole.bytes().len() {
        for bit in 0..8 {
            let mut bytes = whole.bytes().to_vec();
            bytes[at] ^= 1 << bit;
            if let Some(document) = Jsonb::from_stored(&bytes) {
                let _text = document.to_string();
            }
        }
        assert_eq!(Jsonb::from_stored(&whole.bytes()[..at]), None);
    }
}

/// The order is PostgreSQL 15's.
#[test]
fn documents_have_an_order() {
    let sorted = [
        "[]",
        "null",
        "\"a\"",
        "\"b\"",
        "1",
        "1.5",
        "false",
        "true",
        "[null]",
        "[1]",
        "[1, 2]",
        "{}",
        "{\"a\":1}",
    ];
    for (i, a) in sorted.iter().enumerate() {
        for (j, b) in sorted.iter().enumerate() {
            assert_eq!(doc(a).cmp(&doc(b)), i.cmp(&j), "{a} {b}");
        }
    }
    assert_eq!(doc("1.0"), doc("1.00"));
}

#[test]
fn paths_reach_parts() {
    for (document, path, expected) in [
        ("{\"a\":{\"b\":[1,2,3]}}", "$.a.b[*] ? (@ > 1)", "[2, 3]"),
        ("[1,2,3]", "$[last]", "[3]"),
        ("[1,2,3]", "$[0 to 1]", "[1, 2]"),
        ("{\"a\":[{\"b\":1},{\"b\":2}]}", "$.a.b", "[1, 2]"),
        ("{\"a\":1}", "$.b", "[]"),
        ("{\"a\":1,\"b\":{\"c\":2}}", "$.**{2}", "[2]"),
        ("{\"a\":1}", "$.a + 1", "[2]"),
        ("[\"abc\",\"xyz\"]", "$[*] ? (@ like_regex \"^A\" flag \"i\")", "[\"abc\"]"),
        ("[\"abc\",\"xyz\"]", "$[*] ? (@ starts with \"x\")", "[\"xyz\"]"),
        ("{\"a\":1}", "$.a == 1 && !($.b == 1)", "[true]"),
        ("[1,[2]]", "$.size()", "[2]"),
        ("{\"a\":-1.5}", "$.a.abs().ceiling()", "[2]"),
        ("{}", "exists ($.a)", "[false]"),
    ] {
        let parsed: Path = path.parse().unwrap_or_else(|e| panic!("{path}: {e}"));
        let (items, ended) = Run::new(&parsed, &doc(document), None).unwrap().items();
        ended.unwrap();
        let shown = items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        assert_eq!(format!("[{shown}]"), expected, "{path}");
    }
}

/// The forms are PostgreSQL 15's.
#[test]
fn paths_are_written_in_one_form() {
    for (text, expected) in [
        ("$.a", "$.\"a\""),
        ("strict $.a.*", "strict $.\"a\".*"),
        ("$.a[*] ? (@.x > 3)", "$.\"a\"[*]?(@.\"x\" > 3)"),
        ("$.a + 1 * 2", "($.\"a\" + 1 * 2)"),
        ("($.a + 1) * 2", "(($.\"a\" + 1) * 2)"),
        ("$.a == 1 && $.b == 2 || $.c == 3", "($.\"a\" == 1 && $.\"b\" == 2 || $.\"c\" == 3)"),
        ("$.**{1 to last}", "$.**{1 to last}"),
        ("-$.a", "(-$.\"a\")"),
        ("$[1,3 to last]", "$[1,3 to last]"),
        ("$ ? ((@.a == 1) is unknown)", "$?((@.\"a\" == 1) is unknown)"),
        ("$foo.type()", "$\"foo\".type()"),
        ("1.5.type()", "(1.5).type()"),
    ] {
        let path: Path = text.parse().unwrap_or_else(|e| panic!("{text}: {e}"));
        assert_eq!(path.to_string(), expected);
        assert_eq!(expected.parse::<Path>().unwrap(), path);
    }
    for wrong in ["", "$.", "$ ? (@", "@", "last", "$[", "$.a b", "1 == 1 == 1", "$.a.b(", "01"] {
        assert!(wrong.parse::<Path>().is_err(), "{wrong}");
    }
}
