//! `millrace plugin shadow`: compares the plugins of a topic file with those in force.
//!
//! They run on this machine, over stored records. Only the brokers have the input of the produce stage, so with `--live` they compare that stage.
//!
//! Pipelines are compared, as the broker runs them: all plugins at the produce stage or fetch are one, and each plugin at the follow stage is one.
//! So a plugin can be added to a chain, or moved in it, and only the records whose outputs change are reported.

use super::caller::CallerOptions;
use super::left_out;
use super::records::JsonRecord;
use super::trial::{LocalPlugin, Trial, name};
use super::typed::Types;
use crate::cli::attached::{find_topic, stored_in};
use crate::cli::client::{Client, KafkaConnection};
use crate::cli::consume::last;
use crate::cli::error::CliError;
use crate::cli::kafka::{Kafka, Record};
use crate::cli::oci::read_bundle;
use crate::cli::output::{Output, Paint, counted, printable};
use crate::cli::remote::{progress, upload};
use clap::Args;
use millrace_api::{AttachmentInfo, PluginInfo, ShadowRequest, TopicInfo};
use millrace_config::units::{duration, show_bytes};
use millrace_control::bundle::Bundle;
use millrace_control::plan::{self, Desired};
use millrace_files::topic::parse_all;
use millrace_metadata::{Attachment, Command, Image, MetadataVersion, Plugin, REPARTITION_PREFIX, Stage};
use millrace_plugin_types::{PluginTotals, ShadowReport};
use millrace_plugins::LONGEST_SHADOW;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The most differences that are shown for a pipeline.
const SHOWN: usize = 10;

/// `millrace plugin shadow`
#[derive(Clone, Debug, Args)]
pub struct ShadowOptions {
    /// The changed topic file
    file: PathBuf,
    /// The number of records from the end of each partition
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(i64).range(1..=1_000_000))]
    last: i64,
    /// Use the records that arrive within this time instead, such as 30s. The produce stage then gets them as they were produced
    #[arg(long, value_name = "TIME", value_parser = duration, conflicts_with = "last")]
    live: Option<Duration>,
    /// Who calls the plugin.
    #[command(flatten)]
    pub caller: CallerOptions,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// The comparison of two versions of a pipeline.
#[derive(Serialize)]
struct Comparison {
    stage: Stage,
    /// The name of the attachment at the follow stage.
    name: Option<String>,
    records: usize,
    different: usize,
    in_force: Chain,
    new: Chain,
    examples: Vec<Example>,
    /// What one of the two sides leaves out.
    left_out: BTreeSet<String>,
}

/// The comparison that the brokers have made.
#[derive(Serialize)]
struct Produced<'a> {
    stage: Stage,
    #[serde(flatten)]
    report: &'a ShadowReport,
}

/// Plugins of which each gets the output of the one before it.
#[derive(Default)]
struct Chain {
    plugins: Vec<LocalPlugin>,
    types: Option<Types>,
}

#[derive(Serialize)]
struct Example {
    record: String,
    in_force: Value,
    new: Value,
}

/// `millrace plugin shadow`
pub fn shadow(options: &ShadowOptions, output: &mut Output) -> Result<(), CliError> {
    let http = &options.connection.http;
    let (bundle, _) = read_bundle(std::slice::from_ref(&options.file), output)?;
    let client = Client::new(http)?;
    let mut desired = resolve(&bundle, &client)?;
    let mut topic = find_topic(&desired.file.name.value, http)?;
    if topic.plugins.is_empty() && desired.attachments.is_empty() {
        output.note(format!("note: neither {} nor its file has plugins", topic.name));
    }
    let has_produce = topic.plugins.iter().any(|it| it.stage == Stage::Produce);
    let in_brokers = options.live.filter(|_| has_produce);
    if in_brokers.is_some() {
        upload(&bundle, &client)?;
        topic.plugins.retain(|it| it.stage != Stage::Produce);
        desired.attachments.retain(|it| it.stage != Stage::Produce);
    } else if has_produce {
        output
            .note("note: stored records are already the output of the produce stage; --live compares it on its input");
    }
    let has_failed = AtomicBool::new(false);
    let (produced, local) = std::thread::scope(|scope| {
        let (name, bundle, client, has_failed) = (&topic.name, &bundle, &client, &has_failed);
        let brokers =
            in_brokers.map(|time| scope.spawn(move || compare_produced(name, bundle, client, time, has_failed)));
        let local = compare_locally(options, &topic, &desired.attachments, bundle, output);
        has_failed.store(local.is_err(), Ordering::Relaxed);
        (brokers.map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))), local)
    });
    let (local, produced) = (local?, produced.transpose()?);
    if http.json {
        let produced = produced.iter().map(|report| json!(Produced { stage: Stage::Produce, report }));
        return output.json(&produced.chain(local.iter().map(|it| json!(it))).collect::<Vec<_>>());
    }
    produced.iter().for_each(|report| print_produced(report, output));
    local.iter().for_each(|comparison| comparison.print(output));
    Ok(())
}

/// Lets the brokers compare the produce stage for a time. Each request ends after seconds, and so does the shadow if this command is killed.
fn compare_produced(
    topic: &str,
    bundle: &Bundle,
    client: &Client,
    mut time: Duration,
    has_failed: &AtomicBool,
) -> Result<ShadowReport, CliError> {
    let mut report = ShadowReport::default();
    while !time.is_zero() && !has_failed.load(Ordering::Relaxed) {
        let round = time.min(LONGEST_SHADOW);
        let request = ShadowRequest { bundle: bundle.request.clone(), time_ms: round.as_millis() as u64 };
        report.add(client.post(&format!("/v1/topics/{topic}/shadow"), &request)?);
        time -= round;
    }
    Ok(report)
}

/// Compares the plugins of a topic with new ones on this machine, over stored records.
fn compare_locally(
    options: &ShadowOptions,
    topic: &TopicInfo,
    new: &[Attachment],
    bundle: &Bundle,
    output: &mut Output,
) -> Result<Vec<Comparison>, CliError> {
    let (source, mut comparisons) = (stored_in(topic)?, Vec::new());
    if topic.plugins.is_empty() && new.is_empty() {
        return Ok(comparisons);
    }
    options.connection.run(async |mut kafka| {
        kafka.read_committed();
        let client = Client::new(&options.connection.http)?;
        let mut trial = Trial {
            kafka,
            client,
            http: &options.connection.http,
            topic: &topic.name,
            source,
            files: &bundle.components,
            caller: &options.caller,
        };
        comparisons = start(&mut trial, &topic.plugins, new).await?;
        let compare = |records: &[Record]| comparisons.iter_mut().try_for_each(|comparison| comparison.add(records));
        match options.live {
            Some(time) => arriving_records(&mut trial.kafka, source, time, compare).await,
            None => last_records(&mut trial.kafka, source, options.last, output)
                .await?
                .iter()
                .map(Vec::as_slice)
                .try_for_each(compare),
        }
    })?;
    Ok(comparisons)
}

/// Starts the plugins of both sides. Returns a comparison for each pipeline that one of them has.
async fn start(
    trial: &mut Trial<'_>,
    in_force: &[AttachmentInfo],
    new: &[Attachment],
) -> Result<Vec<Comparison>, CliError> {
    let pipeline = |it: &AttachmentInfo| (it.stage, it.follow.as_ref().map(|follow| follow.name.clone()));
    let configs: Vec<Value> = new.iter().map(|it| serde_json::from_str(&it.config).unwrap_or_default()).collect();
    let new: Vec<_> = new.iter().map(AttachmentInfo::from).collect();
    let mut all = Vec::<Comparison>::new();
    for key in new.iter().chain(in_force).map(pipeline) {
        if all.iter().any(|known| (known.stage, &known.name) == (key.0, &key.1)) {
            continue;
        }
        let of_file: Vec<_> = new.iter().zip(&configs).filter(|(it, _)| pipeline(it) == key).collect();
        let mut sides = [Chain::default(), Chain::default()];
        for (chain, plugins) in sides.iter_mut().zip([in_force, &new]) {
            let plugins = Vec::from_iter(plugins.iter().filter(|it| pipeline(it) == key));
            chain.types = trial.types(&plugins).await?;
            for (at, plugin) in plugins.into_iter().enumerate() {
                // Only the file has the secrets. They are those of the nearest plugin with this name.
                let nearest = of_file.iter().enumerate();
                let nearest = nearest
                    .min_by_key(|(other, (it, _))| (name(&it.plugin) != name(&plugin.plugin), other.abs_diff(at)));
                chain.plugins.push(trial.start(plugin, nearest.map(|(_, (_, config))| *config)).await?);
            }
        }
        let of_both = new.iter().chain(in_force).filter(|it| pipeline(it) == key);
        let left_out = of_both.flat_map(left_out::of_attachment).collect();
        let ((stage, name), [in_force, new]) = (key, sides);
        all.push(Comparison { stage, name, records: 0, different: 0, in_force, new, examples: Vec::new(), left_out });
    }
    Ok(all)
}

/// Selects the versions of the plugins in a topic file as `millrace apply` would.
fn resolve(bundle: &Bundle, client: &Client) -> Result<Desired, CliError> {
    let registry = client.get::<Vec<PluginInfo>>("/v1/plugins")?.into_iter();
    let register = registry.filter_map(|PluginInfo { name, version, hash, size, .. }| {
        Some(Command::RegisterPlugin(Plugin { name, version, hash: hash.parse().ok()?, size }))
    });
    let commands = register.chain([Command::Upgrade(MetadataVersion::NEWEST)]);
    let (image, _) = Image::default().apply(1, &Command::All(commands.collect()));
    let mut topics = plan::resolve(parse_all(&bundle.request.files)?, &image, &bundle.request.components)?;
    topics.retain(|topic| !topic.file.name.value.starts_with(REPARTITION_PREFIX));
    topics.pop().filter(|_| topics.is_empty()).ok_or_else(|| CliError::new("name one topic file, not a directory"))
}

/// Calls `visit` with the records that arrive within a time, each time with some of one partition.
async fn arriving_records(
    kafka: &mut Kafka,
    topic: &str,
    time: Duration,
    mut visit: impl FnMut(&[Record]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let mut next_offsets = kafka.ranges(topic, None).await?.into_iter().map(|(at, range)| (at, range.end)).collect();
    let (began, working, mut count) = (Instant::now(), progress(format!("reading {topic} for {time:?}")), 0);
    while began.elapsed() < time {
        let records = kafka.fetch(topic, &mut next_offsets).await?;
        records.chunk_by(|one, next| one.partition == next.partition).try_for_each(&mut visit)?;
        count += records.len();
        working.set_message(format!("{} compared", counted(count, "record")));
    }
    working.finish_and_clear();
    Ok(())
}

/// Returns the last records of each partition.
pub(super) async fn last_records(
    kafka: &mut Kafka,
    topic: &str,
    count: i64,
    output: &mut Output,
) -> Result<Vec<Vec<Record>>, CliError> {
    let ranges = kafka.ranges(topic, None).await?;
    let (starts, ends) = ranges.iter().map(|(at, range)| ((*at, range.start), (*at, range.end))).unzip();
    let mut partitions = Vec::new();
    for ((partition, from), range) in
        last(kafka, topic, count, (&starts, &ends), output).await?.into_iter().zip(ranges.values())
    {
        let mut records = Vec::new();
        kafka.read(topic, partition, from..range.end, |record| records.push(record)).await?;
        partitions.push(records);
    }
    Ok(partitions)
}

impl Chain {
    /// Returns for each record of one partition what the last plugin returns, or why the record does not get that far.
    fn run(&mut self, partition: i32, records: &[JsonRecord]) -> Result<Vec<Value>, CliError> {
        Types::serve(self.types.as_ref(), self.plugins.iter().map(|plugin| &plugin.attached));
        Types::run(self.types.as_ref(), records, |records| Self::run_all(&mut self.plugins, partition, records))
    }

    fn run_all(plugins: &mut [LocalPlugin], partition: i32, records: &[JsonRecord]) -> Result<Vec<Value>, CliError> {
        // A plugin can make several records of one.
        let mut outputs: Vec<Vec<Result<JsonRecord, Value>>> = records.iter().map(|it| vec![Ok(it.clone())]).collect();
        for plugin in plugins {
            let input: Vec<_> = outputs.iter().flatten().flatten().cloned().collect();
            let mut results = plugin.run(partition, &input)?.into_iter();
            for parts in &mut outputs {
                let next = |part| match part {
                    Ok(record) => plugin.outputs(&record, &results.next().unwrap_or_default()),
                    ended => vec![ended],
                };
                *parts = std::mem::take(parts).into_iter().flat_map(next).collect();
            }
        }
        let shown = |part: &Result<JsonRecord, Value>| part.as_ref().map_or_else(Value::clone, |record| json!(record));
        let shown = outputs.iter().map(|parts| match parts.as_slice() {
            [only] => shown(only),
            several => json!({"emitted": several.iter().map(shown).collect::<Vec<_>>()}),
        });
        Ok(shown.collect())
    }
}

impl Serialize for Chain {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.plugins.iter().map(|plugin| &plugin.totals))
    }
}

impl Comparison {
    /// Compares the results for the next records of one partition.
    fn add(&mut self, records: &[Record]) -> Result<(), CliError> {
        let Some(first) = records.first() else { return Ok(()) };
        let input: Vec<_> = records.iter().cloned().map(JsonRecord::from).collect();
        // Without a plugin, the follow stage has no output. The other stages leave the records unchanged.
        let types = self.in_force.types.as_ref().or(self.new.types.as_ref());
        let is_one_sided = self.in_force.plugins.is_empty() || self.new.plugins.is_empty();
        let unchanged =
            is_one_sided.then(|| Types::run(types, &input, |all| Ok(all.iter().map(|it| json!(it)).collect())));
        let [in_force, new] = [&mut self.in_force, &mut self.new].map(|chain| match (self.stage, &unchanged) {
            (Stage::Follow, _) if chain.plugins.is_empty() => Ok(vec![json!({"dropped": true}); input.len()]),
            (_, Some(unchanged)) if chain.plugins.is_empty() => unchanged.clone(),
            _ => chain.run(first.partition, &input),
        });
        self.records += records.len();
        for ((record, in_force), new) in records.iter().zip(in_force?).zip(new?).filter(|((_, a), b)| a != b) {
            self.different += 1;
            if self.examples.len() < SHOWN {
                let record = format!("{}:{}", record.partition, record.offset);
                self.examples.push(Example { record, in_force, new });
            }
        }
        Ok(())
    }

    fn print(&self, output: &mut Output) {
        let Self { stage, name, different, records, .. } = self;
        let name = name.as_ref().map(|name| format!("{name} at ")).unwrap_or_default();
        output.line(
            output.paint(Paint::Bold, format!("{name}the {stage} stage: {different} of {records} results differ")),
        );
        let totals = |chain: &Chain| chain.plugins.iter().map(|plugin| plugin.totals.clone()).collect::<Vec<_>>();
        print_totals(&totals(&self.in_force), &totals(&self.new), output);
        self.left_out.iter().for_each(|note| output.note(printable(&format!("note: {note}"))));
        for Example { record, in_force, new } in &self.examples {
            output.line(record);
            output.line(output.paint(Paint::Red, printable(&format!("- {in_force}"))));
            output.line(output.paint(Paint::Green, printable(&format!("+ {new}"))));
        }
    }
}

fn print_produced(report: &ShadowReport, output: &mut Output) {
    let ShadowReport { records, different, skipped, differences, in_force, new } = report;
    output.line(output.paint(Paint::Bold, format!("the produce stage: {different} of {records} results differ")));
    print_totals(in_force, new, output);
    if !differences.is_empty() {
        let rows = differences.iter().map(|(kind, records)| vec![records.to_string(), kind.clone()]);
        output.table(&["records", "difference"], rows);
    }
    if *skipped > 0 {
        let (skipped, verb) = (counted(skipped, "record"), if *skipped == 1 { "was" } else { "were" });
        output.line(format!("{skipped} {verb} not compared, because the shadow was slower than the producers"));
    }
}

fn print_totals(in_force: &[PluginTotals], new: &[PluginTotals], output: &mut Output) {
    let row = |side: &str, totals: &PluginTotals| {
        let PluginTotals { plugin, records, dropped, rejected, faults, seconds, memory_bytes } = totals;
        let counts = [records, dropped, rejected, faults].map(ToString::to_string);
        let costs = [format!("{:.1} ms", seconds * 1000.0), show_bytes(*memory_bytes)];
        [side.to_owned(), plugin.clone()].into_iter().chain(counts).chain(costs).collect()
    };
    let rows = in_force.iter().map(|it| row("in force", it)).chain(new.iter().map(|it| row("new", it)));
    output.table(&["", "plugin", "in", "dropped", "rejected", "faults", "time", "memory"], rows);
}
