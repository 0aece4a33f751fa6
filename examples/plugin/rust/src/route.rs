//! Writes the records whose value contains the text `contains` of the config to the topic `then`, and the others to `otherwise`.

use memchr::memmem;
use millrace::{Output, Record};

#[derive(serde::Deserialize)]
struct Config {
    contains: String,
    then: Output,
    otherwise: Output,
}

#[millrace::route]
fn choose(record: &Record, config: &Config) -> Vec<Output> {
    // A record without a value is a tombstone. It deletes its key, which either topic may have.
    let Some(value) = record.value() else { return vec![config.then, config.otherwise] };
    let found = memmem::find(value, config.contains.as_bytes());
    vec![if found.is_some() { config.then } else { config.otherwise }]
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::testing::{TestBatch, TestRecord, set_outputs};

    #[test]
    fn the_text_chooses_the_topic() {
        set_outputs(&["errors", "others"]);
        let [then, otherwise] = ["errors", "others"].map(|topic| Output::named(topic).unwrap());
        let config = Config { contains: "error".to_owned(), then, otherwise };
        let batch = TestBatch::from([TestRecord::new().value("an error"), TestRecord::new().value("all is well")]);
        assert_eq!(choose(&batch.record(0), &config), [then]);
        assert_eq!(choose(&batch.record(1), &config), [otherwise]);
        assert_eq!(choose(&TestBatch::from([TestRecord::new().key("deleted")]).record(0), &config), [then, otherwise]);
    }
}
