//! Generated schemas of Avro. The generator writes the bytes of each value and the row that it expects.

use super::*;
use millrace_schema::avro::{write_length, write_long};
use millrace_schema::connect::{ConnectSchema, Conversion};

struct Seeded(u64);

impl Seeded {
    fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb)
    }

    fn below(&mut self, limit: usize) -> usize {
        (self.bits() >> 33) as usize % limit
    }

    /// Returns a number of up to so many bits, with its sign.
    fn long(&mut self, bits: usize) -> i64 {
        self.bits().cast_signed() >> (63 - self.below(bits))
    }

    fn text(&mut self) -> String {
        (0..self.below(4)).map(|_| ["A", "NaN", "YWJj", "1.5", "\"", "\\x", "\n", "\0", "é😀"][self.below(9)]).collect()
    }
}

/// The text of a type, and a function that appends a value and returns its cell as text.
struct Drawn(String, Box<Draw>);
type Draw = dyn Fn(&mut Seeded, &mut Vec<u8>) -> String;

fn drawn(text: impl Into<String>, value: impl Fn(&mut Seeded, &mut Vec<u8>) -> String + 'static) -> Drawn {
    Drawn(text.into(), Box::new(value))
}

fn long(number: i64, out: &mut Vec<u8>) -> i64 {
    write_long(number, out);
    number
}

fn raw<T: AsRef<[u8]>>(bytes: T, out: &mut Vec<u8>) -> T {
    out.extend(bytes.as_ref());
    bytes
}

fn prefixed<T: AsRef<[u8]>>(bytes: T, out: &mut Vec<u8>) -> T {
    write_length(bytes.as_ref().len(), out);
    raw(bytes, out)
}

fn primitive(random: &mut Seeded, name: &str) -> Drawn {
    match random.below(9) {
        0 => drawn("\"boolean\"", |it, out| (raw([it.below(2) as u8], out) == [1]).to_string()),
        1 => drawn("\"int\"", |it, out| long(it.long(32), out).to_string()),
        2 => drawn("\"long\"", |it, out| long(it.long(64), out).to_string()),
        3 => drawn("\"float\"", |it, out| {
            format!("{:?}", f64::from(f32::from_le_bytes(raw((it.long(64) as u32).to_le_bytes(), out))))
        }),
        4 => drawn("\"double\"", |it, out| format!("{:?}", f64::from_le_bytes(raw(it.bits().to_le_bytes(), out)))),
        5 => drawn("\"string\"", |it, out| format!("'{}'", prefixed(it.text(), out))),
        6 => drawn("\"bytes\"", |it, out| hex(prefixed(it.text(), out).as_bytes())),
        7 => drawn(format!(r#"{{"type":"fixed","name":"{name}","size":8}}"#), |it, out| {
            hex(&raw(it.bits().to_le_bytes(), out))
        }),
        _ => drawn(format!(r#"{{"type":"enum","name":"{name}","symbols":["S0","S1"]}}"#), |it, out| {
            format!("'S{}'", long(it.long(1).abs(), out))
        }),
    }
}

fn logical(random: &mut Seeded, name: &str) -> Drawn {
    let on = |of, logical| format!(r#"{{"type":"{of}","logicalType":"{logical}","precision":19,"scale":3}}"#);
    let fixed = |logical| on("fixed", logical).replace('}', &format!(r#","name":"{name}","size":16}}"#));
    match random.below(10) {
        0 => drawn(on("int", "date"), |it, out| long(it.long(30), out).to_string()),
        1 => drawn(on("int", "time-millis"), |it, out| (long(it.long(26).abs(), out) * 1000).to_string()),
        2 => drawn(on("long", "timestamp-millis"), |it, out| (long(it.long(54), out) * 1000).to_string()),
        3 => drawn(on("long", "local-timestamp-micros"), |it, out| long(it.long(64), out).to_string()),
        4 => drawn(on("long", "timestamp-nanos"), |it, out| (long(it.long(54) * 1000, out) / 1000).to_string()),
        5 => drawn(on("bytes", "decimal"), |it, out| {
            format!("{}e-3", i64::from_be_bytes(prefixed(it.long(64).to_be_bytes(), out)))
        }),
        6 => drawn(fixed("decimal"), |it, out| {
            format!("{}e-3", i128::from_be_bytes(raw(i128::from(it.long(64)).to_be_bytes(), out)))
        }),
        7 => drawn(fixed("uuid"), |it, out| hex(&raw(i128::from(it.long(64)).to_be_bytes(), out))),
        8 => drawn(on("string", "uuid"), |it, out| {
            format!("x{}", prefixed(uuid::Uuid::from_u64_pair(it.bits(), it.bits()).to_string(), out).replace('-', ""))
        }),
        _ => {
            let text = avro_record(name, &[("scale", "int"), ("value", "bytes")]);
            drawn(text.replacen('{', r#"{"connect.name":"io.debezium.data.VariableScaleDecimal","#, 1), |it, out| {
                long(0, out);
                format!("'{}'", i64::from_be_bytes(prefixed(it.long(64).to_be_bytes(), out)))
            })
        }
    }
}

/// Writes each element in a block of its own.
fn collection(is_map: bool, Drawn(text, value): Drawn) -> Drawn {
    let (of, part) = if is_map { ("map", "values") } else { ("array", "items") };
    drawn(format!(r#"{{"type":"{of}","{part}":{text}}}"#), move |random, out| {
        let elements = join((0..random.below(4)).map(|index| {
            long(1, out);
            let key = is_map.then(|| format!("'{}',", prefixed(format!("{index}{}", random.text()), out)));
            key.unwrap_or_default() + &value(random, out)
        }));
        long(0, out);
        format!("[{elements}]")
    })
}

fn any_type(random: &mut Seeded, name: &str, depth: usize) -> Drawn {
    let Drawn(text, value) = match random.below(if depth == 0 { 2 } else { 5 }) {
        0 => primitive(random, name),
        1 => logical(random, name),
        2 => any_record(random, name, depth - 1),
        other => collection(other == 3, any_type(random, name, depth - 1)),
    };
    let (text, null) = match random.below(4) {
        0 => (format!(r#"["null",{text}]"#), 0),
        1 => (format!(r#"[{text},"null"]"#), 1),
        _ => return Drawn(text, value),
    };
    drawn(text, move |it, out| if long(it.long(1).abs(), out) == null { "null".to_owned() } else { value(it, out) })
}

fn any_record(random: &mut Seeded, name: &str, depth: usize) -> Drawn {
    let names = ["b", "d", "a", "c"].into_iter().take(1 + random.below(4));
    let fields = Vec::from_iter(names.map(|field| (field, any_type(random, &format!("{name}_{field}"), depth))));
    let text = avro_record(name, &Vec::from_iter(fields.iter().map(|(name, of)| (*name, of.0.as_str()))));
    drawn(text, move |random, out| format!("[{}]", join(fields.iter().map(|(_, of)| of.1(random, out)))))
}

/// Returns the row for the JSON that a transform would get.
fn through_json(mapper: &mut Mapper, schema: &ConnectSchema, datum: &Datum<'_>) -> Option<String> {
    let (mut decoded, mut json) = (Vec::new(), Vec::new());
    datum.decode(millrace_schema::Part::Value, &mut decoded).ok()?;
    schema.convert(Conversion::FromRegistered, &decoded, &mut json).ok()?;
    Some(mapper.value(Content::Described { json: &json, schema, writer: None }))
}

#[test]
fn avro_and_its_json_give_the_expected_rows_and_agree_about_damaged_bytes() {
    for seed in 0..300 {
        let random = &mut Seeded(seed);
        let Drawn(text, value) = any_record(random, "T", 3);
        let writer = writer(1, Format::Avro, &text);
        let schema = ConnectSchema::of(&writer.registered.schema, writer.root);
        let [mut direct, mut indirect] = [Mapper::default(), Mapper::default()];
        let mut both = |payload: &[u8]| {
            let datum = datum(&writer, payload);
            let rows = [Some(direct.value(Content::Registered(&datum))), through_json(&mut indirect, &schema, &datum)];
            rows.map(|row| row.filter(|it| !it.starts_with("refused")))
        };
        for _ in 0..10 {
            let mut payload = Vec::new();
            let expected = Some(value(random, &mut payload));
            assert_eq!(both(&payload), [expected.clone(), expected], "seed {seed}: {text}");
            let at = random.below(payload.len());
            payload[at] ^= 1 << random.below(8);
            let [of_avro, of_json] = both(&payload);
            assert_eq!(of_avro, of_json, "seed {seed}: {text} {payload:?}");
        }
    }
}
