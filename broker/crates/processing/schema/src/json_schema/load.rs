//! Builds the graph of a schema, one subschema after the other, so a chain of references takes no stack.
//!
//! As in Confluent's registry, a keyword must have a value of the right type, and the rest of the metaschema is not enforced: `"required": []`
//! is valid in draft 4, and a definition that nothing refers to is not read.

use super::assertions::AssertionsBuilder;
use super::graph::{ArrayRules, Choices, Combinator, Draft, Graph, Kind, Node, NodeId};
use super::graph::{ObjectRules, StringRules};
use super::pattern::Patterns;
use super::site::{Site, TAGS};
use super::sources::{self, ResourceId, Sources};
use crate::SchemaError;
use crate::json_tree::Tree;
use millrace_model::IntoOrdered as _;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The subschemas of a schema, with those that it uses of its references.
const SUBSCHEMAS: usize = 50_000;
/// How often a `$ref` can lead directly to another one.
const CHAIN: usize = 100;

type Result<T> = std::result::Result<T, SchemaError>;

pub(super) fn graph(sources: &Sources<'_>) -> Result<Graph> {
    let mut loader = Loader {
        sources,
        ids: BTreeMap::new(),
        queue: VecDeque::new(),
        entered: BTreeSet::new(),
        dynamic_anchors: BTreeMap::new(),
        patterns: Patterns::default(),
    };
    let (mut nodes, mut places, mut assertions) = (Vec::new(), Vec::new(), AssertionsBuilder::new());
    loader.enqueue(sources[ResourceId::default()].root, ResourceId::default(), || "#".to_owned())?;
    while let Some(site) = loader.queue.pop_front() {
        let mut node = loader.node(&site)?;
        node.assertion = assertions.add(&node, site.tree, site.draft).map_err(|reason| site.error(&reason))?;
        nodes.push(node);
        places.push(site);
    }
    let graph = Graph {
        nodes,
        assertions: assertions.finish(),
        pattern_bytes: loader.patterns.memory,
        dynamic_anchors: loader.dynamic_anchors,
    };
    for (node, site) in graph.nodes.iter().zip(places) {
        if std::iter::successors(node.reference, |id| graph[*id].reference).nth(CHAIN).is_some() {
            return Err(
                site.error(&format!("$ref leads in a circle, or through more than the limit of {CHAIN} others"))
            );
        }
    }
    Ok(graph)
}

fn names(array: &Tree) -> Option<BTreeSet<String>> {
    array.as_array()?.iter().map(|name| name.as_str().map(str::to_owned)).collect()
}

fn choices(values: &[Tree]) -> Choices {
    let kind = |value: &Tree| match value {
        Tree::Null => Kind::Null,
        Tree::Bool(_) => Kind::Boolean,
        Tree::Number(text) if text.parse::<i64>().is_ok() => Kind::Integer,
        Tree::Number(_) | Tree::Double(_) => Kind::Number,
        Tree::String(_) => Kind::String,
        Tree::Array(_) => Kind::Array,
        Tree::Object(_) => Kind::Object,
    };
    Choices {
        first: values.iter().take(4).map(Tree::to_value).collect(),
        digests: values.iter().map(Tree::digest).into_set(),
        kinds: values.iter().map(kind).into_set(),
        strings: values.iter().filter_map(Tree::as_str).map(str::to_owned).collect(),
    }
}

struct Loader<'s, 'a> {
    sources: &'s Sources<'a>,
    /// The ids of subschemas by the addresses of their texts. The queue has those without a node, in the order of their ids.
    ids: BTreeMap<usize, NodeId>,
    queue: VecDeque<Site<'a>>,
    /// The resources whose dynamic anchors have ids.
    entered: BTreeSet<ResourceId>,
    dynamic_anchors: BTreeMap<String, BTreeMap<ResourceId, NodeId>>,
    patterns: Patterns,
}

impl<'a> Loader<'_, 'a> {
    fn enqueue(&mut self, tree: &'a Tree, resource: ResourceId, place: impl FnOnce() -> String) -> Result<NodeId> {
        if let Some(id) = self.ids.get(&tree.address()) {
            return Ok(*id);
        }
        let Some(id) = u32::try_from(self.ids.len()).ok().filter(|_| self.ids.len() < SUBSCHEMAS).map(NodeId) else {
            return Err(SchemaError::new(format!("the schema has more than the limit of {SUBSCHEMAS} subschemas")));
        };
        self.ids.insert(tree.address(), id);
        let place = format!("{:.300}", place());
        self.queue.push_back(Site { tree, resource, draft: self.sources[resource].draft, place });
        Ok(id)
    }

    fn child(&mut self, site: &Site<'a>, tree: &'a Tree, step: std::fmt::Arguments<'_>) -> Result<NodeId> {
        self.enqueue(tree, self.sources.resource_of(tree, site.resource), || format!("{}/{step}", site.place))
    }

    fn one(&mut self, site: &Site<'a>, keyword: &str) -> Result<Option<NodeId>> {
        site.get(keyword).map(|tree| self.child(site, tree, format_args!("{keyword}"))).transpose()
    }

    fn list(&mut self, site: &Site<'a>, keyword: &str) -> Result<Option<Vec<NodeId>>> {
        let Some(trees) = site.typed(keyword, "an array of schemas", Tree::as_array)? else { return Ok(None) };
        let child = |(index, tree)| self.child(site, tree, format_args!("{keyword}/{index}"));
        trees.iter().enumerate().map(child).collect::<Result<_>>().map(Some)
    }

    fn map(&mut self, site: &Site<'a>, keyword: &str) -> Result<Vec<(String, NodeId)>> {
        let mut map = Vec::new();
        for (name, tree) in site.typed(keyword, "an object", Tree::as_object)?.unwrap_or_default() {
            // Generators put an id among the properties.
            let is_id = name == site.draft.id_keyword() && tree.as_str().is_some();
            let is_list = keyword == "dependencies" && tree.as_array().is_some();
            if !is_id && !is_list {
                map.push((name.clone(), self.child(site, tree, format_args!("{keyword}/{name}"))?));
            }
        }
        Ok(map)
    }

    fn node(&mut self, site: &Site<'a>) -> Result<Node> {
        let mut node = Node { resource: site.resource, boolean: site.tree.as_bool(), ..Node::default() };
        if !matches!(site.tree, Tree::Object(_) | Tree::Bool(_)) {
            return Err(site.error("a schema must be an object, true or false"));
        }
        node.notes = site.notes()?;
        self.references(site, &mut node)?;
        if site.has_any("$ref") && !site.draft.is_modern() {
            if site.get("properties").is_some_and(|properties| properties.mentions(TAGS) || properties.mentions("$ref"))
            {
                node.ignored = self.map(site, "properties")?;
            }
            return Ok(node);
        }
        (node.kinds, node.lists_kinds) = (site.kinds()?, site.get("type").and_then(Tree::as_array).is_some());
        node.choices = site.typed("enum", "an array", Tree::as_array)?.map(choices);
        node.constant = site.get("const").map(std::slice::from_ref).map(choices);
        for combinator in [Combinator::All, Combinator::Any, Combinator::One] {
            if let Some(ids) = self.list(site, combinator.keyword())? {
                let trees = site.get(combinator.keyword()).and_then(Tree::as_array).unwrap_or_default();
                node.combined.push((combinator, ids.into_iter().zip(trees.iter().map(Tree::digest)).collect()));
            }
        }
        node.not = self.one(site, "not")?;
        node.conditional = [self.one(site, "if")?, self.one(site, "then")?, self.one(site, "else")?];
        (node.number, node.string) = (site.number()?, self.string(site)?);
        (node.array, node.object) = (self.array(site)?, self.object(site)?);
        Ok(node)
    }

    fn references(&mut self, site: &Site<'a>, node: &mut Node) -> Result<()> {
        let sources = self.sources;
        if self.entered.insert(site.resource) {
            for (name, tree) in &sources[site.resource].dynamic_anchors {
                let id = self.enqueue(tree, site.resource, || format!("#{name}"))?;
                self.dynamic_anchors.entry((*name).to_owned()).or_default().insert(site.resource, id);
            }
        }
        for keyword in ["$ref", "$dynamicRef", "$recursiveRef"] {
            let Some(target) = site.text(keyword)? else { continue };
            let (url, fragment) = sources::split(target);
            let (tree, resource) = match sources.resolve(site.resource, target) {
                Ok(found) => found,
                Err(_) if Draft::named(url).is_some() => {
                    node.is_metaschema = true;
                    continue;
                }
                Err(reason) => return Err(site.error(&format!("the {keyword} {target:.300} {reason}"))),
            };
            let id = self.enqueue(tree, resource, || target.to_owned())?;
            if keyword == "$ref" {
                node.reference = Some(id);
            } else {
                let is_dynamic = sources[resource].dynamic_anchors.contains_key(fragment);
                node.dynamic = Some((id, is_dynamic.then(|| fragment.to_owned())));
            }
        }
        Ok(())
    }

    fn string(&mut self, site: &Site<'a>) -> Result<Option<Box<StringRules>>> {
        let format = site.text("format")?.filter(|_| !site.draft.is_modern());
        if !site.has_any("minLength maxLength pattern") && format.is_none() {
            return Ok(None);
        }
        let pattern = site.text("pattern")?.map(|text| self.patterns.compile(text)).transpose();
        Ok(Some(Box::new(StringRules {
            length: site.counts("minLength", "maxLength")?,
            pattern: pattern.map_err(|reason| site.error(&reason))?,
            is_pattern: format == Some("regex") && site.draft == Draft::V7,
        })))
    }

    fn array(&mut self, site: &Site<'a>) -> Result<Option<Box<ArrayRules>>> {
        if !site.has_any("items prefixItems additionalItems unevaluatedItems contains minItems maxItems uniqueItems") {
            return Ok(None);
        }
        let mut rules = ArrayRules {
            prefix: self.list(site, "prefixItems")?,
            additional: self.one(site, "additionalItems")?,
            unevaluated: self.one(site, "unevaluatedItems")?,
            contains: self.one(site, "contains")?,
            evaluates_contained: site.draft == Draft::V2020,
            length: site.counts("minItems", "maxItems")?,
            is_unique: site.typed("uniqueItems", "true or false", Tree::as_bool)? == Some(true),
            ..ArrayRules::default()
        };
        if rules.contains.is_some() && site.draft.is_modern() {
            rules.contained = site.counts("minContains", "maxContains")?;
            rules.contained.min.get_or_insert(1);
        }
        match site.get("items") {
            None => {}
            Some(Tree::Array(_)) if site.draft == Draft::V2020 => {
                return Err(site.error("items must be one schema in draft 2020-12; write prefixItems for an array"));
            }
            Some(Tree::Array(_)) => rules.prefix = self.list(site, "items")?,
            Some(items) if rules.prefix.is_some() || (site.draft.is_modern() && items.as_bool().is_some()) => {
                rules.prefix.get_or_insert_default();
                rules.additional = self.one(site, "items")?;
            }
            Some(_) => rules.items = self.one(site, "items")?,
        }
        Ok(Some(rules.into()))
    }

    fn object(&mut self, site: &Site<'a>) -> Result<Option<Box<ObjectRules>>> {
        // In the modern drafts, Confluent's registry takes an empty `properties` for none.
        let is_empty = |tree: &Tree| site.draft.is_modern() && tree.as_object().is_some_and(<[_]>::is_empty);
        if site.get("properties").is_none_or(is_empty)
            && !site.has_any("patternProperties additionalProperties unevaluatedProperties propertyNames")
            && !site.has_any("required minProperties maxProperties dependencies dependentRequired dependentSchemas")
        {
            return Ok(None);
        }
        let [lists, schemas] =
            if site.draft.is_modern() { ["dependentRequired", "dependentSchemas"] } else { ["dependencies"; 2] };
        let properties = self.map(site, "properties")?.into_iter().enumerate();
        let mut rules = ObjectRules {
            properties: properties.map(|(position, (name, id))| (name, (position, id))).into_map(),
            additional: self.one(site, "additionalProperties")?,
            unevaluated: self.one(site, "unevaluatedProperties")?,
            names: self.one(site, "propertyNames")?,
            required: site.typed("required", "an array of names", names)?.unwrap_or_default(),
            dependent_schemas: self.map(site, schemas)?.into_map(),
            size: site.counts("minProperties", "maxProperties")?,
            ..ObjectRules::default()
        };
        for (text, id) in self.map(site, "patternProperties")? {
            rules.patterns.push((self.patterns.compile(&text).map_err(|reason| site.error(&reason))?, id));
        }
        for (name, value) in site.typed(lists, "an object", Tree::as_object)?.unwrap_or_default() {
            match names(value) {
                Some(names) if names.is_empty() => {}
                Some(names) => drop(rules.dependent_names.insert(name.clone(), names)),
                None if lists == schemas && value.as_array().is_none() => {}
                None => return Err(site.error(&format!("{lists} must have arrays of names"))),
            }
        }
        Ok(Some(rules.into()))
    }
}
