//! The connector `syslog-source`, with util-linux's `logger` and with hostile senders.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, UdpSocket};
use std::process::Command;

use millrace_tests::broker::Broker;
use millrace_tests::patience::until;
use millrace_tests::seed::Seed;
use millrace_tests::{extent, ports, tools};
use serde_json::{Value, json};

use crate::support::{committed, deploy, refusal, task_in_state};

struct Receiver {
    broker: Broker,
    port: u16,
}

fn config(port: u16) -> Value {
    json!({
        "connector.class": "syslog-source", "topic": "syslog", "syslog.listen.address": "127.0.0.1",
        "syslog.port": port.to_string(), "grants.listen": format!("127.0.0.1:{port}"),
    })
}

impl Receiver {
    fn start(settings: &[(&str, &str)]) -> Self {
        let receiver = Self { broker: Broker::start(), port: ports::free() };
        let mut config = config(receiver.port);
        settings.iter().for_each(|(name, value)| config[name] = json!(value));
        deploy(receiver.broker.http(), "syslog", config);
        // The task binds the UDP port before the TCP port.
        receiver.connect();
        receiver
    }

    fn connect(&self) -> TcpStream {
        until(|| TcpStream::connect(("127.0.0.1", self.port)), Result::is_ok).unwrap()
    }

    fn send(&self, bytes: impl AsRef<[u8]>) -> TcpStream {
        let mut stream = self.connect();
        stream.write_all(bytes.as_ref()).unwrap();
        stream
    }

    fn all(&self) -> Vec<Value> {
        let seen = committed(&self.broker.bootstrap(), "syslog");
        seen.iter().map(|seen| serde_json::from_slice(seen.record.value.as_deref().unwrap()).unwrap()).collect()
    }

    /// Waits for the record with this message.
    fn find(&self, message: &str) -> Value {
        until(|| self.all().into_iter().find(|value| value["message"] == message), Option::is_some).unwrap()
    }
}

#[needs(logger)]
#[test]
fn the_messages_of_logger_are_parsed_in_each_format_and_framing() {
    let receiver = Receiver::start(&[]);
    let transports: [&[&str]; 3] = [&["--udp"], &["--tcp"], &["--tcp", "--octet-count"]];
    for (transport, format) in transports.into_iter().flat_map(|it| [(it, "rfc3164"), (it, "rfc5424")]) {
        let message = format!("grüße: {format} {transport:?}");
        let mut logger = Command::new(tools::program("logger", "logger"));
        logger.args(["--server", "127.0.0.1", "--port", &receiver.port.to_string()]).args(transport);
        logger.args([&format!("--{format}"), "--priority", "local4.err", "--tag", "shop", "--id=4711"]);
        logger.args(["--msgid", "PAID", "--sd-id", "order@32473", "--sd-param", r#"note="a \"b\"""#, &message]);
        tools::stdout(&mut logger);
        let value = receiver.find(&message);
        let parts = ["format", "facility", "severity", "app_name", "proc_id", "remote_address"].map(|it| &value[it]);
        assert_eq!(json!(parts), json!([format, 20, 3, "shop", "4711", "127.0.0.1"]));
        assert!(value["timestamp"].is_string() && value["hostname"].is_string(), "{value}");
        if format == "rfc5424" {
            assert_eq!(value["msg_id"], "PAID");
            assert_eq!(value["structured_data"]["order@32473"], json!({"note": "a \"b\""}));
        }
    }
    assert_eq!(receiver.all().len(), 6);
}

#[test]
fn all_messages_of_each_connection_arrive_in_order_and_stay_after_a_kill() {
    let mut receiver = Receiver::start(&[("syslog.max.connections", "3")]);
    let each = extent::pick(600, 3000);
    let frame = |sender: usize, number: usize| match format!("<14>1 - - {sender} - - - {number}") {
        message if number.is_multiple_of(2) => format!("{} {message}", message.len()),
        message => message + "\n",
    };
    std::thread::scope(|scope| {
        for sender in 0..8 {
            let mut stream = receiver.connect();
            let frames: String = (0..each).map(|number| frame(sender, number)).collect();
            scope.spawn(move || stream.write_all(frames.as_bytes()).unwrap());
        }
    });
    until(|| receiver.all().len(), |count| *count >= 8 * each);
    receiver.broker.kill();
    receiver.broker.restart();
    receiver.send(frame(0, each));
    receiver.find(&each.to_string());
    let mut next = [0; 8];
    for value in receiver.all() {
        let sender: usize = value["app_name"].as_str().unwrap().parse().unwrap();
        assert_eq!(value["message"], next[sender].to_string());
        next[sender] += 1;
    }
    assert_eq!(next, [each + 1, each, each, each, each, each, each, each]);
}

#[test]
fn hostile_senders_do_not_disturb_another_connection() {
    let mut seed = Seed::from_environment("syslog-source");
    let receiver = Receiver::start(&[("syslog.max.connections", "200"), ("limits.memory", "32MiB")]);
    let mut honest = receiver.send("<14>in two ");
    for _ in 0..50 {
        rustix::net::sockopt::set_socket_linger(receiver.connect(), Some(std::time::Duration::ZERO)).unwrap();
    }
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    for length in [0, 1, 60_000] {
        socket.send_to(&seed.noise(length), ("127.0.0.1", receiver.port)).unwrap();
    }
    receiver.send(seed.noise(200_000));
    receiver.send("999999999 <14>cut");
    let endless = receiver.send("x".repeat(40 << 20) + "\n<14>after the long one\n");
    let _crowd: Vec<_> = (0..197).map(|_| receiver.send("y".repeat(70_000))).collect();
    receiver.send("<14>behind the crowd\n");
    receiver.find("behind the crowd");
    receiver.find("after the long one");
    drop(endless);
    honest.write_all(b"parts\n").unwrap();
    assert_eq!(receiver.find("in two parts")["truncated"], false);
    assert_eq!(receiver.find("cut")["truncated"], true);
    assert_eq!(receiver.find(&"x".repeat(65_536))["truncated"], true);
}

#[test]
fn an_idle_connection_makes_room_for_a_new_one() {
    let receiver = Receiver::start(&[("syslog.max.connections", "1"), ("syslog.idle.timeout.ms", "200")]);
    let mut idle = receiver.send("<14>first\n");
    receiver.find("first");
    receiver.send("<14>second\n");
    receiver.find("second");
    assert_eq!(idle.read(&mut [0]).unwrap(), 0);
}

#[test]
fn mistakes_are_named_with_their_remedy() {
    let (broker, mut config) = (Broker::start(), config(ports::free()));
    config.as_object_mut().unwrap().remove("grants.listen");
    deploy(broker.http(), "denied", config.clone());
    let status = task_in_state(broker.http(), "denied", "FAILED");
    assert!(status["trace"].to_string().contains("`grants.listen`"), "{status}");
    config["syslog.listener"] = json!("RELP");
    assert!(refusal(broker.http(), "relp", config).contains("`UDP`"));
}
