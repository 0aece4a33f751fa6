//! What a running node reports about itself: its problems, its metrics, and the figures that the HTTP API shows.

mod assignments;
mod backlog;
mod connections;
pub mod counters;
mod ends;
pub mod problems;
mod reporter;
mod scrape;
mod support;

pub use backlog::BacklogCounter;
pub use reporter::NodeReporter;
pub use scrape::Scraper;
pub use support::ShownOptions;
