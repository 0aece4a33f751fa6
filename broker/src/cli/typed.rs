//! Typed records in the commands: they are printed as JSON, and JSON is encoded under the subject of their topic.

use super::client::{Client, Connection};
use super::error::CliError;
use super::kafka::{Kafka, Record};
use super::output::{MOST_LISTED, Output, printable};
use super::schema::catalog_of_topic;
use millrace_api::path_segment;
use millrace_config::kafka_keys::{RecordFormat, SubjectName, TopicSchemas};
use millrace_protocol::ErrorCode;
use millrace_schema::{Lookups, Part, ReadError, Writer, wire};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns the configs of a topic, or at least those about its schemas.
pub async fn configs_of(
    kafka: &mut Kafka,
    http: &Connection,
    topic: &str,
) -> Result<BTreeMap<String, String>, CliError> {
    match kafka.topic_configs(topic).await {
        // READ and WRITE do not include DESCRIBE_CONFIGS. A broker of Kafka or of an earlier release has no typed topics.
        Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
            let path = format!("/v1/topics/{}/formats", path_segment(topic));
            Ok(Client::new(http).and_then(|client| client.get(&path)).unwrap_or_default())
        }
        configs => Ok(configs?),
    }
}

fn is_typed(schemas: &TopicSchemas, part: Part) -> bool {
    part.of(&schemas.key, &schemas.value).format == RecordFormat::Registry
}

/// Turns the typed keys and values of a topic into JSON.
pub struct Reader<'a> {
    http: &'a Connection,
    topic: String,
    /// Whether it also tries the records of a topic that does not say what they are. That is for people, not for programs.
    guesses: bool,
    /// It is loaded for the first record that seems to be typed.
    known: Option<(TopicSchemas, Lookups)>,
    /// The number of keys and values that could not be decoded.
    failures: usize,
}

impl<'a> Reader<'a> {
    pub fn new(http: &'a Connection, topic: &str, guesses: bool) -> Self {
        Self { http, topic: topic.to_owned(), guesses, known: None, failures: 0 }
    }

    /// Replaces typed keys and values by their JSON. One that cannot be decoded stays, with a note.
    ///
    /// # Errors
    /// Fails if the topic is typed and its registry gives no answer.
    pub async fn decode(
        &mut self,
        kafka: &mut Kafka,
        records: &mut [Record],
        output: &mut Output,
    ) -> Result<(), CliError> {
        for record in records {
            if let Err(reason) = self.decode_one(kafka, record).await?
                && self.failures < MOST_LISTED
            {
                output.note(printable(&format!("note: {reason}; it stays bytes")));
                self.failures += 1;
            }
        }
        Ok(())
    }

    /// Like [`Self::decode`] for one record, but returns the reason if its key or its value stays.
    pub async fn decode_one(&mut self, kafka: &mut Kafka, record: &mut Record) -> Result<Result<(), String>, CliError> {
        let mut outcome = Ok(());
        for part in Part::BOTH {
            match self.json_of(kafka, record, part).await? {
                Ok(None) => {}
                Ok(json) => *part.of(&mut record.key, &mut record.value) = json,
                Err(error) => {
                    outcome = Err(format!(
                        "the {} at {}:{} cannot be decoded: {error}",
                        part.name(),
                        record.partition,
                        record.offset
                    ))
                }
            }
        }
        Ok(outcome)
    }

    async fn json_of(
        &mut self,
        kafka: &mut Kafka,
        record: &Record,
        part: Part,
    ) -> Result<Result<Option<Vec<u8>>, ReadError>, CliError> {
        let header = record.headers.iter().rfind(|(name, _)| name.as_bytes() == part.header());
        let (bytes, header) = (part.of(&record.key, &record.value), header.and_then(|(_, frame)| frame.as_deref()));
        let Some(bytes) = bytes.as_deref().filter(|it| wire::read_id(header.unwrap_or(it)).is_some()) else {
            return Ok(Ok(None));
        };
        let (schemas, lookups) = match &mut self.known {
            Some(known) => known,
            none => {
                let schemas = TopicSchemas::of(&self.topic, &configs_of(kafka, self.http, &self.topic).await?);
                let lookups = Lookups::new(catalog_of_topic(self.http, &self.topic)?, Arc::clone(&schemas.context));
                none.insert((schemas, lookups))
            }
        };
        if is_typed(schemas, part) {
            return match lookups.json_of(part, bytes, header).await {
                Err(error @ ReadError::Catalog(_)) => Err(CliError::new(error).next("--raw prints the bytes")),
                json => Ok(json.map(Some)),
            };
        }
        if !self.guesses || part.of(&schemas.key, &schemas.value).is_declared {
            return Ok(Ok(None));
        }
        let json = lookups.json_of(part, bytes, header).await;
        self.guesses = !matches!(json, Err(ReadError::Catalog(_)));
        Ok(Ok(json.ok()))
    }
}

/// Turns JSON into the typed keys and values of a topic.
pub struct Encoder {
    topic: String,
    schemas: TopicSchemas,
    lookups: Lookups,
    writers: [Option<Writer>; 2],
}

impl Encoder {
    /// Returns `None` if the topic with these configs is not typed.
    pub fn new(http: &Connection, topic: &str, configs: &BTreeMap<String, String>) -> Result<Option<Self>, CliError> {
        let schemas = TopicSchemas::of(topic, configs);
        if !schemas.is_typed() {
            return Ok(None);
        }
        let lookups = Lookups::new(catalog_of_topic(http, topic)?, Arc::clone(&schemas.context));
        Ok(Some(Self { topic: topic.to_owned(), schemas, lookups, writers: [None, None] }))
    }

    /// Replaces JSON by its bytes under the latest version of the subject. Bytes that already name a schema stay. Returns the reason if it does not fit.
    ///
    /// # Errors
    /// Fails if there is no such schema.
    pub async fn encode(&mut self, part: Part, bytes: &mut Option<Vec<u8>>) -> Result<Result<(), String>, CliError> {
        let Some(json) = bytes.as_mut().filter(|it| is_typed(&self.schemas, part) && wire::read_id(it).is_none())
        else {
            return Ok(Ok(()));
        };
        let (settings, name, [key, value]) =
            (part.of(&self.schemas.key, &self.schemas.value), part.name(), &mut self.writers);
        let writer = match (part.of(key, value), &settings.subject) {
            (Some(writer), _) => writer,
            (none, SubjectName::Fixed(subject)) => {
                let latest = self.lookups.until_known(|it| it.latest(subject, settings.message.as_deref())).await;
                let next =
                    format!("`millrace schema register {subject} FILE` registers one; --raw stores bytes as they are");
                none.insert(
                    latest.map_err(|error| CliError::new(format!("the {name} has no schema: {error}")).next(next))?,
                )
            }
            (None, SubjectName::ByRecord(_)) => {
                let error = CliError::new(format!("the subjects of {} are named after records", self.topic));
                return Err(error.next(format!("name the one for JSON with its config millrace.{name}.subject")));
            }
        };
        let mut encoded = Vec::new();
        let outcome = writer.encode(part, json, &mut encoded).map(|()| *json = encoded);
        Ok(outcome.map_err(|error| format!("the {name} cannot be encoded: {error}")))
    }
}
