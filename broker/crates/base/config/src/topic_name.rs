//! The names of topics in configs.

use millrace_model::own_words;
use thiserror::Error;

/// The rule that the name of a topic in a config breaks.
#[own_words]
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum InvalidTopicName {
    #[error("{0:?} is not a topic name")]
    EmptyOrDots(String),
    #[error("the topic name has {0} characters; it may have 249")]
    TooLong(usize),
    #[error("{0:?} is not a topic name: letters, digits, '.', '_' and '-' are allowed")]
    Characters(String),
    #[error("{0} is the name of an internal topic")]
    Internal(String),
}

/// Checks a topic name by Kafka's rules. Internal topics cannot be configured by file.
///
/// # Errors
/// Fails with the rule that the name breaks.
pub fn check_topic_name(name: &str) -> Result<(), InvalidTopicName> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if name.is_empty() || name == "." || name == ".." {
        return Err(InvalidTopicName::EmptyOrDots(name.to_owned()));
    }
    if name.len() > 249 {
        return Err(InvalidTopicName::TooLong(name.len()));
    }
    if !name.bytes().all(legal) {
        return Err(InvalidTopicName::Characters(name.to_owned()));
    }
    if name.starts_with("__") {
        return Err(InvalidTopicName::Internal(name.to_owned()));
    }
    Ok(())
}
