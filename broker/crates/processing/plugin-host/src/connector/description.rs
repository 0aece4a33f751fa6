//! What a connector says about itself. `wit/describe-connector.wit` documents these types.
#![expect(missing_docs, reason = "the interface documents each field")]

use millrace_plugin_types::FieldProblem;
use wasmtime::component::{ComponentType, Lift};

#[derive(Clone, Debug, ComponentType, Lift)]
#[component(variant)]
pub enum Access {
    #[component(name = "read")]
    Read(String),
    #[component(name = "write")]
    Write(String),
    #[component(name = "connect")]
    Connect(Option<String>),
    #[component(name = "listen")]
    Listen(Option<String>),
}

#[derive(Clone, Debug, ComponentType, Lift)]
#[component(record)]
pub struct Need {
    pub setting: String,
    pub access: Access,
}

#[derive(Debug, ComponentType, Lift)]
#[component(record)]
pub struct Description {
    pub needs: Option<Vec<Need>>,
    #[component(name = "reads-json")]
    pub reads_json: bool,
    #[component(name = "has-structs")]
    pub has_structs: bool,
    #[component(name = "reads-envelopes")]
    pub reads_envelopes: bool,
}

#[derive(Debug)]
pub struct Translation {
    pub config: Vec<(String, String)>,
    pub origins: Vec<(String, String)>,
    pub refused: Vec<FieldProblem>,
}
