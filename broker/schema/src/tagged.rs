//! Finds the fields of a value that have tags.
//!
//! A path is the names that lead to a field in the JSON of the value. It passes through arrays. Most schemas have the same paths for all values. If a
//! map or a recursive type is on the way to a tag, they are taken from each value.

use crate::{Field, Format, Registered, Type, TypeId, Types, ValueError};
use json_scan::{Kind, Scanner};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most fields that are visited to list the paths for all values. A recursive type exceeds it.
const MOST_STEPS: usize = 10_000;

/// The paths of each tag.
type TaggedPaths<'a> = BTreeMap<&'a str, BTreeSet<Vec<String>>>;

/// The fields of a schema that have one of some tags.
#[derive(Debug)]
pub struct TaggedFields {
    registered: Arc<Registered>,
    root: TypeId,
    tags: Vec<String>,
    /// The positions in `tags` for each record and the name of its field.
    of_fields: BTreeMap<TypeId, BTreeMap<String, Vec<usize>>>,
    /// The types that contain a tagged field, however deep.
    leading: BTreeSet<TypeId>,
    /// The JSON of the paths, if all values have the same.
    common: Option<Vec<u8>>,
    /// The paths that all values have.
    listed: BTreeSet<Vec<String>>,
    /// The patterns of a JSON Schema's metadata, with the positions of their tags. They are about paths such as `$.items[0].sku`.
    of_paths: Vec<(String, usize)>,
}

impl TaggedFields {
    /// Finds these tags in a schema and in its metadata, for values of the type `root`. A field also has the tags that it has in other `versions` of
    /// its subject. So a new tag covers stored records, and a producer that leaves one out changes nothing.
    pub fn new(registered: Arc<Registered>, root: TypeId, tags: &[String], versions: &[Arc<Registered>]) -> Self {
        let (types, all) = (registered.schema.types(), versions.iter().chain([&registered]));
        let mut by_name = BTreeMap::<_, BTreeSet<usize>>::new();
        for (version, (_, name, field)) in versions
            .iter()
            .filter(|it| it.id != registered.id)
            .flat_map(|it| fields_of(it.schema.types()).map(move |field| (it, field)))
        {
            for (at, _) in tags.iter().enumerate().filter(|(_, tag)| has_tag(version, name, field, tag)) {
                by_name.entry((identity(version, name), &field.name)).or_default().insert(at);
            }
        }
        let mut of_fields = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
        for (id, name, field) in fields_of(types) {
            let matching = (0..)
                .zip(tags)
                .filter(|(_, tag)| field.tags.contains(tag) || all.clone().any(|it| has_pattern(it, name, field, tag)));
            let named = by_name.get(&(identity(&registered, name), &field.name)).into_iter().flatten().copied();
            for at in named.chain(matching.map(|(at, _)| at)) {
                of_fields.entry(id).or_default().entry(field.name.clone()).or_default().push(at);
            }
        }
        let leading = containing(types, of_fields.keys().copied().collect());
        let patterns = all.flat_map(|it| &it.tags).filter(|_| registered.schema.format() == Format::Json);
        let of_pattern = |(pattern, has): (&String, &BTreeSet<String>)| {
            Vec::from_iter((0..).zip(tags).filter(|(_, tag)| has.contains(*tag)).map(|(at, _)| (pattern.clone(), at)))
        };
        let of_paths = patterns.flat_map(of_pattern).collect();
        let mut tagged = Self {
            registered,
            root,
            tags: tags.to_vec(),
            of_fields,
            leading,
            common: None,
            listed: BTreeSet::new(),
            of_paths,
        };
        let (mut paths, mut steps) = (TaggedPaths::new(), MOST_STEPS);
        let listed =
            tagged.list(&[root], &mut Vec::new(), &mut paths, &mut steps).filter(|()| tagged.of_paths.is_empty());
        (tagged.common, tagged.listed) = (listed.map(|()| as_json(&paths)), paths.into_values().flatten().collect());
        tagged
    }

    /// Returns true if it was made for this schema and type.
    pub fn is_for(&self, registered: &Arc<Registered>, root: TypeId) -> bool {
        Arc::ptr_eq(&self.registered, registered) && self.root == root
    }

    /// Returns true if no value has a tagged field.
    pub fn is_empty(&self) -> bool {
        !self.leading.contains(&self.root) && self.of_paths.is_empty()
    }

    /// Returns the paths of the tagged fields that are in no map and not deep in a recursive type.
    pub fn common_paths(&self) -> Vec<Vec<String>> {
        self.listed.iter().cloned().collect()
    }

    /// Appends the paths for the JSON of a value, as an object with a list of lists of names for each tag.
    ///
    /// # Errors
    /// Fails if `json` is not JSON.
    pub fn write(&self, json: &[u8], out: &mut Vec<u8>) -> Result<(), ValueError> {
        match &self.common {
            Some(common) => out.extend_from_slice(common),
            None => {
                let (json, place) = (Scanner::new(json)?, "$".to_owned());
                let mut walk = Walk { json, path: Vec::new(), place, paths: TaggedPaths::new(), bytes: 0 };
                self.walk(&[self.root], &mut walk)?;
                out.extend(as_json(&walk.paths));
            }
        }
        Ok(())
    }

    /// Returns the records and maps with tagged fields that a value of these types can be, or can have as elements of arrays.
    fn objects(&self, of: &[TypeId]) -> Vec<(TypeId, &Type)> {
        let (mut open, mut seen, mut found) = (of.to_vec(), BTreeSet::new(), Vec::new());
        while let Some(id) = open.pop() {
            match self.registered.schema.types().get(id) {
                _ if !self.leading.contains(&id) || !seen.insert(id) => {}
                Type::Union(branches) => open.extend(branches),
                Type::Array(element) => open.push(*element),
                object => found.push((id, object)),
            }
        }
        found
    }

    /// Notes the tags of the field at the end of a path in these objects, and returns its types.
    fn visit<'a>(&'a self, objects: &[(TypeId, &Type)], path: &[String], paths: &mut TaggedPaths<'a>) -> Vec<TypeId> {
        let (Some(name), mut types) = (path.last(), Vec::new()) else { return Vec::new() };
        for (id, object) in objects {
            let tags = self.of_fields.get(id).and_then(|fields| fields.get(name)).into_iter().flatten();
            for tag in tags.filter_map(|at| self.tags.get(*at)) {
                paths.entry(tag).or_default().insert(path.to_vec());
            }
            match object {
                Type::Record { fields, .. } => {
                    types.extend(fields.iter().filter(|it| it.name == *name).map(|it| it.of))
                }
                Type::Map(value) => types.push(*value),
                _ => {}
            }
        }
        types
    }

    /// Lists the paths of all values. Returns `None` if they depend on the value.
    fn list<'a>(
        &'a self,
        of: &[TypeId],
        path: &mut Vec<String>,
        paths: &mut TaggedPaths<'a>,
        steps: &mut usize,
    ) -> Option<()> {
        let (objects, mut names) = (self.objects(of), BTreeSet::new());
        for (id, object) in &objects {
            let Type::Record { fields, .. } = object else { return None };
            let is_tagged = |field: &Field| self.of_fields.get(id).is_some_and(|it| it.contains_key(&field.name));
            names.extend(fields.iter().filter(|it| is_tagged(it) || self.leading.contains(&it.of)).map(|it| &it.name));
        }
        let mut is_complete = Some(());
        for name in names {
            *steps = steps.checked_sub(1).filter(|_| path.len() < 16)?;
            path.push(name.clone());
            is_complete = self.list(&self.visit(&objects, path, paths), path, paths, steps).and(is_complete);
            path.pop();
        }
        is_complete
    }

    /// Lists the paths of the next value.
    fn walk<'a>(&'a self, of: &[TypeId], walk: &mut Walk<'a, '_>) -> Result<(), ValueError> {
        let (objects, outer) = (self.objects(of), walk.place.len());
        match walk.json.kind()? {
            _ if objects.is_empty() && self.of_paths.is_empty() => walk.json.skip()?,
            Kind::Array => {
                walk.json.enter()?;
                for index in 0.. {
                    if !walk.json.next_element()? {
                        break;
                    }
                    walk.place.push_str(&format!("[{index}]"));
                    self.walk(of, walk)?;
                    walk.place.truncate(outer);
                }
            }
            Kind::Object => {
                walk.json.enter()?;
                while let Some(name) = walk.json.next_field()? {
                    let name = String::from_utf8_lossy(&name.plain).into_owned();
                    walk.place.extend([".", &name]);
                    walk.path.push(name);
                    walk.bytes += walk.place.len() + walk.path.len() * size_of::<String>();
                    if walk.bytes > crate::limits::JSON_BYTES {
                        return Err(ValueError::new("the paths of its tagged fields are too long together"));
                    }
                    let matching = self.of_paths.iter().filter(|(pattern, _)| matches(pattern, &walk.place));
                    for tag in matching.filter_map(|(_, at)| self.tags.get(*at)) {
                        walk.paths.entry(tag).or_default().insert(walk.path.clone());
                    }
                    self.walk(&self.visit(&objects, &walk.path, &mut walk.paths), walk)?;
                    walk.path.pop();
                    walk.place.truncate(outer);
                }
            }
            _ => walk.json.skip()?,
        }
        Ok(())
    }
}

/// The search for the tagged fields of one value.
struct Walk<'a, 'j> {
    json: Scanner<'j>,
    /// The names that lead to the next value.
    path: Vec<String>,
    /// The same with the indexes of arrays.
    place: String,
    paths: TaggedPaths<'a>,
    /// The size of all paths that were visited.
    bytes: usize,
}

fn as_json(paths: &TaggedPaths<'_>) -> Vec<u8> {
    serde_json::to_vec(paths).unwrap_or_default()
}

/// Returns these types and all that contain one of them.
fn containing(types: &Types, mut open: Vec<TypeId>) -> BTreeSet<TypeId> {
    let mut parents = BTreeMap::<TypeId, Vec<TypeId>>::new();
    for (id, outer) in types.iter().enumerate() {
        let inner = match outer {
            Type::Array(inner) | Type::Map(inner) => vec![*inner],
            Type::Union(branches) => branches.clone(),
            Type::Record { fields, .. } => fields.iter().map(|field| field.of).collect(),
            _ => Vec::new(),
        };
        inner.into_iter().for_each(|inner| parents.entry(inner).or_default().push(TypeId(id)));
    }
    let mut found = BTreeSet::new();
    while let Some(id) = open.pop() {
        if found.insert(id) {
            open.extend(parents.remove(&id).unwrap_or_default());
        }
    }
    found
}

/// Returns all fields, each with its record and the name of that.
fn fields_of(types: &Types) -> impl Iterator<Item = (TypeId, &str, &Field)> {
    types.iter().enumerate().flat_map(|(id, record)| {
        let (name, fields) =
            if let Type::Record { name, fields, .. } = record { (&**name, &fields[..]) } else { ("", &[][..]) };
        fields.iter().map(move |field| (TypeId(id), name, field))
    })
}

/// Returns the part of a record's name that stays the same in a compatible version.
fn identity<'a>(registered: &Registered, record: &'a str) -> &'a str {
    if registered.schema.format() == Format::Json { "" } else { record.rsplit('.').next().unwrap_or(record) }
}

/// Returns true if a field of a record has a tag in the schema or in its metadata.
fn has_tag(registered: &Registered, record: &str, field: &Field, tag: &String) -> bool {
    field.tags.contains(tag) || has_pattern(registered, record, field, tag)
}

fn has_pattern(registered: &Registered, record: &str, field: &Field, tag: &String) -> bool {
    let mut patterns = registered.tags.iter().filter(|(_, tags)| tags.contains(tag));
    patterns.any(|(pattern, _)| matches(pattern, &format!("{record}.{}", field.name)))
}

/// Matches a full name as Confluent's serializers do: `?` is one character and `*` any within a name, and `**` also has dots.
fn matches(pattern: &str, name: &str) -> bool {
    let (name, mut pattern) = (Vec::from_iter(name.chars()), pattern.chars().peekable());
    // Whether the pattern so far matches each prefix of the name.
    let mut ends = Vec::from_iter((0..=name.len()).map(|length| length == 0));
    while let Some(wanted) = pattern.next() {
        let has_dots = wanted == '*' && pattern.next_if_eq(&'*').is_some();
        let mut next = vec![wanted == '*' && ends.first() == Some(&true)];
        for ([before, here], found) in ends.array_windows().zip(&name) {
            next.push(match wanted {
                '*' => *here || next.last() == Some(&true) && (has_dots || *found != '.'),
                '?' => *before && *found != '.',
                _ => *before && *found == wanted,
            });
        }
        ends = next;
    }
    ends.last() == Some(&true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Schema;

    fn paths(fields: &str, patterns: &[&str], json: &str) -> String {
        let text = format!(r#"{{"type":"record","name":"shop.Order","fields":[{fields}]}}"#);
        paths_in(Schema::parse(Format::Avro, &text, &[]).unwrap(), patterns, json)
    }

    fn paths_in(schema: Schema, patterns: &[&str], json: &str) -> String {
        let schema = Arc::new(schema);
        let (root, mut out) = (schema.root(&[]).unwrap(), Vec::new());
        let tags = patterns.iter().map(|it| ((*it).to_owned(), ["PII".to_owned()].into())).collect();
        let registered = Arc::new(Registered { id: 1, guid: None, schema, tags });
        TaggedFields::new(registered, root, &["PII".to_owned()], &[]).write(json.as_bytes(), &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    const USER: &str = r#"{"type":"record","name":"User","fields":[
        {"name":"email","type":"string","confluent:tags":["PII"]},{"name":"age","type":"int","confluent:tags":["OTHER"]}]}"#;

    #[test]
    fn a_tag_is_found_behind_arrays_and_unions() {
        let fields = format!(r#"{{"name":"users","type":["null",{{"type":"array","items":{USER}}}]}}"#);
        assert_eq!(paths(&fields, &[], "not read"), r#"{"PII":[["users","email"]]}"#);
    }

    #[test]
    fn a_tag_also_counts_as_a_text_and_in_the_type_of_its_field() {
        let fields = r#"{"name":"a","type":"string","confluent:tags":"PII"},{"name":"b","type":["null",{"type":"string","confluent:tags":["PII"]}]}"#;
        assert_eq!(paths(fields, &[], "{}"), r#"{"PII":[["a"],["b"]]}"#);
    }

    #[test]
    fn the_paths_through_maps_and_recursive_types_are_those_of_the_value() {
        let fields = format!(
            r#"{{"name":"by","type":{{"type":"map","values":{USER}}}}},{{"name":"next","type":["null","Order"]}}"#
        );
        let json = r#"{"by":{"a.b":{"email":"x","age":1}},"next":{"by":{"":{"email":"y","age":2}},"next":null}}"#;
        assert_eq!(paths(&fields, &[], json), r#"{"PII":[["by","a.b","email"],["next","by","","email"]]}"#);
    }

    #[test]
    fn the_metadata_of_a_schema_tags_fields_by_patterns() {
        let fields = r#"{"name":"ssn","type":"string"},{"name":"name","type":"string"}"#;
        for pattern in ["**.ssn", "shop.*.s?n", "shop.Order.ssn", "**ssn"] {
            assert_eq!(paths(fields, &[pattern], "{}"), r#"{"PII":[["ssn"]]}"#, "{pattern}");
        }
        assert_eq!(paths(fields, &["*.ssn", "ssn", "shop?Order.ssn"], "{}"), "{}");
    }

    #[test]
    fn the_patterns_of_a_json_schema_are_about_the_paths_of_the_value() {
        let (schema, json) = (Schema::parse(Format::Json, "{}", &[]).unwrap(), r#"{"a":1,"b":[{"a":2,"c":3}],"c":4}"#);
        assert_eq!(paths_in(schema, &["$.a", "$.b*.c"], json), r#"{"PII":[["a"],["b","c"]]}"#);
    }
}
