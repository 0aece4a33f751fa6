//! The plugin `enrich-as-of`: adds the value that a key had at the time of a record. `README.md` is its reference.

use millrace::describe::Help;
use millrace::{Change, Record};
use toolkit::enrichment;

fn help() -> Help {
    let example = concat!(
        r#"table = { topic = "rates", history = "7d" }"#,
        "\n",
        r#"config = { field = "FIELD", into = "rate" }"#
    );
    Help::new(
        "Adds the value that a key had at the time of the record.",
        include_str!("../../enrich/config.schema.json"),
        example,
    )
}

#[millrace::transform(describe = enrichment::describe(config), help = help())]
fn enrich(record: &Record, config: &enrichment::Config) -> Change {
    enrichment::add(record, config, &|key| millrace::look_up_at(key, record.timestamp()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::testing::set_table_history;
    use std::time::Duration;
    use toolkit::testing::Tested;

    /// The timestamp of the records in the examples.
    const TIME: i64 = 1_700_000_000_000;

    #[test]
    fn the_examples_of_the_readme_are_true() {
        let rows = [
            ("EUR", TIME - 1, Some("1.07")),
            ("EUR", TIME + 1, Some("1.08")),
            ("GBP", TIME + 1, Some("1.24")),
            ("HRK", TIME - 1, Some("0.14")),
            ("HRK", TIME, None),
        ];
        set_table_history(&rows, Duration::from_secs(1));
        Tested(enrich).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn a_record_that_is_older_than_the_history_is_rejected_whatever_missing_says() {
        set_table_history(&[("k", TIME + 1001, Some("1"))], Duration::from_secs(1));
        let result = Tested(enrich).run(r#"{ into = "row", missing = "keep" }"#, "{}");
        assert_eq!(result, "rejected: the look-up is older than the history of the table");
    }
}
