//! The plugin `filter-fields`: keeps the records that meet a condition. `README.md` is its reference.

mod caller;
mod config;
mod constant;
#[cfg(test)]
#[path = "../../readme.rs"]
mod readme;
mod record;

use config::Filter;
use json_scan as scan;
use millrace::Record;
use millrace::describe::Help;
use scan::condition;

fn help() -> Help {
    let example = r#"config = { where = "FIELD == VALUE" }"#;
    Help::new("Keeps the records that meet a condition.", include_str!("../config.schema.json"), example)
}

#[millrace::filter(caller = config.uses_caller, describe = config.describe(), help = help())]
fn keep(record: &Record, filter: &Filter) -> Result<bool, String> {
    filter.keeps(record)
}
