//! Holds each test to its attribute `#[needs]`.
//!
//! A test without the attribute would pass on a machine that has all programs, and fail on one that lacks them. So the
//! functions that hand out a program check that the calling test has named it.

use std::cell::Cell;
use std::sync::OnceLock;

thread_local! {
    static DECLARED: Cell<&'static [&'static str]> = const { Cell::new(&[]) };
}

/// Records what the test of this thread needs. The attribute calls it.
pub fn declare(names: &'static [&'static str]) {
    DECLARED.set(names);
}

/// Panics if this is the thread of a test that has not named `name` in `#[needs]`.
#[track_caller]
pub fn check(name: &str) {
    let thread = std::thread::current();
    // The runner names each thread after its test, and that name has a module.
    let Some(test) = thread.name().filter(|name| name.contains("::")) else { return };
    assert!(is_campaign() || DECLARED.get().contains(&name), "{test} must have the attribute #[needs({name})]");
}

/// Campaigns are started by name, and fail if they lack a program.
fn is_campaign() -> bool {
    static IS_CAMPAIGN: OnceLock<bool> = OnceLock::new();
    *IS_CAMPAIGN.get_or_init(|| {
        std::env::args().any(|argument| argument.ends_with("-ignored"))
            || std::env::vars_os().any(|(name, _)| {
                ["MILLRACE_REFEREE", "MILLRACE_CLUSTER_SECONDS", "MILLRACE_FAULTS"].iter().any(|it| name == *it)
            })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_fails_if_it_uses_a_program_that_it_has_not_named() {
        let fails = |name: &'static str| std::panic::catch_unwind(|| check(name)).is_err();
        // A campaign may use every program.
        let is_checked = !is_campaign();
        assert_eq!(fails("java"), is_checked);
        declare(&["java"]);
        assert_eq!([fails("java"), fails("kcat")], [false, is_checked]);
    }
}
