//! `millrace hook`. A hook file attaches a hook.

use clap::{Args, Subcommand};
use millrace_api::HookInfo;
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::confirm::Confirmation;
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, or_dash};
use millrace_config::client::path_segment;
use millrace_config::units::exact_period;

/// `millrace hook`
#[derive(Clone, Debug, Subcommand)]
pub enum HookCommand {
    /// List the hooks, in the order in which those of one kind are asked.
    List(Connection),
    /// Delete a hook.
    Delete {
        /// The hook, and how to reach the broker.
        #[command(flatten)]
        options: DeleteOptions,
        /// Delete a secrets hook even if plugins or connectors refer to it
        #[arg(long)]
        allow_removal: bool,
    },
}

/// `millrace hook delete` and `millrace policy delete`
#[derive(Clone, Debug, Args)]
pub struct DeleteOptions {
    /// Its name
    name: String,
    /// Whether a terminal asks first.
    #[command(flatten)]
    confirmation: Confirmation,
    /// How to reach the broker.
    #[command(flatten)]
    connection: Connection,
}

impl DeleteOptions {
    /// Deletes the entry of a list such as `hooks`. A person at a terminal must first accept the consequence.
    pub(crate) fn delete(
        &self,
        list: &str,
        query: &str,
        consequence: &str,
        output: &mut Output,
    ) -> Result<(), CliError> {
        let name = &self.name;
        let client = Client::new(&self.connection)?;
        if self.confirmation.asks(output) {
            output.warn(&format!("without {name}, {consequence}"));
            self.confirmation.ask(output)?;
        }
        client.order("DELETE", &format!("/v1/{list}/{}{query}", path_segment(name)), None)?;
        output.result(self.connection.json, &serde_json::json!({"deleted": name}), format!("deleted {name}"))
    }
}

/// `millrace hook`
pub fn run(command: &HookCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        HookCommand::List(connection) => list(connection, output),
        HookCommand::Delete { options, allow_removal } => {
            let query = if *allow_removal { "?allow_removal=true" } else { "" };
            options.delete("hooks", query, "what it refuses may be allowed, and what it provides is missing", output)
        }
    }
}

fn list(connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    let hooks: Vec<HookInfo> = Client::new(connection)?.get("/v1/hooks")?;
    if connection.json {
        return output.json(&hooks);
    }
    if hooks.is_empty() {
        output.line("there are no hooks; attach one with `millrace apply` and a file that has [hook]");
        return Ok(());
    }
    let row = |hook: HookInfo| {
        vec![
            hook.name,
            hook.kind.to_string(),
            hook.plugin,
            exact_period(hook.cache_ms),
            or_dash(hook.network.join(", ")),
        ]
    };
    output.table(&["hook", "kind", "plugin", "cache", "network"], hooks.into_iter().map(row));
    Ok(())
}
