//! `millrace plugin inspect`: shows what a component is, and why a broker refuses it.

use super::local::load;
use crate::cli::error::CliError;
use crate::cli::output::Output;
use clap::Args;
use millrace_config::component::read_component;
use millrace_config::units::show_bytes;
use millrace_model::ContentHash;
use millrace_plugin_host::{Direction, Interfaces, Kind};
use std::path::PathBuf;

/// The imports for which a topic file needs a grant, and the grant.
const GRANTS: [(&str, &str); 5] = [
    ("millrace:plugin/clock@", "clock = true"),
    ("millrace:plugin/random@", "random = true"),
    ("millrace:plugin/state@", "stage = \"follow\" and state = \"SIZE\""),
    ("millrace:plugin/table@", "stage = \"follow\" and table.topic = \"TOPIC\""),
    ("wasi:http/", "stage = \"follow\" and network = [\"HOST:PORT\"]"),
];

/// The imports of WASI that need a grant only if they are called. Standard libraries import them anyway.
const GRANTS_IF_CALLED: [(&str, &str); 2] =
    [("wasi:clocks/", "clock = true"), ("wasi:random/random@", "random = true")];

/// `millrace plugin inspect`
#[derive(Clone, Debug, Args)]
pub struct InspectPluginOptions {
    /// The component
    pub file: PathBuf,
}

/// `millrace plugin inspect FILE`
pub fn inspect(options: &InspectPluginOptions, output: &mut Output) -> Result<(), CliError> {
    let file = options.file.display();
    let bytes = read_component(&options.file).map_err(CliError::new)?;
    let (_, plugin) = load(&bytes)?;
    if let Ok(plugin) = &plugin {
        let world = match plugin.kind() {
            Some(Kind::Filter) => "filter-plugin",
            Some(Kind::Transform) => "transform-plugin",
            Some(Kind::Router) => "router-plugin",
            Some(Kind::Aggregate) => "aggregate-plugin",
            None if plugin.direction() == Some(Direction::Source) => "source-connector",
            None => "sink-connector",
        };
        output.line(format!("world    millrace:plugin/{world}"));
    }
    output.line(format!("size     {}", show_bytes(bytes.len() as u64)));
    output.line(format!("hash     {}", ContentHash::of(&bytes)));
    let Interfaces { imports, exports } = Interfaces::of(&bytes);
    // The grants of a connector depend on its config.
    if plugin.as_ref().is_ok_and(|plugin| plugin.kind().is_some()) {
        let is_imported = |(prefix, _): &(&str, &str)| imports.iter().any(|name| name.starts_with(prefix));
        for (_, grant) in GRANTS.into_iter().filter(is_imported) {
            output.line(format!("needs    {grant}"));
        }
        for (_, grant) in GRANTS_IF_CALLED.into_iter().filter(is_imported) {
            output.line(format!("may need {grant}"));
        }
    }
    for (direction, names) in [("imports", imports), ("exports", exports)] {
        for name in names {
            output.line(format!("{direction}  {name}"));
        }
    }
    plugin.map(drop).map_err(|error| CliError::new(format!("a broker refuses {file}: {error}")))
}
