//! The command line. `serve` and `quickstart` run a broker; all other commands are clients of a running one.
//!
//! Results are written to stdout; progress, notes and errors to stderr. With `--json`, errors are JSON on stdout. Exit
//! codes: 0 success, 1 failure, 2 invalid arguments, 3 what `plan --exit-code`, `cluster status --exit-code` or `connector status` found.

mod arguments;
mod attached;
mod client;
mod cluster;
mod connector;
mod consume;
mod error;
mod groups;
mod kafka;
mod output;
mod plugin;
mod preview;
mod problems;
mod produce;
pub mod quickstart;
mod remote;
mod run;
#[cfg(test)]
mod tests;
mod topics;

use arguments::{Arguments, Command, PluginCommand};
use clap::{CommandFactory, Parser};
use error::CliError;
use millrace_plugin_host::run_as_compiler;
use output::Output;
use std::process::ExitCode;

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    let run_command = || run(Arguments::parse().command, &mut Output::of_the_process());
    run_as_compiler().unwrap_or_else(run_command)
}

/// Runs a command. Writes an error as text to stderr, or with `--json` as JSON to stdout.
fn run(command: Command, output: &mut Output) -> ExitCode {
    let json = command.wants_json();
    execute(command, output).unwrap_or_else(|error| {
        if !json || output.json(&error).is_err() {
            output.error(&error);
        }
        ExitCode::FAILURE
    })
}

fn execute(command: Command, output: &mut Output) -> Result<ExitCode, CliError> {
    match command {
        Command::Quickstart(options) => run::quickstart(&options, output),
        Command::Serve(options) => return run::serve(&options),
        Command::Plan(options) => return remote::plan(&options, output),
        Command::Apply(options) => remote::apply(&options, output),
        Command::Push(options) | Command::Plugin(PluginCommand::Push(options)) => remote::push(&options, output),
        Command::Topics(options) => remote::topics(&options, output),
        Command::Plugins(options) | Command::Plugin(PluginCommand::List(options)) => remote::plugins(&options, output),
        Command::Status(options) => remote::status(&options, output),
        Command::Plugin(PluginCommand::New(options)) => plugin::new(&options, output),
        Command::Plugin(PluginCommand::Build(options)) => plugin::build(&options, output),
        Command::Plugin(PluginCommand::Test(options)) => plugin::test(&options, output),
        Command::Plugin(PluginCommand::Dev(options)) => plugin::dev(&options, output),
        Command::Plugin(PluginCommand::Inspect(options)) => plugin::inspect(&options, output),
        Command::Plugin(PluginCommand::Delete(options)) => remote::delete_plugin(&options, output),
        Command::Plugin(PluginCommand::Refusals(options)) => remote::refusals(&options, output),
        Command::Topic(command) => return topics::run(&command, output),
        Command::Plugin(PluginCommand::Operate(command)) => attached::operate::run(&command, output),
        Command::Plugin(PluginCommand::Replay(options)) => plugin::replay::replay(&options, output),
        Command::Plugin(PluginCommand::Shadow(options)) => plugin::shadow::shadow(&options, output),
        Command::Plugin(PluginCommand::Logs(options)) => attached::logs::run(&options, output),
        Command::Plugin(PluginCommand::Top(options)) => attached::top::run(&options, output),
        Command::Connector(command) => return connector::run(&command, output),
        Command::DeadLetters(command) => attached::dead_letters::run(&command, output),
        Command::State(command) => attached::state::run(&command, output),
        Command::Group(command) => groups::run(&command, output),
        Command::Metadata(arguments::MetadataCommand::Dump(connection)) => cluster::dump_metadata(&connection, output),
        Command::Cluster(command) => return cluster::run(&command, output),
        Command::Produce(options) => produce::run(&options, output),
        Command::Consume(options) => consume::run(&options, output),
        Command::Completions { shell } => {
            // The function panics if it cannot write, for example because the reader of a pipe has gone away.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Arguments::command(), "millrace", &mut script);
            output.write(&script);
            Ok(())
        }
        Command::Version => {
            output.line(format!("millrace {}", env!("CARGO_PKG_VERSION")));
            Ok(())
        }
    }
    .map(|()| ExitCode::SUCCESS)
}
