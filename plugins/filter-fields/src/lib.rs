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
use scan::condition;

#[millrace::filter(caller = config.uses_caller, describe = config.describe())]
fn keep(record: &Record, filter: &Filter) -> Result<bool, String> {
    filter.keeps(record)
}
