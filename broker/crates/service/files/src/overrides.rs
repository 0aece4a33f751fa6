//! What the command line and the environment set in place of the node file.

use crate::document::text_at_top;
use crate::environment::Environment;
use crate::log_format::LogFormat;
use std::path::{Path, PathBuf};

/// The options of the command line and the environment. They take precedence over the node file.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    /// `--node-id`
    pub node_id: Option<i32>,
    /// `--listen`
    pub listen: Option<String>,
    /// `--advertised`
    pub advertised: Option<String>,
    /// `--http`
    pub http: Option<String>,
    /// `--http-token-file`
    pub http_token_file: Option<PathBuf>,
    /// `--data-dir`
    pub data_dir: Option<PathBuf>,
    /// `--topics`
    pub topics: Option<PathBuf>,
    /// `--log-format`
    pub log_format: Option<LogFormat>,
    /// `--take-over`
    pub take_over: bool,
    /// The variables, over which the options above take precedence.
    pub environment: Environment,
}

impl LogFormat {
    /// Returns the format for the errors of options that cannot be loaded, as far as they name one.
    pub fn despite_errors(file: Option<&Path>, overrides: &Overrides) -> Self {
        let variable = overrides.environment.variables.iter().find(|it| it.table.is_empty() && it.key == Self::KEY);
        // A pipe cannot be read a second time.
        let in_file = || text_at_top(&std::fs::read_to_string(file.filter(|it| it.is_file())?).ok()?, Self::KEY);
        let written = variable.map(|it| it.text().to_owned()).or_else(in_file);
        overrides.log_format.or_else(|| Self::parse(&written?).ok()).unwrap_or_default()
    }
}
