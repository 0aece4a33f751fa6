//! Removes the fields of `field.exclude.list`.

use bson::{RawArrayBuf, RawBson, RawBsonRef, RawDocument, RawDocumentBuf};
use change_events::Patterns;
use mongodb_client::json::ValueError;

/// The names that lead to a field. Arrays on the way have none.
pub type Path<'a> = &'a [String];

pub struct Rule {
    pub collections: Patterns,
    pub path: Vec<String>,
}

impl Rule {
    pub fn parse(text: &str) -> Option<Self> {
        let names: Vec<_> = text.split('.').map(str::to_owned).collect();
        let [database, collection, path @ ..] = &names[..] else { return None };
        let pattern = regex_lite::escape(&format!("{database}.{collection}")).replace("\\*", ".*");
        let is_valid = !path.is_empty() && !names.iter().any(String::is_empty);
        is_valid.then_some(Self { collections: Patterns::try_from(vec![pattern]).ok()?, path: path.to_vec() })
    }
}

/// Returns what is left of the paths below a field, or `None` if it is excluded. In the description of an update, the
/// name of the field is itself a path, which has the indexes of arrays.
pub fn below<'a>(name: &str, paths: &[Path<'a>]) -> Option<Vec<Path<'a>>> {
    let mut remaining = paths.to_vec();
    for part in name.split('.') {
        let is_index = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        let entered = remaining.iter().filter_map(|path| path.split_first().filter(|(first, _)| *first == part));
        let passed = remaining.iter().copied().filter(|_| is_index);
        remaining = entered.map(|(_, rest)| rest).chain(passed).collect();
        if remaining.iter().any(|path| path.is_empty()) {
            return None;
        }
    }
    Some(remaining)
}

pub fn without(document: &RawDocument, paths: &[Path<'_>]) -> Result<RawDocumentBuf, ValueError> {
    let mut kept = RawDocumentBuf::new();
    // An excluded value is not read, so it may be invalid.
    for element in document.iter_elements() {
        let element = element?;
        if let Some(paths) = below(element.key().as_str(), paths) {
            let value = element.value().map_err(ValueError::from).and_then(|value| value_without(value, &paths));
            kept.append(element.key(), value.map_err(|error| error.within(element.key()))?);
        }
    }
    Ok(kept)
}

fn value_without(value: RawBsonRef<'_>, paths: &[Path<'_>]) -> Result<RawBson, ValueError> {
    Ok(match value {
        RawBsonRef::Document(document) if !paths.is_empty() => without(document, paths)?.into(),
        RawBsonRef::Array(array) if !paths.is_empty() => {
            let elements = array.into_iter().map(|element| value_without(element?, paths));
            elements.collect::<Result<RawArrayBuf, _>>()?.into()
        }
        value => value.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use bson::rawdoc;

    #[test]
    fn a_field_is_removed_from_arrays_and_from_the_paths_of_an_update() {
        let rule = Rule::parse("shop.*.cards.number").unwrap();
        assert!(rule.collections.matches("shop.users") && !rule.collections.matches("shops.users"));
        let all = rawdoc! {
            "cards": [{ "number": 1, "name": 2 }], "cards.0": { "number": 3 }, "cards.1.number.x": 4, "number": 5,
        };
        let kept = rawdoc! { "cards": [{ "name": 2 }], "cards.0": {}, "number": 5 };
        assert_eq!(without(&all, &[&rule.path]).unwrap(), kept);
    }
}
