//! A PostgreSQL server with the databases `a` and `b`, and the superuser `owner`, who logs in with SCRAM.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use millrace_tests::leash::Leashed;
use millrace_tests::patience::until;
use millrace_tests::{needs, ports, tools};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

pub const PASSWORD: &str = "s\u{e9}cret '\\ word";

const SETTINGS: &str = "
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
wal_level = logical
fsync = off
shared_buffers = 32MB
dynamic_shared_memory_type = mmap
timezone = 'Asia/Kolkata'
datestyle = 'German'
";
const ACCESS: &str = "
host all owner 127.0.0.1/32 scram-sha-256
host all old 127.0.0.1/32 md5
host all plain 127.0.0.1/32 password
host all postgres 127.0.0.1/32 trust
";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    /// The newest of Debian's packages, which is 15 in Debian 12.
    #[default]
    Debian,
    /// The one whose programs are in the directory `MILLRACE_POSTGRES_18`.
    V18,
}

impl Version {
    /// Returns the directory of the programs.
    fn programs(self) -> PathBuf {
        let (candidates, need, advice): (Vec<PathBuf>, _, _) = match self {
            Self::Debian => {
                let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
                let programs = versions.map(|it| it.path().join("bin")).collect();
                (programs, "postgres", "install the Debian package postgresql")
            }
            Self::V18 => {
                let programs = std::env::var_os("MILLRACE_POSTGRES_18").into_iter().map(PathBuf::from).collect();
                (programs, "postgres_18", "set MILLRACE_POSTGRES_18 to the directory of its programs")
            }
        };
        needs::check(need);
        let found = candidates.into_iter().filter(|it| it.join("initdb").exists()).max();
        found.unwrap_or_else(|| panic!("PostgreSQL is missing: {advice}"))
    }
}

/// The ways in which a server differs from the usual one.
#[derive(Clone, Copy, Default)]
pub struct Options<'a> {
    pub version: Version,
    /// Lines at the end of `postgresql.conf`.
    pub settings: &'a str,
    /// Lines at the beginning of `pg_hba.conf`. The user `postgres` must still get in without a password.
    pub access: &'a str,
    /// Further arguments of initdb.
    pub initdb: &'a [&'a str],
    /// The names and the contents of files in the data directory, such as `server.key`.
    pub files: &'a [(&'a str, &'a [u8])],
}

pub struct Postgres {
    programs: PathBuf,
    /// The user and the group of the server if the tests run as root, as which it refuses to run.
    account: Option<(u32, u32)>,
    port: u16,
    process: Option<Leashed>,
    dir: TempDir,
}

fn account() -> Option<(u32, u32)> {
    let users = fs::read_to_string("/etc/passwd").unwrap();
    let entry = |name| users.lines().map(|line| line.split(':').collect::<Vec<_>>()).find(|entry| entry[0] == name);
    let entry = entry("postgres").or_else(|| entry("nobody")).filter(|_| rustix::process::geteuid().is_root())?;
    Some((entry[2].parse().unwrap(), entry[3].parse().unwrap()))
}

/// Runs a command that must succeed, and returns what it has printed.
pub fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}

impl Postgres {
    /// Starts a server.
    pub fn start() -> Self {
        Self::with(Options::default())
    }

    /// Starts a server with options.
    pub fn with(options: Options<'_>) -> Self {
        let programs = options.version.programs();
        // The temporary directory of the environment may be closed to other users.
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let mut server = Self { programs, account: account(), port: ports::free(), process: None, dir };
        server.give_files_to_account();
        if options.initdb.is_empty() {
            server.copy_template();
        } else {
            server.initdb(options.initdb);
        }
        server.write("postgresql.conf", format!("{SETTINGS}port = {}\n{}\n", server.port, options.settings));
        server.write("pg_hba.conf", format!("{}{ACCESS}", options.access));
        for (name, content) in options.files {
            server.write(name, content);
        }
        server.restart();
        let owner = format!("CREATE ROLE owner LOGIN SUPERUSER PASSWORD $${PASSWORD}$$");
        run(server.psql("postgres").args(["-c", &owner, "-c", "CREATE DATABASE a", "-c", "CREATE DATABASE b"]));
        server
    }

    fn initdb(&self, further: &[&str]) {
        let arguments = ["-U", "postgres", "-E", "UTF8", "--locale=C", "--no-sync"];
        run(self.server_command("initdb").args(arguments).args(further));
    }

    /// Copies a new data directory from the cache, which is cheaper than `initdb`. All copies have the same system
    /// identifier.
    fn copy_template(&self) {
        let copy = |from: &Path, to: &Path| run(Command::new("cp").arg("-a").arg(from.join("data")).arg(to));
        let template = tools::built("postgres-template", &[self.programs.join("initdb")], |template| {
            // The account of the server may be unable to enter the cache.
            self.initdb(&[]);
            copy(self.dir.path(), template);
            fs::remove_dir_all(self.dir.path().join("data")).map_err(|error| error.to_string())
        });
        copy(&template.unwrap(), self.dir.path());
        self.give_files_to_account();
    }

    fn give_files_to_account(&self) {
        if let Some((user, group)) = self.account {
            run(Command::new("chown").args(["-R", &format!("{user}:{group}")]).arg(self.dir.path()));
        }
    }

    pub const fn port(&self) -> u16 {
        self.port
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Writes a file into the data directory, and returns its path. Only the account of the server can read it.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.dir.path().join("data").join(name);
        fs::write(&path, content).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        if let Some((user, group)) = self.account {
            std::os::unix::fs::chown(&path, Some(user), Some(group)).unwrap();
        }
        path
    }

    fn server_command(&self, program: &str) -> Command {
        let mut command = self.account_command(self.programs.join(program));
        command.args(["-D", "data"]);
        command
    }

    /// Returns a command that runs under the account of the server.
    pub fn account_command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.dir.path()).env_clear();
        if let Some((user, group)) = self.account {
            command.uid(user).gid(group);
        }
        command
    }

    /// Returns the command for a client program such as pgbench.
    pub fn client(&self, program: &str, database: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.env_clear().env("PGPORT", self.port.to_string()).env("PGDATABASE", database);
        command
            .envs([("PGHOST", "127.0.0.1"), ("PGUSER", "postgres"), ("PGCLIENTENCODING", "UTF8")])
            .stdin(Stdio::null());
        command
    }

    pub fn psql(&self, database: &str) -> Command {
        let mut command = self.client("psql", database);
        command.args(["-XqAt", "-v", "ON_ERROR_STOP=1"]);
        command
    }

    /// Runs statements in one transaction. Returns the rows, with `|` between the columns.
    pub fn sql(&self, database: &str, statements: &str) -> String {
        run(self.psql(database).args(["-c", statements]))
    }

    /// Waits until a query returns this text. The query may fail meanwhile.
    #[track_caller]
    pub fn wait_for(&self, database: &str, query: &str, expected: &str) {
        let output = || self.psql(database).args(["-c", query]).output().unwrap();
        until(output, |output| output.status.success() && output.stdout.trim_ascii_end() == expected.as_bytes());
    }

    /// Sends SIGKILL to all processes of the server.
    pub fn kill(&mut self) {
        let mut process = self.process.take().unwrap();
        // Each child has a session of its own. The stopped parent neither starts children nor frees their ids.
        process.signal(Signal::STOP);
        let parent = process.child().id().to_string();
        for entry in fs::read_dir("/proc").unwrap().flatten() {
            let status = fs::read_to_string(entry.path().join("status")).unwrap_or_default();
            let is_child = status.lines().any(|line| line.strip_prefix("PPid:").map(str::trim) == Some(&parent));
            let pid = entry.file_name().to_str().and_then(|name| name.parse().ok()).and_then(Pid::from_raw);
            if let Some(pid) = pid.filter(|_| is_child) {
                _ = kill_process(pid, Signal::KILL);
            }
        }
    }

    /// Shuts the server down in order. It waits until its clients of replication have confirmed the whole log.
    pub fn shut_down(&mut self) {
        assert!(self.process.take().unwrap().end(Signal::INT, "postgres").success());
    }

    /// Restarts the server as a standby and promotes it, which begins a new timeline.
    pub fn promote(&mut self) {
        self.shut_down();
        fs::write(self.dir.path().join("data/standby.signal"), "").unwrap();
        self.restart();
        assert_eq!(self.sql("a", "SELECT pg_promote()"), "t");
    }

    /// Starts the server and waits until it accepts connections. It refuses to start while processes of its predecessor exist.
    pub fn restart(&mut self) {
        let log = self.dir.path().join("log");
        let attempt = || {
            if !self.process.as_mut().is_some_and(Leashed::is_running) {
                let file = fs::File::create(&log).unwrap();
                self.process = Some(Leashed::spawn(self.server_command("postgres").stdout(Stdio::null()).stderr(file)));
            }
            (self.client("pg_isready", "postgres").arg("-q").status().unwrap(), fs::read_to_string(&log).ok())
        };
        until(attempt, |(status, _)| status.success());
    }
}

impl Drop for Postgres {
    /// An immediate shutdown, unlike SIGKILL, removes the shared memory.
    fn drop(&mut self) {
        if let Some(process) = self.process.take() {
            process.end(Signal::QUIT, "postgres");
        }
    }
}
