//! Commands that use a broker's HTTP port.

use super::attached::steps::{behind_internal_topics, with_internal_topics};
use super::client::{Client, Connection};
use super::error::CliError;
use super::oci::{self, Pulled};
use super::output::{Output, Paint, counted, joined};
use super::topics::ListOptions;
use super::{preview, problems, rebuilt};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use millrace_api::bundle::Bundle;
use millrace_api::{
    ApplyRequest, BrokerInfo, ErrorKind, PlanAnswer, PluginInfo, RefusalsAnswer, StatusAnswer, TopicInfo,
};
use millrace_config::Problems;
use millrace_config::units::{show_age, show_bytes};
use millrace_files::component::read_component;
use millrace_files::directory::near_misses;
use millrace_files::oci::OciReference;
use millrace_files::topic::check_plugin_version;
use millrace_model::{Clock, SystemClock, Timestamp};
use millrace_plugin_host::Interfaces;
use millrace_plugin_types::{Effect, RefusalInfo};
use millrace_problems::Problem;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

/// The exit code of commands with `--exit-code` if the cluster is not as it should be.
pub(super) const DIFFERS: u8 = 3;

/// `millrace plan`
#[derive(Clone, Debug, Args)]
pub struct PlanOptions {
    /// Topic files, schema files, connector files, access files, and directories with such files (*.toml)
    #[arg(required = true, value_name = "PATH")]
    pub paths: Vec<PathBuf>,
    /// Exit with 3 if there are differences
    #[arg(long)]
    pub exit_code: bool,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: Connection,
}

/// What `plan` and `apply` print as JSON.
#[derive(serde::Serialize)]
struct WithPulled<'a> {
    #[serde(flatten)]
    answer: &'a PlanAnswer,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pulled: Vec<Pulled>,
}

/// `millrace plan PATH`
pub fn plan(options: &PlanOptions, output: &mut Output) -> Result<ExitCode, CliError> {
    let (answer, pulled) =
        ask(&options.paths, &options.connection, output, |client, request, _, _| client.post("/v1/plan", request))?;
    let differs = !answer.differences.is_empty();
    if options.connection.json {
        output.json(&WithPulled { answer: &answer, pulled })?;
    } else if differs {
        output.differences(&answer.differences);
        output.queries(&answer.queries);
        for start in &answer.starts {
            let offsets = joined(&start.offsets, ", ");
            output.line(format!(
                "{}: {} would begin at these offsets of the partitions: {offsets}",
                start.topic, start.name
            ));
        }
        answer.impacts.iter().for_each(|impact| output.line(preview::describe(impact)));
        let differences = counted(answer.differences.len(), "difference");
        let paths = joined(options.paths.iter().map(|path| path.display()), " ");
        output.line(format!("\n{differences}; apply them with: millrace apply {paths}"));
    } else {
        output.line("no differences");
    }
    notes(&answer, &options.paths, output);
    Ok(if differs && options.exit_code { ExitCode::from(DIFFERS) } else { ExitCode::SUCCESS })
}

/// `millrace apply`
#[derive(Clone, Debug, Args)]
pub struct ApplyOptions {
    /// Topic files, schema files, connector files, access files, and directories with such files (*.toml)
    #[arg(required = true, value_name = "PATH")]
    pub paths: Vec<PathBuf>,
    /// Only show what would change, as `millrace plan` does
    #[arg(long)]
    pub dry_run: bool,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: Connection,
}

/// `millrace apply PATH`
pub fn apply(options: &ApplyOptions, output: &mut Output) -> Result<(), CliError> {
    let ApplyOptions { paths, dry_run, connection } = options.clone();
    if dry_run {
        return plan(&PlanOptions { paths, exit_code: false, connection }, output).map(drop);
    }
    let (answer, pulled) = ask(&paths, &connection, output, |client, request, working, output| {
        // The apply reports the errors of the files.
        let impacts = client.post::<PlanAnswer>("/v1/plan", request).map(|plan| plan.impacts).unwrap_or_default();
        let outcome = client.post::<PlanAnswer>("/v1/apply", request);
        working.suspend(|| preview::warn_if_changed(&impacts, &outcome, output));
        Ok(PlanAnswer { impacts, ..outcome? })
    })?;
    if options.connection.json {
        return output.json(&WithPulled { answer: &answer, pulled });
    }
    if answer.differences.is_empty() {
        output.line("no differences");
    } else {
        output.differences(&answer.differences);
        output.queries(&answer.queries);
        let done = output.paint(Paint::Green, "done");
        output.line(format!("\n{done}: {} changed", counted(answer.differences.len(), "value")));
    }
    notes(&answer, &options.paths, output);
    Ok(())
}

/// Prints the warnings, and the topics that have plugins but no topic file.
fn notes(answer: &PlanAnswer, from: &[PathBuf], output: &mut Output) {
    answer.warnings.iter().for_each(|warning| output.note(format!("warning: {warning}")));
    // Single files are not expected to describe all topics.
    let shown: &[String] = if from.iter().any(|path| path.is_dir()) { &answer.unnamed } else { &[] };
    if !shown.is_empty() {
        output.note(format!(
            "note: these topics have no file and keep their plugins: {}. To remove the plugins, apply a file without [[plugin]] and query",
            shown.join(", ")
        ));
    }
    if from.iter().any(|path| path.is_dir()) && !answer.unnamed_access.is_empty() {
        output.note(format!(
            "warning: these have no file here and KEEP their passwords, rights and quotas: {}. To revoke them, use \
             `millrace user remove`, `acl remove --all` or `quota remove`",
            answer.unnamed_access.join(", ")
        ));
    }
}

/// `millrace plugin push`
#[derive(Clone, Debug, Args)]
pub struct PushOptions {
    /// The component
    pub file: PathBuf,
    /// Push to oci://HOST/REPOSITORY:TAG with Docker's credentials, and not to a broker
    #[arg(conflicts_with_all = ["name", "plugin_version"])]
    pub reference: Option<OciReference>,
    /// The plugin's name [default: the name of the file, with dashes]
    #[arg(long)]
    pub name: Option<String>,
    /// The plugin's version
    #[arg(long = "version", value_name = "X.Y.Z", default_value = "0.1.0", value_parser = version)]
    pub plugin_version: String,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: Connection,
}

fn version(text: &str) -> Result<String, String> {
    let is_whole = check_plugin_version(text).is_ok() && text.split('.').count() == 3;
    if is_whole { Ok(text.to_owned()) } else { Err("write 1.2.3".to_owned()) }
}

/// `millrace plugin push FILE`
pub fn push(options: &PushOptions, output: &mut Output) -> Result<(), CliError> {
    let read = || {
        read_component(&options.file)
            .map_err(|reason| CliError::new(reason).next("build the plugin with `millrace plugin build`"))
    };
    if let Some(reference) = &options.reference {
        return oci::push(&read()?, reference, options.connection.json, output);
    }
    let name = match &options.name {
        Some(name) => name.clone(),
        None => name_of(&options.file)?,
    };
    millrace_files::topic::check_plugin_name(&name)
        .map_err(|reason| CliError::new(reason).next("give one with --name NAME"))?;
    let bytes = read()?;
    let client = Client::new(&options.connection)?;
    let purpose = match Interfaces::of(&bytes).direction() {
        Some(_) => "deploy it in a connector file",
        None => "attach it in a topic file",
    };
    let working = compiling(&format!("compiling {name} on the broker"), output);
    let answer = client.put(&format!("/v1/plugins/{name}/{}", options.plugin_version), bytes);
    working.finish_and_clear();
    let plugin: PluginInfo = serde_json::from_slice(&answer?).map_err(CliError::new)?;
    if options.connection.json {
        return output.json(&plugin);
    }
    output.line(format!("pushed {}@{} ({}, {})", plugin.name, plugin.version, show_bytes(plugin.size), plugin.hash));
    output.line(format!("{purpose} with: use = \"{}@{}\"", plugin.name, plugin.version));
    Ok(())
}

/// `millrace plugin delete`
#[derive(Clone, Debug, Args)]
pub struct DeletePluginOptions {
    /// The plugin's name and version
    #[arg(value_name = "NAME@VERSION")]
    pub plugin: String,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: Connection,
}

/// `millrace plugin delete NAME@VERSION`
pub fn delete_plugin(options: &DeletePluginOptions, output: &mut Output) -> Result<(), CliError> {
    let plugin = &options.plugin;
    let (name, version) = plugin.split_once('@').ok_or_else(|| {
        CliError::new(format!("{plugin} has no version")).next("write NAME@VERSION, as `millrace plugin list` lists it")
    })?;
    millrace_files::topic::check_plugin_name(name).map_err(CliError::new)?;
    let client = Client::new(&options.connection)?;
    client.order("DELETE", &format!("/v1/plugins/{name}/{version}"), None).map_err(|error| {
        match topics_of(&client, name, version) {
            // Those that are part of Millrace can never be deleted.
            topics if topics.is_empty() || error.error.contains("part of Millrace") => error,
            topics => {
                let topics = topics.join(", ");
                error.next(format!(
                    "remove its [[plugin]] from the topic file and apply it; it is attached to: {topics}"
                ))
            }
        }
    })?;
    output.result(options.connection.json, &serde_json::json!({"deleted": plugin}), format!("deleted {plugin}"))
}

/// Returns the topics to which a plugin is attached.
fn topics_of(client: &Client, name: &str, version: &str) -> Vec<String> {
    let plugins: Vec<PluginInfo> = client.get("/v1/plugins").unwrap_or_default();
    let plugin = plugins.into_iter().find(|plugin| plugin.name == name && plugin.version == version);
    plugin.map(|plugin| plugin.topics).unwrap_or_default()
}

/// `millrace plugin refusals`
#[derive(Clone, Debug, Args)]
pub struct RefusalsOptions {
    /// The topic
    pub topic: String,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: Connection,
}

/// `millrace plugin refusals TOPIC`
pub fn refusals(options: &RefusalsOptions, output: &mut Output) -> Result<(), CliError> {
    let client = Client::new(&options.connection)?;
    let get = |topic: &str| client.get::<RefusalsAnswer>(&format!("/v1/topics/{topic}/refusals"));
    let mut answer = get(&options.topic)?;
    let mut refusals = Vec::from_iter(answer.refusals.drain(..).map(|refusal| (options.topic.clone(), refusal)));
    let topics = match with_internal_topics(&options.topic, &options.connection) {
        // The list hides a topic that the user may read, but not describe.
        Err(error) if error.class == "not-found" => Vec::new(),
        topics => topics?,
    };
    for topic in topics.iter().skip(1) {
        let later = match get(topic) {
            // An internal topic can have the records of topics that the user may not read.
            Err(error) if error.kind == Some(ErrorKind::Forbidden) => {
                output.note(format!("note: the refusals of {topic} are missing: {}", error.error));
                continue;
            }
            later => later?,
        };
        refusals.extend(later.refusals.into_iter().map(|refusal| (topic.clone(), refusal)));
        refusals.sort_by_key(|(_, refusal)| refusal.time_ms);
        answer.unanswered.retain(|broker| later.unanswered.iter().all(|other| other.id != broker.id));
        answer.unanswered.extend(later.unanswered);
    }
    if options.connection.json {
        let mut json = serde_json::json!(answer);
        if let Some(all) = json.get_mut("refusals").and_then(serde_json::Value::as_array_mut) {
            for (topic, refusal) in refusals {
                let mut refusal = serde_json::json!(refusal);
                if let Some(fields) = refusal.as_object_mut().filter(|_| topic != options.topic) {
                    fields.insert("topic".to_owned(), topic.into());
                }
                all.push(refusal);
            }
        }
        return output.json(&json);
    }
    for broker in &answer.unanswered {
        output.note(format!("broker {} has not answered, so its refusals are missing: {}", broker.id, broker.reason));
    }
    if refusals.is_empty() {
        output.line(format!("no plugin has refused a record for {} since the brokers started", options.topic));
        return Ok(());
    }
    let now = SystemClock::default().now();
    let row = |(topic, refusal): (String, RefusalInfo)| {
        let effect = match refusal.effect {
            Effect::BatchRefused => "batch refused",
            Effect::Dropped => "record dropped",
            Effect::StoredUnchanged => "stored unchanged",
            Effect::DeadLettered => "dead letter",
            Effect::Halted => "plugin halted",
        };
        let place = match (refusal.partition, refusal.offset, refusal.record) {
            (partition, Some(offset), _) => format!("{topic}/{partition}@{offset}"),
            (partition, None, Some(record)) => format!("{record} of a batch for partition {partition}"),
            (partition, None, None) if refusal.effect == Effect::Halted => format!("all of partition {partition}"),
            (partition, None, None) => format!("all of a batch for partition {partition}"),
        };
        let age = show_age(now.since(Timestamp::new(refusal.time_ms)));
        vec![age, refusal.plugin, place, effect.to_owned(), refusal.reason]
    };
    output.table(&["age", "plugin", "record", "effect", "reason"], refusals.into_iter().map(row));
    Ok(())
}

/// `millrace topics`
pub fn topics(ListOptions { internal, connection }: &ListOptions, output: &mut Output) -> Result<(), CliError> {
    let topics: Vec<TopicInfo> = Client::new(connection)?.get("/v1/topics")?;
    if connection.json {
        return output.json(&topics);
    }
    // Without the rows of the internal topics, a topic with a join would seem to have no plugin.
    let behind = behind_internal_topics(if *internal { &[] } else { topics.as_slice() });
    let row = |topic: TopicInfo| {
        let mut plugins: Vec<String> = topic.plugins.into_iter().map(|one| one.plugin).collect();
        plugins.extend(behind.get(&topic.name).into_iter().flatten().cloned());
        if let Some(newest) = topic.generations.iter().map(|one| one.generation).max() {
            plugins.push(format!("(generation {newest})"));
        }
        plugins.extend(topic.paused.iter().map(|name| format!("({name} is paused)")));
        let mirror = topic.mirror_of.iter().map(|source| format!("(mirror of {})", source.topic));
        let config: Vec<String> = match &topic.view_of {
            Some(source) => vec![format!("(view of {source})")],
            None => mirror.chain(topic.config.iter().map(|(key, value)| format!("{key}={value}"))).collect(),
        };
        vec![
            topic.name,
            topic.partitions.to_string(),
            topic.replication_factor.to_string(),
            or_dash(plugins.join(" ")),
            or_dash(config.join(" ")),
        ]
    };
    let listed = topics.into_iter().filter(|topic| *internal || !millrace_api::is_topic_of_brokers(&topic.name));
    output.table(&["topic", "partitions", "replicas", "plugins", "config"], listed.map(row));
    Ok(())
}

/// `millrace plugin list`
pub fn plugins(connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    let plugins: Vec<PluginInfo> = Client::new(connection)?.get("/v1/plugins")?;
    if connection.json {
        return output.json(&plugins);
    }
    let row = |plugin: PluginInfo| {
        let hash = plugin.hash.chars().take(12).collect();
        vec![plugin.name, plugin.version, show_bytes(plugin.size), hash, or_dash(plugin.topics.join(", "))]
    };
    output.table(&["plugin", "version", "size", "content", "topics"], plugins.into_iter().map(row));
    Ok(())
}

/// `millrace status`
pub fn status(connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    #[derive(serde::Serialize)]
    struct WithProblems<'a> {
        #[serde(flatten)]
        status: &'a StatusAnswer,
        problems: &'a [Problem],
    }
    let client = Client::new(connection)?;
    let (status, problems) = (client.get::<StatusAnswer>("/v1/status")?, problems::read(&client)?);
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

/// Uploads the components that the files name by path or in a registry, and then sends the files.
fn ask(
    from: &[PathBuf],
    connection: &Connection,
    output: &mut Output,
    send: impl FnOnce(&Client, &ApplyRequest, &ProgressBar, &mut Output) -> Result<PlanAnswer, CliError>,
) -> Result<(PlanAnswer, Vec<Pulled>), CliError> {
    near_misses(from).iter().for_each(|warning| output.note(format!("warning: {warning}")));
    let (mut bundle, pulled) = oci::read_bundle(from, output)?;
    let client = Client::new(connection)?;
    rebuilt::keep_attached_builds(&mut bundle, &client);
    let text = "compiling plugins on the broker";
    let working = if bundle.components.is_empty() { progress(text.to_owned()) } else { compiling(text, output) };
    let answer = upload(&bundle, &client).and_then(|()| send(&client, &bundle.request, &working, output));
    working.finish_and_clear();
    Ok((answer?, pulled))
}

/// Uploads the components that files name by path.
pub(super) fn upload(bundle: &Bundle, client: &Client) -> Result<(), CliError> {
    bundle.components.iter().try_for_each(|one| {
        let answer = client.put_checked(&format!("/v1/components/{}", one.hash), one.bytes.clone())?;
        // A problem with a component names the file that contains its path.
        answer.map_err(|reason| Problems::from(one.refused(&reason)).into())
    })
}

/// Shows that plugins are being compiled, which can take many seconds, also if stderr is no terminal.
pub(super) fn compiling(text: &str, output: &mut Output) -> ProgressBar {
    let working = progress(text.to_owned());
    if working.is_hidden() {
        output.note(text);
    }
    working
}

/// Shows a spinner, if stderr is a terminal.
pub(super) fn progress(text: String) -> ProgressBar {
    let bar = ProgressBar::new_spinner().with_message(text);
    if let Ok(style) = ProgressStyle::with_template("{spinner} {msg} ({elapsed})") {
        bar.set_style(style);
    }
    bar.enable_steady_tick(Duration::from_millis(120));
    bar
}

fn name_of(file: &Path) -> Result<String, CliError> {
    let stem = file.file_stem().map(|stem| stem.to_string_lossy().to_lowercase().replace('_', "-"));
    stem.filter(|name| millrace_files::topic::check_plugin_name(name).is_ok()).ok_or_else(|| {
        CliError::new(format!("{} has no valid plugin name", file.display())).next("give one with --name NAME")
    })
}

pub(super) fn or_dash(text: String) -> String {
    if text.is_empty() { "-".to_owned() } else { text }
}
