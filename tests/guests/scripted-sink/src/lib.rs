//! A sink for tests. It appends a line `TOPIC PARTITION OFFSET VALUE` to a file for each record, and obeys some values:
//!
//! | value | effect |
//! |---|---|
//! | `reject` | it is rejected |
//! | `retry`, `uncertain` | it and all later records have this outcome until the file `FILE.accept` exists |
//! | `hold` | it and all later records are buffered until a flush is forced |
//! | `fail` | the call fails with a retriable error until the file `FILE.accept` exists |
//! | `loop`, `sleep`, `allocate`, `panic` | the call does that, and does not return |

use millrace::connector::{Error, Field, Position, Sink, SinkRecords, Task, Unconfirmed};
use std::fs::{self, File};
use std::hint::black_box;
use std::io::Write as _;

#[derive(serde::Deserialize)]
struct Config {
    file: String,
    keeps_positions: bool,
}

struct Lines {
    config: Config,
    file: File,
    buffered: String,
    held: Vec<Position>,
}

impl Sink for Lines {
    type Config = Config;
    const FIELDS: &[Field] = &[
        Field::text("file", "The file.").required(),
        Field::boolean("keeps.positions", "Whether the file decides where the task continues.").default("false"),
    ];

    fn open(config: Config, _: &Task, _: &[Position]) -> Result<Self, Error> {
        let file = File::options().create(true).append(true).open(&config.file)?;
        Ok(Self { config, file, buffered: String::new(), held: Vec::new() })
    }

    fn positions(&self) -> Vec<Position> {
        let text = fs::read_to_string(&self.config.file).ok().filter(|_| self.config.keeps_positions);
        let after = |line: &str| {
            let mut words = line.split(' ');
            let (topic, partition) = (words.next()?.to_owned(), words.next()?.parse().ok()?);
            Some(Position { topic, partition, offset: words.next()?.parse::<i64>().ok()? + 1 })
        };
        text.unwrap_or_default().lines().filter_map(after).collect()
    }

    fn put(&mut self, records: SinkRecords<'_>, unconfirmed: &mut Unconfirmed) -> Result<(), Error> {
        let SinkRecords { topic, partition, .. } = records;
        let refuses = fs::metadata(format!("{}.accept", self.config.file)).is_err();
        for (index, (offset, record)) in records.iter().enumerate() {
            let (value, rest) = (record.text().unwrap_or("null"), index..records.offsets.len());
            match value {
                "reject" => unconfirmed.reject(index, "as ordered"),
                "retry" if refuses => unconfirmed.retry(rest, "not now"),
                "uncertain" if refuses => unconfirmed.uncertain(rest, "no answer"),
                "fail" if refuses => return Err(Error::retriable("the target is down")),
                "loop" => while black_box(true) {},
                "sleep" => std::thread::sleep(std::time::Duration::from_secs(3600)),
                "allocate" => loop {
                    black_box(vec![1_u8; 1 << 20].leak());
                },
                "panic" => panic!("as ordered"),
                _ => self.buffered += &format!("{topic} {partition} {offset} {value}\n"),
            }
            match value {
                "hold" => self.held.push(Position { topic: topic.to_owned(), partition, offset }),
                "retry" | "uncertain" if refuses => break,
                _ if self.held.is_empty() => self.file.write_all(std::mem::take(&mut self.buffered).as_bytes())?,
                _ => {}
            }
        }
        Ok(())
    }

    fn flush(&mut self, force: bool) -> Result<Vec<Position>, Error> {
        if force {
            self.file.write_all(std::mem::take(&mut self.buffered).as_bytes())?;
            self.held.clear();
        }
        Ok(self.held.clone())
    }
}

millrace::sink!(Lines);
