//! The CPU time of a broker for Java's performance tools over TLS, beside Apache Kafka. This is a benchmark: it prints a table, and fails only
//! if a tool fails. `.ci/campaign measure tls` runs it.
//!
//! The rounds alternate which broker is first, and one before them warms the JVM. Both brokers have the same certificate,
//! and free the files of a round equally soon: a virtual machine pays for the first use of each page of memory.

use std::net::TcpStream;

use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, TopicName, delete_topics_request};
use millrace_tests::application::Application;
use millrace_tests::cluster::Usage;
use millrace_tests::node::Node;
use millrace_tests::{kafka, ports, tools, wire};

use crate::certificates::Certificates;

/// Each load has a gigabyte.
const RECORDS: &str = "1000000";
const DELETE_DELAY: (&str, &str) = ("log.segment.delete.delay.ms", "1000");

/// A broker with a listener without TLS for the administration, and one with TLS for the loads.
struct Measured {
    pid: u32,
    plain: String,
    tls: String,
    /// For each round, the CPU seconds of the producer's and the consumer's load.
    seconds: Vec<[f64; 2]>,
}

impl Measured {
    fn round(&mut self, number: usize, client: &str) {
        let topic = format!("round-{number}");
        let name = TopicName(topic.clone().into());
        let new = CreatableTopic::default().with_name(name.clone()).with_num_partitions(8).with_replication_factor(1);
        let create = CreateTopicsRequest::default().with_topics(vec![new]).with_timeout_ms(10_000);
        assert_eq!(wire::ask(&self.plain, &create).unwrap().topics[0].error_code, 0);
        let run = |class: &str, arguments: &[&str]| {
            let mut tool = tools::java().class(&["-Xmx512m"], &format!("org.apache.kafka.tools.{class}"));
            tool.args(["--bootstrap-server", &self.tls, "--command-config", client, "--topic", &topic]);
            let before = Usage::of(self.pid).cpu;
            let shown = tools::stdout(tool.args(["--num-records", RECORDS]).args(arguments));
            assert!(shown.contains(RECORDS), "{shown}");
            (Usage::of(self.pid).cpu - before).as_secs_f64()
        };
        let produce = run("ProducerPerformance", &["--throughput", "-1", "--record-size", "1000"]);
        let consume = run("ConsumerPerformance", &["--timeout", "60000"]);
        if number > 0 {
            self.seconds.push([produce, consume]);
        }
        let old = delete_topics_request::DeleteTopicState::default().with_name(Some(name));
        wire::ask(&self.plain, &DeleteTopicsRequest::default().with_topics(vec![old]).with_timeout_ms(10_000)).unwrap();
    }

    /// Returns the least, the median and the most seconds of a load.
    fn spread(&self, load: usize) -> [f64; 3] {
        let mut all: Vec<_> = self.seconds.iter().map(|round| round[load]).collect();
        all.sort_by(f64::total_cmp);
        [all[0], all[all.len() / 2], all[all.len() - 1]]
    }
}

fn start_kafka(dir: &std::path::Path, keystore: &str) -> (Application, Measured) {
    let [plain, tls, controller] = [(); 3].map(|()| format!("127.0.0.1:{}", ports::free()));
    let config = [
        ("listeners", &*format!("PLAINTEXT://{plain},SSL://{tls},CONTROLLER://{controller}")),
        ("advertised.listeners", &format!("PLAINTEXT://{plain},SSL://{tls}")),
        ("controller.quorum.voters", &format!("1@{controller}")),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT"),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.location", keystore),
        DELETE_DELAY,
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()));
    let mut process = Application::spawn("Kafka", kafka::run(&kafka::format(dir, 0, &config)));
    process.wait_until("it answers", || wire::answers_metadata(&plain) && TcpStream::connect(&tls).is_ok());
    let pid = process.pid().unwrap();
    (process, Measured { pid, plain, tls, seconds: Vec::new() })
}

#[test]
#[ignore = "a benchmark: .ci/campaign measure tls"]
fn the_cpu_time_of_tls_beside_kafka() {
    let rounds = std::env::var("MILLRACE_ROUNDS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(3);
    let (certificates, dir) = (Certificates::new(), tempfile::tempdir().unwrap());
    let keystore = certificates.server("broker");
    let client =
        format!("security.protocol=SSL\nbatch.size=65536\nlinger.ms=5\n{}", certificates.java_properties(None));
    let client = certificates.write("client.properties", &client);
    let (_kafka, kafka) = start_kafka(dir.path(), &keystore);
    let listeners = "PLAINTEXT://127.0.0.1:<plain>,SSL://127.0.0.1:<tls>";
    let config = [("listeners", listeners), ("ssl.keystore.location", &keystore), DELETE_DELAY];
    let mut node =
        Node::with(&format!("[config]\n{}", config.map(|(key, value)| format!("{key:?} = {value:?}\n")).concat()));
    let ours =
        Measured { pid: node.pid(), plain: node.address("plain"), tls: node.address("tls"), seconds: Vec::new() };
    let mut brokers = [kafka, ours];
    for round in 0..=rounds {
        [round % 2, 1 - round % 2].into_iter().for_each(|at| brokers[at].round(round, &client));
    }
    eprintln!("CPU seconds of the broker per GB, 1 KB in 64 KB; the median and the range of {rounds} rounds");
    eprintln!("| load | Kafka | Millrace | ratio |\n|---|--:|--:|--:|");
    for (at, load) in ["produce", "consume"].into_iter().enumerate() {
        let [kafka, ours] = brokers.each_ref().map(|broker| broker.spread(at));
        let shown = |[least, median, most]: [f64; 3]| format!("{median:.2} ({least:.2} to {most:.2})");
        eprintln!("| {load} | {} | {} | {:.2} |", shown(kafka), shown(ours), ours[1] / kafka[1]);
    }
}
