//! Random schemas and values. The crate `apache-avro` writes their bytes, and reads what the encoder writes.

use super::{decode, encode, parse, record};
use crate::exact::tests::{FIRST, Topic};
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value;
use apache_avro::writer::datum::GenericDatumWriter;
use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng};

/// A type, and a function that draws its values.
struct Drawn {
    text: String,
    /// A union has at most one branch with each key.
    key: String,
    value: Box<dyn Fn(&mut TestRng) -> Value>,
}

fn drawn(key: &str, text: String, value: impl Fn(&mut TestRng) -> Value + 'static) -> Drawn {
    Drawn { text, key: key.to_owned(), value: Box::new(value) }
}

fn long(rng: &mut TestRng) -> i64 {
    rng.random::<i64>() >> rng.random_range(0..64)
}

fn bytes(rng: &mut TestRng, length: usize) -> Vec<u8> {
    (0..length).map(|_| [0, 0xff, rng.random(), rng.random()][rng.random_range(0..4)]).collect()
}

fn text(rng: &mut TestRng) -> String {
    let parts =
        ["A", "B", "NaN", "YWJj", "1.5", "\"", "\\", "\n", "\0", "é", "😀", "a longer text without any escapes"];
    (0..rng.random_range(0..4)).map(|_| parts[rng.random_range(0..parts.len())]).collect()
}

fn scalar(rng: &mut TestRng, name: &str) -> Drawn {
    let plain = |key, value: fn(&mut TestRng) -> Value| drawn(key, format!("\"{key}\""), value);
    let logical = |key, rest: &str, value: fn(&mut TestRng) -> Value| {
        drawn(key, format!(r#"{{"type":"{key}","logicalType":{rest}}}"#), value)
    };
    let fixed = |rest: &str, value: fn(&mut TestRng) -> Value| {
        drawn(name, format!(r#"{{"type":"fixed","name":"{name}","size":{rest}}}"#), value)
    };
    let uuid = |rng: &mut TestRng| Value::Uuid(uuid::Uuid::from_u128(rng.random()));
    match rng.random_range(0..18) {
        0 => plain("null", |_| Value::Null),
        1 => plain("boolean", |rng| Value::Boolean(rng.random())),
        2 => plain("int", |rng| Value::Int(long(rng) as i32)),
        3 => plain("long", |rng| Value::Long(long(rng))),
        4 => plain("float", |rng| Value::Float(f32::from_bits(long(rng) as u32))),
        5 => plain("double", |rng| Value::Double(f64::from_bits(long(rng).cast_unsigned()))),
        6 => plain("string", |rng| Value::String(text(rng))),
        7 => plain("bytes", |rng| Value::Bytes(text(rng).into())),
        8 => logical("int", r#""date""#, |rng| Value::Date(long(rng) as i32)),
        9 => logical("long", r#""timestamp-micros""#, |rng| Value::TimestampMicros(long(rng))),
        10 => logical("string", r#""uuid""#, uuid),
        11 => logical("bytes", r#""decimal","precision":60,"scale":7"#, |rng| {
            let length = rng.random_range(1..24);
            Value::Decimal(apache_avro::Decimal::new(bytes(rng, length)).unwrap())
        }),
        12 => logical("bytes", r#""big-decimal""#, |rng| {
            Value::BigDecimal(format!("{}e{}", long(rng), rng.random_range(-30..30)).parse().unwrap())
        }),
        13 => fixed("3", |rng| Value::Fixed(3, bytes(rng, 3))),
        14 => fixed(r#"16,"logicalType":"uuid""#, uuid),
        15 => fixed(r#"12,"logicalType":"duration""#, |rng| Value::Duration(rng.random::<[u8; 12]>().into())),
        16 => fixed(r#"5,"logicalType":"decimal","precision":11,"scale":2"#, |rng| {
            Value::Decimal(apache_avro::Decimal::new(bytes(rng, 4)).unwrap())
        }),
        _ => drawn(name, format!(r#"{{"type":"enum","name":"{name}","symbols":["A","B"]}}"#), |rng| {
            if rng.random() { Value::Enum(0, "A".into()) } else { Value::Enum(1, "B".into()) }
        }),
    }
}

fn any_type(rng: &mut TestRng, name: &str, depth: usize) -> Drawn {
    let inner = |rng: &mut TestRng, at: usize| any_type(rng, &format!("{name}_{at}"), depth - 1);
    match if depth == 0 { 9 } else { rng.random_range(0..9) } {
        0 => {
            let Drawn { text, value, .. } = inner(rng, 0);
            let length = move |rng: &mut TestRng| if depth == 1 && rng.random() { 70 } else { rng.random_range(0..4) };
            let value = move |rng: &mut TestRng| Value::Array((0..length(rng)).map(|_| value(rng)).collect());
            drawn("array", format!(r#"{{"type":"array","items":{text}}}"#), value)
        }
        1 => {
            let values = inner(rng, 0);
            let value = move |rng: &mut TestRng| {
                Value::Map((0..rng.random_range(0..4)).map(|_| (text(rng), (values.value)(rng))).collect())
            };
            drawn("map", format!(r#"{{"type":"map","values":{}}}"#, values.text), value)
        }
        2 | 3 => any_record(rng, name, depth),
        4..=6 => {
            let mut branches = vec![scalar(rng, name)];
            for branch in (0..4).map(|at| inner(rng, at)) {
                if branch.key != "union" && branches.iter().all(|other| other.key != branch.key) {
                    branches.push(branch);
                }
            }
            let text = format!("[{}]", Vec::from_iter(branches.iter().map(|it| it.text.as_str())).join(","));
            drawn("union", text, move |rng| {
                let at = rng.random_range(0..branches.len());
                Value::Union(at as u32, Box::new((branches[at].value)(rng)))
            })
        }
        _ => scalar(rng, name),
    }
}

/// The names of the fields are not in alphabetical order.
fn any_record(rng: &mut TestRng, name: &str, depth: usize) -> Drawn {
    let names = ["b", "d", "a", "c"].into_iter().take(rng.random_range(0..5));
    let fields: Vec<_> = names.map(|field| (field, any_type(rng, &format!("{name}_{field}"), depth - 1))).collect();
    let text = record(name, &Vec::from_iter(fields.iter().map(|(name, of)| (*name, of.text.as_str()))));
    drawn(name, text, move |rng| {
        Value::Record(fields.iter().map(|(name, of)| ((*name).into(), (of.value)(rng))).collect())
    })
}

/// Returns the same JSON with the names of all objects sorted, as some plugins write it.
fn sorted(value: json_scan::Json<'_>) -> String {
    let (mut scanner, mut parts) = (json_scan::Scanner::new(value.text).unwrap(), Vec::new());
    if value.kind != json_scan::Kind::Object {
        return String::from_utf8(value.text.to_vec()).unwrap();
    }
    scanner.enter().unwrap();
    while let Some(name) = scanner.next_field().unwrap() {
        parts.push(format!("\"{}\": {}", str::from_utf8(name.written).unwrap(), sorted(scanner.value().unwrap())));
    }
    parts.sort();
    format!("{{{}}}", parts.join(", "))
}

fn mutate(rng: &mut TestRng, mut bytes: Vec<u8>) -> Vec<u8> {
    let at = rng.random_range(0..=bytes.len());
    match rng.random_range(0..4) {
        0 => bytes.truncate(at),
        1 => bytes.insert(at, rng.random()),
        _ => bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1 << rng.random_range(0..8)),
    }
    bytes
}

fn check(seed: [u8; 32]) {
    let rng = &mut TestRng::from_seed(RngAlgorithm::ChaCha, &seed);
    let Drawn { text, value, .. } = any_record(rng, "T", 4);
    let (schema, theirs) = (parse(&text), apache_avro::Schema::parse_str(&text).unwrap());
    assert_eq!((parse(&schema.canonical()).canonical(), schema.incompatibilities(&schema)), (text.clone(), vec![]));
    let writer = GenericDatumWriter::builder(&theirs).validate(false).build().unwrap();
    let reader = GenericDatumReader::builder(&theirs).build().unwrap();
    let mut topic = Topic::new(crate::Format::Avro, &[&text, "\"null\""]);
    for _ in 0..4 {
        let bytes = writer.write_value_to_vec(value(rng)).unwrap();
        let json = decode(&schema, &bytes).unwrap();
        assert_eq!(encode(&schema, &json, Some(&bytes)).as_ref(), Ok(&bytes), "{text} {json}");
        // Only the bits of a NaN and the padding of a decimal need the bytes. A branch never does.
        let exact = topic.round_trip(&FIRST, &bytes);
        assert!(!exact.contains(r#","bytes":"#) || json.contains("NaN") || text.contains("decimal"), "{text} {exact}");

        let shuffled = sorted(json_scan::Json::parse(json.as_bytes()).unwrap());
        let again = encode(&schema, &shuffled, Some(&bytes)).unwrap();
        let read_again = sorted(json_scan::Json::parse(decode(&schema, &again).unwrap().as_bytes()).unwrap());
        assert_eq!((again.len(), read_again), (bytes.len(), shuffled), "{text}");

        let fresh = encode(&schema, &json, None).unwrap();
        let mut rest = &fresh[..];
        assert!(
            reader.read_value(&mut rest).is_ok() && rest.is_empty() && decode(&schema, &fresh).is_ok(),
            "{text} {json}"
        );

        let (root, mut text_again, mut ends) = (schema.root(&[]).unwrap(), Vec::new(), Vec::new());
        schema.decode_fields(root, &bytes, &mut text_again, &mut ends).unwrap();
        let earlier = crate::Earlier { payload: &bytes, json: &text_again, ends: &ends };
        let other = decode(&schema, &writer.write_value_to_vec(value(rng)).unwrap()).unwrap();
        for changed in
            [json.clone().into(), other.into(), mutate(rng, json.clone().into()), mutate(rng, json.clone().into())]
        {
            let (mut short, mut long) = (Vec::new(), Vec::new());
            let spliced = schema.encode_changed(root, &changed, &earlier, &mut short).map(|()| short);
            let whole = schema.encode(root, &changed, Some(&bytes), &mut long).map(|()| long);
            // Where JSON does not tell the branches of a union apart, a value keeps its branch or is refused.
            if matches!(&schema.0, crate::schema::Parsed::Avro(it) if it.ambiguous.contains(&root)) {
                assert!(changed != json.as_bytes() || spliced.as_ref() == Ok(&bytes), "{text} {json}");
                let valid = |bytes: Vec<u8>| decode(&schema, &bytes).is_ok();
                assert!(spliced.is_err() || whole.is_ok_and(valid) && spliced.is_ok_and(valid), "{text} {json}");
            } else {
                assert_eq!(spliced, whole, "{text} {json}");
            }
        }

        for _ in 0..4 {
            let mutated = mutate(rng, bytes.clone());
            if let Ok(json) = decode(&schema, &mutated) {
                topic.round_trip(&FIRST, &mutated);
                assert_eq!(decode(&schema, &encode(&schema, &json, Some(&mutated)).unwrap()), Ok(json), "{text}");
            }
            assert!(encode(&schema, &json, Some(&mutated)).is_ok(), "{text} {json}");
            if let Ok(written) =
                encode(&schema, &String::from_utf8_lossy(&mutate(rng, json.clone().into())), Some(&bytes))
            {
                assert!(decode(&schema, &written).is_ok(), "{text} {json}");
            }
        }
    }
    let _ = crate::Schema::parse(crate::Format::Avro, &String::from_utf8_lossy(&mutate(rng, text.into())), &[]);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: crate::extent::variable("PROPTEST_CASES", 48, 256),
        failure_persistence: None,
        max_shrink_iters: 0,
        ..ProptestConfig::default()
    })]

    #[test]
    fn random_values_pass_unchanged_and_mutated_ones_cause_no_panic(seed: [u8; 32]) {
        check(seed);
    }
}
