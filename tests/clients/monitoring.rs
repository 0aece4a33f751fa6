//! The alerts and the dashboard of `examples/deploy`, with a real Prometheus.

use std::process::Command;

use millrace_tests::application::Application;
use millrace_tests::broker::{Broker, Options, skipped_on_kafka, skipped_on_several_nodes};
use millrace_tests::patience::until;
use millrace_tests::{paths, ports, rest, tools};
use serde_json::Value;

use super::commands::done;
use super::metrics::produce_and_commit;

/// A Prometheus server that scrapes one broker.
struct Prometheus {
    port: u16,
    _process: Application,
    _dir: tempfile::TempDir,
}

impl Prometheus {
    /// Starts the server with the files of `examples/deploy`, and waits until it has scraped the broker.
    fn start(program: &str, broker: &Broker) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let files = paths::root().join("examples/deploy/prometheus");
        let mut config = std::fs::read_to_string(files.join("prometheus.yml")).expect("the configuration");
        let targets = r#"["node-1:8092", "node-2:8092", "node-3:8092"]"#;
        for (from, to) in [(targets, format!("[\"127.0.0.1:{}\"]", broker.http())), ("15s", "1s".to_owned())] {
            assert!(config.contains(from), "{from} in {config}");
            config = config.replace(from, &to);
        }
        std::fs::write(dir.path().join("prometheus.yml"), config).expect("a file");
        std::fs::write(dir.path().join("token"), "none").expect("a file");
        std::fs::copy(files.join("alerts.yml"), dir.path().join("alerts.yml")).expect("the alerts");
        let port = ports::free();
        let mut command = Command::new(program);
        command.current_dir(&dir).arg("--config.file=prometheus.yml").arg("--storage.tsdb.path=data");
        command.arg(format!("--web.listen-address=127.0.0.1:{port}")).arg("--log.level=error");
        let prometheus = Self { port, _process: Application::spawn("Prometheus", command), _dir: dir };
        until(
            || prometheus.get("query?query=up"),
            |up| up.as_ref().is_some_and(|up| up["result"][0]["value"][1] == "1"),
        );
        prometheus
    }

    fn get(&self, path: &str) -> Option<Value> {
        let (status, body) = rest::call(self.port, "GET", &format!("/api/v1/{path}"), None)?;
        let mut answer: Value = serde_json::from_str(&body).ok()?;
        assert_ne!(status, 400, "{answer}");
        Some(answer["data"].take())
    }

    /// Returns the labels of the series that a query returns. Panics if the query is wrong.
    fn query(&self, query: &str) -> Vec<Value> {
        let escaped: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let answer = self.get(&format!("query?query={escaped}")).expect("an answer");
        let series = answer["result"].as_array().cloned().unwrap_or_default();
        series.into_iter().map(|mut series| series["metric"].take()).collect()
    }
}

/// Returns the selectors of a query: the names of metrics with their matchers.
fn selectors(query: &str) -> Vec<&str> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let (mut found, mut rest) = (Vec::new(), query);
    while let Some(start) = rest.find(is_part) {
        let name = rest[start..].split(|c| !is_part(c)).next().unwrap_or_default();
        let after = &rest[start + name.len()..];
        let matchers = if after.starts_with('{') { after.find('}').expect("a brace") + 1 } else { 0 };
        let (selector, next) = rest[start..].split_at(name.len() + matchers);
        if name == "up" || ["kafka_", "millrace_", "process_"].iter().any(|prefix| name.starts_with(prefix)) {
            found.push(selector);
        }
        rest = next;
    }
    found
}

/// Returns the labels that a query or a legend names.
fn labels(text: &str) -> Vec<&str> {
    let after = |opening: &'static str, closing: char| {
        text.split(opening).skip(1).filter_map(move |rest| rest.split(closing).next())
    };
    let lists = [after("by (", ')'), after("on (", ')'), after("{{", '}')].into_iter().flatten();
    lists.flat_map(|list| list.split(',')).map(str::trim).collect()
}

/// Returns the queries of a dashboard with their legends.
fn panels(dashboard: &Value) -> Vec<(String, String)> {
    let panels = dashboard["panels"].as_array().expect("panels");
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    targets.map(|target| (text(&target["expr"]), text(&target["legendFormat"]))).collect()
}

#[needs(prometheus)]
#[test]
fn alerts_and_dashboard_name_only_series_that_a_broker_has() {
    if skipped_on_several_nodes("each node has these series") || skipped_on_kafka("it has other metrics") {
        return;
    }
    let program = tools::prometheus();
    let topics = tempfile::tempdir().expect("a temporary directory");
    let topic = r#"
        topic.name = "customers"
        [[plugin]]
        use = "mask-fields"
        stage = "produce"
        config = { fields = ["email"] }
    "#;
    std::fs::write(topics.path().join("customers.toml"), topic).expect("a topic file");
    let bucket = tempfile::tempdir().expect("a temporary directory");
    let env = vec![
        ("MILLRACE_BUCKET_URL", format!("file://{}", bucket.path().display())),
        ("MILLRACE_BUCKET_KEY", "0123456789abcdef0123456789abcdef".to_owned()),
    ];
    let broker = Broker::with(Options { topics: Some(topics.path().to_owned()), env, ..Options::default() });
    produce_and_commit(broker.port());
    done(&broker, &["produce", "customers", "{}"], "");
    done(&broker, &["group", "seek", "absent", "--to", "start", "-t", "customers"], "");
    let prometheus = Prometheus::start(program, &broker);
    until(|| prometheus.query("millrace_reader_held"), |series| !series.is_empty());

    let rules = prometheus.get("rules").expect("the rules");
    let rules = rules["groups"][0]["rules"].as_array().expect("alerts").clone();
    let alerts = rules.iter().map(|rule| (rule["query"].as_str().expect("a query").to_owned(), String::new()));
    let dashboard = std::fs::read(paths::root().join("examples/deploy/grafana/millrace.json")).expect("the dashboard");
    let panels = panels(&serde_json::from_slice(&dashboard).expect("JSON"));
    assert!(alerts.len() > 10 && panels.len() > 20);
    for (query, legend) in alerts.chain(panels) {
        let query = query.replace("$job", "millrace").replace("$__rate_interval", "1m");
        prometheus.query(&query);
        let mut series = Vec::new();
        for selector in selectors(&query) {
            let found = prometheus.query(selector);
            assert!(!found.is_empty(), "the broker has no series {selector}, which this query needs: {query}");
            series.extend(found);
        }
        for label in labels(&query).into_iter().chain(labels(&legend)) {
            let is_known = series.iter().any(|series| series.get(label).is_some());
            assert!(is_known, "no series has the label {label}, which this query needs: {query}");
        }
    }
}

#[needs(prometheus)]
#[test]
fn alerts_fire_when_they_should() {
    let tests = paths::root().join("examples/deploy/prometheus/alerts_test.yml");
    tools::stdout(Command::new(tools::program("prometheus", "promtool")).args(["test", "rules"]).arg(tests));
}
