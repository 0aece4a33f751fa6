//! Runs a seed: `simulation SCENARIO SEED` prints the history of the run, and fails with the reason if a check fails.
//!
//! A run has one node with a plugin, or a cluster, and several clients, on a simulated network and simulated disks.
//! Each process runs one seed: tokio numbers its tasks and seeds its random generator with counters of the process, so
//! a second run in the same process would be different. `sim/seeds.rs` runs many seeds.
//!
//! With `MILLRACE_LOG=millrace=info`, the history includes the log lines of the nodes.

mod admin;
mod audits;
mod ballast;
mod bucket;
mod cleaning;
mod client;
mod copies;
mod crossings;
mod damage;
mod damager;
mod faults;
mod goals;
mod groups;
mod history;
mod injection;
mod jobs;
mod lake;
mod liveness;
mod losses;
mod machine;
mod migration;
mod names;
mod network;
mod node;
mod operator;
mod pipelines;
mod power;
mod probes;
mod producers;
mod queues;
mod readers;
mod referee;
mod restoring;
mod revocations;
mod scale;
mod scenario;
mod seeded;
mod slow_disk;
mod slow_links;
mod slow_topics;
mod sums;
mod survey;
mod tiering;
mod transactions;
mod warehouse;
mod world;

use migration::Migration;
use scenario::Scenario;
use std::panic::AssertUnwindSafe;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use world::World;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let run = match &arguments[..] {
        [command, partitions] if command == "scale" => {
            scale::run(partitions.parse().unwrap()).unwrap();
            return ExitCode::SUCCESS;
        }
        [command, rest @ ..] if command == "migration" => match Migration::parse(rest) {
            Some(migration) => return migrate(&migration),
            None => None,
        },
        [scenario, seed] => Scenario::parse(scenario).zip(seed.parse().ok()),
        _ => None,
    };
    let Some((scenario, seed)) = run else {
        eprintln!(
            "usage: simulation SCENARIO SEED, or simulation scale PARTITIONS, or \
             simulation migration ARCHIVE start|restore [process|power OPERATION]\nscenarios: {}",
            Scenario::names().join(", ")
        );
        return ExitCode::from(2);
    };
    let panicked = watch_for_panics();
    let world = World::new(scenario, seed);
    let history = world.history();
    if let Ok(filter) = std::env::var("MILLRACE_LOG") {
        let history = history.clone();
        let log = tracing_subscriber::fmt().without_time().with_ansi(false).with_writer(move || history.clone());
        // The filter creates hash maps. On this thread, that would change the keys of all later ones, and so the run.
        std::thread::spawn(|| log.with_env_filter(filter).init()).join().unwrap();
    }
    seeded::seed_process(seed);
    let outcome = std::panic::catch_unwind(AssertUnwindSafe(|| world.run()));
    history.print();
    match outcome {
        Ok(Err(reason)) => eprintln!("{reason}"),
        Ok(Ok(())) if !panicked.load(Ordering::Relaxed) => return ExitCode::SUCCESS,
        _ => eprintln!("a task panicked"),
    }
    ExitCode::FAILURE
}

fn migrate(migration: &Migration) -> ExitCode {
    let panicked = watch_for_panics();
    if let Ok(filter) = std::env::var("MILLRACE_LOG") {
        let log = tracing_subscriber::fmt().without_time().with_ansi(false).with_writer(std::io::stderr);
        // The filter creates hash maps, as in `main`.
        std::thread::spawn(|| log.with_env_filter(filter).init()).join().unwrap();
    }
    seeded::seed_process(1);
    match migration.run() {
        Err(reason) => eprintln!("{reason}"),
        Ok(()) if !panicked.load(Ordering::Relaxed) => return ExitCode::SUCCESS,
        Ok(()) => eprintln!("a task panicked"),
    }
    ExitCode::FAILURE
}

/// tokio catches the panic of a task. In a simulation, a panic of any task must fail the run.
fn watch_for_panics() -> &'static AtomicBool {
    static PANICKED: AtomicBool = AtomicBool::new(false);
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        PANICKED.store(true, Ordering::Relaxed);
        print(info);
    }));
    &PANICKED
}
