//! The fields that a plugin is to hide, and whether a record has had them.
//!
//! An instance says so in log lines of the level `trace` (`plugins/json-scan/src/hiding.rs`). Instances come and go, so the host keeps the result.

use millrace_model::lock;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// Maximum number of fields of an attachment that are kept.
const MOST: usize = 1000;

/// What the instances of an attachment have reported. A field that one of them has found stays found.
#[derive(Debug, Default)]
pub struct FieldReports {
    /// It is sorted. Each topic of a policy has one, and a map would take several times the memory.
    is_found: Mutex<Vec<(String, bool)>>,
    has_changed: AtomicBool,
}

impl FieldReports {
    /// Returns true if a line is a report, and notes it.
    pub(crate) fn note(&self, line: &str) -> bool {
        let (field, is_found) = match line.split_once(": ") {
            Some(("field to hide found", field)) => (field, true),
            Some(("field to hide not found", field)) => (field, false),
            _ => return false,
        };
        let mut all = lock(&self.is_found);
        match all.binary_search_by(|(known, _)| known.as_str().cmp(field)) {
            Ok(at) => all.get_mut(at).into_iter().for_each(|(_, was_found)| *was_found |= is_found),
            Err(_) if all.len() >= MOST => return true,
            Err(at) => {
                all.reserve_exact(1);
                all.insert(at, (field.to_owned(), is_found));
            }
        }
        self.has_changed.store(true, Ordering::Relaxed);
        true
    }

    /// Passes the fields that no record has had to a function, if there were reports since the last call. Calls do not overtake each other.
    pub fn if_changed(&self, absent: impl FnOnce(&[&str])) {
        if self.has_changed.load(Ordering::Relaxed) {
            let all = lock(&self.is_found);
            self.has_changed.store(false, Ordering::Relaxed);
            absent(&Vec::from_iter(all.iter().filter(|(_, is_found)| !is_found).map(|(field, _)| field.as_str())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_instance_does_not_take_back_what_another_one_has_found() {
        let (field_reports, mut calls) = (FieldReports::default(), Vec::new());
        for line in ["not found: a", "not found: b", "found: a", "not found: a", "is another line"] {
            field_reports.note(&format!("field to hide {line}"));
            field_reports.if_changed(|absent| calls.push(absent.concat()));
        }
        assert_eq!(calls, ["a", "ab", "b", "b"]);
    }
}
