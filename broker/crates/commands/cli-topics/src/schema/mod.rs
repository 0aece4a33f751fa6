//! `millrace schema`, and the schemas of a topic for the commands that read and write typed records.

mod broker;
mod change;
mod compare;
mod import;
mod read;
mod topic;

pub use topic::catalog_of_topic;

use clap::Subcommand;
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::Output;
use millrace_cli_base::runtime::in_runtime;
use std::process::ExitCode;

/// `millrace schema`
#[derive(Debug, Subcommand)]
pub enum SchemaCommand {
    /// List the subjects with their latest versions.
    List(read::ListOptions),
    /// Print a version of a subject, or the schema with an id.
    #[command(after_help = "\
The schema goes to stdout, and its subject, id and references to stderr.

Examples:
  millrace schema show orders-value > order.avsc
  millrace schema show orders-value 2
  millrace schema show --id 17")]
    Show(read::ShowOptions),
    /// Show the fields in which two versions differ, or a file and its subject, and whether that is compatible.
    #[command(after_help = "\
Examples:
  millrace schema compare orders-value                      the last two versions
  millrace schema compare orders-value 1 3
  millrace schema compare orders-value --file order.avsc --exit-code")]
    Compare(compare::CompareOptions),
    /// Register a file as a new version of a subject, unless it is registered already.
    #[command(after_help = "\
Examples:
  millrace schema register address address.avsc
  millrace schema register orders-value order.avsc --reference shop.Address=address")]
    Register(change::RegisterOptions),
    /// Delete a subject or one of its versions. Its records can still be read, unless the deletion is permanent.
    Delete(change::DeleteOptions),
    /// Copy another registry into that of the cluster, with its ids. It can be repeated.
    #[command(after_help = "\
Examples:
  millrace schema import http://registry:8081 --dry-run
  millrace schema import https://registry:8081 --source-config registry.properties
  millrace schema import http://registry:8081 --context east")]
    Import(import::ImportOptions),
}

/// Runs one of the commands.
pub fn run(command: &SchemaCommand, output: &mut Output) -> Result<ExitCode, CliError> {
    in_runtime(async {
        match command {
            SchemaCommand::List(options) => read::list(options, output),
            SchemaCommand::Show(options) => read::show(options, output),
            SchemaCommand::Compare(options) => return compare::run(options, output).await,
            SchemaCommand::Register(options) => change::register(options, output),
            SchemaCommand::Delete(options) => change::delete(options, output),
            SchemaCommand::Import(options) => return import::run(options, output).await,
        }
        .map(|()| ExitCode::SUCCESS)
    })
}
