//! A text for people that knows which of its parts are our own words, and which are its operands.
//!
//! A port renders it for a caller, and hides names only in the operands. Own words are literals of the source code, so they
//! can name no topic of a user. A `String` becomes a message that is one operand, so the default hides too much, not too little.

use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::ops::Deref;

/// The start and the end of each run of own words in a text, in bytes and in order.
pub type OwnWords = Vec<(usize, usize)>;

/// An error, a warning or the text of a problem. It is serialized as its text, so a message that was stored or received is one operand.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, derive_more::Display, Serialize, Deserialize)]
#[display("{text}")]
#[serde(transparent)]
pub struct Message {
    text: String,
    #[serde(skip)]
    own_words: OwnWords,
}

/// Creates a [`Message`] from a template and its operands: `message!("{topic} has {count} views", topic, count = views.len())`.
/// An operand that is a message keeps its own words. The template takes no options such as `{topic:?}`.
#[macro_export]
macro_rules! message {
    (@operand $name:ident) => { $name.to_message() };
    (@operand $name:ident = $value:expr) => { $value.to_message() };
    ($template:literal $(, $name:ident $(= $value:expr)?)* $(,)?) => {{
        #[allow(unused_imports, reason = "all operands can be messages")]
        use $crate::Operand as _;
        // The compiler compares the template with the list. Behind `concat!`, a template captures no variables.
        if false {
            let _ = format_args!(concat!($template), $($name = ""),*);
        }
        $crate::Message::fill($template, &[$((stringify!($name), $crate::message!(@operand $name $(= $value)?))),*])
    }};
}

/// A value in a [`message!`].
pub trait Operand: Display {
    /// Returns a message without own words.
    fn to_message(&self) -> Message {
        self.to_string().into()
    }
}

impl<T: Display + ?Sized> Operand for T {}

impl Message {
    /// Creates a message of words that are computed only from constants and numbers.
    pub fn own(text: String) -> Self {
        Self { own_words: vec![(0, text.len())], text }
    }

    /// Joins what [`Self::into_parts`] has returned. The text may have been shortened or extended at its end.
    pub const fn from_parts(text: String, own_words: OwnWords) -> Self {
        Self { text, own_words }
    }

    /// Returns the text, and the places of its own words.
    pub fn into_parts(self) -> (String, OwnWords) {
        (self.text, self.own_words)
    }

    /// Takes precedence over [`Operand::to_message`], so that a message within another one keeps its own words.
    #[must_use]
    pub fn to_message(&self) -> Self {
        self.clone()
    }

    /// Implements [`message!`].
    pub fn fill(template: &'static str, operands: &[(&str, Self)]) -> Self {
        let mut message = Self::default();
        let mut rest = template;
        while let Some((words, hole)) = rest.split_once('{')
            && let Some((name, after)) = hole.split_once('}')
            && let Some((_, operand)) = operands.iter().find(|(known, _)| *known == name)
        {
            message.push(&words.into());
            message.push(operand);
            rest = after;
        }
        message.push(&rest.into());
        message
    }

    /// Appends another message.
    pub fn push(&mut self, other: &Self) {
        let shift = self.text.len();
        let own_words = other.own_words.iter().filter(|(start, end)| start < end);
        self.own_words.extend(own_words.map(|(start, end)| (start + shift, end + shift)));
        self.text.push_str(&other.text);
    }

    /// Returns the text, with what `show` makes of each operand.
    pub fn render(&self, show: &dyn Fn(&str) -> String) -> String {
        let mut shown = String::new();
        let mut done = 0;
        for &(start, end) in &self.own_words {
            let Some((operand, words)) = self.text.get(done..start).zip(self.text.get(start..end)) else { break };
            shown.push_str(&show(operand));
            shown.push_str(words);
            done = end;
        }
        shown + &show(self.text.get(done..).unwrap_or_default())
    }
}

impl From<&'static str> for Message {
    fn from(words: &'static str) -> Self {
        Self::own(words.to_owned())
    }
}

impl From<String> for Message {
    fn from(text: String) -> Self {
        Self { text, own_words: OwnWords::new() }
    }
}

impl Deref for Message {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loud(message: &Message) -> String {
        message.render(&str::to_uppercase)
    }

    #[test]
    fn only_operands_are_rendered_also_those_of_an_inner_message() {
        let topic = "records";
        let inner = message!("the records of {topic} wait", topic);
        let outer =
            message!("{plugin} halts, because {inner}: {reason}", plugin = "plugin", inner, reason = "a {inner}");
        assert_eq!(&*outer, "plugin halts, because the records of records wait: a {inner}");
        assert_eq!(loud(&outer), "PLUGIN halts, because the records of RECORDS wait: A {INNER}");
    }

    #[test]
    fn a_string_is_an_operand_and_so_is_all_after_a_place_that_does_not_fit() {
        assert_eq!(loud(&"a plugin".into()), "a plugin");
        assert_eq!(loud(&"a plugin".to_owned().into()), "A PLUGIN");
        assert_eq!(loud(&Message::from_parts("a b c".to_owned(), vec![(0, 2), (3, 9)])), "a B C");
    }
}
