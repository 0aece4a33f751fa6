//! `millrace cluster config`: the configs of a broker.

use clap::{Args, Subcommand};
use millrace_api::{ConfigInfo, ConfigSource};
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, cell, printable};
use millrace_config::suggest::did_you_mean;

/// `millrace cluster config …`
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// List the configs of a broker, each with its value and where that is set. Secrets have no value.
    List(BrokerOptions),
    /// Print the value of one config of a broker.
    Get {
        /// The config, such as log.retention.ms
        name: String,
        /// The broker.
        #[command(flatten)]
        broker: BrokerOptions,
    },
}

/// The broker whose configs are shown.
#[derive(Clone, Debug, Args)]
pub struct BrokerOptions {
    /// The id of the broker [default: the node that gets the command]
    #[arg(long, value_name = "ID")]
    node: Option<i32>,
    #[command(flatten)]
    connection: Connection,
}

pub(super) fn run(command: &ConfigCommand, output: &mut Output) -> Result<(), CliError> {
    let (ConfigCommand::List(broker) | ConfigCommand::Get { broker, .. }) = command;
    let query = broker.node.map(|node| format!("?node={node}")).unwrap_or_default();
    let all: Vec<ConfigInfo> = Client::new(&broker.connection)?.get(&format!("/v1/broker-configs{query}"))?;
    if let ConfigCommand::Get { name, .. } = command {
        let Some(config) = all.iter().find(|it| it.name == *name) else {
            let hint = did_you_mean(name, all.iter().map(|it| it.name.as_str()));
            return Err(CliError::not_found(format!("the broker has no config {}{hint}", printable(name))));
        };
        if broker.connection.json {
            return output.json(config);
        }
        output.line(printable(&cell(config.value.as_deref())));
    } else if broker.connection.json {
        return output.json(&all);
    } else {
        let row = |it: &ConfigInfo| vec![it.name.clone(), cell(it.value.as_deref()), source(it.source).to_owned()];
        output.table(&["config", "value", "source"], all.iter().map(row));
    }
    Ok(())
}

const fn source(source: ConfigSource) -> &'static str {
    match source {
        ConfigSource::Own | ConfigSource::Broker => "this broker",
        ConfigSource::Cluster => "all brokers",
        ConfigSource::NodeFile => "node file",
        ConfigSource::Default => "default",
    }
}
