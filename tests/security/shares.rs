//! The user bob takes all that the API lets him of one shared resource, and alice goes on working.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use millrace_protocol::messages::SaslAuthenticateRequest;
use millrace_tests::delay;
use millrace_tests::node::Node;
use millrace_tests::patience::until;
use serde_json::{Value, json};

use crate::sasl_client::SaslClient;
use crate::site::{Site, basic, files, node_file, send};

const COUNTS: &str = "SELECT city, count(*) AS people FROM SOURCE GROUP BY city";

fn topic(name: &str, rest: &str) -> String {
    format!("[topic]\nname = '{name}'\n{rest}")
}

fn with_queue(user: &str) -> String {
    topic(&format!("{user}-jobs"), &format!("[[queue]]\ngroup = '{user}-workers'"))
}

fn receive(user: &str) -> String {
    format!("POST /v1/topics/{user}-jobs/queues/{user}-workers/receive")
}

fn start() -> Site {
    let config = "'share.coordinator.state.topic.num.partitions' = 1\n[plugins]\nstate-budget = '256KiB'";
    let site = Site(Node::with(&(node_file("", "") + config)));
    for user in ["alice", "bob"] {
        let own = ["topic", "group"].map(|kind| format!("all {kind} {user}-*"));
        site.grant(user, &[&own[0], &own[1], "describe plugin *"]);
        site.apply(user, &[&with_queue(user), &topic(&format!("{user}-in"), "")]);
    }
    site
}

/// Sends a request, or only its head if it announces more than its body, and leaves the connection open.
fn begin(site: &Site, user: &str, route: &str, body: &[u8], length: usize) -> TcpStream {
    let mut stream = TcpStream::connect(site.0.address("http")).unwrap();
    let login = basic(user, &format!("{user}-password"));
    let head = format!(
        "{route} HTTP/1.1\r\nHost: localhost\r\n{login}Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n"
    );
    // A refused request may be closed before it is sent whole.
    drop(stream.write_all(&[head.as_bytes(), body].concat()));
    stream
}

fn open(site: &Site, user: &str, route: &str, body: &Value) -> TcpStream {
    let body = body.to_string();
    begin(site, user, route, body.as_bytes(), body.len())
}

fn status(stream: &mut TcpStream) -> u16 {
    let mut line = [0; 12];
    stream.read_exact(&mut line).unwrap();
    String::from_utf8_lossy(&line[9..]).parse().unwrap()
}

/// Returns the value of `millrace_share_METRIC` for a user and a resource.
fn metric(site: &Site, name: &str, user: &str, resource: &str) -> u64 {
    let all = site.get("admin", "/metrics");
    let series = format!("millrace_share_{name}{{user=\"{user}\",resource=\"{resource}\"}} ");
    all.as_str().unwrap().lines().find_map(|line| line.strip_prefix(&series)).map_or(0, |value| value.parse().unwrap())
}

/// Opens responses that last until one is refused.
fn open_all(site: &Site, user: &str, route: &str, body: &Value) -> Vec<TcpStream> {
    let all = std::iter::repeat_with(|| open(site, user, route, body));
    all.map_while(|mut stream| (status(&mut stream) == 200).then_some(stream)).collect()
}

fn open_streams(site: &Site, user: &str) -> Vec<TcpStream> {
    open_all(site, user, &format!("GET /v1/topics/{user}-in/records?follow=true"), &Value::Null)
}

/// Lets workers wait until one is refused.
fn wait_for_jobs(site: &Site) -> Vec<TcpStream> {
    site.ok("bob", &receive("bob"), &json!({"wait_ms": 0}));
    let workers = (0..130).map(|_| open(site, "bob", &receive("bob"), &json!({"wait_ms": 30_000}))).collect();
    until(|| metric(site, "shortages_total", "bob", "waiting-workers"), |refused| *refused > 0);
    workers
}

fn counts(user: &str, name: &str) -> String {
    topic(&format!("{user}-{name}"), &format!("query = '{}'", COUNTS.replace("SOURCE", &format!("{user}-in"))))
}

#[test]
fn a_user_who_has_all_places_leaves_a_reserve_and_a_quota_makes_it_smaller() {
    let site = start();
    let _workers = wait_for_jobs(&site);
    assert_eq!(metric(&site, "held", "bob", "waiting-workers"), 128);
    assert_eq!(site.ok("alice", &receive("alice"), &json!({"wait_ms": 100}))["jobs"], json!([]));

    let streams = ["bob", "alice"].map(|user| open_streams(&site, user));
    assert_eq!(streams.each_ref().map(Vec::len), [64, 11]);
    drop(streams);
    until(|| ["bob", "alice"].map(|user| metric(&site, "held", user, "streams")), |held| *held == [0, 0]);

    site.apply("admin", &["[quota]\nuser = '*'\nshare-percentage = 25"]);
    assert_eq!(site.get("admin", "/v1/quotas")[0]["values"], json!({"share_percentage": 25.0}));
    until(|| open_streams(&site, "alice").len(), |opened| *opened == 16);
    for (text, reason) in
        [("user = '*'\nshare-percentage = 101", "at most 100"), ("client-id = 'a'\nshare-percentage = 5", "client-id")]
    {
        let (status, answer) = site.ask("admin", "POST /v1/apply", &files(&[&format!("[quota]\n{text}")]));
        assert!(status >= 400 && answer.to_string().contains(reason), "{status} {answer}");
    }
}

/// Gives a user a state that is several times as large as the budget. Returns when it has all its keys.
fn fill_state(site: &Site, user: &str) {
    let plugin = format!(
        "[[plugin]]\nuse = 'dedupe@1'\nstage = 'follow'\noutputs = ['{user}-unique']\nstate = '1GiB'\nconfig = {{ within = '1h' }}"
    );
    site.apply(user, &[&topic(&format!("{user}-events"), &plugin), &topic(&format!("{user}-unique"), "")]);
    let produce = |key: String, value: &str| {
        let record = json!({"key": {"text": key}, "value": {"text": value}});
        site.ok(user, &format!("POST /v1/topics/{user}-events/produce"), &record);
    };
    for number in 0..100 {
        produce(format!("{number:04000}"), "first");
    }
    // The state must still have the keys that it has written first.
    produce(format!("{:04000}", 0), "duplicate");
    produce("end".to_owned(), "the-last-record");
    let records = format!("/v1/topics/{user}-unique/records?order=newest&limit=2");
    site.await_text(&records, "the-last-record");
    assert!(!site.get("admin", &records).to_string().contains("duplicate"));
}

#[test]
fn the_states_of_one_user_leave_a_quarter_of_the_budget_and_give_way_to_those_of_another() {
    /// The budget without its headroom.
    const DIVIDED: u64 = (256 << 10) / 8 * 7;
    let site = start();
    let held = |user| metric(&site, "held", user, "state-memory-bytes");
    fill_state(&site, "bob");
    until(|| held("bob"), |bytes| (DIVIDED / 2..=DIVIDED / 4 * 3).contains(bytes));
    assert!(metric(&site, "shortages_total", "bob", "state-memory-bytes") > 0);

    fill_state(&site, "alice");
    // Alice takes three quarters of what bob has left, after which his share is smaller.
    until(|| ["alice", "bob"].map(held), |[alice, bob]| *alice >= DIVIDED / 8 && *bob <= DIVIDED / 8 * 5);
}

#[test]
fn the_connections_of_one_user_leave_a_quarter() {
    let users =
        r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="secret" user_bob="secret";"#;
    let config = format!("'max.connections' = 40\n'sasl.enabled.mechanisms' = 'PLAIN'\n'sasl.jaas.config' = '{users}'");
    let node = Node::with(&format!(
        "listen = '127.0.0.1:<kafka>'\n[config]\n{config}\n[security]\nlogin = ['password']\nadmins = ['admin']"
    ));
    let connect = |user| {
        let mut client = SaslClient::connect(node.port("kafka"));
        assert_eq!(client.handshake("PLAIN"), 0);
        let login = SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{user}\0secret").into());
        (client.try_ask(2, &login).is_some() && client.is_served()).then_some(client)
    };
    let of_bob: Vec<_> = (0..39).map_while(|_| connect("bob")).collect();
    assert_eq!(of_bob.len(), 30);
    assert!(connect("alice").is_some());
    drop(of_bob);
    until(|| connect("bob").is_some(), |is_served| *is_served);
}

/// How far a round of the benchmark is.
#[derive(Default)]
struct Progress {
    /// Bob has what he takes once, or has begun to repeat his work.
    has_begun: AtomicBool,
    is_over: AtomicBool,
}

/// Takes a resource until the round is over. Returns what must stay open meanwhile.
type Greed = fn(&Site, &Progress) -> Vec<TcpStream>;

/// Repeats the work on so many threads.
fn repeat(threads: usize, progress: &Progress, work: impl Fn(usize) + Sync) -> Vec<TcpStream> {
    progress.has_begun.store(true, Ordering::Relaxed);
    thread::scope(|scope| {
        for number in 0..threads {
            let work = &work;
            scope.spawn(move || {
                while !progress.is_over.load(Ordering::Relaxed) {
                    work(number);
                }
            });
        }
    });
    Vec::new()
}

/// Makes the guest `dynamic` obey a record, on so many topics at once.
fn obey(site: &Site, progress: &Progress, topics: usize, record: &str) -> Vec<TcpStream> {
    let plugin = "[[plugin]]\nuse = 'dynamic@1.0.0'\nstage = 'produce'\nlimits = { memory = '256MiB', time = '2s' }";
    let texts: Vec<_> = (0..topics).map(|number| topic(&format!("bob-busy-{number}"), plugin)).collect();
    site.apply("bob", &texts.iter().map(String::as_str).collect::<Vec<_>>());
    repeat(topics, progress, |number| drop(site.produce("bob", &format!("bob-busy-{number}"), record, "")))
}

fn slow_plan() -> Value {
    let constants: Vec<_> = (2..500).map(|number| format!("ln(round({number}.5, 900))")).collect();
    files(&[&topic("bob-out", &format!("query = 'SELECT {} FROM bob-in'", constants.join(", ")))])
}

/// Posts large records to a typed topic. Their last number is wrong, so they are encoded, but do not fill the disk.
fn encode(site: &Site, progress: &Progress) -> Vec<TcpStream> {
    let numbers = json!({"name": "numbers", "type": {"type": "array", "items": "long"}});
    let schema = json!({"type": "record", "name": "Series", "fields": [numbers]}).to_string();
    site.ok("bob", "POST /subjects/bob-typed-value/versions", &json!({"schema": schema}));
    site.apply("bob", &[&topic("bob-typed", "[topic.config]\n'millrace.value.format' = 'registry'")]);
    let record = format!(r#"{{"numbers": [{}"x"]}}"#, "1,".repeat(300_000));
    let login = basic("bob", "bob-password");
    repeat(16, progress, |_| drop(send(&site.0, "POST /v1/topics/bob-typed/records", &login, &record)))
}

/// Searches 20 MB for a text that they do not have, with more requests than may read at a time.
fn search(site: &Site, progress: &Progress) -> Vec<TcpStream> {
    for _ in 0..40 {
        assert_eq!(site.produce("bob", "bob-in", &"x".repeat(500_000), "").0, 200);
    }
    repeat(40, progress, |_| drop(site.ask("bob", "GET /v1/topics/bob-in/records?text=absent", &Value::Null)))
}

/// Follows a topic with all the queries that he may have, and keeps writing to it.
fn follow(site: &Site, progress: &Progress) -> Vec<TcpStream> {
    let query = json!({"query": "SELECT * FROM bob-in WHERE n = 1", "follow": true});
    let followers = open_all(site, "bob", "POST /v1/sql", &query);
    repeat(1, progress, |_| {
        site.produce("bob", "bob-in", r#"{"n": 2}"#, "");
        delay::pace(Duration::from_millis(20));
    });
    followers
}

fn change_topics(site: &Site, progress: &Progress) -> Vec<TcpStream> {
    repeat(8, progress, |number| {
        for time in [1_000_000, 2_000_000] {
            let config = format!("[topic.config]\n'retention.ms' = {time}");
            site.ask("bob", "POST /v1/apply", &files(&[&topic(&format!("bob-changing-{number}"), &config)]));
        }
    })
}

fn look_up_tables(site: &Site, progress: &Progress) -> Vec<TcpStream> {
    let texts: Vec<_> = (0..8).map(|number| topic(&format!("bob-table-{number}"), COMPACTED)).collect();
    site.apply("bob", &texts.iter().map(String::as_str).collect::<Vec<_>>());
    repeat(8, progress, |number| {
        site.ask("bob", &format!("GET /v1/topics/bob-table-{number}/keys?key=k"), &Value::Null);
        delay::pace(Duration::from_millis(20));
    })
}

/// What bob takes, the resource of which he must run short if that has a metric, and how he takes it.
const GREEDS: [(&str, Option<&str>, Greed); 14] = [
    ("threads of plugins", None, |site, progress| obey(site, progress, 30, "loop")),
    ("memory of plugins", Some("plugin-memory-bytes"), |site, progress| obey(site, progress, 8, "hog 60")),
    ("planner", Some("plans"), |site, progress| {
        repeat(16, progress, |_| drop(site.ask("bob", "POST /v1/plan", &slow_plan())))
    }),
    ("heavy jobs", Some("heavy-jobs"), encode),
    ("searches and reads", Some("searches"), search),
    ("changes", Some("changes"), change_topics),
    ("HTTP requests", Some("http-requests"), |site, _| {
        let plan = slow_plan();
        (0..450).map(|_| open(site, "bob", "POST /v1/plan", &plan)).collect()
    }),
    ("waiting workers", Some("waiting-workers"), |site, _| wait_for_jobs(site)),
    ("streams", Some("streams"), |site, _| open_streams(site, "bob")),
    ("ad hoc queries", Some("queries"), |site, _| {
        open_all(site, "bob", "POST /v1/sql", &json!({"query": "SELECT DISTINCT n FROM bob-in", "follow": true}))
    }),
    ("followers", Some("followers"), follow),
    ("uploads", Some("upload-bytes"), |site, _| {
        (0..24).map(|_| begin(site, "bob", "POST /v1/plan", &vec![b' '; 7 << 20], 8 << 20)).collect()
    }),
    ("indexes", None, look_up_tables),
    ("states", Some("state-memory-bytes"), |site, _| {
        fill_state(site, "bob");
        site.apply("alice", &[&counts("alice", "counts")]);
        Vec::new()
    }),
];
const COMPACTED: &str = "[topic.config]\n'cleanup.policy' = 'compact'";
const LOOK_UP: &str = "GET /v1/topics/alice-people/keys?key=k";

/// Returns the median times of alice's produce with a plugin, her query, her look-up and her long poll.
fn times_of_alice(site: &Site) -> [Duration; 4] {
    let produce = || assert_eq!(site.produce("alice", "alice-checked", "record", "").0, 200);
    let query = || {
        let events = site.ok("alice", "POST /v1/sql", &json!({"query": COUNTS.replace("SOURCE", "alice-in")}));
        assert!(events.to_string().contains("Oslo") && events.to_string().contains("event: end"), "{events}");
    };
    let look_up = || assert!(site.ok("alice", LOOK_UP, &Value::Null).to_string().contains("Oslo"));
    let timed = |work: &dyn Fn()| {
        let began = Instant::now();
        work();
        began.elapsed()
    };
    let poll = || {
        let (time, answer) = thread::scope(|scope| {
            let worker = scope.spawn(|| site.ok("alice", &receive("alice"), &json!({"wait_ms": 30_000})));
            // The worker must be waiting when the job arrives.
            delay::for_measurement(Duration::from_millis(50));
            let began = Instant::now();
            assert_eq!(site.produce("alice", "alice-jobs", "job", "").0, 200);
            let answer = worker.join().unwrap();
            (began.elapsed(), answer)
        });
        site.ok(
            "alice",
            &receive("alice").replace("receive", "accept"),
            &json!({"receipts": [answer["jobs"][0]["receipt"]]}),
        );
        time
    };
    let rounds: Vec<_> = (0..31).map(|_| [timed(&produce), timed(&query), timed(&look_up), poll()]).collect();
    [0, 1, 2, 3].map(|kind| {
        let mut times: Vec<_> = rounds.iter().map(|round| round[kind]).collect();
        times.sort();
        times[times.len() / 2]
    })
}

#[test]
#[ignore = "a benchmark: .ci/campaign measure shares"]
fn the_times_of_one_team_beside_a_greedy_one() {
    eprintln!("| bob takes | produce with a plugin | query | look-up | long poll |\n|---|--:|--:|--:|--:|");
    let mut too_slow = Vec::new();
    for (name, resource, greed) in GREEDS {
        let site = start();
        site.push_dynamic();
        let checked = topic("alice-checked", "[[plugin]]\nuse = 'dynamic@1.0.0'\nstage = 'produce'");
        site.apply("alice", &[&checked, &topic("alice-people", COMPACTED)]);
        for name in ["alice-in", "alice-people"] {
            site.produce("alice", name, r#"{"city": "Oslo"}"#, "");
        }
        until(|| site.ask("alice", LOOK_UP, &Value::Null).0, |status| *status == 200);
        let alone = times_of_alice(&site);
        let progress = Progress::default();
        let beside = thread::scope(|scope| {
            let bob = scope.spawn(|| {
                let streams = greed(&site, &progress);
                progress.has_begun.store(true, Ordering::Relaxed);
                streams
            });
            // Whatever can panic has a thread of its own, so that bob is stopped all the same.
            let alice = scope.spawn(|| {
                until(|| progress.has_begun.load(Ordering::Relaxed), |has_begun| *has_begun);
                if let Some(resource) = resource {
                    until(|| (resource, metric(&site, "shortages_total", "bob", resource)), |(_, times)| *times > 0);
                }
                delay::for_measurement(Duration::from_secs(2));
                times_of_alice(&site)
            });
            let times = alice.join();
            progress.is_over.store(true, Ordering::Relaxed);
            drop(bob.join().unwrap());
            times.unwrap()
        });
        let cell =
            |(alone, beside): (&Duration, Duration)| format!("{:.1} ({beside:.1?})", beside.div_duration_f64(*alone));
        eprintln!("| {name} | {} |", alone.iter().zip(beside).map(cell).collect::<Vec<_>>().join(" | "));
        if alone.iter().zip(beside).any(|(alone, beside)| beside > 2 * *alone) {
            too_slow.push(name);
        }
    }
    assert!(too_slow.is_empty(), "alice needs more than twice her usual time while bob takes: {too_slow:?}");
}
