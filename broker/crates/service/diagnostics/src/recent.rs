//! The last lines of the log, in the form that a support bundle has.

use millrace_model::lock;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Mutex;

/// Maximum number of warnings and errors, and that of other lines. So a flood of details does not displace the error
/// that it should explain.
const MAX_LINES: usize = 1000;

static RECENT: Mutex<Recent> = Mutex::new(Recent::new());

struct Recent {
    /// The number of the last line.
    number: u64,
    warnings: VecDeque<(u64, String)>,
    others: VecDeque<(u64, String)>,
    /// All targets that have logged.
    targets: BTreeSet<&'static str>,
}

impl Recent {
    const fn new() -> Self {
        Self { number: 0, warnings: VecDeque::new(), others: VecDeque::new(), targets: BTreeSet::new() }
    }

    fn add(&mut self, is_warning: bool, line: String) {
        let lines = if is_warning { &mut self.warnings } else { &mut self.others };
        if lines.len() == MAX_LINES {
            lines.pop_front();
        }
        self.number += 1;
        lines.push_back((self.number, line));
    }

    fn lines(&self) -> Vec<String> {
        let mut all: Vec<_> = self.warnings.iter().chain(&self.others).collect();
        all.sort_by_key(|(number, _)| *number);
        all.into_iter().map(|(_, line)| line.clone()).collect()
    }
}

/// Keeps a line, which must be redacted already.
pub(crate) fn keep(target: &'static str, is_warning: bool, line: String) {
    let mut recent = lock(&RECENT);
    recent.targets.insert(target);
    recent.add(is_warning, line);
}

/// Returns the targets that have logged.
pub(crate) fn targets() -> BTreeSet<&'static str> {
    lock(&RECENT).targets.clone()
}

/// Returns the last lines of the log in their order. Each is a JSON object without secrets and without records.
pub fn recent_lines() -> Vec<String> {
    lock(&RECENT).lines()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_details_keeps_the_warning_before_it() {
        let mut recent = Recent::new();
        recent.add(false, "start".to_owned());
        recent.add(true, "first warning".to_owned());
        (0..MAX_LINES).for_each(|number| recent.add(false, number.to_string()));
        recent.add(true, "second warning".to_owned());
        let lines = recent.lines();
        assert_eq!(lines[..2], ["first warning", "0"]);
        assert_eq!(lines[MAX_LINES..], ["999", "second warning"]);
    }
}
