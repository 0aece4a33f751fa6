//! `millrace plugin build`: builds a project with the toolchain of its language, and prints the result.

use crate::project::{ProjectOptions, open_sources};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, printable};
use millrace_config::units::show_bytes;

/// `millrace plugin build`
pub fn build(options: &ProjectOptions, output: &mut Output) -> Result<(), CliError> {
    let sources = open_sources(&options.dir)?;
    millrace_toolchains::build(&sources, &mut |note| output.note(printable(note)))?;
    let component = sources.component_path();
    let built = std::fs::metadata(&component);
    let size = built.map_err(|error| CliError::of_path(&component, error))?.len();
    let component = component.display().to_string();
    let line = format!("built {component} ({})", show_bytes(size));
    output.result(output.is_json(), &serde_json::json!({"built": component, "size": size}), line)
}
