//! The schemas in the topic file of a plugin's project, so that `millrace plugin test` needs no broker for typed records.

use crate::project::Project;
use crate::records::JsonRecord;
use crate::schemas::Schemas;
use millrace_cli_base::error::CliError;
use millrace_cli_topics::json::Bytes;
use millrace_config::kafka_keys::{RecordFormat, SubjectName, TopicSchemas};
use millrace_config::{Problem, Problems};
use millrace_files::schema_file::{parse_schemas, read_schema};
use millrace_files::topic::{SourceFile, TopicFile};
use millrace_registry::format_of;
use millrace_schema::{
    Cached, Catalog, CatalogError, Fetch, Format, Part, Query, Reference, Registered, Schema, SchemaId, Writer, wire,
};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// The latest version of each subject of a file. Their ids count from 1.
#[derive(Debug)]
pub(crate) struct SchemaFiles(BTreeMap<String, Arc<Registered>>);

impl SchemaFiles {
    /// Reads the schemas of a topic file, and those of the files among `others` that have only schemas.
    pub fn read(topic: &TopicFile, others: &[SourceFile]) -> Result<Self, Problems> {
        // By subject: its text, and the names and subjects of all that it uses.
        let (mut texts, mut schemas) = (BTreeMap::<String, (String, Vec<(String, String)>)>::new(), BTreeMap::new());
        for (id, file) in (1..).zip(parse_schemas(others, std::slice::from_ref(topic))?) {
            let failed = |reason: String| -> Problem { file.path.place.problem(reason) };
            let path = Path::new(&file.path.place.file).with_file_name(&file.path.value);
            let text = read_schema(&path).map_err(|error| failed(error.to_string()))?;
            let mut used = Vec::new();
            for reference in &file.references {
                let missing = || {
                    failed(format!("the test needs a [[schema]] for the subject {} in this file", reference.subject))
                };
                let (_, indirect) = texts.get(&reference.subject).ok_or_else(missing)?;
                for one in indirect.iter().cloned().chain([(reference.name.clone(), reference.subject.clone())]) {
                    used.extend(Some(one).filter(|one| !used.contains(one)));
                }
            }
            let references =
                used.iter().filter_map(|(name, subject)| Some(Reference { name, text: &texts.get(subject)?.0 }));
            let schema = Schema::parse(format_of(file.schema_type), &text, &Vec::from_iter(references));
            let schema = Arc::new(schema.map_err(|error| failed(error.to_string()))?);
            schemas.insert(
                file.subject.value.clone(),
                Arc::new(Registered { id, guid: None, schema, tags: file.tags.unwrap_or_default() }),
            );
            texts.insert(file.subject.value, (text, used));
        }
        Ok(Self(schemas))
    }

    /// Encodes the JSON of records as their topic stores it. The first record is in the line `first` of its file.
    pub fn encode(&self, topic: &TopicFile, first: usize, records: &mut [JsonRecord]) -> Result<(), CliError> {
        let settings = TopicSchemas::of(&topic.name.value, &topic.configs());
        for (part, settings) in Part::BOTH.into_iter().zip([&settings.key, &settings.value]) {
            let (SubjectName::Fixed(subject), RecordFormat::Registry) = (&settings.subject, settings.format) else {
                continue;
            };
            let missing =
                || CliError::new(format!("{} has no [[schema]] for the subject {subject}", topic.name.place.file));
            let schema = self.0.get(&**subject).cloned().ok_or_else(missing)?;
            let writer = Writer::new(schema, settings.message.as_deref()).map_err(CliError::new)?;
            for (line, record) in (first..).zip(&mut *records) {
                let json = part.of(&mut record.key, &mut record.value).as_mut();
                let Some(Bytes(json)) = json.filter(|it| wire::read_id(&it.0).is_none()) else { continue };
                let unfit = |error| {
                    CliError::new(format!("test/input.jsonl:{line}: the {} cannot be encoded: {error}", part.name()))
                };
                writer.encode(part, &std::mem::take(json), json).map_err(unfit)?;
            }
        }
        Ok(())
    }

    /// Returns the schemas of a pipeline in the file `own`, which gets the records of `topic`. The two differ for a view.
    pub fn around(self: &Arc<Self>, topic: &TopicFile, own: &TopicFile) -> Schemas {
        Schemas {
            topic: own.name.value.clone(),
            source: topic.name.value.clone(),
            configs: [topic, own].map(|file| (file.name.value.clone(), file.configs())).into(),
            catalogs: [topic, own].map(|file| (file.name.value.clone(), Arc::clone(self) as Arc<dyn Catalog>)).into(),
            gets_results: false,
        }
    }

    fn find(&self, query: &Query) -> Option<Arc<Registered>> {
        let has = |schema: &&Arc<Registered>, id: &SchemaId| *id == SchemaId::Number(schema.id);
        match query {
            Query::Id { id, .. } => self.0.values().find(|schema| has(schema, id)),
            Query::InSubject { subject, id } => self.0.get(&**subject).filter(|schema| has(schema, id)),
            Query::Latest { subject } => self.0.get(&**subject),
        }
        .cloned()
    }
}

impl Catalog for SchemaFiles {
    fn cached(&self, query: &Query) -> Cached {
        self.find(query).map_or(Cached::Absent, Cached::Found)
    }

    fn fetch(&self, query: &Query) -> Fetch<Option<Arc<Registered>>> {
        Box::pin(std::future::ready(Ok(self.find(query))))
    }

    fn register(&self, subject: &str, _: Format, _: &str) -> Fetch<Arc<Registered>> {
        Box::pin(std::future::ready(Err(CatalogError::Refused(format!("a test cannot change {subject}")))))
    }
}

/// If the topic file is typed and has schemas, encodes the JSON of the records under them and returns them. At the follow stage the results stay JSON,
/// because the file does not describe the outputs.
pub(crate) fn encode_input(project: &Project, records: &mut [JsonRecord]) -> Result<Option<Schemas>, CliError> {
    // The records of several inputs arrive as JSON, and the file has only the schemas of one.
    let has_inputs = project.plugin.follow.as_ref().is_some_and(|follow| !follow.inputs.value.is_empty());
    if has_inputs
        || project.file.schemas.is_empty()
        || !TopicSchemas::of(&project.topic, &project.file.configs()).is_typed()
    {
        return Ok(None);
    }
    let files = Arc::new(SchemaFiles::read(&project.file, &[])?);
    files.encode(&project.file, 1, records)?;
    Ok(Some(files.around(&project.file, &project.file)))
}
