//! Chains, a table, redrives, a query and aggregates behind merged topics, whose results must equal those of a model
//! whatever faults occur.
//!
//! ```text
//! cards ─▶ row ──────────────────▶ users ───────────────┐
//!                                    ▼                  ├─▶ merged topic ─▶ join ─▶ joined
//! cards ─▶ key ─▶ enrich ─▶ strict ────────▶ enriched ──┘
//!                           │    ▲
//!                           letters
//!
//! cards ─▶ by-card ─▶ merged topic ─▶ counter ─▶ filter ─▶ counts
//!
//! cards, users ─▶ a query with a join and a group ─▶ parts
//! ```
//!
//! The first two chains take the records of transactions, whose field `t` is unique. The enricher replaces that field
//! by the record's own row. It drops a record whose row is missing, and so also one that passes it twice.
//! `strict` refuses all records until the operator fixes it.
//!
//! No partition becomes idle for the counter, so the logs alone decide which records it gets, and in which order.

use crate::client::Outcome;
use crate::copies::{
    CONDITION, COUNTS, ENRICHED, GRACE_MS, LETTERS, TABLE, WINDOW_MS, check_positions, count, equal, read, text, values,
};
use crate::node::{TOPIC, View};
use millrace_api::RedriveRequest;
use millrace_files::topic::SourceFile;
use millrace_metadata::{Command, merged_topic};
use millrace_node::Node;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The output of the join.
const JOINED: &str = "joined";
/// The results of the query.
const PARTS: &str = "parts";
/// Counts the first, second and further records of transactions. One that comes before its row is in the group of null
/// until then, so that group must disappear.
const QUERY: &str = "SELECT split_part(u.t, ' ', 2) AS part, count(*) AS n \
                     FROM cards c LEFT JOIN users u ON u.t = c.t WHERE c.t IS NOT NULL GROUP BY 1";
/// The field that `strict` requires until it is fixed. No record has it.
const UNKNOWN: &str = "unknown";

fn step(plugin: &str, name: &str, keys: &str) -> String {
    format!("\n[[plugin]]\nuse = '{plugin}@1'\nstage = 'follow'\nname = '{name}'\n{keys}\n")
}

/// Returns the plugins for the file of the clients' topic.
pub fn plugins() -> String {
    let by_transaction = "config.field = 't'\non-fault = 'drop'";
    let enrich = format!("table.topic = '{TABLE}'\nconfig = {{ into = 't', missing = 'drop' }}");
    let strict = format!(
        "outputs = ['{ENRICHED}']\nconfig.field = '{UNKNOWN}'\n\
         on-fault = 'dead-letter'\ndead-letter-topic = '{LETTERS}'"
    );
    let counter = format!(
        "state = '1MiB'\npartitions = 2\nstandby = true\nupstream-idle = '1h'\nidle-timeout = 'never'\n\
         config = {{ window = {{ tumbling = '{WINDOW_MS}ms', grace = '{GRACE_MS}ms' }}, updates = true }}"
    );
    [
        step("set-key", "row", &format!("outputs = ['{TABLE}']\n{by_transaction}")),
        step("set-key", "key", by_transaction),
        step("enrich", "enrich", &enrich),
        step("set-key", "strict", &strict),
        // All cards are masked alike, so one partition gets all records, and the other stays empty.
        step("set-key", "by-card", "config.field = 'card'"),
        step("count-by-window", "counter", &counter),
        // It keeps all counts.
        step("filter-fields", "filter", &format!("outputs = ['{COUNTS}']\nconfig.where = \"{CONDITION}\"")),
    ]
    .concat()
}

/// Returns the files of the other topics. `head` is the file of the clients' topic without its plugins.
pub fn files(head: &str) -> [SourceFile; 6] {
    // Redriven records must not be late.
    let keys = format!(
        "inputs = ['{TABLE}']\noutputs = ['{JOINED}']\nstate = '1MiB'\npartitions = 2\n\
         config = {{ within = '1ms', grace = '1h' }}"
    );
    let (join, compacted) = (step("join", "join", &keys), "config = { 'cleanup.policy' = 'compact' }");
    let query = format!("query = \"{QUERY}\"\n[query]\nstate = '1MiB'\npartitions = 1\nstandby = true");
    [(TABLE, compacted), (ENRICHED, join.as_str()), (JOINED, ""), (LETTERS, ""), (COUNTS, ""), (PARTS, &query)]
        .map(|(name, rest)| SourceFile { file: format!("{name}.toml"), text: head.replace(TOPIC, name) + rest })
}

/// Returns the topics of the counter and of the join.
pub fn merged_topics() -> [String; 2] {
    [merged_topic(TOPIC, "counter"), merged_topic(ENRICHED, "join")]
}

/// Returns the command that fixes `strict`, if it is not fixed yet and has written a dead letter.
pub fn fix(views: &[View]) -> Option<Command> {
    let image = views.first()?.cluster.image();
    let topic = image.topic(TOPIC)?;
    let mut attachments = topic.attachments.clone();
    let strict = attachments.iter_mut().find(|it| it.config.contains(UNKNOWN))?;
    strict.config = strict.config.replace(UNKNOWN, "t.t");
    let has_failed = values(views, LETTERS).is_ok_and(|letters| !letters.is_empty());
    has_failed.then_some(Command::SetAttachments { topic: topic.id, attachments })
}

/// Sends the dead letters back to `strict`. Returns a line for the history.
pub async fn redrive(node: &Node) -> String {
    match node.control().redrive.run(&node.caller(), LETTERS, RedriveRequest::default()).await {
        Ok(report) => format!("a redrive has sent {} records, and stops at {:?}", report.records, report.stops),
        Err(error) => format!("a redrive has failed: {error}"),
    }
}

/// Compares the committed records of the topics with the model. Returns a line for the history.
pub fn compare(views: &[View]) -> Outcome<String> {
    let expected = strings(views, TOPIC, "/t")?.into_iter().flatten().collect::<Vec<_>>();
    for (topic, pointer) in [(TABLE, "/t"), (ENRICHED, "/t/t"), (JOINED, "/left/t/t"), (JOINED, "/right/t")] {
        let found = Vec::from_iter(strings(views, topic, pointer)?.into_iter().map(Option::unwrap_or_default));
        equal(&format!("{pointer} of {topic}"), &found, &expected)?;
    }
    compare_query(views, &expected)?;
    let (times, waiting) = merged_times(views)?;
    let counts = Vec::from_iter(count(times.into_iter()));
    equal(COUNTS, &values(views, COUNTS)?, &counts)?;
    check_positions(views, &views.first().ok_or("no node serves")?.cluster.image())?;
    let letters = strings(views, LETTERS, "/t/t")?;
    let again = letters.windows(2).filter(|pair| pair[0] == pair[1]).count();
    let (counted, joined, letters) = (counts.len(), expected.len(), letters.len());
    Ok(format!(
        "pipelines: counted {counted}; waiting {waiting}; joined {joined}; dead letters {letters}; again {again};"
    ))
}

/// Compares the last result of each key with the counts of these fields `t`.
fn compare_query(views: &[View], fields: &[String]) -> Outcome<()> {
    let image = views.first().ok_or("no node serves")?.cluster.image();
    let (mut rows, mut counts) = (BTreeMap::new(), BTreeMap::<_, u64>::new());
    for (index, _) in image.topic(PARTS).ok_or("the topic does not exist")?.numbered() {
        rows.extend(read(views, &image, PARTS, index)?.into_iter().map(|record| (record.0.clone(), text(record))));
    }
    fields.iter().for_each(|field| *counts.entry(field.split(' ').nth(1)).or_default() += 1);
    let expected = Vec::from_iter(counts.iter().map(|(part, n)| format!(r#"{{"part":{},"n":{n}}}"#, json!(part))));
    equal(PARTS, &Vec::from_iter(rows.into_values().filter(|row| !row.is_empty())), &expected)
}

/// Returns the strings at a JSON pointer in the values of a topic, sorted.
fn strings(views: &[View], topic: &str, pointer: &str) -> Outcome<Vec<Option<String>>> {
    let pick = |text: &String| Some(serde_json::from_str::<Value>(text).ok()?.pointer(pointer)?.as_str()?.to_owned());
    let mut strings = Vec::from_iter(values(views, topic)?.iter().map(pick));
    strings.sort_unstable();
    Ok(strings)
}

/// Returns the timestamps of the records that the counter gets, in their order, and the number of those that wait.
fn merged_times(views: &[View]) -> Outcome<(Vec<i64>, usize)> {
    let image = views.first().ok_or("no node serves")?.cluster.image();
    let (mut records, mut slowest) = (Vec::new(), i64::MAX);
    for (index, _) in image.topic(TOPIC).ok_or("the topic does not exist")?.numbered() {
        let mut reached = 0;
        for (.., timestamp) in read(views, &image, TOPIC, index)? {
            reached = timestamp.max(reached);
            records.push((reached, timestamp));
        }
        slowest = slowest.min(reached);
    }
    // The sort is stable, so the partition and then the offset decide a tie.
    records.sort_by_key(|(reached, _)| *reached);
    // The only writer has no tie to wait for.
    let is_alone = image.topic(TOPIC).is_some_and(|topic| topic.partitions.len() == 1);
    let waiting = records.split_off(records.partition_point(|(reached, _)| is_alone || *reached < slowest));
    Ok((records.into_iter().map(|(_, timestamp)| timestamp).collect(), waiting.len()))
}
