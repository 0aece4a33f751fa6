//! Reads the config.

use crate::decode::Encoding;
use crate::format::Format;
use json_scan::action::Action;
use toolkit::{Fallbacks, Path, Paths, Retyping, Setting, Table};

const DEFAULT_MAX_GROWTH: usize = 1 << 20;
/// The broker takes no larger results from a plugin.
const HIGHEST_MAX_GROWTH: usize = 64 << 20;

/// The keys that every format has.
const KEYS: [&str; 10] =
    ["format", "decode", "field", "target", "merge", "overwrite", "missing", "max-growth", "invalid", "tombstones"];

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
pub struct Config {
    pub encodings: Vec<Encoding>,
    pub format: Format,
    pub placement: Placement,
    /// True if a result may replace a field that the value already has.
    pub overwrites: bool,
    pub missing: Action,
    /// The bytes by which a value may grow beyond eight times its size.
    pub max_growth: usize,
    pub retyping: Retyping,
    pub fallbacks: Fallbacks,
}

/// What is parsed, and where the result goes.
pub enum Placement {
    /// The result replaces the whole value, as an object with one field if there is a target.
    Value { target: Option<String> },
    /// The result replaces the field of the only path.
    InPlace { field: Box<Paths> },
    /// The result becomes a field at the top level.
    Target { field: Path, target: String },
    /// The fields of the result join those at the top level.
    Merge { field: Path },
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        let format = Format::take(&mut table, &KEYS)?;
        let encodings = table.take("decode").as_ref().map_or(Ok(Vec::new()), Encoding::list)?;
        let placement = Placement::take(&mut table, &format)?;

        let overwrites = match (table.take("overwrite"), &placement) {
            (None, _) => false,
            (Some(setting), Placement::Target { .. } | Placement::Merge { .. }) => setting.flag()?,
            (Some(setting), _) => return Err(setting.error("needs `field`, and `target` or `merge`")),
        };
        // Unlike in other plugins, the default rejects: with a misspelled path, all records would pass unparsed.
        let actions = [("keep", Action::Keep), ("drop", Action::Drop), ("reject", Action::Reject)];
        let missing = match (table.take("missing"), placement.field()) {
            (None, _) => Action::Reject,
            (Some(setting), Some(_)) => setting.one_of(&actions)?,
            (Some(setting), None) => return Err(setting.error("needs `field`")),
        };
        let max_growth = table.take("max-growth").as_ref().map_or(Ok(DEFAULT_MAX_GROWTH), byte_count)?;

        let fallbacks = Fallbacks::take(&mut table)?;
        Ok(Self {
            encodings,
            format,
            placement,
            overwrites,
            missing,
            max_growth,
            retyping: Retyping::default(),
            fallbacks,
        })
    }
}

impl Placement {
    fn take(table: &mut Table, format: &Format) -> Result<Self, String> {
        let field = table.take("field").as_ref().map(Setting::path).transpose()?;
        let target = table.take("target").as_ref().map(top_level_name).transpose()?;
        let merges = table.take("merge").as_ref().map_or(Ok(false), Setting::flag)?;
        if merges && matches!(format, Format::Text) {
            return Err("`merge`: a text has no fields; set `target` instead".to_owned());
        }
        match (field, target, merges) {
            (_, Some(_), true) => Err("`merge`: the result cannot also go to `target`; remove one of them".to_owned()),
            (None, None, true) => Err("`merge`: needs `field`; without it, the result is the whole value".to_owned()),
            (None, target, false) => Ok(Self::Value { target }),
            (Some(field), None, false) => Ok(Self::InPlace { field: Box::new(Paths::new(vec![field])?) }),
            (Some(field), Some(target), false) => Ok(Self::Target { field, target }),
            (Some(field), None, true) => Ok(Self::Merge { field }),
        }
    }

    /// Returns the field that is parsed, unless the whole value is.
    pub fn field(&self) -> Option<&Path> {
        match self {
            Self::Value { .. } => None,
            Self::InPlace { field } => field.list.first(),
            Self::Target { field, .. } | Self::Merge { field } => Some(field),
        }
    }
}

fn top_level_name(setting: &Setting) -> Result<String, String> {
    let path = setting.path()?;
    if path.names.len() > 1 {
        return Err(setting.error("a new field must be at the top level; give a name without a dot"));
    }
    Ok(path.name().to_owned())
}

fn byte_count(setting: &Setting) -> Result<usize, String> {
    let is_valid = |bytes: &f64| bytes.fract() == 0.0 && (0.0..=HIGHEST_MAX_GROWTH as f64).contains(bytes);
    let bytes = setting.number().ok().filter(is_valid);
    let bytes =
        bytes.ok_or_else(|| setting.error(&format!("expected a number of bytes up to {HIGHEST_MAX_GROWTH}")))?;
    Ok(bytes as usize)
}
