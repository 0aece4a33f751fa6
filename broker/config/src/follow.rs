//! The keys of plugins at the stage follow, and the topics between which they copy records.
//!
//! ```toml
//! [[plugin]]
//! use = "filter-fields@1"
//! stage = "follow"
//! outputs = ["orders-eu"]              # several for a router; or repartition = 6
//! from = "beginning"                   # or "now", an offset, a date
//! keep = false                         # deletes processed records
//! name = "eu"                          # the default is the name of the plugin
//! on-fault = "dead-letter"
//! dead-letter-topic = "orders-faults"  # the default is the topic's name with "-dead-letters"
//! state = "64MiB"                      # for an aggregate: the limit for each partition
//! standby = true                       # followers keep a copy of the state
//! late = "dead-letter"                 # for windows; or "drop"
//! idle-timeout = "1m"                  # closes the windows of a partition without records
//! upstream-idle = "2s"                 # how long an upstream partition without records holds the time
//! retract = true                       # tombstones for the outputs that do not get a record
//! rate = 1000                          # records per second and partition
//! table = { topic = "customers", memory = "64MiB" }
//! ```

use super::document::{Located, Section};
use super::plan::Desired;
use super::problem::Problem;
use super::topic::{PluginUse, check_plugin_name, check_topic_name};
use super::units;
use millrace_metadata::{Follow, Image, LookupTable, MAX_TOPIC_NAME, StartAt, TimeOptions};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// The keys that only plugins at the stage follow have.
const KEYS: [&str; 10] =
    ["outputs", "repartition", "from", "name", "state", "table", "keep", "rate", "standby", "retract"];
/// Those that only aggregates have.
const TIME_KEYS: [&str; 3] = ["late", "idle-timeout", "upstream-idle"];
/// The shortest and the longest time without records that can be set, in milliseconds.
const IDLE_MS: RangeInclusive<u64> = 100..=365 * 86_400_000;
/// The memory of a table if the file does not set it.
const TABLE_MEMORY: u64 = 64 << 20;

/// The options of a plugin at the stage follow in a topic file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowOptions {
    /// The topics to which it writes.
    pub outputs: Located<Vec<String>>,
    /// The number of partitions of the internal topic that is its output, if it has one.
    pub repartition: Option<Located<i64>>,
    /// Where it begins.
    pub from: StartAt,
    /// Its name, if it is not that of the plugin.
    pub name: Option<String>,
    /// The limit of its state, in bytes for each partition.
    pub state: Option<Located<u64>>,
    /// The topic in which it looks up keys.
    pub table: Option<Located<LookupTable>>,
    /// Whether the topic keeps processed records, if the file says so.
    pub keep: Option<Located<bool>>,
    /// The most records per second and partition.
    pub rate: Option<u32>,
    /// Whether followers keep a copy of the state.
    pub standby: bool,
    /// How its stream time advances, and what happens to late records.
    pub time: TimeOptions,
    /// Whether the outputs that do not get a record get a tombstone for its key.
    pub retracts: bool,
}

/// Adds a problem for each key that has no effect, because the plugin runs at another stage.
pub(super) fn refuse(section: &Section<'_, '_>) {
    for key in KEYS.into_iter().chain(TIME_KEYS).filter(|key| section.has(key)) {
        section.complain(key, format!("{key} is for plugins at the stage follow"));
    }
}

/// Reads the options of a plugin at the stage follow.
pub(super) fn read(section: &Section<'_, '_>) -> Option<FollowOptions> {
    let outputs = section.texts("outputs");
    let repartition = section.integer("repartition", 1, 10_000);
    match &outputs {
        Some(_) if section.has("repartition") => {
            section
                .complain("outputs", "with repartition, the next plugin gets the records: remove one of the two keys");
        }
        None if section.has("repartition") => {}
        None if !section.has("outputs") => {
            section.complain("outputs", "missing: name the topic that gets the records, as in outputs = [\"TOPIC\"]");
        }
        Some(outputs) if outputs.value.is_empty() => {
            section.complain("outputs", "empty: name the topic that gets the records, as in outputs = [\"TOPIC\"]");
        }
        Some(outputs) if outputs.value.iter().collect::<BTreeSet<_>>().len() < outputs.value.len() => {
            section.complain("outputs", "the same topic is there twice");
        }
        Some(outputs) => {
            if let Some(Err(reason)) = outputs.value.iter().map(|name| check_topic_name(name)).find(Result::is_err) {
                section.complain("outputs", reason);
            }
        }
        None => {}
    }
    let from = match section.text("from") {
        None => StartAt::Beginning,
        Some(from) => start_at(&from.value).map_err(|reason| section.complain("from", reason)).ok()?,
    };
    let name = section.text("name").map(|name| name.value);
    if let Some(Err(reason)) = name.as_deref().map(check_plugin_name) {
        section.complain("name", reason);
    }
    let (state, table) = (size(section, "state"), section.table("table").and_then(read_table));
    let (keep, rate, standby) =
        (section.flag("keep"), section.count("rate"), section.flag("standby").is_some_and(|it| it.value));
    if standby && !section.has("state") {
        section.complain("standby", "a standby is a copy of the state, so it is for plugins with state");
    }
    let time = read_time(section);
    let outputs = outputs.or(repartition.as_ref().map(|it| Located { value: Vec::new(), place: it.place.clone() }))?;
    let retracts = section.flag("retract").is_some_and(|it| it.value);
    Some(FollowOptions { outputs, repartition, from, name, state, table, keep, rate, standby, time, retracts })
}

fn read_time(section: &Section<'_, '_>) -> TimeOptions {
    for key in TIME_KEYS.into_iter().filter(|key| section.has(key) && !section.has("state")) {
        section.complain(key, format!("{key} is about the stream time, so it is for plugins with state"));
    }
    let late = section.text("late").map(|late| late.value);
    if let Some(other) = late.as_deref().filter(|late| !["drop", "dead-letter"].contains(late)) {
        section.complain("late", format!("there is no policy {other:?} for late records; write drop or dead-letter"));
    }
    let idle = |key| {
        let text = section.text(key)?.value;
        let read = units::duration(&text).and_then(|time| {
            let ms = u64::try_from(time.as_millis()).ok().filter(|ms| IDLE_MS.contains(ms));
            ms.ok_or_else(|| format!("{text} is not between 100ms and 365d"))
        });
        read.map_err(|reason| section.complain(key, reason)).ok()
    };
    let keeps_late = late.as_deref() == Some("dead-letter");
    TimeOptions { keeps_late, idle_timeout_ms: idle("idle-timeout"), upstream_idle_ms: idle("upstream-idle") }
}

/// Parses the record at which a plugin begins.
///
/// # Errors
/// Fails with the valid forms.
pub fn start_at(text: &str) -> Result<StartAt, String> {
    match (text, text.parse()) {
        ("beginning", _) => Ok(StartAt::Beginning),
        ("now", _) => Ok(StartAt::Now),
        (_, Ok(offset @ 0..)) => Ok(StartAt::Offset(offset)),
        _ => units::date(text).map(StartAt::Time).ok_or_else(|| {
            let forms = "beginning, now, an offset, or a time in UTC such as 2026-12-17T08:30";
            format!("a plugin cannot begin at {text:?}; write {forms}")
        }),
    }
}

/// Reads the limit of a state or a table.
fn size(section: &Section<'_, '_>, key: &'static str) -> Option<Located<u64>> {
    let Located { value: text, place } = section.text(key)?;
    match units::bytes(&text) {
        Ok(value) if (1 << 10..=64 << 30).contains(&value) => return Some(Located { value, place }),
        Ok(_) => section.complain(key, format!("{text} is not between 1KiB and 64GiB")),
        Err(reason) => section.complain(key, reason),
    }
    None
}

fn read_table(table: Section<'_, '_>) -> Option<Located<LookupTable>> {
    if !table.has("topic") {
        table.complain("topic", "missing: name the compacted topic in which the plugin looks up keys");
    }
    let (topic, memory_bytes) = (table.text("topic"), size(&table, "memory").map_or(TABLE_MEMORY, |size| size.value));
    table.finish();
    topic.map(|topic| Located { value: LookupTable { topic: topic.value, memory_bytes }, place: topic.place })
}

/// The memory of a node for the states and tables of plugins, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateLimits {
    /// `state-memory`: the part of one partition's state that is in memory.
    pub of_partition: u64,
    /// `state-budget`: all states and tables together.
    pub budget: u64,
}

impl StateLimits {
    /// The limits if the node's file has none.
    pub const DEFAULT: Self = Self { of_partition: 16 << 20, budget: 2 << 30 };

    /// Like [`Self::check_images`], with the place of the last state or table in the files.
    pub(super) fn check(self, desired: &[Desired], before: &Image, after: &Image) -> Result<(), Problem> {
        let options = desired.iter().flat_map(|topic| &topic.file.plugins).filter_map(|plugin| plugin.follow.as_ref());
        let mut places =
            options.filter_map(|it| it.table.as_ref().map(|it| &it.place).or(it.state.as_ref().map(|it| &it.place)));
        let Some(place) = places.next_back() else { return Ok(()) };
        self.check_images(before, after).map_err(|reason| place.problem(reason))
    }

    /// Refuses a change after which a broker could need more than the budget, unless that is no more than before.
    pub(super) fn check_images(self, before: &Image, after: &Image) -> Result<(), String> {
        let needed = after.state_memory(self.of_partition);
        if needed <= self.most(before) {
            return Ok(());
        }
        let [needed, budget] = [needed, self.budget].map(units::show_bytes);
        Err(format!(
            "the states and tables of all plugins could take {needed} on one node, which has {budget} for them; \
             lower their limits, or raise state-budget in the [plugins] table of the nodes"
        ))
    }

    /// Returns the most that the brokers may need after a change of this image.
    pub(super) fn most(self, before: &Image) -> u64 {
        self.budget.max(before.state_memory(self.of_partition))
    }
}

/// Checks the outputs of the desired topics in the image that will have them.
pub(super) fn check(desired: &[Desired], image: &Image) -> Vec<Problem> {
    desired.iter().flat_map(|topic| check_topic(topic, image)).collect()
}

fn check_topic(topic: &Desired, image: &Image) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut names = BTreeSet::new();
    for (plugin, attachment) in topic.file.plugins.iter().zip(&topic.attachments) {
        let name = &topic.file.name.value;
        let checked = attachment.dead_letters().map(|letters| image.check_output(name, letters));
        if let Err(reason) = checked.unwrap_or(Ok(())).and_then(|()| image.check_produce_stage(name, attachment)) {
            let place = plugin.dead_letter_topic.as_ref().map_or(&plugin.component.place, |topic| &topic.place);
            problems.push(place.problem(reason));
        }
        let (PluginUse { follow: Some(options), component, .. }, Some(follow)) = (plugin, &attachment.follow) else {
            continue;
        };
        if !names.insert(&follow.name) {
            let reason = format!("two plugins at the stage follow are called {}; give one a name = \"…\"", follow.name);
            problems.push(component.place.problem(reason));
        }
        problems.extend(check_stores(&topic.file.name.value, options, follow, image).err());
        if let (Some(keep), Err(reason)) = (&options.keep, image.check_deletion(name, follow)) {
            problems.push(keep.place.problem(reason));
        }
        let refused = attachment.outputs.iter().filter_map(|output| image.check_output(name, output).err());
        problems.extend(refused.map(|reason| options.outputs.place.problem(reason)));
    }
    problems
}

/// Checks the state and the table of a plugin.
fn check_stores(topic: &str, options: &FollowOptions, follow: &Follow, image: &Image) -> Result<(), Problem> {
    if let Some(state) = &options.state
        && follow.changelog(topic).len() > MAX_TOPIC_NAME
    {
        let reason = format!("the name of its topic, __state.TOPIC.NAME, would exceed {MAX_TOPIC_NAME} characters");
        return Err(state.place.problem(reason));
    }
    let Some(Located { value: LookupTable { topic, .. }, place }) = &options.table else { return Ok(()) };
    image.check_table(topic).map_err(|reason| place.problem(reason))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Defaults, Plan, resolve};
    use crate::topic::{SourceFile, parse_all};
    use millrace_metadata::{BrokerRegistration, Command, ContentHash, MetadataVersion, Plugin};
    use millrace_model::{NodeId, SystemRandom};

    /// Plans topic files for a cluster without topics. Returns the problems.
    fn problems(files: &[(&str, &str)]) -> String {
        problems_at(MetadataVersion::NEWEST, files)
    }

    fn problems_at(version: MetadataVersion, files: &[(&str, &str)]) -> String {
        let broker = BrokerRegistration {
            id: NodeId::new(1),
            host: "localhost".to_owned(),
            port: 9092,
            rack: None,
            incarnation: uuid::Uuid::from_u128(1),
            node_address: None,
            lost_unsynced: false,
        };
        let hash = ContentHash::new([1; 32]);
        let plugin =
            |name: &str| Command::RegisterPlugin(Plugin { name: name.into(), version: "1.0.0".into(), hash, size: 1 });
        let mut image = Image::default();
        for command in [
            Command::Upgrade(version),
            Command::RegisterBroker(broker),
            plugin("filter-fields"),
            plugin("route-by-field"),
        ] {
            let (next, applied) = image.apply(image.index() + 1, &command);
            applied.unwrap();
            image = next;
        }
        let file = |(file, text): &(&str, &str)| SourceFile { file: (*file).into(), text: (*text).into() };
        let files = parse_all(&files.iter().map(file).collect::<Vec<_>>()).unwrap();
        let defaults = Defaults { partitions: 1, replication_factor: 1 };
        let plan = resolve(files, &image, &[])
            .and_then(|desired| Plan::new(&desired, &image, defaults, StateLimits::DEFAULT, &SystemRandom));
        plan.map_or_else(|problems| problems.to_string(), |_| String::new())
    }

    /// Returns a topic file with a filter for each of these outputs.
    fn topic(name: &str, outputs: &[&str]) -> String {
        let plugin = |(at, output): (usize, &&str)| {
            format!(
                "[[plugin]]\nuse = \"filter-fields\"\nname = \"f{at}\"\nstage = \"follow\"\noutputs = [\"{output}\"]\n"
            )
        };
        format!("[topic]\nname = \"{name}\"\n{}", outputs.iter().enumerate().map(plugin).collect::<String>())
    }

    #[test]
    fn records_cannot_return_to_a_topic_from_its_outputs() {
        let [a, b, c] = [topic("a", &["b"]), topic("b", &["c", "d"]), topic("c", &["a"])];
        let d = topic("d", &[]);
        assert_eq!(problems(&[("b", &b), ("c", &topic("c", &["d"])), ("d", &d)]), "");
        let returned = problems(&[("a", &a), ("b", &b), ("c", &c), ("d", &d)]);
        let lines: Vec<_> = returned.lines().collect();
        assert_eq!(lines.len(), 3, "{returned}");
        assert_eq!(lines[0], "a:7: plugin[0].outputs: records would return from b to this topic without end");
        assert!(problems(&[("a", &topic("a", &["a"]))]).contains("would return from a to this topic"));
    }

    #[test]
    fn outputs_must_exist_and_names_must_be_different() {
        let missing = problems(&[("a", &topic("a", &["b"]))]);
        let reason = "the topic b does not exist; create it, or apply its topic file as well";
        assert_eq!(missing, format!("a:7: plugin[0].outputs: {reason}"));
        let same = topic("a", &["b", "b"]).replace("f1", "f0");
        assert!(problems(&[("a", &same), ("b", &topic("b", &[]))]).contains("plugin[1].use: two plugins"));
    }

    #[test]
    fn the_dead_letter_topic_is_checked_like_an_output() {
        let file = |more: &str| format!("{}on-fault = \"dead-letter\"\n{more}", topic("a", &["b"]));
        let b = topic("b", &[]);
        let missing = problems(&[("a", &file("")), ("b", &b)]);
        assert!(missing.starts_with("a:4: plugin[0].use: the topic a-dead-letters does not exist"), "{missing}");
        assert_eq!(problems(&[("a", &file("")), ("b", &b), ("c", &topic("a-dead-letters", &[]))]), "");
        let returned = problems(&[("a", &file("dead-letter-topic = \"a\"\n")), ("b", &b)]);
        assert!(returned.starts_with("a:9: plugin[0].dead-letter-topic: records would return"), "{returned}");
    }

    #[test]
    fn a_table_is_compacted_and_a_changelog_has_a_valid_name() {
        let (a, b) = (format!("{}table.topic = \"c\"\n", topic("a", &["b"])), topic("b", &[]));
        assert!(problems(&[("a", &a), ("b", &b)]).starts_with("a:8: plugin[0].table.topic: the topic c does not"));
        assert!(problems(&[("a", &a), ("b", &b), ("c", &topic("c", &[]))]).contains("a table is a compacted topic"));
        let long = format!("{}state = \"1MiB\"\n", topic(&"a".repeat(245), &["b"]));
        assert!(problems(&[("a", &long), ("b", &b)]).contains("would exceed 249 characters"));
    }

    #[test]
    fn dead_letters_of_the_stage_produce_pass_no_plugins_and_do_not_return() {
        let filter = "[[plugin]]\nuse = 'filter-fields'\nstage = 'produce'\n";
        let source = format!("{}{filter}on-fault = 'dead-letter'\ndead-letter-topic = 'b'\n", topic("a", &[]));
        let with = |letters: &str| problems(&[("a", &source), ("b", letters)]);
        assert_eq!(with(&topic("b", &[])), "");
        assert!(problems(&[("a", &source)]).contains("the topic b does not exist"));
        assert!(with(&topic("b", &["a"])).contains("records would return from b"));
        let both = with(&(topic("b", &[]) + filter));
        assert_eq!(both.matches("b gets dead letters of the stage produce from a").count(), 2, "{both}");
        let old = problems_at(MetadataVersion::V6, &[("a", &source), ("b", &topic("b", &[]))]);
        assert!(old.contains("need metadata version 7"), "{old}");
    }

    #[test]
    fn the_grants_of_the_stage_follow_include_the_clock() {
        let file = topic("a", &["b"]) + "env.A = 'a'\nclock = false";
        assert!(
            parse_all(&[SourceFile { file: "a".to_owned(), text: file }])
                .unwrap_err()
                .to_string()
                .contains("include clock")
        );
    }

    #[test]
    fn options_that_older_nodes_do_not_know_need_an_upgrade() {
        for option in ["", "state = \"1MiB\"", "keep = false", "from = \"7\"", "table.topic = \"b\""] {
            let found =
                problems_at(MetadataVersion::V1, &[("a", &(topic("a", &["b"]) + option)), ("b", &topic("b", &[]))]);
            assert_eq!(found.contains("need metadata version 2"), !option.is_empty(), "{option}: {found}");
        }
    }

    #[test]
    fn a_reference_to_a_secret_needs_an_upgrade() {
        let file = topic("a", &["b"]) + "config.key = '${file:/keys}'";
        let files = [("a", file.as_str()), ("b", &topic("b", &[]))];
        assert_eq!(problems(&files), "");
        assert!(problems_at(MetadataVersion::V6, &files).contains("secrets need metadata version 7"));
    }

    #[test]
    fn the_example_is_valid() {
        let files = [
            ("orders.toml", include_str!("../../../examples/follow/orders.toml")),
            ("orders-eu.toml", include_str!("../../../examples/follow/orders-eu.toml")),
            ("orders-large.toml", include_str!("../../../examples/follow/orders-large.toml")),
            ("orders-small.toml", include_str!("../../../examples/follow/orders-small.toml")),
        ];
        assert_eq!(problems(&files), "");
    }
}
