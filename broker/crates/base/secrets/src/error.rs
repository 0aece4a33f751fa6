//! The reasons why a secret cannot be read. None has a part of a secret.

use millrace_config::Problem;
use millrace_model::{BoxError, own_words};
use std::io;
use std::path::PathBuf;
use text_lines::NotText;
use thiserror::Error;

/// The reason why a source of secrets has no text. It does not name the source.
#[own_words]
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum ReadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("a file of secrets cannot have more than {limit} bytes")]
    TooLarge { limit: u64 },
    #[error("the file {0}")]
    NotText(#[from] NotText),
}

/// The reason why a file gives no token.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum TokenFileError {
    #[error("{}: {source}", path.display())]
    Unreadable { path: PathBuf, source: ReadError },
    #[error("{} contains no token; write a long random text into its first line", .0.display())]
    Empty(PathBuf),
    #[error("{} must contain one token and nothing else", .0.display())]
    NotOneToken(PathBuf),
}

/// The reason why a reference cannot be replaced by its secret.
#[own_words]
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum SecretError {
    #[error("{0}")]
    Refused(#[from] BoxError),
    #[error("the variable {0} is not set in the environment of the broker")]
    Unset(String),
    #[error("{file}: {source}")]
    Unreadable { file: String, source: ReadError },
    #[error("{0}")]
    Properties(Box<Problem>),
    #[error("{file} has no line {key}=…")]
    NoLine { file: String, key: String },
    #[error("the secrets of a config may have {limit} bytes together")]
    TooLarge { limit: u64 },
}
