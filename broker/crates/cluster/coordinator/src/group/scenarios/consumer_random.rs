//! Random tests of consumer groups: members, topics, lost responses and failed appends.

use super::consumer::Consumer;
use super::*;
use crate::group::records::Partitions;

/// Returns the owner of each partition as the clients see it. Panics if a partition has two.
fn owners(consumers: &[Consumer], seed: u64) -> BTreeMap<(TopicId, i32), String> {
    let mut owners = BTreeMap::new();
    for consumer in consumers.iter().filter(|consumer| consumer.epoch > 0) {
        for (topic, partitions) in &consumer.owned {
            for partition in partitions {
                let other = owners.insert((*topic, *partition), consumer.id.clone());
                assert_eq!(other, None, "seed {seed}: {topic:?}-{partition} has a second owner, {}", consumer.id);
            }
        }
    }
    owners
}

/// Members join, leave, pause and lose responses; topics are created and get more partitions; appends fail. No
/// partition ever has two owners, a replay produces the same group, and in the end every partition is assigned.
fn random_consumers(seed: u64) {
    let mut dice = random::Dice(seed);
    let mut stage = Stage::new();
    let mut topics = vec![stage.metadata.create("t0", 3)];
    let mut consumers: Vec<Consumer> = (0..5)
        .map(|n| {
            let mut consumer = Consumer::new(&format!("m{n}"), &["t0", "t1"]);
            match n {
                1 => consumer.regex = Some("t[0-2]".into()),
                2 => consumer.assignor = Some("range".into()),
                3 => consumer.topics = vec!["t0".into()],
                _ => {}
            }
            consumer
        })
        .collect();
    for round in 0..150 {
        stage.append_fails = (dice.roll(15) == 0).then_some(CoordinatorError::NotAvailable);
        let n = dice.roll(5) as usize;
        let mut consumer = consumers[n].clone();
        match dice.roll(12) {
            0..=6 => {
                let _ = stage.go(&mut consumer);
            }
            // The response is lost.
            7 => {
                let _ = stage.consumer_beat(consumer.request());
                consumer.is_lost = true;
            }
            8 if consumer.epoch > 0 => {
                let _ = stage.leave_consumer_group(&mut consumer, -1);
            }
            9 if dice.roll(3) == 0 && topics.len() < 3 => {
                topics.push(stage.metadata.create(&format!("t{}", topics.len()), 2));
            }
            9 => {
                let topic = topics[dice.roll(topics.len() as u64) as usize];
                let count = stage.metadata.image().topic_by_id(topic).unwrap().partitions.len() as i32;
                stage.metadata.grow(topic, count + 1);
            }
            _ => stage.pass(dice.roll(6_000)),
        }
        consumers[n] = consumer;
        // A client whose session has expired stops by itself, as real clients do.
        for consumer in &mut consumers {
            let known = stage.machine.consumer_group("g").and_then(|group| group.member(&consumer.id));
            if known.is_none() {
                (consumer.epoch, consumer.owned) = (0, Partitions::new());
            }
        }
        owners(&consumers, seed);
        if round % 10 == 9 {
            let restarted = stage.restarted();
            let (ours, theirs) = (stage.machine.consumer_group("g"), restarted.machine.consumer_group("g"));
            assert_eq!(ours, theirs, "seed {seed}: a replay produces a different group");
        }
    }
    stage.append_fails = None;
    for _ in 0..40 {
        stage.pass(1_001);
        for consumer in &mut consumers {
            // A fenced member joins again with its next heartbeat.
            let _ = stage.go(consumer);
        }
    }
    let owners = owners(&consumers, seed);
    let image = stage.metadata.image();
    let read = image.topics().filter(|topic| topics.contains(&topic.id));
    let wanted: usize = read.map(|topic| topic.partitions.len()).sum();
    assert_eq!(owners.len(), wanted, "seed {seed}: some partitions are not assigned");
    assert_eq!(stage.described().state, "Stable", "seed {seed}");
}

#[test]
fn no_partition_ever_has_two_owners_and_in_the_end_all_are_assigned() {
    if let Some(seed) = std::env::var("MILLRACE_SEED").ok().and_then(|seed| seed.parse().ok()) {
        return random_consumers(seed);
    }
    for seed in 0..crate::extent::pick(15, 100) {
        // The output appears only if the test fails. `MILLRACE_SEED=<seed>` repeats the run.
        println!("seed {seed}");
        random_consumers(seed);
    }
}
