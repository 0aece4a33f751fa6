//! The references to secrets in the values of a node file.

use millrace_connector_config::ConnectorPolicy;

pub(crate) const NEEDS_REFERENCE: &str =
    "must refer to its secret: write ${env:NAME}, ${file:PATH} or ${file:PATH:KEY}";

/// Replaces the references in a value that has passwords. One that stayed as it is would be a password that anybody can guess.
pub(crate) fn with_secrets(text: &str) -> Result<String, String> {
    let references = text.split("${").skip(1).filter(|rest| rest.contains('}'));
    if references.count() > millrace_secrets::references(text).count() {
        return Err(
            "has a reference of an unknown kind; write ${env:NAME}, ${file:PATH} or ${file:PATH:KEY}".to_owned()
        );
    }
    let mut secrets = Vec::new();
    let text = millrace_secrets::substitute(&ConnectorPolicy::default(), text, &mut secrets)
        .map_err(|error| error.to_string())?;
    if secrets.iter().any(String::is_empty) { Err("refers to a secret that is empty".to_owned()) } else { Ok(text) }
}

/// Like [`with_secrets`], for a value that must not have its secret in clear.
pub(crate) fn referenced_secret(text: &str) -> Result<String, String> {
    if millrace_secrets::has_references(text) { with_secrets(text) } else { Err(NEEDS_REFERENCE.to_owned()) }
}
