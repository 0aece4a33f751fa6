//! `millrace quota`: lists, sets and removes quotas.

use super::change;
use clap::{Args, Subcommand};
use millrace_api::{AccessRequest, QuotaInfo};
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::Output;
use millrace_config::quota;
use millrace_config::quota::KEYS;
use millrace_metadata::security::{QuotaEntity, QuotaName};
use std::collections::BTreeMap;

/// The commands for quotas.
#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// List all quotas.
    List(Connection),
    /// Set quotas of a user, a client id or an address. Its other quotas stay.
    #[command(after_help = "\
Examples:
  millrace quota set --user shop --produce-rate 10MiB
  millrace quota set --user '*' --consume-rate 50MiB       each user that has no quota of its own
  millrace quota set --ip 10.0.0.7 --connection-rate 20")]
    Set(SetOptions),
    /// Remove quotas of a user, a client id or an address.
    Remove(RemoveOptions),
}

/// Those to whom quotas apply.
#[derive(Clone, Debug, Args)]
#[group(required = true)]
pub struct Entity {
    /// A user, or "*" for the default
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// A client id, or "*" for the default
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// An IP address, or "*" for the default
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<String>,
}

/// The values of quotas, each for one broker.
#[derive(Clone, Debug, Args)]
#[group(required = true)]
pub struct Values {
    /// The bytes that it may produce in a second on each broker, such as 10MiB
    #[arg(long, value_name = "SIZE")]
    produce_rate: Option<String>,
    /// The bytes that it may fetch in a second from each broker
    #[arg(long, value_name = "SIZE")]
    consume_rate: Option<String>,
    /// The time of its requests, in percent of one thread
    #[arg(long, value_name = "PERCENT")]
    request_percentage: Option<String>,
    /// The partitions that it may create or delete in a second
    #[arg(long, value_name = "NUMBER")]
    mutation_rate: Option<String>,
    /// The connections that an address may open in a second
    #[arg(long, value_name = "NUMBER")]
    connection_rate: Option<String>,
    /// The most that a user may hold of each shared resource of a node, such as the memory of plugins
    #[arg(long, value_name = "PERCENT")]
    share_percentage: Option<String>,
}

/// `millrace quota set`
#[derive(Clone, Debug, Args)]
pub struct SetOptions {
    #[command(flatten)]
    entity: Entity,
    #[command(flatten)]
    values: Values,
    #[command(flatten)]
    connection: Connection,
}

/// `millrace quota remove`
#[derive(Clone, Debug, Args)]
pub struct RemoveOptions {
    /// The quotas [default: all]
    #[arg(value_name = "QUOTA", value_parser = KEYS.map(|(name, _)| name))]
    quotas: Vec<String>,
    #[command(flatten)]
    entity: Entity,
    #[command(flatten)]
    connection: Connection,
}

impl Entity {
    fn parse(&self) -> Result<QuotaEntity, CliError> {
        quota::entity(self.user.as_deref(), self.client_id.as_deref(), self.ip.as_deref()).map_err(CliError::new)
    }
}

/// Runs a command.
pub fn run(command: &QuotaCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        QuotaCommand::List(connection) => {
            let quotas: Vec<QuotaInfo> = Client::new(connection)?.get("/v1/quotas")?;
            if connection.json {
                return output.json(&quotas);
            }
            show(&quotas, output);
            Ok(())
        }
        QuotaCommand::Set(SetOptions { entity, values, connection }) => {
            let (entity, mut set) = (entity.parse()?, BTreeMap::new());
            let Values {
                produce_rate,
                consume_rate,
                request_percentage,
                mutation_rate,
                connection_rate,
                share_percentage,
            } = values;
            let texts =
                [produce_rate, consume_rate, request_percentage, mutation_rate, connection_rate, share_percentage];
            for ((option, key), text) in KEYS.into_iter().zip(texts) {
                let Some(text) = text else { continue };
                let parsed = quota::parse(key, text, entity.ip.is_some());
                let value = parsed.map_err(|reason| CliError::new(format!("--{option}: {reason}")))?;
                set.insert(key.to_owned(), Some(value.get()));
            }
            change(connection, &AccessRequest::SetQuotas { entity, set }, output)
        }
        QuotaCommand::Remove(RemoveOptions { quotas, entity, connection }) => {
            let named = KEYS.into_iter().filter(|(name, _)| quotas.is_empty() || quotas.iter().any(|it| it == name));
            let set = named.map(|(_, key)| (key.to_owned(), None)).collect();
            change(connection, &AccessRequest::SetQuotas { entity: entity.parse()?, set }, output)
        }
    }
}

pub(super) fn show(quotas: &[QuotaInfo], output: &mut Output) {
    let name = |name: &Option<QuotaName>| match name {
        Some(QuotaName::Named(name)) => name.clone(),
        Some(QuotaName::Default) => "*".to_owned(),
        None => "-".to_owned(),
    };
    let rows = quotas.iter().flat_map(|QuotaInfo { entity, values, .. }| {
        values.iter().map(|(key, value)| {
            let (key, value) = quota::show(key, *value);
            vec![name(&entity.user), name(&entity.client_id), name(&entity.ip), key.to_owned(), value]
        })
    });
    output.table(&["user", "client-id", "ip", "quota", "value"], rows);
}
