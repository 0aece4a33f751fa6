//! `millrace plugin inspect`: shows what a component is, and why a broker refuses it.

use super::load;
use crate::cli::arguments::InspectPluginOptions;
use crate::cli::error::CliError;
use crate::cli::output::Output;
use crate::config::bundle::read_component;
use crate::config::units::show_bytes;
use millrace_model::ContentHash;
use millrace_plugin_host::{Direction, Interfaces, Kind};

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
    for (direction, names) in [("imports", imports), ("exports", exports)] {
        for name in names {
            output.line(format!("{direction}  {name}"));
        }
    }
    plugin.map(drop).map_err(|error| CliError::new(format!("a broker refuses {file}: {error}")))
}
