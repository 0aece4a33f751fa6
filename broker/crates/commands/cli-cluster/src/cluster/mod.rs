//! `millrace cluster`: the state of a cluster, its voters, and where its replicas are.

mod can_stop;
mod compare;
mod config;
mod moves;
mod recover;
mod scale;
mod status;
mod voters;

use clap::Subcommand;
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::Output;
use moves::{DrainOptions, ReassignOptions, RebalanceOptions};
use recover::RecoverOptions;
use serde_json::Value;
use status::StatusOptions;
use std::process::ExitCode;
use voters::ClusterNodeOptions;

/// `millrace metadata …`
#[derive(Debug, Subcommand)]
pub enum MetadataCommand {
    /// Print all metadata of the cluster as JSON: brokers, topics, partitions, configs, and plugins without their secrets.
    #[command(after_help = "\
Example:
  millrace metadata dump | jq '.topics[].name'")]
    Dump(Connection),
}

/// `millrace cluster …`
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the nodes, the partitions that are not completely replicated, and all problems.
    #[command(after_help = "\
         Examples:
  millrace cluster status
  millrace cluster status --exit-code && echo 'nothing needs attention'
  millrace cluster status --exit-code --only-replicas && echo 'every partition is in sync'")]
    Status(StatusOptions),
    /// Check that the cluster can do without a node during its restart. Exits with 3 if not.
    #[command(after_help = "\
A node cannot stop if other nodes are down or behind, so that a partition would then have fewer in-sync replicas than
min.insync.replicas, or the voters no majority.

Example:
  millrace cluster can-stop --wait 10m && systemctl restart millrace")]
    CanStop(can_stop::CanStopOptions),
    /// Show the configs of a broker.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Check that another cluster has the same records, offsets of groups, ACLs and users. Exits with 3 if not.
    #[command(after_help = "\
The other cluster can be Kafka or Millrace. The command reads all committed records of both, so stop their clients first.
`millrace schema import URL --dry-run` compares the schemas.

Examples:
  millrace cluster compare kafka.properties
  millrace cluster compare kafka.properties --ignore admin --ignore 'test-*'")]
    Compare(compare::CompareOptions),
    /// Give a node a vote in elections of the controller.
    #[command(after_help = "\
A cluster needs a majority of its voters for every change of the metadata: two of three, three of five. A new node has no vote
until this command gives it one.

Example, to replace node 3, which is lost:
  millrace cluster remove-voter 3
  millrace cluster add-voter 4")]
    AddVoter(ClusterNodeOptions),
    /// Remove a node from the voters. It remains in the cluster.
    RemoveVoter(ClusterNodeOptions),
    /// Remove a broker that has been stopped for good.
    #[command(after_help = "\
Example, to remove node 3:
  millrace cluster drain 3
  millrace cluster remove-voter 3      # if it has a vote
  millrace cluster unregister 3        # after it was stopped")]
    Unregister(ClusterNodeOptions),
    /// Move all partitions from a broker to the others.
    #[command(after_help = "\
The broker can be stopped for good when the command has ended. Clients continue to produce and consume meanwhile.

Examples:
  millrace cluster drain 3 --dry-run
  millrace cluster drain 3
  millrace cluster drain 3 --undo")]
    Drain(DrainOptions),
    /// Make the given nodes the whole cluster: drain all others, move their votes, and unregister them.
    #[command(after_help = "\
The command waits until the given nodes run, and ends a drain of any of them. It can be interrupted and repeated.

Example, to remove the nodes 4 and 5:
  millrace cluster scale --nodes 1,2,3 --voters 1,2,3 --prepare
  millrace cluster scale --nodes 1,2,3 --voters 1,2,3              # after they were stopped")]
    Scale(scale::ScaleOptions),
    /// Spread replicas and leaders evenly over all running brokers that are not drained.
    Rebalance(RebalanceOptions),
    /// Change the replication factor of a topic, or choose the replicas of a partition.
    #[command(after_help = "\
Examples:
  millrace cluster reassign orders --replication-factor 3
  millrace cluster reassign orders --partition 0 --replicas 4,1,2")]
    Reassign(ReassignOptions),
    /// Continue a cluster that has lost a majority of its voters for good. This can lose data.
    #[command(after_help = "\
Stop all nodes, run the command on each survivor, and start them. The one with the newest metadata becomes the only voter.

Examples:
  millrace cluster recover --config node.toml --lost 2,3                       # shows what it costs
  millrace cluster recover --config node.toml --lost 2,3 --accept-data-loss")]
    Recover(RecoverOptions),
}

/// Runs one of the commands. `metadata_dir` is the folder of the metadata in the data directory of a node.
pub fn run(command: &ClusterCommand, metadata_dir: &str, output: &mut Output) -> Result<ExitCode, CliError> {
    match command {
        ClusterCommand::Status(options) => return status::run(options, output),
        ClusterCommand::CanStop(options) => return can_stop::run(options, output),
        ClusterCommand::Compare(options) => return compare::run(options, output),
        ClusterCommand::Config(command) => config::run(command, output),
        ClusterCommand::AddVoter(options) => voters::change_voter(options, true, output),
        ClusterCommand::RemoveVoter(options) => voters::change_voter(options, false, output),
        ClusterCommand::Recover(options) => recover::run(options, metadata_dir, output),
        ClusterCommand::Unregister(options) => voters::unregister(options, output),
        ClusterCommand::Drain(options) => moves::drain(options, output),
        ClusterCommand::Scale(options) => scale::run(options, output),
        ClusterCommand::Rebalance(options) => moves::rebalance(options, output),
        ClusterCommand::Reassign(options) => moves::reassign(options, output),
    }
    .map(|()| ExitCode::SUCCESS)
}

/// `millrace metadata dump`
pub fn dump_metadata(connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    output.json(&Client::new(connection)?.get::<Value>("/v1/metadata")?)
}
