//! A server or a client in a process of its own. Tests start, watch, kill and restart it.
//!
//! Its output goes to a file. If the test fails, the last lines are printed after the panic. A test that talks to a
//! process through pipes uses [`Leashed`] directly.

use std::fs::File;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::leash::Leashed;
use crate::patience::{PATIENCE, within};

/// A program that may be running.
#[derive(Debug)]
pub struct Application {
    name: &'static str,
    log: PathBuf,
    command: Command,
    process: Option<Leashed>,
    /// The directory of the log, unless the test has named one.
    own_dir: Option<TempDir>,
}

impl Application {
    /// Starts a program with a log file in `dir`. It appends to the log of an earlier program with this name.
    pub fn start(name: &'static str, dir: &Path, mut command: Command) -> Self {
        let log = dir.join(format!("{name}.log"));
        let file = File::options().create(true).append(true).open(&log).expect("a log file");
        command.stdin(Stdio::null()).stdout(file.try_clone().expect("a second handle")).stderr(file);
        let mut application = Self { name, log, command, process: None, own_dir: None };
        application.restart();
        application
    }

    /// Starts a program with a new, temporary log file.
    pub fn spawn(name: &'static str, command: Command) -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        let mut application = Self::start(name, dir.path(), command);
        application.own_dir = Some(dir);
        application
    }

    /// Starts a server like [`Self::spawn`], and waits until it listens on this port.
    pub fn listening(name: &'static str, command: Command, port: u16) -> Self {
        let mut server = Self::spawn(name, command);
        server.wait_for_port(port);
        server
    }

    /// Starts the program again.
    pub fn restart(&mut self) {
        self.process = Some(Leashed::spawn(&mut self.command));
    }

    /// Returns the id of the process, if it runs.
    pub fn pid(&mut self) -> Option<u32> {
        self.process.as_mut().map(|process| process.child().id())
    }

    /// Sends a signal.
    pub fn signal(&mut self, signal: Signal) {
        self.process.as_mut().expect("the program runs").signal(signal);
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Sends SIGTERM if the program runs, and waits until it has ended.
    pub fn stop(&mut self) {
        if self.process.is_some() {
            self.end(Signal::TERM);
        }
    }

    /// Sends a signal that ends the program, and returns its exit status.
    pub fn end(&mut self, signal: Signal) -> ExitStatus {
        self.process.take().expect("the program runs").end(signal, self.name)
    }

    /// Returns true if the program is running.
    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(Leashed::is_running)
    }

    /// Panics if the program has ended.
    pub fn check(&mut self) {
        assert!(self.is_running(), "{} ended unexpectedly", self.name);
    }

    /// Waits until `done` returns a value. Panics after `patience`, or if the program ends.
    pub fn wait<T>(&mut self, what: &str, patience: Duration, mut done: impl FnMut() -> Option<T>) -> T {
        let attempt = || {
            done().or_else(|| {
                self.check();
                None
            })
        };
        let found = within(patience, attempt, Option::is_some).ok().flatten();
        found.unwrap_or_else(|| panic!("{}: timed out after {patience:?}: {what}", self.name))
    }

    /// Waits until a condition holds. Panics if the program ends.
    pub fn wait_until(&mut self, what: &str, mut holds: impl FnMut() -> bool) {
        self.wait(what, PATIENCE, || holds().then_some(()));
    }

    /// Waits until the program accepts connections on a port of loopback.
    pub fn wait_for_port(&mut self, port: u16) {
        self.wait_until("it listens", || TcpStream::connect(("127.0.0.1", port)).is_ok());
    }

    /// Waits until the output contains a text, and returns the whole output. Panics if the program has ended.
    pub fn wait_for_output(&mut self, text: &str) -> String {
        let path = self.log.clone();
        let found = self.wait(text, PATIENCE, || Some(read(&path)).filter(|log| log.contains(text)));
        self.check();
        found
    }

    /// Returns the whole output.
    pub fn log(&self) -> String {
        read(&self.log)
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.process = None;
        crate::postmortem::show(self.name, || self.log());
    }
}

fn read(log: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(log).unwrap_or_default()).into_owned()
}
