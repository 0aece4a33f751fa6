//! The interface of a format that is not read yet.

use crate::schema::Codec;
use crate::{Incompatibility, Reference, SchemaError, TypeId, Types, ValueError};

pub(crate) struct AvroSchema(Types);

impl AvroSchema {
    pub fn parse(_: &str, _: &[Reference<'_>]) -> Result<Self, SchemaError> {
        Err(SchemaError("this format is not supported".to_owned()))
    }

    pub fn incompatibilities(&self, _writer: &Self) -> Vec<Incompatibility> {
        Vec::new()
    }
}

impl Codec for AvroSchema {
    fn canonical(&self) -> String {
        String::new()
    }
    fn normalized(&self) -> String {
        String::new()
    }
    fn types(&self) -> &Types {
        &self.0
    }
    fn root(&self, _: &[i32]) -> Result<TypeId, ValueError> {
        Ok(TypeId(0))
    }
    fn validate(&self, _: TypeId, _: &[u8]) -> Result<(), ValueError> {
        Ok(())
    }
    fn decode(&self, _: TypeId, _: &[u8], _: &mut Vec<u8>) -> Result<(), ValueError> {
        Ok(())
    }
    fn encode(&self, _: TypeId, _: &[u8], _: Option<&[u8]>, _: &mut Vec<u8>) -> Result<(), ValueError> {
        Ok(())
    }
}
