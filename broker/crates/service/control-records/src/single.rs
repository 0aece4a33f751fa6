//! Stores one record with headers, as a form describes it.

use super::{RecordService, append};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use json_scan::Json;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::{IngestAnswer, PayloadInput, ProduceRequest};
use millrace_control::requests::invalid;
use millrace_control::{ControlError, required};
use millrace_model::Message;
use millrace_model::record::encode::HeaderSource;
use millrace_schema::Part;

impl RecordService {
    /// Appends one record. Returns when all in-sync replicas have it.
    ///
    /// # Errors
    /// Fails like [`Self::ingest`], or if a part of the record is invalid.
    pub async fn produce(
        &self,
        caller: &Caller,
        topic: &str,
        ProduceRequest { key, value, tombstone, headers, partition, exact }: ProduceRequest,
    ) -> Result<IngestAnswer, ControlError> {
        self.guard.authorize(caller, Operation::Write, Resource::topic(topic))?;
        if value.is_some() == tombstone {
            return Err(invalid("give either `value` or `\"tombstone\": true`; nothing is stored"));
        }
        let mut owned = Vec::new();
        for header in headers {
            let value = header.value.map(|input| bytes_of(input, &format!("header {:.100?}", header.name)));
            owned.push((header.name, value.transpose()?));
        }
        let [of_key, of_value] = Part::BOTH.map(|part| {
            owned.iter().rfind(|(name, _)| name.as_bytes() == part.header()).and_then(|(_, frame)| frame.clone())
        });
        let key = self.stored_form(caller, topic, (Part::Key, exact), of_key, key).await?;
        let value = self.stored_form(caller, topic, (Part::Value, exact), of_value, value).await?;
        let headers: Vec<_> = owned.iter().map(|(name, value)| (name.as_bytes(), value.as_deref())).collect();
        let of_headers = headers.iter().flat_map(|(name, value)| [Some(*name), *value]);
        let size = of_headers.chain([key.as_deref(), value.as_deref()]).flatten().map(<[u8]>::len).sum();
        self.await_quota(caller, size).await?;
        let io = required(&self.io)?;
        let records = vec![(value.as_deref(), HeaderSource::Pairs(&headers))];
        Ok(append::ingest(io, caller, topic, partition, key.as_deref(), records).await?)
    }

    /// Returns a key or a value as the topic stores it.
    async fn stored_form(
        &self,
        caller: &Caller,
        topic: &str,
        (part, is_exact): (Part, bool),
        header: Option<Bytes>,
        input: Option<PayloadInput>,
    ) -> Result<Option<Bytes>, ControlError> {
        let Some(input) = input else { return Ok(None) };
        let is_encoded = matches!(input, PayloadInput::Base64(_));
        let bytes = bytes_of(input, part.name())?;
        Ok(if is_encoded {
            Some(bytes)
        } else {
            self.encode(caller, topic, (part, is_exact), header, vec![bytes]).await?.pop()
        })
    }
}

fn bytes_of(input: PayloadInput, what: &str) -> Result<Bytes, ControlError> {
    let wrong = |form: &str, error: String| {
        invalid(Message::own(format!("the {what} is not {form}: {error}; nothing is stored")))
    };
    match input {
        PayloadInput::Text(text) => Ok(text.into()),
        PayloadInput::Json(text) => {
            Json::parse(text.as_bytes()).map_err(|error| wrong("JSON", error.to_string()))?;
            Ok(text.into())
        }
        PayloadInput::Base64(text) => {
            let digits = Vec::from_iter(text.bytes().filter(|byte| !byte.is_ascii_whitespace()));
            STANDARD.decode(digits).map(Bytes::from).map_err(|error| wrong("Base64", error.to_string()))
        }
    }
}
