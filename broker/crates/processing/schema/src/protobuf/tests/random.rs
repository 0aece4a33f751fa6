//! Random schemas and messages, with protox and prost-reflect as the second opinion. A failure prints its seed.

use super::{decode, encode, parse, parse_with};
use crate::exact::tests::Topic;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng};
use prost_reflect::prost::Message as _;
use prost_reflect::{Cardinality, DescriptorPool, DynamicMessage, Kind, MapKey, MessageDescriptor, Value};
use protox::file::File;

const KEYS: &str = "int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string";
const WELL_KNOWN: &str =
    "Timestamp Duration FieldMask Struct Value ListValue Any Empty BytesValue FloatValue UInt64Value";
const IMPORTS: &str = "timestamp duration field_mask struct any empty wrappers";

struct Dice(TestRng);

impl Dice {
    fn new(seed: u64) -> Self {
        Self(TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4)))
    }

    fn below(&mut self, limit: usize) -> usize {
        self.0.next_u32() as usize % limit
    }

    fn word(&mut self, words: &'static str) -> &'static str {
        words.split(' ').nth(self.below(words.split(' ').count())).unwrap()
    }

    /// Returns a number of any length and sign.
    fn bits(&mut self) -> u64 {
        (self.0.next_u64().cast_signed() >> self.below(64)).cast_unsigned()
    }

    fn field_type(&mut self) -> String {
        match self.below(6) {
            0 | 1 => format!("M{}", self.below(3)),
            2 => format!("google.protobuf.{}", self.word(WELL_KNOWN)),
            3 => self.word("E bytes float double").to_owned(),
            _ => self.word(KEYS).to_owned(),
        }
    }

    fn field(&mut self, number: usize, is_proto3: bool) -> String {
        let (of, rest) = (self.field_type(), format!("f_{number} = {number}"));
        match self.below(8) {
            0 => format!("map<{}, {of}> {rest};", self.word(KEYS)),
            1 => format!("oneof o{number} {{ {of} {rest}; {} g{number} = {}; }}", self.field_type(), number + 1),
            2 => format!("repeated {of} {rest};"),
            3 => format!(
                "repeated {} {rest} [packed = {}];",
                self.word("E double sint32 fixed32"),
                self.word("true false")
            ),
            4 | 5 if is_proto3 => format!("{of} {rest};"),
            4 => format!("required {} {rest};", self.word(KEYS)),
            5 => format!("{} group G{number} = {number} {{ optional {of} x = 1; }}", self.word("optional repeated")),
            _ => format!("optional {of} {rest};"),
        }
    }

    /// Returns a schema, and an older one that lacks some of its fields.
    fn schemas(&mut self) -> [String; 2] {
        let syntax = self.word("proto2 proto3");
        let imports: String =
            IMPORTS.split(' ').map(|name| format!("import 'google/protobuf/{name}.proto';")).collect();
        let mut texts =
            [(); 2].map(|()| format!("syntax = '{syntax}'; package p; {imports} enum E {{ Z = 0; N = -1; }}"));
        for message in 0..3 {
            let fields =
                [40, 1, 3, 300, 5, 7, 536_870_900].map(|it| (self.field(it, syntax == "proto3"), self.below(4) > 0));
            for (text, is_newer) in texts.iter_mut().zip([true, false]) {
                let fields: String = fields.iter().filter(|it| is_newer || it.1).map(|it| it.0.as_str()).collect();
                text.push_str(&format!("message M{message} {{ {fields} }}"));
            }
        }
        texts
    }

    fn value(&mut self, kind: &Kind, depth: usize) -> Value {
        let bits = self.bits();
        match kind {
            Kind::Double => Value::F64(Some(f64::from_bits(bits)).filter(|it| !it.is_nan()).unwrap_or(f64::INFINITY)),
            Kind::Float => Value::F32(Some(f32::from_bits(bits as u32)).filter(|it| !it.is_nan()).unwrap_or(0.1)),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(bits as i32),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(bits as i64),
            Kind::Uint32 | Kind::Fixed32 => Value::U32(bits as u32),
            Kind::Uint64 | Kind::Fixed64 => Value::U64(bits),
            Kind::Bool => Value::Bool(bits & 1 == 1),
            Kind::String => Value::String(self.word("a a_b.c \"é\\\n\0😀 NaN").repeat([0, 1, 1, 70][self.below(4)])),
            Kind::Bytes => Value::Bytes(bits.to_le_bytes()[..self.below(9)].to_vec().into()),
            Kind::Enum(_) => Value::EnumNumber(self.below(3) as i32 - 1),
            Kind::Message(descriptor) => Value::Message(self.message(descriptor, depth + 1)),
        }
    }

    fn message(&mut self, descriptor: &MessageDescriptor, depth: usize) -> DynamicMessage {
        let mut message = DynamicMessage::new(descriptor.clone());
        for field in descriptor.fields() {
            if field.cardinality() != Cardinality::Required && self.below(4) <= depth {
                continue;
            }
            let (kind, count) = (field.kind(), 1 + self.below(3));
            let value = if field.is_map() {
                let [key, value] = [1, 2].map(|number| kind.as_message().unwrap().get_field(number).unwrap().kind());
                let mut entry = |_| (self.value(&key, depth).into_map_key().unwrap(), self.value(&value, depth));
                let entries: Vec<(MapKey, Value)> = (0..count).map(&mut entry).collect();
                Value::Map(entries.into_iter().collect())
            } else if field.is_list() {
                Value::List((0..count).map(|_| self.value(&kind, depth)).collect())
            } else {
                self.value(&kind, depth)
            };
            message.set_field(&field, value);
        }
        message
    }

    fn damage(&mut self, bytes: &[u8], alphabet: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        for _ in 0..=self.below(2) {
            let (at, new) = (self.below(bytes.len() + 1), alphabet[self.below(alphabet.len())]);
            bytes.splice(at..bytes.len().min(at + self.below(3)), [new].into_iter().take(self.below(3)));
        }
        bytes
    }
}

fn first_message(text: &str) -> MessageDescriptor {
    let mut pool = DescriptorPool::global();
    pool.add_file_descriptor_proto(File::from_source("a.proto", text).unwrap().file_descriptor_proto().clone())
        .unwrap();
    // The library heeds `packed` only in a descriptor whose options are already interpreted.
    let (descriptor, mut pool) = (pool.get_file_by_name("a.proto").unwrap().encode_to_vec(), DescriptorPool::global());
    pool.decode_file_descriptor_proto(&*descriptor).unwrap();
    pool.get_message_by_name("p.M0").unwrap()
}

/// Returns what the library reads. It tells a default that is written from one that is not, until it has written the message itself.
fn read(descriptor: &MessageDescriptor, bytes: &[u8]) -> DynamicMessage {
    let read = |bytes: &[u8]| DynamicMessage::decode(descriptor.clone(), bytes).unwrap();
    read(&read(bytes).encode_to_vec())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: crate::extent::pick(6, 24),
        failure_persistence: None,
        max_shrink_iters: 0,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_message_passes_through_json_unchanged_also_under_an_older_schema(seed: u64) {
        let mut dice = Dice::new(seed);
        let [newer, older] = dice.schemas();
        let descriptor = first_message(&newer);
        let registered = STANDARD.encode(descriptor.parent_file().encode_to_vec());
        let schemas = [parse(&newer), parse(&older), parse(&parse(&registered).canonical())];
        for _ in 0..6 {
            // Two messages in a row are one message, with fields that are repeated and out of order.
            let bytes: Vec<_> = (0..=dice.below(2)).flat_map(|_| dice.message(&descriptor, 0).encode_to_vec()).collect();
            let expected = read(&descriptor, &bytes);
            for schema in &schemas {
                let json = decode(schema, &bytes).unwrap();
                let encoded = encode(schema, &json, Some(&bytes)).unwrap();
                prop_assert!(read(&descriptor, &encoded) == expected, "{newer}\n{json}");
                prop_assert_eq!(decode(schema, &encode(schema, &json, None).unwrap()).unwrap(), json);
            }
            prop_assert_eq!(decode(&schemas[0], &bytes), decode(&schemas[2], &expected.encode_to_vec()));
        }
    }

    #[test]
    fn exact_json_gives_the_same_bytes_for_any_message_of_any_version(seed: u64) {
        let mut dice = Dice::new(seed);
        let [newer, older] = dice.schemas();
        let (pool, mut topic) = (first_message(&newer).parent_pool().clone(), Topic::new(crate::Format::Protobuf, &[&newer, &older]));
        for (id, index) in (1..=2).flat_map(|id| (0..3).map(move |index| (id, index))) {
            let descriptor = pool.get_message_by_name(&format!("p.M{index}")).unwrap();
            let bytes: Vec<_> = (0..=dice.below(2)).flat_map(|_| dice.message(&descriptor, 0).encode_to_vec()).collect();
            let json = topic.round_trip(&crate::wire::frame(id, Some(&[index])), &bytes);
            let beginning = format!(r#"{{"schema":{id},"message":"p.M{index}","value":"#);
            prop_assert!(json.starts_with(&beginning), "{}", json);
        }
    }

    #[test]
    fn the_texts_and_the_descriptor_of_a_schema_are_stable(seed: u64) {
        let [text, _] = Dice::new(seed).schemas();
        let (schema, mut pool) = (parse(&text), DescriptorPool::global());
        let (serialized, normalized) = (schema.serialized().unwrap(), schema.normalized());
        prop_assert_eq!(parse(&schema.canonical()).canonical(), schema.canonical());
        prop_assert_eq!(parse(&normalized).normalized(), normalized);
        prop_assert_eq!(parse(&serialized).incompatibilities(&schema), []);
        pool.decode_file_descriptor_proto(&*STANDARD.decode(serialized).unwrap()).unwrap();
        let fields = |message: MessageDescriptor| -> Vec<_> {
            message.fields().map(|it| (it.name().to_owned(), it.is_map(), it.is_group(), it.is_packed(), it.supports_presence())).collect()
        };
        prop_assert_eq!(fields(pool.get_message_by_name("p.M0").unwrap()), fields(first_message(&text)));
    }

    #[test]
    fn damaged_input_is_refused_or_converted_faithfully(seed: u64) {
        let mut dice = Dice::new(seed);
        let [text, older] = dice.schemas();
        let (schema, all_bytes) = (parse(&older), Vec::from_iter(0..=255));
        let bytes = dice.message(&first_message(&text), 0).encode_to_vec();
        let json = decode(&schema, &bytes).unwrap();
        for _ in 0..40 {
            let damaged = dice.damage(&bytes, &all_bytes);
            if let Ok(json) = decode(&schema, &damaged) {
                prop_assert_eq!(decode(&schema, &encode(&schema, &json, Some(&damaged)).unwrap()).unwrap(), json);
            }
            let damaged = dice.damage(json.as_bytes(), b"{}[]\",:-.e019n ");
            if let Ok(encoded) = encode(&schema, &String::from_utf8_lossy(&damaged), Some(&bytes)) {
                prop_assert!(decode(&schema, &encoded).is_ok());
            }
        }
        let descriptor = STANDARD.decode(schema.serialized().unwrap()).unwrap();
        for _ in 0..3 {
            let damaged = String::from_utf8(dice.damage(text.as_bytes(), b"{}[]<>()=;.,'/*-\\ 0a")).unwrap();
            for other in [damaged, STANDARD.encode(dice.damage(&descriptor, &all_bytes))].iter().flat_map(|it| parse_with(it, &[])) {
                prop_assert_eq!(parse(&other.canonical()).canonical(), other.canonical());
            }
        }
    }
}
