//! Reads a response with server-sent events whose data is JSON.

use super::{Client, MAX_ANSWER, TIMEOUT, parse};
use crate::dial;
use crate::error::CliError;
use crate::output::to_json;
use crate::runtime::in_runtime;
use http_body_util::BodyExt as _;
use millrace_http_client::{Connection, Error as HttpError, full, read_body};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::time::timeout;

/// The time without bytes after which the broker counts as lost. It sends a comment every ten seconds.
const SILENCE: Duration = Duration::from_secs(60);

type EventHandler<'a> = &'a mut dyn FnMut(&[u8]) -> Result<ControlFlow<()>, CliError>;

impl Client {
    /// Lets Ctrl-C end only the events that it is reading, and not the process.
    pub const fn survive_interrupts(&mut self) {
        self.survives_interrupts = true;
    }

    /// Sends a POST request, and calls `handle` with each event as `{"event": NAME, "data": DATA}`, until that breaks.
    ///
    /// # Errors
    /// Fails like [`Client::get`] or like `handle`, and if the response ends before.
    pub fn post_for_events<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
        handle: &mut dyn FnMut(T) -> Result<ControlFlow<()>, CliError>,
    ) -> Result<(), CliError> {
        self.read_events(path, to_json(body)?, &mut |event| handle(parse(event)?))
    }

    fn read_events(&self, path: &str, body: Vec<u8>, handle: EventHandler<'_>) -> Result<(), CliError> {
        let request = self.request("POST", path, "application/json", body)?;
        let stream = dial::stream(self.url.address.to_string(), self.target.http_tls()?);
        let send = async {
            let mut connection = Connection::open(stream.await.map_err(HttpError::Connect)?).await?;
            Ok(connection.send(request.map(|body| full(body.into()))).await?)
        };
        let read = async {
            let failed = |error| self.unreachable(&error, TIMEOUT);
            let response = timeout(TIMEOUT, send).await.unwrap_or(Err(HttpError::TimedOut)).map_err(failed)?;
            if !response.status().is_success() {
                let refusal = read_body(response, MAX_ANSWER).await.map_err(failed)?;
                return Err(self.refused(refusal.status(), refusal.body()));
            }
            let (mut body, mut events) = (response.into_body(), EventParser::default());
            while let Ok(Some(Ok(frame))) = timeout(SILENCE, body.frame()).await {
                for part in frame.into_data().unwrap_or_default().split_inclusive(|byte| *byte == b'\n') {
                    if let Some(event) = events.push(part)?
                        && handle(&event)?.is_break()
                    {
                        return Ok(());
                    }
                }
            }
            let lost = CliError::new(format!("the connection to the broker at {} was lost", self.url.address));
            Err(lost
                .of_class("unavailable")
                .next("run the command again; a broker also ends a response that is not read for 75 s"))
        };
        in_runtime(async {
            tokio::select! {
                biased;
                // Asking for the signal replaces its default action, so the future is made only if it is awaited.
                Ok(()) = async { tokio::signal::ctrl_c().await }, if self.survives_interrupts => {
                    Err(CliError::new("the query was stopped"))
                }
                outcome = read => outcome,
            }
        })
    }
}

#[derive(Default)]
struct EventParser {
    name: Vec<u8>,
    line: Vec<u8>,
}

impl EventParser {
    /// Takes bytes that have a line feed at most at their end. Returns the event that they complete.
    fn push(&mut self, part: &[u8]) -> Result<Option<Vec<u8>>, CliError> {
        self.line.extend_from_slice(part);
        if self.line.len() > MAX_ANSWER {
            return Err(CliError::new(format!("an event of the broker has more than {} MiB", MAX_ANSWER >> 20)));
        }
        if !part.ends_with(b"\n") {
            return Ok(None);
        }
        let line = std::mem::take(&mut self.line);
        if let Some(name) = line.strip_prefix(b"event:") {
            self.name = name.trim_ascii().to_vec();
        }
        Ok(line
            .strip_prefix(b"data:")
            .map(|data| [br#"{"event":""#, self.name.as_slice(), br#"","data":"#, data, b"}"].concat()))
    }
}
