//! Finds the records in which a plugin has taken a tagged field away from its path, before a later plugin hides that path.
//!
//! `plan` refuses such a pipeline. It still exists if it is already stored, or if a field gets its tag later.

use super::Effects;
use json_scan::tags::{self, TaggedPaths, occurrences};
use json_scan::{Json, Kind, Scanner, ValueError};
use millrace_metadata::{Property, Traits};
use millrace_model::message;
use millrace_model::record::{RecordView, Records};
use millrace_partition::RecordRejection;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The shortest value that is looked for in the rest of a record. A shorter one could be there by chance.
const SHORTEST: usize = 4;

/// What one plugin must not do to the tags that later ones select.
#[derive(Debug)]
pub(crate) struct Check {
    tags: Vec<String>,
    /// The paths that it copies, if it says that it leaves all fields in place. Otherwise its results are compared with its records.
    copies: Option<Vec<Vec<String>>>,
}

/// Returns the paths that a plugin copies to where these later plugins would leave them in clear text.
pub fn exposed_paths(effects: &Effects, later: &[&Arc<Traits>]) -> Vec<Vec<String>> {
    let allows_key = later.iter().all(|it| it.has(Property::AllowsInKey));
    effects.copies.iter().chain(effects.copies_to_key.iter().filter(|_| !allows_key)).cloned().collect()
}

/// Returns true if one path leads to the field of the other or into it.
pub fn overlap(one: &[String], other: &[String]) -> bool {
    one.iter().zip(other).all(|(one, other)| one == other)
}

impl Check {
    /// Returns `None` if nothing has to be checked. `later` are the plugins that follow.
    pub fn new<'a>(effects: Option<&Effects>, later: impl Iterator<Item = &'a Arc<Traits>>) -> Option<Self> {
        let later: Vec<_> = later.filter(|it| !it.tags.is_empty()).collect();
        let tags: Vec<_> = later.iter().flat_map(|it| it.tags.clone()).collect();
        let copies = effects.filter(|it| it.in_place).map(|it| exposed_paths(it, &later));
        (!tags.is_empty() && copies.as_ref().is_none_or(|it| !it.is_empty())).then_some(Self { tags, copies })
    }

    /// Returns the records at fault, of those that the plugin has got and has returned.
    pub fn faults(&self, before: Records<'_>, after: Records<'_>) -> Vec<RecordRejection> {
        let given = BTreeMap::from_iter(before.flatten().map(|record| (record.offset_delta(), record)));
        let fault = |result: RecordView<'_>| {
            let record = given.get(&result.offset_delta()).filter(|it| it.bytes() != result.bytes())?;
            let mut by_tag: TaggedPaths =
                serde_json::from_slice(record.headers().last(tags::HEADER.as_bytes())?.value?).ok()?;
            let tagged =
                self.tags.iter().flat_map(|tag| by_tag.remove(tag).into_iter().flatten().map(move |path| (tag, path)));
            let tagged = Vec::from_iter(tagged);
            let (tag, path) = match &self.copies {
                Some(copies) => tagged.iter().find(|(_, path)| copies.iter().any(|copy| overlap(copy, path))),
                None => escaped(&tagged, record, &result),
            }?;
            let reason = message!(
                "it has moved or copied the field {field}, which has the tag {tag}; put the plugin that hides this tag before it",
                field = format!("{:.300}", path.join(".").escape_debug())
            );
            Some(RecordRejection { index: result.offset_delta(), reason })
        };
        after.flatten().filter_map(fault).collect()
    }
}

/// Returns a tagged path whose field has given way to new ones, or whose value is in more other places than before.
fn escaped<'a, T>(
    tagged: &'a [(T, Vec<String>)],
    record: &RecordView<'_>,
    result: &RecordView<'_>,
) -> Option<&'a (T, Vec<String>)> {
    let old = record.value()?;
    let new = result.value().unwrap_or_default();
    let paths: Vec<_> = tagged.iter().map(|(_, path)| &path[..]).collect();
    let before = Rest::of(record, &paths);
    let after = Rest::of(result, &paths);
    let has_new_fields = !after.paths.is_subset(&before.paths);
    tagged.iter().find(|(_, path)| {
        let mut scalars = Vec::new();
        for field in occurrences(old, path).unwrap_or_default() {
            _ = Scanner::new(old.get(field.bytes).unwrap_or_default())
                .and_then(|mut json| each_scalar(&mut json, &mut Vec::new(), &mut |_, value| scalars.push(value)));
        }
        scalars.retain(|it| it.kind != Kind::Null);
        let is_gone = !scalars.is_empty() && occurrences(new, path).unwrap_or_default().is_empty();
        let is_copied = |value: &Json<'_>| {
            let content = value.content_bytes();
            content.len() >= SHORTEST && after.count(&content) > before.count(&content)
        };
        is_gone && has_new_fields
            || scalars.iter().filter(|it| matches!(it.kind, Kind::String | Kind::Number)).any(is_copied)
    })
}

/// Returns true if a result has no value at a path at which its record has one.
pub(super) fn lacks_field(value: &[u8], result: &[u8]) -> bool {
    let paths = |text| {
        let mut paths = BTreeSet::new();
        _ = Scanner::new(text).and_then(|mut json| {
            each_scalar(&mut json, &mut Vec::new(), &mut |path, _| _ = paths.insert(path.to_vec()))
        });
        paths
    };
    !paths(value).is_subset(&paths(result))
}

/// All of a record except for its tagged fields.
#[derive(Default)]
struct Rest {
    /// The paths of the scalars.
    paths: BTreeSet<Vec<Vec<u8>>>,
    /// The key, the headers, the names and the scalars.
    texts: Vec<Vec<u8>>,
}

impl Rest {
    fn of(record: &RecordView<'_>, tagged: &[&[String]]) -> Self {
        let mut rest = Self::default();
        let value = record.value().unwrap_or_default();
        let headers = record.headers().iter().flat_map(|header| [Some(header.key), header.value]);
        rest.texts.extend(headers.chain([record.key()]).flatten().map(<[u8]>::to_vec));
        let is_tagged = |path: &[Vec<u8>]| {
            tagged
                .iter()
                .any(|it| it.len() <= path.len() && it.iter().zip(path).all(|(one, other)| one.as_bytes() == other))
        };
        let mut note = |path: &[Vec<u8>], scalar: Json<'_>| {
            if !is_tagged(path) {
                rest.texts.push(scalar.content_bytes().into_owned());
                if rest.paths.insert(path.to_vec()) {
                    rest.texts.extend_from_slice(path);
                }
            }
        };
        if Scanner::new(value)
            .and_then(|mut json| each_scalar(&mut json, &mut Vec::new(), &mut note).and(json.end()))
            .is_err()
        {
            rest.paths.insert(Vec::new());
            rest.texts.push(value.to_vec());
        }
        rest
    }

    fn count(&self, wanted: &[u8]) -> usize {
        self.texts.iter().filter(|text| text.windows(wanted.len()).any(|window| window == wanted)).count()
    }
}

fn each_scalar<'j>(
    json: &mut Scanner<'j>,
    path: &mut Vec<Vec<u8>>,
    take: &mut dyn FnMut(&[Vec<u8>], Json<'j>),
) -> Result<(), ValueError> {
    match json.kind()? {
        Kind::Object => {
            json.enter()?;
            while let Some(name) = json.next_field()? {
                path.push(name.plain.into_owned());
                each_scalar(json, path, take)?;
                path.pop();
            }
        }
        Kind::Array => {
            json.enter()?;
            while json.next_element()? {
                each_scalar(json, path, take)?;
            }
        }
        _ => take(path, json.value()?),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::record::encode::{self, HeaderSource, RecordParts};
    use serde_json::json;

    const VALUE: &str = r#"{"id":1234,"user":{"email":"ann@example.org","age":7}}"#;

    fn is_at_fault(effects: Option<Effects>, config: serde_json::Value, key: &str, value: &str) -> bool {
        let section = |key: &str, value: &str| {
            let pairs =
                [(tags::HEADER.as_bytes(), Some(&br#"{"PII":[["user","email"],["user","age"]],"B":[["id"]]}"#[..]))];
            let (key, value, headers) = (Some(key.as_bytes()), Some(value.as_bytes()), HeaderSource::Pairs(&pairs));
            let mut out = Vec::new();
            encode::record(&mut out, &RecordParts { offset_delta: 0, timestamp_delta: 0, key, value, headers })
                .unwrap();
            out
        };
        let (before, after) = (section("k", VALUE), section(key, value));
        let check = Check::new(effects.as_ref(), [Arc::new(Traits::in_config(&config.to_string()))].iter());
        check.is_some_and(|it| !it.faults(Records::new(&before, 1), Records::new(&after, 1)).is_empty())
    }

    #[test]
    fn a_plugin_without_a_declaration_is_at_fault_if_a_tagged_field_turns_up_elsewhere() {
        let check = |key, value: &str| is_at_fault(None, json!({"tags": ["PII"]}), key, value);
        for harmless in
            [VALUE.replace("1234", "\"1234\""), VALUE.replace("\"id", "\"no"), VALUE.replace(",\"age\":7", "")]
        {
            assert!(!check("1234", &harmless), "{harmless}");
        }
        assert!(check("to ann@example.org", VALUE));
        let copied = VALUE.replace("1234", "\"ann@example.org\"");
        for leaking in [&*VALUE.replace("age", "years"), &copied, r#"{"email":"ANN"}"#, "ann@example.org"] {
            assert!(check("k", leaking), "{leaking}");
        }
    }

    #[test]
    fn a_declared_copy_of_a_tagged_field_is_a_fault_unless_the_key_may_have_it() {
        let to_key = |name: &str| Some(Effects { copies_to_key: vec![vec![name.to_owned()]], ..Effects::in_place() });
        assert!(is_at_fault(to_key("user"), json!({"tags": ["PII"]}), "x", VALUE));
        assert!(!is_at_fault(to_key("id"), json!({"tags": ["PII"]}), "x", VALUE));
        assert!(!is_at_fault(to_key("user"), json!({"tags": ["PII"], "allow-in-key": true}), "x", VALUE));
    }
}
