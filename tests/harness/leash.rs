//! A child process that ends with the tests.
//!
//! Brokers that several tests share are in a static variable, which Rust never drops, and a test run can itself be
//! killed. Therefore each child has a watchdog: a shell that reads from a pipe of this process, and kills the child
//! when the pipe is closed. The watchdog ends before this process waits for the child, so it cannot kill another
//! process with the same id.

use crate::patience::{PATIENCE, within};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::Signal;

/// A child process with its watchdog. Dropping it kills both.
#[derive(Debug)]
pub struct Leashed {
    child: Child,
    watchdog: Child,
}

/// Gives the children that are started from now on the default action for SIGHUP. Under `nohup` they would inherit that it is
/// ignored, whereas a handler of this process is not inherited.
pub fn let_children_hear_hang_ups() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().expect("a runtime");
    let _entered = runtime.enter();
    drop(tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup()).expect("a handler for SIGHUP"));
}

impl Leashed {
    /// Starts a command in its own process group.
    pub fn spawn(command: &mut Command) -> Self {
        crate::postmortem::keep_failures();
        let child =
            command.process_group(0).spawn().unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        let watchdog = Command::new("sh")
            .args(["-c", "read -r _; kill -9 \"$0\" 2>/dev/null", &child.id().to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .expect("a shell starts");
        Self { child, watchdog }
    }

    /// Returns the child process.
    pub fn child(&mut self) -> &mut Child {
        &mut self.child
    }

    /// Returns true if the child is running.
    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("the child can be waited for").is_none()
    }

    /// Sends a signal.
    pub fn signal(&mut self, signal: Signal) {
        let pid = rustix::process::Pid::from_child(&self.child);
        // An error means that the child has already ended.
        let _ = rustix::process::kill_process(pid, signal);
    }

    /// Sends a signal that ends the process, and waits until it has ended. Panics with `name` if it does not end.
    pub fn end(mut self, signal: Signal, name: &str) -> ExitStatus {
        self.signal(signal);
        assert!(within(PATIENCE, || self.is_running(), |runs| !runs).is_ok(), "{name} does not end after {signal:?}");
        self.child.wait().expect("it has ended")
    }

    /// Sends SIGKILL and waits until the process is gone.
    pub fn kill(&mut self) {
        drop(self.watchdog.kill());
        drop(self.watchdog.wait());
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

impl Drop for Leashed {
    fn drop(&mut self) {
        self.kill();
    }
}
