//! Selects fields by their tags in the schema of a record.
//!
//! If the config of a plugin has a list `tags`, the broker gives each typed value the header [`HEADER`]. That is a JSON object with the paths of each
//! tag, such as `{"PII":[["email"],["address","street"]]}`. The header is not stored.
//!
//! The elements of an array can be records of different types, of which only some have the tag. The header [`PARTIAL`] then says for such a path which
//! of the fields that it leads to are tagged, in their order: `{"PII":[[["items","name"],[true,false]]]}`. A plugin that ignores it hides all of them.

use super::hiding::SeenPaths;
use super::path::Path;
use super::{Kind, Scanner, ValueError};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

/// The name of the header.
pub const HEADER: &str = "millrace.tagged";
/// The name of the header for paths that also lead to fields without the tag.
pub const PARTIAL: &str = "millrace.tagged-partly";

/// The content of [`HEADER`].
pub type TaggedPaths = BTreeMap<String, Vec<Vec<String>>>;

/// Returns a value in which the fields of the config and those of a [`HEADER`] are hidden.
pub type Hide<'a, E> = &'a dyn Fn(&[u8]) -> Result<Vec<u8>, E>;

/// The number of headers for which the result is kept. Records of one schema mostly have the same.
const KEPT: usize = 8;

/// A record lacks the header [`HEADER`].
#[derive(Debug)]
pub struct UnknownTags;

impl fmt::Display for UnknownTags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "its tags are not known: `tags` needs \"millrace.value.format\" = \"registry\" in the config of the topic",
        )
    }
}

/// The tags of a config, and what the plugin has made of the last headers.
#[derive(Debug)]
pub struct Tags<T> {
    names: Vec<String>,
    /// The tags that schemas have had.
    pub seen_paths: SeenPaths,
    recent: Mutex<Vec<(Vec<u8>, Arc<T>)>>,
}

impl<T> Tags<T> {
    /// Returns `None` without names.
    pub fn new(names: Vec<String>) -> Option<Self> {
        let shown = |name| Path { text: format!("with the tag {name}"), names: vec![String::new()] };
        let seen_paths = SeenPaths::new(&Vec::from_iter(names.iter().map(shown)));
        (!names.is_empty()).then(|| Self { names, seen_paths, recent: Mutex::default() })
    }

    /// Returns the tags of the config.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns what `build` makes of the tagged paths in a header, without those that lead into one of them or of `named`.
    ///
    /// # Errors
    /// Fails if the record lacks the header. It must then be rejected, because its fields would stay in clear text.
    pub fn select(
        &self,
        header: Option<&[u8]>,
        named: &[Path],
        build: &dyn Fn(Vec<Path>) -> T,
    ) -> Result<Arc<T>, UnknownTags> {
        let header = header.ok_or(UnknownTags)?;
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, built)) = recent.iter().find(|(known, _)| known == header) {
            return Ok(Arc::clone(built));
        }
        let mut by_tag: TaggedPaths = serde_json::from_slice(header).or(Err(UnknownTags))?;
        let mut all = BTreeSet::new();
        for (at, name) in self.names.iter().enumerate() {
            for names in by_tag.remove(name).into_iter().flatten().filter(|names| !names.is_empty()) {
                self.seen_paths.note(at);
                all.insert(names);
            }
        }
        let mut paths: Vec<Path> = Vec::new();
        for names in all {
            if !named.iter().chain(paths.last()).any(|outer| names.starts_with(&outer.names)) {
                paths.push(Path { text: names.join("."), names });
            }
        }
        let built = Arc::new(build(paths));
        recent.truncate(KEPT - 1);
        recent.insert(0, (header.to_vec(), Arc::clone(&built)));
        Ok(built)
    }

    /// Returns a value in which only those fields of the paths in the header [`PARTIAL`] are hidden that have the tag. A path counts as a whole if an
    /// earlier plugin has changed the number of its fields.
    ///
    /// # Errors
    /// Fails like `hide`.
    pub fn hide_partly<E>(&self, [header, partial]: [&[u8]; 2], value: &[u8], hide: Hide<'_, E>) -> Result<Vec<u8>, E> {
        type Partial = BTreeMap<String, Vec<(Vec<String>, Vec<bool>)>>;
        let (Ok(mut whole), Ok(partial)) =
            (serde_json::from_slice::<TaggedPaths>(header), serde_json::from_slice::<Partial>(partial))
        else {
            return hide(header);
        };
        let (find, mut parts) =
            (|text: &[u8], path: &[String]| occurrences(text, path).unwrap_or_default(), Vec::new());
        for (tag, paths) in partial.into_iter().filter(|(tag, _)| self.names.contains(tag)) {
            for (path, flags) in paths.into_iter().filter(|(path, flags)| find(value, path).len() == flags.len()) {
                whole.entry(tag.clone()).or_default().retain(|other| *other != path);
                parts.push((tag.clone(), path, flags));
            }
        }
        let text = |paths: &TaggedPaths| serde_json::to_vec(paths).unwrap_or_default();
        let mut result = hide(&text(&whole))?;
        // Inner fields come first, because an outer one replaces them.
        parts.sort_by_key(|(_, path, _)| std::cmp::Reverse(path.len()));
        for (tag, path, flags) in parts {
            let hidden = hide(&text(&TaggedPaths::from([(tag, vec![path.clone()])])))?;
            let (old, new, mut merged, mut copied) = (find(&result, &path), find(&hidden, &path), Vec::new(), 0);
            // The numbers differ only if a field around them is hidden.
            for ((old, new), _) in old.iter().zip(&new).zip(flags).filter(|(_, is_tagged)| *is_tagged) {
                merged.extend_from_slice(&result[copied..old.bytes.start]);
                merged.extend_from_slice(&hidden[new.bytes.clone()]);
                copied = old.bytes.end;
            }
            merged.extend_from_slice(&result[copied..]);
            result = merged;
        }
        Ok(result)
    }
}

/// A field that a path leads to.
#[derive(Debug)]
pub struct Occurrence {
    /// The positions in the arrays on the way.
    pub indexes: Vec<usize>,
    /// The place of its value in the text.
    pub bytes: Range<usize>,
}

/// Returns the fields of a text that a path leads to, in their order.
///
/// # Errors
/// Fails if the text is not JSON.
pub fn occurrences(text: &[u8], path: &[String]) -> Result<Vec<Occurrence>, ValueError> {
    fn walk(
        json: &mut Scanner,
        path: &[String],
        indexes: &mut Vec<usize>,
        found: &mut Vec<Occurrence>,
    ) -> Result<(), ValueError> {
        match (json.kind()?, path.split_first()) {
            (_, None) => {
                let start = json.offset();
                json.skip()?;
                found.push(Occurrence { indexes: indexes.clone(), bytes: start..json.offset() });
            }
            (Kind::Object, Some((wanted, rest))) => {
                json.enter()?;
                while let Some(name) = json.next_field()? {
                    if *name.plain == *wanted.as_bytes() { walk(json, rest, indexes, found)? } else { json.skip()? }
                }
            }
            (Kind::Array, _) => {
                json.enter()?;
                let mut index = 0;
                while json.next_element()? {
                    indexes.push(index);
                    walk(json, path, indexes, found)?;
                    indexes.pop();
                    index += 1;
                }
            }
            _ => json.skip()?,
        }
        Ok(())
    }
    let mut found = Vec::new();
    walk(&mut Scanner::new(text)?, path, &mut Vec::new(), &mut found).map(|()| found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_outermost_paths_of_the_own_tags_are_selected() {
        let tags = Tags::new(vec!["A".to_owned(), "B".to_owned()]).unwrap();
        let named = [Path::try_from("n".to_owned()).unwrap()];
        let select = |header: Option<&str>| {
            let texts = |paths: Vec<Path>| Vec::from_iter(paths.into_iter().map(|path| path.text)).join(" ");
            tags.select(header.map(str::as_bytes), &named, &texts).map(|it| (*it).clone())
        };
        let header = r#"{"A":[["a","b"],["n","x"],["z"]],"B":[["a"],["z"],[]],"C":[["c"]]}"#;
        assert_eq!(
            [select(Some(header)), select(Some("{}")), select(Some(header))].map(Result::unwrap),
            ["a z", "", "a z"]
        );
        assert!(select(None).is_err() && select(Some("[]")).is_err());
    }

    #[test]
    fn only_the_flagged_fields_of_a_partial_path_are_hidden() {
        let tags = Tags::<()>::new(vec!["A".to_owned()]).unwrap();
        let value = r#"{"all":"s","in":[{"a":"s"},{"a":"p"},{"b":1},{"a":"s"}]}"#;
        let hide = |header: &[u8]| {
            let (paths, mut text) = (serde_json::from_slice::<TaggedPaths>(header).unwrap(), value.as_bytes().to_vec());
            for path in &paths["A"] {
                occurrences(&text, path)
                    .unwrap()
                    .into_iter()
                    .rev()
                    .for_each(|it| drop(text.splice(it.bytes, *b"null")));
            }
            Ok::<_, ()>(text)
        };
        let run = |flags: &str| {
            let partial = format!(r#"{{"A":[[["in","a"],{flags}]],"B":[[["all"],[false]]]}}"#);
            let headers = [br#"{"A":[["all"],["in","a"]]}"#, partial.as_bytes()];
            String::from_utf8(tags.hide_partly(headers, value.as_bytes(), &hide).unwrap()).unwrap()
        };
        assert_eq!(run("[true,false,true]"), value.replace(r#""s""#, "null"));
        assert_eq!(run("[true,false]"), value.replace(r#""s""#, "null").replace(r#""p""#, "null"));
    }
}
