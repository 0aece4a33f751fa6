//! Shows what a change destroys or exposes, and asks a person at a terminal before it is made. A script is not asked.

use crate::error::CliError;
use crate::output::Output;
use clap::Args;
use millrace_api::Hazard;

/// The option of the commands that can destroy or expose data.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct Confirmation {
    /// Do not ask before data is destroyed or exposed. Only a terminal asks
    #[arg(short, long)]
    pub yes: bool,
}

impl Confirmation {
    /// Returns true if a person is asked about hazards.
    pub const fn asks(self, output: &Output) -> bool {
        !self.yes && output.is_interactive()
    }

    /// Prints the hazards of a change, and asks whether it is to be made.
    ///
    /// # Errors
    /// Fails unless the answer is yes.
    pub fn confirm(self, hazards: &[Hazard], output: &mut Output) -> Result<(), CliError> {
        if hazards.is_empty() || !self.asks(output) {
            show(hazards, output);
            return Ok(());
        }
        hazards.iter().for_each(|hazard| output.warn(&hazard.text));
        self.ask(output)
    }

    /// Asks whether a change that was shown is to be made.
    ///
    /// # Errors
    /// Fails unless the answer is yes.
    pub fn ask(self, output: &mut Output) -> Result<(), CliError> {
        if !self.asks(output) {
            return Ok(());
        }
        output.note("Make this change? [y/N]");
        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer).map_err(CliError::new)?;
        if ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
            return Ok(());
        }
        Err(CliError::new("the change was not confirmed, and nothing has changed"))
    }
}

/// Prints hazards as warnings, unless the output is for a program.
pub fn show(hazards: &[Hazard], output: &mut Output) {
    if !output.is_json() {
        hazards.iter().for_each(|hazard| output.warn(&hazard.text));
    }
}
