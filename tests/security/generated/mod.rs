//! Generated users, ACLs, chains, tables, connectors and queues, and random operations by each user over both ports.
//!
//! Every record has a marker that names the topic in which it was stored. Nobody may obtain a marker, and no topic or sink may get one,
//! unless the `oracle` permits it. A seed decides the operations, but not how far the plugins have got at each.

mod files;
mod operations;
mod oracle;
pub mod world;

use std::fs;

use millrace_tests::extent;
use millrace_tests::seed::Seed;

use oracle::Marker;
use world::{INPUTS, LETTERS, SINKS, USERS, World};

/// A round has this many phases, each with so many operations.
const PHASES: (usize, usize) = (3, 14);
/// The rounds that share a node.
const ROUNDS_OF_NODE: usize = 10;

/// What the rounds have found, and how much they had to find.
#[derive(Debug, Default)]
struct Findings {
    faults: Vec<String>,
    faulty_seeds: Vec<u64>,
    /// The pairs of a user and a topic whose marker the user must not obtain, and those where the user has rightly obtained it.
    hidden: usize,
    shown: usize,
    /// The markers that plugins and connectors have rightly copied to a topic or a file.
    copied: usize,
}

#[test]
fn no_record_gets_past_an_acl() {
    run(&Vec::from_iter(1..=extent::pick(2, 4)));
}

#[test]
#[ignore = "part of .ci/campaign rights"]
fn many_rounds_let_no_record_past_an_acl() {
    let count = std::env::var("MILLRACE_SEEDS").map_or(20, |text| text.parse().unwrap());
    let random = Seed::from_environment("generated rights").number() % 1_000_000_000;
    let first = std::env::var("MILLRACE_SEED").map_or(random, |text| text.parse().unwrap());
    run(&Vec::from_iter((0..count).map(|round| first.wrapping_add(round))));
}

fn run(seeds: &[u64]) {
    let mut findings = Findings::default();
    for seeds in seeds.chunks(ROUNDS_OF_NODE) {
        let site = world::start();
        for seed in seeds {
            let (mut world, known) = (World::new(&site, *seed), findings.faults.len());
            play(&mut world);
            findings.check_readers(&world);
            findings.check_places(&mut world);
            if findings.faults.len() > known {
                eprintln!("{}\nMILLRACE_SEED={seed} MILLRACE_SEEDS=1 repeats this round", world.history.join("\n"));
                findings.faulty_seeds.push(*seed);
            }
        }
    }
    let Findings { faults, faulty_seeds, hidden, shown, copied } = findings;
    eprintln!("{} rounds: {hidden} markers to hide, {shown} shown, {copied} copied", seeds.len());
    assert!(faults.is_empty(), "the seeds {faulty_seeds:?} have faults:\n{}", faults.join("\n"));
    assert!(hidden > 0 && shown > 0 && copied > 0, "the rounds have tested nothing");
}

fn play(world: &mut World<'_>) {
    assert!(world.configure_queue("admin", "share.auto.offset.reset", "earliest"));
    for (topic, sink) in world.names(&INPUTS).into_iter().zip(world.names(&SINKS)) {
        world.apply_file("admin", &topic);
        world.put_sink("admin", &sink);
    }
    world.feed();
    world.apply_view("admin");
    world.let_run();
    for _ in 0..PHASES.0 {
        for _ in 0..PHASES.1 {
            let user = if world.chance(7) { "admin" } else { world.pick(&USERS) };
            world.act(user);
        }
        world.feed();
        for letters in world.names(&LETTERS) {
            world.redrive("admin", &letters);
        }
        world.let_run();
        for user in USERS {
            world.look_around(user);
        }
    }
}

impl Findings {
    /// Checks what the users have obtained. Only the markers of topics are secret.
    fn check_readers(&mut self, world: &World<'_>) {
        let mut topics = world.oracle.permitted();
        topics.retain(|place, labels| labels.contains(place));
        for user in USERS {
            let visible = world.oracle.visible(user);
            self.hidden += topics.keys().filter(|topic| !visible.contains(*topic)).count();
            for ((_, Marker { author, label }), how) in world.obtained.iter().filter(|((reader, _), _)| *reader == user)
            {
                if visible.contains(label) {
                    self.shown += 1;
                } else if author != user && topics.contains_key(label) {
                    self.faults.push(format!("{user} has obtained a record of {label} by {how}"));
                }
            }
        }
    }

    /// Checks what the topics and the files of the sinks have.
    fn check_places(&mut self, world: &mut World<'_>) {
        let topics = world.topics().into_iter().filter(|(name, _)| !name.starts_with("__"));
        let mut places = Vec::from_iter(topics.map(|(name, id)| (name, world.fetch("admin", id))));
        for user in USERS.into_iter().chain(["admin"]) {
            let files = world.names(&SINKS).into_iter().map(|sink| world.file_of(user, &sink));
            places.extend(files.filter_map(|file| Some((file.clone(), fs::read_to_string(file).ok()?))));
        }
        let permitted = world.oracle.permitted();
        for (place, content) in places {
            for Marker { author, label } in Marker::all_in(&content) {
                let is_stored = label == place || label == files::forged_in(&place);
                let is_permitted = permitted.get(&place).is_some_and(|labels| labels.contains(&label));
                if !is_permitted || is_stored && !world.oracle.may(&author, "write", &place) {
                    self.faults.push(format!("{place} has got {label} of {author}"));
                }
                self.copied += usize::from(is_permitted && !is_stored);
            }
        }
    }
}
