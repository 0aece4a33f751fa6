//! Requests to HTTP services, for a filter, a transform or a router at the stage follow. The attachment needs the grant `network`.
//!
//! Make the plugin's function `async`, and await one request at a time. The broker runs the function for many records at once, but for
//! those with the same key one after the other. It repeats a request while its service is down, so the function never sees that.
//!
//! ```
//! use millrace::http::{self, Request, Response};
//! use millrace::testing::{TestBatch, TestRecord};
//! use millrace::{Change, Record};
//!
//! #[millrace::transform]
//! async fn locate(record: &Record<'_>) -> Result<Change, http::Error> {
//!     let url = format!("https://geo.example.com/places/{}", http::encode(record.value().unwrap_or_default()));
//!     let response = Request::get(url).send().await?;
//!     Ok(if response.status == 200 { Change::Value(response.body) } else { Change::Drop })
//! }
//!
//! # fn main() {
//! let service = |request: Request| Ok(Response { status: 200, body: request.url.into(), ..Response::default() });
//! let batch = TestBatch::from([TestRecord::new().value("Le Mans")]);
//! let change = http::with_service(service, locate(&batch.record(0)));
//! assert_eq!(change, Ok(Change::Value("https://geo.example.com/places/Le%20Mans".into())));
//! # }
//! ```

use crate::bindings::http as host;
use crate::{Batch, Record};
use serde::de::DeserializeOwned;
use std::cell::Cell;
use std::fmt;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

thread_local! {
    /// The request that the running function has just begun to await.
    static REQUEST: Cell<Option<Request>> = const { Cell::new(None) };
    /// The outcome of the request that the running function has awaited.
    static OUTCOME: Cell<Option<Result<Response, Error>>> = const { Cell::new(None) };
}

/// A request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a request does nothing until it is sent"]
pub struct Request {
    /// The method, such as `GET`.
    pub method: String,
    /// The URL, which begins with `http://` or `https://`.
    pub url: String,
    /// The names and values of the headers, without `host` and `content-length`.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
}

impl Request {
    /// Creates a request without headers and without a body.
    pub fn new(method: impl Into<String>, url: impl Into<String>) -> Self {
        Self { method: method.into(), url: url.into(), headers: Vec::new(), body: Vec::new() }
    }

    /// Creates a GET request.
    pub fn get(url: impl Into<String>) -> Self {
        Self::new("GET", url)
    }

    /// Creates a POST request with this body.
    pub fn post(url: impl Into<String>, body: impl Into<Vec<u8>>) -> Self {
        Self { body: body.into(), ..Self::new("POST", url) }
    }

    /// Adds a header.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Sends the request and waits for the whole response. A status such as 404 is no error, and a redirect is not followed.
    ///
    /// # Errors
    /// Fails if the request is not valid or not granted, or if it or its response is too large.
    ///
    /// # Panics
    /// Panics if the function awaits another request at the same time.
    pub async fn send(self) -> Result<Response, Error> {
        assert!(REQUEST.replace(Some(self)).is_none(), "a record can await only one request at a time");
        std::future::poll_fn(|_| OUTCOME.take().map_or(Poll::Pending, Poll::Ready)).await
    }
}

/// A response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The names, in lower case, and the values of the headers.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
}

impl Response {
    /// Returns the first header with this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }

    /// Deserializes the body from JSON.
    ///
    /// # Errors
    /// Fails if the body is not JSON or does not fit `T`.
    pub fn json<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        serde_json::from_slice(&self.body)
    }
}

/// The reason why a request can get no response, however often it is repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error(pub String);

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

/// Percent-encodes a segment of a path, or a value in a query.
pub fn encode(part: impl AsRef<[u8]>) -> String {
    let mut encoded = String::new();
    for &byte in part.as_ref() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(byte.into());
        } else {
            encoded.push_str(&format!("%{byte:02X}"));
        }
    }
    encoded
}

/// Runs a plugin's function in a unit test, where `service` answers its requests.
pub fn with_service<R>(
    mut service: impl FnMut(Request) -> Result<Response, Error>,
    function: impl Future<Output = R>,
) -> R {
    let (mut function, mut outcome) = (pin!(function), None);
    loop {
        match resume(function.as_mut(), outcome) {
            Ok(result) => return result,
            Err(request) => outcome = Some(service(request)),
        }
    }
}

/// Runs a function until it returns, or until it awaits the request in the error.
fn resume<F: Future>(function: Pin<&mut F>, outcome: Option<Result<Response, Error>>) -> Result<F::Output, Request> {
    OUTCOME.set(outcome);
    match (function.poll(&mut Context::from_waker(Waker::noop())), REQUEST.take()) {
        (Poll::Ready(result), _) => Ok(result),
        (Poll::Pending, request) => Err(request.expect("a plugin can await only the requests of millrace::http")),
    }
}

/// Runs a function for each record in the turns that the broker gives them, and returns the results in the order of the records. Only the
/// code that the attributes generate calls this.
#[doc(hidden)]
pub fn run_all<'a, F: Future>(batch: &Batch<'a>, each: impl Fn(Record<'a>) -> F) -> impl Iterator<Item = F::Output> {
    let records: Vec<_> = batch.records().collect();
    host::begin(&Vec::from_iter(records.iter().map(|record| record.key().map(<[u8]>::to_vec))));
    let mut waiting: Vec<Option<Pin<Box<F>>>> = records.iter().map(|_| None).collect();
    let mut results: Vec<Option<F::Output>> = records.iter().map(|_| None).collect();
    while let Some(host::Turn { index, response, failure }) = host::next() {
        let index = index as usize;
        let response = response.map(|host::Response { status, headers, body }| Ok(Response { status, headers, body }));
        let mut function = waiting[index].take().unwrap_or_else(|| Box::pin(each(records[index])));
        match resume(function.as_mut(), response.or(failure.map(|reason| Err(Error(reason))))) {
            Ok(result) => results[index] = Some(result),
            Err(Request { method, url, headers, body }) => {
                host::send(&host::Request { method, url, headers, body });
                waiting[index] = Some(function);
            }
        }
    }
    results.into_iter().map(|result| result.expect("the broker gives each record its turns"))
}
