//! `millrace restore`: lists, verifies and restores the restore points in a bucket. Only the restore of a topic needs a running node.

use super::runtime::{in_runtime, start_log};
use clap::{ArgGroup, Args};
use millrace_api::{RestorePoint, RestoreTopicAnswer, RestoreTopicRequest};
use millrace_backup::{
    Backup, DOWNLOAD_BYTES, Depth, FoundHead, LostRange, OwnerActivity, PointChoice, RestoreError, Verification,
};
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, Paint, counted, joined, printable};
use millrace_cli_base::time::moment;
use millrace_config::client::path_segment;
use millrace_config::units::{show_age, show_bytes, timestamp_text};
use millrace_files::{Environment, NodeOptions, Overrides};
use millrace_metadata::{InternalTopic, TargetState};
use millrace_model::{Timestamp, millis};
use millrace_node::{RestoreFailure, RestoreMode, RestoreOptions, Restored, Seams, open_backup, restore};
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

/// `millrace restore`
#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("action").args(["list", "verify", "take_over", "copy", "topic"]).required(true)))]
pub struct RestoreArguments {
    /// List the restore points
    #[arg(long, conflicts_with = "point")]
    list: bool,
    /// Check that a restore point has all its objects and offsets, and that they can be decrypted
    #[arg(long)]
    verify: bool,
    /// Restore the cluster on this node, and take the bucket over. The old cluster can then no longer write to it
    #[arg(long)]
    take_over: bool,
    /// Restore the cluster on this node as a copy, which never writes to the bucket
    #[arg(long)]
    copy: bool,
    /// Bring the deleted topic with this name back, in a running cluster
    #[arg(long, value_name = "NAME", conflicts_with_all = ["config", "data_dir", "node_id"])]
    topic: Option<String>,
    /// The restore point: its number, an age such as 15m, or a date such as 2026-12-17T08:30 in UTC [default: the newest one]
    #[arg(long, value_name = "POINT", value_parser = parse_point)]
    point: Option<RestorePoint>,
    /// The node's file, with the table of the bucket
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The data directory, which must be empty [default: that in the file]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The id of the node [default: that in the file]
    #[arg(long, value_name = "ID")]
    node_id: Option<i32>,
    /// With --verify: also read all records, and check their checksums
    #[arg(long, conflicts_with_all = ["list", "take_over", "copy", "topic"])]
    full: bool,
    /// Download all records before the node starts [default: large partitions are read from the bucket]
    #[arg(long, conflicts_with_all = ["list", "verify", "topic"])]
    download_all: bool,
    /// The highest replication factor that topics regain, for a cluster with fewer nodes than before
    #[arg(
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u16).range(1..),
        conflicts_with_all = ["list", "verify", "topic"]
    )]
    max_replicas: Option<u16>,
    /// Restore a point although its metadata is damaged, or although it can tear transactions
    #[arg(long, conflicts_with_all = ["list", "verify", "topic"])]
    accept_data_loss: bool,
    /// With --topic: the name of the new topic [default: the former one]
    #[arg(long = "as", value_name = "NAME", conflicts_with_all = ["list", "verify", "take_over", "copy"])]
    new_name: Option<String>,
    /// With --topic: do not give groups and queues their offsets back
    #[arg(long, conflicts_with_all = ["list", "verify", "take_over", "copy"])]
    no_offsets: bool,
    /// With --topic: only check the restore, and show it
    #[arg(long, conflicts_with_all = ["list", "verify", "take_over", "copy"])]
    dry_run: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Reads a number, an age or a date.
fn parse_point(text: &str) -> Result<RestorePoint, String> {
    let time = || moment(text).map(RestorePoint::Time);
    text.parse().ok().map(RestorePoint::Number).or_else(time).ok_or_else(|| {
        "write the number of a restore point, 15m for 15 minutes ago, or a date such as 2026-12-17T08:30 in UTC".into()
    })
}

pub(super) fn run(arguments: &RestoreArguments, output: &mut Output) -> Result<ExitCode, CliError> {
    if let Some(former) = &arguments.topic {
        return topic(former, arguments, output).map(|()| ExitCode::SUCCESS);
    }
    let (data_dir, node_id) = (arguments.data_dir.clone(), arguments.node_id);
    let overrides = Overrides { data_dir, node_id, environment: Environment::of_the_process(), ..Overrides::default() };
    let node = NodeOptions::load(arguments.config.as_deref(), &overrides)?;
    let point = match arguments.point {
        None => PointChoice::Newest,
        Some(RestorePoint::Number(number)) => PointChoice::Number(number),
        Some(RestorePoint::Time(ms)) => PointChoice::Time(Timestamp::new(ms)),
    };
    start_log("info");
    in_runtime(async {
        let seams = Seams::of_this_machine(Some(1), millrace_builtins::builtins());
        let open = || -> Result<Backup, RestoreFailure> { open_backup(&node, &seams)?.ok_or(RestoreFailure::NoBucket) };
        let backup = || open().map_err(restore_error);
        if arguments.list {
            list(&backup()?, output).await?;
        } else if arguments.verify {
            let depth = if arguments.full { Depth::Full } else { Depth::Quick };
            let verification = backup()?.verify(point, depth).await.map_err(point_error)?;
            return show_verification(&verification, depth, output);
        } else {
            let how = RestoreOptions {
                mode: if arguments.take_over { RestoreMode::TakeOver } else { RestoreMode::Copy },
                point,
                most_replicas: arguments.max_replicas.map_or(usize::MAX, usize::from),
                download_bytes: if arguments.download_all { u64::MAX } else { DOWNLOAD_BYTES },
                accepts_data_loss: arguments.accept_data_loss,
            };
            let restored = restore(&node, &seams, how).await.map_err(restore_error)?;
            show_cluster(&restored, &node, how.mode, output)?;
        }
        Ok(ExitCode::SUCCESS)
    })
}

async fn list(backup: &Backup, output: &mut Output) -> Result<(), CliError> {
    let FoundHead { head, fault, .. } = backup.find_head().await.map_err(point_error)?;
    if output.is_json() {
        let points = head.points.iter();
        let points = points.map(|it| json!({"number": it.number, "time_ms": it.time, "incarnation": it.incarnation}));
        return output.json(&json!({
            "bucket": backup.bucket().url(),
            "cluster_id": head.cluster_id,
            "incarnation": head.incarnation,
            "points": Vec::from_iter(points),
            "faults": fault.as_slice(),
        }));
    }
    if let Some(fault) = &fault {
        output.warn(fault);
    }
    let rows = head.points.iter();
    let rows = rows.map(|it| vec![it.number.to_string(), timestamp_text(it.time.get()), it.incarnation.to_string()]);
    output.table(&["point", "time", "incarnation"], rows);
    let (count, url) = (counted(head.points.len(), "restore point"), backup.bucket().url());
    output.line(format!("{count} in {url}, which belongs to the cluster {}", printable(&head.cluster_id)));
    Ok(())
}

fn show_verification(found: &Verification, depth: Depth, output: &mut Output) -> Result<ExitCode, CliError> {
    let Verification { point, partitions, bytes, faults, doubts } = found;
    let (number, is_full) = (point.number, depth == Depth::Full);
    let result = json!({
        "point": number, "time_ms": point.time, "partitions": partitions, "bytes": bytes, "full": is_full, "faults": faults,
        "doubts": doubts,
    });
    doubts.iter().for_each(|doubt| output.warn(doubt));
    if faults.is_empty() {
        let (time, partitions) = (timestamp_text(point.time.get()), counted(partitions, "partition"));
        let checked = if is_full { "all records were read" } else { "--full also reads the records" };
        let line =
            format!("restore point {number} of {time} is complete: {partitions}, {}; {checked}", show_bytes(*bytes));
        return output.result(output.is_json(), &result, line).map(|()| ExitCode::SUCCESS);
    }
    let error = CliError::new(format!("restore point {number} has {}", counted(faults.len(), "fault"))).next(
        "bring these objects back, for example from the store's versions; a restore without them names what it loses",
    );
    if output.is_json() {
        return output.json(&error.to_json_with(result)).map(|()| ExitCode::FAILURE);
    }
    faults.iter().for_each(|fault| output.line(printable(fault)));
    Err(error)
}

fn show_cluster(
    restored: &Restored,
    node: &NodeOptions,
    mode: RestoreMode,
    output: &mut Output,
) -> Result<(), CliError> {
    let Restored { point, image, downloaded_bytes, lost, faults, retention_notes, paused_plugins, former_owner } =
        restored;
    let in_bucket = image.archives().filter(|(_, archive)| archive.has_history).count();
    let paused = Vec::from_iter(image.connectors().filter(|it| it.target == TargetState::Paused).map(|it| &it.name));
    let brokers = image.lacking_replicas().map(|(_, factor)| factor).max().unwrap_or(1);
    if output.is_json() {
        return output.json(&json!({
            "point": point.number,
            "time_ms": point.time,
            "cluster_id": image.cluster_id(),
            "taken_over": mode == RestoreMode::TakeOver,
            "topics": image.topic_count(),
            "partitions": image.partition_count(),
            "partitions_with_history": in_bucket,
            "downloaded_bytes": downloaded_bytes,
            "paused_connectors": paused,
            "paused_plugins": Vec::from_iter(paused_plugins.iter().map(|paused| json!({"topic": paused.topic, "plugin": paused.plugin}))),
            "needed_brokers": brokers,
            "lost": lost.iter().map(lost_json).collect::<Vec<_>>(),
            "faults": faults,
            "retention_notes": retention_notes,
            "old_cluster_writes": *former_owner == Some(OwnerActivity::Writes),
        }));
    }
    let (done, time) = (output.paint(Paint::Green, "restored"), timestamp_text(point.time.get()));
    let (topics, partitions) = (counted(image.topic_count(), "topic"), counted(image.partition_count(), "partition"));
    output.line(format!(
        "{done} point {} of {time} in {}: {topics}, {partitions}",
        point.number,
        node.data_dir.display()
    ));
    let (downloaded, remote) = (show_bytes(*downloaded_bytes), counted(in_bucket, "partition"));
    output.line(match in_bucket {
        0 => format!("Downloaded {downloaded}."),
        _ => format!("Downloaded {downloaded}. The older records of {remote} are read from the bucket."),
    });
    output.line(match mode {
        RestoreMode::TakeOver => "The bucket belongs to the new cluster. Stop the old nodes if they still run.",
        RestoreMode::Copy => "The new cluster is a copy. It never writes to the bucket, so it has no backup.",
    });
    match former_owner {
        Some(OwnerActivity::Writes) => output.note(
            "warning: the old cluster still writes to the bucket. It keeps serving its clients, but what it acknowledges from \
             now on has no backup, and is not in the new cluster. Stop its nodes now",
        ),
        Some(OwnerActivity::Recent(age)) => {
            let age = show_age(millis(*age));
            output.line(format!("The old cluster made a restore point {age} ago, so it may still be running."));
        }
        None => {}
    }
    retention_notes.iter().for_each(|note| output.line(note));
    show_damage(faults, lost, output);
    output.heading("Next");
    output.line("  Start this node with `millrace serve`, and restart the clients.");
    if brokers > 1 {
        output
            .line(format!("  Start empty nodes until there are {brokers} brokers. Topics then regain their replicas."));
    }
    if node.cluster.as_ref().is_some_and(|table| table.seeds.len() > 1) {
        output.line("  Start the other seeds with empty data directories. They get their votes when all of them run.");
    }
    if !paused.is_empty() {
        output.line(format!("  Resume these connectors: {}", printable(&joined(paused, ", "))));
    }
    for paused in paused_plugins {
        let what = paused.plugin.as_ref().map_or_else(|| "query".to_owned(), |name| format!("plugin {name}"));
        let line = format!("  The {what} of {} is paused, because it can call other systems.", paused.topic);
        output.line(printable(&line));
    }
    Ok(())
}

fn lost_json(range: &LostRange) -> serde_json::Value {
    json!({
        "topic": range.topic,
        "partition": range.partition.get(),
        "first_offset": range.offsets.start.get(),
        "last_offset": range.offsets.end.get() - 1,
        "in_history": range.is_history,
    })
}

fn show_damage(faults: &[String], lost: &[LostRange], output: &mut Output) {
    faults.iter().for_each(|fault| output.warn(fault));
    if lost.is_empty() {
        if !faults.is_empty() {
            output.line("All records of this restore point are restored.");
        }
        return;
    }
    output.heading("Lost records");
    for LostRange { topic, partition, offsets, is_history } in lost {
        let consequence = match InternalTopic::of(topic) {
            _ if *is_history => "; --download-all searches the bucket for other copies",
            Some(_) => "; what keeps its state in this partition waits until you accept the loss",
            None => "",
        };
        let last = offsets.end.plus(-1);
        output.line(format!(
            "  the offsets {} to {last} of {}-{partition}{consequence}",
            offsets.start,
            printable(topic)
        ));
    }
    output.line("  Readers of these offsets get an error. If you can bring the objects back, do so and restore again.");
    if lost.iter().any(|range| !range.is_history) {
        output.line(
            "  To accept the loss, set unclean.leader.election.enable=true on the topic until the problem has ended.",
        );
    }
}

fn topic(former: &str, arguments: &RestoreArguments, output: &mut Output) -> Result<(), CliError> {
    let RestoreArguments { point, dry_run, no_offsets, .. } = *arguments;
    let request = RestoreTopicRequest { name: arguments.new_name.clone(), point, dry_run, no_offsets };
    let client = Client::new(&arguments.connection)?;
    let path = format!("/v1/topics/{}/restore", path_segment(former));
    let mut answer: RestoreTopicAnswer = client.post(&path, &request)?;
    // Each request waits a few seconds for the end.
    while !answer.done && !dry_run {
        output.note(format!("copied {}", show_bytes(answer.copied_bytes)));
        answer = client.post(&path, &request)?;
    }
    if arguments.connection.json {
        return output.json(&answer);
    }
    answer.warnings.iter().for_each(|warning| output.warn(warning));
    let (partitions, plugins) = (counted(answer.partitions, "partition"), counted(answer.plugins.len(), "plugin"));
    let (name, time) = (printable(&answer.topic), timestamp_text(answer.time_ms));
    let what = format!("{name} with {partitions} and {plugins} from point {} of {time}", answer.point);
    output.line(match dry_run {
        true => format!("would restore {what}; this was a dry run, and nothing has changed"),
        false => format!("restored {what}"),
    });
    for (readers, names) in [("groups", &answer.groups), ("queues", &answer.queues)] {
        if !names.is_empty() {
            output.line(format!("with the offsets of these {readers}: {}", printable(&names.join(", "))));
        }
    }
    Ok(())
}

/// Returns the error of reading a restore point with its advice.
fn point_error(error: RestoreError) -> CliError {
    let plain = CliError::new(&error);
    match error {
        RestoreError::NotFound(_) => {
            plain.of_class("not-found").next("check `url` in [bucket]; `millrace restore --list` lists the points")
        }
        _ if error.is_outage() => plain.of_class("unavailable").next("check the store, and run the command again"),
        RestoreError::Bucket(_) | RestoreError::Gap { .. } | RestoreError::Partition { .. } => {
            plain.next("`millrace restore --verify --full` names all faults; --point chooses another restore point")
        }
        _ => plain,
    }
}

/// Returns the error of a restore with its advice.
fn restore_error(error: RestoreFailure) -> CliError {
    match error {
        RestoreFailure::Point(error) => point_error(error),
        RestoreFailure::NoBucket => CliError::new(error).next("name the file of a node of the cluster with --config"),
        RestoreFailure::NotEmpty { .. } => CliError::new(error).next("empty it, or choose another with --data-dir"),
        RestoreFailure::LacksMetadata { .. } => CliError::new(error).next(
            "bring that object back, or choose another --point; or add --accept-data-loss, and apply your files before \
             clients connect",
        ),
        RestoreFailure::TearsTransactions { whole_point: Some(whole), .. } => CliError::new(error).next(format!(
            "--point {whole} has whole transactions and lacks the later records; --accept-data-loss keeps those instead"
        )),
        RestoreFailure::TearsTransactions { .. } => {
            CliError::new(error).next("choose an earlier --point, or add --accept-data-loss")
        }
        error => CliError::new(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    fn parses(line: &str) -> bool {
        crate::cli::Arguments::try_parse_from(["millrace", "restore"].into_iter().chain(line.split(' '))).is_ok()
    }

    #[test]
    fn a_restore_needs_exactly_one_action_and_only_the_options_of_that() {
        for line in ["--take-over --point 7", "--copy --download-all", "--verify --full", "--topic a --as b --dry-run"]
        {
            assert!(parses(line), "{line}");
        }
        for line in ["--config node.toml", "--take-over --copy", "--take-over --dry-run", "--copy --max-replicas 0"] {
            assert!(!parses(line), "{line}");
        }
    }

    #[test]
    fn a_point_is_a_number_or_a_time() {
        assert_eq!(parse_point("17"), Ok(RestorePoint::Number(17)));
        assert_eq!(parse_point("1970-01-02"), Ok(RestorePoint::Time(86_400_000)));
        assert!(parse_point("yesterday").is_err());
    }
}
