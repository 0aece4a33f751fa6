//! Describes the values of a schema as [`Types`].
//!
//! A subschema that only chooses between others is a union. Any other one gets the fields and elements of all subschemas that can apply to the
//! same value, whatever their conditions. A tag of an element or of a map's value goes to the field around it. So no tag below a field is lost.

use super::graph::{Combinator, Graph, Kind, Node, NodeId};
use crate::{Field, SchemaError, TimeUnit, Type, TypeId, Types};
use millrace_model::IntoOrdered as _;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const ROOT: TypeId = TypeId(0);
/// The steps for all types of a schema. A step is an edge of the graph, or a few bytes that are copied.
const STEPS: usize = 2_000_000;

type Result<T> = std::result::Result<T, SchemaError>;

/// Returns the types, and the `format` of those that have one.
pub(super) fn of(graph: &Graph) -> Result<(Types, BTreeMap<TypeId, String>)> {
    let has_tags = graph.nodes.iter().any(|node| !node.notes.tags.is_empty());
    let (ids, queue) = ([(Graph::ROOT, ROOT)].into_map(), vec![(Graph::ROOT, ROOT)]);
    let mut builder = Builder { graph, has_tags, types: vec![Type::Any], null: None, ids, queue, steps: 0 };
    builder.refuse_tags_without_field()?;
    while let Some((node, id)) = builder.queue.pop() {
        let built = builder.build(node)?;
        if let Some(slot) = builder.types.get_mut(id.0) {
            *slot = built;
        }
    }
    let formats = builder.ids.iter().filter_map(|(node, id)| Some((*id, graph[*node].notes.format.clone()?)));
    Ok((Types(builder.types), formats.into_map()))
}

/// How far a search follows the edges of the graph. Each includes those before it.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum Reach {
    /// To the subschemas that always apply to the same value.
    Certain,
    /// To those that can apply to it.
    Possible,
    /// To those of its elements, and of its fields without a fixed name.
    Unnamed,
    Everything,
}

pub(super) fn edges(graph: &Graph, node: &Node, reach: Reach) -> Vec<NodeId> {
    let mut edges = Vec::from_iter(node.reference);
    edges.extend(node.branches(Combinator::All).iter().map(|(id, _)| id));
    if reach >= Reach::Possible {
        edges.extend(alternatives(graph, node).into_iter().chain(conditions(node)));
    }
    if reach >= Reach::Unnamed {
        edges.extend(elements(node).chain(unnamed_fields(node)));
    }
    if reach >= Reach::Everything {
        edges.extend(properties(node).into_iter().map(|(_, id)| id));
    }
    edges
}

pub(super) fn alternatives(graph: &Graph, node: &Node) -> Vec<NodeId> {
    let branches = node.branches(Combinator::Any).iter().chain(node.branches(Combinator::One));
    branches.map(|(id, _)| *id).chain(dynamic_targets(graph, node)).collect()
}

/// Returns the target of a dynamic reference, and all subschemas that can replace it.
pub(super) fn dynamic_targets<'a>(graph: &'a Graph, node: &'a Node) -> impl Iterator<Item = NodeId> {
    node.dynamic.iter().flat_map(move |(target, anchor)| {
        let anchored = anchor.as_ref().and_then(|name| graph.dynamic_anchors.get(name));
        [target].into_iter().chain(anchored.into_iter().flat_map(BTreeMap::values)).copied()
    })
}

fn conditions(node: &Node) -> impl Iterator<Item = NodeId> {
    let dependent = node.object.iter().flat_map(|rules| rules.dependent_schemas.values().copied());
    node.conditional.into_iter().flatten().chain(dependent)
}

pub(super) fn elements(node: &Node) -> impl Iterator<Item = NodeId> {
    node.array.iter().flat_map(|rules| {
        let others = [rules.items, rules.additional, rules.unevaluated, rules.contains];
        rules.prefix.iter().flatten().copied().chain(others.into_iter().flatten())
    })
}

pub(super) fn unnamed_fields(node: &Node) -> impl Iterator<Item = NodeId> {
    node.object.iter().flat_map(|it| it.patterns.iter().map(|(_, id)| *id).chain(it.additional).chain(it.unevaluated))
}

/// Returns the properties as they were written.
pub(super) fn properties(node: &Node) -> Vec<(&str, NodeId)> {
    let mut own = Vec::from_iter(node.object.iter().flat_map(|rules| &rules.properties));
    own.sort_by_key(|(_, (position, _))| position);
    let ignored = node.ignored.iter().map(|(name, id)| (&**name, *id));
    own.into_iter().map(|(name, (_, id))| (&**name, *id)).chain(ignored).collect()
}

/// Returns the kinds that `type`, `enum` and `const` allow, for each of them that the node has.
pub(super) fn declared(node: &Node) -> impl Iterator<Item = &BTreeSet<Kind>> {
    node.kinds.iter().chain(node.choices.iter().chain(&node.constant).map(|choices| &choices.kinds))
}

/// Returns the kinds of containers whose parts the node describes.
fn described(node: &Node) -> impl Iterator<Item = Kind> {
    let has_fields = node.object.is_some() || !node.ignored.is_empty();
    has_fields.then_some(Kind::Object).into_iter().chain(node.array.as_ref().map(|_| Kind::Array))
}

/// Returns true if the node says something about the type of a value by itself.
fn is_telling(node: &Node) -> bool {
    declared(node).next().is_some() || described(node).next().is_some()
}

struct Builder<'g> {
    graph: &'g Graph,
    has_tags: bool,
    types: Vec<Type>,
    null: Option<TypeId>,
    ids: BTreeMap<NodeId, TypeId>,
    /// The subschemas whose types have an id and are not built yet.
    queue: Vec<(NodeId, TypeId)>,
    steps: usize,
}

impl<'g> Builder<'g> {
    fn spend(&mut self, steps: usize) -> Result<()> {
        self.steps += steps;
        if self.steps > STEPS {
            return Err(SchemaError::new(format!(
                "finding the fields of the schema takes more than the limit of {STEPS} steps; nest allOf, anyOf and oneOf less"
            )));
        }
        Ok(())
    }

    /// Returns these subschemas and all that they reach, each before those in it.
    fn search(&mut self, starts: &[NodeId], reach: Reach) -> Result<Vec<&'g Node>> {
        let (mut open, mut seen, mut found) =
            (Vec::from_iter(starts.iter().rev().copied()), BTreeSet::new(), Vec::new());
        while let Some(id) = open.pop() {
            self.spend(1)?;
            if seen.insert(id) {
                found.push(&self.graph[id]);
                open.extend(edges(self.graph, &self.graph[id], reach).into_iter().rev());
            }
        }
        Ok(found)
    }

    /// Fails if an element or an unnamed field of the whole value has a tag. No field could take it, so the value would never be masked.
    /// A tag of a whole record is allowed, and selects nothing, as in Confluent's serializers.
    fn refuse_tags_without_field(&mut self) -> Result<()> {
        let whole = self.search(&[Graph::ROOT], Reach::Possible)?;
        let parts = Vec::from_iter(whole.iter().flat_map(|node| elements(node).chain(unnamed_fields(node))));
        let is_record = |node: &Node| node.object.as_ref().is_some_and(|rules| !rules.properties.is_empty());
        let found = self.search(&parts, Reach::Unnamed)?;
        match found.into_iter().filter(|node| !is_record(node)).find_map(|node| node.notes.tags.first()) {
            Some(tag) => Err(SchemaError::new(format!(
                "the tag {tag:.100} is in no property, so it would select no field; put it on or below an entry of properties"
            ))),
            None => Ok(()),
        }
    }

    fn add(&mut self, new: Type) -> TypeId {
        self.types.push(new);
        TypeId(self.types.len() - 1)
    }

    /// Returns the id of the type of a subschema. A mere `$ref` shares that of its target.
    fn id(&mut self, mut node: NodeId) -> TypeId {
        while let Node { reference: Some(target), dynamic: None, combined, notes, .. } = &self.graph[node]
            && combined.is_empty()
            && notes.format.is_none()
            && !(is_telling(&self.graph[node]) || self.graph[node].is_conditional())
        {
            node = *target;
        }
        if let Some(id) = self.ids.get(&node) {
            return *id;
        }
        let id = self.add(Type::Any);
        self.ids.insert(node, id);
        self.queue.push((node, id));
        id
    }

    /// Returns the type of a value that some of these subschemas describe.
    fn merged(&mut self, nodes: &[NodeId]) -> Result<TypeId> {
        let mut ids = Vec::new();
        for node in nodes {
            if nodes.len() == 1 || self.search(&[*node], Reach::Possible)?.into_iter().any(is_telling) {
                ids.push(self.id(*node));
            }
        }
        ids.dedup();
        Ok(match ids[..] {
            [] => self.add(Type::Any),
            [id] => id,
            _ => self.add(Type::Union(ids)),
        })
    }

    fn build(&mut self, id: NodeId) -> Result<Type> {
        let certain = self.search(&[id], Reach::Certain)?;
        let branches = Vec::from_iter(certain.iter().flat_map(|node| alternatives(self.graph, node)));
        self.spend(branches.len())?;
        if !branches.is_empty() && !certain.iter().any(|node| is_telling(node) || node.is_conditional()) {
            return Ok(Type::Union(branches.into_iter().map(|branch| self.id(branch)).collect()));
        }
        let possible = self.search(&[id], Reach::Possible)?;
        let mut types = Vec::new();
        for kind in kinds(&certain, &possible) {
            match kind {
                Kind::Object => types.extend(self.object(&certain, &possible)?),
                Kind::Array => types.push(self.array(&certain, &possible)?),
                _ => types.push(self.scalar(kind, &certain)?),
            }
        }
        Ok(match types.len() {
            0 | 1 => types.pop().unwrap_or(Type::Any),
            _ => Type::Union(types.into_iter().map(|branch| self.add(branch)).collect()),
        })
    }

    fn scalar(&mut self, kind: Kind, certain: &[&Node]) -> Result<Type> {
        let note = |pick: fn(&Node) -> &Option<String>| certain.iter().find_map(|node| pick(node).as_deref());
        let logical = note(|node| &node.notes.title).and_then(|it| it.strip_prefix("org.apache.kafka.connect.data."));
        let choices = certain.iter().find_map(|node| node.constant.as_ref().or(node.choices.as_ref()));
        Ok(match (kind, note(|node| &node.notes.connect_type), logical, note(|node| &node.notes.format), choices) {
            (Kind::Boolean, ..) => Type::Boolean,
            (Kind::Integer, _, Some("Date"), ..) => Type::Date,
            (Kind::Integer, _, Some("Time"), ..) => Type::Time(TimeUnit::Millis),
            (Kind::Integer, _, Some("Timestamp"), ..) => Type::Timestamp { unit: TimeUnit::Millis, is_local: false },
            (Kind::Integer, Some("int8" | "int16" | "int32"), ..) => Type::Integer { bits: 32, is_signed: true },
            (Kind::Integer, ..) => Type::Integer { bits: 64, is_signed: true },
            (Kind::Number, Some("float32"), ..) => Type::Float { bits: 32 },
            // Connect writes a decimal as a number or in Base64, and neither is the form of `Type::Decimal`.
            (Kind::Number, ..) => Type::Float { bits: 64 },
            (Kind::String, .., Some(choices)) => {
                self.spend(choices.strings.iter().map(|symbol| 1 + symbol.len() / 16).sum())?;
                Type::Enum(choices.strings.clone())
            }
            (Kind::String, Some("bytes"), ..) => Type::Bytes,
            (Kind::String, _, _, Some("date-time"), _) => Type::TimestampText,
            (Kind::String, _, _, Some("uuid"), _) => Type::Uuid,
            (Kind::String, ..) => Type::Text,
            _ => Type::Null,
        })
    }

    fn array(&mut self, certain: &[&Node], possible: &[&Node]) -> Result<Type> {
        let nodes = Vec::from_iter(possible.iter().flat_map(|node| elements(node)));
        let element = self.merged(&nodes)?;
        let mut rules = certain.iter().filter_map(|node| node.array.as_ref());
        let is_covered = rules.any(|it| it.items.or(it.additional).or(it.unevaluated).is_some());
        if is_covered || nodes.is_empty() {
            return Ok(Type::Array(element));
        }
        let any = self.add(Type::Any);
        Ok(Type::Array(self.add(Type::Union(vec![element, any]))))
    }

    /// Returns a record or a map, or both if the fields that the record does not name have tags.
    fn object(&mut self, certain: &[&Node], possible: &[&'g Node]) -> Result<Vec<Type>> {
        let is_false = |id: &NodeId| self.graph[*id].boolean == Some(false);
        let mut rules = certain.iter().filter_map(|node| node.object.as_ref());
        let is_open = !rules.any(|it| it.patterns.is_empty() && it.additional.or(it.unevaluated).iter().any(is_false));
        let unnamed = possible.iter().flat_map(|node| unnamed_fields(node));
        let unnamed = Vec::from_iter(unnamed.filter(|id| self.graph[*id].boolean.is_none()));
        let name = certain.iter().find_map(|node| node.notes.title.clone()).unwrap_or_default();
        self.spend(unnamed.len() + name.len() / 16)?;
        let fields = self.fields(certain, possible)?;
        if fields.is_empty() && is_open && (name.is_empty() || !unnamed.is_empty()) {
            return Ok(vec![Type::Map(self.merged(&unnamed)?)]);
        }
        let mut types = vec![Type::Record { name, fields, is_open }];
        if !self.tags(&unnamed, Reach::Everything)?.is_empty() {
            types.push(Type::Map(self.merged(&unnamed)?));
        }
        Ok(types)
    }

    fn fields(&mut self, certain: &[&Node], possible: &[&'g Node]) -> Result<Vec<Field>> {
        let (mut names, mut nodes) = (Vec::new(), BTreeMap::<&str, Vec<NodeId>>::new());
        for (name, id) in possible.iter().flat_map(|node| properties(node)) {
            self.spend(1 + name.len() / 16 + certain.len() / 8)?;
            if self.graph[id].boolean != Some(false) {
                names.extend((!nodes.contains_key(name)).then_some((self.graph[id].notes.connect_index, name)));
                nodes.entry(name).or_default().push(id);
            }
        }
        names.sort_by_key(|(index, _)| index.unwrap_or(u64::MAX));
        let mut fields = Vec::new();
        for (_, name) in names {
            let nodes = nodes.remove(name).unwrap_or_default();
            let is_required = certain.iter().flat_map(|node| &node.object).any(|rules| rules.required.contains(name));
            let mut of = self.merged(&nodes)?;
            if !is_required {
                let null = self.null.unwrap_or_else(|| self.add(Type::Null));
                (self.null, of) = (Some(null), self.add(Type::Union(vec![null, of])));
            }
            fields.push(Field { name: name.to_owned(), of, is_required, tags: self.tags(&nodes, Reach::Unnamed)? });
        }
        Ok(fields)
    }

    fn tags(&mut self, starts: &[NodeId], reach: Reach) -> Result<Vec<String>> {
        let nodes = if self.has_tags { self.search(starts, reach)? } else { Vec::new() };
        let tags = || nodes.iter().flat_map(|node| &node.notes.tags);
        self.spend(tags().map(|tag| 1 + tag.len() / 16).sum())?;
        Ok(tags().into_set().into_iter().cloned().collect())
    }
}

/// Returns the kinds that all certain subschemas allow. If they allow any, it returns those that a possible one speaks of.
fn kinds(certain: &[&Node], possible: &[&Node]) -> Vec<Kind> {
    let sets = Vec::from_iter(certain.iter().flat_map(|node| declared(node)));
    let allows =
        |set: &BTreeSet<Kind>, kind| set.contains(&kind) || (kind == Kind::Integer && set.contains(&Kind::Number));
    let has_parts = possible.iter().any(|node| described(node).next().is_some());
    let mentions =
        |node: &Node, kind| described(node).any(|it| it == kind) || declared(node).any(|it| allows(it, kind));
    let applies = |kind: &Kind| match sets[..] {
        [] => has_parts && possible.iter().any(|node| mentions(node, *kind)),
        _ => sets.iter().all(|set| allows(set, *kind)),
    };
    Kind::ALL.into_iter().filter(|kind| applies(kind) && !(*kind == Kind::Integer && applies(&Kind::Number))).collect()
}
