//! `millrace cluster recover`: continues a cluster that has lost a majority of its voters. It works on the files of a stopped node.

use clap::Args;
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{MOST_LISTED, Output, Paint, joined};
use millrace_cluster::{Recovery, recover};
use millrace_files::{Environment, NodeOptions, Overrides};
use millrace_model::NodeId;
use millrace_storage::data_dir::DataDir;
use millrace_storage::io::OsDisk;
use std::path::PathBuf;
use std::sync::Arc;

/// `millrace cluster recover`
#[derive(Clone, Debug, Args)]
pub struct RecoverOptions {
    /// The file of this node
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// The data directory [default: that in the file]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The ids of all nodes that are lost for good, with commas
    #[arg(long, value_name = "IDS", value_delimiter = ',', required = true)]
    lost: Vec<i32>,
    /// Recover the cluster [default: only show what it costs]
    #[arg(long)]
    accept_data_loss: bool,
    /// Print the result or the error as JSON
    #[arg(long)]
    pub json: bool,
}

pub(super) fn run(options: &RecoverOptions, metadata_dir: &str, output: &mut Output) -> Result<(), CliError> {
    let environment = Environment::of_the_process();
    let overrides = Overrides { data_dir: options.data_dir.clone(), environment, ..Overrides::default() };
    let node = NodeOptions::load(Some(&options.config), &overrides)?;
    let _lock = DataDir::lock(&OsDisk, &node.data_dir)
        .map_err(|error| CliError::new(error).next("stop all nodes, and run this command as the user of this node"))?;
    let (lost, dry_run) = (options.lost.iter().copied().map(NodeId::new).collect(), !options.accept_data_loss);
    let recovery =
        recover(Arc::new(OsDisk), &node.data_dir.join(metadata_dir), &lost, dry_run).map_err(CliError::new)?;
    if options.json {
        return output.json(&serde_json::json!({"dry_run": dry_run, "recovery": recovery}));
    }
    let lost = joined(&options.lost, ",");
    output.line(format!("One survivor becomes the only voter. The nodes {lost} can never return."));
    show(&recovery, output);
    output.line(if dry_run {
        "\nNothing has changed. To recover the cluster, add --accept-data-loss, on each survivor.".to_owned()
    } else {
        format!(
            "\n{}: start all survivors, add nodes with new ids, and give them votes",
            output.paint(Paint::Green, "prepared")
        )
    });
    Ok(())
}

fn show(Recovery { term, index, survivors, partitions }: &Recovery, output: &mut Output) {
    output.line(format!(
        "The metadata of this node ends at term {term}, index {index}. Changes that no survivor has are lost."
    ));
    if !survivors.is_empty() {
        let ids = joined(survivors.iter().map(|id| id.get()), ",");
        output.line(format!(
            "At its start, it waits for the nodes {ids}, and the cluster continues with the newest metadata."
        ));
    }
    output.line(format!(
        "\npartitions that keep all committed records, unless their in-sync sets changed later: {}",
        partitions.complete
    ));
    let losses = [
        (&partitions.truncated, "continue with a replica that was not in sync, and can lose their last records"),
        (&partitions.emptied, "have no replica left, and lose all records"),
    ];
    for (names, loss) in losses.into_iter().filter(|(names, _)| !names.is_empty()) {
        output.line(output.paint(Paint::Red, format!("partitions that {loss}: {}", names.len())));
        names.iter().take(MOST_LISTED).for_each(|name| output.line(format!("  {name}")));
        if names.len() > MOST_LISTED {
            output.line("  and more, which --json lists");
        }
    }
}
