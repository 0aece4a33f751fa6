//! The forms in which guests pass the types of `millrace-plugin-types`, which cannot derive wasmtime's traits.
#![expect(dead_code, reason = "wasmtime makes the variants of an enum from their numbers")]

use super::types::Failure;
use millrace_plugin_types::tls;
use wasmtime::component::{ComponentType, Lift};

#[derive(Clone, Copy, ComponentType, Lift)]
#[component(enum)]
#[repr(u8)]
pub(super) enum FieldType {
    #[component(name = "text")]
    Text,
    #[component(name = "password")]
    Password,
    #[component(name = "boolean")]
    Boolean,
    #[component(name = "integer")]
    Integer,
    #[component(name = "texts")]
    Texts,
}

#[derive(ComponentType, Lift)]
#[component(record)]
pub(super) struct Field {
    pub name: String,
    pub kind: FieldType,
    pub required: bool,
    pub default: Option<String>,
    pub documentation: String,
}

#[derive(ComponentType, Lift)]
#[component(record)]
pub(super) struct FieldProblem {
    pub field: String,
    pub reason: String,
}

#[derive(ComponentType, Lift)]
#[component(record)]
pub(super) struct Translation {
    config: Vec<(String, String)>,
    origins: Vec<(String, String)>,
    refused: Vec<FieldProblem>,
}

#[derive(ComponentType, Lift)]
#[component(record)]
pub(super) struct Store {
    pub setting: String,
    pub content: Option<Vec<u8>>,
}

#[derive(ComponentType, Lift)]
#[component(record)]
pub(super) struct Stores {
    pub trusted: Store,
    pub certificate: Store,
    pub key: Store,
    pub password: Store,
}

#[derive(Clone, Copy, ComponentType, Lift)]
#[component(enum)]
#[repr(u8)]
pub(super) enum Verification {
    #[component(name = "none")]
    None,
    #[component(name = "authority")]
    Authority,
    #[component(name = "full")]
    Full,
}

#[derive(Clone, Copy, ComponentType, Lift)]
#[component(enum)]
#[repr(u8)]
pub(super) enum ClientAuth {
    #[component(name = "none")]
    None,
    #[component(name = "requested")]
    Requested,
    #[component(name = "required")]
    Required,
}

impl From<FieldType> for millrace_plugin_types::FieldType {
    fn from(value: FieldType) -> Self {
        match value {
            FieldType::Text => Self::Text,
            FieldType::Password => Self::Password,
            FieldType::Boolean => Self::Boolean,
            FieldType::Integer => Self::Integer,
            FieldType::Texts => Self::Texts,
        }
    }
}

impl From<Field> for millrace_plugin_types::Field {
    fn from(Field { name, kind, required, default, documentation }: Field) -> Self {
        Self { name, kind: kind.into(), required, default, documentation }
    }
}

impl From<Translation> for super::description::Translation {
    fn from(Translation { config, origins, refused }: Translation) -> Self {
        let shortened = |FieldProblem { field, reason }| millrace_plugin_types::FieldProblem {
            field: format!("{field:.500}"),
            reason: format!("{reason:.2000}"),
        };
        Self { config, origins, refused: refused.into_iter().take(100).map(shortened).collect() }
    }
}

impl From<Store> for tls::Store {
    fn from(Store { setting, content }: Store) -> Self {
        Self { setting, content }
    }
}

impl From<Stores> for tls::Stores {
    fn from(Stores { trusted, certificate, key, password }: Stores) -> Self {
        Self { trusted: trusted.into(), certificate: certificate.into(), key: key.into(), password: password.into() }
    }
}

impl From<Verification> for tls::Verification {
    fn from(value: Verification) -> Self {
        match value {
            Verification::None => Self::None,
            Verification::Authority => Self::Authority,
            Verification::Full => Self::Full,
        }
    }
}

impl From<ClientAuth> for tls::ClientAuth {
    fn from(value: ClientAuth) -> Self {
        match value {
            ClientAuth::None => Self::None,
            ClientAuth::Requested => Self::Requested,
            ClientAuth::Required => Self::Required,
        }
    }
}

impl From<tls::TlsFailure> for Failure {
    fn from(tls::TlsFailure { reason, retriable }: tls::TlsFailure) -> Self {
        Self { reason, retriable }
    }
}
