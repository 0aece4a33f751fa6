//! The answers of a registry, each for its time, and all within a limit.

use crate::SchemaAnswer;
use millrace_schema::{CatalogError, Query, Registered};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time for which the latest version of a subject, an absence and a refusal are kept.
const BRIEFLY: Duration = Duration::from_secs(5);
/// The time for which a schema counts as a version of a subject.
const IN_SUBJECT: Duration = Duration::from_secs(60);
/// The most bytes of all texts.
const MOST_BYTES: usize = 32 << 20;
/// What each entry counts besides its texts. So there are at most 16,384.
const ENTRY_BYTES: usize = 2 << 10;

/// A schema with its texts.
#[derive(Debug)]
pub(super) struct Loaded {
    pub texts: SchemaAnswer,
    pub registered: Arc<Registered>,
}

pub(super) type Answer = Result<Option<Arc<Loaded>>, CatalogError>;

#[derive(Debug)]
struct Entry {
    answer: Answer,
    expires: Option<Instant>,
    bytes: usize,
    used: u64,
}

#[derive(Debug, Default)]
pub(super) struct Cache {
    entries: BTreeMap<Query, Entry>,
    bytes: usize,
    uses: u64,
}

impl Cache {
    /// Returns the answer if it has not expired.
    pub fn current(&mut self, query: &Query) -> Option<&Answer> {
        let entry = self.entries.get_mut(query)?;
        self.uses += 1;
        entry.used = self.uses;
        entry.expires.is_none_or(|end| Instant::now() < end).then_some(&entry.answer)
    }

    /// Returns the schema that was the last answer, however old that is.
    pub fn last(&self, query: &Query) -> Option<Arc<Loaded>> {
        self.entries.get(query)?.answer.clone().ok()?
    }

    pub fn expire(&mut self, query: &Query) {
        self.entries.get_mut(query).into_iter().for_each(|entry| entry.expires = Some(Instant::now()));
    }

    pub fn put(&mut self, query: Query, answer: Answer) {
        let weigh = |found: &Loaded| size(&found.texts) + found.registered.schema.surcharge();
        let (time, texts) = match (&answer, &query) {
            (Ok(Some(found)), Query::Id { .. }) => (None, weigh(found)),
            (Ok(Some(found)), Query::InSubject { .. }) => (Some(IN_SUBJECT), weigh(found)),
            (Ok(Some(found)), Query::Latest { .. }) => (Some(BRIEFLY), weigh(found)),
            _ => (Some(BRIEFLY), 0),
        };
        self.uses += 1;
        let entry =
            Entry { answer, expires: time.map(|it| Instant::now() + it), bytes: ENTRY_BYTES + texts, used: self.uses };
        self.bytes += entry.bytes;
        self.bytes -= self.entries.insert(query, entry).map_or(0, |old| old.bytes);
        if self.bytes > MOST_BYTES {
            self.shrink();
        }
    }

    /// Frees some of the room. Absences go first, so that records with random ids do not displace the schemas.
    fn shrink(&mut self) {
        let rank = |entry: &Entry| (matches!(entry.answer, Ok(Some(_))), entry.used);
        let mut all: Vec<_> = self.entries.iter().map(|(query, entry)| (rank(entry), query.clone())).collect();
        all.sort();
        for ((is_schema, _), query) in all {
            if self.bytes <= if is_schema { MOST_BYTES / 8 * 7 } else { MOST_BYTES / 4 * 3 } {
                return;
            }
            self.bytes -= self.entries.remove(&query).map_or(0, |old| old.bytes);
        }
    }
}

fn size(texts: &SchemaAnswer) -> usize {
    let tags = texts.tags.iter().flat_map(|(path, tags)| tags.iter().chain([path])).map(|text| text.len() + 32);
    texts.text.len() + texts.references.iter().map(|(name, text)| name.len() + text.len()).chain(tags).sum::<usize>()
}
