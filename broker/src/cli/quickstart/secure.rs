//! `millrace quickstart --secure`: a broker with TLS and passwords, and two users who see different fields of one topic.
//!
//! Each step is a command in a process of its own, so what is shown is what a user can type.

use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, Paint, joined, printable};
use millrace_cli_cluster::security::{ADMIN_CONFIG, Addresses, Directory, NODE_LIFETIME};
use millrace_config::HostPort;
use millrace_model::Offload;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const FILES: [(&str, &str); 2] = [
    ("customers.toml", include_str!("../../../../examples/secure/customers.toml")),
    ("customers-public.toml", include_str!("../../../../examples/secure/customers-public.toml")),
];
const CUSTOMER: &str = r#"{"id":1,"plan":"gold","email":"one@example.com","card":"4111111111111111"}"#;

/// Makes the files of the broker, unless an earlier start has. Returns the path of its node file.
///
/// # Errors
/// Fails if the directory has other files, or cannot be written.
pub fn prepare(dir: &Path, output: &mut Output) -> Result<PathBuf, CliError> {
    let node = dir.join("node-1");
    if !node.join("node.toml").exists() {
        let Addresses { kafka, http, cluster } = Addresses::beside("localhost", &[]);
        let addresses = Addresses { kafka: free(kafka)?, http: free(http)?, cluster: free(cluster)? };
        Directory::create(dir, &[addresses], NODE_LIFETIME)?;
        output.line(format!(
            "{} has a certificate authority and the user admin, as from `millrace security init`",
            dir.display()
        ));
    }
    for (name, text) in FILES {
        let file = node.join("topics").join(name);
        std::fs::write(&file, text).map_err(|error| CliError::of_path(&file, error))?;
    }
    Ok(node.join("node.toml"))
}

/// Returns the address, or one with another port if this is in use.
fn free(address: HostPort) -> Result<HostPort, CliError> {
    let bound = TcpListener::bind(("127.0.0.1", address.port)).or_else(|_| TcpListener::bind("127.0.0.1:0"));
    Ok(HostPort { port: bound.and_then(|it| it.local_addr()).map_err(CliError::new)?.port(), ..address })
}

/// Adds the users, and shows what each of them can read.
///
/// # Errors
/// Fails if a command has not the expected result.
pub async fn show(
    dir: &Path,
    console: Option<&str>,
    offload: &dyn Offload,
    output: &mut Output,
) -> Result<(), CliError> {
    let mut shell = Shell { dir, offload, output };
    if !dir.join("support.properties").exists() {
        shell.output.heading("The administrator adds two users");
        let billing = ["user", "add", "billing", "--produce", "customers", "--consume", "customers"];
        shell.run(ADMIN_CONFIG, &billing, true).await?;
        shell.run(ADMIN_CONFIG, &["user", "add", "support", "--consume", "customers-public"], true).await?;
        shell.output.heading("billing writes a customer");
        shell.run("billing.properties", &["produce", "customers", CUSTOMER], true).await?;
    }
    shell.output.heading("billing reads all fields");
    shell.run("billing.properties", &["consume", "customers", "--values"], true).await?;
    shell.output.heading("support reads the same record through a view");
    shell.run("support.properties", &["consume", "customers-public", "--values"], true).await?;
    shell.output.heading("support cannot read the topic itself");
    shell.run("support.properties", &["consume", "customers", "--values"], false).await?;
    output.heading("Try it with any Kafka client");
    output.line(format!("  kcat -F {} -t customers-public -C -e", dir.join("support.librdkafka.conf").display()));
    super::show_console(console, output);
    output.line(format!("  The password of the user admin is in {}.", dir.join(ADMIN_CONFIG).display()));
    output.line("  A browser warns of the certificate, because it does not know the new authority.");
    output.line("\nCtrl-C stops the broker. The users and the records remain.");
    Ok(())
}

/// Runs commands in the directory.
struct Shell<'a> {
    dir: &'a Path,
    offload: &'a dyn Offload,
    output: &'a mut Output,
}

impl Shell<'_> {
    async fn run(&mut self, config: &str, arguments: &[&str], succeeds: bool) -> Result<(), CliError> {
        let quoted = arguments.iter().map(|it| if it.starts_with('{') { format!("'{it}'") } else { (*it).to_owned() });
        let typed = format!("millrace {} --command-config {config}", joined(quoted, " "));
        self.output.line(format!("  $ {typed}"));
        let mut command = Command::new(std::env::current_exe().map_err(CliError::new)?);
        command.args(arguments).args(["--command-config", config]).current_dir(self.dir).stdin(Stdio::null());
        // These would send the commands to another cluster.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("MILLRACE_")) {
            command.env_remove(name);
        }
        let ended =
            self.offload.call(move || command.output()).await.ok_or_else(|| CliError::new("the broker stops"))?;
        let ended = ended.map_err(CliError::new)?;
        let (shown, paint) =
            if ended.status.success() { (&ended.stdout, Paint::Green) } else { (&ended.stderr, Paint::Red) };
        for line in String::from_utf8_lossy(shown).lines().filter(|line| !line.is_empty()) {
            let line = self.output.paint(paint, printable(line));
            self.output.line(format!("    {line}"));
        }
        if ended.status.success() != succeeds {
            let error = CliError::new(format!("`{typed}` has ended with {}", ended.status));
            return Err(
                error.next(format!("if you have changed the users, delete {} and begin again", self.dir.display()))
            );
        }
        Ok(())
    }
}
