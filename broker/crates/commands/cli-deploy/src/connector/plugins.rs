//! `millrace connector plugins`.

use millrace_api::ErrorKind;
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::or_dash;
use millrace_cli_base::output::{Output, Paint};
use millrace_cli_base::progress::progress;
use millrace_config::client::path_segment;
use serde_json::Value;

fn text(object: &Value, key: &str) -> String {
    object.get(key).and_then(Value::as_str).unwrap_or_default().to_owned()
}

/// Lists the sources and sinks in the plugin store.
pub(super) fn list(connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    let plugins: Vec<Value> = Client::new(connection)?.get("/connector-plugins")?;
    if connection.json {
        return output.json(&plugins);
    }
    let row = |plugin| ["class", "version", "type"].map(|key| text(plugin, key)).into();
    output.table(&["plugin", "version", "type"], plugins.iter().map(row));
    Ok(())
}

/// Shows the settings that a connector with this plugin has.
pub(super) fn settings(plugin: &str, connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    let client = Client::new(connection)?;
    let working = progress("starting the plugin on the broker".to_owned());
    let fields = client.get::<Vec<Value>>(&format!("/connector-plugins/{}/config", path_segment(plugin)));
    working.finish_and_clear();
    let fields = fields.map_err(|error| match error.kind {
        Some(ErrorKind::NotFound) => error.next("list sources and sinks with `millrace connector plugins`"),
        _ => error,
    })?;
    if connection.json {
        return output.json(&fields);
    }
    let row = |field: &Value| {
        let is_required = field.get("required").and_then(Value::as_bool) == Some(true);
        let default = if is_required { "(required)".to_owned() } else { or_dash(text(field, "default_value")) };
        vec![text(field, "name"), text(field, "type").to_lowercase(), default, text(field, "documentation")]
    };
    let (common, own): (Vec<_>, Vec<_>) = fields.iter().partition(|field| text(field, "group") == "Common");
    let head = ["key", "type", "default", "meaning"];
    output.line(output.paint(Paint::Bold, format!("the settings of {plugin}")));
    output.table(&head, own.into_iter().map(row));
    output.line(output.paint(Paint::Bold, "\nthe settings that the broker reads"));
    output.table(&head, common.into_iter().map(row));
    Ok(())
}
