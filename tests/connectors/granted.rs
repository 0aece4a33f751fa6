//! Plugins at the follow stage with the grants that connectors have.

use crate::runtime::stored;
use crate::support::{command, produce, rest};
use millrace_tests::broker::Broker;
use millrace_tests::guests::guest;
use millrace_tests::record::{Record, Seen};
use std::fs;

#[test]
fn a_plugin_at_the_stage_follow_reaches_what_its_topic_file_grants_and_nothing_else() {
    let (broker, files, granted) = (Broker::start(), tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (http, port, dir) = (broker.http(), broker.port(), granted.path().display());
    fs::write(granted.path().join("file"), "token=do-not-show").unwrap();
    fs::write(files.path().join("granted.wasm"), guest("granted")).unwrap();
    ["out", "dead"].into_iter().for_each(|name| {
        fs::write(files.path().join(format!("{name}.toml")), format!("[topic]\nname = '{name}'")).unwrap()
    });
    let apply = |plugin: &str| {
        fs::write(files.path().join("in.toml"), format!("[topic]\nname = 'in'\npartitions = 4\n{plugin}")).unwrap();
        command(http, &["apply", "--allow-removal", files.path().to_str().unwrap()])
    };
    let plugin = "[[plugin]]\npath = 'granted.wasm'\nstage = 'follow'\noutputs = ['out']\non-fault = 'dead-letter'\ndead-letter-topic = 'dead'\nlimits = { time = '200ms' }\n";
    let (is_applied, printed) = apply(&format!("{plugin}dirs = [{:?}]", broker.data_dir()));
    assert!(!is_applied && printed.contains("may reach"), "{printed}");
    let env = format!("env = {{ NAME = 'ada', TOKEN = '${{file:{dir}/file:token}}', PASSWORD = 'do-not-show' }}");
    let (is_applied, printed) = apply(&format!("{plugin}network = ['127.0.0.1:{http}']\ndirs = ['{dir}']\n{env}"));
    assert!(
        is_applied && printed.contains(&format!("127.0.0.1:{http}")) && !printed.contains("do-not-show"),
        "{printed}"
    );

    // The calls for three partitions wait until the plugin is detached. There are not so many slots for guests.
    let record = |value: &str| Record::new(None, Some(value.as_bytes()), 1);
    produce(&broker.bootstrap(), "in", &[1, 2, 3].map(|partition| record("sleep").on(partition)));
    let allowed = [
        format!("get http://127.0.0.1:{http}/health"),
        format!("read {dir}/file"),
        "env NAME".to_owned(),
        "hello host".to_owned(),
    ];
    let denied = [
        format!("get http://127.0.0.1:{port}/"),
        "read /etc/passwd".to_owned(),
        "env PATH".to_owned(),
        "tell TOKEN".to_owned(),
        "loop".to_owned(),
    ];
    produce(&broker.bootstrap(), "in", &allowed.iter().chain(&denied).map(|value| record(value)).collect::<Vec<_>>());
    let values = |records: &[Seen]| {
        records.iter().map(|seen| String::from_utf8(seen.record.value.clone().unwrap()).unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(values(&stored(&broker.bootstrap(), "out", 4)), ["ok\n", "token=do-not-show", "ada", "22"]);
    let letters = stored(&broker.bootstrap(), "dead", 5);
    assert_eq!(values(&letters), denied);
    let reason = String::from_utf8(letters[3].record.headers.last().unwrap().1.clone().unwrap()).unwrap();
    assert!(reason.contains("(hidden)"), "{reason}");
    for shown in ["/v1/metadata", "/v1/topics"]
        .map(|path| rest(http, "GET", path, None).1.to_string())
        .into_iter()
        .chain([broker.log()])
    {
        assert!(!shown.contains("do-not-show"), "{shown}");
    }
    assert!(apply("").0);
}
