//! Finds the places of a value that one version of a JSON Schema tags. A field is the same in all versions if it is at the same place of the value.
//!
//! Invariant: a subschema counts unless the value is known not to take it.

use super::graph::{Combinator, Graph, Kind, Node, NodeId};
use super::payload;
use super::types::{Reach, alternatives, declared, dynamic_targets, edges, elements, properties, unnamed_fields};
use super::walk::Walk;
use crate::schema::Parsed;
use crate::tagged::cursor::{Paths, TagCursor, Walked};
use crate::tagged::marks::{MOST_NAMES, MOST_STEPS};
use crate::tagged::pattern::matches;
use crate::types::with_ancestors;
use crate::{Registered, ValueError};
use millrace_model::IntoOrdered as _;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most subschemas that are visited for one value and version.
const MOST_VISITS: usize = 20_000_000;

/// The selected tags of one version.
#[derive(Debug)]
pub(crate) struct Tagged {
    version: Arc<Registered>,
    /// The positions of the tags of subschemas.
    tags: BTreeMap<NodeId, Vec<usize>>,
    /// The subschemas that have a tag or lead to one.
    leading: BTreeSet<NodeId>,
    /// The patterns of its metadata, with the positions of their tags. They are about paths such as `$.items[0].sku`.
    patterns: Vec<(String, usize)>,
}

impl Tagged {
    /// Returns `None` if the version has none of these tags.
    pub fn new(version: &Arc<Registered>, wanted: &[String]) -> Option<Self> {
        let graph = graph_of(version)?;
        let positions =
            |has: &dyn Fn(&String) -> bool| Vec::from_iter((0..).zip(wanted).filter(|it| has(it.1)).map(|it| it.0));
        let nodes = || (0..).map(NodeId).zip(&graph.nodes);
        let mut tags = nodes().map(|(id, node)| (id, positions(&|tag| node.notes.tags.contains(tag)))).into_map();
        tags.retain(|_, tags| !tags.is_empty());
        let patterns = version
            .tags
            .iter()
            .flat_map(|(pattern, has)| positions(&|tag| has.contains(tag)).into_iter().map(|at| (pattern.clone(), at)));
        let (patterns, mut parents) = (Vec::from_iter(patterns), BTreeMap::<_, Vec<_>>::new());
        for (id, node) in nodes().filter(|_| !tags.is_empty()) {
            edges(graph, node, Reach::Everything)
                .into_iter()
                .for_each(|inner| parents.entry(inner).or_default().push(id));
        }
        let leading = with_ancestors(tags.keys().copied().collect(), parents);
        (leading.contains(&Graph::ROOT) || !patterns.is_empty()).then(|| Self {
            version: Arc::clone(version),
            tags,
            leading,
            patterns,
        })
    }

    pub fn id(&self) -> i32 {
        self.version.id
    }

    /// Returns the tags in the text of a version.
    pub fn declared(version: &Registered) -> impl Iterator<Item = &String> {
        graph_of(version).into_iter().flat_map(|graph| &graph.nodes).flat_map(|node| &node.notes.tags)
    }

    /// Returns true if some value can have a tag at a path, or with `or_below` within that field.
    pub fn may_tag(&self, path: &[String], or_below: bool) -> bool {
        let Some(graph) = graph_of(&self.version) else { return false };
        let possible = |mut open: Vec<NodeId>| {
            let mut seen = BTreeSet::new();
            while let Some(id) = open.pop() {
                if self.leading.contains(&id) && seen.insert(id) {
                    open.extend(edges(graph, &graph[id], Reach::Possible).into_iter().chain(elements(&graph[id])));
                }
            }
            seen
        };
        let reached = path.iter().fold(possible(vec![Graph::ROOT]), |outer, name| {
            possible(outer.into_iter().flat_map(|id| possible_for_field(&graph[id], name)).collect())
        });
        reached.iter().any(|id| or_below || self.tags.contains_key(id))
            || self.patterns.iter().any(|(pattern, _)| may_match(pattern, path, or_below))
    }

    /// Returns the paths of named properties that can have tags, and true if those are the tagged paths of every value.
    pub fn list(&self) -> (Paths, bool) {
        let (mut paths, mut steps) = (Paths::new(), MOST_STEPS);
        let listed = graph_of(&self.version)
            .map(|graph| self.list_below(graph, vec![Graph::ROOT], &mut Vec::new(), &mut paths, &mut steps));
        (paths, listed == Some(true) && self.patterns.is_empty())
    }

    fn list_below(
        &self,
        graph: &Graph,
        mut open: Vec<NodeId>,
        path: &mut Vec<String>,
        paths: &mut Paths,
        steps: &mut usize,
    ) -> bool {
        let (mut seen, mut fields, mut is_complete) = (BTreeSet::new(), BTreeMap::<_, Vec<_>>::new(), true);
        while let Some(id) = open.pop() {
            if !self.leading.contains(&id) || !seen.insert(id) {
                continue;
            }
            for tag in self.tags.get(&id).into_iter().flatten().filter(|_| !path.is_empty()) {
                paths.entry(*tag).or_default().insert(path.clone());
            }
            let node = &graph[id];
            is_complete &= !self.depends_on_value(graph, node);
            open.extend(edges(graph, node, Reach::Possible).into_iter().chain(elements(node)));
            let named = properties(node).into_iter().filter(|(_, id)| self.leading.contains(id));
            named.for_each(|(name, id)| fields.entry(name).or_default().push(id));
        }
        for (name, nodes) in fields {
            *steps = steps.saturating_sub(seen.len());
            if *steps == 0 || path.len() == MOST_NAMES {
                return false;
            }
            path.push(name.to_owned());
            is_complete &= self.list_below(graph, nodes, path, paths, steps);
            path.pop();
        }
        is_complete
    }

    /// Returns true if the value decides which of the subschemas with tags apply to it or to its parts. A choice between null and one other is none.
    fn depends_on_value(&self, graph: &Graph, node: &Node) -> bool {
        let is_null = |id: &NodeId| declared(&graph[*id]).any(|kinds| kinds.iter().all(|kind| *kind == Kind::Null));
        let mut open = alternatives(graph, node);
        open.retain(|id| !is_null(id));
        if open.len() == 1 {
            open.clear();
        }
        open.extend(node.conditional.into_iter().flatten().chain(unnamed_fields(node)));
        open.extend(node.object.iter().flat_map(|rules| rules.dependent_schemas.values()));
        let is_uniform = node.array.as_ref().is_none_or(|it| it.prefix.is_none() && it.contains.is_none());
        open.extend(elements(node).filter(|_| !is_uniform));
        open.iter().any(|id| self.leading.contains(id))
    }

    /// Finds the tagged places of a value that names the schema with the id `own`.
    pub fn find(versions: &[Self], own: i32, json: &[u8], cursor: &mut TagCursor) -> Walked {
        let value = payload::read(json)?;
        for tagged in versions {
            let Some(graph) = graph_of(&tagged.version) else { continue };
            let (checks, is_own) = (Walk::new(graph, json.len()), tagged.id() == own);
            Search { tagged, graph, checks, is_own, visits: 0 }.value(vec![Graph::ROOT], &value, cursor)?;
            if !tagged.patterns.is_empty() {
                tagged.match_patterns(&value, &mut "$".to_owned(), cursor)?;
            }
        }
        Ok(())
    }

    fn match_patterns(&self, value: &Value, place: &mut String, cursor: &mut TagCursor) -> Walked {
        let outer = place.len();
        for (index, element) in value.as_array().into_iter().flatten().enumerate() {
            place.push_str(&format!("[{index}]"));
            cursor.element(index, |cursor| self.match_patterns(element, place, cursor))?;
            place.truncate(outer);
        }
        for (name, field) in value.as_object().into_iter().flatten() {
            place.extend([".", name]);
            cursor.field(name, |cursor| {
                cursor.visit(place.len())?;
                cursor
                    .note(self.patterns.iter().filter(|(pattern, _)| matches(pattern, place)).map(|(_, tag)| *tag))?;
                self.match_patterns(field, place, cursor)
            })?;
            place.truncate(outer);
        }
        Ok(())
    }
}

/// Returns the subschemas that can apply to a field. The patterns for names are not tried, so they all count.
fn possible_for_field(node: &Node, name: &str) -> Vec<NodeId> {
    let mut own = Vec::from_iter(properties(node).into_iter().filter(|it| it.0 == name).map(|it| it.1));
    match own.is_empty() {
        true => own.extend(unnamed_fields(node)),
        false => own.extend(node.object.iter().flat_map(|rules| &rules.patterns).map(|(_, id)| *id)),
    }
    own
}

/// Returns true if a pattern of the metadata matches a path for some indexes, or with `or_below` a longer path.
fn may_match(pattern: &str, path: &[String], or_below: bool) -> bool {
    let pattern = String::from_iter(pattern.split('[').map(|part| part.split_once(']').map_or(part, |it| it.1)));
    let place = path.iter().fold("$".to_owned(), |place, name| format!("{place}.{name}"));
    let mut starts = pattern.match_indices(['.', '*']).filter_map(|(at, _)| pattern.get(..=at));
    matches(&pattern, &place) || or_below && starts.any(|start| matches(start, &format!("{place}.")))
}

fn graph_of(version: &Registered) -> Option<&Graph> {
    if let Parsed::Json(schema) = &version.schema.0 { Some(&schema.graph) } else { None }
}

/// The walk of one version through one value.
struct Search<'a> {
    tagged: &'a Tagged,
    graph: &'a Graph,
    checks: Walk<'a>,
    /// True if the value names this version.
    is_own: bool,
    visits: usize,
}

impl<'a> Search<'a> {
    fn value(&mut self, mut open: Vec<NodeId>, value: &Value, cursor: &mut TagCursor) -> Walked {
        let (mut seen, mut nodes, mut spare) = (BTreeSet::new(), Vec::new(), Vec::new());
        while let Some(id) = open.pop() {
            self.visits += 1;
            if self.visits > MOST_VISITS {
                return Err(ValueError::new("finding its tagged fields takes too many steps"));
            }
            if self.tagged.leading.contains(&id) && seen.insert(id) {
                cursor.note(self.tagged.tags.get(&id).into_iter().flatten().copied())?;
                nodes.push(&self.graph[id]);
                open.extend(self.taken(&self.graph[id], value, &mut spare));
            }
        }
        for (index, element) in value.as_array().into_iter().flatten().enumerate().take_while(|_| !nodes.is_empty()) {
            let inner = nodes.iter().flat_map(|node| self.of_element(node, index, element)).collect();
            cursor.element(index, |cursor| self.value(inner, element, cursor))?;
        }
        for (name, field) in value.as_object().into_iter().flatten().take_while(|_| !nodes.is_empty()) {
            let spare = spare.iter().filter(|(other, _)| other == name).map(|(_, id)| *id);
            let inner = nodes.iter().flat_map(|node| self.of_field(node, name)).chain(spare).collect();
            cursor.field(name, |cursor| self.value(inner, field, cursor))?;
        }
        Ok(())
    }

    /// Returns the subschemas that apply to the same value as this one. The properties that only other branches declare are added to `spare`, because
    /// an open branch takes any field.
    fn taken(&mut self, node: &Node, value: &Value, spare: &mut Vec<(&'a str, NodeId)>) -> Vec<NodeId> {
        let mut taken = edges(self.graph, node, Reach::Certain);
        taken.extend(dynamic_targets(self.graph, node));
        for combinator in [Combinator::Any, Combinator::One] {
            let branches = Vec::from_iter(node.branches(combinator).iter().map(|(id, _)| *id));
            if branches.iter().any(|id| self.tagged.leading.contains(id)) {
                let chosen = self.chosen(branches.clone(), value);
                let declared =
                    BTreeMap::from_iter(self.reached(&chosen, Reach::Possible).into_iter().flat_map(properties));
                let all = self.reached(&branches, Reach::Possible).into_iter().flat_map(properties);
                spare.extend(all.filter(|(name, _)| !declared.contains_key(name)));
                taken.extend(chosen);
            }
        }
        let [condition, then, otherwise] = node.conditional;
        let holds = condition.and_then(|id| self.checks.accepts(id, value));
        taken.extend([condition, then].into_iter().flatten().filter(|_| holds != Some(false)));
        taken.extend(otherwise.filter(|_| holds != Some(true)));
        let dependent = node.object.iter().flat_map(|rules| &rules.dependent_schemas);
        taken.extend(dependent.filter(|(name, _)| value.get(name).is_some()).map(|(_, id)| *id));
        taken
    }

    /// Returns the branches that a value takes. If it matches none, it is invalid and takes all, or it is of another version and takes the nearest.
    fn chosen(&mut self, branches: Vec<NodeId>, value: &Value) -> Vec<NodeId> {
        let verdicts = Vec::from_iter(branches.iter().map(|id| (*id, self.checks.accepts(*id, value))));
        if verdicts.iter().any(|(_, verdict)| *verdict == Some(true)) {
            return verdicts.into_iter().filter(|(_, verdict)| *verdict != Some(false)).map(|(id, _)| id).collect();
        }
        if self.is_own || verdicts.iter().any(|(_, verdict)| verdict.is_none()) {
            return branches;
        }
        let distances = Vec::from_iter(branches.iter().map(|id| self.distance(*id, value)));
        let least = distances.iter().min();
        branches.into_iter().zip(&distances).filter(|(_, it)| Some(*it) == least).map(|(id, _)| id).collect()
    }

    /// Returns how far an object is from a subschema: 1 if that allows no objects, the number of its constants that differ, and the number of fields
    /// that only one of them has.
    fn distance(&mut self, id: NodeId, value: &Value) -> [usize; 3] {
        let Some(object) = value.as_object() else { return [0; 3] };
        let certain = self.reached(&[id], Reach::Certain);
        let excludes = certain.iter().flat_map(|node| declared(node)).any(|kinds| !kinds.contains(&Kind::Object));
        let named = BTreeMap::from_iter(certain.iter().flat_map(|node| properties(node)));
        let mut constants = 0;
        for (id, field) in named.iter().filter_map(|(name, id)| Some((*id, object.get(*name)?))) {
            let is_constant =
                self.reached(&[id], Reach::Certain).iter().any(|it| it.constant.is_some() || it.choices.is_some());
            constants += usize::from(is_constant && self.checks.accepts(id, field) == Some(false));
        }
        let required = certain.iter().flat_map(|node| &node.object).flat_map(|rules| &rules.required);
        let missing = required.filter(|name| !object.contains_key(*name)).count();
        [excludes.into(), constants, missing + object.keys().filter(|name| !named.contains_key(name.as_str())).count()]
    }

    /// Returns these subschemas and those that apply, or can apply, to the same value.
    fn reached(&mut self, ids: &[NodeId], reach: Reach) -> Vec<&'a Node> {
        let (mut open, mut seen) = (ids.to_vec(), BTreeSet::new());
        while let Some(id) = open.pop() {
            self.visits += 1;
            if seen.insert(id) {
                open.extend(edges(self.graph, &self.graph[id], reach));
            }
        }
        seen.into_iter().map(|id| &self.graph[id]).collect()
    }

    fn of_element(&mut self, node: &Node, index: usize, element: &Value) -> Vec<NodeId> {
        let Some(rules) = &node.array else { return Vec::new() };
        let own = rules.prefix.as_ref().map_or(rules.items, |prefix| prefix.get(index).copied().or(rules.additional));
        let contained = rules.contains.filter(|id| self.checks.accepts(*id, element) != Some(false));
        own.or(rules.unevaluated).into_iter().chain(contained).collect()
    }

    fn of_field(&mut self, node: &Node, name: &str) -> Vec<NodeId> {
        let mut found = Vec::from_iter(node.ignored.iter().filter(|(other, _)| other == name).map(|(_, id)| *id));
        let Some(rules) = &node.object else { return found };
        found.extend(rules.properties.get(name).map(|(_, id)| *id));
        let mut is_known = rules.properties.contains_key(name);
        for (pattern, id) in &rules.patterns {
            let verdict = self.checks.has_pattern(pattern, name);
            found.extend((verdict != Some(false)).then_some(*id));
            is_known |= verdict == Some(true);
        }
        found.extend(rules.additional.or(rules.unevaluated).filter(|_| !is_known));
        found
    }
}
