//! The limits of functions. `tests/connectors/postgres/expressions.rs` compares their results with PostgreSQL's.

use super::*;
use crate::time::{DAY, iso_interval, parse_interval};
use crate::{Decimal, Interval, Json};

fn call(id: &str, arguments: &[Value]) -> Result<Value, Error> {
    find(id).unwrap().prepare(&vec![None; arguments.len()], Zone::UTC)?.call(&Vec::from_iter(arguments))
}

const INTERVALS: [Interval; 4] = [
    Interval { months: 0, days: 0, micros: 0 },
    Interval { months: 0, days: 0, micros: i64::MIN + 1 },
    Interval { months: -2_147_483_639, days: i32::MIN + 1, micros: i64::MIN + 1 },
    Interval { months: i32::MAX, days: i32::MAX, micros: i64::MAX },
];

fn extremes(kind: Kind) -> Vec<Value> {
    let integers = |most: i64| [-most - 1, -1, 1, most].map(Value::Integer).into();
    let timestamps = [-719_162 * DAY, 2_932_897 * DAY - 1];
    match kind {
        Kind::Boolean => vec![Value::Boolean(false)],
        Kind::SmallInt => integers(i16::MAX.into()),
        Kind::Int => integers(i32::MAX.into()),
        Kind::BigInt => integers(i64::MAX),
        Kind::Real => vec![Value::Real(f32::NAN)],
        Kind::Double => [0.0, f64::MIN, f64::INFINITY, f64::NAN].map(Value::Double).into(),
        Kind::Numeric => ["0", "-1", "9e1999", "1e-2000"].map(|it| Value::Numeric(Decimal::parse(it).unwrap())).into(),
        Kind::Text | Kind::Anything | Kind::Element => ["", "%ö\\", "decade", "Pacific/Apia"].map(Value::text).into(),
        Kind::Bytes => vec![Value::bytes(b""), Value::bytes(b"\xff")],
        Kind::Date => timestamps.map(|it| Value::Date((it / DAY) as i32)).into(),
        Kind::Time => vec![Value::Time(DAY)],
        Kind::Timestamp => timestamps.map(Value::Timestamp).into(),
        Kind::TimestampTz => timestamps.map(Value::TimestampTz).into(),
        Kind::Interval => INTERVALS.map(Value::Interval).into(),
        Kind::Json | Kind::AsJson => {
            ["null", "[[]]", "{}"].map(|it| Value::Json(Json::parse(it.as_bytes()).unwrap())).into()
        }
        Kind::TextArray | Kind::Array => vec![Value::array(vec![]), Value::array(vec![Value::text("-1"), Value::Null])],
    }
}

#[test]
fn extreme_arguments_cause_no_panic_and_only_the_errors_that_the_registry_declares() {
    for function in all().chain(FOREIGN) {
        assert!(std::ptr::eq(find(&function.id()).unwrap(), function), "{} is not unique", function.id());
        let mut calls = vec![Vec::new()];
        for values in function.parameters.iter().map(|kind| extremes(*kind)) {
            let extended = values.chunks(1).flat_map(|last| calls.iter().map(move |first| [first, last].concat()));
            calls = extended.collect();
        }
        let unknown = vec![None; function.parameters.len()];
        let Ok(prepared) = function.prepare(&unknown, Zone::named("Pacific/Apia").unwrap()) else { continue };
        for arguments in calls {
            assert!(
                prepared.call(&Vec::from_iter(&arguments)).is_ok() || function.can_fail,
                "{} of {arguments:?}",
                function.id()
            );
        }
    }
}

#[test]
fn both_forms_of_an_interval_are_read_back() {
    let lowest = Interval { months: i32::MIN, days: i32::MIN, micros: i64::MIN };
    for interval in INTERVALS.into_iter().chain([lowest, Interval { months: 14, days: -3, micros: -500_000 }]) {
        assert_eq!(parse_interval(&iso_interval(interval)), Ok(interval));
        assert_eq!(parse_interval(&interval.to_string()), Ok(interval));
    }
}

#[test]
fn a_result_that_is_too_large_is_an_error() {
    let (long, most) = (|| Value::text(&"a".repeat(300_000)), || Value::Integer(i32::MAX.into()));
    let shared = Value::Json(Json::Array(vec![Json::Null; 1000].into()));
    for (id, arguments) in [
        ("repeat(text, int)", vec![long(), most()]),
        ("lpad(text, int)", vec![long(), most()]),
        ("replace(text, text, text)", vec![long(), Value::text("a"), long()]),
        ("regexp_replace(text, text, text, text)", vec![long(), Value::text(""), long(), Value::text("g")]),
        ("format(text, value, ...)", vec![Value::text("%999999999s"), most()]),
        ("string_to_array(text, text)", vec![Value::text(&"a".repeat(1_100_000)), Value::Null]),
        ("jsonb_build_array(value, ...)", vec![shared; 1100]),
    ] {
        assert!(call(id, &arguments).unwrap_err().to_string().starts_with("the result of a function"), "{id}");
    }
}

#[test]
fn a_pattern_matches_a_text_of_megabytes() {
    let text = Value::text(&"ab".repeat(600_000));
    for pattern in ["^.*$", "^a{0,100}.*$"] {
        let matches = call("regexp_count(text, text)", &[text.clone(), Value::text(pattern)]);
        assert_eq!(matches, Ok(Value::Integer(1)), "{pattern}");
    }
}

#[test]
fn a_long_array_contains_its_elements_in_any_order() {
    let contains = |part: &str| {
        let arrays = [r#"[9,8,7,6,5,4,3,2,1.0,"a",null,[1,2],{"b":1,"c":2}]"#, part];
        call("@>(jsonb, jsonb)", &arrays.map(|text| Value::Json(Json::parse(text.as_bytes()).unwrap())))
    };
    assert_eq!(contains(r#"[1,2,3,4,5,6,7,8,9,null,"a",[2],{"c":2}]"#), Ok(Value::Boolean(true)));
    for missing in ["10", r#""1""#, "[3]", r#"{"c":1}"#] {
        assert_eq!(contains(&format!("[1,2,3,4,5,6,7,8,9,{missing}]")), Ok(Value::Boolean(false)), "{missing}");
    }
}

/// A quadratic search would exceed its limit on steps.
#[test]
fn patterns_take_linear_time_or_name_their_problem() {
    let count =
        |pattern: &str| call("regexp_count(text, text)", &[Value::text(&"a".repeat(30_000)), Value::text(pattern)]);
    for (pattern, matches) in [("(a+)+b", 0), ("(a|aa)*b", 0), (".*.*.*b", 0), ("a*b|a", 30_000), ("a+?", 30_000)] {
        assert_eq!(count(pattern), Ok(Value::Integer(matches)), "{pattern}");
    }
    for (pattern, problem) in [
        ("((a{255}){255}){255}", "too large"),
        ("(a{0,255}){15}", "too long for this pattern"),
        (&"(".repeat(100), "levels of parentheses"),
        (&"a".repeat(5000), "longer than 4096"),
        (r"(a)\1", "backreference"),
        ("(?<!a)", "lookbehind"),
        (r"\p{L}", r"the escape \p"),
    ] {
        assert!(count(pattern).unwrap_err().to_string().contains(problem), "{pattern}");
    }
}
