//! Finds the target of a `$ref` in a schema and its references. A URL is only a name here.

use super::graph::Draft;
use crate::SchemaError;
use crate::json_tree::Tree;
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;

/// The URL of a schema that has no `$id`.
const BASE: &str = "mem://input/";
/// The bytes of the URL of a schema.
const URL_BYTES: usize = 2048;
/// The keywords whose value is a subschema or an array of them.
const HOLDERS: [&str; 15] = [
    "additionalItems",
    "additionalProperties",
    "allOf",
    "anyOf",
    "contains",
    "else",
    "if",
    "items",
    "not",
    "oneOf",
    "prefixItems",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];
/// The keywords whose value is an object of subschemas.
const MAPS: [&str; 6] = ["$defs", "definitions", "dependencies", "dependentSchemas", "patternProperties", "properties"];

/// The position of a [`Resource`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ResourceId(usize);

/// A whole text, or a subschema with its own `$id`.
pub(super) struct Resource<'a> {
    pub root: &'a Tree,
    pub draft: Draft,
    /// The subschemas with `$dynamicAnchor`. One with `$recursiveAnchor` has the empty name.
    pub dynamic_anchors: BTreeMap<&'a str, &'a Tree>,
    anchors: BTreeMap<&'a str, &'a Tree>,
    url: String,
    /// The whole text that contains it.
    document: ResourceId,
}

/// The resources of a schema and of its references. The first one is the schema.
#[derive(Default)]
pub(super) struct Sources<'a> {
    resources: Vec<Resource<'a>>,
    by_url: BTreeMap<String, ResourceId>,
    by_address: BTreeMap<usize, ResourceId>,
}

impl<'a> std::ops::Index<ResourceId> for Sources<'a> {
    type Output = Resource<'a>;

    #[expect(clippy::indexing_slicing, reason = "an id is made only with its resource")]
    fn index(&self, id: ResourceId) -> &Resource<'a> {
        &self.resources[id.0]
    }
}

impl<'a> Sources<'a> {
    pub fn new(root: &'a Tree, references: &'a [(&str, Tree)]) -> Result<Self, SchemaError> {
        let mut sources = Self::default();
        let first = sources.add_document(root, BASE, Draft::V7)?;
        for (name, tree) in references {
            let url = join(&sources[first].url, name.trim_end_matches('#'));
            let id = sources.add_document(tree, &url, sources[first].draft)?;
            // The name of a reference goes before the `$id` of another one.
            if sources.by_url.get(&url).is_none_or(|known| sources[*known].document != first) {
                sources.by_url.insert(url, id);
            }
        }
        Ok(sources)
    }

    fn add_document(&mut self, root: &'a Tree, url: &str, default: Draft) -> Result<ResourceId, SchemaError> {
        let draft = Draft::of(root).unwrap_or(default);
        let own = root.get(draft.id_keyword()).and_then(Tree::as_str).unwrap_or_default();
        let id = self.add(root, join(url, split(own).0), draft, ResourceId(self.resources.len()))?;
        self.scan(root, id).map(|()| id)
    }

    fn add(
        &mut self,
        root: &'a Tree,
        url: String,
        draft: Draft,
        document: ResourceId,
    ) -> Result<ResourceId, SchemaError> {
        if url.len() > URL_BYTES {
            return Err(SchemaError::new(format!("the URL {url:.100}… is longer than the limit of {URL_BYTES} bytes")));
        }
        let (id, anchors, dynamic_anchors) = (ResourceId(self.resources.len()), BTreeMap::new(), BTreeMap::new());
        self.by_url.entry(url.clone()).or_insert(id);
        self.by_address.insert(root.address(), id);
        self.resources.push(Resource { root, draft, dynamic_anchors, anchors, url, document });
        Ok(id)
    }

    /// Adds the resources and anchors of a subschema and of all in it.
    fn scan(&mut self, tree: &'a Tree, mut id: ResourceId) -> Result<(), SchemaError> {
        if let Tree::Array(elements) = tree {
            return elements.iter().try_for_each(|element| self.scan(element, id));
        }
        let Resource { draft, document, root, .. } = self[id];
        let own = tree.get(draft.id_keyword()).filter(|_| draft.is_modern() || tree.get("$ref").is_none());
        let (path, fragment) = split(own.and_then(Tree::as_str).unwrap_or_default());
        if !path.is_empty() && tree.address() != root.address() {
            id = self.add(tree, join(&self[id].url, path), Draft::of(tree).unwrap_or(draft), document)?;
        }
        if let Some(resource) = self.resources.get_mut(id.0) {
            resource.add_anchors(tree, fragment);
        }
        // The first of several equal ids or anchors counts. Which one that is must not change when the schema is normalized.
        tree.members_by_name().try_for_each(|(name, value)| match value {
            Tree::Object(_) if MAPS.contains(&name.as_str()) => {
                value.members_by_name().try_for_each(|(_, subschema)| self.scan(subschema, id))
            }
            _ if HOLDERS.contains(&name.as_str()) => self.scan(value, id),
            _ => Ok(()),
        })
    }

    /// Returns the resource of a subschema that is directly in one of the resource `outer`.
    pub fn resource_of(&self, tree: &Tree, outer: ResourceId) -> ResourceId {
        self.by_address.get(&tree.address()).copied().unwrap_or(outer)
    }

    /// Returns the target of a `$ref` and its resource, or the reason why there is none.
    pub fn resolve(&self, from: ResourceId, target: &str) -> Result<(&'a Tree, ResourceId), &'static str> {
        let (path, fragment) = split(target);
        let named = |name: &str| {
            let bases = [from, ResourceId::default()];
            bases.into_iter().find_map(|base| self.by_url.get(&join(&self[base].url, name)).copied())
        };
        let id = match path {
            "" => from,
            _ => match (named(path), named(target)) {
                (Some(id), _) => id,
                // The name of the reference includes the fragment.
                (None, Some(id)) => return Ok((self[id].root, id)),
                (None, None) => return Err("is not among the references; register it, and add it under this name"),
            },
        };
        let fragment = percent_decode_str(fragment).decode_utf8_lossy();
        // Confluent's registry looks in the whole text, and takes `definitions` for `$defs`.
        let bridged = fragment.strip_prefix("/$defs/").map(|rest| format!("/definitions/{rest}"));
        let find = |id| self.find(id, &fragment).or_else(|| self.find(id, bridged.as_ref()?));
        find(id).or_else(|| find(self[id].document)).ok_or("points to nothing")
    }

    fn find(&self, id: ResourceId, fragment: &str) -> Option<(&'a Tree, ResourceId)> {
        let mut tokens = fragment.split('/');
        let pointed = tokens.next().filter(|first| first.is_empty()).and_then(|_| {
            tokens.try_fold((self[id].root, id), |(tree, id), token| {
                let inner = match tree {
                    Tree::Array(elements) => elements.get(token.parse::<usize>().ok()?)?,
                    _ => tree.get(&token.replace("~1", "/").replace("~0", "~"))?,
                };
                Some((inner, self.resource_of(inner, id)))
            })
        });
        pointed.or_else(|| Some((*self[id].anchors.get(fragment)?, id)))
    }
}

impl<'a> Resource<'a> {
    fn add_anchors(&mut self, tree: &'a Tree, fragment_of_id: &'a str) {
        let [plain, dynamic] = ["$anchor", "$dynamicAnchor"].map(|keyword| tree.get(keyword).and_then(Tree::as_str));
        for name in [Some(fragment_of_id), plain, dynamic].into_iter().flatten().filter(|name| !name.is_empty()) {
            self.anchors.entry(name).or_insert(tree);
        }
        let is_recursive = tree.get("$recursiveAnchor").and_then(Tree::as_bool) == Some(true);
        let recursive = (is_recursive && tree.address() == self.root.address()).then_some("");
        for name in [dynamic, recursive].into_iter().flatten().filter(|_| self.draft.is_modern()) {
            self.dynamic_anchors.entry(name).or_insert(tree);
        }
    }
}

/// Splits a URL before its fragment.
pub(super) fn split(url: &str) -> (&str, &str) {
    url.split_once('#').unwrap_or((url, ""))
}

/// Returns the scheme with its colon, the authority with its slashes, and the rest.
fn components(url: &str) -> (&str, &str, &str) {
    let colon = url.find([':', '/', '?', '#']).filter(|at| url.as_bytes().get(*at) == Some(&b':'));
    let (scheme, rest) = url.split_at(colon.map_or(0, |at| at + 1));
    let end = rest.strip_prefix("//").map_or(0, |host| 2 + host.find(['/', '?']).unwrap_or(host.len()));
    let (authority, path) = rest.split_at(end);
    (scheme, authority, path)
}

/// Resolves a relative URL (RFC 3986, section 5.2). Unlike in a browser, the base can be a URN, and the name any text.
fn join(base: &str, relative: &str) -> String {
    let (scheme, authority, path) = components(base);
    let (scheme, authority, path) = match components(relative) {
        ("", "", "") => return base.to_owned(),
        ("", "", own) if own.starts_with('/') => (scheme, authority, own.to_owned()),
        ("", "", own) => match path.rsplit_once('/') {
            None if authority.is_empty() => (scheme, authority, own.to_owned()),
            folder => (scheme, authority, format!("{}/{own}", folder.unwrap_or_default().0)),
        },
        ("", authority, own) => (scheme, authority, own.to_owned()),
        (scheme, authority, own) => (scheme, authority, own.to_owned()),
    };
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "." => {}
            ".." if segments.pop_if(|last| !matches!(*last, "" | "..")).is_some() => {}
            _ => segments.push(segment),
        }
    }
    [scheme, authority, &segments.join("/")].concat()
}
