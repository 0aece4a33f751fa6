//! Tables through `file-source` and `file-sink`, as spreadsheets save and open them. The unit tests of the connectors have more forms.

use std::fs;
use std::path::Path;

use millrace_tests::broker::Broker;
use millrace_tests::patience::until;
use millrace_tests::record::Record;
use serde_json::{Value, json};

use crate::support::{committed, deploy, produce, task_in_state};

/// Returns the config of a source for the CSV files that match a pattern.
fn source(directory: &Path, pattern: &str, topic: &str) -> Value {
    json!({
        "connector.class": "file-source", "file.pattern": directory.join(pattern), "format": "csv", "topic": topic,
        "poll.interval.ms": "20", "grants.read": directory,
    })
}

fn values(broker: &Broker, topic: &str, count: usize) -> Vec<Value> {
    let seen = until(|| committed(&broker.bootstrap(), topic), |seen| seen.len() >= count);
    seen.iter().map(|seen| serde_json::from_slice(seen.record.value.as_deref().unwrap()).unwrap()).collect()
}

#[test]
fn a_table_is_masked_and_cast_like_the_clean_file_or_stops_the_task() {
    let (broker, directory) = (Broker::start(), tempfile::tempdir().unwrap());
    let clean = "id,Straße,n\r\n1,Hauptweg,\r\n";
    let texts = [
        clean.to_owned(),
        clean.replace(',', ";"),
        clean.replace(',', ", "),
        format!("sep=|\r\n{}", clean.replace(',', "|")),
        format!("Customers,,\r\n{clean}"),
        clean.trim_end().to_owned(),
    ];
    let utf16 = format!("\u{feff}{}", clean.replace(',', "\t")).encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (number, bytes) in texts.map(String::into_bytes).into_iter().chain([utf16]).enumerate() {
        fs::write(directory.path().join(format!("{number}.csv")), bytes).unwrap();
    }
    fs::write(directory.path().join("latin.txt"), Vec::from_iter(clean.chars().map(|it| u8::try_from(it).unwrap())))
        .unwrap();
    let config = |pattern| {
        let mut config = source(directory.path(), pattern, "rows");
        config["transforms"] = json!("mask,cast");
        config["transforms.mask.type"] = json!("mask-fields");
        config["transforms.mask.config"] = json!(r#"{"fields": ["Straße"]}"#);
        config["transforms.cast.type"] = json!("cast-fields");
        config["transforms.cast.config"] = json!(r#"{"fields": {"id": "integer", "n": "float"}}"#);
        config
    };
    deploy(broker.http(), "tables", config("*.csv"));
    let mut latin = config("*.txt");
    deploy(broker.http(), "stopped", latin.clone());
    let trace = task_in_state(broker.http(), "stopped", "FAILED")["trace"].to_string();
    assert!(
        trace.contains("latin.txt: its header row in line 1 is not UTF-8") && trace.contains("`encoding`"),
        "{trace}"
    );
    latin["encoding"] = json!("windows-1252");
    deploy(broker.http(), "latin", latin);
    let rows = values(&broker, "rows", 8);
    assert!(rows[0]["id"] == 1 && rows[0]["n"].is_null() && rows[0]["Straße"] != "Hauptweg", "{}", rows[0]);
    assert_eq!(rows, vec![rows[0].clone(); 8]);
}

#[test]
fn what_the_sink_writes_for_a_spreadsheet_comes_back_through_the_source() {
    let (broker, directory) = (Broker::start(), tempfile::tempdir().unwrap());
    let texts =
        ["=1+1", "-2", "@a", "\tx", "007", "2026-01-31", "'007", "'t", "a\r\n\"b\",;\r", " Zoë 😀 ", "", "text"];
    let rows = texts.map(|text| json!({"text": text, "=same": if text == "text" { "=same" } else { text }}));
    produce(
        &broker.bootstrap(),
        "out",
        &rows.each_ref().map(|row| Record::new(None, Some(row.to_string().as_bytes()), 1)),
    );
    for (name, separator) in [("commas", ","), ("tabs", "tab")] {
        let file = directory.path().join(name);
        let config = json!({
            "connector.class": "file-sink", "topics": "out", "file": file, "format": "csv", "csv.separator": separator,
            "grants.write": directory.path(),
        });
        deploy(broker.http(), &format!("write-{name}"), config);
        deploy(broker.http(), &format!("read-{name}"), source(directory.path(), name, name));
        assert_eq!(values(&broker, name, rows.len()), rows);
        let written = fs::read_to_string(file).unwrap();
        assert!(written.contains("\r\n\"'=1+1\"") && written.contains("\r\n\"'007\""), "{written}");
    }
}
