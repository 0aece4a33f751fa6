//! The internal topics between the plugins at the follow stage of one file.
//!
//! A plugin without `outputs` passes its records to the next one, usually in the same task. A topic lies between the
//! two if the second is an aggregate that needs all records of a key in one partition, and may not get them otherwise.
//! The topic is named after the aggregate, so its state stays when the steps before it change.
//!
//! The file then stands for several topics, and the rest of the broker treats them like any others.
//!
//! An aggregate needs no such topic if all steps before it say that they keep keys. One that has the topic keeps it even then, because a
//! new version of a component must not move a state. Only a plugin that a broker has asked says anything.

use super::document::Located;
use super::follow::FollowOptions;
use super::topic::TopicFile;
use crate::plugin_use::PluginUse;
use millrace_config::kafka_keys::{RecordFormat, TopicSchemas};
use millrace_config::{FileLocation, Problem};
use millrace_metadata::{Image, Input, Property, StartAt, VIEW_KEYS, merged_topic};

/// Records stay until they are processed, and keep their timestamps.
const CONFIG: [(&str, &str); 5] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
    ("segment.bytes", "52428800"),
    ("message.timestamp.type", "CreateTime"),
];
/// The configs that an internal topic takes from the file.
const INHERITED: [&str; 5] =
    ["min.insync.replicas", "flush.messages", "flush.ms", "max.message.bytes", "message.timestamp.after.max.ms"];
/// The configs that say where the schemas of a typed topic are.
const SCHEMA_SOURCES: [&str; 2] = ["millrace.schema.registry", "confluent.schema.validation.context.name"];

/// Returns the topic of a file, and then its internal topics.
pub(super) fn expand(mut file: TopicFile, image: Option<&Image>) -> Result<Vec<TopicFile>, Problem> {
    let plugins = std::mem::take(&mut file.plugins);
    let mut topics = vec![file.clone()];
    // The steps whose records no topic has got yet, and the position of the topic that they read.
    let mut steps = Vec::<PluginUse>::new();
    let mut source = 0;
    for mut plugin in plugins {
        let Some(follow) = &plugin.follow else {
            add(&mut topics, 0, vec![plugin]);
            continue;
        };
        let is_last = !follow.outputs.value.is_empty();
        let has_merged_topic = image.is_some_and(|image| is_fed(image, &file.name.value, &plugin));
        let is_merged = needs_merged_topic(&steps, follow, has_merged_topic);
        let stored = image.and_then(|image| stored_topic(image, topics.get(source)?, &steps, &plugin));
        let internal = if let Some(name) = stored {
            Some(keep_before(&file, &plugin, &mut steps, name))
        } else {
            check_passing(&steps)?;
            is_merged.then(|| merge_before(&file, &mut plugin, &mut steps, source > 0)).transpose()?
        };
        if let Some(internal) = internal {
            if topics.iter().any(|other| other.name.value == internal.name.value) {
                let reason = format!("two aggregates are called {}; give one a name = \"…\"", plugin.step_name());
                return Err(plugin.component.place.problem(reason));
            }
            add(&mut topics, source, std::mem::take(&mut steps));
            source = topics.len();
            topics.push(internal);
        }
        if source > 0 {
            read_internal_topic(&file, &mut plugin, steps.is_empty());
        }
        steps.push(plugin);
        if is_last {
            add(&mut topics, source, std::mem::take(&mut steps));
            source = 0;
        }
    }
    Ok(topics)
}

fn add(topics: &mut [TopicFile], position: usize, plugins: Vec<PluginUse>) {
    if let Some(topic) = topics.get_mut(position) {
        topic.plugins.extend(plugins);
    }
}

fn at<T>(place: &FileLocation, value: T) -> Located<T> {
    Located { value, place: place.clone() }
}

/// Refuses `retract` for the last of these steps, which passes its records on to the next one.
fn check_passing(steps: &[PluginUse]) -> Result<(), Problem> {
    match steps.last().and_then(|last| last.follow.as_ref()) {
        Some(last) if last.retracts => {
            Err(last.outputs.place.problem("missing: the tombstones of `retract` need a topic"))
        }
        _ => Ok(()),
    }
}

/// Returns the internal topic that a plugin reads and must keep, unless that is a merged one. `steps` precede it, and
/// read `source`.
fn stored_topic<'i>(image: &'i Image, source: &TopicFile, steps: &[PluginUse], plugin: &PluginUse) -> Option<&'i str> {
    // Only a merged topic can have the copies of inputs.
    if !plugin.follow.as_ref()?.inputs.value.is_empty() {
        return None;
    }
    let names: Vec<String> = steps.iter().map(PluginUse::step_name).collect();
    image.stored_topic_before(&source.name.value, &names, &plugin.step_name())
}

/// Returns the stored topic with this name that a plugin reads, and makes that the output of the steps before it.
fn keep_before(file: &TopicFile, plugin: &PluginUse, steps: &mut [PluginUse], name: &str) -> TopicFile {
    let place = &plugin.component.place;
    if let Some(last) = steps.last_mut().and_then(|last| last.follow.as_mut()) {
        last.outputs = at(place, vec![name.to_owned()]);
    }
    let partitions = plugin.follow.as_ref().and_then(|follow| follow.partitions.clone());
    internal_topic(file, at(place, name.to_owned()), partitions)
}

/// Returns true if the broker must divide the records of a plugin by their keys. `steps` precede it in its chain.
fn needs_merged_topic(steps: &[PluginUse], follow: &FollowOptions, has_one: bool) -> bool {
    let keeps_keys = |step: &PluginUse| {
        let is_known = !has_one && step.has(Property::KeepsKeys);
        step.follow.as_ref().is_some_and(|it| it.state.is_none() && (it.keeps_keys || is_known))
    };
    let is_asked = !follow.inputs.value.is_empty() || follow.partitions.is_some();
    follow.state.is_some() && (is_asked || !steps.iter().all(keeps_keys))
}

/// Returns true if steps of the file already write to the merged topic of an aggregate.
fn is_fed(image: &Image, file: &str, aggregate: &PluginUse) -> bool {
    let merged = merged_topic(file, &aggregate.step_name());
    image.topics_of_file(file).flat_map(|topic| &topic.attachments).any(|step| step.outputs.contains(&merged))
}

/// Returns the merged topic of an aggregate, and makes that the output of the steps before it, or else a copy of the file's topic.
fn merge_before(
    file: &TopicFile,
    plugin: &mut PluginUse,
    steps: &mut [PluginUse],
    is_repartitioned: bool,
) -> Result<TopicFile, Problem> {
    let (own, place) = (&file.name.value, plugin.component.place.clone());
    let name = merged_topic(own, &plugin.step_name());
    let Some(follow) = &mut plugin.follow else { return Err(place.problem("it is not at the follow stage")) };
    if follow.inputs.value.iter().any(|input| input.topic == *own) {
        return Err(follow.inputs.place.problem(format!("the plugin already reads {own}; name only the other topics")));
    }
    // `from` is about the topics that people have named. The internal one is read from its beginning.
    let from = std::mem::replace(&mut follow.from, StartAt::Beginning);
    match steps.last_mut().and_then(|last| last.follow.as_mut()) {
        Some(last) => {
            last.outputs = at(&place, vec![name.clone()]);
            if last.from == StartAt::Beginning && !is_repartitioned {
                last.from = from;
            }
        }
        None => follow.inputs.value.insert(0, Input::new(own.clone(), from)),
    }
    let partitions = follow.partitions.as_ref().map(|count| at(&count.place, count.value));
    let mut merged = internal_topic(file, at(&place, name), partitions);
    // The inputs have different schemas, or none.
    if follow.inputs.value.iter().any(|input| input.topic != *own) {
        merged.config.retain(|key, _| !SCHEMA_SOURCES.contains(&key.as_str()));
        merged.config.extend(VIEW_KEYS.map(|key| (key.to_owned(), at(&place, "json".to_owned()))));
    }
    Ok(merged)
}

/// Sets the defaults of a plugin that reads an internal topic.
fn read_internal_topic(file: &TopicFile, plugin: &mut PluginUse, is_first: bool) {
    let place = &plugin.component.place;
    if plugin.has_dead_letters() {
        plugin.dead_letter_topic.get_or_insert_with(|| at(place, format!("{}-dead-letters", file.name.value)));
    }
    if let Some(follow) = plugin.follow.as_mut().filter(|_| is_first) {
        follow.keep.get_or_insert_with(|| at(place, false));
    }
}

/// Returns an internal topic of a file. Without a number of partitions, it is created with that of the file's topic.
fn internal_topic(file: &TopicFile, name: Located<String>, partitions: Option<Located<i64>>) -> TopicFile {
    let place = &name.place.clone();
    let mut config = file.config.clone();
    config.retain(|key, _| INHERITED.contains(&key.as_str()));
    let types = TopicSchemas::of(&file.name.value, &file.configs());
    if types.is_typed() {
        config.extend(
            file.config
                .iter()
                .filter(|(key, _)| SCHEMA_SOURCES.contains(&key.as_str()))
                .map(|(key, it)| (key.clone(), it.clone())),
        );
        // The bytes of a key choose its partition, so it must have only one form.
        let formats = VIEW_KEYS.into_iter().zip([(types.key, "json"), (types.value, "registry")]);
        let typed = formats.filter(|(_, (part, _))| part.format == RecordFormat::Registry);
        config.extend(typed.map(|(key, (_, format))| (key.to_owned(), at(place, format.to_owned()))));
    }
    config.extend(CONFIG.map(|(key, value)| (key.to_owned(), at(place, value.to_owned()))));
    let assigned = file.replica_assignment.as_ref().and_then(|lists| i16::try_from(lists.value.first()?.len()).ok());
    TopicFile {
        name,
        partitions: partitions.map(|count| at(&count.place, i32::try_from(count.value).unwrap_or(i32::MAX))),
        replication_factor: file.replication_factor.clone().or(assigned.map(|factor| at(place, factor))),
        replica_assignment: None,
        view_of: None,
        config,
        plugins: Vec::new(),
        queues: Vec::new(),
        schemas: Vec::new(),
        query: None,
        columns: file.columns.clone(),
        functions: file.functions.clone(),
        iceberg: None,
    }
}

#[cfg(test)]
mod tests {
    use crate::plugin_use::PluginUse;
    use crate::source_file::SourceFile;
    use crate::topic::{TopicFile, parse_each, with_internal_topics};
    use millrace_metadata::{Image, Property, StartAt, Traits};

    const COUNT: &str = "count-by-window; state = '1MiB'";
    const JOIN: &str = "join; inputs = ['b']; state = '1MiB'";

    /// Parses the file of the topic `a`. A step is the name of its plugin and its keys, with semicolons between them.
    /// The last one writes to `out`. All but `set-key` and `own` say that they keep keys.
    fn parse(steps: &[&str]) -> Result<Vec<TopicFile>, String> {
        let table = |step: &&str| {
            let (plugin, keys) = step.split_once("; ").unwrap_or((*step, ""));
            format!("[[plugin]]\nuse = '{plugin}'\nstage = 'follow'\n{}\n", keys.replace("; ", "\n"))
        };
        let text = format!("[topic]\nname = 'a'\n{}outputs = ['out']\n", String::from_iter(steps.iter().map(table)));
        let source = SourceFile { file: "a.toml".to_owned(), text };
        let mut files = parse_each(&[source]).map_err(|problems| problems.to_string())?;
        for plugin in &mut files[0].plugins {
            if !["set-key", "own"].contains(&plugin.step_name().as_str()) {
                plugin.declared = Traits { properties: vec![Property::KeepsKeys], ..Traits::default() }.into();
            }
        }
        with_internal_topics(files, Some(&Image::default())).map_err(|problems| problems.to_string())
    }

    /// Returns each topic with the steps that read it. The topics that are copied for a step follow it in brackets.
    fn layout(steps: &[&str]) -> String {
        let step = |plugin: &PluginUse| {
            let inputs = &plugin.follow.as_ref().unwrap().inputs.value;
            format!(" {}{}", plugin.step_name(), String::from_iter(inputs.iter().map(|it| format!("[{}]", it.topic))))
        };
        let topic = |topic: &TopicFile| {
            let name = topic.name.value.trim_start_matches("__repartition.a.");
            format!("{name}:{}", String::from_iter(topic.plugins.iter().map(step)))
        };
        Vec::from_iter(parse(steps).unwrap().iter().map(topic)).join(" | ")
    }

    #[test]
    fn no_topic_lies_between_steps_that_keep_the_keys_or_have_no_state() {
        assert_eq!(layout(&["set-key", "own", "mask-fields"]), "a: set-key own mask-fields");
        assert_eq!(layout(&["filter-fields", COUNT, "set-key"]), "a: filter-fields count-by-window set-key");
        assert_eq!(layout(&["own; repartition = false", COUNT]), "a: own count-by-window");
    }

    #[test]
    fn an_aggregate_gets_a_topic_if_its_keys_may_be_new_or_if_it_asks_for_one() {
        assert_eq!(layout(&["set-key", "split", COUNT]), "a: set-key split | to_count-by-window: count-by-window");
        assert_eq!(layout(&["own", COUNT, "split"]), "a: own | to_count-by-window: count-by-window split");
        assert_eq!(layout(&[COUNT, "dedupe; state = '1MiB'"]), "a: count-by-window | to_dedupe: dedupe");
        assert_eq!(layout(&["dedupe; state = '1MiB'; partitions = 3"]), "a: | to_dedupe: dedupe[a]");
        assert_eq!(layout(&[JOIN]), "a: | to_join: join[a][b]");
        assert_eq!(layout(&["split", JOIN]), "a: split | to_join: join[b]");
    }

    #[test]
    fn the_beginning_of_an_aggregate_holds_for_the_named_topics() {
        let topics = parse(&["split", &format!("{JOIN}; from = 'now'")]).unwrap();
        let [split, join] = [0, 1].map(|at| topics[at].plugins[0].follow.as_ref().unwrap());
        assert_eq!([split.from, join.inputs.value[0].from], [StartAt::Now; 2]);
        assert_eq!(join.from, StartAt::Beginning);
    }

    #[test]
    fn a_step_that_cannot_get_its_topic_is_refused_at_its_line() {
        for (steps, expected) in [
            (&["join; inputs = ['a']; state = '1MiB'"][..], "a.toml:6: plugin[0].inputs: the plugin already reads a"),
            (
                &["join; from = '5'; inputs = ['b']; state = '1MiB'"],
                "a.toml:6: plugin[0].from: the plugin reads several",
            ),
            (&["filter-fields; retract = true", COUNT], "a.toml:3: plugin[0].outputs: missing: the tombstones"),
            (&["set-key", COUNT, COUNT], "a.toml:12: plugin[2].use: two aggregates are called count-by-window"),
        ] {
            let found = parse(steps).unwrap_err();
            assert!(found.starts_with(expected), "{found}");
        }
    }
}
