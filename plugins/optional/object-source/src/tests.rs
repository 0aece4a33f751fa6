use super::*;
use millrace::connector::read_config;
use object_storage::testing::Memory;
use parquet::data_type::Int64Type;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;

/// A storage, and the offsets that the broker would keep.
#[derive(Default)]
struct Fixture {
    storage: Rc<Memory>,
    saved: Offsets,
    settings: Vec<(&'static str, &'static str)>,
}

impl Fixture {
    /// Opens a task, and polls until it has records or is idle. Returns their values, or the reasons of their rejection.
    fn step(&mut self) -> Vec<String> {
        let settings = [&[("directory", "/d"), ("topic", "t")], &self.settings[..]].concat();
        let options = read_config::<Config>(config::FIELDS, &settings).unwrap().options().unwrap();
        let mut source = ObjectSource::new(self.storage.clone(), options, &self.saved).unwrap();
        let mut polled = Polled::default();
        while polled.is_empty() && !matches!(source.phase, Phase::Waiting(_)) {
            source.poll(Duration::ZERO, &mut polled).unwrap();
        }
        polled.save_to(&mut self.saved);
        polled.records().map(|(_, record, reason)| reason.or(record.text()).unwrap().to_owned()).collect()
    }

    /// Reads all that is new, with a new task after each poll that has records.
    fn read(&mut self) -> Vec<String> {
        std::iter::repeat_with(|| self.step()).take_while(|values| !values.is_empty()).flatten().collect()
    }
}

fn parquet_of(groups: &[std::ops::Range<i64>]) -> Vec<u8> {
    let schema = parse_message_type("message m { required int64 n; }").unwrap();
    let mut file = SerializedFileWriter::new(Vec::new(), schema.into(), Default::default()).unwrap();
    for numbers in groups {
        let mut group = file.next_row_group().unwrap();
        let mut column = group.next_column().unwrap().unwrap();
        column.typed::<Int64Type>().write_batch(&Vec::from_iter(numbers.clone()), None, None).unwrap();
        column.close().unwrap();
        group.close().unwrap();
    }
    file.into_inner().unwrap()
}

#[test]
fn objects_are_read_once_by_time_and_the_offsets_stay_bounded() {
    let mut fixture = Fixture { settings: vec![("history.size", "3")], ..Fixture::default() };
    (0..10).for_each(|time| fixture.storage.insert(&format!("k{}", 9 - time), time, time.to_string()));
    ["_a/b", "a/.b", "_SUCCESS"].into_iter().for_each(|key| fixture.storage.insert(key, 5, "0"));
    assert_eq!(fixture.read().concat(), "0123456789");
    assert_eq!(fixture.saved.0.len(), 4);
    fixture.storage.insert("late", 7, "77");
    fixture.storage.insert("too-late", 5, "55");
    assert_eq!(fixture.read(), ["77"]);
}

#[test]
fn an_object_is_read_again_only_if_its_content_changes() {
    let mut fixture = Fixture { settings: vec![("history.size", "1")], ..Fixture::default() };
    for (key, time, content, expected) in
        [("a", 1, "1", "1"), ("a", 2, "2", "2"), ("a", 3, "2", ""), ("b", 4, "3", "3")]
    {
        fixture.storage.insert(key, time, content);
        assert_eq!(fixture.read().concat(), expected);
    }
}

#[test]
fn lines_continue_at_the_saved_byte_and_awkward_ones_are_rejected() {
    let mut fixture = Fixture::default();
    let good: Vec<_> = (0..3000).map(|number| format!("\"{number:0999}\"")).collect();
    fixture.storage.insert("a", 0, format!("\u{feff}{}\r\n\n{}\n{{\n7", good.join("\n"), "1".repeat(3 << 20)));
    let values = fixture.read();
    assert!(values[..3000] == good);
    assert_eq!(values[3000], "a at 3006005: the line is longer than `line.max.bytes`");
    assert!(values[3001].contains("not JSON") && values[3002..] == ["7"]);
}

#[test]
fn marks_encodings_and_line_ends_make_no_difference() {
    let values = Vec::from_iter((0..9000).map(|number| format!("\"ü{number:099}\"")));
    for (mark, end) in [("\u{feff}", "\r\n"), ("", "\r")] {
        let text = format!("{mark}{}", values.join(end));
        let marked = format!("\u{feff}{}", values.join(end));
        for bytes in [marked.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.into_bytes()] {
            let mut fixture = Fixture::default();
            fixture.storage.insert("a", 0, bytes);
            assert!(fixture.read() == values, "{end:?}");
        }
    }
    let mut fixture = Fixture::default();
    fixture.storage.insert("a", 0, b"\x1f\x8b\x08\n1\n".to_vec());
    assert_eq!(fixture.read(), ["a at 0: the object is compressed with gzip; unpack it first"]);
}

#[test]
fn an_object_that_is_replaced_while_it_is_read_begins_anew() {
    let mut fixture = Fixture::default();
    fixture.storage.insert("a", 0, "1\n".repeat(50_000));
    assert!(fixture.step().len() < 50_000);
    fixture.storage.insert("a", 1, "2");
    assert_eq!(fixture.read(), ["2"]);
}

#[test]
fn an_object_that_disappears_and_comes_back_continues_where_it_was() {
    let mut fixture = Fixture::default();
    fixture.storage.insert("a", 0, "1\n".repeat(50_000));
    let (before, objects) = (fixture.step().len(), fixture.storage.objects.take());
    assert!(fixture.read().is_empty());
    fixture.storage.objects.replace(objects);
    assert_eq!(before + fixture.read().len(), 50_000);
}

#[test]
fn rows_continue_inside_a_row_group() {
    let mut fixture = Fixture { settings: vec![("format", "parquet")], ..Fixture::default() };
    fixture.storage.insert("a", 0, parquet_of(&[0..5, 5..5, 5..30_000, 30_000..30_001]));
    assert!(fixture.read() == Vec::from_iter((0..30_001).map(|number| format!("{{\"n\":{number}}}"))));
}

#[test]
fn an_unreadable_object_becomes_one_rejected_record() {
    let settings = vec![("format", "parquet"), ("row.group.max.bytes", "999")];
    let mut fixture = Fixture { settings, ..Fixture::default() };
    let cases = [
        (b"{}".to_vec(), "is not Parquet"),
        (b"PAR1\xff\xff\xff\xffPAR1".to_vec(), "the footer has"),
        (b"PAR1\xff\xff\x02\0\0\0PAR1".to_vec(), "damaged"),
        (parquet_of(&[0..1, 0..999]), "raise `row.group.max.bytes`"),
    ];
    for (time, (bytes, expected)) in (0..).zip(cases) {
        fixture.storage.insert("a", time, bytes);
        let values = fixture.read();
        assert!(values.len() == 1 && values[0].contains(expected), "{values:?}");
    }
}
