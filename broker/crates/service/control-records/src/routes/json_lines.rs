//! Reads the JSON values in a body. One with JSON Lines can have any size, and is read in parts.

use bytes::Bytes;
use futures::StreamExt;
use millrace_api::ErrorKind;
use millrace_http::{ApiError, Body, BodyDataStream, Counted, MAX_REQUEST};
use millrace_model::{Message, message};
use serde::de::IgnoredAny;
use std::borrow::Cow;
use text_lines::Form;

/// Maximum number of records of a part.
const MOST: usize = 100_000;

/// Values, and the numbers of their lines.
#[derive(Debug, Default)]
pub(crate) struct Part {
    pub lines: Vec<usize>,
    pub values: Vec<Bytes>,
}

/// A body with a value in each line.
pub(crate) struct JsonLines<'a> {
    chunks: BodyDataStream,
    counted: Option<&'a Counted>,
    /// The bytes that have arrived and are in no part yet.
    rest: Bytes,
    is_all: bool,
    /// `None` before the first bytes.
    form: Option<Form>,
    /// The number of the last line that was read.
    line: usize,
}

impl<'a> JsonLines<'a> {
    pub fn new(chunks: BodyDataStream, counted: Option<&'a Counted>) -> Self {
        Self { chunks, counted, rest: Bytes::new(), is_all: false, form: None, line: 0 }
    }

    /// Returns the next values, or `None` at the end. The caller must have dropped the last ones.
    pub async fn next(&mut self) -> Result<Option<Part>, ApiError> {
        loop {
            let part = self.split()?;
            if !part.values.is_empty() || self.is_all {
                return Ok(Some(part).filter(|part| !part.values.is_empty()));
            }
            if self.rest.len() > MAX_REQUEST {
                let line = self.line + 1;
                let reason =
                    message!("line {line} has more than {MAX_REQUEST} bytes; end each record with a line feed");
                return Err(ApiError::new(ErrorKind::TooLarge, reason));
            }
            self.fill().await?;
        }
    }

    /// Returns the bytes that have not arrived yet.
    pub fn into_unread(self) -> BodyDataStream {
        // A stream must not be polled after its end.
        if self.is_all { Body::empty().into_data_stream() } else { self.chunks }
    }

    /// Reads to the end, or until there are more bytes than a line may have.
    async fn fill(&mut self) -> Result<(), ApiError> {
        let mut bytes = std::mem::take(&mut self.rest).to_vec();
        self.counted.inspect(|it| it.keep_only(bytes.len()));
        while bytes.len() <= MAX_REQUEST && !self.is_all {
            let refusal = |error| {
                let refusal = self.counted.and_then(Counted::take_refusal);
                refusal.unwrap_or_else(|| invalid(format!("the body is invalid: {error}")))
            };
            let chunk = self.chunks.next().await.transpose().map_err(refusal)?;
            self.is_all = chunk.is_none();
            bytes.extend_from_slice(&chunk.unwrap_or_default());
        }
        self.rest = bytes.into();
        if self.form.is_none() {
            let form = Form::detect(&self.rest, true).map_err(|error| invalid(format!("the body {error}")))?;
            self.rest = self.rest.slice(self.form.insert(form.unwrap_or_default()).mark()..);
        }
        Ok(())
    }

    /// Takes complete lines from the bytes that have arrived.
    fn split(&mut self) -> Result<Part, ApiError> {
        let mut part = Part::default();
        let mut start = 0;
        while let Some(form) = self.form.as_mut().filter(|_| part.values.len() < MOST)
            && let Some((line, used)) = form.line(self.rest.get(start..).unwrap_or_default(), self.is_all)
        {
            start += used;
            self.line += 1;
            let line = form.to_utf8(line).map_err(|error| invalid(format!("line {} {error}", self.line)))?;
            let Some(value) = text_lines::json_line(&line).map(<[u8]>::trim_ascii) else { continue };
            check(self.line, value)?;
            part.lines.push(self.line);
            part.values.push(match line {
                Cow::Borrowed(_) => self.rest.slice_ref(value),
                Cow::Owned(_) => Bytes::copy_from_slice(value),
            });
        }
        self.rest = self.rest.slice(start..);
        Ok(part)
    }
}

/// Returns the value of a body that is one JSON text.
pub(crate) fn whole(body: &Bytes) -> Result<Bytes, ApiError> {
    let value = match text_lines::to_utf8(body).map_err(|error| invalid(format!("the body {error}")))? {
        Cow::Borrowed(value) => body.slice_ref(value),
        Cow::Owned(value) => value.into(),
    };
    check(1, &value).map(|()| value)
}

fn check(line: usize, value: &[u8]) -> Result<(), ApiError> {
    let reason = match str::from_utf8(value).map(serde_json::from_str::<IgnoredAny>) {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => format!("is not JSON ({error}); correct it"),
        Err(_) => "is not UTF-8; save it as UTF-8".to_owned(),
    };
    Err(invalid(format!("the record in line {line} {reason}, or post it as application/octet-stream")))
}

/// The reason must quote only the request.
pub(crate) fn invalid(reason: String) -> ApiError {
    ApiError::new(ErrorKind::InvalidRequest, Message::own(reason))
}
