//! `http-source` and `http-sink` against servers on loopback.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millrace_tests::application::Application;
use millrace_tests::broker::{self, Broker};
use millrace_tests::delay;
use millrace_tests::mock::{Reply, Request, Server, reply, response};
use millrace_tests::patience::until;
use millrace_tests::record::Record;
use millrace_tests::seed::Seed;
use millrace_tests::{ports, tools};
use serde_json::{Value, json};

use crate::support::{committed, deploy, produce, refusal, rest, task_in_state};

fn merged(mut config: Value, more: &Value) -> Value {
    config.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    config
}

fn source(server: &Server, topic: &str, more: &Value) -> Value {
    let config = json!({
        "connector.class": "http-source", "url": server.url("/items"), "topic": topic, "request.interval.ms": "50",
        "grants.network": server.address, "errors.retry.delay.max.ms": "50",
    });
    merged(config, more)
}

fn sink(server: &Server, more: &Value) -> Value {
    let config = json!({
        "connector.class": "http-sink", "http.api.url": server.url("/hook"), "topics": "in",
        "grants.network": server.address, "errors.retry.delay.max.ms": "50",
    });
    merged(config, more)
}

fn values(bootstrap: &str, topic: &str) -> Vec<String> {
    let text = |value: Option<Vec<u8>>| String::from_utf8(value.expect("a value")).expect("UTF-8");
    committed(bootstrap, topic).into_iter().map(|seen| text(seen.record.value)).collect()
}

fn produce_numbers(broker: &Broker, numbers: std::ops::Range<u64>) {
    let records: Vec<_> = numbers.map(|number| Record::new(None, Some(number.to_string().as_bytes()), 1)).collect();
    produce(&broker.bootstrap(), "in", &records);
}

fn wait_for_requests(server: &Server, count: usize) -> Vec<Request> {
    until(|| server.requests(), |requests| requests.len() >= count)
}

fn trace(http: u16, name: &str) -> String {
    task_in_state(http, name, "FAILED")["trace"].as_str().expect("a trace").to_owned()
}

/// Three items have each time, so the cursor alone cannot tell which of them are written.
fn item(id: u64) -> Value {
    json!({"id": id, "time": id / 3})
}

/// Returns a page of seven of the first `count` items whose time is at least `since`.
fn page_of_items(request: &Request, count: u64) -> Vec<u8> {
    let first = request.number("from").unwrap_or_else(|| request.number("since").unwrap_or(0) * 3);
    let end = count.min(first + 7);
    let body = json!({"items": (first..end).map(item).collect::<Vec<_>>(), "next": (end < count).then_some(end)});
    response(200, &[], body.to_string())
}

#[test]
fn the_source_writes_each_record_once_although_the_broker_is_killed_and_the_server_fails() {
    const ITEMS: u64 = 600;
    let (mut seed, available) = (Seed::from_environment("http-source"), Arc::new(AtomicU64::new(0)));
    let count = Arc::clone(&available);
    let server = Server::start(move |request, _| {
        let page = page_of_items(request, count.load(Ordering::Relaxed));
        delay::pace(Duration::from_millis(10));
        match seed.between(0, 20) {
            0 => reply(503, "busy"),
            1 => Reply::Close(page[..page.len() - 5].to_vec()),
            _ => Reply::Send(page),
        }
    });
    let mut broker = Broker::start();
    let settings = json!({
        "http.response.data.json.pointer": "/items", "key.json.pointer": "/id",
        "pagination": "token", "pagination.parameter": "from", "http.next.page.json.pointer": "/next",
        "cursor.mode": "greatest", "cursor.json.pointer": "/time", "cursor.parameter": "since",
    });
    deploy(broker.http(), "items", source(&server, "items", &settings));
    for count in [200, 400, ITEMS] {
        available.store(count, Ordering::Relaxed);
        let has_read = |id| server.requests().iter().any(|request| request.number("from") > Some(id));
        until(|| has_read(count - 170), |has_read| *has_read);
        broker.kill();
        broker.restart();
        let at_end = |request: &Request| request.number("since") == Some((count - 1) / 3);
        until(|| server.requests().iter().filter(|request| at_end(request)).count(), |rounds| *rounds >= 3);
    }
    let seen = until(|| committed(&broker.bootstrap(), "items"), |seen| seen.len() as u64 >= ITEMS);
    let found: Vec<_> = seen.into_iter().map(|seen| (seen.record.key, seen.record.value)).collect();
    let expected = (0..ITEMS).map(|id| (Some(id.to_string().into_bytes()), Some(item(id).to_string().into_bytes())));
    assert_eq!(found, expected.collect::<Vec<_>>());
}

#[test]
fn the_source_sends_credentials_only_to_its_own_origin_and_never_shows_them() {
    let other = Server::start(|_, _| reply(200, "2\n3\n"));
    let link = format!("<{}>; rel=\"next\"", other.url("/more"));
    let own = Server::start(move |_, _| Reply::Send(response(200, &[("Link", &link)], "1\n")));
    let broker = Broker::start();
    let settings = json!({
        "url": own.url("/after/${cursor}"), "cursor.mode": "greatest", "cursor.json.pointer": "", "cursor.initial": "0",
        "http.response.format": "json-lines", "pagination": "link-header", "bearer.token": "secret-1",
        "http.secret.header.X-Key": "secret-2", "grants.network": format!("{},{}", own.address, other.address),
    });
    deploy(broker.http(), "linked", source(&own, "linked", &settings));
    let requests = wait_for_requests(&own, 3);
    assert_eq!(until(|| values(&broker.bootstrap(), "linked"), |values| values.len() >= 3), ["1", "2", "3"]);
    assert_eq!([&requests[0].target, &requests[1].target], ["/after/0", "/after/3"]);
    assert_eq!([&requests[0].headers["authorization"], &requests[0].headers["x-key"]], ["Bearer secret-1", "secret-2"]);
    let shown = rest(broker.http(), "GET", "/connectors/linked", None).1;
    let elsewhere = format!("{:?} {shown} {}", other.requests(), broker.log());
    assert!(!elsewhere.contains("secret-"), "{elsewhere}");
}

#[test]
fn the_source_obeys_retry_after_and_keeps_its_etag_across_a_kill() {
    let server = Server::start(|request, number| match request.headers.get("if-none-match") {
        _ if number == 0 => Reply::Send(response(429, &[("Retry-After", "1")], "")),
        Some(etag) if etag == "\"1\"" => reply(304, ""),
        _ => Reply::Send(response(200, &[("ETag", "\"1\"")], "a,b\n")),
    });
    let mut broker = Broker::start();
    deploy(broker.http(), "file", source(&server, "file", &json!({"http.response.format": "bytes"})));
    until(|| values(&broker.bootstrap(), "file"), |values| !values.is_empty());
    broker.kill();
    broker.restart();
    let requests = wait_for_requests(&server, server.requests().len() + 3);
    assert_eq!(until(|| values(&broker.bootstrap(), "file"), |values| !values.is_empty()), ["a,b\n"]);
    // A busy machine can only make this time longer.
    assert!(requests[1].arrival - requests[0].arrival >= Duration::from_secs(1));
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn the_source_stores_the_largest_page_within_the_default_memory() {
    let record = format!("\"{}\"", "x".repeat(80));
    let body = format!("[{}]", vec![record.as_str(); 100_000].join(","));
    let server = Server::start(move |_, _| reply(200, &body));
    let broker = Broker::start();
    let settings = json!({"request.interval.ms": "3600000", "key.json.pointer": "", "errors.retry.timeout": "0"});
    deploy(broker.http(), "large", source(&server, "large", &settings));
    assert_eq!(until(|| committed(&broker.bootstrap(), "large").len(), |count| *count > 0), 100_000);
}

#[test]
fn failures_say_what_to_change() {
    let refusing = Server::start(|_, _| reply(403, "the token has expired"));
    let wordy = Server::start(|_, _| reply(200, "[1, 2, 3]"));
    let broker = Broker::start();
    produce_numbers(&broker, 0..1);
    let no_grant = json!({"grants.network": "127.0.0.1:1", "errors.retry.timeout": "0"});
    for (name, config, expected) in [
        ("source", source(&refusing, "t", &json!({})), "403 (the token has expired); check `bearer.token`"),
        ("sink", sink(&refusing, &json!({})), "403 (the token has expired); check `bearer.token`"),
        ("large", source(&wordy, "t", &json!({"http.response.max.bytes": "5"})), "`http.response.max.bytes`"),
        ("source-grant", source(&wordy, "t", &no_grant), "`grants.network`"),
        ("sink-grant", sink(&wordy, &no_grant), "`grants.network`"),
    ] {
        deploy(broker.http(), name, config);
        let trace = trace(broker.http(), name);
        assert!(trace.contains(expected), "{name}: {trace}");
    }
    let message = refusal(broker.http(), "bad", source(&wordy, "t", &json!({"pagination": "offset"})));
    assert!(message.contains("pagination.parameter"), "{message}");
    let message = refusal(broker.http(), "bad", sink(&wordy, &json!({"signing.secret": "short"})));
    assert!(message.contains("openssl rand"), "{message}");
}

#[test]
fn a_server_that_honours_idempotency_keys_gets_each_record_once_and_in_order() {
    let mut seed = Seed::from_environment("http-sink");
    let server = Server::start(move |_, _| {
        delay::pace(Duration::from_millis(5));
        match seed.between(0, 30) {
            0 => reply(500, ""),
            1 => Reply::Close(Vec::new()),
            _ => reply(204, ""),
        }
    });
    let mut broker = Broker::start();
    produce_numbers(&broker, 0..100);
    deploy(broker.http(), "hook", sink(&server, &json!({})));
    let wait_for = |number: u64| {
        until(|| server.requests().iter().any(|request| request.text() == number.to_string()), |has| *has);
    };
    for end in [100, 200] {
        wait_for(end - 70);
        broker.kill();
        broker.restart();
        produce_numbers(&broker, end..end + 100);
    }
    wait_for(299);
    let mut keys = BTreeSet::new();
    let firsts =
        server.requests().into_iter().filter(|request| keys.insert(request.headers["idempotency-key"].clone()));
    let expected: Vec<_> = (0..300).map(|number| number.to_string()).collect();
    assert_eq!(firsts.map(|request| request.text().to_owned()).collect::<Vec<_>>(), expected);
}

#[test]
fn the_sink_repeats_a_batch_with_its_key_and_rejects_only_the_culprits() {
    let numbers = |request: &Request| serde_json::from_slice::<Vec<u64>>(&request.body).expect("an array");
    let is_refused = move |request: &Request| numbers(request).iter().any(|number| [13, 27].contains(number));
    let server = Server::start(move |request, number| match number {
        0 => Reply::Ignore,
        1 => reply(503, ""),
        _ if is_refused(request) => reply(422, "unlucky"),
        _ => reply(200, ""),
    });
    let broker = Broker::start();
    produce_numbers(&broker, 0..40);
    let settings = json!({
        "request.body.format": "json-array", "batch.max.size": "10", "http.request.timeout.ms": "2000",
        "errors.tolerance": "all", "errors.deadletterqueue.topic.name": "dead",
    });
    deploy(broker.http(), "batches", sink(&server, &settings));
    let requests = until(|| server.requests(), |requests| requests.iter().any(|it| numbers(it).contains(&39)));
    assert!(requests[..3].iter().all(|it| it.headers["idempotency-key"] == requests[0].headers["idempotency-key"]));
    let mut keys = BTreeSet::new();
    let accepted = requests[2..].iter().filter(|it| !is_refused(it) && keys.insert(&it.headers["idempotency-key"]));
    let expected: Vec<_> = (0..40).filter(|number| ![13, 27].contains(number)).collect();
    assert_eq!(accepted.flat_map(numbers).collect::<Vec<_>>(), expected);
    assert_eq!(until(|| values(&broker.bootstrap(), "dead"), |dead| dead.len() >= 2), ["13", "27"]);
}

#[needs(openssl)]
#[test]
fn openssl_computes_the_same_signature_as_the_sink() {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    const KEY: &str = "twenty-four bytes or more";
    let (server, broker) = (Server::start(|_, _| reply(200, "")), Broker::start());
    produce_numbers(&broker, 7..8);
    let settings = json!({"signing.secret": format!("whsec_{}", BASE64_STANDARD.encode(KEY))});
    deploy(broker.http(), "signed", sink(&server, &settings));
    let request = wait_for_requests(&server, 1).remove(0);
    let headers = &request.headers;
    let signed = tempfile::NamedTempFile::new().expect("a file");
    let content = format!("{}.{}.{}", headers["webhook-id"], headers["webhook-timestamp"], request.text());
    std::fs::write(&signed, content).expect("it is writable");
    let digest = Command::new(tools::program("openssl", "openssl"))
        .args(["dgst", "-sha256", "-binary", "-hmac", KEY])
        .arg(signed.path())
        .output();
    let expected = format!("v1,{}", BASE64_STANDARD.encode(digest.expect("openssl runs").stdout));
    assert_eq!(headers["webhook-signature"], expected);
    assert_eq!(headers["webhook-timestamp"].len(), 10, "the timestamp is in seconds");
}

/// Starts a server with the new certificate `NAME.pem`. It responds with the file that the path names.
fn https_server(dir: &Path, name: &str) -> (Application, String) {
    let port = ports::free();
    let address = format!("127.0.0.1:{port}");
    let openssl = |arguments: String| {
        let mut command = Command::new(tools::program("openssl", "openssl"));
        command.current_dir(dir).args(arguments.split(' '));
        command
    };
    tools::stdout(&mut openssl(format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key -out {name}.pem -subj /CN={name} \
         -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    )));
    let serve = openssl(format!("s_server -quiet -HTTP -accept {address} -cert {name}.pem -key {name}.key"));
    (Application::listening("the HTTPS server", serve, port), address)
}

#[needs(openssl)]
#[test]
fn https_needs_a_certificate_that_the_broker_trusts() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("items"), response(200, &[("connection", "close")], "[1,2]")).expect("a file");
    let servers = ["trusted", "unknown"].map(|name| (name, https_server(dir.path(), name)));
    let (bootstrap, http) = (format!("127.0.0.1:{}", ports::free()), ports::free());
    let mut serve = Command::new(broker::millrace());
    serve.args(["serve", "--listen", &bootstrap, "--http", &format!("127.0.0.1:{http}"), "--data-dir", "data"]);
    serve.current_dir(&dir).env("SSL_CERT_FILE", dir.path().join("trusted.pem"));
    let _broker = Application::listening("the broker", serve, http);
    until(|| rest(http, "GET", "/connectors", None).0, |status| *status == 200);
    for (name, (_, address)) in &servers {
        let config = json!({
            "connector.class": "http-source", "url": format!("https://{address}/items"), "topic": name,
            "grants.network": address, "errors.retry.timeout": "0", "request.interval.ms": "3600000",
        });
        deploy(http, name, config);
    }
    assert_eq!(until(|| values(&bootstrap, "trusted"), |values| !values.is_empty()), ["1", "2"]);
    let trace = trace(http, "unknown");
    assert!(trace.contains("certificate"), "{trace}");
}
