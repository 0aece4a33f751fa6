//! Shows the logs of a failed test's processes.

use std::cell::RefCell;
use std::sync::Once;

/// How many lines of a log are shown.
const LINES: usize = 50;

thread_local! {
    static FAILURE: RefCell<String> = const { RefCell::new(String::new()) };
}

/// From now on, each thread keeps the message of its last panic.
pub(crate) fn keep_failures() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let _ = FAILURE.try_with(|failure| failure.replace(panic.to_string()));
            print(panic);
        }));
    });
}

/// If the test fails, prints the end of a log. The failure follows again, because a long output is often cut to its end.
pub fn show(of: &str, log: impl FnOnce() -> String) {
    if std::thread::panicking() {
        let log = log();
        let lines: Vec<&str> = log.lines().collect();
        let last = lines[lines.len().saturating_sub(LINES)..].join("\n");
        FAILURE.with_borrow(|failure| eprintln!("--- the last lines of {of}\n{last}\n--- the test {failure:.600}"));
    }
}
