//! The key `references`: other schemas that a JSON Schema uses, as a schema registry lists them.

use jsonschema::{Retrieve, Uri};
use millrace::serde_json::{self, Value};
use std::error::Error;
use toolkit::{Setting, Table};

/// The names and texts of schemas. Each comes after those that it uses.
#[derive(Default)]
pub struct References(Vec<(String, String)>);

impl References {
    pub fn take(table: &mut Table) -> Result<Self, String> {
        let Some(list) = table.take("references") else { return Ok(Self::default()) };
        let read = |reference: &Setting| {
            let mut table = reference.table()?;
            table.allow(&["name", "text"])?;
            Ok((table.require("name")?.text()?.to_owned(), table.require("text")?.text()?.to_owned()))
        };
        list.list()?.iter().map(read).collect::<Result<_, _>>().map(Self)
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(other, _)| other == name).map(|(_, text)| text.as_str())
    }
}

impl Retrieve for References {
    /// The name of a reference is the text of a `$ref`. If that is relative, the library has put a base before it.
    fn retrieve(&self, uri: &Uri<String>) -> Result<Value, Box<dyn Error + Send + Sync>> {
        let uri = uri.as_str();
        let mut endings = uri.match_indices('/').map(|(at, _)| &uri[at + 1..]);
        let text = self.get(uri).or_else(|| endings.find_map(|name| self.get(name)));
        Ok(serde_json::from_str(text.ok_or("`references` does not have it")?)?)
    }
}
