//! The masking: one walk over the text, which copies the parts between the masked fields.

use crate::config::Config;
use crate::replacement::Replacement;
use crate::scan::action::Action;
use crate::scan::hiding::{self, SeenPaths};
use crate::scan::in_key::KeyWatch;
use crate::scan::path::{Fields, Path};
use crate::scan::types::Types;
use crate::scan::{Kind, Scanner, ValueError};
use serde::Deserialize;
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// The fields to mask, and those on the way to them.
type Masks = Fields<Entry>;

#[derive(Debug, Default)]
struct Entry {
    /// The position of the path in the config and its mask, if a path ends at this field.
    mask: Option<(usize, Replacement)>,
    /// The number of fields right below this one.
    fields: usize,
}

/// What a walk has done.
pub struct Outcome {
    /// False if no field was masked. Then the appended bytes have no meaning.
    pub is_masked: bool,
    /// True if an object on a path lacks the next field.
    pub lacks_field: bool,
}

/// The validated config.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Config")]
pub struct Masker {
    fields: Masks,
    /// The fields of change events, if the config implies further ones for these.
    of_events: Option<Masks>,
    /// The paths of the config, and the implied ones.
    pub paths: Vec<Path>,
    /// The fields that records have had.
    pub seen_paths: SeenPaths,
    /// The fields that the keys of records have had.
    pub key_watch: KeyWatch,
    /// The answer for a value that is not JSON.
    pub invalid: Action,
    /// The answer for a record without a value.
    pub tombstones: Action,
    /// The answer for a value that lacks one of the fields.
    pub missing: Action,
}

impl TryFrom<Config> for Masker {
    type Error = String;

    fn try_from(config: Config) -> Result<Self, String> {
        Self::new(config, Vec::new())
    }
}

impl Masker {
    /// Validates a config. The `tagged` paths are masked besides its fields.
    pub fn new(config: Config, tagged: Vec<Path>) -> Result<Self, String> {
        if config.fields.is_empty() && config.tags.is_empty() {
            return Err("`fields` names no field".to_owned());
        }
        let mut default = Replacement::new(&config.with).map_err(|error| format!("`with`: {error}"))?;
        let (mut seen, mut masks): (Vec<Path>, _) = (Vec::new(), Vec::new());
        for field in config.fields {
            let path = Path::try_from(field.path).map_err(|error| format!("`fields`: {error}"))?;
            if let Some(other) = seen.iter().find(|other| other.names.iter().zip(&path.names).all(|(a, b)| a == b)) {
                return Err(match other.names.len().cmp(&path.names.len()) {
                    Ordering::Equal => format!("`fields`: `{}` is named twice", other.text),
                    Ordering::Less => covered(&path.text, &other.text),
                    Ordering::Greater => covered(&other.text, &path.text),
                });
            }
            let mask = field.with.as_ref().map(Replacement::new).transpose();
            let mask = mask.map_err(|error| format!("`fields`: the mask of `{}`: {error}", path.text))?;
            masks.push(mask.unwrap_or_else(|| default.clone()));
            seen.push(path);
        }
        let seen_paths = SeenPaths::new(&seen);
        seen.extend(tagged);
        default.yields = true;
        masks.resize(seen.len(), default);
        let tree = |implied: &[(usize, Path)]| {
            let (mut tree, mut fields) = (Masks::default(), BTreeSet::new());
            for (at, path) in seen.iter().enumerate().chain(implied.iter().map(|(at, path)| (*at, path))) {
                tree.entry_at(&path.names).mask = Some((at, masks[at].clone()));
                for depth in 0..path.names.len() {
                    let is_new = fields.insert(path.names[..=depth].to_vec());
                    tree.entry_at(&path.names[..depth]).fields += usize::from(is_new);
                }
            }
            tree
        };
        let implied = hiding::implied(&seen);
        Ok(Self {
            fields: tree(&[]),
            of_events: (!implied.is_empty()).then(|| tree(&implied)),
            seen_paths,
            key_watch: if config.allow_in_key { KeyWatch::default() } else { KeyWatch::new(&seen) },
            paths: seen.into_iter().chain(implied.into_iter().map(|(_, path)| path)).collect(),
            invalid: config.invalid,
            tombstones: config.tombstones,
            missing: config.missing,
        })
    }
}

fn covered(inner: &str, outer: &str) -> String {
    format!("`fields`: `{inner}` has no effect, because `{outer}` is masked as a whole")
}

impl Masker {
    /// Appends the masked text to `out`. Returns false if no field was masked; then the appended bytes have no meaning.
    ///
    /// # Errors
    /// Fails if the text is not JSON, or has a repeated name.
    #[allow(dead_code, reason = "the tests and the benchmark have no keys")]
    pub fn mask(&self, text: &[u8], out: &mut Vec<u8>) -> Result<bool, ValueError> {
        self.mask_record((None, None), text, out).map(|outcome| outcome.is_masked)
    }

    /// Like [`Self::mask`], but also compares the masked values with the key of their record, and respects its types.
    pub fn mask_record(
        &self,
        (key, types): (Option<&[u8]>, Option<&Types>),
        text: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<Outcome, ValueError> {
        let begin = out.len();
        let mut walk =
            Walk { scanner: Scanner::new(text)?, copied: 0, out, masker: self, key, types, lacks_field: false };
        walk.value(self.of_events.as_ref().filter(|_| hiding::is_change_event(text)).unwrap_or(&self.fields))?;
        walk.scanner.end()?;
        let is_masked = walk.out.len() > begin;
        if is_masked {
            walk.out.extend_from_slice(&text[walk.copied..]);
        }
        Ok(Outcome { is_masked, lacks_field: walk.lacks_field })
    }

    /// Returns the reason for a rejection if the config needs all fields, and a JSON text lacks one.
    pub fn missing_in(&self, text: &[u8]) -> Option<String> {
        if self.missing == Action::Keep { None } else { self.fields.missing_in(text).ok().flatten() }
    }
}

struct Walk<'a> {
    scanner: Scanner<'a>,
    /// The length of the prefix of the text that is in `out`, masked where necessary.
    copied: usize,
    out: &'a mut Vec<u8>,
    masker: &'a Masker,
    key: Option<&'a [u8]>,
    types: Option<&'a Types>,
    lacks_field: bool,
}

impl Walk<'_> {
    /// Walks over a value that is on the way to a masked field, or is one.
    fn value(&mut self, field: &Masks) -> Result<(), ValueError> {
        match (self.scanner.kind()?, &field.entry.mask) {
            (Kind::Object, None) => {
                let mut found = 0;
                self.scanner.enter()?;
                while let Some(name) = self.scanner.next_field()? {
                    match field.child(&name.plain) {
                        Some(child) => {
                            found += 1;
                            self.value(child)?;
                        }
                        None => self.scanner.skip()?,
                    }
                }
                self.lacks_field |= found < field.entry.fields;
            }
            (Kind::Array, None) => {
                self.scanner.enter()?;
                while self.scanner.next_element()? {
                    self.value(field)?;
                }
            }
            (_, None) => self.scanner.skip()?,
            (kind, Some((at, mask))) => {
                self.masker.seen_paths.note(*at);
                if kind == Kind::Null || self.scanner.is_at_unavailable() {
                    return self.scanner.skip();
                }
                self.out.extend_from_slice(&self.scanner.text()[self.copied..self.scanner.offset()]);
                let value = self.scanner.value()?;
                self.masker.key_watch.compare(*at, value, self.key);
                let typed = self.types.map(|types| (types, &self.masker.paths[*at].names[..]));
                mask.write(value, typed, self.out)?;
                self.copied = self.scanner.offset();
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "mask/tests.rs"] // The benchmark includes this file from another directory.
mod tests;
