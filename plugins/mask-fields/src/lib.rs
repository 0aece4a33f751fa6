//! The plugin `mask-fields`: masks fields of JSON values before they are stored. `README.md` is its reference.

mod config;
mod mask;
#[cfg(test)]
#[path = "../../readme.rs"]
mod readme;

use json_scan as scan;
use mask::Masker;
use millrace::{Batch, Change, Changes, Level};
use scan::action::TOMBSTONE;
use toolkit::Lookalikes;

/// The config of an instance.
#[derive(serde::Deserialize)]
#[serde(from = "Masker")]
struct Instance {
    masker: Masker,
    lookalikes: Lookalikes,
}

impl From<Masker> for Instance {
    fn from(masker: Masker) -> Self {
        Self { lookalikes: Lookalikes::new(&masker.paths), masker }
    }
}

#[millrace::transform(batch)]
fn mask(batch: &Batch, changes: &mut Changes, instance: &Instance) {
    let Instance { masker, lookalikes } = instance;
    for record in batch.records() {
        match record.value() {
            Some(value) => changes.try_value_with(|out| {
                let masked = masker
                    .mask_record(record.key(), value, out)
                    .map_err(|error| change(masker.invalid.on_error(error)));
                let answer = masked.and_then(|masked| {
                    masker.missing_in(value).map_or(Ok(masked), |reason| Err(change(masker.missing.apply(reason))))
                });
                if !matches!(answer, Err(Change::Reject(_))) {
                    masker.sightings.report(|line| millrace::log(Level::Trace, line));
                }
                let outcome = answer?;
                if outcome.lacks_field {
                    lookalikes.report(value);
                }
                Ok(outcome.is_masked)
            }),
            None => changes.push(change(masker.tombstones.apply(TOMBSTONE))),
        }
    }
    masker.key_watch.report(|line| millrace::log(Level::Warn, line));
}

fn change(is_kept: Result<bool, String>) -> Change {
    is_kept.map_or_else(Change::Reject, |is_kept| if is_kept { Change::Keep } else { Change::Drop })
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::testing::{TestBatch, TestRecord};
    use proptest::prelude::*;
    use serde_json::{Value, json};

    fn answers(config: &str) -> Vec<Change> {
        let masker: Instance = serde_json::from_str(config).unwrap();
        let values = [r#"{"a":1}"#, "no JSON", r#"{"b":1}"#];
        let records = values.iter().map(|value| TestRecord::new().value(value));
        let batch: TestBatch = records.chain([TestRecord::new().key("deleted")]).collect();
        batch.transform(|batch, changes| mask(batch, changes, &masker))
    }

    #[test]
    fn tombstones_and_invalid_values_are_kept_dropped_or_rejected_as_configured() {
        let masked = || Change::Value(br#"{"a":"***"}"#.to_vec());
        let no_json = || Change::Reject("invalid JSON at byte 0: expected a value".to_owned());
        let expected = [masked(), no_json(), Change::Keep, Change::Keep];
        assert_eq!(answers(r#"{"fields":["a"]}"#), expected);
        let expected = [masked(), Change::Drop, Change::Keep, Change::Reject(TOMBSTONE.to_owned())];
        assert_eq!(answers(r#"{"fields":["a"],"invalid":"drop","tombstones":"reject"}"#), expected);
        let expected = [masked(), Change::Keep, Change::Keep, Change::Drop];
        assert_eq!(answers(r#"{"fields":["a"],"invalid":"keep","tombstones":"drop"}"#), expected);
    }

    #[test]
    fn only_a_value_that_lacks_a_field_is_read_again() {
        let masker: Masker = serde_json::from_str(r#"{"fields":["after.a","after.b.c"]}"#).unwrap();
        for (value, lacks_field) in [
            (r#"{"after":{"a":1,"b":[{"c":1},{"c":null}]}}"#, false),
            (r#"{"before":null,"after":{"a":1,"b":null},"op":"c"}"#, false),
            (r#"{"after":{"a":1,"b":[{"c":1},{"C":1}]}}"#, true),
            (r#"{"before":{"A":1,"b":null},"after":{"a":1,"b":null},"op":"u"}"#, true),
        ] {
            let outcome = masker.mask_record(None, value.as_bytes(), &mut Vec::new()).unwrap();
            assert_eq!(outcome.lacks_field, lacks_field, "{value}");
        }
    }

    #[test]
    fn the_examples_of_the_readme_are_true() {
        readme::check(include_str!("../README.md"), |config, value| {
            let masker: Instance = serde_json::from_value(config).unwrap();
            let batch = TestBatch::from([TestRecord::new().value(value)]);
            match batch.transform(|batch, changes| mask(batch, changes, &masker)).remove(0) {
                Change::Keep => value.to_owned(),
                Change::Value(value) => String::from_utf8(value).unwrap(),
                Change::Reject(reason) => format!("rejected: {reason}"),
                other => panic!("{other:?}"),
            }
        });
    }

    proptest! {
        /// A path that matches nothing would store clear text.
        #[test]
        fn every_accepted_path_masks_a_field_of_some_value(path in r"[a-cé0 .$*\[\]\\/:'-]{1,8}") {
            let Ok(masker) = serde_json::from_value::<Masker>(json!({ "fields": [path] })) else { return Ok(()) };
            let names = scan::path::parse(&path).unwrap();
            let value = names.into_iter().rev().fold(json!("secret"), |value, name| json!({ name: value })).to_string();
            let mut out = Vec::new();
            prop_assert_eq!(masker.mask(value.as_bytes(), &mut out), Ok(true));
            prop_assert_eq!(String::from_utf8(out).unwrap(), value.replace("secret", "***"));
            let plain = path.replace("\\", "");
            prop_assert!(path.contains('\\') || !plain.contains(['$', '*', '[', ']', '/', ':', ' ', '\'']));
        }

        #[test]
        fn no_mask_shows_a_value_as_a_whole(text in "[^*]{1,12}", keep in 0..20_usize) {
            for with in [json!({ "keep-last": keep }), json!({ "hash": "0123456789abcdef" }), json!({ "text": "***" })] {
                let masker: Masker = serde_json::from_value(json!({ "fields": ["a"], "with": with })).unwrap();
                let mut out = Vec::new();
                prop_assert_eq!(masker.mask(json!({ "a": text }).to_string().as_bytes(), &mut out), Ok(true));
                let masked: Value = serde_json::from_slice(&out).unwrap();
                let masked = masked["a"].as_str().unwrap();
                prop_assert_ne!(masked, &text);
                let shown = masked.chars().rev().zip(text.chars().rev()).take_while(|(a, b)| a == b).count();
                prop_assert!(with.get("keep-last").is_none() || 2 * shown <= text.chars().count());
            }
        }
    }
}
