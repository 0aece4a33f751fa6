//! The plugin `enrich`: adds the value that a key has in a compacted topic to a record. `README.md` is its reference.

use millrace::describe::Help;
use millrace::{Change, Record};
use toolkit::enrichment;

fn help() -> Help {
    let example = concat!(r#"table = { topic = "users" }"#, "\n", r#"config = { field = "FIELD", into = "user" }"#);
    Help::new("Adds a value from a compacted topic.", include_str!("../config.schema.json"), example)
}

#[millrace::transform(describe = enrichment::describe(config), help = help())]
fn enrich(record: &Record, config: &enrichment::Config) -> Change {
    enrichment::add(record, config, &|key| Ok(millrace::look_up(key)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::testing::set_table;
    use toolkit::testing::{CONTENT, Tested};

    #[test]
    fn the_examples_of_the_readme_are_true() {
        set_table(&[
            ("7", r#"{"name":"Ada"}"#),
            ("k", "true"),
            ("8", "Bob"),
            (r#"{"no":9}"#, "1"),
            (r#"{"no":"a"}"#, "2"),
        ]);
        Tested(enrich).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn the_field_is_found_in_awkward_values() {
        set_table(&[(CONTENT, "1")]);
        Tested(enrich).check_awkward(r#"{ field = "a", into = "found" }"#, |result| result.ends_with(r#""found":1}"#));
    }
}
