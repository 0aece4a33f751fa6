//! `millrace plugin replay` and `shadow`: run plugins on this machine over stored records. Nothing changes on the broker.

use super::records::JsonRecord;
use super::{load, test};
use crate::cli::arguments::KafkaConnection;
use crate::cli::attached::find_topic;
use crate::cli::client::Client;
use crate::cli::consume::last;
use crate::cli::error::CliError;
use crate::cli::kafka::{Kafka, Record};
use crate::cli::output::{Output, Paint, printable};
use crate::cli::remote::progress;
use crate::config::REPARTITION_PREFIX;
use crate::config::bundle::ComponentFile;
use crate::config::plan::{self, Desired};
use crate::config::topic::parse_all;
use crate::config::units::{duration, show_bytes};
use crate::config::{Bundle, secrets};
use crate::http::{AttachmentInfo, PluginInfo};
use clap::Args;
use millrace_metadata::{Command, FaultPolicy, HostGrants, Image, MetadataVersion, Plugin};
use millrace_plugin_host::{Attachment, AttachmentOptions, CancelToken, KeyedStore, Limits, StoredValue, Stores};
use serde::{Deserialize as _, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The most differences that are shown for a plugin.
const SHOWN: usize = 10;

/// `millrace plugin shadow`
#[derive(Clone, Debug, Args)]
pub struct ShadowOptions {
    /// The changed topic file
    file: PathBuf,
    /// The number of records from the end of each partition
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(i64).range(1..=1_000_000))]
    last: i64,
    /// Use the records that arrive within this time instead, such as 30s
    #[arg(long, value_name = "TIME", value_parser = duration, conflicts_with = "last")]
    live: Option<Duration>,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// What starts the plugins of a topic on this machine.
pub(super) struct Trial<'a> {
    pub kafka: Kafka,
    pub client: Client,
    pub topic: &'a str,
    /// The components that the broker may not have.
    pub files: &'a [ComponentFile],
}

/// A plugin that runs on this machine.
pub(super) struct LocalPlugin {
    attached: Attachment,
    on_fault: FaultPolicy,
    state_bytes: Option<u64>,
    states: BTreeMap<i32, KeyedStore>,
    table: Option<KeyedStore>,
    totals: Totals,
}

#[derive(Clone, Default, Serialize)]
struct Totals {
    plugin: String,
    dropped: usize,
    rejected: usize,
    faults: usize,
    seconds: f64,
    memory_bytes: u64,
}

/// The comparison of the plugins at one position of a topic file. A side without a plugin leaves the records unchanged.
#[derive(Default, Serialize)]
struct Comparison {
    #[serde(skip)]
    sides: [Option<LocalPlugin>; 2],
    records: usize,
    different: usize,
    in_force: Option<Totals>,
    new: Option<Totals>,
    examples: Vec<Example>,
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
    let (bundle, client) = (Bundle::read(&[&options.file])?, Client::new(http)?);
    let desired = resolve(&bundle, &client)?;
    let topic = find_topic(&desired.file.name.value, http)?;
    let source = topic.view_of.as_ref().unwrap_or(&topic.name);
    options.connection.run(async |mut kafka| {
        kafka.read_committed();
        let mut trial = Trial { kafka, client, topic: &topic.name, files: &bundle.components };
        let mut comparisons = Vec::new();
        for at in 0..topic.plugins.len().max(desired.attachments.len()) {
            let new = desired.attachments.get(at);
            let config = new.and_then(|new| serde_json::from_str::<Value>(&new.config).ok());
            let mut sides = [None, None];
            for (side, plugin) in sides.iter_mut().zip([topic.plugins.get(at).cloned(), new.map(Into::into)]) {
                if let Some(plugin) = plugin {
                    *side = Some(trial.start(&plugin, config.as_ref()).await?);
                }
            }
            comparisons.push(Comparison { sides, ..Comparison::default() });
        }
        let compare = |records: &[Record]| comparisons.iter_mut().try_for_each(|comparison| comparison.add(records));
        match options.live {
            Some(time) => arriving_records(&mut trial.kafka, source, time, compare).await?,
            None => last_records(&mut trial.kafka, source, options.last, output)
                .await?
                .iter()
                .map(Vec::as_slice)
                .try_for_each(compare)?,
        }
        if http.json {
            return output.json(&comparisons);
        }
        comparisons.into_iter().enumerate().for_each(|(at, comparison)| comparison.print(at, output));
        Ok(())
    })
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
    let mut positions = kafka.ranges(topic, None).await?.into_iter().map(|(at, range)| (at, range.end)).collect();
    let (began, working, mut count) = (Instant::now(), progress(format!("reading {topic} for {time:?}")), 0);
    while began.elapsed() < time {
        let records = kafka.fetch(topic, &mut positions).await?;
        records.chunk_by(|one, next| one.partition == next.partition).try_for_each(&mut visit)?;
        count += records.len();
        working.set_message(format!("{count} records compared"));
    }
    working.finish_and_clear();
    Ok(())
}

/// Returns the last records of each partition.
async fn last_records(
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

impl Trial<'_> {
    /// Starts a plugin. It gets its secrets from the config `known`. The error has the kind `NotFound` if the broker lacks the component.
    pub async fn start(&mut self, plugin: &AttachmentInfo, known: Option<&Value>) -> Result<LocalPlugin, CliError> {
        let failed = |reason: &dyn std::fmt::Display| CliError::new(format!("{}: {reason}", plugin.plugin));
        let mut config = plugin.config.clone();
        if !secrets::fill_in(&mut config, known) {
            return Err(failed(&"its config has a secret, which the broker does not show"));
        }
        let (runtime, loaded) = match self.files.iter().find(|file| file.hash.to_string() == plugin.hash) {
            Some(file) => load(&file.bytes)?,
            None => load(&self.client.get_bytes(&format!("/v1/components/{}", plugin.hash))?)?,
        };
        let HostGrants { clock, random } = plugin.host_grants.unwrap_or(HostGrants::ALL);
        let options = AttachmentOptions {
            name: plugin.plugin.as_str().into(),
            topic: self.topic.into(),
            stage: plugin.stage.name(),
            outputs: plugin.outputs.clone(),
            config: config.to_string(),
            limits: Limits {
                memory: plugin.limits.memory_bytes,
                time: Duration::from_millis(plugin.limits.time_ms.into()),
            },
            clock,
            random,
        };
        let attached = runtime.attach(&loaded.map_err(|error| failed(&error))?, options, &CancelToken::default());
        let follow = plugin.follow.as_ref();
        Ok(LocalPlugin {
            attached: attached.map_err(|error| failed(&error))?,
            on_fault: plugin.on_fault,
            state_bytes: follow.and_then(|follow| follow.state_bytes),
            states: BTreeMap::new(),
            table: match follow.and_then(|follow| follow.table.as_ref()) {
                Some(table) => Some(self.read_table(&table.topic).await?),
                None => None,
            },
            totals: Totals { plugin: plugin.plugin.clone(), ..Totals::default() },
        })
    }

    async fn read_table(&mut self, topic: &str) -> Result<KeyedStore, CliError> {
        let table = KeyedStore::new(0);
        for (partition, range) in self.kafka.ranges(topic, None).await? {
            let insert = |record: Record| {
                let Some(key) = record.key else { return };
                table.restore((
                    key.into(),
                    record.value.map(|value| StoredValue { bytes: value.into(), expires: None }),
                ));
            };
            self.kafka.read(topic, partition, range, insert).await?;
        }
        Ok(table)
    }
}

impl LocalPlugin {
    /// Returns the results for records of one partition. The state is empty at first.
    pub fn run(&mut self, partition: i32, input: &[JsonRecord]) -> Result<Vec<Value>, CliError> {
        let state = self
            .state_bytes
            .map(|limit| self.states.entry(partition).or_insert_with(|| KeyedStore::new(limit)).clone());
        let stores = Stores { state, table: self.table.clone() };
        let (results, time) = test::run(&self.attached, &stores, input)?;
        let Totals { dropped, rejected, faults, seconds, memory_bytes, .. } = &mut self.totals;
        for (total, name) in [(dropped, "dropped"), (rejected, "rejected"), (faults, "fault")] {
            *total += results.iter().filter(|result| result.get(name).is_some()).count();
        }
        *seconds += time.as_secs_f64();
        *memory_bytes = self.attached.idle_memory().max(*memory_bytes);
        Ok(results)
    }

    /// Applies the fault policy to the result for a record. Returns the records that the next plugin gets, or else the result as an error.
    pub fn outputs(&self, input: &JsonRecord, result: &Value) -> Vec<Result<JsonRecord, Value>> {
        if self.on_fault == FaultPolicy::Pass && result.get("rejected").or(result.get("fault")).is_some() {
            return vec![Ok(input.clone())];
        }
        let all = result.get("emitted").and_then(Value::as_array).map_or(std::slice::from_ref(result), Vec::as_slice);
        all.iter().map(|one| JsonRecord::deserialize(one).map_err(|_| one.clone())).collect()
    }
}

impl Comparison {
    /// Compares the results for the next records of one partition.
    fn add(&mut self, records: &[Record]) -> Result<(), CliError> {
        let Some(first) = records.first() else { return Ok(()) };
        let input: Vec<_> = records.iter().cloned().map(JsonRecord::from).collect();
        let [in_force, new] = self.sides.each_mut().map(|side| match side {
            Some(plugin) => plugin.run(first.partition, &input),
            None => Ok(input.iter().map(|record| json!(record)).collect()),
        });
        self.records += records.len();
        for ((record, in_force), new) in records.iter().zip(in_force?).zip(new?).filter(|((_, a), b)| a != b) {
            self.different += 1;
            if self.examples.len() < SHOWN {
                self.examples.push(Example {
                    record: format!("{}:{}", record.partition, record.offset),
                    in_force,
                    new,
                });
            }
        }
        [self.in_force, self.new] = self.sides.each_ref().map(|side| side.as_ref().map(|plugin| plugin.totals.clone()));
        Ok(())
    }

    fn print(self, at: usize, output: &mut Output) {
        output.line(
            output.paint(Paint::Bold, format!("plugin[{at}]: {} of {} results differ", self.different, self.records)),
        );
        let rows = [("in force", self.in_force), ("new", self.new)].into_iter().filter_map(|(side, totals)| {
            let Totals { plugin, dropped, rejected, faults, seconds, memory_bytes } = totals?;
            let [dropped, rejected, faults] = [dropped, rejected, faults].map(|count| count.to_string());
            let time = format!("{:.1} ms", seconds * 1000.0);
            Some(vec![side.to_owned(), plugin, dropped, rejected, faults, time, show_bytes(memory_bytes)])
        });
        output.table(&["", "plugin", "dropped", "rejected", "faults", "time", "memory"], rows);
        for Example { record, in_force, new } in self.examples {
            output.line(record);
            output.line(output.paint(Paint::Red, printable(&format!("- {in_force}"))));
            output.line(output.paint(Paint::Green, printable(&format!("+ {new}"))));
        }
    }
}
