//! Kills the broker under groups of both protocols: the members continue, committed offsets are kept, and no partition
//! has two owners.
//!
//! `MILLRACE_GROUP_KILLS` is the number of kills for each protocol. `MILLRACE_SEED` repeats their times, but not the
//! scheduling of the processes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use millrace_tests::broker::{Broker, Kind, Options};
use millrace_tests::client::{Client, Commands as _, Library, seen};
use millrace_tests::delay;
use millrace_tests::patience::PATIENCE;
use millrace_tests::record::Record;
use millrace_tests::seed::Seed;
use millrace_tests::{extent, segments, session};
use serde_json::{Value, json};

const PARTITIONS: i32 = 4;

struct Member {
    client: Box<dyn Client>,
    name: &'static str,
    assigned: Vec<i64>,
    /// How often each value was read.
    got: BTreeMap<Vec<u8>, u32>,
}

impl Member {
    fn join(library: Library, name: &'static str, bootstrap: &str, topic: &str, protocol: &str) -> Self {
        let mut client = session::open(library, bootstrap);
        let mut command =
            json!({"op": "join", "member": name, "group": topic, "topic": topic, "session_timeout_ms": 10_000});
        if protocol == "consumer" {
            command["protocol"] = json!(protocol);
        }
        client.must(command);
        Self { client, name, assigned: Vec::new(), got: BTreeMap::new() }
    }

    fn poll(&mut self) {
        // Clients may return an error while the broker is down.
        let Ok(answer) = self.client.call(&json!({"op": "poll", "member": self.name, "timeout_ms": 200})) else {
            return;
        };
        for seen in seen(&answer) {
            *self.got.entry(seen.record.value.expect("a value")).or_default() += 1;
        }
        self.assigned = answer["assigned"].as_array().expect("partitions").iter().filter_map(Value::as_i64).collect();
    }

    fn commit(&mut self) -> bool {
        self.client.call(&json!({"op": "commit", "member": self.name})).is_ok()
    }

    /// Returns the committed offset of each partition.
    fn committed(&mut self, topic: &str) -> Vec<i64> {
        let deadline = Instant::now() + PATIENCE;
        let mut of = |partition: i32| loop {
            let asked = json!({"op": "committed", "member": self.name, "topic": topic, "partition": partition});
            match self.client.call(&asked) {
                Ok(answer) => return answer["offset"].as_i64().unwrap_or(0),
                Err(error) => assert!(Instant::now() < deadline, "{topic}-{partition}: {error}"),
            }
        };
        (0..PARTITIONS).map(&mut of).collect()
    }
}

/// Polls both members until every partition has exactly one owner and `enough` returns true.
fn settle(members: &mut [Member; 2], what: &str, enough: impl Fn(&[Member; 2]) -> bool) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let mut all: Vec<i64> = members.iter().flat_map(|member| member.assigned.iter().copied()).collect();
        all.sort_unstable();
        if all == [0, 1, 2, 3] && enough(members) {
            return;
        }
        let state: Vec<_> = members.iter().map(|member| (member.name, &member.assigned, member.got.len())).collect();
        assert!(Instant::now() < deadline, "timed out: {what}; members are {state:?}");
        members.iter_mut().for_each(Member::poll);
    }
}

fn write(client: &mut dyn Client, topic: &str, label: &str) {
    let records: Vec<Record> = (0..40)
        .map(|i| Record::new(None, Some(format!("{label}-{i}").as_bytes()), 1_700_000_000_000).on(i % PARTITIONS))
        .collect();
    assert!(client.produce(topic, "none", &records).iter().all(Result::is_ok), "{topic}");
}

/// Returns how often each record with this label was read by both members together.
fn came(members: &[Member; 2], label: &str) -> Vec<u32> {
    let count = |i: i32| {
        let value = format!("{label}-{i}").into_bytes();
        members.iter().map(|member| member.got.get(&value).copied().unwrap_or(0)).sum()
    };
    (0..40).map(count).collect()
}

/// Checks with Kafka's tool that the offsets topic contains the group and its committed offsets.
fn on_disk(broker: &Broker, group: &str, protocol: &str, committed: [i64; 4]) {
    // The types of the keys: an offset, and the state of the group.
    const OFFSET: &str = "1";
    let kind = if protocol == "consumer" { "3" } else { "2" };
    let state = segments::group_state(&broker.data_dir());
    let is_ours = |key: &Value, kind: &str| {
        key["type"] == kind && (key["data"]["group"] == group || key["data"]["groupId"] == group)
    };
    assert!(state.iter().any(|(key, payload)| is_ours(key, kind) && payload.is_object()), "{group}: {state:?}");
    let mut last = [0; 4];
    for (key, payload) in state.iter().filter(|(key, _)| is_ours(key, OFFSET)) {
        let partition = key["data"]["partition"].as_u64().and_then(|partition| usize::try_from(partition).ok());
        last[partition.expect("a partition")] = payload["offset"].as_i64().expect("an offset");
    }
    assert_eq!(last, committed, "{group}");
}

fn a_killed_broker_keeps_a_group(protocol: &str) {
    let kills: u32 = extent::variable("MILLRACE_GROUP_KILLS", 1, 3);
    let mut seed = Seed::from_environment("group");
    let mut broker = Broker::with(Options::default());
    let mut writer = session::open(Library::Librdkafka, &broker.bootstrap());
    let topic = format!("killed-{protocol}");
    writer.create(&topic, PARTITIONS, json!({}));
    write(&mut *writer, &topic, "first");
    let join = |library, name| Member::join(library, name, &broker.bootstrap(), &topic, protocol);
    let mut members = [join(Library::Java, "a"), join(Library::Librdkafka, "b")];
    settle(&mut members, "the first records", |members| came(members, "first").iter().all(|count| *count > 0));

    for kill in 0..kills {
        let label = format!("before-{kill}");
        write(&mut *writer, &topic, &label);
        settle(&mut members, "what was written", |members| came(members, &label).iter().all(|count| *count > 0));
        let committed = members.iter_mut().map(Member::commit).filter(|done| *done).count();
        assert!(committed > 0, "no member could commit");
        let known = members[0].committed(&topic);
        write(&mut *writer, &topic, &format!("while-{kill}"));
        members.iter_mut().for_each(Member::poll);
        // The broker is killed while a member commits. It is the member with the Java client: if a commit of librdkafka fails with its
        // connection, the client marks the coordinator dead, which closes its next connection and lets the commit fail again, until its
        // session is over (confluentinc/librdkafka#3645).
        std::thread::scope(|scope| {
            let [java, _] = &mut members;
            scope.spawn(move || java.commit());
            delay::before_fault(Duration::from_millis(seed.between(0, 12)));
            broker.kill();
            delay::during_fault(Duration::from_millis(seed.between(0, 300)));
            broker.restart();
        });
        let now = members[1].committed(&topic);
        let back = known.iter().zip(&now).any(|(known, now)| now < known);
        assert!(!back, "kill {kill}: {known:?} was committed before, {now:?} after");

        settle(&mut members, "everybody is back", |_| true);
        let label = format!("after-{kill}");
        write(&mut *writer, &topic, &label);
        settle(&mut members, "what came after", |members| came(members, &label).iter().all(|count| *count > 0));
        (0..3).for_each(|_| members.iter_mut().for_each(Member::poll));
        let counts = came(&members, &label);
        // Kafka's restart can take longer than the session timeout. Another member then reads the uncommitted records
        // again.
        let is_once = counts.iter().all(|count| *count == 1) || Kind::from_environment() == Kind::Kafka;
        assert!(is_once, "kill {kill}: a partition had two owners: {counts:?}");
    }
    let deadline = Instant::now() + PATIENCE;
    let everything = [10 * (1 + 3 * i64::from(kills)); 4];
    while members[0].committed(&topic) != everything {
        assert!(
            Instant::now() < deadline,
            "{everything:?} are to be committed, {:?} are",
            members[0].committed(&topic)
        );
        members.iter_mut().for_each(Member::poll);
        members.iter_mut().for_each(|member| _ = member.commit());
    }
    broker.stop();
    on_disk(&broker, &topic, protocol, everything);
    eprintln!("{topic}: {kills} kills");
}

#[needs(java)]
#[test]
fn a_classic_group_keeps_its_committed_offsets_after_kills() {
    a_killed_broker_keeps_a_group("classic");
}

#[needs(java)]
#[test]
fn a_consumer_group_keeps_its_committed_offsets_after_kills() {
    a_killed_broker_keeps_a_group("consumer");
}
