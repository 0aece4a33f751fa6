//! Plans the query that defines a topic, and gives that topic the configs that its results need.

use super::columns::has_policy;
use super::planner::Planner;
use super::reads::SourceReads;
use super::results::{has_columns, results_mut, set_shapes};
use super::steps::config_with;
use super::{Planned, StoredTypes, Target, TopicColumns, avro, located, step_plugin};
use millrace_config::Problem;
use millrace_config::kafka_keys::{RecordFormat, SubjectName, TopicSchemas};
use millrace_files::query::TopicQuery;
use millrace_files::topic::PluginUse;
use millrace_files::{Located, TopicFile};
use millrace_metadata::{Query, QueryTask, VIEW_KEYS};
use millrace_sql::{Place, Plan, ResultKey, TaskInput};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const POLICY: &str = "cleanup.policy";
const RETENTION: &str = "retention.ms";

/// What the cluster and the other files say about the query of a topic.
#[derive(Debug)]
pub struct Surroundings {
    /// The topics that it names, if they exist.
    pub sources: BTreeMap<String, TopicColumns>,
    /// The other topics that the caller may know.
    pub other_topics: Vec<String>,
    /// What the topic stores if it is typed.
    pub typed: Target,
    /// The query that the topic has now.
    pub present: Option<Arc<Query>>,
}

/// Plans the query of a topic file without a broker. A topic that is not among `sources` has plain JSON, and so do the results.
///
/// # Errors
/// Fails if the file has no such query, or a wrong one.
pub fn plan_topic(file: &TopicFile, sources: &BTreeMap<String, TopicColumns>) -> Result<Planned, Problem> {
    let query = query_of(file)?;
    let named = millrace_sql::topics(&query.query.text.value).map_err(|error| located(&query.query.text, error))?;
    let sources = named.iter().map(|it| (it.name.clone(), sources.get(&it.name).cloned().unwrap_or_default()));
    planner(file, query, sources.collect())?.plan(&Place::Topic)
}

/// Plans the query of a topic file, and adds the configs that its results need to the file.
pub fn plan_for_broker(file: &mut TopicFile, around: Surroundings) -> Result<Planned, Problem> {
    let query = query_of(file)?;
    let name = &file.name.value;
    let formats = TopicSchemas::of(name, &file.configs());
    let mut planner = planner(file, query, around.sources)?;
    planner.other_topics = around.other_topics;
    let trusted = around.present.map(|present| keep_earlier_plan(&mut planner, &present)).unwrap_or_default();
    let mut planned = planner.plan(&Place::Topic)?;
    let has_typed_source = planner.sources.values().any(|source| source.is_typed);
    let is_typed = match formats.value.is_declared {
        true => formats.value.format == RecordFormat::Registry,
        false => has_typed_source && has_columns(&planned.plan),
    };
    if is_typed {
        planner.settings.has_typed_results = true;
        planned = planner.plan(&Place::Topic)?;
    }
    planned.warnings.extend(trusted.iter().map(|source| {
        format!(
            "the query keeps its state, which is right only while each key of {source} is in one partition; to have \
             that checked, set repartition = true in [query], which rebuilds it"
        )
    }));
    let target = if is_typed { around.typed } else { Target::Json };
    let place = planned.place.clone();
    planned.write_to(&target, (name, name)).map_err(|reason| place.problem(reason))?;
    derive_key(&mut planned, name, &formats).map_err(|reason| place.problem(reason))?;
    let mut types = StoredTypes::new(&planned.plan, &planner.sources);
    types.is_derived = matches!(target, Target::Derived(_));
    types.tables = planner.sources.iter().map(|(name, it)| (name.clone(), it.source.is_table)).collect();
    planned.set_types(types);
    planned.plugins = plugins(file, &query.plugin, &planned.plan, &planner.sources);
    let [of_keys, of_values] = VIEW_KEYS;
    let has_typed_keys = planner.sources.values().any(|source| source.has_typed_keys);
    let configs = [
        (has_typed_keys && !formats.key.is_declared).then_some((of_keys, "json")),
        (has_typed_source && !formats.value.is_declared)
            .then_some((of_values, if is_typed { "registry" } else { "json" })),
        storage(file, &mut planned)?,
    ];
    for (key, value) in configs.into_iter().flatten() {
        planned.definition.configs.insert(key.to_owned(), value.to_owned());
        file.config.insert(key.to_owned(), Located { value: value.to_owned(), place: place.clone() });
    }
    Ok(planned)
}

/// Plans in the simpler form that a stored query can have, if that keeps the state of the present query. Returns the
/// same as [`keep_trusting`].
fn keep_earlier_plan(planner: &mut Planner<'_>, present: &Query) -> Vec<String> {
    let steps = Vec::from_iter(present.tasks.iter().flat_map(|task| task.steps.iter().cloned()));
    let partitioned = Vec::from_iter(planner.sources.values().map(|it| it.source.has_partitions));
    // The last attempt is the first again, for a query that is rebuilt either way.
    let mut trusted = Vec::new();
    for plans_as_before in [false, true, false] {
        planner.settings.plans_as_before = plans_as_before;
        planner.sources.values_mut().zip(&partitioned).for_each(|(it, before)| it.source.has_partitions = *before);
        trusted = keep_trusting(planner, present);
        if planner.plan(&Place::Topic).is_ok_and(|it| super::desired::state_id(&it.plan, &steps) == present.state_id) {
            break;
        }
    }
    trusted
}

/// Lets a stored query go on with its state in the partitions of its sources, because a rebuild can repeat results or
/// lack old records. Returns these sources. A query that is rebuilt anyway has none.
fn keep_trusting(planner: &mut Planner<'_>, present: &Query) -> Vec<String> {
    let in_place = present.tasks.iter().filter(|task| task.steps.iter().any(|step| step.state.is_some()));
    let has_partitions = |name: &&str| planner.sources.get(*name).is_some_and(|it| it.source.has_partitions);
    let trusted = BTreeSet::from_iter(in_place.filter_map(QueryTask::source).filter(has_partitions).map(str::to_owned));
    if trusted.is_empty() || planner.settings.repartitions {
        return Vec::new();
    }
    let set = |planner: &mut Planner<'_>, has_partitions| {
        let sources = planner.sources.iter_mut().filter(|(name, _)| trusted.contains(*name));
        sources.for_each(|(_, it)| it.source.has_partitions = has_partitions);
    };
    set(planner, false);
    // The id of a state with the results of functions has these, too.
    let is_kept = planner.text() == present.text
        || planner.plan(&Place::Topic).is_ok_and(|it| it.plan.state_id == present.state_id);
    set(planner, !is_kept);
    if is_kept { Vec::from_iter(trusted) } else { Vec::new() }
}

fn query_of(file: &TopicFile) -> Result<&TopicQuery, Problem> {
    file.query.as_ref().ok_or_else(|| file.name.place.problem("no query defines this topic"))
}

fn planner<'a>(
    file: &'a TopicFile,
    query: &'a TopicQuery,
    sources: BTreeMap<String, TopicColumns>,
) -> Result<Planner<'a>, Problem> {
    let mut planner = Planner::new(file, &query.query, query.plugin.on_fault);
    let settings = &mut planner.settings;
    settings.grace = query.grace;
    settings.expiry = query.expiry;
    settings.repartitions = query.repartitions;
    settings.has_mini_batches = query.has_mini_batches;
    for (topic, mut columns) in sources {
        planner.declare(&topic, &mut columns)?;
        planner.sources.insert(topic, columns);
    }
    Ok(planner)
}

fn plugins(
    file: &TopicFile,
    query: &PluginUse,
    plan: &Plan,
    sources: &BTreeMap<String, TopicColumns>,
) -> Vec<PluginUse> {
    let mut all = Vec::new();
    for task in &plan.tasks {
        let mut rate =
            query.follow.as_ref().and_then(|it| it.rate).filter(|_| matches!(task.input, TaskInput::Topic(_)));
        let source = if let TaskInput::Topic(name) = &task.input { sources.get_key_value(name) } else { None };
        let mut reads = source.and_then(|(name, columns)| SourceReads::new(plan, name, columns));
        for step in &task.steps {
            let mut plugin = step_plugin(file, query, step);
            if let Some((_, config)) = reads.take().and_then(|reads| config_with(step, None, Some(&reads))) {
                plugin.config.value = config;
            }
            plugin.follow.iter_mut().for_each(|follow| follow.rate = rate.take());
            all.push(plugin);
        }
    }
    all
}

/// Derives the schema of the keys, if the topic asks for typed ones and they consist of columns.
fn derive_key(planned: &mut Planned, topic: &str, TopicSchemas { key, .. }: &TopicSchemas) -> Result<(), String> {
    let (RecordFormat::Registry, SubjectName::Fixed(subject), ResultKey::Object(columns)) =
        (key.format, &key.subject, &mut planned.plan.key)
    else {
        return Ok(());
    };
    let fields = avro::set_forms(columns);
    planned.schemas.push((subject.to_string(), avro::derive(&avro::record_name(&format!("{topic}_key")), columns)?));
    results_mut(&mut planned.plan).for_each(|results| set_shapes(&mut results.key, &fields));
    Ok(())
}

/// Returns the config with which the topic keeps the results, unless its file decides that. Refuses a policy that cannot work.
fn storage(file: &TopicFile, planned: &mut Planned) -> Result<Option<(&'static str, &'static str)>, Problem> {
    let configs = file.configs();
    let plan = &planned.plan;
    let is_compacted = has_policy(&configs, "compact");
    match file.config.get(POLICY).map(|policy| &policy.place) {
        None if plan.is_updating => return Ok(Some((POLICY, "compact"))),
        Some(place) if plan.is_updating && !is_compacted => {
            return Err(
                place.problem("the query updates its results, so its topic must be compacted; remove this config")
            );
        }
        Some(place) if is_compacted && plan.key == ResultKey::None => {
            return Err(place.problem("a compacted topic needs keys; select one with AS _key, or remove this config"));
        }
        Some(_) if !has_policy(&configs, "delete") => return Ok(None),
        _ => {}
    }
    let Some(retention) = configs.get(RETENTION) else { return Ok(Some((RETENTION, "-1"))) };
    if retention.trim() != "-1" {
        planned.warnings.push(format!(
            "a result has the timestamp of its record or its window, so {RETENTION} can delete results for old data as \
             soon as they are written; without that config, the topic keeps all results"
        ));
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_metadata::StartAt;

    #[test]
    fn a_running_join_gains_no_key_that_would_cost_its_state() {
        let text = "SELECT a.x FROM a, b WHERE a.k = b.k AND a.x > 1 OR a.k = b.k AND b.x > 1";
        let file = TopicFile::parse("out.toml", &format!("[topic]\nname = 'out'\nquery = '{text}'")).unwrap();
        let sources = || ["a", "b"].map(|name| (name.to_owned(), TopicColumns::default())).into();
        let new_planner = || planner(&file, query_of(&file).unwrap(), sources()).unwrap();
        let state_id = |planner: &Planner<'_>| planner.plan(&Place::Topic).unwrap().plan.state_id;
        let after = |present: &str| {
            let present = Query {
                text: text.to_owned(),
                definition: String::new(),
                state_id: present.to_owned(),
                is_updating: false,
                from: StartAt::Beginning,
                partitions: None,
                owner: None,
                tasks: Vec::new(),
                time: None,
            };
            let mut planner = new_planner();
            keep_earlier_plan(&mut planner, &present);
            state_id(&planner)
        };
        let mut earlier = new_planner();
        earlier.settings.plans_as_before = true;
        let (earlier, new) = (state_id(&earlier), state_id(&new_planner()));
        assert_ne!(earlier, new);
        assert_eq!([after(&earlier), after(&new), after("another")], [earlier, new.clone(), new]);
    }
}
