//! `millrace status`: the node, the brokers of its cluster, and their problems.

use millrace_api::{BrokerInfo, StatusAnswer};
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, Paint, counted, joined, or_dash};
use millrace_cli_base::problems;
use millrace_problems::Problem;

/// `millrace status`
pub fn run(connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    #[derive(serde::Serialize)]
    struct WithProblems<'a> {
        #[serde(flatten)]
        status: &'a StatusAnswer,
        problems: &'a [Problem],
    }
    let client = Client::new(connection)?;
    let (status, problems) = (client.status()?, problems::read(&client)?);
    if connection.json {
        return output.json(&WithProblems { status: &status, problems: &problems });
    }
    let state =
        if status.ready { output.paint(Paint::Green, "ready") } else { output.paint(Paint::Yellow, "not ready") };
    let state = problems::count(&problems, output).into_iter().fold(state, |state, count| format!("{state}, {count}"));
    output.line(format!(
        "node {} of cluster {}: {state}",
        status.node_id,
        or_dash(status.cluster_id.unwrap_or_default())
    ));
    let (topics, partitions) = (counted(status.topics, "topic"), counted(status.partitions, "partition"));
    let components = counted(status.plugins, "component");
    output.line(format!("millrace {}, {topics}, {partitions}, {components} in the plugin store", status.version));
    let voters = &status.voters;
    if status.brokers.len() > 1 || voters.len() > 1 {
        output.line(format!("voters in controller elections: {}", or_dash(joined(voters, ", "))));
    }
    if status.controller.is_none() {
        output.note(
            "the cluster has no controller: a majority of the voters must run. Until then no metadata can change, and the states below may be old",
        );
    }
    if voters.len() == 1 && status.brokers.len() > 1 {
        output.note(
            "while this voter is down, no metadata can change; a cluster that is formed by three seeds has three voters",
        );
    }
    output.line("");
    let row = |one: BrokerInfo| {
        vec![one.id.to_string(), one.address, if one.fenced { "down or starting" } else { "running" }.to_owned()]
    };
    output.table(&["broker", "address", "state"], status.brokers.into_iter().map(row));
    problems::show(&problems, output);
    Ok(())
}
