//! `millrace topic alter-config`, `add-partitions` and `trim`.

use crate::produce::pair;
use clap::{ArgGroup, Args};
use millrace_api::{
    AddPartitionsRequest, AlterConfigsRequest, PlanAnswer, TopicDetail, TrimAnswer, TrimPoint, TrimRequest,
};
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::confirm::{self, Confirmation};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, counted};
use millrace_cli_base::time::moment;
use millrace_config::client::path_segment;
use millrace_model::IntoOrdered as _;

/// `millrace topic alter-config`
#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("changes").args(["config", "delete"]).required(true).multiple(true)))]
pub struct AlterConfigOptions {
    /// The topic's name
    name: String,
    /// A config that gets this value; may be given several times
    #[arg(short, long, visible_alias = "set", value_name = "KEY=VALUE", value_parser = pair)]
    config: Vec<(String, String)>,
    /// A config that returns to its default; may be given several times
    #[arg(short, long, value_name = "KEY")]
    delete: Vec<String>,
    /// Only check the change, and show it
    #[arg(long)]
    dry_run: bool,
    /// Stop the queries and plugins of other topics that this breaks, instead of being refused
    #[arg(long)]
    cascade: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

/// `millrace topic add-partitions`
#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("number").args(["partitions", "num"]).required(true)))]
pub struct AddPartitionsOptions {
    /// The topic's name
    name: String,
    /// How many partitions it has afterwards
    #[arg(short, long, value_name = "N")]
    partitions: Option<i32>,
    /// How many partitions are added
    #[arg(short, long, value_name = "N")]
    num: Option<u16>,
    /// Only check the change, and show it
    #[arg(long)]
    dry_run: bool,
    /// Stop the queries and plugins of other topics that this breaks, instead of being refused
    #[arg(long)]
    cascade: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

/// `millrace topic trim`
#[derive(Clone, Debug, Args)]
pub struct TrimOptions {
    /// The topic's name
    name: String,
    /// The first record that stays: end, an offset, an age such as 7d, or a date such as 2026-12-17T08:30 in UTC
    #[arg(long, value_name = "PLACE", value_parser = point)]
    before: TrimPoint,
    /// The partitions, separated by commas [default: all]
    #[arg(short, long, value_name = "N", value_delimiter = ',')]
    partitions: Option<Vec<i32>>,
    /// Only count the records that would be deleted
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: Connection,
}

/// What [`point`] reads, as advice.
pub const POINTS: &str =
    "end, an offset, 15m for 15 minutes ago, or a date such as 2026-12-17 or 2026-12-17T08:30 in UTC";

/// Reads the end, an offset, an age or a date.
pub(crate) fn point(text: &str) -> Result<TrimPoint, String> {
    match (text, text.parse()) {
        ("end", _) => Ok(TrimPoint::End),
        (_, Ok(offset @ 0..)) => Ok(TrimPoint::Offset(offset)),
        _ => moment(text).map(TrimPoint::Time).ok_or_else(|| format!("write {POINTS}")),
    }
}

fn path(topic: &str, rest: &str) -> String {
    format!("/v1/topics/{}{rest}", path_segment(topic))
}

pub(super) fn alter_config(options: &AlterConfigOptions, output: &mut Output) -> Result<(), CliError> {
    let AlterConfigOptions { name, config, delete, dry_run, cascade, confirmation, connection } = options.clone();
    let client = Client::new(&connection)?;
    let request = AlterConfigsRequest { set: config.into_map(), delete, cascade, ..AlterConfigsRequest::default() };
    let send = |dry_run, expect| {
        client.change(&path(&name, "/configs"), &AlterConfigsRequest { dry_run, expect, ..request.clone() })
    };
    show(&confirmed(&send, dry_run, confirmation, output)?, &connection, output)
}

pub(super) fn add_partitions(options: &AddPartitionsOptions, output: &mut Output) -> Result<(), CliError> {
    let AddPartitionsOptions { name, partitions, num, dry_run, cascade, confirmation, connection } = options;
    let client = Client::new(connection)?;
    let total = match partitions {
        Some(total) => *total,
        None => {
            let present = client.get::<TopicDetail>(&path(name, ""))?.summary.partitions;
            i32::try_from(present + usize::from(num.unwrap_or(0))).unwrap_or(i32::MAX)
        }
    };
    let send = |dry_run, expect| {
        client.change(&path(name, "/partitions"), &AddPartitionsRequest { total, dry_run, cascade: *cascade, expect })
    };
    show(&confirmed(&send, *dry_run, *confirmation, output)?, connection, output)
}

/// Sends a change. If a person must confirm it, a dry run comes first, and the change is made only as that has shown it.
fn confirmed(
    send: &dyn Fn(bool, Option<String>) -> Result<PlanAnswer, CliError>,
    dry_run: bool,
    confirmation: Confirmation,
    output: &mut Output,
) -> Result<PlanAnswer, CliError> {
    if dry_run || !confirmation.asks(output) {
        return send(dry_run, None).inspect(|answer| confirm::show(&answer.hazards, output));
    }
    let shown = send(true, None)?;
    confirmation.confirm(&shown.hazards, output)?;
    send(false, shown.version)
}

fn show(answer: &PlanAnswer, connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    if connection.json {
        return output.json(answer);
    }
    output.differences(&answer.differences);
    millrace_cli_base::preview::warn(&answer.impacts, output);
    answer.warnings.iter().for_each(|warning| output.warn(warning));
    output.line(match answer.differences.len() {
        0 => "no differences".to_owned(),
        count if answer.applied => format!("done: {} changed", counted(count, "value")),
        _ => "this was a dry run, and nothing has changed".to_owned(),
    });
    Ok(())
}

fn show_trim(answer: &TrimAnswer, connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    if connection.json {
        return output.json(answer);
    }
    let rows = answer
        .partitions
        .iter()
        .map(|it| vec![it.partition.to_string(), it.before.to_string(), it.after.to_string(), it.records.to_string()]);
    output.table(&["partition", "first offset", "afterwards", "records"], rows);
    answer.warnings.iter().for_each(|warning| output.warn(warning));
    let records = counted(answer.partitions.iter().map(|it| it.records).sum::<u64>(), "record");
    let records = if answer.exact { records } else { format!("up to {records}") };
    output.line(match answer.applied {
        true => format!("deleted {records}"),
        false => format!("{records} would be deleted; this was a dry run, and nothing has changed"),
    });
    Ok(())
}

/// Trims a topic. A terminal first shows a dry run and asks, and then deletes only the records that it has shown.
pub(super) fn trim(options: &TrimOptions, confirmation: Confirmation, output: &mut Output) -> Result<(), CliError> {
    let TrimOptions { name, before, partitions, dry_run, connection } = options.clone();
    let client = Client::new(&connection)?;
    let route = path(&name, "/trim");
    let mut request = TrimRequest { before, partitions, expect: None, dry_run };
    if !dry_run && confirmation.asks(output) {
        let shown: TrimAnswer = client.post(&route, &TrimRequest { dry_run: true, ..request.clone() })?;
        show_trim(&shown, &connection, output)?;
        confirmation.ask(output)?;
        request.expect = Some(shown);
    }
    let answer: TrimAnswer = client.post(&route, &request)?;
    show_trim(&answer, &connection, output)
}
