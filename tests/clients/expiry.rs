//! An entry of the state expires at the time that a plugin has computed from its record, also if that is ahead of the stream time.

use crate::aggregates::read;
use crate::new_plugin::Author;
use millrace_tests::librdkafka::config;
use millrace_tests::patience::{Closing, PATIENCE, until};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use std::fs;

// Each of these plugins passes at most one record of a key in a minute.
const C: &str = r#"#include "millrace.h"
const char *plugin_configure(const char *config) { return 0; }
void plugin_aggregate(const millrace_record *record) {
    if (millrace_get(record->key).data) return;
    millrace_put(record->key, record->key, record->timestamp + 60000);
    millrace_emit();
}"#;
const GO: &str = r#"package main
import "example.com/once/millrace"
func once(record *millrace.Record, state millrace.State, _ *struct{}) error {
    if state.Get(record.Key()) == nil {
        state.Put(record.Key(), record.Key(), record.Timestamp()+60000)
        record.Emit()
    }
    return nil
}
func init() { millrace.Aggregate(once) }
func main() {}"#;
const PYTHON: &str = "import millrace
def once(record, state, config):
    if state.get(record.key) is None:
        state.put(record.key, record.key, record.timestamp + 60000)
        yield record
Lifecycle, Aggregate = millrace.aggregate_plugin(once)";
/// It also shows that an id keeps its digits.
const JAVASCRIPT: &str = r#"import { parse, stringify } from "./json.js";
import { plugin } from "./millrace.js";
import { state } from "./state.js";
export const { lifecycle, aggregate } = plugin({
  *aggregate(record) {
    if (state.get(record.key) !== null) return;
    state.put(record.key, record.key, record.timestamp + 60000);
    yield record.copy({ value: stringify(parse(record.text)) });
  },
});"#;
const ALERTS: &str = "[topic]\nname = 'alerts'\npartitions = 1\nconfig = { 'retention.ms' = -1 }\n\
    [[plugin]]\nuse = 'set-key'\nstage = 'follow'\noutputs = ['hosts']\nconfig.field = 'host'";
const FILE: &str = "[topic]\nname = 'hosts'\npartitions = 2\nconfig = { 'retention.ms' = -1 }\n\
    [[plugin]]\npath = 'once.wasm'\nstage = 'follow'\noutputs = ['passed']\nstate = '1MiB'\nlimits = { memory = '64MiB', time = '10s' }";

fn passes_one_record_in_each_minute(language: &str, file: &str, source: &str) {
    let Some(author) = Author::new() else { return };
    let project = author.creates("once", language, "aggregate");
    fs::write(project.join(file), source).unwrap();
    fs::write(project.join("topic.toml"), FILE).unwrap();
    author.types(
        "millrace plugin build && millrace topic create passed -p 1 -c retention.ms=-1 && millrace apply topic.toml",
        &project,
    );
    fs::write(project.join("alerts.toml"), ALERTS).unwrap();
    author.types("millrace apply alerts.toml", &project);
    let bootstrap = author.broker.bootstrap();
    let producer: Closing<BaseProducer> = config(&bootstrap).create().map(Closing::new).unwrap();
    let value = |second: i64| format!(r#"{{"host":"db","id":{}}}"#, i64::MAX - second);
    // The stream time begins with the first record. The others are far ahead of it.
    for (seconds, passed) in [(&[0][..], &[0][..]), (&[600, 630, 1200, 1800], &[0, 600, 1200, 1800])] {
        for second in seconds {
            let (value, time) = (value(*second), 1_700_000_000_000 + second * 1000);
            producer.send(BaseRecord::<str, str>::to("alerts").payload(&value).timestamp(time)).unwrap();
        }
        producer.flush(PATIENCE).unwrap();
        let last = seconds.last().copied().map(value);
        let found = until(|| read(&bootstrap, "passed"), |found| found.last().map(|it| it.1.clone()) == last);
        assert_eq!(Vec::from_iter(found.into_iter().map(|it| it.1)), Vec::from_iter(passed.iter().copied().map(value)));
    }
}

#[needs(clang)]
#[test]
fn in_c() {
    passes_one_record_in_each_minute("c", "plugin.c", C);
}

#[needs(go, node, python)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn in_go_javascript_and_python() {
    passes_one_record_in_each_minute("js", "plugin.js", JAVASCRIPT);
    passes_one_record_in_each_minute("go", "plugin.go", GO);
    passes_one_record_in_each_minute("python", "plugin.py", PYTHON);
}
