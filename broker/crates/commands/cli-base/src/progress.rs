//! Shows on stderr that a command is waiting.

use crate::output::Output;
use indicatif::{ProgressBar, ProgressStyle};
use std::time::Duration;

/// Shows that plugins are being compiled, which can take many seconds, also if stderr is no terminal.
pub fn compiling(text: &str, output: &mut Output) -> ProgressBar {
    let working = progress(text.to_owned());
    if working.is_hidden() {
        output.note(text);
    }
    working
}

/// Shows a spinner, if stderr is a terminal.
pub fn progress(text: String) -> ProgressBar {
    let bar = ProgressBar::new_spinner().with_message(text);
    if let Ok(style) = ProgressStyle::with_template("{spinner} {msg} ({elapsed})") {
        bar.set_style(style);
    }
    bar.enable_steady_tick(Duration::from_millis(120));
    bar
}
