//! The plugin `mask-fields`: masks fields of JSON values before they are stored. `README.md` is its reference.

mod config;
mod mask;
#[cfg(test)]
#[path = "../../readme.rs"]
mod readme;
mod replacement;

use config::{Config, Mask, Method};
use json_scan as scan;
use mask::Masker;
use millrace::describe::{Action, Description, Field, Help, Property, Replacement, WantedTypes};
use millrace::{Batch, Change, Changes, Level, Record};
use scan::action::TOMBSTONE;
use scan::tags::{self, Tags};
use toolkit::{Lookalikes, Path};

/// The config of an instance.
#[derive(serde::Deserialize)]
#[serde(try_from = "Config")]
struct Instance {
    config: Config,
    /// Masks the fields that the config names.
    named: Masker,
    /// For each schema, also masks the fields with these tags.
    tags: Option<Tags<Masker>>,
    lookalikes: Lookalikes,
    needs_types: bool,
}

impl TryFrom<Config> for Instance {
    type Error = String;

    fn try_from(config: Config) -> Result<Self, String> {
        let named = Masker::try_from(config.clone())?;
        let lookalikes = Lookalikes::new(&named.paths);
        let needs_types = !wanted_types(&config, &named).texts.is_empty();
        Ok(Self { lookalikes, needs_types, tags: Tags::new(config.tags.clone()), named, config })
    }
}

/// Returns what the masks need to know. A text for a path needs nothing.
fn wanted_types(config: &Config, named: &Masker) -> WantedTypes {
    let mut wanted = WantedTypes::default();
    for (field, path) in config.fields.iter().zip(&named.paths) {
        if matches!(field.with.as_ref().unwrap_or(&config.with).method, Method::Zero) {
            wanted.value.push(path.names.clone());
            (wanted.zeros, wanted.texts) = (true, vec![String::new()]);
        }
    }
    if !config.tags.is_empty() {
        wanted.tagged = true;
        wanted.zeros |= matches!(config.with.method, Method::Zero);
        wanted.texts.push(config.with.sample().to_owned());
    }
    wanted
}

/// Describes what `mask` writes, unless that fits every type. A tagged field that cannot hold the text gets a zero instead.
fn written_by(mask: &Mask, is_for_tags: bool) -> Option<Replacement> {
    let sample = match mask.method {
        Method::Zero => return None,
        Method::KeepLast(_) => None,
        Method::Text(_) | Method::Hash(_) => Some(mask.sample().to_owned()),
    };
    let advice = Some("mask it with { zero = true }".to_owned());
    Some(Replacement { sample, for_each: mask.each, or_zero: is_for_tags, advice })
}

fn describe(Instance { config, named, needs_types, .. }: &Instance) -> Description {
    // The paths that change events imply follow those of the config.
    let field = |(at, path): (usize, &Path)| {
        let written = config.fields.get(at);
        let mask = written.and_then(|field| field.with.as_ref()).unwrap_or(&config.with);
        Field { implied: written.is_none(), ..Field::new(&path.names, Action::Hides(written_by(mask, false))) }
    };
    Description {
        fields: named.paths.iter().enumerate().map(field).collect(),
        tags: config.tags.clone(),
        tagged: (!config.tags.is_empty()).then(|| Action::Hides(written_by(&config.with, true))),
        types: needs_types.then(|| wanted_types(config, named)),
        ..Description::in_place(&[Property::ReadsJson, Property::KeepsKeys, Property::KeepsTypes])
    }
    .with_property_if(config.allow_in_key, Property::AllowsInKey)
    .with_property_if(config.tombstones == scan::action::Action::Drop, Property::DropsDeletions)
}

fn help() -> Help {
    let example = r#"config = { fields = ["FIELD"] }"#;
    Help::new("Masks fields.", include_str!("../config.schema.json"), example)
}

#[millrace::transform(batch, describe = describe(config), help = help())]
fn mask(batch: &Batch, changes: &mut Changes, instance: &Instance) {
    for record in batch.records() {
        let Some(value) = record.value() else {
            changes.push(change(instance.named.tombstones.apply(TOMBSTONE)));
            continue;
        };
        changes.try_value_with(|out| match &instance.tags {
            None => instance.mask_with(&instance.named, &record, value, out),
            Some(tags) => {
                let [header, partial] =
                    [tags::HEADER, tags::PARTIAL].map(|name| record.header(name).and_then(|it| it.value));
                let Some((header, partial)) = header.zip(partial) else {
                    return instance.mask_tagged((tags, header), &record, value, out);
                };
                let mask = |header: &[u8]| {
                    let mut out = Vec::new();
                    let is_masked = instance.mask_tagged((tags, Some(header)), &record, value, &mut out)?;
                    Ok::<_, Change>(if is_masked { out } else { value.to_vec() })
                };
                out.extend(tags.hide_partly([header, partial], value, &mask)?);
                Ok(true)
            }
        });
    }
    instance.named.key_watch.report(|line| millrace::log(Level::Warn, line));
}

impl Instance {
    /// Like [`Self::mask_with`], for the named fields and those in a header of tags.
    fn mask_tagged(
        &self,
        (tags, header): (&Tags<Masker>, Option<&[u8]>),
        record: &Record,
        value: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<bool, Change> {
        let build = |tagged| Masker::new(self.config.clone(), tagged).expect("the config is valid");
        // Implied paths apply only to change events, so they do not replace tagged ones.
        let named = &self.named.paths[..self.config.fields.len()];
        let masker = tags.select(header, named, &build).map_err(|error| Change::Reject(error.to_string()))?;
        tags.seen_paths.report(|line| millrace::log(Level::Trace, line));
        let masked = self.mask_with(&masker, record, value, out);
        masker.key_watch.report(|line| millrace::log(Level::Warn, line));
        masked
    }

    /// Appends the masked value. Returns false if no field was masked.
    #[inline]
    fn mask_with(&self, masker: &Masker, record: &Record, value: &[u8], out: &mut Vec<u8>) -> Result<bool, Change> {
        let types = if self.needs_types { toolkit::types_of(record) } else { None };
        let masked = masker.mask_record((record.key(), types.as_deref()), value, out);
        let masked = masked.map_err(|error| change(masker.invalid.on_error(error)));
        let answer = masked.and_then(|masked| {
            self.named.missing_in(value).map_or(Ok(masked), |reason| Err(change(masker.missing.apply(reason))))
        });
        if !matches!(answer, Err(Change::Reject(_))) {
            masker.seen_paths.report(|line| millrace::log(Level::Trace, line));
        }
        let outcome = answer?;
        if outcome.lacks_field {
            self.lookalikes.report(value);
        }
        Ok(outcome.is_masked)
    }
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
    fn tagged_fields_are_masked_besides_the_named_ones_and_a_value_without_tags_is_rejected() {
        let masker: Instance = serde_json::from_str(r#"{"fields":["a"],"tags":["PII"],"missing":"reject"}"#).unwrap();
        let record = TestRecord::new().value(r#"{"a":1,"b":2,"c":3}"#);
        let tagged = |paths| record.clone().header(tags::HEADER, Some(paths));
        let batch = TestBatch::from([tagged(r#"{"PII":[["a"],["b"],["absent"]]}"#), tagged("{}"), record.clone()]);
        let answers = batch.transform(|batch, changes| mask(batch, changes, &masker));
        let masked = |text: &str| Change::Value(text.into());
        assert_eq!(answers[..2], [masked(r#"{"a":"***","b":"***","c":3}"#), masked(r#"{"a":"***","b":2,"c":3}"#)]);
        assert!(matches!(&answers[2], Change::Reject(reason) if reason.contains("millrace.value.format")));
    }

    #[test]
    fn a_tagged_field_that_cannot_hold_the_text_gets_its_zero() {
        let masker: Instance = serde_json::from_str(r#"{"fields":["named"],"tags":["PII"]}"#).unwrap();
        let types = r#"{"stored-value":[{"path":["day"],"type":"date","zero":0,"refuses":["***"]},
            {"path":["named"],"type":"integer","zero":0,"refuses":["***"]},{"path":["x"],"refuses":["***"]},
            {"path":["either"],"type":"enum","symbols":["A","B"],"zero":"A","refuses":["***"]},{"path":["either"],"type":"string"}]}"#;
        let record = |value| {
            let tagged = TestRecord::new().header(tags::HEADER, Some(r#"{"PII":[["day"],["either"],["x"]]}"#));
            tagged.header(scan::types::HEADER, Some(types)).value(value)
        };
        let batch =
            TestBatch::from([r#"{"day":7,"either":"B","x":5}"#, r#"{"named":7,"either":"b","x":"y"}"#].map(record));
        let expected = [r#"{"day":0,"either":"A","x":0}"#, r#"{"named":"***","either":"***","x":null}"#];
        let answers = batch.transform(|batch, changes| mask(batch, changes, &masker));
        assert_eq!(answers, expected.map(|it| Change::Value(it.into())));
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
            let outcome = masker.mask_record((None, None), value.as_bytes(), &mut Vec::new()).unwrap();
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
