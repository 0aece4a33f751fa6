//! The tables `[[schema]]`, in a topic file or in a file of their own. Each describes the latest version of one subject.
//!
//! ```toml
//! [[schema]]
//! subject = "orders-value"             # in a topic file, the default is that of its values, or with of = "key" of its keys
//! path = "order.avsc"                  # relative to this file
//! format = "avro"                      # or "protobuf", "json"; the default follows from .avsc, .proto and .json
//! compatibility = "full"               # the default is that of the subject's context
//! normalize = true                     # as the parameter of the registry's API
//! references = [{ name = "shop.Address", subject = "address", version = 2 }]
//! tags = { "**.ssn" = ["PII"] }        # the default is those of the version before it
//! ```
//!
//! A table with `version = N` describes an earlier version instead. References to that number in the same files mean its schema.

use crate::document::{Document, Located, Section, has_key};
use crate::source_file::SourceFile;
use crate::topic::TopicFile;
use itertools::Itertools as _;
use millrace_config::kafka_keys::{SubjectName, TopicSchemas};
use millrace_config::{FileLocation, Problem, Problems};
use millrace_metadata::schemas::{Compatibility, DEFAULT_CONTEXT, SchemaReference, SchemaType, qualify, split};
use millrace_model::IntoOrdered as _;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The most bytes that are read of a schema. The largest one has a quarter of them, unless it is UTF-16.
const LARGEST: u64 = 4 << 20;
/// The version of a reference that names none.
pub const LATEST: i32 = -1;
/// The place of the table without a version among those of its subject.
const UNNUMBERED: i32 = i32::MAX;

/// One `[[schema]]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaFile {
    /// The subject, with its context.
    pub subject: Located<String>,
    /// The file with the schema, relative to that of the table.
    pub path: Located<String>,
    /// Its language.
    pub schema_type: SchemaType,
    /// The level of the subject.
    pub compatibility: Option<Compatibility>,
    /// Whether the schema is normalized, even if the config of the subject does not say so.
    pub normalize: bool,
    /// The schemas that it uses directly.
    pub references: Vec<SchemaReference>,
    /// The number by which the files know this version, unless the table describes the latest one.
    pub version: Option<i32>,
    /// The tags of its metadata, by patterns for the names of fields.
    pub tags: Option<BTreeMap<String, BTreeSet<String>>>,
}

/// Returns true if a text has `[[schema]]` and describes nothing else, even if it is invalid.
pub fn describes_schemas(text: &str) -> bool {
    text.contains("schema")
        && has_key(text, "schema")
        && !["topic", "connector", "user", "role", "quota"].iter().any(|it| has_key(text, it))
}

/// A text that names no language of schemas.
#[derive(Debug, thiserror::Error)]
#[error("must be avro, protobuf or json")]
pub struct UnknownSchemaType;

/// Returns the language with this name.
pub fn type_named(name: &str) -> Result<SchemaType, UnknownSchemaType> {
    match &*name.to_ascii_lowercase() {
        "avro" => Ok(SchemaType::Avro),
        "protobuf" => Ok(SchemaType::Protobuf),
        "json" => Ok(SchemaType::Json),
        _ => Err(UnknownSchemaType),
    }
}

/// Returns the language of a file by the end of its name.
pub fn type_of_path(path: &Path) -> Option<SchemaType> {
    match &*path.extension()?.to_str()?.to_ascii_lowercase() {
        "avsc" => Some(SchemaType::Avro),
        "proto" => Some(SchemaType::Protobuf),
        "json" => Some(SchemaType::Json),
        _ => None,
    }
}

/// The reason why the file of a schema cannot be read.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum SchemaFileError {
    #[error("{0}: {1}")]
    Io(PathBuf, #[source] io::Error),
    #[error("{0}: the file has 4 MiB or more, and a schema can have 1 MiB")]
    TooLarge(PathBuf),
    #[error("{0}: the file {1}")]
    NotText(PathBuf, #[source] text_lines::NotText),
    #[error("{0}: the file is empty")]
    Empty(PathBuf),
}

/// Returns the text of a schema, the same however an editor has saved it. It blocks.
pub fn read_schema(path: &Path) -> Result<String, SchemaFileError> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(LARGEST).read_to_end(&mut bytes));
    if read.map_err(|error| SchemaFileError::Io(path.to_owned(), error))? as u64 == LARGEST {
        return Err(SchemaFileError::TooLarge(path.to_owned()));
    }
    let text = text_lines::to_text(&bytes).map_err(|error| SchemaFileError::NotText(path.to_owned(), error))?;
    if text.trim().is_empty() {
        return Err(SchemaFileError::Empty(path.to_owned()));
    }
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Returns the schemas of the topic files and of the schema files among `files`, each after those that it refers to.
///
/// # Errors
/// Fails with all problems of the schema files, if two tables describe the same subject, and for references in a circle.
pub fn parse_schemas(files: &[SourceFile], topics: &[TopicFile]) -> Result<Vec<SchemaFile>, Problems> {
    let mut all = Vec::from_iter(topics.iter().flat_map(|topic| &topic.schemas).cloned());
    let mut problems = Vec::new();
    for file in files.iter().filter(|file| describes_schemas(&file.text)) {
        let document = Document::new(&file.file, &file.text);
        all.extend(document.read(|root| read(root, None)).unwrap_or_default());
        problems.extend(document.into_problems());
    }
    let mut places = BTreeMap::<_, &FileLocation>::new();
    for SchemaFile { subject: Located { value: subject, place }, version, .. } in &all {
        if let Some(FileLocation { file, line, .. }) = places.insert((subject, version), place) {
            let version = version.map(|number| format!("version {number} of ")).unwrap_or_default();
            problems.push(place.problem(format!("{file}:{line} already describes {version}the subject {subject}")));
        }
    }
    Problems::check(problems)?;
    Ok(sorted(all)?)
}

/// The tables of a subject keep the order of their versions.
fn sorted(all: Vec<SchemaFile>) -> Result<Vec<SchemaFile>, Problem> {
    let key = |schema: &SchemaFile| (schema.subject.value.clone(), schema.version.unwrap_or(UNNUMBERED));
    let mut waiting = all.into_iter().map(|schema| (key(&schema), schema)).into_map();
    let (described, mut done) = (waiting.keys().cloned().into_set(), Vec::new());
    while let Some(first) = waiting.values().next() {
        let waits_up_to =
            |subject: &str, last| waiting.range((subject.to_owned(), 0)..=(subject.to_owned(), last)).next().is_some();
        let is_ready = |(own, number): &(String, i32), schema: &SchemaFile| {
            let mut used = schema.references.iter().map(|it| (qualify(split(own).0, &it.subject), it.version));
            !waits_up_to(own, number - 1)
                && used.all(|used| match &used {
                    _ if described.contains(&used) => !waiting.contains_key(&used),
                    // A schema can use an earlier version of its own subject.
                    (subject, version) => !waits_up_to(subject, UNNUMBERED) || subject == own && *version != LATEST,
                })
        };
        let ready = Vec::from_iter(waiting.iter().filter(|(key, it)| is_ready(key, it)).map(|(key, _)| key.clone()));
        if ready.is_empty() {
            let subjects = waiting.keys().take(10).map(|(subject, _)| subject.as_str()).join(", ");
            return Err(first
                .subject
                .place
                .problem(format!("the references of these subjects lead into a circle: {subjects}")));
        }
        done.extend(ready.iter().filter_map(|key| waiting.remove(key)));
    }
    Ok(done)
}

/// Reads the tables of a file. `topic` has the settings of the topic that it describes.
pub(crate) fn read(root: &Section<'_, '_>, topic: Option<&TopicSchemas>) -> Vec<SchemaFile> {
    let read = |section: Section<'_, '_>| {
        let schema = table(&section, topic);
        section.finish();
        schema
    };
    root.tables("schema").into_iter().filter_map(read).collect()
}

fn table(section: &Section<'_, '_>, topic: Option<&TopicSchemas>) -> Option<SchemaFile> {
    let subject = subject(section, topic);
    section.require("path", "missing: name the file of the schema, such as path = \"order.avsc\"");
    let (path, named) = (section.text("path"), section.parsed("format", type_named));
    let implied = path.as_ref().and_then(|path| type_of_path(path.value.as_ref()));
    if path.is_some() && implied.is_none() {
        section.require(
            "format",
            "missing: the path does not end in .avsc, .proto or .json, so write avro, protobuf or json",
        );
    }
    let compatibility = section.parsed("compatibility", |name| {
        let levels = Compatibility::ALL.map(|level| level.name().to_lowercase().replace('_', "-")).join(", ");
        Compatibility::named(name).ok_or_else(|| format!("must be one of {levels}"))
    });
    let normalize = section.is_on("normalize");
    let references = section.tables("references").into_iter().filter_map(reference).collect();
    let (version, tags) = (version(section, topic.is_some()), tags(section));
    Some(SchemaFile {
        subject: subject?,
        path: path?,
        schema_type: named.map(|it| it.value).or(implied)?,
        compatibility: compatibility.map(|level| level.value),
        normalize,
        references,
        version,
        tags,
    })
}

fn version(section: &Section<'_, '_>, is_in_topic_file: bool) -> Option<i32> {
    let version = section.integer("version", 1, (UNNUMBERED - 1).into())?;
    if is_in_topic_file {
        section.complain("version", "a topic file has only latest versions; move this table into a file of its own");
    } else if section.has("compatibility") {
        section.complain("compatibility", "the level belongs to the table of the subject that has no version");
    }
    Some(version.value)
}

fn tags(section: &Section<'_, '_>) -> Option<BTreeMap<String, BTreeSet<String>>> {
    let tags = serde_json::from_value(section.json("tags")?.value);
    tags.map_err(|_| section.complain("tags", "write a list for each pattern, as in { \"**.ssn\" = [\"PII\"] }")).ok()
}

fn subject(section: &Section<'_, '_>, topic: Option<&TopicSchemas>) -> Option<Located<String>> {
    let context = topic.map_or(DEFAULT_CONTEXT, |topic| &topic.context);
    let named = section.text("subject").map(|name| Located { value: qualify(context, &name.value), place: name.place });
    let Some(topic) = topic else {
        section.require("subject", "missing: write subject = \"NAME\"; only a topic file has a default");
        return named;
    };
    let part = section.parsed("of", |part| match part {
        "key" => Ok(&topic.key),
        "value" => Ok(&topic.value),
        _ => Err("must be key or value".to_owned()),
    });
    if section.has("subject") {
        if part.is_some() {
            section.complain("of", "it only chooses the default subject; remove one of both keys");
        }
        return named;
    }
    match &part.map_or(&topic.value, |part| part.value).subject {
        SubjectName::Fixed(subject) => Some(Located { value: subject.to_string(), place: section.place() }),
        SubjectName::ByRecord(_) => {
            section.complain("subject", "missing: the subjects of this topic are named after their records");
            None
        }
    }
}

fn reference(section: Section<'_, '_>) -> Option<SchemaReference> {
    section.require("name", "missing: write the name of the Avro type, the path of the import, or the URL of the $ref");
    let [name, subject] = ["name", "subject"].map(|key| section.text(key).map(|text| text.value));
    let version = section.integer("version", 1, i32::MAX.into()).map_or(LATEST, |version| version.value);
    section.finish();
    Some(SchemaReference { subject: subject.or_else(|| name.clone())?, name: name?, version })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic::parse_all;

    fn subjects(texts: &[&str]) -> Result<Vec<String>, String> {
        let file = |(at, text): (usize, &&str)| SourceFile { file: format!("{at}.toml"), text: (*text).to_owned() };
        let files: Vec<_> = texts.iter().enumerate().map(file).collect();
        let all = parse_all(&files).and_then(|topics| parse_schemas(&files, &topics)).map_err(|it| it.to_string())?;
        Ok(all.into_iter().map(|schema| schema.subject.value).collect())
    }

    #[test]
    fn subjects_default_to_those_of_the_topic_and_follow_their_references() {
        let topic = "[topic]\nname = 'a'\nconfig = { 'confluent.schema.validation.context.name' = 'eu' }\n\
                     [[schema]]\npath = 'v.proto'\nreferences = [{ name = 'z.proto' }]\n[[schema]]\nof = 'key'\npath = 'k.AVSC'";
        let found = subjects(&[topic, "[[schema]]\nsubject = ':.eu:z.proto'\npath = 'z'\nformat = 'protobuf'"]);
        assert_eq!(found.unwrap(), [":.eu:a-key", ":.eu:z.proto", ":.eu:a-value"]);
    }

    #[test]
    fn a_mistake_is_named_with_its_line() {
        let a = "[[schema]]\nsubject = 'a'\npath = 'a.avsc'\n";
        for (text, expected) in [
            ("[[schema]]\npath = 'a.avsc'".to_owned(), "0.toml:1: schema[0].subject: missing"),
            ("[schema]\npath = 'a.avsc'".to_owned(), "written [[schema]]"),
            (a.replace(".avsc", ".txt"), "schema[0].format: missing"),
            (format!("{a}compatibility = 'both'"), "0.toml:4: schema[0].compatibility: must be one of none, backward,"),
            (format!("{a}references = [{{ name = 'a' }}]"), "lead into a circle: a"),
            (format!("{a}references = [{{ name = 'b', versoin = 1 }}]"), "did you mean version?"),
            (format!("{a}version = 1\n{a}version = 1"), "already describes version 1 of the subject a"),
            (format!("{a}version = 1\ncompatibility = 'full'"), "the table of the subject that has no version"),
            (format!("{a}tags = ['PII']"), "schema[0].tags: write a list for each pattern"),
            (format!("{a}{a}"), "0.toml:5: schema[1].subject: 0.toml:2 already describes the subject a"),
        ] {
            let refusal = subjects(&[&text]).unwrap_err();
            assert!(refusal.contains(expected), "{refusal}");
        }
    }
}
