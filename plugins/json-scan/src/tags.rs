//! Selects fields by their tags in the schema of a record.
//!
//! If the config of a plugin has a list `tags`, the broker gives each typed value the header [`HEADER`]. That is a JSON object with the paths of each
//! tag, such as `{"PII":[["email"],["address","street"]]}`. The header is not stored.

use super::hiding::Sightings;
use super::path::Path;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

/// The name of the header.
pub const HEADER: &str = "millrace.tagged";

/// The number of headers for which the result is kept. Records of one schema mostly have the same.
const KEPT: usize = 8;

/// The tags of a config, and what the plugin has made of the last headers.
#[derive(Debug)]
pub struct Tags<T> {
    names: Vec<String>,
    /// The tags that schemas have had.
    pub sightings: Sightings,
    recent: Mutex<Vec<(Vec<u8>, Arc<T>)>>,
}

impl<T> Tags<T> {
    /// Returns `None` without names.
    pub fn new(names: Vec<String>) -> Option<Self> {
        let shown = |name| Path { text: format!("with the tag {name}"), names: vec![String::new()] };
        let sightings = Sightings::new(&Vec::from_iter(names.iter().map(shown)));
        (!names.is_empty()).then(|| Self { names, sightings, recent: Mutex::default() })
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
    ) -> Result<Arc<T>, String> {
        const UNKNOWN: &str =
            "its tags are not known: `tags` needs \"millrace.value.format\" = \"registry\" in the config of the topic";
        let header = header.ok_or(UNKNOWN)?;
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, built)) = recent.iter().find(|(known, _)| known == header) {
            return Ok(Arc::clone(built));
        }
        let mut by_tag: BTreeMap<String, Vec<Vec<String>>> = serde_json::from_slice(header).or(Err(UNKNOWN))?;
        let mut all = BTreeSet::new();
        for (at, name) in self.names.iter().enumerate() {
            for names in by_tag.remove(name).into_iter().flatten().filter(|names| !names.is_empty()) {
                self.sightings.note(at);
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
}
