//! The schemas that keys and values keep while transforms see only their JSON.

use millrace_schema::Writer;
use millrace_schema::connect::ConnectSchema;
use std::sync::Arc;

/// The schema of a key or a value. Caches know it by its address.
#[derive(Debug)]
pub(crate) struct RecordSchema {
    pub schema: ConnectSchema,
    pub json: String,
    /// The registered schema that the records of a sink have before their transforms.
    pub writer: Option<Arc<Writer>>,
}

impl RecordSchema {
    pub fn new(schema: ConnectSchema, writer: Option<&Arc<Writer>>) -> Arc<Self> {
        Arc::new(Self { json: schema.to_json(), schema, writer: writer.cloned() })
    }
}

/// The schemas of the key and of the value of a record.
pub(crate) type Schemas = [Option<Arc<RecordSchema>>; 2];
