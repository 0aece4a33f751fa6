use super::{Arguments, Command, run};
use clap::{CommandFactory, Parser};
use millrace_cli_base::output::Output;
use millrace_cli_topics::consume::StartOffset;
use millrace_control_testing::Port;
use millrace_files::NodeOptions;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Buffer {
    fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }
}

/// Opens an HTTP port with all routes, and the metadata in memory.
async fn open_port(token: Option<&'static str>) -> Port {
    Port::open(token, |options, _| millrace_node::Control::new(options, None).routes).await
}

/// Runs a command against an HTTP port. Returns its output, and whether it succeeded.
async fn millrace(port: &Port, command: &[&str]) -> (String, bool) {
    let line = [command, &["--broker", &port.base]].concat().join("\n");
    tokio::task::spawn_blocking(move || execute(&line.split('\n').collect::<Vec<_>>())).await.unwrap()
}

/// Runs a command: what it says, and whether it succeeded.
fn execute(command: &[&str]) -> (String, bool) {
    let arguments = Arguments::command().try_get_matches_from([&["millrace"], command].concat()).unwrap();
    let said = Buffer::default();
    let mut output = Output::plain(Box::new(said.clone()), Box::new(said.clone()));
    let code = run(&arguments, &mut output);
    (said.text(), code == ExitCode::SUCCESS)
}

fn write(dir: &Path, name: &str, text: &str) {
    std::fs::write(dir.join(name), text).unwrap();
}

#[test]
fn the_command_line_is_consistent() {
    Arguments::command().debug_assert();
}

#[test]
fn every_command_has_the_flag_json() {
    fn lacking(command: &clap::Command, name: &str) -> Vec<String> {
        let has_flag = command.get_arguments().any(|argument| argument.get_long() == Some("json"));
        let below = command.get_subcommands().filter(|it| it.get_name() != "help");
        let below = below.flat_map(|it| lacking(it, &format!("{name} {}", it.get_name())));
        below.chain((!has_flag).then(|| name.to_owned())).collect()
    }
    let mut millrace = Arguments::command();
    millrace.build();
    assert_eq!(lacking(&millrace, "millrace"), [""; 0]);
}

#[test]
fn a_command_that_does_not_exist_is_a_usage_error() {
    let error = Arguments::try_parse_from(["millrace", "aply"]).unwrap_err();
    assert_eq!(error.exit_code(), 2);
    assert!(error.to_string().contains("apply"), "{error}");
}

#[test]
fn the_version_and_completions_for_all_shells_are_printed() {
    assert_eq!(execute(&["version"]), (format!("millrace {}\n", env!("CARGO_PKG_VERSION")), true));
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        let (script, done) = execute(&["completions", shell]);
        assert!(done && script.contains("millrace") && script.contains("refusals"), "{shell}: {script}");
    }
}

#[tokio::test]
async fn several_paths_are_planned_and_applied_together_or_not_at_all() {
    let port = open_port(None).await;
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("topics")).unwrap();
    write(dir.path(), "topics/a.toml", "[topic]\nname = \"a\"\n");
    write(dir.path(), "more.toml", "[topic]\nname = \"b\"\nsize = 1\n");
    let paths = ["topics", "more.toml"].map(|path| dir.path().join(path).to_str().unwrap().to_owned());
    let [topics, more] = paths.each_ref().map(String::as_str);
    let (said, done) = millrace(&port, &["apply", topics, more]).await;
    assert!(!done && said.contains("more.toml:3: topic.size: unknown key"), "{said}");
    write(dir.path(), "more.toml", "[topic]\nname = \"b\"\n");
    let (said, done) = millrace(&port, &["plan", topics, more]).await;
    assert!(done && said.contains("a (new topic)\n") && said.contains("b (new topic)\n"), "{said}");
    assert!(said.ends_with(&format!("apply them with: millrace apply {topics} {more}\n")), "{said}");
    assert!(millrace(&port, &["apply", topics, more]).await.1);
    assert_eq!(millrace(&port, &["plan", topics, more]).await.0, "no differences\n");
}

#[tokio::test]
async fn a_directory_is_planned_applied_and_then_as_it_should_be() {
    let port = open_port(None).await;
    port.push("mask", "1.2.0").await;
    let dir = tempfile::tempdir().unwrap();
    let text = "[topic]\nname = \"orders\"\npartitions = 2\n[[plugin]]\nuse = \"mask@1\"\nstage = \"produce\"\n";
    write(dir.path(), "orders.toml", text);
    let path = dir.path().to_str().unwrap();
    let (said, done) = millrace(&port, &["plan", path]).await;
    assert!(done, "{said}");
    let expected = format!(
        "orders (new topic)\n  + partitions          2\n  + replication-factor  1\n  + plugin[0]           mask@1.2.0\n  \
         + plugin[0].stage     produce\n  + plugin[0].on-fault  reject\n  \
         + plugin[0].limits    {{\"memory\":\"16MiB\",\"time\":\"20ms\"}}\n\n\
         6 differences; apply them with: millrace apply {path}\n"
    );
    assert_eq!(said, expected);
    let (said, done) = millrace(&port, &["apply", path]).await;
    assert!(done && said.ends_with("\ndone: 6 values changed\n"), "{said}");
    assert_eq!(millrace(&port, &["plan", path]).await.0, "no differences\n");
    // A single file; paths of components are relative to it.
    let plugin = "[[plugin]]\npath = \"mask.wasm\"\nstage = \"produce\"\n";
    write(dir.path(), "bills.toml", &format!("[topic]\nname = \"bills\"\n{plugin}"));
    write(dir.path(), "mask.wasm", "text");
    let file = dir.path().join("bills.toml");
    let (said, done) = millrace(&port, &["plan", file.to_str().unwrap()]).await;
    assert!(!done && said.contains("mask.wasm is not a WebAssembly component"), "{said}");
    // Errors that only the broker can find have the same place.
    write(dir.path(), "mask.wasm", "\0asm of no component");
    for command in ["plan", "apply"] {
        let (said, done) = millrace(&port, &[command, file.to_str().unwrap()]).await;
        assert!(!done && said.contains("bills.toml:4: plugin[0].path: mask.wasm: "), "{said}");
    }
    std::fs::remove_file(dir.path().join("mask.wasm")).unwrap();
    std::fs::create_dir(dir.path().join("mask.wasm")).unwrap();
    let (said, done) = millrace(&port, &["plan", file.to_str().unwrap()]).await;
    assert!(!done && said.contains("mask.wasm is not a file"), "{said}");
    write(dir.path(), "bills.toml", "[topic]\nname = \"bills\"\npartitions = 1\n");
    let (said, done) = millrace(&port, &["plan", file.to_str().unwrap()]).await;
    assert!(
        done && said.starts_with("bills (new topic)\n  + partitions          1") && !said.contains("orders"),
        "{said}"
    );
    let (said, _) = millrace(&port, &["topics"]).await;
    assert_eq!(said, "TOPIC   PARTITIONS  REPLICAS  PLUGINS     CONFIG\norders  2           1         mask@1.2.0  -\n");
}

#[tokio::test]
async fn an_error_is_shown_with_its_place_whether_the_file_or_the_broker_refuses() {
    let port = open_port(None).await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    let (said, done) = millrace(&port, &["apply", path]).await;
    assert!(!done && said.contains(&format!("\n{path}: there are no topic files or connector files; ")), "{said}");
    write(dir.path(), "a.toml", "[topic]\nname = \"a\"\nsize = 1\n");
    let (said, done) = millrace(&port, &["apply", path]).await;
    assert!(!done);
    assert!(said.contains(&format!("{path}/a.toml:3: topic.size: unknown key")), "{said}");
    write(dir.path(), "a.toml", "[topic]\nname = \"a\"\n[[plugin]]\nuse = \"none@1\"\nstage = \"produce\"\n");
    let (said, done) = millrace(&port, &["apply", path]).await;
    assert!(!done);
    assert!(said.contains(&format!("{path}/a.toml:4: plugin[0].use: the plugin store has no plugin none")), "{said}");
    write(dir.path(), "a.toml", "[topic]\nname = \"a\"\n[[plugin]]\npath = \"x.wasm\"\nstage = \"produce\"\n");
    let (said, _) = millrace(&port, &["apply", path]).await;
    assert!(said.contains(&format!("{path}/a.toml:4: plugin[0].path: {path}/x.wasm: No such file")), "{said}");
}

#[tokio::test]
async fn a_component_is_pushed_under_the_name_of_its_file() {
    let port = open_port(None).await;
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), "mask_cards.wasm", "\0asm component");
    write(dir.path(), "text.wasm", "text");
    let file = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let (said, done) = millrace(&port, &["plugin", "push", &file("mask_cards.wasm"), "--version", "1.0.0"]).await;
    let expected = "compiling mask-cards on the broker\npushed mask-cards@1.0.0 (14B, ";
    assert!(done && said.starts_with(expected), "{said}");
    let (said, done) = millrace(&port, &["plugin", "push", &file("text.wasm")]).await;
    assert!(!done && said.contains("is not a WebAssembly component"), "{said}");
    let (said, done) = millrace(&port, &["plugin", "push", &file("mask_cards.wasm"), "--name", "a/../b"]).await;
    assert!(!done && said.contains("\"a/../b\" is not a plugin name"), "{said}");
    let (said, done) = millrace(&port, &["plugin", "list"]).await;
    assert!(done && said.contains("mask-cards"), "{said}");
    assert!(said.lines().nth(1).unwrap().starts_with("mask-cards  1.0.0    14B"), "{said}");
    assert!(said.contains("available, but not installed: clickhouse-sink, datagen, "), "{said}");
}

#[tokio::test]
async fn a_broker_that_does_not_answer_is_an_error_with_advice() {
    let mut port = open_port(None).await;
    port.base = "127.0.0.1:1".to_owned();
    let (said, done) = millrace(&port, &["status"]).await;
    assert!(!done && said.starts_with("error: no broker answers at 127.0.0.1:1: "), "{said}");
    assert!(said.contains("\nnext: start one with `millrace serve`"), "{said}");
}

#[tokio::test]
async fn a_token_is_asked_for_by_name() {
    let mut port = open_port(Some("secret")).await;
    port.base = port.base.replace("http://", "");
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), "token", "secret\n");
    write(dir.path(), "empty", "\n");
    let token = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let (said, done) = millrace(&port, &["status"]).await;
    assert!(!done && said.contains("next: give the file with the broker's token: --token-file FILE"), "{said}");
    assert!(millrace(&port, &["status", "--token-file", &token("token")]).await.1);
    let (said, _) = millrace(&port, &["status", "--token-file", &token("empty")]).await;
    assert!(said.contains("contains no token"), "{said}");
    write(dir.path(), "wrong", "secreT\n");
    let (said, done) = millrace(&port, &["status", "--token-file", &token("wrong")]).await;
    assert!(!done && said.starts_with(&format!("error: the token in {} is wrong\n", token("wrong"))), "{said}");
    // The broker refuses the request before it has read more than its header.
    std::fs::write(dir.path().join("large.wasm"), [&b"\0asm"[..], &vec![0; 32 << 20]].concat()).unwrap();
    for _ in 0..3 {
        let (said, done) = millrace(&port, &["plugin", "push", &token("large.wasm"), "--version", "1.0.0"]).await;
        assert!(!done && said.contains("next: give the file with the broker's token"), "{said}");
    }
}

#[tokio::test]
async fn topics_without_a_file_are_named_in_one_line() {
    let port = open_port(None).await;
    port.push("mask", "1.2.0").await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    for topic in ["a", "b", "c"] {
        let text = format!("[topic]\nname = \"{topic}\"\n[[plugin]]\nuse = \"mask@1\"\nstage = \"produce\"\n");
        write(dir.path(), &format!("{topic}.toml"), &text);
    }
    assert!(millrace(&port, &["apply", path]).await.1);
    std::fs::remove_file(dir.path().join("a.toml")).unwrap();
    std::fs::remove_file(dir.path().join("b.toml")).unwrap();
    let (said, _) = millrace(&port, &["plan", path]).await;
    assert_eq!(said.lines().count(), 2, "{said}");
    assert!(said.contains("\nnote: these topics have no file and keep their plugins: a, b. To remove"), "{said}");
}

#[tokio::test]
async fn the_error_for_deleting_an_attached_plugin_names_its_topics_and_the_way() {
    let port = open_port(None).await;
    port.push("mask", "1.2.0").await;
    let dir = tempfile::tempdir().unwrap();
    let text = "[topic]\nname = \"orders\"\n[[plugin]]\nuse = \"mask@1\"\nstage = \"produce\"\n";
    write(dir.path(), "orders.toml", text);
    assert!(millrace(&port, &["apply", dir.path().to_str().unwrap()]).await.1);
    let (said, done) = millrace(&port, &["plugin", "delete", "mask@1.2.0"]).await;
    let way = "next: remove its [[plugin]] from the topic file and apply it; it is attached to: orders\n";
    assert!(!done && said.ends_with(way), "{said}");
}

#[tokio::test]
async fn refusals_are_listed_and_brokers_that_do_not_answer_are_named() {
    let port = open_port(None).await;
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), "orders.toml", "[topic]\nname = \"orders\"\n");
    assert!(millrace(&port, &["apply", dir.path().to_str().unwrap()]).await.1);
    let (said, done) = millrace(&port, &["plugin", "refusals", "orders"]).await;
    assert!(done && said.starts_with("broker 3 has not answered, so its refusals are missing: it is down\n"), "{said}");
    assert!(said.ends_with("mask@1.2.0  3 of a batch for partition 2  record dropped  no card\n"), "{said}");
}

#[test]
fn options_with_a_mistake_are_refused_with_what_to_write() {
    for (line, expected) in [
        ("plugin push a.wasm --version v1.0.0", "write 1.2.3"),
        ("plugin push a.wasm --version 1.0", "write 1.2.3"),
        ("consume a --from yesterday", "a date such as 2026-12-17"),
        ("consume a --from 2026-13-01", "a date such as 2026-12-17"),
        ("produce a --separator=", "a value is required"),
    ] {
        let error = Arguments::try_parse_from(["millrace"].into_iter().chain(line.split(' '))).unwrap_err();
        assert!(error.to_string().contains(expected), "{line}: {error}");
    }
}

#[test]
fn consume_begins_at_a_time_that_is_written_in_one_of_several_ways() {
    for (text, expected) in [
        ("15m", StartOffset::Ago(Duration::from_secs(900))),
        ("15m ago", StartOffset::Ago(Duration::from_secs(900))),
        ("2026-12-17", StartOffset::Time(1_797_465_600_000)),
        (":end", StartOffset::Beginning),
        ("@-1h", StartOffset::Ago(Duration::from_secs(3600))),
        ("@2026-12-17:end", StartOffset::Time(1_797_465_600_000)),
        ("-10", StartOffset::Last(10)),
        ("7", StartOffset::Offset(7)),
    ] {
        let arguments = Arguments::try_parse_from(["millrace", "consume", "a", "--from", text]).unwrap();
        let Command::Consume(options) = arguments.command else { panic!("{text}") };
        assert_eq!(options.from, Some(expected), "{text}");
    }
}

#[tokio::test]
async fn the_quickstart_uses_free_ports_if_both_default_ports_are_taken() {
    let dir = tempfile::tempdir().unwrap();
    let command = ["millrace", "quickstart", "--data-dir", dir.path().to_str().unwrap()];
    let Command::Quickstart(arguments) = Arguments::try_parse_from(command).unwrap().command else { panic!() };
    let mut options = NodeOptions::from_text(None, &arguments.node.overrides()).unwrap();
    let taken = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let [kafka, http] = taken.each_ref().map(|listener| listener.local_addr().unwrap().port());
    let listener = &mut options.ports.clients[0];
    (listener.listen.port, listener.advertised.port, options.http.port) = (kafka, kafka, http);
    let said = Buffer::default();
    let mut output = Output::plain(Box::new(said.clone()), Box::new(said.clone()));
    let running = super::run::start_anywhere(options, &arguments.node, &mut output).await.unwrap();
    assert!(running.kafka().unwrap().port() != kafka && running.http().unwrap().port() != http);
    assert_eq!(said.text().matches("is used by another program").count(), 2, "{}", said.text());
    running.shutdown().await.unwrap();
}

#[test]
fn the_quickstarts_topic_file_is_valid() {
    let bundle = super::quickstart::bundle();
    let topics = millrace_files::topic::parse_all(&bundle.request.files).unwrap();
    assert_eq!(topics[0].name.value, super::quickstart::TOPIC);
    assert_eq!(topics[0].plugins.len(), 3);
}
