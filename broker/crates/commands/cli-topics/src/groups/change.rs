//! `millrace group seek`, `cancel` and `delete`.

use crate::topics::{POINTS, point};
use clap::{ArgGroup, Args};
use millrace_api::{
    ChosenPartitions, GroupPosition, JobPosition, PreviewRequest, SeekAnswer, SeekRequest, SeekTarget, TrimPoint,
};
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::confirm::Confirmation;
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, cell, counted, printable};
use millrace_cli_base::preview::{DryRun, warn};
use millrace_config::client::path_segment;
use millrace_model::IntoOrdered as _;
use serde_json::json;

/// `millrace group seek`
#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("place").args(["to", "by", "to_group"]).required(true)))]
pub struct SeekOptions {
    /// The group's name
    name: String,
    /// The new offset: start, end, an offset, an age such as 15m, or a date such as 2026-12-17T08:30 in UTC
    #[arg(long, value_name = "PLACE", value_parser = target)]
    to: Option<SeekTarget>,
    /// Move this many offsets forward, or back if the number is negative
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    by: Option<i64>,
    /// Copy the committed offsets of this group
    #[arg(long, value_name = "NAME")]
    to_group: Option<String>,
    /// A topic, or some of its partitions as in orders:0,1; may be given several times [default: the topics with
    /// offsets]
    #[arg(short, long, alias = "topics", value_name = "TOPIC", value_parser = chosen)]
    topic: Vec<ChosenPartitions>,
    /// Only show the offsets, and the records that would be repeated or skipped
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: Connection,
}

/// `millrace group cancel`
#[derive(Clone, Debug, Args)]
pub struct CancelOptions {
    /// The group's name
    name: String,
    /// The topic or the view that the group reads
    topic: String,
    /// The partition and the offset of the job, as `millrace consume` prints them
    #[arg(value_name = "PARTITION:OFFSET", value_parser = position)]
    job: (i32, i64),
    #[command(flatten)]
    connection: Connection,
}

/// `millrace group delete`
#[derive(Clone, Debug, Args)]
pub struct DeleteOptions {
    /// The groups' names
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Only check that they can be deleted, and count their offsets and unread records
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: Connection,
}

fn target(text: &str) -> Result<SeekTarget, String> {
    match (text, point(text)) {
        ("start" | "beginning", _) => Ok(SeekTarget::Start),
        (_, Ok(TrimPoint::End)) => Ok(SeekTarget::End),
        (_, Ok(TrimPoint::Offset(offset))) => Ok(SeekTarget::Offset(offset)),
        (_, Ok(TrimPoint::Time(time))) => Ok(SeekTarget::Time(time)),
        (_, Err(_)) => Err(format!("write start, {POINTS}")),
    }
}

fn chosen(text: &str) -> Result<ChosenPartitions, String> {
    let (topic, list) = text.split_once(':').map_or((text, None), |(topic, list)| (topic, Some(list)));
    let partitions = list.map(|list| list.split(',').map(str::parse).collect::<Result<_, _>>()).transpose();
    let partitions = partitions.map_err(|_| "write TOPIC, or TOPIC:0,1 for some of its partitions")?;
    Ok(ChosenPartitions { topic: topic.to_owned(), partitions })
}

fn position(text: &str) -> Result<(i32, i64), String> {
    let parsed = text.split_once(':').and_then(|(partition, offset)| partition.parse().ok().zip(offset.parse().ok()));
    parsed.ok_or_else(|| "write the partition and the offset, such as 0:42".to_owned())
}

fn path(group: &str, rest: &str) -> String {
    format!("/v1/groups/{}{rest}", path_segment(group))
}

pub(super) fn seek(options: &SeekOptions, output: &mut Output) -> Result<(), CliError> {
    let SeekOptions { name, to, by, to_group, topic: topics, dry_run, connection } = options.clone();
    let to = to.or(by.map(SeekTarget::Shift)).or(to_group.map(SeekTarget::Group));
    let request = SeekRequest {
        to: to.ok_or_else(|| CliError::new("give --to, --by or --to-group"))?,
        topics,
        expect: None,
        dry_run,
    };
    let answer: SeekAnswer = Client::new(&connection)?.post(&path(&name, "/seek"), &request)?;
    if connection.json {
        return output.json(&answer);
    }
    let rows = answer.partitions.iter().map(|it| {
        let [repeated, skipped] = [it.repeated, it.skipped].map(|count| count.to_string());
        vec![it.topic.clone(), it.partition.to_string(), cell(it.before), it.after.to_string(), repeated, skipped]
    });
    output.table(&["topic", "partition", "before", "after", "repeated", "skipped"], rows);
    answer.warnings.iter().for_each(|warning| output.warn(warning));
    let (repeated, skipped) =
        answer.partitions.iter().fold((0, 0), |sum, it| (sum.0 + it.repeated, sum.1 + it.skipped));
    let bound = |count: u64| if answer.exact || count == 0 { "" } else { "up to " };
    let [repeated, skipped] = [repeated, skipped].map(|count| format!("{}{}", bound(count), counted(count, "record")));
    output.line(match (printable(&name), answer.applied) {
        (name, true) => format!("{name} repeats {repeated} and skips {skipped}"),
        (name, false) => {
            format!("{name} would repeat {repeated} and skip {skipped}; this was a dry run, and nothing has changed")
        }
    });
    Ok(())
}

pub(super) fn cancel(options: &CancelOptions, output: &mut Output) -> Result<(), CliError> {
    let CancelOptions { name, topic, job: (partition, offset), connection } = options.clone();
    let request = JobPosition { topic, partition, offset };
    let job: JobPosition = Client::new(&connection)?.post(&path(&name, "/cancel"), &request)?;
    let line = format!("cancelled the job at {partition}:{offset} of {} for {name}", job.topic);
    output.result(connection.json, &json!(job), printable(&line))
}

/// Deletes the groups after all of them have passed a dry run.
pub(super) fn delete(
    DeleteOptions { names, dry_run, connection }: &DeleteOptions,
    output: &mut Output,
) -> Result<(), CliError> {
    let (client, names) = (Client::new(connection)?, names.into_set());
    let (mut lines, mut impacts) = (Vec::new(), Vec::new());
    // Without its offsets, a group loses no stored record.
    let unasked = DryRun { dry_run: false, confirmation: Confirmation { yes: true } };
    for name in &names {
        client.order("DELETE", &path(name, "?dry_run=true"), None)?;
        let request = PreviewRequest::DeleteGroup((*name).clone());
        impacts.extend(unasked.count(&request, connection, output)?.unwrap_or_default());
        if *dry_run {
            let offsets =
                counted(client.get::<Vec<GroupPosition>>(&path(name, "/positions"))?.len(), "committed offset");
            lines.push(format!("{} would be deleted with {offsets}; this was a dry run", printable(name)));
        }
    }
    for name in names.iter().filter(|_| !dry_run) {
        client.order("DELETE", &path(name, ""), None).map_err(|error| match lines.is_empty() {
            true => error,
            false => error.next(format!("repeat the command for the others; it has {}", lines.join(", "))),
        })?;
        lines.push(format!("deleted {}", printable(name)));
    }
    warn(&impacts, output);
    output.result(connection.json, &json!({"groups": names, "applied": !dry_run, "impacts": impacts}), lines.join("\n"))
}
