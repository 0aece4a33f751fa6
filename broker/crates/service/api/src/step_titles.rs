//! Titles for the steps of a query, such as "join orders with customers".
//!
//! They are made of the names, the summaries and the graph of the steps, which every stored query has. Nothing else
//! depends on them, so their wording can change.

use millrace_metadata::{Image, Query, QueryOutput, Topic, inbox_name};
use millrace_model::IntoOrdered as _;
use std::collections::BTreeMap;

/// Maximum number of topics that a title names for one input.
const MAX_TOPICS: usize = 3;

/// What the titles need to know about a task of a query.
#[derive(Debug)]
pub struct TaskOutline<'a> {
    /// The name by which other tasks write to it.
    pub name: &'a str,
    /// The source that it reads, unless it gets the rows of other tasks.
    pub source: Option<&'a str>,
    /// The name of the task or the table to which it writes, unless it writes the results.
    pub output: Option<&'a str>,
    /// Its steps, in order.
    pub steps: Vec<StepOutline<'a>>,
}

/// What the titles need to know about a step.
#[derive(Debug)]
pub struct StepOutline<'a> {
    /// Its name, which begins with its kind.
    pub name: &'a str,
    /// The planner's phrases for it, with semicolons between them.
    pub summary: &'a str,
    /// The name of the table in which it looks up keys.
    pub table: Option<&'a str>,
}

/// The sources from which some rows are made.
type Topics<'a> = Vec<&'a str>;

/// Returns the titles of all steps in their order. Each task must come after those that write to it or to its tables.
pub fn step_titles(tasks: &[TaskOutline<'_>]) -> Vec<String> {
    // For each task or table, the sources of each of its writers. The left side of a join comes first.
    let mut written = BTreeMap::<&str, Vec<Topics<'_>>>::new();
    let mut titles = Vec::new();
    for task in tasks {
        let mut inputs = match task.source {
            Some(topic) => vec![vec![topic]],
            None => written.get(task.name).cloned().unwrap_or_default(),
        };
        for step in &task.steps {
            let table = step.table.and_then(|name| written.get(name)).map(|all| all.concat()).unwrap_or_default();
            titles.push(title(step, &inputs, &table));
            inputs = vec![[inputs.concat(), table].concat()];
        }
        if let Some(output) = task.output {
            written.entry(output).or_default().push(without_repeats(&inputs.concat()));
        }
    }
    titles
}

fn title(step: &StepOutline<'_>, inputs: &[Topics<'_>], table: &[&str]) -> String {
    let topics = listed(&inputs.concat());
    let phrases = || step.summary.split("; ");
    let keys = phrases().find_map(|phrase| phrase.strip_prefix("fills a table for each "));
    let first = phrases().next().unwrap_or_default();
    match (step.name.split('-').next().unwrap_or_default(), keys) {
        ("join", _) => join_title(first, inputs),
        ("scan" | "compute", _) if !table.is_empty() => format!("join {topics} with {}", listed(table)),
        ("scan", _) if phrases().any(|it| it.starts_with("filters")) => format!("read and filter {topics}"),
        ("scan", _) => format!("read {topics}"),
        ("latest", _) if first == "applies the change events" => format!("apply the changes of {topics}"),
        ("latest", _) => format!("keep latest rows of {topics}"),
        ("reuse", _) => format!("reuse results of {topics}"),
        ("collect", Some(keys)) => format!("index {topics} by {keys}"),
        ("collect", None) => format!("collect {topics}"),
        ("group" | "session", _) => group_title(step, &topics),
        _ => imperative(phrases().find(|it| it.contains(" of each ") || it.contains(" of all rows")).unwrap_or(first)),
    }
}

fn group_title(step: &StepOutline<'_>, topics: &str) -> String {
    let phrases = || step.summary.split("; ");
    let keys = phrases().find_map(|it| Some(it.strip_prefix("computes ")?.split_once(" of each ")?.1));
    let distinct = phrases().find_map(|it| it.strip_prefix("yields each ")?.strip_suffix(" once"));
    match (step.name.starts_with("session"), keys.or(distinct)) {
        (true, Some(keys)) => format!("group by {keys} and session"),
        (true, None) => "group by session".to_owned(),
        (false, Some(keys)) => format!("group by {keys}"),
        (false, None) => format!("aggregate {topics}"),
    }
}

fn join_title(phrase: &str, inputs: &[Topics<'_>]) -> String {
    let verb = phrase.split(" by ").next().unwrap_or_default();
    // With a union, a side has several writers, and the graph does not say where the right side begins.
    let [left, right] = inputs else { return format!("join {}", listed(&inputs.concat())) };
    let left = listed(left);
    let right = listed(right);
    match verb {
        "keeps the rows with a partner" => format!("keep {left} with a match in {right}"),
        "keeps the rows without a partner" => format!("keep {left} without a match in {right}"),
        _ => format!("{} {left} with {right}", imperative(verb).replace('-', " ")),
    }
}

/// Turns "calls slug" into "call slug".
fn imperative(phrase: &str) -> String {
    let (verb, rest) = phrase.split_at(phrase.find(' ').unwrap_or(phrase.len()));
    let stem = if verb == "passes" { "pass" } else { verb.strip_suffix('s').unwrap_or(verb) };
    format!("{stem}{rest}")
}

fn without_repeats<'a>(topics: &[&'a str]) -> Topics<'a> {
    let mut distinct = Vec::new();
    for topic in topics {
        if !distinct.contains(topic) {
            distinct.push(*topic);
        }
    }
    distinct
}

/// Returns "a", "a and b", "a, b and c", or "a, b and 2 more".
fn listed(topics: &[&str]) -> String {
    match without_repeats(topics).as_slice() {
        all @ [first, second, rest @ ..] if all.len() > MAX_TOPICS => {
            format!("{first}, {second} and {} more", rest.len())
        }
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        all => all.concat(),
    }
}

/// Returns the titles of the steps of a stored query, by their names.
pub fn titles_of_query(query: &Query) -> BTreeMap<&str, String> {
    let mut tasks = Vec::new();
    for task in &query.tasks {
        let steps = task.steps.iter().map(|step| StepOutline {
            name: step.name(),
            summary: &step.summary,
            table: step.attachment.lookup_table().map(|table| table.topic.as_str()),
        });
        let output = match &task.output {
            QueryOutput::Task(name) | QueryOutput::Table(name) => Some(name.as_str()),
            QueryOutput::Results => None,
        };
        tasks.push(TaskOutline { name: task.merged_name(), source: task.source(), output, steps: steps.collect() });
    }
    let names = tasks.iter().flat_map(|task| &task.steps).map(|step| step.name);
    names.zip(step_titles(&tasks)).into_map()
}

/// Returns the title of a step of the query that defines a topic, if there is such a step.
pub fn title_of_step(results: &Topic, step: &str) -> Option<String> {
    titles_of_query(results.query()?).remove(step)
}

/// Says what an internal topic of the query of `results` has, such as `the state of "group by city" for totals`.
pub fn title_of_internal(image: &Image, results: &Topic, name: &str) -> Option<String> {
    let steps = image.query_steps(results);
    // A merged topic is also the output of earlier steps, but its reader says more about it.
    let reader = steps.iter().find(|(input, ..)| input.name == name).map(|step| ("input", step));
    let (role, (input, _, follow)) = reader.or_else(|| {
        steps.iter().find_map(|step @ (input, attachment, follow)| {
            let role = if follow.changelog(&input.name) == name {
                "state"
            } else if inbox_name(&input.name, &follow.group(&input.name)) == name {
                "redriven records"
            } else {
                attachment.outputs.iter().any(|output| output == name).then_some("table")?
            };
            Some((role, step))
        })
    })?;
    let title = title_of_step(results, follow.known_as(&input.name).1)?;
    Some(format!("the {role} of \"{title}\" for {}", results.name))
}
