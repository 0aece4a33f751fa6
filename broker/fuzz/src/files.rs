//! The files of operators, and the bodies of plan and apply requests.

use millrace_api::{ApplyRequest, Upload};
use millrace_builtins::builtins;
use millrace_config::{Problems, credential};
use millrace_connector_config::{CLASS, ConnectorPolicy, ConnectorSettings, has_password_in_url};
use millrace_control::Defaults;
use millrace_control_plan::{Plan, resolve};
use millrace_files::access::{Password, parse_access};
use millrace_files::connector::parse_connectors;
use millrace_files::topic::{SourceFile, parse_all};
use millrace_files::{NodeOptions, Overrides, TopicFile};
use millrace_metadata::{BrokerRegistration, Command, ConnectorKind, ContentHash, Image, Plugin};
use millrace_model::{NodeId, Random};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use uuid::Uuid;

const FILE: &str = "orders.toml";

/// Checks that each problem names the file and an existing line.
fn fits(problems: &Problems, text: &str) {
    assert!(problems.iter().len() > 0, "a refusal without a reason");
    for problem in problems.iter() {
        assert_eq!(problem.place.file, FILE);
        assert!(problem.place.line <= text.lines().count() + 1, "{problem}");
        assert!(!problem.reason.is_empty());
        assert!(!problem.to_string().contains('\n'), "one line for each: {problem:?}");
    }
}

/// A topic file.
pub(crate) fn topics(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    match TopicFile::parse(FILE, text) {
        Err(problems) => fits(&problems, text),
        Ok(topic) => {
            assert!(!topic.name.value.is_empty() && topic.name.value.len() <= 249);
            assert!(topic.partitions.as_ref().is_none_or(|count| count.value > 0));
            assert!(
                topic
                    .plugins
                    .iter()
                    .all(|plugin| serde_json::from_str::<serde_json::Value>(&plugin.config.value).is_ok())
            );
        }
    }
}

/// A connector file, and the settings that it stands for.
pub(crate) fn connectors(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let files = parse_connectors(&[SourceFile { file: FILE.to_owned(), text: text.to_owned() }]);
    for file in files.inspect_err(|problems| fits(problems, text)).unwrap_or_default() {
        let settings = file.settings.iter().map(|(key, text)| (key.clone(), text.value.clone())).collect();
        for kind in [ConnectorKind::Source, ConnectorKind::Sink] {
            let (read, problems) = ConnectorSettings::read(kind, &settings);
            assert!(read.most_tasks > 0 && problems.iter().all(|problem| !problem.reason.is_empty()));
            assert!(read.steps().all(|step| serde_json::from_str::<serde_json::Value>(&step.config).is_ok()));
        }
    }
}

pub(crate) fn connector_seeds() -> Vec<Vec<u8>> {
    [include_str!("../../../examples/connect/log-in.toml"), include_str!("../../../examples/connect/errors-out.toml")]
        .map(Vec::from)
        .into()
}

/// An access file, with the credentials in it.
pub(crate) fn access(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let files = parse_access(&[SourceFile { file: FILE.to_owned(), text: text.to_owned() }]);
    for file in files.inspect_err(|problems| fits(problems, text)).unwrap_or_default() {
        let principal = file.subject.value.principal();
        assert!(file.acls.iter().all(|acl| Some(&acl.rule.principal) == principal.as_ref()));
        if let Some(Password::Credentials(read)) = file.password.map(|password| password.value) {
            assert_eq!(credential::parse_all(&credential::to_texts(&read)), Ok(read));
        }
    }
}

pub(crate) fn access_seeds() -> Vec<Vec<u8>> {
    cases("access")
}

/// A node file.
pub(crate) fn nodes(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    match NodeOptions::from_text(Some((FILE, text, Path::new("dir"))), &Overrides::default()) {
        Err(problems) => fits(&problems, text),
        Ok(options) => {
            assert!(!options.kafka_configs().is_empty());
            assert!(options.node_id >= NodeId::new(0));
        }
    }
}

#[derive(Debug, Default)]
struct Counter(AtomicU64);

impl Random for Counter {
    fn fill(&self, into: &mut [u8]) {
        into.fill_with(|| self.0.fetch_add(1, Ordering::Relaxed).wrapping_mul(0x9e37_79b9) as u8);
    }
}

/// The body of `POST /v1/apply`, for a broker with one plugin and no topic.
pub(crate) fn applies(data: &[u8]) {
    let Ok(request) = serde_json::from_slice::<ApplyRequest>(data) else { return };
    let text = serde_json::to_vec(&request).expect("a request is written");
    assert_eq!(serde_json::from_slice::<ApplyRequest>(&text).expect("it was just written"), request);
    let defaults = Defaults { partitions: 1, replication_factor: 1 };
    let image = image();
    let plan = |image: &Image| {
        let files = parse_all(&request.files)?;
        let desired = resolve(files, image, &request.components, builtins())?;
        Plan::new(&desired, image, defaults, builtins(), &Counter::default())
    };
    let Ok(first) = plan(&image) else { return };
    let (applied, answer) = image.apply(image.index() + 1, &Command::All(first.commands));
    answer.expect("what is planned can be done");
    let second = plan(&applied).expect("what was applied can be planned again");
    assert!(second.is_empty(), "applied once and not done: {second:?}");
}

fn image() -> Image {
    let broker = BrokerRegistration {
        id: NodeId::new(0),
        host: "h".into(),
        port: 9092,
        listeners: Default::default(),
        rack: None,
        incarnation: Uuid::from_u128(5),
        node_address: None,
        lost_unsynced: false,
    };
    let plugin = Plugin::new("mask-fields", "1.0.0", ContentHash::new([3; 32]), 10);
    let (image, _) = Image::default().apply(1, &Command::RegisterBroker(broker));
    image.apply(2, &Command::RegisterPlugin(plugin)).0
}

/// Returns the inputs of the golden tests.
fn cases(kind: &str) -> Vec<Vec<u8>> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/service/files/src/cases").join(kind);
    let mut paths: Vec<_> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    let files = paths.iter().filter(|path| path.extension().is_some_and(|end| end == "toml"));
    files.map(|path| std::fs::read(path).unwrap()).collect()
}

pub(crate) fn topic_seeds() -> Vec<Vec<u8>> {
    cases("topic")
}

pub(crate) fn node_seeds() -> Vec<Vec<u8>> {
    cases("node")
}

pub(crate) fn apply_seeds() -> Vec<Vec<u8>> {
    let files: Vec<_> = cases("topic").into_iter().map(|text| String::from_utf8(text).unwrap()).collect();
    let upload = Upload { file: "own.toml".into(), path: "own.wasm".into(), hash: ContentHash::new([7; 32]), size: 9 };
    let request = |name: &str, text: &str| ApplyRequest {
        files: vec![SourceFile { file: name.to_owned(), text: text.to_owned() }],
        components: vec![upload.clone()],
        ..ApplyRequest::default()
    };
    let mut all: Vec<_> = files.iter().map(|text| request("own.toml", text)).collect();
    let texts = [
        "[topic]\nname = \"a\"\npartitions = 2\n[topic.config]\n\"retention.ms\" = 5\n[[plugin]]\nuse = \"mask-fields@1\"\n",
        "[topic]\nname = \"b\"\n[[plugin]]\npath = \"own.wasm\"\nconfig = { fields = [\"x\"] }\n",
    ];
    all.extend(texts.map(|text| request("own.toml", text)));
    let two = texts.iter().zip(["a.toml", "own.toml"]).map(|(text, name)| request(name, text).files.remove(0));
    all.push(ApplyRequest { files: two.collect(), components: vec![upload.clone()], ..ApplyRequest::default() });
    all.iter().map(|request| serde_json::to_vec(request).unwrap()).collect()
}

/// The URL of a JDBC sink. A password that is read from it must count as a secret.
pub(crate) fn database_urls(data: &[u8]) {
    // A reference would read a file or a variable of this machine.
    let Some(url) = std::str::from_utf8(data).ok().filter(|url| !url.contains('$')) else { return };
    let pairs = [(CLASS, "io.confluent.connect.jdbc.JdbcSinkConnector"), ("connection.url", url)];
    let resolved = ConnectorPolicy::default().resolve(&pairs.map(|(key, text)| (key.into(), text.into())).into());
    assert!(resolved.translation.refused.iter().all(|refusal| !refusal.reason.is_empty()));
    if resolved.settings.get("connection.password").is_some_and(|password| !password.is_empty()) {
        assert!(has_password_in_url("connection.url", url), "the password of {url:?} would be shown");
    }
}

pub(crate) fn database_url_seeds() -> Vec<Vec<u8>> {
    ["jdbc:postgresql://db:5432/shop?user=a&password=b%26c&ssl=true&currentSchema=s", "postgres://a:b+c@[::1]:1/shop"]
        .map(Vec::from)
        .into()
}
