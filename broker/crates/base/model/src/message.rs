//! A text for people that knows which of its parts are our own words, and which are its operands.
//!
//! A port renders it for a caller, and hides names only in the operands. Own words are literals of the source code, so they
//! can name no topic of a user. All other text is an operand, so the default hides too much, not too little.
//!
//! The templates of `message!`, and of errors with `#[own_words]`, have an [`OwnMark`] around their words. A mark prints
//! nothing, so no text can forge one. It sets a flag, which [`Message::of`] reads while it formats a value. Own words
//! therefore pass through any `Display`, and get lost only in a `String`.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cell::Cell;
use std::cmp::Ordering;
use std::fmt::{self, Display, Write as _};
use std::ops::{Deref, Range};

/// The start and the end of each run of own words in a text, in bytes and in order.
pub type OwnWords = Box<[(usize, usize)]>;

thread_local! {
    /// Whether the text that this thread is formatting is own words.
    static IS_OWN: Cell<bool> = const { Cell::new(false) };
}

/// Begins own words in a template, and ends them as `{:#}`. Only the macros write it.
#[derive(Clone, Copy, Debug)]
pub struct OwnMark;

impl Display for OwnMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        IS_OWN.set(!f.alternate());
        Ok(())
    }
}

#[derive(Default)]
struct Recorder {
    text: String,
    own_words: Vec<(usize, usize)>,
}

impl Recorder {
    fn push(&mut self, piece: &str, is_own: bool) {
        let start = self.text.len();
        self.text.push_str(piece);
        if !is_own || piece.is_empty() {
            return;
        }
        match self.own_words.last_mut() {
            Some((_, end)) if *end == start => *end = self.text.len(),
            _ => self.own_words.push((start, self.text.len())),
        }
    }

    fn finish(self) -> Message {
        Message { text: self.text, own_words: self.own_words.into() }
    }
}

impl fmt::Write for Recorder {
    fn write_str(&mut self, piece: &str) -> fmt::Result {
        self.push(piece, IS_OWN.get());
        Ok(())
    }
}

/// An error, a warning or the text of a problem. It is compared and serialized as its text, so a message that was stored or
/// received is one operand.
#[derive(Clone, Default, derive_more::Debug, Serialize, Deserialize)]
#[debug("{text:?}")]
#[serde(transparent)]
pub struct Message {
    text: String,
    #[serde(skip)]
    own_words: OwnWords,
}

impl Message {
    /// Formats a value, such as an error. What no template of ours has marked is an operand.
    pub fn of(value: &dyn Display) -> Self {
        // Another writer may have failed between two marks.
        IS_OWN.set(false);
        let mut recorder = Recorder::default();
        // The recorder never fails.
        let _ = write!(recorder, "{value}");
        recorder.finish()
    }

    /// Creates a message without operands. The text must be computed only from constants, numbers, and what its reader has
    /// sent or may read.
    pub fn own(text: String) -> Self {
        Self { own_words: Box::new([(0, text.len())]), text }
    }

    /// Joins messages or operands.
    pub fn join(parts: impl IntoIterator<Item = impl Display>, separator: &'static str) -> Self {
        let mut joined = Recorder::default();
        for (index, part) in parts.into_iter().enumerate() {
            if index > 0 {
                joined.push(separator, true);
            }
            IS_OWN.set(false);
            let _ = write!(joined, "{part}");
        }
        joined.finish()
    }

    /// Joins what [`Self::into_parts`] has returned. The text may have been shortened or extended at its end.
    pub const fn from_parts(text: String, own_words: OwnWords) -> Self {
        Self { text, own_words }
    }

    /// Returns the text, and the places of its own words.
    pub fn into_parts(self) -> (String, OwnWords) {
        (self.text, self.own_words)
    }

    /// Returns the text.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Appends another message.
    pub fn push(&mut self, other: &Self) {
        *self = Self::of(&format_args!("{self}{other}"));
    }

    /// Returns true if no operand has a part in these bytes of the text.
    pub fn is_own(&self, bytes: Range<usize>) -> bool {
        self.own_words.iter().any(|&(start, end)| start <= bytes.start && bytes.end <= end && end <= self.text.len())
    }

    /// Returns the message with what `change` makes of each operand.
    #[must_use]
    pub fn map_operands(&self, change: &dyn Fn(&str) -> String) -> Self {
        let mut changed = Recorder::default();
        for (operand, words) in self.runs() {
            changed.push(&change(operand), false);
            changed.push(words, true);
        }
        changed.finish()
    }

    /// Returns each operand with the own words that follow it. Both can be empty.
    fn runs(&self) -> Vec<(&str, &str)> {
        let mut runs = Vec::new();
        let mut done = 0;
        for &(start, end) in &self.own_words {
            let Some(run) = self.text.get(done..start).zip(self.text.get(start..end)) else { break };
            runs.push(run);
            done = end;
        }
        runs.push((self.text.get(done..).unwrap_or_default(), ""));
        runs
    }
}

impl Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.width().is_some() {
            return f.pad(&self.text);
        }
        let mut room = f.precision().unwrap_or(usize::MAX);
        let mut shorten = |piece: &str| {
            let kept: String = piece.chars().take(room).collect();
            room -= kept.chars().count();
            kept
        };
        for (operand, words) in self.runs() {
            write!(f, "{}{OwnMark}{}{OwnMark:#}", shorten(operand), shorten(words))?;
        }
        Ok(())
    }
}

impl From<&'static str> for Message {
    fn from(words: &'static str) -> Self {
        Self::own(words.to_owned())
    }
}

impl From<String> for Message {
    fn from(text: String) -> Self {
        Self { text, own_words: OwnWords::default() }
    }
}

/// What the constructors of errors take as their text. A `String` is not among them, because it has lost its own words.
pub trait Sentence: Into<Message> {}

impl Sentence for Message {}

impl Sentence for &'static str {}

impl Deref for Message {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl PartialEq for Message {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl PartialEq<&str> for Message {
    fn eq(&self, other: &&str) -> bool {
        self.text == *other
    }
}

impl PartialEq<String> for Message {
    fn eq(&self, other: &String) -> bool {
        self.text == *other
    }
}

impl Eq for Message {}

impl PartialOrd for Message {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Message {
    fn cmp(&self, other: &Self) -> Ordering {
        self.text.cmp(&other.text)
    }
}

impl JsonSchema for Message {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        String::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        String::json_schema(generator)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{message, own_words};

    fn loud(message: &Message) -> Message {
        message.map_operands(&str::to_uppercase)
    }

    #[test]
    fn only_operands_are_changed_also_those_of_an_inner_message() {
        let topic = "records";
        let inner = message!("the records of {topic} wait");
        let outer = message!("{} halts, because {inner}: {reason}", "plugin", reason = "a {inner}");
        assert_eq!(outer, "plugin halts, because the records of records wait: a {inner}");
        assert_eq!(loud(&outer), "PLUGIN halts, because the records of RECORDS wait: A {INNER}");
        assert_eq!(loud(&message!("{inner:.17}!")), "the records of RE!");
        assert_eq!(
            loud(&Message::join([inner, topic.to_owned().into()], " or ")),
            "the records of RECORDS wait or RECORDS"
        );
    }

    #[test]
    fn a_template_has_the_escapes_and_the_options_of_a_format() {
        const ADVICE: &str = "try again";
        let name = "a b";
        let escaped = message!(
            "{{a}} \u{e4}\\{name:?} {{{name:.1}}} \
                                é; {ADVICE}",
        );
        assert_eq!(loud(&escaped), "{a} ä\\\"A B\" {A} é; try again");
        assert_eq!(loud(&message!(r#"a "\{name}""#)), r#"a "\A B""#);
        assert_eq!(loud(&message!("{name}")), "A B");
    }

    #[test]
    fn an_error_keeps_its_own_words_within_another_but_not_as_a_string() {
        #[own_words]
        #[derive(Debug, thiserror::Error)]
        enum Failure {
            #[error("there is no topic {0}")]
            Unknown(String),
            #[error("the view {view} of {} fails: {error}", .sources.join(", "))]
            View { view: String, sources: Vec<String>, error: crate::BoxError },
            #[error(transparent)]
            Foreign(std::io::Error),
        }
        let unknown = || Failure::Unknown("topic".to_owned());
        let view = Failure::View { view: "the".to_owned(), sources: vec!["of".to_owned()], error: unknown().into() };
        assert_eq!(view.to_string(), "the view the of of fails: there is no topic topic");
        assert_eq!(loud(&Message::of(&view)), "the view THE of OF fails: there is no topic TOPIC");
        let foreign = Failure::Foreign(std::io::Error::other(unknown().to_string()));
        assert_eq!(loud(&Message::of(&foreign)), "THERE IS NO TOPIC TOPIC");
    }

    #[test]
    fn a_string_is_an_operand_and_so_is_all_after_a_place_that_does_not_fit() {
        assert_eq!(loud(&"a plugin".into()), "a plugin");
        assert_eq!(loud(&"a plugin".to_owned().into()), "A PLUGIN");
        let shortened = Message::from_parts("a b c".to_owned(), Box::new([(0, 2), (3, 9)]));
        assert_eq!(loud(&shortened), "a B C");
        assert!(shortened.is_own(0..1) && !shortened.is_own(4..5));
    }

    #[test]
    fn a_writer_that_fails_within_own_words_does_not_mark_the_next_operand() {
        let mut room = [0_u8; 2];
        assert!(std::io::Write::write_fmt(&mut room.as_mut_slice(), format_args!("{}", message!("too long"))).is_err());
        assert_eq!(loud(&Message::of(&"a name")), "A NAME");
    }
}
