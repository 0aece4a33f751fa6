//! Writes a numbered record at each interval. Replace the counter with a position in the other system.

use millrace::connector::{Error, Field, Offsets, Polled, Source, SourceRecord, Task};
use millrace::serde_json::{Value, json};
use std::time::Duration;

#[derive(serde::Deserialize)]
struct Config {
    topic: String,
    /// The setting `interval.ms`.
    interval_ms: u64,
}

struct Counter {
    config: Config,
    next: u64,
}

/// Names what is read, such as a table or a file. Each source partition has its own offset.
fn partition() -> Value {
    json!({"counter": "main"})
}

impl Source for Counter {
    type Config = Config;
    const FIELDS: &[Field] = &[
        Field::text("topic", "The topic.").required(),
        Field::integer("interval.ms", "The time between two records.").default("1000"),
    ];

    fn open(config: Config, _: &Task, saved: &Offsets) -> Result<Self, Error> {
        let next = saved.get(&partition()).and_then(|offset| offset["next"].as_u64()).unwrap_or(0);
        println!("continuing at {next}");
        Ok(Self { config, next })
    }

    fn poll(&mut self, _wait: Duration, polled: &mut Polled) -> Result<(), Error> {
        polled.push(&self.config.topic, SourceRecord::value(format!("record {}", self.next).as_bytes()));
        self.next += 1;
        // The broker stores the records and the offset in one transaction.
        polled.offset(&partition(), &json!({"next": self.next}));
        polled.idle(Duration::from_millis(self.config.interval_ms));
        Ok(())
    }
}

millrace::source!(Counter);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_task_continues_at_the_saved_offset() {
        let (task, mut saved) = (Task { connector: "test".to_owned(), index: 0, count: 1 }, Offsets::default());
        for expected in ["record 0", "record 1"] {
            let (config, mut polled) = (Config { topic: "numbers".to_owned(), interval_ms: 0 }, Polled::default());
            Counter::open(config, &task, &saved).unwrap().poll(Duration::ZERO, &mut polled).unwrap();
            let records: Vec<_> = polled.records().map(|(topic, record, _)| (topic, record.text())).collect();
            assert_eq!(records, [("numbers", Some(expected))]);
            polled.save_to(&mut saved);
        }
    }
}
