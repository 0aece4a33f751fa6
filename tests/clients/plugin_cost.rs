//! Measures the table in plugin-sdk/README.md: the CPU time of the whole broker for each record that it stores through a new plugin.

use crate::new_plugin::{Author, LANGUAGES};
use crate::probe::topics::name;
use crate::stock::cpu_seconds;
use crate::tutorial::masking_project;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use millrace::peer::Peer;
use millrace_model::Timestamp;
use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::HeaderSource;

/// The name of all projects, which is that of the tutorial's.
const NAME: &str = "mask-cards";
/// The bytes of a value and the records of a batch.
const LOADS: [(usize, u32); 6] = [(100, 1), (100, 10), (100, 100), (1000, 1), (1000, 10), (1000, 100)];

#[test]
#[ignore = "a measurement: .ci/campaign plugin-cost"]
fn the_cost_of_a_record_in_each_language() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let plugins = ["filter", "transform", "mask"].map(|kind| LANGUAGES.map(|(language, _)| Some((kind, language))));
    eprintln!("CPU microseconds for each record, by bytes of a value and records of a batch: {LOADS:?}");
    for plugin in [&None].into_iter().chain(plugins.as_flattened()) {
        let Some(mut author) = Author::new() else { return };
        let row = if let Some((kind, language)) = plugin {
            let project = match *kind {
                "mask" => masking_project(&author, language),
                _ => author.creates(NAME, language, kind),
            };
            author.types("millrace plugin build && millrace apply topic.toml", &project);
            format!(
                "{kind}, `{language}` | {} KB",
                project.join(NAME).with_extension("wasm").metadata().expect("a component").len() / 1000
            )
        } else {
            author.types(&format!("millrace topic create try-{NAME}"), ".".as_ref());
            "none |".to_owned()
        };
        let (address, pid) = (author.broker.bootstrap(), author.broker.pid().expect("the broker runs"));
        let costs = LOADS.map(|load| format!("{:.2}", runtime.block_on(seconds_per_record(&address, pid, load)) * 1e6));
        eprintln!("| {row} | {} |", costs.join(" | "));
    }
}

async fn seconds_per_record(address: &str, pid: u32, (bytes, count): (usize, u32)) -> f64 {
    // The filter has to search the whole value, and keeps it. The mask finds one number.
    let end = " 4111111111111111 error";
    let value = "all is well. ".repeat(bytes)[..bytes - end.len()].to_owned() + end;
    let mut batch = BatchBuilder::new();
    for _ in 0..count {
        batch.append(Timestamp::new(-1), None, Some(value.as_bytes()), HeaderSource::Pairs(&[])).expect("a record");
    }
    let data = PartitionProduceData::default().with_records(Some(batch.build().expect("a batch").into_bytes()));
    let topic = TopicProduceData::default().with_name(name(&format!("try-{NAME}"))).with_partition_data(vec![data]);
    let request = ProduceRequest::default().with_acks(1).with_timeout_ms(30_000).with_topic_data(vec![topic]);
    let mut peer = Peer::connect(address, "cost").await.expect("a connection");
    let (began, mut records) = (cpu_seconds(pid), 0);
    while cpu_seconds(pid) - began < 0.5 {
        for _ in 0..20 {
            let sent = peer.send_version(9, &request).await.expect("a request");
            let response = peer.receive(sent).await.expect("a response");
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0, "{response:?}");
            records += count;
        }
    }
    (cpu_seconds(pid) - began) / f64::from(records)
}
