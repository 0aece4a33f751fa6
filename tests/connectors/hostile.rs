//! Connectors that misbehave are stopped with a reason, and their neighbours continue.

use crate::runtime::{Target, broker, numbers, source, stored, write};
use crate::support::{committed, deploy, metric, refusal, rest, status_when, task_in_state};
use millrace_tests::cluster::Usage;
use millrace_tests::patience::until;
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::json;
use std::io::ErrorKind;
use std::net::{TcpListener, UdpSocket};
use std::time::Instant;

#[test]
fn a_connector_reaches_only_what_it_is_granted() {
    let (broker, granted, other) = (broker(), tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (http, inside, outside) = (broker.http(), granted.path().display(), other.path().display());
    let (listener, datagrams) = (TcpListener::bind("127.0.0.1:0").unwrap(), UdpSocket::bind("127.0.0.1:0").unwrap());
    let (forbidden, free) = (listener.local_addr().unwrap(), millrace_tests::ports::free());
    [&granted, &other].into_iter().for_each(|dir| std::fs::write(dir.path().join("file"), "x").unwrap());
    std::os::unix::fs::symlink(other.path(), granted.path().join("link")).unwrap();
    std::fs::create_dir(other.path().join("writable")).unwrap();
    rustix::fs::mkfifoat(rustix::fs::CWD, granted.path().join("pipe"), rustix::fs::Mode::RUSR).unwrap();
    let config = |act: &str, topic: &str| {
        let (network, listen) = (format!("localhost:{http}"), format!("127.0.0.1:{free}"));
        source(
            json!({"act": act, "topic": topic, "count": 1, "grants.network": network, "grants.listen": listen, "grants.read": granted.path(), "grants.write": other.path().join("writable"), "grants.env": "PATH"}),
        )
    };
    let denied = [
        (format!("connect {forbidden}"), "grants.network does not have"),
        (format!("connect localhost:{}", forbidden.port()), "grants.network does not have"),
        (format!("get http://{forbidden}/"), "grants.network"),
        (format!("send {}", datagrams.local_addr().unwrap()), "grants.network does not have"),
        ("resolve secret.invalid".to_owned(), "grants.network does not have secret.invalid"),
        ("listen 127.0.0.1:0".to_owned(), "grants.listen does not have"),
        (format!("read {outside}/file"), "read: "),
        (format!("read {inside}/link/file"), "read: "),
        (format!("read {inside}/../{}/file", other.path().file_name().unwrap().display()), "read: "),
        (format!("write {inside}/file"), "write: "),
        (format!("read {inside}/pipe"), "read: "),
        (format!("link {outside}/writable/link"), "link: "),
        (format!("method http://localhost:{http}/"), "the method or the URL is not valid"),
        ("env HOME".to_owned(), "env: "),
        ("topic __consumer_offsets".to_owned(), "may not write to"),
        ("topic other".to_owned(), "may not write to"),
    ];
    for (at, (act, _)) in denied.iter().enumerate() {
        deploy(http, &format!("denied-{at}"), config(act, "denied"));
    }
    for (at, (act, reason)) in denied.iter().enumerate() {
        let trace = task_in_state(http, &format!("denied-{at}"), "FAILED")["trace"].to_string();
        assert!(trace.contains(reason), "{act}: {trace}");
    }
    let allowed = [
        format!("connect localhost:{http}"),
        format!("get http://localhost:{http}/health"),
        format!("listen 127.0.0.1:{free}"),
        format!("read {inside}/file"),
        "env PATH".to_owned(),
    ];
    for (at, act) in allowed.iter().enumerate() {
        deploy(http, &format!("allowed-{at}"), config(act, "allowed"));
        stored(&broker.bootstrap(), "allowed", at + 1);
    }
    listener.set_nonblocking(true).and(datagrams.set_nonblocking(true)).unwrap();
    assert_eq!(
        [listener.accept().map(drop), datagrams.recv(&mut [0]).map(drop)].map(|it| it.unwrap_err().kind()),
        [ErrorKind::WouldBlock; 2]
    );
    assert!(committed(&broker.bootstrap(), "denied").is_empty());
    assert!(refusal(http, "x", source(json!({"grants.read": granted.path().join("link")}))).contains("has a link"));
    let own_data = refusal(http, "x", source(json!({"grants.read": broker.data_dir()})));
    assert!(own_data.contains("no connector may reach"), "{own_data}");
}

#[test]
fn connectors_that_loop_leak_or_hang_do_not_stop_their_neighbours() {
    let (broker, target, dir) = (broker(), Target::new(), tempfile::tempdir().unwrap());
    let (http, file) = (broker.http(), dir.path().join("file"));
    std::fs::write(&file, "").unwrap();
    // These have more time than the test, and are more than the machine has threads.
    let endless: Vec<_> = ["loop", "loop", "loop", "sleep", "print"]
        .iter()
        .enumerate()
        .map(|(at, act)| (format!("{act}-{at}"), act))
        .collect();
    for (name, act) in &endless {
        deploy(http, name, source(json!({"act": act, "topic": name, "limits.time": "600s", "limits.wait": "600s"})));
    }
    let limited = [
        ("loop".to_owned(), "limits.time (50ms)"),
        ("sleep".to_owned(), "limits.wait (2s)"),
        ("allocate".to_owned(), "limits.memory (8 MiB)"),
        ("panic".to_owned(), "as ordered"),
        (format!("open-all {}", file.display()), ""),
        ("offset 300000".to_owned(), "an offset of the source has more than"),
        ("offset 1".to_owned(), "is not a JSON object"),
    ];
    for (at, (act, reason)) in limited.iter().enumerate() {
        let (time, wait) = (if act == "loop" { "50ms" } else { "10s" }, if act == "sleep" { "2s" } else { "300s" });
        let limits = json!({"act": act, "topic": "hostile", "grants.read": dir.path(), "limits.time": time, "limits.wait": wait, "limits.memory": "8MiB"});
        deploy(http, &format!("limited-{at}"), source(limits));
        let status = status_when(http, &format!("limited-{at}"), |status| status["tasks"][0]["trace"].is_string());
        assert!(status["tasks"][0]["trace"].to_string().contains(reason), "{act}: {status}");
    }
    deploy(http, "in", source(json!({"count": 1000})));
    deploy(http, "out", target.config(json!({"topics": "numbers"})));
    assert_eq!(target.values(1000).len(), 1000);
    assert!(numbers(&committed(&broker.bootstrap(), "numbers"), 0).into_iter().eq(0..1000));
    std::thread::scope(|scope| {
        for (name, _) in &endless {
            scope.spawn(move || assert_eq!(rest(http, "DELETE", &format!("/connectors/{name}"), None).0, 204));
        }
    });
    assert!(broker.log().lines().count() < 1000, "the log was flooded");
}

/// Deploys a source and a sink, which must copy their records.
fn assert_neighbours_copy(http: u16) {
    let target = Target::new();
    deploy(http, "in", source(json!({"count": 1000})));
    deploy(http, "out", target.config(json!({"topics": "numbers"})));
    assert_eq!(target.values(1000).len(), 1000);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn sinks_that_loop_leak_or_hang_pass_no_record_and_do_not_stop_their_neighbours() {
    let (broker, target) = (broker(), Target::new());
    let http = broker.http();
    let acts = [
        ("loop", "limits.time", "50ms", "limits.time (50ms)"),
        ("sleep", "limits.wait", "2s", "limits.wait (2s)"),
        ("allocate", "limits.memory", "8MiB", "limits.memory (8 MiB)"),
        ("panic", "limits.memory", "8MiB", "as ordered"),
    ];
    for (act, limit, value, _) in acts {
        write(&broker, act, &[act, "after it"]);
        deploy(http, act, target.config(json!({"topics": act, limit: value, "errors.tolerance": "all"})));
    }
    deploy(http, "endless", target.config(json!({"topics": "loop", "limits.time": "600s", "limits.wait": "600s"})));
    for (act, .., reason) in acts {
        status_when(http, act, |status| status["tasks"][0]["trace"].to_string().contains(reason));
        assert_eq!(
            rest(http, "GET", &format!("/connectors/{act}/offsets"), None).1["offsets"][0]["offset"]["kafka_offset"],
            0
        );
    }
    assert_neighbours_copy(http);
    assert!(target.lines().is_empty());
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_flood_of_records_neither_fills_the_memory_of_the_broker_nor_stops_neighbours() {
    let mut broker = broker();
    let (http, pid) = (broker.http(), broker.pid().unwrap());
    let stored =
        |name: &str| metric(http, &format!("millrace_connector_records_total{{connector=\"{name}\"}}")).unwrap_or(0);
    let began = Instant::now();
    deploy(http, "limited", source(json!({"topic": "limited", "count": i64::MAX, "limits.rate": 1000})));
    // Each poll has one large record and one small one.
    deploy(http, "flood", source(json!({"topic": "flood", "count": i64::MAX, "per.poll": 1, "act": "large 100000"})));
    until(|| stored("flood"), |count| *count > 200);
    let (before, first) = (Usage::of(pid).heap_kb, stored("flood"));
    assert_neighbours_copy(http);
    until(|| stored("flood"), |count| *count > first + 4000);
    let grown = Usage::of(pid).heap_kb.saturating_sub(before);
    assert!(grown < 100_000, "after 200 MB of records, the broker has {grown} kB more");
    assert!(u128::from(stored("limited")) <= began.elapsed().as_millis() + 200);
}

#[test]
fn the_tasks_of_one_connector_cannot_take_all_memory_of_the_node() {
    let broker = broker();
    let http = broker.http();
    let hoard = json!({"act": "hoard", "topic": "hoard", "tasks.max": 3, "limits.memory": "512MiB"});
    deploy(http, "hoard", source(hoard));
    let mut last = None;
    let memory = || {
        let now = metric(http, "millrace_connector_memory_bytes");
        (std::mem::replace(&mut last, now), now)
    };
    until(memory, |(before, now)| before == now && *now > Some(700 << 20));
    assert_neighbours_copy(http);
}

#[test]
fn connectors_leave_file_descriptors_for_the_broker() {
    let (mut broker, dir) = (broker(), tempfile::tempdir().unwrap());
    let (file, pid) = (dir.path().join("file"), Pid::from_raw(broker.pid().unwrap().cast_signed()));
    std::fs::write(&file, "").unwrap();
    prlimit(pid, Resource::Nofile, Rlimit { current: Some(400), maximum: Some(400) }).unwrap();
    deploy(
        broker.http(),
        "in",
        source(json!({"act": format!("open-all {}", file.display()), "grants.read": dir.path()})),
    );
    assert!(
        task_in_state(broker.http(), "in", "RESTARTING")["trace"].to_string().contains("too few file descriptors left")
    );
}
