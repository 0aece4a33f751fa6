//! The schemas of a broker, for the commands that read and write typed records.

mod topic;

pub use topic::catalog_of_topic;
