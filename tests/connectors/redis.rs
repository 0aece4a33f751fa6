//! The connector `redis-sink`, with a real redis-server.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::ops::Range;
use std::process::Command;

use millrace_tests::application::Application;
use millrace_tests::broker::Broker;
use millrace_tests::patience::until;
use millrace_tests::record::Record;
use millrace_tests::{ports, tools};
use serde_json::{Value, json};

use crate::support::{committed, deploy, produce, refusal, rest, task_in_state};

const PASSWORD: &str = "open-sesame";

/// A server with a password, which syncs each write.
struct Redis {
    process: Application,
    port: u16,
    _directory: tempfile::TempDir,
}

fn reply(input: &mut BufReader<TcpStream>) -> Option<Value> {
    let mut line = String::new();
    input.read_line(&mut line).ok()?;
    Some(match line.trim_end().split_at_checked(1)? {
        ("$" | "*", "-1") => Value::Null,
        ("*", count) => (0..count.parse().unwrap()).map(|_: usize| reply(input)).collect::<Option<_>>()?,
        ("$", length) => {
            let mut bytes = vec![0; length.parse::<usize>().unwrap() + 2];
            input.read_exact(&mut bytes).ok()?;
            json!(String::from_utf8_lossy(&bytes[..bytes.len() - 2]))
        }
        (":", number) => json!(number.parse::<i64>().unwrap()),
        (_, text) => json!(text),
    })
}

impl Redis {
    fn start() -> Self {
        let port = ports::free();
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new(tools::program("redis", "redis-server"));
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--requirepass", PASSWORD]);
        command.args(["--save", "", "--appendonly", "yes", "--appendfsync", "always", "--dir"]).arg(directory.path());
        let redis = Self { process: Application::spawn("Redis", command), port, _directory: directory };
        redis.wait();
        redis
    }

    /// Kills the server and starts it again.
    fn restart(&mut self) {
        self.process.kill();
        self.process.restart();
        self.wait();
    }

    fn wait(&self) {
        until(|| self.call("DBSIZE"), Value::is_number);
    }

    /// Calls a command in database 3. Returns null if the server does not respond.
    fn call(&self, command: &str) -> Value {
        let exchange = |mut stream: TcpStream| {
            stream.write_all(format!("AUTH {PASSWORD}\r\nSELECT 3\r\n{command}\r\n").as_bytes()).ok()?;
            let mut input = BufReader::new(stream);
            (0..3).map(|_| reply(&mut input)).collect::<Option<Vec<_>>>()?.pop()
        };
        TcpStream::connect(("127.0.0.1", self.port)).ok().and_then(exchange).unwrap_or_default()
    }

    /// Waits until the list `t` ends with the number, and returns it.
    fn list_up_to(&self, last: usize) -> Vec<usize> {
        let last = last.to_string();
        until(|| self.call("LINDEX t -1"), |found| *found == last);
        let list = self.call("LRANGE t 0 -1");
        list.as_array().unwrap().iter().map(|item| item.as_str().unwrap().parse().unwrap()).collect()
    }
}

fn config(port: u16, data_type: &str, settings: &[(&str, &str)]) -> Value {
    let mut config = json!({
        "connector.class": "redis-sink", "topics": "t", "redis.type": data_type, "redis.host": "127.0.0.1",
        "redis.port": port.to_string(), "redis.password": PASSWORD, "redis.database": "3",
        "grants.network": format!("127.0.0.1:{port}"), "errors.retry.delay.max.ms": "200",
    });
    settings.iter().for_each(|(name, value)| config[name] = json!(value));
    config
}

fn record(key: &str, value: Option<&str>) -> Record {
    Record::new(Some(key.as_bytes()), value.map(str::as_bytes), 1)
}

fn produce_numbers(broker: &Broker, numbers: Range<usize>) {
    let records: Vec<_> = numbers.map(|number| record("k", Some(&number.to_string()))).collect();
    produce(&broker.bootstrap(), "t", &records);
}

#[needs(redis)]
#[test]
fn each_type_is_written_and_records_that_do_not_fit_become_dead_letters() {
    let redis = Redis::start();
    let broker = Broker::start();
    let (first, second) = (r#"{"x":"1","y":2}"#, r#"{"x":null,"z":[3]}"#);
    let records = [("a", Some(first)), ("b", Some("{}")), ("b", None), ("c", Some(first)), ("d", Some("text"))];
    let records: Vec<_> = records.into_iter().chain([("a", Some(second))]).map(|(k, v)| record(k, v)).collect();
    produce(&broker.bootstrap(), "t", &records);
    redis.call("SET HASH/t:c occupied");
    for data_type in ["STRING", "HASH", "STREAM", "LIST"] {
        let (keyspace, bad) = (format!("{data_type}/${{topic}}"), format!("bad-{data_type}"));
        let tolerance = [("errors.tolerance", "all"), ("errors.deadletterqueue.topic.name", &bad)];
        let settings = [[("redis.keyspace", keyspace.as_str()), ("redis.key.ttl", "9000")], tolerance].concat();
        deploy(broker.http(), data_type, config(redis.port, data_type, &settings));
    }
    let expect = |command, expected: Value| until(|| redis.call(command), |found| *found == expected);
    expect("MGET STRING/t:a STRING/t:b STRING/t:d", json!([second, null, "text"]));
    expect("HMGET HASH/t:a x y z", json!([null, "2", "[3]"]));
    expect("LRANGE LIST/t 0 -1", json!([first, "{}", first, "text", second]));
    expect("XLEN STREAM/t", json!(6));
    let entries = redis.call("XRANGE STREAM/t - +");
    assert_eq!(json!([entries[1][1], entries[2][1]]), json!([["key", "b", "value", "{}"], ["key", "b"]]));
    for key in ["STRING/t:a", "HASH/t:a", "LIST/t", "STREAM/t"] {
        assert!(redis.call(&format!("TTL {key}")).as_i64() > Some(0), "{key}");
    }
    let letters = until(|| committed(&broker.bootstrap(), "bad-HASH"), |letters| letters.len() >= 2);
    assert_eq!(letters.len(), 2);
    for (letter, reason) in letters.iter().zip(["WRONGTYPE", "no JSON object"]) {
        let mut headers = letter.record.headers.iter().filter_map(|(_, value)| value.as_deref());
        assert!(headers.any(|value| String::from_utf8_lossy(value).contains(reason)), "{letter:?}");
    }
}

#[needs(redis)]
#[test]
fn a_list_gets_each_record_once_despite_kills_of_both_sides() {
    let mut redis = Redis::start();
    let mut broker = Broker::start();
    deploy(broker.http(), "once", config(redis.port, "LIST", &[("exactly.once", "true")]));
    let grant = format!("localhost:{}", redis.port);
    let repeating = [("redis.keyspace", "${topic}:${key}"), ("redis.host", "localhost"), ("grants.network", &grant)];
    deploy(broker.http(), "repeating", config(redis.port, "LIST", &repeating));
    for round in 0..4 {
        produce_numbers(&broker, 5000 * round..5000 * (round + 1));
        until(|| redis.call("LLEN t").as_u64(), |length| *length > u64::try_from(5000 * round).ok());
        if round % 2 == 0 {
            broker.kill();
            broker.restart();
        } else {
            redis.restart();
        }
    }
    produce_numbers(&broker, 20_000..20_001);
    assert!(redis.list_up_to(20_000).into_iter().eq(0..=20_000));

    until(|| redis.call("LINDEX t:k -1"), |last| last == "20000");
    redis.call("RENAME t:k t");
    let list = redis.list_up_to(20_000);
    assert!(list[0] == 0 && list.windows(2).all(|pair| pair[1] <= pair[0] + 1), "a record is missing");
}

/// Forwards connections to the server. It ends one instead of passing on the first result of a transaction with records.
fn lose_result(server: u16) -> u16 {
    let (port, mut has_lost) = (ports::free(), false);
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(("127.0.0.1", server)) else { return };
            let (mut from, mut to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut from, &mut to).map(|_| to.shutdown(Shutdown::Both)));
            for line in BufReader::new(server).lines().map_while(Result::ok) {
                if line.starts_with('*') && line != "*0" && !has_lost {
                    has_lost = true;
                    break;
                }
                drop(client.write_all(format!("{line}\r\n").as_bytes()));
            }
            drop(client.shutdown(Shutdown::Both));
        }
    });
    port
}

#[needs(redis)]
#[test]
fn a_lost_reply_repeats_records_only_without_exactly_once() {
    let once = Redis::start();
    let (repeating, broker) = (Redis::start(), Broker::start());
    produce_numbers(&broker, 0..1);
    for (redis, exactly_once) in [(&once, "true"), (&repeating, "false")] {
        let settings = [("exactly.once", exactly_once)];
        deploy(broker.http(), exactly_once, config(lose_result(redis.port), "LIST", &settings));
        redis.list_up_to(0);
    }
    until(|| repeating.call("LLEN t"), |length| length == 2);
    produce_numbers(&broker, 1..2);
    assert_eq!((once.list_up_to(1), repeating.list_up_to(1)), (vec![0, 1], vec![0, 0, 1]));
}

#[needs(redis)]
#[test]
fn records_wait_in_order_while_redis_is_full_and_are_written_again_if_it_loses_them() {
    let redis = Redis::start();
    let broker = Broker::start();
    redis.call("CONFIG SET maxmemory 1");
    produce_numbers(&broker, 0..100);
    deploy(broker.http(), "list", config(redis.port, "LIST", &[("exactly.once", "true")]));
    until(|| redis.call("INFO errorstats").to_string(), |errors| errors.contains("errorstat_OOM"));
    redis.call("CONFIG SET maxmemory 0");
    assert!(redis.list_up_to(99).into_iter().eq(0..100));

    redis.call("LTRIM t 0 49");
    redis.call("SET millrace:position:list:t:0 50");
    produce_numbers(&broker, 100..101);
    assert!(redis.list_up_to(100).into_iter().eq(0..=100));
}

#[needs(redis)]
#[test]
fn exactly_once_does_not_skip_the_record_that_stopped_the_task() {
    let redis = Redis::start();
    let broker = Broker::start();
    redis.call("SET b occupied");
    produce(&broker.bootstrap(), "t", &[record("a", Some("1")), record("b", Some("2")), record("a", Some("3"))]);
    let settings = [("exactly.once", "true"), ("redis.keyspace", "${key}")];
    deploy(broker.http(), "lists", config(redis.port, "LIST", &settings));
    let status = task_in_state(broker.http(), "lists", "FAILED");
    assert!(status["trace"].to_string().contains("WRONGTYPE"), "{status}");
    redis.call("DEL b");
    produce(&broker.bootstrap(), "t", &[record("a", Some("4"))]);
    rest(broker.http(), "POST", "/connectors/lists/tasks/0/restart", None);
    until(|| redis.call("LINDEX a -1"), |last| last == "4");
    assert_eq!(json!([redis.call("LRANGE a 0 -1"), redis.call("LRANGE b 0 -1")]), json!([["1", "3", "4"], ["2"]]));
}

#[needs(redis)]
#[test]
fn mistakes_are_named_with_their_remedy() {
    let redis = Redis::start();
    let broker = Broker::start();
    let unknown = config(redis.port, "LIST", &[("redis.keyspace", "${offset}")]);
    assert!(refusal(broker.http(), "unknown", unknown).contains("write only ${topic}"));
    produce_numbers(&broker, 0..1);
    redis.call(&format!("ACL SETUSER narrow on >{PASSWORD} ~other +@all"));
    let silent = TcpListener::bind(("127.0.0.1", ports::free())).unwrap();
    let no_retries = ("errors.retry.timeout", "0");
    for (name, port, setting, remedy) in [
        ("password", redis.port, ("redis.password", "guessed"), "`redis.password`"),
        ("user", redis.port, ("redis.username", "narrow"), "ACL SETUSER"),
        ("database", redis.port, ("redis.database", "99"), "`redis.database`"),
        ("grant", redis.port, ("grants.network", "127.0.0.1:1"), "`grants.network`"),
        ("down", ports::free(), no_retries, "cannot connect: Connection refused"),
        ("silent", silent.local_addr().unwrap().port(), ("redis.timeout", "1"), "`redis.timeout`"),
    ] {
        deploy(broker.http(), name, config(port, "LIST", &[setting, no_retries]));
        let status = task_in_state(broker.http(), name, "FAILED");
        assert!(status["trace"].to_string().contains(remedy), "{status}");
    }
}
