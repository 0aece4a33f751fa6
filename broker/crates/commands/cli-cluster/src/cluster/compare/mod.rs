//! `millrace cluster compare`: checks that two clusters have the same records, offsets of groups, ACLs and users.
//!
//! Both are read with Kafka's requests, and nothing is taken from a mirror's own account of its progress.

mod digest;
mod side;

use clap::Args;
use futures::future::join;
use millrace_cli_base::client::{Connection, KafkaConnection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::error::DIFFERS;
use millrace_cli_base::kafka::Kafka;
use millrace_cli_base::output::{Output, counted, printable};
use millrace_model::IntoOrdered as _;
use serde::Serialize;
use side::{Facts, PartitionContent, Side};
use std::path::PathBuf;
use std::process::ExitCode;

/// The names that belong to one cluster.
const ALWAYS_IGNORED: [&str; 2] = ["__*", "console-consumer-*"];
const STILL_WRITTEN: &str = "has an open transaction, or still gets records";

/// `millrace cluster compare`
#[derive(Clone, Debug, Args)]
pub struct CompareOptions {
    /// A Kafka client.properties with bootstrap.servers and the credentials of the other cluster
    #[arg(value_name = "FILE")]
    other: PathBuf,
    /// Leave out the topic, the group, or the user and its ACLs with this name. `test-*` is a prefix; may be given several times
    #[arg(long, value_name = "NAME")]
    ignore: Vec<String>,
    #[command(flatten)]
    connection: KafkaConnection,
}

impl CompareOptions {
    fn ignores(&self, name: &str) -> bool {
        let mut patterns = self.ignore.iter().map(String::as_str).chain(ALWAYS_IGNORED);
        patterns.any(|pattern| pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix)))
    }

    /// Adds to an error that it is one of the other cluster.
    fn of_other(&self, error: CliError) -> CliError {
        let next =
            format!("check the addresses and the credentials in {}, and the rights of its user", self.other.display());
        CliError { error: format!("the other cluster: {}", error.error), next: Some(next), ..error }
    }
}

/// Something in which the clusters differ. A side is `None` if that cluster lacks it.
#[derive(Debug, Serialize)]
struct Mismatch {
    subject: String,
    here: Option<String>,
    other: Option<String>,
}

/// The result of the command.
#[derive(Debug, Default, Serialize)]
struct Comparison {
    /// The numbers of what was compared.
    partitions: u64,
    records: u64,
    offsets: usize,
    differences: Vec<Mismatch>,
    /// The partitions that agree only in the records that both clusters still have.
    notes: Vec<String>,
}

impl Comparison {
    fn add_facts(&mut self, here: &Facts, other: &Facts) {
        for subject in here.keys().chain(other.keys()).into_set() {
            let (here, other) = (here.get(subject).cloned(), other.get(subject).cloned());
            if here != other {
                self.differences.push(Mismatch { subject: subject.clone(), here, other });
            }
        }
    }

    async fn add_partition(
        &mut self,
        (here, other): (&mut Side, &mut Side),
        (topic, partition): (&str, i32),
        options: &CompareOptions,
    ) -> Result<(), CliError> {
        let name = format!("{topic}-{partition}");
        let (ours, theirs) = join(here.content(topic, partition, 0), other.content(topic, partition, 0)).await;
        let (ours, theirs) = (ours?, theirs.map_err(|error| options.of_other(error))?);
        let mut is_same = (ours.digest.count, ours.digest.checksum) == (theirs.digest.count, theirs.digest.checksum);
        // Each cluster applies the retention at its own times.
        let (excess, has_more) =
            (ours.digest.count.abs_diff(theirs.digest.count), ours.digest.count > theirs.digest.count);
        let (shorter, longer, cluster) =
            if has_more { (&theirs, &mut *here, "this") } else { (&ours, &mut *other, "the other") };
        if excess > 0 && shorter.is_trimmed && shorter.digest.count > 0 {
            is_same = longer.content(topic, partition, excess).await?.digest.checksum == shorter.digest.checksum;
            let note = format!("only {cluster} cluster still has the oldest {} of {name}", counted(excess, "record"));
            self.notes.extend(is_same.then_some(note));
        }
        if !is_same || ours.is_written || theirs.is_written {
            let (here, other) = (Some(describe(&ours)), Some(describe(&theirs)));
            self.differences.push(Mismatch { subject: format!("partition {name}"), here, other });
        }
        let places = |side: &Side, content: &PartitionContent| -> Facts {
            let each = side.groups(topic, partition).iter().map(|(group, offset)| {
                let unread = content.digest.unread.get(offset).copied().unwrap_or_default();
                (format!("group {group} in {name}"), format!("{} to read", counted(unread, "record")))
            });
            each.into_map()
        };
        let (our_places, their_places) = (places(here, &ours), places(other, &theirs));
        self.add_facts(&our_places, &their_places);
        self.partitions += 1;
        self.records += ours.digest.count;
        self.offsets += our_places.len();
        Ok(())
    }
}

fn describe(content: &PartitionContent) -> String {
    match content.is_written {
        true => STILL_WRITTEN.to_owned(),
        false => format!("{}, checksum {:016x}", counted(content.digest.count, "record"), content.digest.checksum),
    }
}

async fn compare(mut here: Kafka, options: &CompareOptions) -> Result<Comparison, CliError> {
    let target = Connection::of_file(options.other.clone()).target()?;
    if target.kafka.is_empty() {
        let error = CliError::of_path(&options.other, "the file has no bootstrap.servers");
        return Err(error.next("add a line such as bootstrap.servers=kafka-1:9093"));
    }
    let other = Kafka::connect_with(&target.kafka, target.kafka_security()?).await;
    let mut other = other.map_err(|error| options.of_other(error.into()))?;
    if here.cluster_id().await? == other.cluster_id().await? {
        let error = CliError::of_path(&options.other, "its bootstrap.servers belong to this cluster");
        return Err(error.next("name the file of the other cluster"));
    }
    let mut here = Side::read(here, options).await?;
    let mut other = Side::read(other, options).await.map_err(|error| options.of_other(error))?;
    let mut comparison = Comparison::default();
    comparison.add_facts(&here.facts, &other.facts);
    for (topic, shape) in here.topics.clone() {
        let shared = other.topics.get(&topic).map_or(0, |theirs| theirs.partitions.min(shape.partitions));
        for partition in 0..shared {
            comparison.add_partition((&mut here, &mut other), (topic.as_str(), partition), options).await?;
        }
    }
    Ok(comparison)
}

pub(super) fn run(options: &CompareOptions, output: &mut Output) -> Result<ExitCode, CliError> {
    let comparison = options.connection.run(async |here| compare(here, options).await)?;
    let Comparison { partitions, records, offsets, differences, notes } = &comparison;
    let code = if differences.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(DIFFERS) };
    if options.connection.http.json {
        return output.json(&comparison).map(|()| code);
    }
    for note in notes {
        output.note(format!("note: {}", printable(note)));
    }
    if differences.is_empty() {
        let (records, partitions) = (counted(records, "record"), counted(partitions, "partition"));
        let offsets = counted(offsets, "group offset");
        output.line(format!("both clusters agree in {records} of {partitions}, {offsets}, their ACLs and their users"));
    } else {
        let shown = |text: Option<&str>| text.unwrap_or("missing").to_owned();
        let row = |it: &Mismatch| vec![it.subject.clone(), shown(it.here.as_deref()), shown(it.other.as_deref())];
        output.table(&["difference", "this cluster", "other cluster"], differences.iter().map(row));
    }
    Ok(code)
}
