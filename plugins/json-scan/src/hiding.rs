//! What the plugins that hide fields do so that no clear text passes unnoticed.
//!
//! A change event has its row twice, so a path into `after` also hides the field in `before`. And the broker learns which paths have matched nothing.

use super::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8};

/// Returns the path into `before` for one into `after`.
fn twin(path: &Path) -> Option<Path> {
    let at = usize::from(path.names[0] == "payload");
    (path.names.len() > at + 1 && path.names[at] == "after").then(|| {
        let mut names = path.names.clone();
        "before".clone_into(&mut names[at]);
        Path { text: path.text.replacen("after", "before", 1), names }
    })
}

/// Returns the paths into `before` that these imply and do not cover, each with the position of its path into `after`.
pub fn implied(paths: &[Path]) -> Vec<(usize, Path)> {
    let is_new = |new: &Path| !paths.iter().any(|old| old.names.iter().zip(&new.names).all(|(a, b)| a == b));
    paths.iter().enumerate().filter_map(|(at, path)| Some((at, twin(path).filter(is_new)?))).collect()
}

/// Returns true if a text has the name `op`, as every change event has near its end.
pub fn is_change_event(text: &[u8]) -> bool {
    text.windows(4).rev().any(|window| window == br#""op""#)
}

/// The paths of a config that an instance has found in records.
#[derive(Debug)]
pub struct SeenPaths {
    /// The paths with their states.
    paths: Vec<(String, AtomicU8)>,
    has_news: AtomicBool,
}

// The states of a path. They only move forward.
const UNSEEN: u8 = 0;
const REPORTED_ABSENT: u8 = 1;
const SEEN: u8 = 2;
const SETTLED: u8 = 3;

impl SeenPaths {
    /// Watches these paths. It leaves out one into `before` that has its counterpart, because most tables have only their key there.
    pub fn new(paths: &[Path]) -> Self {
        let twins: Vec<_> = paths.iter().filter_map(twin).collect();
        let state = |path: &Path| if twins.iter().any(|twin| twin.names == path.names) { SETTLED } else { UNSEEN };
        Self {
            paths: paths.iter().map(|path| (path.text.clone(), state(path).into())).collect(),
            has_news: true.into(),
        }
    }

    /// Notes that a record has the field of the path at this position, even if it is null.
    #[inline]
    pub fn note(&self, at: usize) {
        if let Some((_, state)) = self.paths.get(at).filter(|(_, state)| state.load(Relaxed) < SEEN) {
            state.store(SEEN, Relaxed);
            self.has_news.store(true, Relaxed);
        }
    }

    /// Tells the broker what it does not know yet. Call it after each record that is not rejected. `log` must write at the level `trace`
    /// (`broker/crates/processing/plugin-host/src/field_reports.rs`).
    #[inline]
    pub fn report(&self, log: fn(&str)) {
        if self.has_news.load(Relaxed) {
            self.report_news(log);
        }
    }

    #[cold]
    fn report_news(&self, log: fn(&str)) {
        self.has_news.store(false, Relaxed);
        for (path, state) in &self.paths {
            let (next, prefix) = match state.load(Relaxed) {
                UNSEEN => (REPORTED_ABSENT, "field to hide not found: "),
                SEEN => (SETTLED, "field to hide found: "),
                _ => continue,
            };
            state.store(next, Relaxed);
            log(&[prefix, path].concat());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    fn paths(texts: &[&str]) -> Vec<Path> {
        texts.iter().map(|text| Path::try_from((*text).to_owned()).unwrap()).collect()
    }

    #[test]
    fn a_path_into_after_implies_the_one_into_before_unless_the_config_covers_that() {
        let named = paths(&["after", "a.after.b", "payload.after.c", "before.d", "after.d.e", "after.after"]);
        let implied: Vec<_> = implied(&named).into_iter().map(|(at, path)| (at, path.text)).collect();
        assert_eq!(implied, [(2, "payload.before.c".to_owned()), (5, "before.after".to_owned())]);
    }

    #[test]
    fn each_path_is_reported_at_most_once_as_absent_and_once_as_found() {
        thread_local!(static LINES: RefCell<Vec<String>> = RefCell::default());
        let seen_paths = SeenPaths::new(&paths(&["after.a", "b", "before.a"]));
        let record = |found: &[usize]| {
            found.iter().for_each(|at| seen_paths.note(*at));
            seen_paths.report(|line| LINES.with_borrow_mut(|lines| lines.push(line.to_owned())));
            LINES.take().join("; ")
        };
        assert_eq!(record(&[0]), "field to hide found: after.a; field to hide not found: b");
        assert_eq!(
            [record(&[]), record(&[0, 2, 3]), record(&[1]), record(&[1])],
            ["", "", "field to hide found: b", ""]
        );
    }
}
