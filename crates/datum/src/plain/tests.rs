use super::Plain;
use crate::cast::CastContext;
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::format::{parse_binary, parse_text, to_text, write_binary};
use crate::types::DataType;

fn read(name: &str, text: &str) -> Result<Datum, crate::SqlError> {
    let ty = DataType::Plain(Plain::named(name).unwrap().with_modifier(-1));
    parse_text(&EvalContext::default(), text, &ty)
}

/// The forms are PostgreSQL 15's.
#[test]
fn values_are_written_in_one_form() {
    for (name, text, expected) in [
        ("money", "1234.567", "$1,234.57"),
        ("money", "-$12", "-$12.00"),
        ("money", "($1)", "-$1.00"),
        ("macaddr", "08002b:010203", "08:00:2b:01:02:03"),
        ("macaddr", "8-0-2b-1-2-3", "08:00:2b:01:02:03"),
        ("macaddr", "0800.2b01.0203", "08:00:2b:01:02:03"),
        ("macaddr8", "08002b010203", "08:00:2b:ff:fe:01:02:03"),
        ("inet", "192.168.1.5/24", "192.168.1.5/24"),
        ("inet", "10.1/16", "10.1.0.0/16"),
        ("inet", "::ffff:1.2.3.4", "::ffff:1.2.3.4"),
        ("cidr", "10", "10.0.0.0/8"),
        ("cidr", "192.168.1", "192.168.1.0/24"),
        ("bit", "x1F", "00011111"),
        ("varbit", "b", ""),
        ("timetz", "04:05:06.5-08", "04:05:06.5-08"),
        ("timetz", "04:05+05:30", "04:05:00+05:30"),
        ("pg_lsn", "16/b374d848", "16/B374D848"),
        ("int4range", " ( 1 , 5 ] ", "[2,6)"),
        ("int8range", "[3,3)", "empty"),
        ("numrange", "[1.10,)", "[1.10,)"),
        ("daterange", "(,2024-02-28]", "(,2024-02-29)"),
        ("tsrange", "[2024-01-01,\"2024-01-02 10:00\"]", "[\"2024-01-01 00:00:00\",\"2024-01-02 10:00:00\"]"),
        ("int4multirange", "{[5,7),[1,3), [3,4), empty}", "{[1,4),[5,7)}"),
        ("halfvec", "[0.1, -2]", "[0.099975586,-2]"),
        ("sparsevec", "{3:1, 1:-2.5, 2:0}/4", "{1:-2.5,3:1}/4"),
        ("cube", "[(3,-0),(1,2)]", "(3, -0),(1, 2)"),
        ("cube", "1,2", "(1, 2)"),
        ("nummultirange", "{}", "{}"),
    ] {
        let value = read(name, text).unwrap_or_else(|e| panic!("{name} {text}: {e}"));
        let ty = DataType::Plain(Plain::named(name).unwrap().with_modifier(-1));
        assert_eq!(to_text(&EvalContext::default(), &value, &ty), expected, "{name} {text}");
        let mut wire = Vec::new();
        write_binary(&value, &ty, &mut wire);
        assert_eq!(parse_binary(&wire, &ty).unwrap(), value, "{name} {text}");
    }
}

#[test]
fn what_is_no_value_is_refused() {
    for (name, text) in [
        ("money", "a"),
        ("money", "92233720368547758.08"),
        ("macaddr", "1:2:3:4:5"),
        ("macaddr", "1:2:3:4:5:100"),
        ("inet", "1.2.3"),
        ("inet", "1.2.3.256"),
        ("inet", "1.2.3.4/33"),
        ("cidr", "192.168.1.5/24"),
        ("bit", "102"),
        ("timetz", "25:00"),
        ("pg_lsn", "16"),
        ("int4range", "[5,1]"),
        ("int4range", "[1,2"),
        ("int4range", "[1,2147483647]"),
        ("int4multirange", "{[1,2)"),
    ] {
        assert!(read(name, text).is_err(), "{name} {text}");
    }
}

#[test]
fn values_have_an_order() {
    for (name, sorted) in [
        ("money", &["-2", "-1.99", "0", "0.01", "300"][..]),
        ("inet", &["10.0.0.0/8", "10.0.0.1/8", "10.0.0.0/16", "10.0.0.0", "192.168.0.1", "::1"]),
        ("bit", &["", "0", "00", "01", "1", "10", "11"]),
        ("timetz", &["00:00+02", "00:00+00", "01:00+00", "00:00-02"]),
    ] {
        let values: Vec<Datum> = sorted.iter().map(|text| read(name, text).unwrap()).collect();
        assert!(values.is_sorted_by(|a, b| a < b), "{name}");
    }
}

#[test]
fn bits_have_a_length() {
    let ctx = EvalContext::default();
    let bit = |n: i32| DataType::Plain(Plain::named("bit").unwrap().with_modifier(n));
    let cast = |text: &str, n: i32, context| {
        crate::cast(&ctx, read("bit", text).unwrap(), &bit(-1), &bit(n), context)
            .map(|v| to_text(&ctx, &v, &bit(n)))
    };
    assert_eq!(cast("101", 5, CastContext::Explicit).unwrap(), "10100");
    assert_eq!(cast("101", 2, CastContext::Explicit).unwrap(), "10");
    assert!(cast("101", 2, CastContext::Assignment).is_err());
}

/// How a number is written is no part of it, but is kept.
#[test]
fn ranges_of_equal_numbers_are_equal() {
    let (a, b) = (read("numrange", "[1.0,2)").unwrap(), read("numrange", "[1,2.00)").unwrap());
    assert_eq!(a, b);
    let ty = DataType::Plain(Plain::named("numrange").unwrap().with_modifier(-1));
    assert_eq!(to_text(&EvalContext::default(), &b, &ty), "[1,2.00)");
    let mut key = meridian_keys::KeyBuilder::new();
    let (up, last) = (meridian_keys::Direction::Ascending, meridian_keys::Nulls::Last);
    crate::key::push_key(&b, up, last, &mut key);
    let key = key.finish();
    let back = crate::key::read_key(&mut meridian_keys::KeyReader::new(key.as_ref()), &ty, up).unwrap();
    assert_eq!(back, a);
}

/// PostgreSQL's order: empty ranges, then by the lower bound, then by the upper one.
#[test]
fn ranges_are_ordered_by_their_bounds() {
    let texts = ["empty", "(,1)", "(,)", "[1,2)", "[1,2]", "[1,)", "(1,2)", "[1.5,1.6)", "[2,3)"];
    let ranges: Vec<Datum> = texts.iter().map(|t| read("numrange", t).unwrap()).collect();
    assert!(ranges.windows(2).all(|pair| pair[0] < pair[1]));
}
