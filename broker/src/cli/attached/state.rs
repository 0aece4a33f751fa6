//! `millrace state`: reads the committed state of an aggregate from its changelog.

use super::{FollowerName, find_topic};
use crate::cli::client::KafkaConnection;
use crate::cli::error::CliError;
use crate::cli::escape::on_one_line;
use crate::cli::kafka::Record;
use crate::cli::output::Output;
use clap::{Args, Subcommand};
use millrace_api::StateEntry;
use millrace_api::as_json;
use millrace_follow::{ENTRY_PREFIX, EXPIRES_HEADER};
use serde_json::json;
use std::collections::BTreeMap;

/// `millrace state …`
#[derive(Debug, Subcommand)]
pub enum StateCommand {
    /// Print partition, key and value for each partition whose state has a key.
    Get {
        /// The state.
        #[command(flatten)]
        of: StateOptions,
        /// The key, as `millrace state scan` shows it
        key: String,
    },
    /// Print partition, key and value of all entries, in this order.
    #[command(after_help = "Example:\n  millrace state scan clicks --prefix window/")]
    Scan {
        /// The state.
        #[command(flatten)]
        of: StateOptions,
        /// Print only the keys that begin with this text
        #[arg(long, value_name = "TEXT")]
        prefix: Option<String>,
    },
}

/// The state that is read.
#[derive(Clone, Debug, Args)]
pub struct StateOptions {
    #[command(flatten)]
    plugin: FollowerName,
    /// Read only the state of this partition
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// `millrace state get` and `scan`
pub fn run(command: &StateCommand, output: &mut Output) -> Result<(), CliError> {
    let (StateCommand::Get { of, .. } | StateCommand::Scan { of, .. }) = command;
    let is_wanted = |found: &&[u8]| match command {
        StateCommand::Get { key, .. } => on_one_line(found) == *key,
        StateCommand::Scan { prefix, .. } => {
            prefix.as_ref().is_none_or(|prefix| on_one_line(found).starts_with(prefix))
        }
    };
    let plugins = find_topic(&of.plugin.topic, &of.connection.http)?.plugins;
    let follow = of.plugin.find(&plugins, "with state", |follow| follow.state_bytes.is_some())?;
    let changelog = follow.changelog(&of.plugin.topic);
    of.connection.run(async |mut kafka| {
        kafka.read_committed();
        let mut found = 0;
        for (partition, range) in kafka.ranges(&changelog, of.partition).await? {
            let mut entries = BTreeMap::new();
            let apply = |record: Record| {
                let key = record.key.as_deref().and_then(|key| key.strip_prefix(ENTRY_PREFIX)).filter(is_wanted);
                match key.map(<[u8]>::to_vec) {
                    Some(key) if record.value.is_some() => drop(entries.insert(key, record)),
                    Some(key) => drop(entries.remove(&key)),
                    None => {}
                }
            };
            kafka.read(&changelog, partition, range, apply).await?;
            found += entries.len();
            entries.iter().for_each(|(key, record)| output.line(shown(key, record, of.connection.http.json)));
        }
        match command {
            StateCommand::Get { key, .. } if found == 0 => {
                let error = CliError::not_found(format!("the state of {} has no key {key}", follow.name));
                Err(error.next("list its keys with `millrace state scan`"))
            }
            _ => Ok(()),
        }
    })
}

fn shown(key: &[u8], record: &Record, json: bool) -> String {
    let (partition, value) = (record.partition, record.value.as_deref());
    if json {
        let expires = record.header(EXPIRES_HEADER).and_then(|time| time.parse::<i64>().ok());
        json!(StateEntry { expires, key: as_json(Some(key)), partition, value: as_json(value) }).to_string()
    } else {
        format!("{partition}\t{}\t{}", on_one_line(key), on_one_line(value.unwrap_or_default()))
    }
}
