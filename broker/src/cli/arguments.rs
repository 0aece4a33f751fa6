//! The commands of `millrace` with their arguments and help texts.

use super::attached::dead_letters::DeadLettersCommand;
use super::attached::logs::LogsOptions;
use super::attached::operate::OperateCommand;
use super::attached::state::StateCommand;
use super::attached::top::TopOptions;
use super::cluster::{DrainOptions, ReassignOptions, RebalanceOptions, RecoverOptions};
use super::connector::ConnectorCommand;
use super::plugin::replay::ReplayOptions;
use super::plugin::shadow::ShadowOptions;
use super::preview::DryRun;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use millrace_config::node::{DEFAULT_DATA_DIR, DEFAULT_HTTP, DEFAULT_LISTEN};
use millrace_config::topic::check_plugin_version;
use millrace_config::{Overrides, units};
use std::path::PathBuf;
use std::time::Duration;

/// A Kafka-compatible broker that runs WebAssembly plugins.
#[derive(Debug, Parser)]
#[command(name = "millrace", version, about, arg_required_else_help = true)]
#[command(after_help = "\
Examples:
  millrace quickstart                        a broker with real records and plugins
  millrace quickstart --nodes 3              a cluster that loses a node
  millrace serve --topics topics             a broker, with the topics of a directory
  millrace plan topics                       show what applying a directory would change
  millrace apply topics                      apply the directory
  millrace produce orders '{\"id\": 1}'        write a record
  millrace consume orders --follow           read records continuously
  kcat -b 127.0.0.1:9092 -L                  any Kafka client works

Commands for a running broker connect to its HTTP port: --broker, or the variable MILLRACE_BROKER.")]
pub struct Arguments {
    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a broker with real records and three plugins.
    #[command(after_help = "\
Examples:
  millrace quickstart
  millrace quickstart --listen 127.0.0.1:19092 --data-dir /tmp/millrace
  millrace quickstart --nodes 3                       a cluster that loses a node")]
    Quickstart(QuickstartArguments),
    /// Run a broker until it is stopped.
    #[command(after_help = "\
Examples:
  millrace serve
  millrace serve --config node.toml
  millrace serve --listen 0.0.0.0:9092 --advertised broker.example:9092 --data-dir /var/lib/millrace --topics topics")]
    Serve(NodeArguments),
    /// Show what applying topic files and connector files would change.
    #[command(after_help = "\
Examples:
  millrace plan topics
  millrace plan topics --exit-code && echo 'nothing to do'")]
    Plan(PlanOptions),
    /// Apply topic files and connector files, either all of them or none.
    #[command(after_help = "\
A file describes its topic or connector completely: configs and plugins that it does not contain are removed.
Topics and connectors without a file do not change, and none is deleted.

Examples:
  millrace apply topics
  millrace apply topics --broker 10.0.0.5:8092 --token-file secret")]
    Apply(ApplyOptions),
    /// The same as `plugin push`.
    #[command(hide = true)]
    Push(PushOptions),
    /// The same as `plugin list`.
    #[command(hide = true)]
    Plugins(Connection),
    /// Write, build and test a plugin, manage the registry of plugins, or operate those that are attached to topics.
    #[command(subcommand)]
    Plugin(PluginCommand),
    /// Deploy and operate connectors, which copy records between topics and other systems.
    #[command(subcommand)]
    Connector(ConnectorCommand),
    /// Read the state of an aggregate.
    #[command(subcommand)]
    State(StateCommand),
    /// Show the records on which plugins have failed, and send them back.
    #[command(subcommand)]
    DeadLetters(DeadLettersCommand),
    /// List topics with their plugins.
    Topics(Connection),
    /// Create, describe and delete topics.
    #[command(subcommand)]
    Topic(TopicCommand),
    /// List consumer groups, and show the offsets and the lag of a group.
    #[command(subcommand)]
    Group(GroupCommand),
    /// Show the nodes of a cluster, move partitions between them, and change the voters.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Read the metadata of the cluster.
    #[command(subcommand)]
    Metadata(MetadataCommand),
    /// Produce a record from the command line, or one for each line of stdin.
    #[command(after_help = "\
Examples:
  millrace produce orders '{\"id\": 1}' --key 1 --header source=shell
  millrace produce orders < orders.jsonl
  printf '1:first\\n2:second\\n' | millrace produce orders --separator :
  millrace produce users --key 7 --tombstone      a null value: compaction deletes the key")]
    Produce(ProduceOptions),
    /// Print the records of a topic, and with --follow also new ones.
    #[command(after_help = "\
A line contains PARTITION:OFFSET, key, value and headers, separated by tabs. With --json it is an object, with --values
only the value. Records of open and aborted transactions are left out, unless --uncommitted is given.

Examples:
  millrace consume orders --from -10              the last ten records of each partition
  millrace consume orders --from 15m --follow     since a quarter of an hour ago, and on
  millrace consume orders --from 2026-12-17       since the beginning of that day in UTC
  millrace consume orders --group audit           what the group has not read yet; commits the offsets
  millrace consume orders --json | jq .value")]
    Consume(ConsumeOptions),
    /// Show the node and its cluster.
    Status(Connection),
    /// Print a script that completes commands and options in a shell.
    #[command(after_help = "\
Examples:
  source <(millrace completions bash)
  millrace completions fish > ~/.config/fish/completions/millrace.fish")]
    Completions {
        /// The shell.
        shell: Shell,
    },
    /// Print the version.
    Version,
}

/// `millrace plugin …`
#[derive(Debug, Subcommand)]
pub enum PluginCommand {
    /// Create a directory with a plugin that builds, a test, and a topic file or connector file.
    #[command(after_help = "\
Examples:
  millrace plugin new only-errors
  millrace plugin new mask-cards --lang python --kind transform
  millrace plugin new my-export --kind sink")]
    New(NewPluginOptions),
    /// Compile a plugin with the tools of its language.
    #[command(after_help = "\
The result is the component that topic.toml or connector.toml names.
Rust needs cargo with the target wasm32-wasip2, JavaScript needs npx, and Python needs python3 with venv.
Go needs go. C needs either the WASI SDK in WASI_SDK_PATH, or clang with lld and wasi-libc.")]
    Build(ProjectOptions),
    /// Run a plugin without a broker, and compare its results with the expected ones.
    #[command(after_help = "\
test/input.jsonl has a record in each line, in the form that `millrace consume --json` prints. The same line of test/expected.jsonl
has the result: the record that is stored, {\"dropped\": true}, or {\"rejected\": \"REASON\"}. Config and limits are those of topic.toml.

With --topic, no results are expected. The plugin must not fail on any stored record, and must give the same results in a new instance and with
one record in each call. The topic is only read.

--cost counts the CPU time of one thread, so other work on the machine changes it little. It covers what a broker does for an uncompressed
batch: it indexes the records, calls the plugin, and encodes the result.

Examples:
  millrace plugin test
  millrace plugin test --topic orders --last 5000
  millrace plugin test --cost
  millrace consume orders --from -10 --json > test/input.jsonl; millrace plugin test --update")]
    Test(TestPluginOptions),
    /// Build a plugin and apply its topic file after each change, and show records before and after the plugin.
    #[command(after_help = "\
The command applies topic.toml and outputs/*.toml. If a build fails, the previous one stays attached.
It shows the first records of test/input.jsonl after each build, and then the new records that the plugin reads. At the stage produce, the
broker has only the results, so these are shown. The topic of --input is only read: the plugin processes its records in this command.

Examples:
  millrace plugin dev
  millrace plugin dev --input orders")]
    Dev(DevPluginOptions),
    /// Show the world, the imports, the size and the hash of a component, the grants that it needs, and why a broker refuses it.
    Inspect(InspectPluginOptions),
    /// Add a plugin to the registry, so that topic files or connector files can use it.
    #[command(after_help = "\
Examples:
  millrace plugin push target/wasm32-wasip2/release/mask_cards.wasm --version 1.0.0
  millrace plugin push plugin.wasm --name mask-cards --version 1.0.1")]
    Push(PushOptions),
    /// List the plugins in the registry, with the topics that use them.
    List(Connection),
    /// Delete a plugin from the registry. No topic may use it.
    #[command(after_help = "Example:\n  millrace plugin delete mask-cards@1.0.0")]
    Delete(DeletePluginOptions),
    /// Show the last records that the plugins of a topic refused since the broker started, with the reasons.
    Refusals(RefusalsOptions),
    /// The commands for attached plugins.
    #[command(flatten)]
    Operate(OperateCommand),
    /// Run the plugins that have handled a record over it on this machine, and show the results.
    #[command(after_help = "\
The log names the components of the stage produce, and a dead letter names the one that has failed. Otherwise those in force are used.
The report says where each component and each config comes from.

Examples:
  millrace plugin replay orders/0@17
  millrace plugin replay orders-dead-letters/0@3")]
    Replay(ReplayOptions),
    /// Compare the plugins of a topic file with those in force, over stored or arriving records and without effect.
    #[command(
        after_help = "Examples:\n  millrace plugin shadow topics/orders.toml --last 5000\n  millrace plugin shadow topics/orders.toml --live 30s"
    )]
    Shadow(ShadowOptions),
    /// List the attached plugins of all nodes by the time that they have taken since they were started, with their lag.
    Top(TopOptions),
    /// Show what the plugins of a topic have logged, on all nodes.
    #[command(after_help = "Example:\n  millrace plugin logs orders -f")]
    Logs(LogsOptions),
}

/// `millrace topic …`
#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// List topics with their plugins, as `millrace topics` does.
    List(Connection),
    /// Create a topic without plugins. To create one with plugins, apply a topic file.
    #[command(after_help = "Example:\n  millrace topic create orders --partitions 6 --config retention.ms=3600000")]
    Create(CreateTopicOptions),
    /// Show a topic's configs, plugins, partitions and offsets.
    Describe(TopicOptions),
    /// Delete topics with all their records.
    Delete(DeleteTopicOptions),
    /// Make mirror topics writable. They get no more records from the other cluster, and this cannot be undone.
    #[command(after_help = "Example:\n  millrace topic promote orders payments")]
    Promote {
        /// The topics' names
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Whether it only counts.
        #[command(flatten)]
        preview: DryRun,
        /// How to reach the broker.
        #[command(flatten)]
        connection: Connection,
    },
}

/// `millrace group …`
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List consumer groups.
    List(KafkaConnection),
    /// Show a group's committed offsets, its lag and its members.
    Describe(GroupOptions),
}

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
  millrace cluster status --exit-code && echo 'nothing needs a person'
  millrace cluster status --exit-code --only-replicas && echo 'every partition is in sync'")]
    Status(StatusOptions),
    /// Give a node a vote in elections of the controller.
    #[command(after_help = "\
A cluster needs a majority of its voters for every change of the metadata: two of three, three of five. A new node has no vote
until this command gives it one.

Example, to replace node 3, which is lost:
  millrace cluster remove-voter 3
  millrace cluster add-voter 4")]
    AddVoter(ClusterNodeOptions),
    /// Take the vote of a node. It remains in the cluster.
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
Stop all nodes first. The command changes the files of one node, which becomes the only voter.

Examples:
  millrace cluster recover --config node.toml --lost 2,3                       # shows what it costs
  millrace cluster recover --config node.toml --lost 2,3 --accept-data-loss")]
    Recover(RecoverOptions),
}

impl Command {
    /// Returns true if the result must be JSON.
    pub fn wants_json(&self) -> bool {
        let connection = match self {
            Self::Quickstart(_) | Self::Serve(_) | Self::Completions { .. } | Self::Version => return false,
            Self::Plugin(
                PluginCommand::New(_) | PluginCommand::Build(_) | PluginCommand::Test(_) | PluginCommand::Inspect(_),
            ) => return false,
            Self::Plugin(PluginCommand::Dev(options)) => &options.connection.http,
            Self::Plan(options) => &options.connection,
            Self::Apply(options) => &options.connection,
            Self::Push(options) | Self::Plugin(PluginCommand::Push(options)) => &options.connection,
            Self::Plugin(PluginCommand::Delete(options)) => &options.connection,
            Self::Plugin(PluginCommand::Refusals(options)) => &options.connection,
            Self::Topics(connection)
            | Self::Plugins(connection)
            | Self::Plugin(PluginCommand::List(connection))
            | Self::Status(connection)
            | Self::Topic(TopicCommand::List(connection) | TopicCommand::Promote { connection, .. }) => connection,
            Self::Topic(TopicCommand::Create(options)) => &options.connection.http,
            Self::Topic(TopicCommand::Describe(options)) => &options.connection.http,
            Self::Topic(TopicCommand::Delete(options)) => &options.connection.http,
            Self::Group(GroupCommand::List(connection)) => &connection.http,
            Self::Group(GroupCommand::Describe(options)) => &options.connection.http,
            Self::Cluster(ClusterCommand::Status(options)) => &options.connection.http,
            Self::Cluster(ClusterCommand::Recover(options)) => return options.json,
            Self::Metadata(MetadataCommand::Dump(connection)) => connection,
            Self::Cluster(
                ClusterCommand::AddVoter(options)
                | ClusterCommand::RemoveVoter(options)
                | ClusterCommand::Unregister(options),
            ) => &options.connection.http,
            Self::Cluster(ClusterCommand::Drain(options)) => &options.moves.connection,
            Self::Cluster(ClusterCommand::Rebalance(options)) => &options.moves.connection,
            Self::Cluster(ClusterCommand::Reassign(options)) => &options.moves.connection,
            Self::Plugin(PluginCommand::Operate(command)) => command.connection(),
            Self::Plugin(PluginCommand::Replay(options)) => &options.connection.http,
            Self::Plugin(PluginCommand::Shadow(options)) => &options.connection.http,
            Self::Plugin(PluginCommand::Logs(options)) => &options.tail.connection.http,
            Self::Connector(command) => command.connection(),
            Self::Plugin(PluginCommand::Top(options)) => &options.connection,
            Self::DeadLetters(command) => &command.topic().connection.http,
            Self::State(StateCommand::Get { of, .. } | StateCommand::Scan { of, .. }) => &of.connection.http,
            Self::Produce(options) => &options.connection.http,
            Self::Consume(options) => &options.connection.http,
        };
        connection.json
    }
}

/// `millrace quickstart`
#[derive(Clone, Debug, Args)]
pub struct QuickstartArguments {
    /// Run a cluster of three nodes on this machine, with their data in millrace-cluster, and kill one of them [possible values: 1, 3]
    #[arg(
        long,
        value_name = "N",
        value_parser = one_or_three,
        conflicts_with_all = ["config", "listen", "advertised", "http", "http_token_file", "topics", "node_id"]
    )]
    pub nodes: Option<u8>,
    /// The options of a single broker.
    #[command(flatten)]
    pub node: NodeArguments,
}

fn one_or_three(text: &str) -> Result<u8, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        _ => Err("the supported values are 1 and 3".to_owned()),
    }
}

/// The options of a node. They take precedence over its file.
#[derive(Clone, Debug, Args)]
pub struct NodeArguments {
    /// The node's file
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    #[doc = "The address for Kafka clients"]
    #[arg(long, value_name = "HOST:PORT", help = format!("The address for Kafka clients [default: {DEFAULT_LISTEN}]"))]
    pub listen: Option<String>,
    /// The address that clients connect to [default: the value of --listen]
    #[arg(long, value_name = "HOST:PORT")]
    pub advertised: Option<String>,
    #[doc = "The address for HTTP"]
    #[arg(
        long,
        value_name = "HOST:PORT",
        help = format!("The address for health, metrics, plan, apply and push [default: {DEFAULT_HTTP}]")
    )]
    pub http: Option<String>,
    /// A file with the token that HTTP requests must contain
    #[arg(long, value_name = "FILE")]
    pub http_token_file: Option<PathBuf>,
    #[doc = "The data directory"]
    #[arg(long, value_name = "DIR", help = format!("The data directory [default: {DEFAULT_DATA_DIR}]"))]
    pub data_dir: Option<PathBuf>,
    /// A directory of topic files and connector files, which the first start applies and later ones compare
    #[arg(long, value_name = "DIR")]
    pub topics: Option<PathBuf>,
    /// The id of the node [default: 1]
    #[arg(long, value_name = "N")]
    pub node_id: Option<i32>,
}

impl NodeArguments {
    /// Returns the options that take precedence over the file.
    pub fn overrides(&self) -> Overrides {
        Overrides {
            node_id: self.node_id,
            listen: self.listen.clone(),
            advertised: self.advertised.clone(),
            http: self.http.clone(),
            http_token_file: self.http_token_file.clone(),
            data_dir: self.data_dir.clone(),
            topics: self.topics.clone(),
        }
    }
}

/// How to reach a running broker.
#[derive(Clone, Debug, Args)]
pub struct Connection {
    /// The broker's HTTP port
    #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_HTTP, env = "MILLRACE_BROKER")]
    pub broker: String,
    /// A file with the broker's token
    #[arg(long, value_name = "FILE", env = "MILLRACE_TOKEN_FILE")]
    pub token_file: Option<PathBuf>,
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
}

/// How to reach a running broker as a Kafka client.
#[derive(Clone, Debug, Args)]
pub struct KafkaConnection {
    /// The broker's HTTP port.
    #[command(flatten)]
    pub http: Connection,
    /// The broker's Kafka port [default: the one that its HTTP port reports]
    #[arg(long, value_name = "HOST:PORT")]
    pub kafka: Option<String>,
}

/// `millrace plan`
#[derive(Clone, Debug, Args)]
pub struct PlanOptions {
    /// Topic files, connector files, and directories with such files (*.toml)
    #[arg(required = true, value_name = "PATH")]
    pub paths: Vec<PathBuf>,
    /// Exit with 3 if there are differences
    #[arg(long)]
    pub exit_code: bool,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: Connection,
}

/// `millrace apply`
#[derive(Clone, Debug, Args)]
pub struct ApplyOptions {
    /// Topic files, connector files, and directories with such files (*.toml)
    #[arg(required = true, value_name = "PATH")]
    pub paths: Vec<PathBuf>,
    /// Only show what would change, as `millrace plan` does
    #[arg(long)]
    pub dry_run: bool,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: Connection,
}

/// `millrace plugin push`
#[derive(Clone, Debug, Args)]
pub struct PushOptions {
    /// The component
    pub file: PathBuf,
    /// The plugin's name [default: the name of the file, with dashes]
    #[arg(long)]
    pub name: Option<String>,
    /// The plugin's version
    #[arg(long = "version", value_name = "X.Y.Z", default_value = "0.1.0", value_parser = version)]
    pub plugin_version: String,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: Connection,
}

/// `millrace plugin new`
#[derive(Clone, Debug, Args)]
pub struct NewPluginOptions {
    /// The plugin's name, and the directory that is created
    pub name: String,
    /// The language
    #[arg(long, value_enum, default_value = "rust")]
    pub lang: Language,
    /// What the plugin does
    #[arg(long, value_enum, default_value = "filter")]
    pub kind: Kind,
}

/// The languages in which a plugin can be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Language {
    /// Rust.
    Rust,
    /// JavaScript.
    Js,
    /// Python.
    Python,
    /// Go.
    Go,
    /// C.
    C,
}

/// The kinds of plugins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// Keeps or drops records.
    Filter,
    /// Changes, drops or rejects records.
    Transform,
    /// Rejects records with a reason for the producer.
    Validate,
    /// Writes each record to the topics that it chooses.
    Route,
    /// Keeps state, and writes its results to another topic.
    Aggregate,
    /// A connector that reads from another system (Rust only).
    Source,
    /// A connector that writes to another system (Rust only).
    Sink,
}

/// `millrace plugin build`
#[derive(Clone, Debug, Args)]
pub struct ProjectOptions {
    /// The directory of the plugin
    #[arg(default_value = ".")]
    pub dir: PathBuf,
}

/// `millrace plugin dev`
#[derive(Clone, Debug, Args)]
pub struct DevPluginOptions {
    /// The plugin.
    #[command(flatten)]
    pub project: ProjectOptions,
    /// Show what the plugin would do to the new records of this topic
    #[arg(long, value_name = "TOPIC")]
    pub input: Option<String>,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// `millrace plugin test`
#[derive(Clone, Debug, Args)]
pub struct TestPluginOptions {
    /// The plugin.
    #[command(flatten)]
    pub project: ProjectOptions,
    /// Write the results to test/expected.jsonl
    #[arg(long, conflicts_with_all = ["topic", "cost"])]
    pub update: bool,
    /// Check the plugin with the last records of this topic instead
    #[arg(long, conflicts_with = "cost")]
    pub topic: Option<String>,
    /// The number of records from the end of each partition
    #[arg(long, value_name = "N", default_value_t = 1000, requires = "topic", value_parser = clap::value_parser!(i64).range(1..=1_000_000))]
    pub last: i64,
    /// Do not compare results, because the plugin uses the clock or random numbers
    #[arg(long, requires = "topic")]
    pub faults_only: bool,
    /// Measure the CPU time for a record instead, with batches of the records in test/input.jsonl
    #[arg(long)]
    pub cost: bool,
    /// The numbers of records in these batches
    #[arg(long, value_name = "N,…", value_delimiter = ',', default_value = "1,10,100", requires = "cost", value_parser = clap::value_parser!(u16).range(1..))]
    pub batches: Vec<u16>,
    /// How to reach the broker of --topic.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// `millrace plugin inspect`
#[derive(Clone, Debug, Args)]
pub struct InspectPluginOptions {
    /// The component
    pub file: PathBuf,
}

/// `millrace plugin delete`
#[derive(Clone, Debug, Args)]
pub struct DeletePluginOptions {
    /// The plugin's name and version
    #[arg(value_name = "NAME@VERSION")]
    pub plugin: String,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: Connection,
}

/// `millrace plugin refusals`
#[derive(Clone, Debug, Args)]
pub struct RefusalsOptions {
    /// The topic
    pub topic: String,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: Connection,
}

/// `millrace topic create`
#[derive(Clone, Debug, Args)]
pub struct CreateTopicOptions {
    /// The topic's name
    pub name: String,
    /// How many partitions it has [default: the broker's num.partitions]
    #[arg(long, value_name = "N")]
    pub partitions: Option<i32>,
    /// How many replicas each partition has [default: the broker's default.replication.factor]
    #[arg(long, value_name = "N")]
    pub replication_factor: Option<i16>,
    /// A config of the topic; may be given several times
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    pub config: Vec<(String, String)>,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// `millrace topic describe`
#[derive(Clone, Debug, Args)]
pub struct TopicOptions {
    /// The topic's name
    pub name: String,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// `millrace topic delete`
#[derive(Clone, Debug, Args)]
pub struct DeleteTopicOptions {
    /// The topics' names
    #[arg(required = true, value_name = "NAME")]
    pub names: Vec<String>,
    /// Whether it only counts.
    #[command(flatten)]
    pub preview: DryRun,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// `millrace group describe`
#[derive(Clone, Debug, Args)]
pub struct GroupOptions {
    /// The group's name
    pub name: String,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// `millrace cluster status`
#[derive(Clone, Debug, Args)]
pub struct StatusOptions {
    /// Exit with 3 if the cluster has a problem
    #[arg(long)]
    pub exit_code: bool,
    /// For a rolling restart: exit with 3 only if a voter is down, a directory is offline, or a partition has no leader or replicas that are not in sync
    #[arg(long, requires = "exit_code")]
    pub only_replicas: bool,
    /// How to reach the cluster.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// `millrace cluster add-voter`, `remove-voter` and `unregister`
#[derive(Clone, Debug, Args)]
pub struct ClusterNodeOptions {
    /// The id of the node
    pub node: i32,
    /// How to reach the cluster.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// `millrace produce`
#[derive(Clone, Debug, Args)]
pub struct ProduceOptions {
    /// The topic
    pub topic: String,
    /// The value of the record [default: a record for each line of stdin]
    pub value: Option<String>,
    /// The key of every record
    #[arg(long)]
    pub key: Option<String>,
    /// A header of every record; may be given several times
    #[arg(long = "header", value_name = "KEY=VALUE", value_parser = pair)]
    pub headers: Vec<(String, String)>,
    /// Split each line into key and value at the first occurrence of this text
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["key", "value"], value_parser = NonEmptyStringValueParser::new())]
    pub separator: Option<String>,
    /// Write a record with a null value
    #[arg(long, requires = "key", conflicts_with = "value")]
    pub tombstone: bool,
    /// The partition [default: by the key, as Kafka's clients choose it]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    pub partition: Option<i32>,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// `millrace consume`
#[derive(Clone, Debug, Args)]
pub struct ConsumeOptions {
    /// The topic
    pub topic: String,
    /// Where to begin: beginning, end, an offset, -N for the last N records of each partition, 15m for 15 minutes ago, or a date
    /// in UTC [default: where the group has committed, else beginning]
    #[arg(long, value_name = "WHERE", value_parser = from, allow_hyphen_values = true)]
    pub from: Option<From>,
    /// Begin at the committed offsets of this group, unless --from is given, and commit the offsets of printed records
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
    /// Continue with new records after the last one
    #[arg(long, short)]
    pub follow: bool,
    /// End after this many records
    #[arg(long, short = 'n', value_name = "N")]
    pub max: Option<usize>,
    /// Read only this partition
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    pub partition: Option<i32>,
    /// Print values only
    #[arg(long, conflicts_with = "json")]
    pub values: bool,
    /// Also print the records of open and aborted transactions
    #[arg(long)]
    pub uncommitted: bool,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// The position at which `consume` begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum From {
    /// At the first record.
    Beginning,
    /// After the last record.
    End,
    /// At this offset.
    Offset(i64),
    /// This many records before the end.
    Last(i64),
    /// At the first record that is not older than this.
    Ago(Duration),
    /// At the first record with at least this timestamp.
    Time(i64),
}

fn from(text: &str) -> Result<From, String> {
    match (text, text.parse::<i64>()) {
        ("beginning", _) => Ok(From::Beginning),
        ("end", _) => Ok(From::End),
        (_, Ok(offset)) if offset >= 0 => Ok(From::Offset(offset)),
        (_, Ok(last)) => Ok(From::Last(last.saturating_neg())),
        _ => {
            let ago = units::duration(text.strip_suffix("ago").unwrap_or(text)).ok().map(From::Ago);
            ago.or_else(|| units::date(text).map(From::Time)).ok_or_else(|| {
                "write beginning, end, an offset, -10 for the last ten records, 15m for 15 minutes ago, or a date such as \
                 2026-12-17 or 2026-12-17T08:30 in UTC"
                    .to_owned()
            })
        }
    }
}

fn version(text: &str) -> Result<String, String> {
    let is_whole = check_plugin_version(text).is_ok() && text.split('.').count() == 3;
    if is_whole { Ok(text.to_owned()) } else { Err("write 1.2.3".to_owned()) }
}

fn pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(key, _)| !key.is_empty());
    pair.map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or_else(|| "write KEY=VALUE".to_owned())
}
