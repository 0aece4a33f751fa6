//! `millrace policy`. A policy file creates and changes a policy.

use crate::hook::DeleteOptions;
use clap::{Args, Subcommand};
use millrace_api::{ConnectorRollback, PolicyInfo, PolicyReach};
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::confirm::Confirmation;
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, counted, joined, or_dash};
use millrace_cli_base::preview::show_dry_run;
use millrace_config::client::path_segment;

/// Maximum number of topics that a line names.
const MAX_NAMED: usize = 10;

/// `millrace policy`
#[derive(Clone, Debug, Subcommand)]
pub enum PolicyCommand {
    /// List the policies with the number of topics that they reach.
    List(Connection),
    /// Give a policy the topics and plugins that it had before its last change.
    Rollback(RollbackOptions),
    /// Delete a policy.
    Delete(DeleteOptions),
}

/// `millrace policy rollback`
#[derive(Clone, Debug, Args)]
pub struct RollbackOptions {
    /// The policy
    name: String,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// Make the change even if the policy then hides less
    #[arg(long)]
    allow_removal: bool,
    /// Whether a terminal asks first.
    #[command(flatten)]
    confirmation: Confirmation,
    /// How to reach the broker.
    #[command(flatten)]
    connection: Connection,
}

/// `millrace policy`
pub fn run(command: &PolicyCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        PolicyCommand::List(connection) => list(connection, output),
        PolicyCommand::Rollback(options) => roll_back(options, output),
        PolicyCommand::Delete(options) => {
            options.delete("policies", "", "its topics store what it has hidden or refused so far", output)
        }
    }
}

/// Prints the topics that policies reach.
pub(crate) fn show_reach(policies: &[PolicyReach], output: &mut Output) {
    for PolicyReach { policy, count, topics } in policies {
        let mut names = joined(topics.iter().take(MAX_NAMED), ", ");
        if *count > MAX_NAMED {
            names += &format!(" and {} more", count - MAX_NAMED);
        }
        output.line(if *count == 0 {
            format!("policy {policy} reaches no topic yet")
        } else {
            format!("policy {policy} reaches the new records of {}: {names}", counted(count, "topic"))
        });
    }
}

fn list(connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    let policies: Vec<PolicyInfo> = Client::new(connection)?.get("/v1/policies")?;
    if connection.json {
        return output.json(&policies);
    }
    if policies.is_empty() {
        output.line("there are no policies; create one with `millrace apply` and a file that has [policy]");
        return Ok(());
    }
    let row = |policy: PolicyInfo| {
        let plugins = joined(policy.plugins.iter().map(|plugin| &plugin.plugin), ", ");
        let owner = policy.plugins.first().and_then(|plugin| plugin.owner.clone()).unwrap_or_default();
        let except = or_dash(policy.except.join(", "));
        let reached = policy.reach.count.to_string();
        vec![policy.name, policy.topics.join(", "), except, reached, policy.order.to_string(), or_dash(owner), plugins]
    };
    output
        .table(&["policy", "topics", "except", "reached", "order", "owner", "plugins"], policies.into_iter().map(row));
    Ok(())
}

fn roll_back(options: &RollbackOptions, output: &mut Output) -> Result<(), CliError> {
    let RollbackOptions { name, dry_run, allow_removal, confirmation, connection } = options;
    let client = Client::new(connection)?;
    let path = format!("/v1/policies/{}/rollback", path_segment(name));
    let shown = client.change(&path, &ConnectorRollback { dry_run: true, ..ConnectorRollback::default() })?;
    if *dry_run {
        return show_dry_run(&shown, connection, output);
    }
    // Otherwise the broker refuses the rollback, and names the hazard itself.
    if *allow_removal || shown.hazards.iter().all(|hazard| !hazard.omitted) {
        confirmation.confirm(&shown.hazards, output)?;
    }
    let request = ConnectorRollback { dry_run: false, allow_removal: *allow_removal, expect: shown.version };
    let answer = client.change(&path, &request)?;
    if connection.json {
        return output.json(&answer);
    }
    output.differences(&answer.differences);
    show_reach(&answer.policies, output);
    answer.warnings.iter().for_each(|warning| output.note(format!("warning: {warning}")));
    output.note("note: change the policy file as well, or the next `millrace apply` undoes this");
    Ok(())
}
