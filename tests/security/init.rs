//! `millrace security` and `millrace quickstart --secure`, used as the manual says.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use millrace_tests::application::Application;
use millrace_tests::leash::Leashed;
use millrace_tests::{broker, paths, patience, ports, postmortem, tools};
use rustix::process::Signal;

const ADMIN: &str = "--command-config secure/admin.properties";

/// A working directory, and the processes that were started in it.
struct Terminal {
    processes: BTreeMap<usize, Application>,
    /// The default ports, each with the free one that replaces it.
    ports: Vec<(u16, u16)>,
    dir: tempfile::TempDir,
}

impl Terminal {
    fn new() -> Self {
        let ports = [8092, 9092, 9192].into_iter().flat_map(|first| first..first + 4);
        let ports = ports.map(|port| (port, ports::free())).collect();
        Self { processes: BTreeMap::new(), ports, dir: tempfile::tempdir().unwrap() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn edit(&self, name: &str, change: impl FnOnce(String) -> String) {
        fs::write(self.path(name), change(self.read(name))).unwrap();
    }

    fn port(&self, default: usize) -> u16 {
        self.ports.iter().find(|(port, _)| usize::from(*port) == default).unwrap().1
    }

    /// Replaces the default ports in a file.
    fn move_ports(&self, name: &str) {
        let moved = |text: &str| {
            let digits = text.chars().take_while(char::is_ascii_digit).count();
            let free = self.ports.iter().find(|(port, _)| port.to_string() == text[..digits]);
            free.map_or(text.to_owned(), |(_, free)| format!("{free}{}", &text[digits..]))
        };
        self.edit(name, |text| {
            let parts = text.split_inclusive("localhost:").flat_map(|part| part.split_inclusive("127.0.0.1:"));
            parts.map(moved).collect()
        });
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(broker::millrace());
        command.args(line.split(' ')).current_dir(self.dir.path()).env("MILLRACE_CONFIG_DIR", self.path("profiles"));
        command
    }

    fn try_run(&self, line: &str) -> Output {
        self.command(line).stdin(Stdio::null()).output().unwrap()
    }

    fn run(&self, line: &str) -> String {
        tools::stdout(self.command(line).stdin(Stdio::null()))
    }

    fn spawn(&mut self, id: usize, line: &str) {
        self.processes.insert(id, Application::spawn("a node", self.command(line)));
    }

    fn wait_for(&mut self, id: usize, text: &str) -> String {
        self.processes.get_mut(&id).unwrap().wait_for_output(text)
    }

    fn stop(&mut self, id: usize) {
        assert!(self.processes.get_mut(&id).unwrap().end(Signal::TERM).success());
    }

    fn serve(&mut self, ids: &[usize]) {
        ids.iter().for_each(|id| self.spawn(*id, &format!("serve --config secure/node-{id}/node.toml")));
        ids.iter().for_each(|id| drop(self.wait_for(*id, " serving ")));
    }

    fn init(&self, nodes: usize) {
        self.run(&format!("security init{}", " localhost".repeat(nodes)));
        (1..=nodes).for_each(|id| self.move_ports(&format!("secure/node-{id}/node.toml")));
        self.move_ports("secure/admin.properties");
    }

    /// Restarts one node after the other. `connection` are the options with which a command reaches a node.
    fn roll(&mut self, connection: &dyn Fn(&Self, usize) -> String) {
        for id in 1..=3 {
            self.stop(id);
            self.serve(&[id]);
            let status = format!("cluster status --exit-code --only-replicas {}", connection(self, id));
            patience::until(|| self.try_run(&status), |output| output.status.success());
        }
    }

    /// Lets kcat produce lines while `act` runs. Returns their number after all were acknowledged.
    fn under_load(&mut self, connection: &[&str], act: impl FnOnce(&mut Self)) -> usize {
        let mut kcat = Command::new(tools::kcat());
        // The librdkafka on cargo's path has no TLS.
        kcat.env_remove("LD_LIBRARY_PATH").args(connection).args([
            "-t",
            "orders",
            "-P",
            "-X",
            "enable.idempotence=true",
            "-E",
        ]);
        let log = File::create(self.path("kcat.log")).unwrap();
        let mut kcat = Leashed::spawn(kcat.current_dir(self.dir.path()).stdin(Stdio::piped()).stderr(log));
        let (mut input, (running, stopped)) = (kcat.child().stdin.take().unwrap(), std::sync::mpsc::channel::<()>());
        // kcat reads its input in blocks, so short lines would wait for the end.
        let writing = std::thread::spawn(move || {
            let goes_on =
                || stopped.recv_timeout(Duration::from_millis(50)) == Err(std::sync::mpsc::RecvTimeoutError::Timeout);
            (0..).take_while(|_| goes_on()).map(|number| writeln!(input, "{number:1000}").unwrap()).count()
        });
        act(self);
        drop(running);
        let count = writing.join().unwrap();
        patience::until(|| kcat.is_running(), |is_running| !is_running);
        assert!(kcat.child().wait().unwrap().success() && !self.read("kcat.log").contains("Delivery failed"));
        count
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        postmortem::show("kcat", || self.read("kcat.log"));
    }
}

#[test]
fn the_five_commands_of_the_manual_give_a_secured_cluster_with_a_user() {
    let page = fs::read_to_string(paths::root().join("broker/docs/security/README.md")).unwrap();
    let commands: Vec<_> =
        page.split("\n\n").nth(2).unwrap().lines().map(|line| &line["    millrace ".len()..]).collect();
    let [init, serve @ .., add] = &commands[..] else { panic!("{commands:?}") };
    assert_eq!((*init, serve.len()), ("security init localhost localhost localhost", 3));
    let mut terminal = Terminal::new();
    terminal.init(3);
    (1..).zip(serve).for_each(|(id, line)| terminal.spawn(id, line));
    (1..=3).for_each(|id| drop(terminal.wait_for(id, " serving ")));
    terminal.run(add);

    terminal.run(&format!("topic create orders {ADMIN}"));
    terminal.run(&format!("topic create salaries {ADMIN}"));
    terminal.run("produce orders hello --command-config app.properties");
    assert_eq!(terminal.run("consume orders --values --command-config app.properties"), "hello\n");
    for (line, reason) in
        [("consume salaries", "no right on the topic salaries"), ("user add other --admin", "User:app")]
    {
        let refused = terminal.try_run(&format!("{line} --command-config app.properties"));
        assert!(!refused.status.success() && tools::everything(&refused).contains(reason), "{refused:?}");
    }
    assert!(!terminal.try_run(&format!("consume orders --kafka localhost:{}", terminal.port(9092))).status.success());
    for secret in ["ca.key", "admin.properties", "admin.librdkafka.conf", "node-2/node.pem"] {
        assert_eq!(terminal.path("secure").join(secret).metadata().unwrap().permissions().mode() & 0o077, 0);
    }
    assert!(tools::everything(&terminal.try_run(init)).contains("the directory is not empty"));

    let before = terminal.read("secure/node-1/node.pem");
    terminal.run("security renew");
    assert_ne!(terminal.read("secure/node-1/node.pem"), before);
    terminal.run("security add-node localhost");
    // The moved ports of the others are not the default ones any more.
    terminal.move_ports("secure/node-4/node.toml");
    terminal.serve(&[4]);
    let on_fourth =
        format!("consume orders --values --command-config app.properties --kafka localhost:{}", terminal.port(9095));
    assert_eq!(terminal.run(&on_fourth), "hello\n");
}

#[test]
fn a_restart_does_not_bring_back_the_first_password_of_the_administrator() {
    let mut terminal = Terminal::new();
    terminal.init(1);
    terminal.serve(&[1]);
    terminal.run(&format!("user password admin --out new {ADMIN}"));
    terminal.stop(1);
    terminal.serve(&[1]);
    assert!(!terminal.try_run(&format!("user list {ADMIN}")).status.success());
    assert!(terminal.run("user list --command-config new/admin.properties").contains("admin"));
}

#[needs(kcat)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn two_rolling_restarts_secure_a_running_cluster_without_errors_for_its_producers() {
    let page = fs::read_to_string(paths::root().join("broker/docs/security/README.md")).unwrap();
    let lines = page.split("```").nth(1).unwrap().lines().skip(1).map(str::trim);
    let between: String = lines.map(|line| format!("{line}\n")).collect();
    let mut terminal = Terminal::new();
    terminal.init(3);
    let secured: Vec<_> = (1..=3).map(|id| terminal.read(&format!("secure/node-{id}/node.toml"))).collect();
    let plain = [(); 3].map(|()| ports::free());
    let write = |terminal: &Terminal, rest: &dyn Fn(usize) -> [String; 2]| {
        for (id, whole) in (1..).zip(&secured) {
            let http = format!("http = '127.0.0.1:{}'", terminal.port(8091 + id));
            let cluster = &whole[whole.find("[cluster]").unwrap()..whole.find("[security]").unwrap()];
            let ([top, end], replicas) = (rest(id), whole.split("[config]").last().unwrap());
            let text = format!("node-id = {id}\ndata-dir = 'data'\n{http}\n{top}\n{cluster}{end}{replicas}");
            terminal.edit(&format!("secure/node-{id}/node.toml"), |_| text);
        }
    };
    let http = |terminal: &Terminal, id: usize| format!("--broker 127.0.0.1:{}", terminal.port(8091 + id));

    write(&terminal, &|id| [format!("listen = '127.0.0.1:{}'", plain[id - 1]), "[config]".to_owned()]);
    terminal.serve(&[1, 2, 3]);
    terminal.run(&format!("topic create orders {}", http(&terminal, 1)));
    let old = plain.map(|port| format!("127.0.0.1:{port}")).join(",");
    let mut sent = terminal.under_load(&["-b", &old], |terminal| {
        terminal.run(&format!("apply secure/node-1/topics {}", http(terminal, 1)));
        write(terminal, &|id| {
            let text = between.replace("://:", "://node-1:");
            let text = text.replace("node-1:9092", &format!("127.0.0.1:{}", plain[id - 1]));
            [String::new(), text.replace("node-1:9093", &format!("localhost:{}", terminal.port(9091 + id)))]
        });
        terminal.roll(&http);
        terminal.edit("secure/admin.properties", |text| text.replace("https", "http"));
        terminal.run(&format!("user add app --produce orders --consume orders {ADMIN}"));
        patience::until(|| terminal.run(&format!("audit {ADMIN}")), |shown| shown.contains("ANONYMOUS"));
    });

    (1..)
        .zip(&secured)
        .for_each(|(id, whole)| terminal.edit(&format!("secure/node-{id}/node.toml"), |_| whole.clone()));
    sent += terminal.under_load(&["-F", "app.librdkafka.conf"], |terminal| {
        terminal.roll(&|terminal, id| format!("{ADMIN} --broker https://localhost:{}", terminal.port(8091 + id)));
    });
    let read =
        format!("consume orders --values --command-config app.properties --kafka localhost:{}", terminal.port(9092));
    assert_eq!(terminal.run(&read).lines().count(), sent);
    assert!(!terminal.try_run(&format!("topics {}", http(&terminal, 1))).status.success());
}

#[test]
fn the_secure_quickstart_shows_two_users_different_fields_also_when_it_runs_again() {
    let mut terminal = Terminal::new();
    for _ in 0..2 {
        // The quickstart would take the default ports, which other programs on this machine may expect to be theirs.
        if !terminal.path("secure").exists() {
            terminal.init(1);
        }
        terminal.spawn(1, "quickstart --secure --data-dir secure");
        let shown = terminal.wait_for(1, "Ctrl-C");
        assert!(shown.contains("  https://127.0.0.1:") && shown.contains("/ui\n"), "{shown}");
        let (billing, support) = shown.split_once("billing reads").unwrap().1.split_once("support reads").unwrap();
        assert_eq!(billing.matches("4111111111111111").count(), 1, "{shown}");
        assert!(support.contains("1111\"") && !support.contains("41111") && !support.contains("one@"), "{shown}");
        assert!(support.contains("TOPIC_AUTHORIZATION_FAILED: no right on the topic "), "{shown}");
        terminal.stop(1);
    }
}
