//! Files with one `[[schema]]`.

use super::{ExportedFile, safe};
use millrace_metadata::schemas::{SchemaReference, SchemaType, Schemas, Version, qualify};
use serde_json::{Map, Value};

/// Returns the file of the latest version of a subject, and the path at which it expects the text of the schema.
pub fn schema_file(schemas: &Schemas, latest: &Version) -> (ExportedFile, String) {
    let (subject, definition) = (&*latest.subject, &latest.schema.definition);
    let extension = match definition.schema_type {
        SchemaType::Avro => "avsc",
        SchemaType::Protobuf => "proto",
        SchemaType::Json => "json",
    };
    let (mut file, path) =
        (ExportedFile::new("schema", subject), format!("schemas/schema-{}.{extension}", safe(subject)));
    file.table("[[schema]]");
    file.set("subject", subject);
    file.set("path", path.as_str());
    let level = schemas.own_config(subject).and_then(|config| config.compatibility_level);
    file.set("compatibility", level.map(|level| level.name().to_lowercase().replace('_', "-")));
    let mut references = Vec::new();
    for SchemaReference { name, subject, version } in &definition.references {
        let mut fields =
            Map::from_iter([("name", name), ("subject", subject)].map(|(key, it)| (key.into(), it.as_str().into())));
        // In another cluster, the latest version has another number.
        if schemas.latest(&qualify(&latest.schema.context, subject)).is_none_or(|it| it.number != *version) {
            fields.insert("version".to_owned(), (*version).into());
            file.remark(format!(
                "version {version} of {subject} is not its latest, so another cluster needs `millrace schema import`"
            ));
        }
        references.push(Value::Object(fields));
    }
    file.set("references", references);
    if definition.metadata.is_some() || definition.rule_set.is_some() {
        file.notes.push(
            "the file lacks the metadata and the rules of the schema; `millrace schema import` copies them".into(),
        );
    }
    (file, path)
}
