use super::*;
use crate::tests::Random;
use crate::{Type, Value};

fn field(name: &str, shape: Shape) -> Field {
    Field { name: name.into(), shape }
}

fn written(value: &Value, shape: &Shape) -> String {
    let mut text = Vec::new();
    write(value, shape, &mut text).unwrap();
    String::from_utf8(text).unwrap()
}

#[test]
fn plain_json_is_read_as_people_write_it() {
    for (of, text, wanted) in [
        (Type::array(Type::Integer), r#"[12, "12", 12.0, 1.2e1, " 12.00", null]"#, "[12,12,12,12,12,null]"),
        (Type::Integer, "12.5", "a number with a fraction cannot be read as INTEGER"),
        (Type::Integer, "2147483648", "the value is out of range for INTEGER"),
        (Type::Integer, r#""secret""#, "the text is not a valid INTEGER"),
        (Type::BigInt, "-9223372036854775808", "-9223372036854775808"),
        (Type::Numeric(Some((4, 2))), "-1.005", "-1.01"),
        (Type::Numeric(Some((4, 2))), "99.995", "the value is out of range for NUMERIC(4, 2)"),
        (Type::array(Type::Real), r#"[0.1, "NaN", "-Infinity"]"#, r#"[0.1,"NaN","-Infinity"]"#),
        (Type::array(Type::Boolean), r#"[true, "False", 1]"#, "[true,false,true]"),
        (Type::Text, r#""12345678\ud83d\ude00\u0001\n2345678\"\\""#, r#""12345678😀\u0001\n2345678\"\\""#),
        (Type::Text, "1.50", r#""1.50""#),
        (Type::Bytes, r#""-_8""#, r#""+/8=""#),
        (Type::TimestampTz, r#""2026-01-31T13:00:00+01:00""#, r#""2026-01-31T12:00:00Z""#),
        (Type::TimestampTz, "1769860800000", r#""2026-01-31T12:00:00Z""#),
        (Type::Timestamp, r#""1769860800000""#, r#""2026-01-31T12:00:00""#),
        (Type::Any, r#"{"bb": 12345678901234567890.10, "c": [null]}"#, r#"{"c":[null],"bb":12345678901234567890.10}"#),
    ] {
        let shape = Shape::plain(&of);
        assert_eq!(read(text.as_bytes(), &shape).map_or_else(String::from, |value| written(&value, &shape)), wanted);
    }
}

#[test]
fn the_forms_of_typed_records_are_read_and_written() {
    for (shape, typed, plain) in [
        (Shape::DecimalText(None), r#""12.30""#, "12.30"),
        (Shape::Days, "-1", r#""1969-12-31""#),
        (Shape::Time(Unit::Millis), "61000", r#""00:01:01""#),
        (Shape::Timestamp(Unit::Micros), "-1", r#""1969-12-31T23:59:59.999999""#),
        (Shape::TimestampTz(Unit::Nanos), "1769860800000001000", r#""2026-01-31T12:00:00.000001Z""#),
        (Shape::DateMessage, r#"{"year":2020,"month":2,"day":29}"#, r#""2020-02-29""#),
        (Shape::TimeMessage, r#"{"hours":1,"minutes":2,"seconds":3,"nanos":4000}"#, r#""01:02:03.000004""#),
        (Shape::Duration, r#""61.5s""#, r#""PT1M1.5S""#),
        (Shape::Map(Box::new(Shape::JsonText)), r#"{"a":"[\"x\"]"}"#, r#"{"a":["x"]}"#),
    ] {
        let value = read(typed.as_bytes(), &shape).unwrap();
        assert_eq!([written(&value, &shape), written(&value, &Shape::plain(&shape.sql_type()))], [typed, plain]);
    }
}

#[test]
fn a_reader_fills_its_columns_and_names_the_field_that_fails() {
    let id = field("id", Shape::Renamed(vec!["number".into()], Box::new(Shape::Plain(Type::Integer))));
    let fields = [id.clone(), field("id", Shape::Plain(Type::Text)), field("inner", Shape::Row(vec![id]))];
    let (reader, mut row) = (Reader::new(fields.into_iter().enumerate().collect()), vec![Value::Null; 3]);
    let mut read = |text: &str| reader.read(text.as_bytes(), &mut row).map(|()| format!("{row:?}"));
    assert_eq!(read("\u{feff} {\"\\u0069d\": 7, \"number\": 8}").unwrap(), r#"[Integer(7), Text("7"), Null]"#);
    assert_eq!(read(r#"{"number": 8, "inner": {"number": 9}}"#).unwrap(), "[Integer(8), Null, Row([Integer(9)])]");
    let error = read(r#"{"inner": {"id": []}}"#).unwrap_err();
    assert_eq!(error.to_string(), "in the field `inner.id`, an array cannot be read as INTEGER");
    for text in ["", "[]", r#"{"id":1,"id":2}"#, r#"{"id":1} x"#, r#"{"id":1e999999999}"#, &r#"{"a":"#.repeat(9999)] {
        assert!(read(text).is_err(), "{text}");
    }
}

#[test]
fn a_learned_layout_reads_what_the_scanner_reads() {
    let names = ["a", "", "ö", "a name of sixteen 1", "a name of sixteen 2", "former", r"\u0061"];
    let values = r#"0|-0|7|-12345678|2147483648|1234567890123456|12345678901234567|1.50|-2e3|null|true|false|""|"12"|"ö\n"
        |"a text of twenty-two.."|"a text of twenty-two.ö"|"2024-02-29T23:59:59.25"|"0001-01-01 00:00:00+01"|[1, {}]
        |{"a":1}|{"a":1,"a":2}"#;
    let deep = [127, 128].map(|depth| "[".repeat(depth) + &"]".repeat(depth));
    let values = Vec::from_iter(values.split('|').chain(deep.iter().map(String::as_str)));
    let (mut random, mut accepted) = (Random::new(), 0);
    for of in [Type::Integer, Type::BigInt, Type::NUMERIC, Type::Text, Type::Timestamp, Type::TimestampTz, Type::Any] {
        let renamed = Shape::Renamed(vec!["former".into()], Box::new(Shape::plain(&of)));
        let fields = vec![(1, field("a", Shape::plain(&of))), (0, field(names[3], renamed))];
        let (reader, mut layout) = (Reader::new(fields.clone()), layout::Layout::default());
        for _ in 0..5000 {
            let members =
                (0..=random.below(3)).map(|_| format!("\"{}\":{}", random.pick(&names), random.pick(&values)));
            let text = format!("{{{}}}", Vec::from_iter(members).join(","));
            let text = random.damage(&text, b" \t\x0c\0\xff\"\\,:{}01-+.e");
            let [mut wanted, mut row, mut fast] = [(); 3].map(|()| vec![Value::Null; 2]);
            let wanted = reader.read_any_layout(&text, &mut wanted).map(|()| wanted);
            assert_eq!(reader.read(&text, &mut row).map(|()| row), wanted, "{}", text.escape_ascii());
            // A copy fails in its place, so that the layout never pauses.
            let mut copy = layout.clone();
            if copy.read(&text, &fields, &mut fast) {
                assert_eq!(Ok(fast), wanted, "{}", text.escape_ascii());
                (layout, accepted) = (copy, accepted + 1);
            }
        }
    }
    assert!(accepted > 5000, "{accepted}");
}

#[test]
fn a_reader_copes_with_more_names_than_it_can_learn() {
    let (reader, mut row) = (Reader::new(vec![(0, field("id", Shape::Plain(Type::BigInt)))]), [Value::Null]);
    for id in 0..1000 {
        reader.read(format!(r#"{{"{id}":0,"id":{id}}}"#).as_bytes(), &mut row).unwrap();
        assert_eq!(row, [Value::Integer(id)]);
    }
}

#[test]
fn a_name_in_any_case_finds_its_exact_spelling_or_the_only_other_one() {
    const SPELLINGS: [&str; 4] = ["url", "URL", "Url", "uri"];
    let any_case = || Shape::AnyCase(Box::new(Shape::Plain(Type::Any)));
    let mut random = Random::new();
    for _ in 0..200 {
        // A reader learns from its objects, so each gets a few kinds of them, in runs.
        let reader = Reader::new(vec![(0, field("url", any_case())), (1, field("Url", Shape::Plain(Type::Any)))]);
        let alone = Reader::new(vec![(0, field("url", any_case()))]);
        for _ in 0..4 {
            let mut names = Vec::from_iter(SPELLINGS.into_iter().filter(|_| random.below(2) == 0));
            let first = random.below(names.len() + 1);
            names.rotate_left(first);
            let members = Vec::from_iter(names.iter().map(|name| format!(r#""{name}":"in {name}""#)));
            let object = format!("{{{}}}", members.join(","));
            let value = |name: &str| {
                let found = names.contains(&name).then(|| Json::String(format!("in {name}").into()));
                found.map_or(Value::Null, Value::Json)
            };
            let expected = match ["url", "URL", "Url"].map(|name| names.contains(&name)) {
                [true, ..] => Some(value("url")),
                [false, true, true] => None,
                [false, true, false] => Some(value("URL")),
                [false, false, _] => Some(value("Url")),
            };
            for _ in 0..40 {
                let mut row = [Value::Null, Value::Null];
                let found = reader.read(object.as_bytes(), &mut row).ok().map(|()| row.clone());
                assert_eq!(found, expected.clone().map(|url| [url, value("Url")]), "{object}");
                assert_eq!(alone.read(object.as_bytes(), &mut row).ok().map(|()| row[0].clone()), expected, "{object}");
            }
            let member = Shape::Member("url".to_owned(), Box::new(any_case()));
            assert_eq!(read(object.as_bytes(), &member).ok(), expected, "{object}");
            let row = read(object.as_bytes(), &Shape::Row(vec![field("url", any_case())])).ok();
            assert_eq!(row, expected.clone().map(|url| Value::row(vec![url])), "{object}");
            let tree = Json::parse(object.as_bytes()).unwrap();
            let in_tree = tree.get_in_any_case("url").ok().map(|found| found.cloned().map_or(Value::Null, Value::Json));
            assert_eq!(in_tree, expected, "{object}");
        }
    }
}

#[test]
fn objects_that_all_have_another_spelling_are_read_by_their_layout() {
    let fields = [(0, field("url", Shape::AnyCase(Box::new(Shape::Plain(Type::Integer)))))];
    for (object, expected) in [(r#"{"id":1,"URL":2}"#, 2), (r#"{"URL":"x","url":3}"#, 3)] {
        let mut layout = layout::Layout::default();
        let mut row = [Value::Null];
        let read_fast = (0..100).filter(|_| layout.read(object.as_bytes(), &fields, &mut row)).count();
        assert!(read_fast > 80, "{object}");
        assert_eq!(row, [Value::Integer(expected)]);
    }
}
