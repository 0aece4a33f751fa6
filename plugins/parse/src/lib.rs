//! The plugin `parse`: turns a value, or one of its fields, into JSON. `README.md` is its reference.
//!
//! ```text
//! value or field ─▶ decode (Base64, gzip) ─▶ text ─▶ format (grok, logfmt, CSV, XML, JSON) ─▶ placement
//! ```

mod config;
mod csv;
mod decode;
mod error;
mod format;
mod grok;
mod logfmt;
mod object;
mod placement;
#[cfg(test)]
mod tests;
mod xml;

use config::{Config, Placement};
use millrace::describe::{Action, Description, Field, Help, Layout, Property};
use millrace::{Change, Record};
use toolkit::Setting;

fn describe(Config { placement, .. }: &Config) -> Description {
    let Some(source) = placement.field() else {
        return Description {
            layout: Layout::Rearranged,
            ..Description::new(&[Property::KeepsKeys, Property::Reshapes])
        };
    };
    let written = match placement {
        Placement::Target { target, .. } => Field::new([target], Action::Adds),
        Placement::InPlace { .. } => Field { implied: true, ..Field::new(&source.names, Action::Converts) },
        // Only a record shows which fields it gets.
        Placement::Merge { .. } | Placement::Value { .. } => Field::new([""; 0], Action::Adds),
    };
    Description::in_place(&[Property::ReadsJson, Property::KeepsKeys, Property::Reshapes])
        .with_fields([Field::new(&source.names, Action::Copies), written])
}

fn help() -> Help {
    let example = r#"config = { format = "logfmt", field = "FIELD" }"#;
    Help::new("Parses grok, logfmt, CSV or XML into JSON.", include_str!("../config.schema.json"), example)
}

#[millrace::transform(describe = config.fallbacks.described(describe(config)), help = help())]
fn parse(record: &Record, config: &Config) -> Change {
    let fallbacks = config.fallbacks;
    let change = match &config.placement {
        Placement::Value { target } => {
            fallbacks.with_value(record, &|value| placement::replace_value(config, value, target.as_deref()))
        }
        Placement::InPlace { field } => {
            fallbacks.with_object(record, &|scanner| placement::replace_field(config, scanner, field))
        }
        Placement::Target { field, target } => {
            fallbacks.with_object(record, &|scanner| placement::add_result(config, scanner, field, Some(target)))
        }
        Placement::Merge { field } => {
            fallbacks.with_object(record, &|scanner| placement::add_result(config, scanner, field, None))
        }
    };
    // The schema of a typed record says nothing about a result.
    config.retyping.apply(record, change, &|types| match &config.placement {
        Placement::Value { .. } => types.value.clear(),
        Placement::InPlace { field } => types.value.retain(|typed| !typed.path.starts_with(&field.list[0].names)),
        Placement::Target { target, .. } => types.value.retain(|typed| typed.path.first() != Some(target)),
        Placement::Merge { .. } => {}
    })
}

/// Reads a setting that is one text, or a list of them.
fn one_or_more<T>(setting: &Setting, read: impl Fn(&Setting) -> Result<T, String>) -> Result<Vec<T>, String> {
    if setting.text().is_ok() {
        return Ok(vec![read(setting)?]);
    }
    setting.list()?.iter().map(read).collect()
}
