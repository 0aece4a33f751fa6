//! The settings of the converters that use a schema registry, with the keys of Confluent's.

use super::Reader;
use super::classes::{is_outbox_router, simple_name};
use super::fields::{Definition, field};
use millrace_config::client::SECRET_KEYS;
use millrace_config::registries;
use millrace_config::registries::RegistrySettings;
use millrace_metadata::{ConnectorKind, Settings};
use millrace_plugin_types::Field;
use millrace_plugin_types::FieldType::{Boolean, Text};
use std::path::PathBuf;

/// The language of the schemas of a converter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaFormat {
    /// `AvroConverter`.
    Avro,
    /// `ProtobufConverter`.
    Protobuf,
    /// `JsonSchemaConverter`.
    Json,
}

/// The schema with which a source writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaChoice {
    /// That of its records, which it registers. If they have none, it is the latest version.
    Derived,
    /// The latest version of the subject.
    Latest,
    /// The one with this id.
    Id(i32),
}

/// How the subject of a record is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    Topic,
    /// The full name of the record.
    Record,
    /// `TOPIC-`, and the full name of the record.
    TopicAndRecord,
}

/// A converter that uses a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryConverter {
    /// The language of the schemas that a source writes. A sink reads all.
    pub format: SchemaFormat,
    /// The registry of `schema.registry.url`. Without it, that of each topic is used.
    pub registry: Option<RegistrySettings>,
    /// The schema with which a source writes.
    pub choice: SchemaChoice,
    /// Without it, each topic decides.
    pub strategy: Option<SubjectStrategy>,
    /// The full name of the record or the message that a source writes.
    pub message: Option<String>,
    /// `connect.meta.data`.
    pub has_connect_properties: bool,
    /// `wrapper.for.nullables`.
    pub wraps_nullables: bool,
    /// Whether `decimal.format` is `NUMERIC`.
    pub has_numeric_decimals: bool,
}

/// Whether the keys or the values of a connector are converted with a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Typing {
    /// No, because they have another converter.
    Never,
    /// They have no converter, so it depends on each topic.
    ByTopic,
    /// Yes.
    Always(Box<RegistryConverter>),
}

/// What a connector does with the schemas of a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypedSettings {
    /// The settings for keys and for values.
    pub parts: [Typing; 2],
    /// Whether a sink or its transforms need JSON. Otherwise it gets the bytes of a typed topic, unless it has a converter.
    pub reads_json: bool,
    /// Whether all transforms are those of Kafka Connect, which keep the schema beside a payload up to date.
    pub transforms_keep_schemas: bool,
    /// Whether one of them makes the key of the value.
    pub makes_key: bool,
}

impl Typing {
    /// Returns the converter, if the config has one.
    pub fn converter(&self) -> Option<&RegistryConverter> {
        if let Self::Always(converter) = self { Some(converter) } else { None }
    }
}

/// The beginnings of the keys that tell how to reach a registry.
const OF_ACCESS: [&str; 3] = ["schema.registry.", "basic.auth.", "bearer.auth."];

const FIELDS: [Definition; 11] = [
    (
        registries::URL,
        Text,
        None,
        "The addresses of an outside registry. Without it, the registry is that of the topic.",
    ),
    (OF_ACCESS[0], Text, None, "The settings ssl.* for that registry, and the others with this prefix."),
    (OF_ACCESS[1], Text, None, "Its login: user.info is USER:PASSWORD."),
    (OF_ACCESS[2], Text, None, "Its login: token is a token."),
    ("auto.register.schemas", Boolean, Some("true"), "Whether a source registers the schemas of its records."),
    ("use.latest.version", Boolean, Some("false"), "Whether a source writes the latest version of the subject."),
    ("PART.subject.name.strategy", Text, None, "TopicNameStrategy, RecordNameStrategy or TopicRecordNameStrategy."),
    ("connect.meta.data", Boolean, Some("true"), "Whether a schema of Avro gets the names of Connect's types."),
    (
        "wrapper.for.nullables",
        Boolean,
        Some("false"),
        "Whether nullable fields of Protobuf are wrappers, and not optional.",
    ),
    ("decimal.format", Text, Some("BASE64"), "The decimals in JSON Schema: BASE64 or NUMERIC."),
    ("millrace.http.allow.plaintext", Boolean, Some("false"), "Whether the login may go to the registry without TLS."),
];

/// The keys of Confluent that would change what is read or written, each with the ends of the values that ask for what happens anyway, and the way out.
const LIMITS: [(&str, &[&str], &str); 7] = [
    ("use.schema.guid", &[], "name the schema with use.schema.id"),
    ("use.latest.with.metadata", &[], "name the schema with use.schema.id"),
    ("context.name.strategy", &["NullContextNameStrategy"], "give the topics confluent.schema.validation.context.name"),
    ("rule.executors", &[], "rules do not run here; add a transform that does the same"),
    (
        "PART.schema.id.serializer",
        &["PrefixSchemaIdSerializer"],
        "a source writes the id before the payload; remove the key",
    ),
    (
        "PART.schema.id.deserializer",
        &["DualSchemaIdDeserializer", "PrefixSchemaIdDeserializer"],
        "each record must name its schema",
    ),
    ("object.additional.properties", &["false"], "no column could be added later; remove the key"),
];

/// Returns the definitions of the settings.
pub(super) fn fields() -> impl Iterator<Item = Field> {
    ["key", "value"].into_iter().flat_map(|part| {
        FIELDS
            .iter()
            .map(field)
            .map(move |it| Field { name: format!("{part}.converter.{}", it.name.replace("PART", part)), ..it })
    })
}

fn of_converter(key: &str) -> Option<&str> {
    key.strip_prefix("key.converter.").or(key.strip_prefix("value.converter."))
}

/// Returns true if a setting decides how a converter reaches its registry.
pub fn is_of_registry_access(key: &str) -> bool {
    of_converter(key).is_some_and(|key| OF_ACCESS.iter().any(|start| key.starts_with(start)))
}

/// Returns true if a setting of a converter has a password, a token or a private key.
pub fn is_registry_secret(key: &str, text: &str) -> bool {
    let mut names = registries::SECRETS.iter().chain(&SECRET_KEYS).chain(&["secret"]);
    is_of_registry_access(key)
        && (names.any(|name| key.ends_with(name)) || text.contains('@') || text.contains("PRIVATE KEY"))
}

/// Returns the files that the converters read for TLS.
pub(super) fn registry_files(settings: &Settings) -> Vec<PathBuf> {
    let mut reader = Reader::new(settings);
    let converters = ["key", "value"].map(|part| reader.converter(ConnectorKind::Sink, part).2);
    converters.iter().filter_map(|it| it.converter()?.registry.as_ref()).flat_map(|it| it.tls.files()).collect()
}

impl Reader<'_> {
    pub(super) fn registry_converter(&mut self, part: &str, format: SchemaFormat) -> RegistryConverter {
        let key = |name: &str| format!("{part}.converter.{}", name.replace("PART", part));
        for (name, allowed, way_out) in LIMITS {
            if self.text(&key(name)).is_some_and(|text| !allowed.iter().any(|end| text.ends_with(end))) {
                self.complain(&key(name), format!("not supported: {way_out}"));
            }
        }
        let registry = self.text(&key(registries::URL)).map(|_| RegistrySettings::read(&self.below(&key(""))));
        let registry = registry.map(|read| read.map_err(|error| error.into_problem_of_properties("")));
        let registry = registry.and_then(|read| read.map_err(|it| self.complain(&key(&it.field), it.reason)).ok());
        // Confluent's default of -1 chooses no schema.
        let id = self.integer(&key("use.schema.id"), -1, i32::MAX.into()).filter(|id| *id >= 0);
        let registers = self.flag(&key("auto.register.schemas"));
        let uses_latest = self.flag(&key("use.latest.version"));
        let derives = registers != Some(false) && uses_latest != Some(true);
        let strategy = |class: &str| match class.rsplit('.').next() {
            Some("TopicNameStrategy") => Ok(Some(SubjectStrategy::Topic)),
            Some("RecordNameStrategy") => Ok(Some(SubjectStrategy::Record)),
            Some("TopicRecordNameStrategy") => Ok(Some(SubjectStrategy::TopicAndRecord)),
            Some("AssociatedNameStrategy") => Ok(None),
            _ => Err("must be TopicNameStrategy, RecordNameStrategy or TopicRecordNameStrategy".to_owned()),
        };
        RegistryConverter {
            format,
            registry,
            choice: id.map_or(if derives { SchemaChoice::Derived } else { SchemaChoice::Latest }, SchemaChoice::Id),
            strategy: self.parsed(&key("PART.subject.name.strategy"), strategy).flatten(),
            message: self.text(&key("message")).map(str::to_owned),
            has_connect_properties: self.flag(&key("connect.meta.data")).unwrap_or(true),
            wraps_nullables: self.flag(&key("wrapper.for.nullables")).unwrap_or(false),
            has_numeric_decimals: self.choice(&key("decimal.format"), &[("BASE64", false), ("NUMERIC", true)])
                == Some(true),
        }
    }

    pub(super) fn typed_settings(&self, parts: [Typing; 2], has_plugins: bool) -> TypedSettings {
        TypedSettings {
            parts,
            reads_json: self.traits.reads_json || has_plugins,
            transforms_keep_schemas: self.transforms_read_schemas(),
            makes_key: self
                .transform_classes()
                .iter()
                .any(|it| simple_name(it) == "ValueToKey" || is_outbox_router(it)),
        }
    }
}
