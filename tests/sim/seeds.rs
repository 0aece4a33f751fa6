//! Runs the simulation with many seeds. Each run checks that every acknowledged record is stored exactly once, whatever
//! faults occur. Some seeds run twice, and both runs must have the same history, byte for byte.
//!
//! By default a scenario runs one of its seeds, and with `MILLRACE_FULL=1` all of them. The scenarios that are not ignored
//! have each kind of work between them.
//! `MILLRACE_SEED` selects one seed, `MILLRACE_SEEDS` sets the number of seeds for each scenario. `MILLRACE_REPLAY=1` runs every seed twice.

mod frozen;
mod variants;

use millrace_tests::damage::{Harm, required_cells};
use millrace_tests::extent;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;
use variants::{VARIABLE, VARIANTS, Variant};

/// If all seeds run, each multiple of this number runs twice. `MILLRACE_REPLAY` sets another number.
const REPLAYED: u64 = 10;
/// The scenarios whose seed runs twice if each runs only one.
const REPLAYED_SCENARIOS: [&str; 2] = ["cluster", "copies-crash"];
/// The number of failures after which a test ends.
const MOST_FAILURES: u64 = 10;
/// The most seeds that are tried until a broken variant is noticed.
const MOST_SEEDS_OF_VARIANT: u64 = 2_000;
/// The number of seeds of each scenario from which on each cell of the matrix of damage must occur.
const SEEDS_FOR_MATRIX: u64 = 2_000;

const SIMULATION: &str = env!("CARGO_BIN_EXE_simulation");

/// Runs a seed in its own process. Returns its history, or the reason why it failed.
///
/// A run that compiles a plugin has another history than later ones, so it is repeated if it has passed.
fn run(program: &Path, variant: &str, scenario: &str, seed: u64) -> Result<String, String> {
    loop {
        let before = compiled_plugins(program);
        let history = run_once(program, variant, scenario, seed)?;
        if compiled_plugins(program) == before {
            return Ok(history);
        }
    }
}

fn run_once(program: &Path, variant: &str, scenario: &str, seed: u64) -> Result<String, String> {
    let mut command = Command::new(program);
    let output = command.args([scenario, &seed.to_string()]).env(VARIABLE, variant).output().unwrap();
    let history = String::from_utf8(output.stdout).unwrap();
    if output.status.success() { Ok(history) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

/// Runs a seed, or runs it twice and compares the histories. Returns the history.
fn check(scenario: &str, seed: u64) -> Result<String, String> {
    let run = || run(Path::new(SIMULATION), "", scenario, seed);
    let first = run()?;
    let is_replayed = match variable("MILLRACE_REPLAY") {
        Some(interval) => seed.is_multiple_of(interval),
        None => extent::pick(REPLAYED_SCENARIOS.contains(&scenario), seed.is_multiple_of(REPLAYED)),
    };
    if !is_replayed {
        return Ok(first);
    }
    let second = run()?;
    if first == second {
        return Ok(first);
    }
    let differing = first.lines().zip(second.lines()).enumerate().find(|(_, (a, b))| a != b);
    Err(match differing {
        Some((at, (a, b))) => format!("line {} is\n  {a}\nand in the second run\n  {b}", at + 1),
        None => "one of two histories is longer".to_owned(),
    })
}

/// Calls `act` with these seeds on all processors, until it returns false.
fn on_all_processors(seeds: RangeInclusive<u64>, act: impl Fn(u64) -> bool + Sync) {
    // Only one scenario with several seeds runs at a time, and uses all processors.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = (seeds.start() < seeds.end()).then(|| TURN.lock().unwrap_or_else(PoisonError::into_inner));
    let seeds = Mutex::new(seeds);
    let next = || seeds.lock().unwrap().next();
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| while next().is_some_and(&act) {});
        }
    });
}

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

/// Returns the seeds that the environment selects, or else `usual`.
fn seeds(usual: RangeInclusive<u64>) -> RangeInclusive<u64> {
    match (variable("MILLRACE_SEED"), variable("MILLRACE_SEEDS")) {
        (None, None) => usual,
        (first, count) => {
            let first = first.unwrap_or(1);
            first..=first + count.unwrap_or(1) - 1
        }
    }
}

/// Returns the directory in which all runs of a program keep their compiled plugins.
fn plugins_dir(program: &Path) -> PathBuf {
    program.with_file_name("simulation-plugins")
}

fn compiled_plugins(program: &Path) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(plugins_dir(program)).into_iter().flatten().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "cwasm")).collect()
}

/// Compiles the plugins if there are none yet, so that not all tests do it at once. Each test may have its own process.
fn compile_plugins() {
    let simulation = Path::new(SIMULATION);
    let lock = File::create(plugins_dir(simulation).with_extension("lock")).unwrap();
    lock.lock().unwrap();
    if compiled_plugins(simulation).is_empty() {
        for scenario in ["copies-crash", "pipelines-crash"] {
            drop(run_once(simulation, "", scenario, 1));
        }
    }
}

/// Runs the seeds from 1 to `count`, or one of them. Each run checks its own records.
fn every_seed_passes(scenario: &str, count: u64) {
    every_seed_passes_and(scenario, count, |_| ());
}

/// Does the same, and calls `inspect` with each history.
fn every_seed_passes_and(scenario: &str, count: u64, inspect: impl Fn(&str) + Sync) {
    compile_plugins();
    // The seed also decides the layout, such as the number of disks, so the scenarios take different ones.
    let one = 1 + scenario.bytes().map(u64::from).sum::<u64>() % count;
    let seeds = seeds(extent::pick(one..=one, 1..=count));
    let started = Instant::now();
    let failed = Mutex::new(0);
    on_all_processors(seeds.clone(), |seed| {
        let outcome = check(scenario, seed).map(|history| inspect(&history));
        let mut failed = failed.lock().unwrap();
        if let Err(reason) = outcome {
            *failed += 1;
            println!("FAILED: {scenario}, seed {seed}: {reason}\nReplay it with `simulation {scenario} {seed}`.");
        }
        *failed < MOST_FAILURES
    });
    let failed = failed.into_inner().unwrap();
    println!("{scenario}: seeds {seeds:?} took {:.0} s, {failed} failed", started.elapsed().as_secs_f64());
    assert_eq!(failed, 0, "{scenario}: so many seeds failed");
}

#[test]
fn producers_lose_and_duplicate_nothing_when_the_node_crashes_in_the_middle_of_disk_operations() {
    every_seed_passes("producers-crash", 10);
}

#[test]
fn producers_lose_and_duplicate_nothing_when_the_disk_is_full() {
    every_seed_passes("producers-full-disk", 10);
}

#[test]
fn producers_lose_and_duplicate_nothing_when_their_links_are_cut() {
    every_seed_passes("producers-cut-link", 10);
}

#[test]
fn transactions_are_whole_or_absent_when_the_node_crashes_in_the_middle_of_disk_operations() {
    every_seed_passes("transactions-crash", 10);
}

#[test]
fn transactions_are_whole_or_absent_when_the_disk_is_full() {
    every_seed_passes("transactions-full-disk", 10);
}

#[test]
fn transactions_are_whole_or_absent_when_their_links_are_cut() {
    every_seed_passes("transactions-cut-link", 10);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_cluster_without_faults_is_the_same_every_time() {
    every_seed_passes("calm-cluster", 10);
}

#[test]
fn a_cluster_loses_and_duplicates_nothing_whatever_happens_to_its_nodes_and_links() {
    every_seed_passes("cluster", 60);
}

#[test]
fn a_queue_ends_every_record_once_when_its_node_crashes() {
    every_seed_passes("queues-crash", 10);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_queue_ends_every_record_once_whatever_happens_to_its_nodes_and_links() {
    every_seed_passes("queues-cluster", 10);
}

#[test]
fn crossed_queues_account_for_every_job_and_standstill_when_their_node_restarts() {
    every_seed_passes("crossings-restart", 3);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn crossed_queues_account_for_every_job_and_standstill_whatever_happens_to_their_cluster() {
    every_seed_passes("crossings-cluster", 3);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn crossed_queues_meet_every_feature_in_one_run() {
    compile_plugins();
    let mut lines = Vec::new();
    for seed in 4..=12 {
        let history = run(Path::new(SIMULATION), "", "crossings-restart", seed);
        let history = history.map_err(|reason| format!("crossings-restart, seed {seed}: {reason}")).unwrap();
        lines.push(history.lines().find(|line| line.contains("crossings: ")).unwrap().to_owned());
        if lines.iter().any(|line| !line.contains(" 0;")) {
            break;
        }
    }
    assert!(lines.iter().any(|line| !line.contains(" 0;")), "no run had all crossings: {lines:#?}");
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn every_kind_of_fault_does_harm() {
    do_harm("cluster", vec!["CutLink", "Reset", "Pause", "FullDisk", "FailedDisk", "SlowDisk", "WrongClock"]);
    do_harm("live-one-way", vec!["CutFromClients"]);
    do_harm("live-addresses", vec!["WrongName"]);
}

/// Runs seeds until each of these kinds of faults had an effect. A fault of another kind fails its run if it has none.
fn do_harm(scenario: &str, mut harmless: Vec<&str>) {
    compile_plugins();
    // These seeds have two disks.
    for seed in (3..300).step_by(3) {
        let history = run(Path::new(SIMULATION), "", scenario, seed).unwrap();
        let harmed = |line: &str, kind| line.contains(&format!("{kind} ends after harm")) && !line.contains("harm 0;");
        harmless.retain(|kind| !history.lines().any(|line| harmed(line, *kind)));
        if harmless.is_empty() {
            break;
        }
    }
    assert!(harmless.is_empty(), "these faults had no effect: {harmless:?}");
}

#[test]
fn small_batches_run_inline_and_some_of_them_fall_back_to_a_guest_thread() {
    compile_plugins();
    let has_both = |seed| {
        let history = run(Path::new(SIMULATION), "", "producers-cut-link", seed).unwrap();
        let line = history.lines().find(|line| line.contains("inline runs: ")).unwrap();
        !line.contains("inline runs: 0,") && !line.contains("fallbacks: 0;")
    };
    assert!((1..=30).any(has_both), "no run had both");
}

#[test]
fn a_revoked_right_never_comes_back() {
    every_seed_passes("cluster-acls", 3);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn other_nodes_take_over_from_one_whose_disk_is_full() {
    every_seed_passes("cluster-full-disk", 10);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_node_whose_second_disk_is_emptied_copies_its_replicas_again() {
    every_seed_passes("cluster-emptied-disk", 10);
    let history = run(Path::new(SIMULATION), "", "cluster-emptied-disk", 1).unwrap();
    assert!(history.lines().any(|line| line.contains("the second disk is emptied") && line.contains("cards-")));
}

#[test]
fn a_plugin_copies_committed_records_exactly_once_when_the_node_crashes() {
    every_seed_passes("copies-crash", 10);
}

#[test]
fn a_plugin_copies_committed_records_exactly_once_whatever_happens_to_the_nodes_and_links_of_a_cluster() {
    every_seed_passes("copies-cluster", 5);
}

#[test]
fn pipelines_have_the_results_of_their_model_when_the_node_crashes() {
    every_seed_passes("pipelines-crash", 4);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn pipelines_have_the_results_of_their_model_whatever_happens_to_the_nodes_and_links_of_a_cluster() {
    every_seed_passes("pipelines-cluster", 3);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn every_part_of_the_pipelines_comes_into_play_and_such_a_run_is_the_same_every_time() {
    compile_plugins();
    let history = |seed| run(Path::new(SIMULATION), "", "pipelines-cluster", seed).unwrap();
    let has_all = |(_, history): &(u64, String)| {
        let line = history.lines().find(|line| line.contains("pipelines: ")).unwrap();
        !line.contains(" 0;")
    };
    let (seed, first) = (4..=30).map(|seed| (seed, history(seed))).find(has_all).expect("no run had all parts");
    assert_eq!(first.lines().zip(history(seed).lines()).find(|(a, b)| a != b), None, "seed {seed}");
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_source_and_iceberg_tables_have_each_record_once_whatever_happens_to_the_nodes_and_links_of_a_cluster() {
    every_seed_passes("lake-cluster", 4);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_run_with_a_source_and_iceberg_tables_is_the_same_every_time() {
    compile_plugins();
    for scenario in ["lake-cluster", "damaged-cluster"] {
        let [first, second] = [(); 2].map(|()| run(Path::new(SIMULATION), "", scenario, 6).unwrap());
        assert!(first.contains("lake: "), "{scenario}: no table was checked");
        assert_eq!(first.lines().zip(second.lines()).find(|(a, b)| a != b), None, "{scenario}");
    }
}

#[test]
fn what_is_synced_before_its_ack_survives_a_power_loss_of_all_nodes() {
    every_seed_passes("cluster-power-loss", 10);
}

#[test]
fn a_power_loss_of_a_single_node_loses_and_doubles_nothing_by_default() {
    every_seed_passes("single-node-power-loss", 10);
}

#[test]
fn a_power_loss_of_the_last_replica_in_sync_loses_and_doubles_nothing_by_default() {
    every_seed_passes("last-replica-power-loss", 10);
}

/// With this seed, a member reads from the new leader and commits before its coordinator has heard of the election.
#[test]
fn a_commit_after_a_cut_stays_although_its_coordinator_is_behind() {
    compile_plugins();
    check("last-replica-power-loss", 460).unwrap();
}

#[test]
fn a_cluster_elects_keeps_and_replaces_its_controller_at_round_trips_of_up_to_a_second() {
    every_seed_passes("slow-links", 12);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn plugins_go_on_at_round_trips_of_up_to_a_second() {
    every_seed_passes("slow-links-copies", 4);
}

#[test]
fn a_slow_topic_delays_no_other_and_what_was_read_from_it_survives_a_power_loss() {
    every_seed_passes("slow-topics", 4);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_run_with_suspended_syncs_and_removals_is_the_same_every_time() {
    compile_plugins();
    let [first, second] = [(); 2].map(|()| run(Path::new(SIMULATION), "", "slow-topics", 2).unwrap());
    assert_eq!(first.lines().zip(second.lines()).find(|(a, b)| a != b), None);
    for operation in ["sync", "remove"] {
        assert!(first.contains(&format!("a job waits for {operation}")), "no {operation} was delayed");
    }
}

#[test]
fn tiered_topics_keep_their_history_and_leave_no_garbage_when_the_node_restarts_and_the_store_fails() {
    every_seed_passes("tiered-restart", 4);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn tiered_topics_keep_their_history_and_leave_no_garbage_whatever_happens_to_the_cluster_and_the_store() {
    every_seed_passes("tiered-cluster", 3);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn tiered_topics_accept_records_at_once_whatever_happens_to_the_store() {
    every_seed_passes("tiered-outages", 1);
}

#[test]
fn a_restored_cluster_has_whole_transactions_and_the_results_of_its_restored_input() {
    every_seed_passes("restored-cluster", 2);
}

#[test]
fn damaged_files_are_repaired_and_clients_notice_nothing() {
    every_seed_passes("damaged-cluster", 10);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn damaged_objects_are_uploaded_again_and_the_bucket_repairs_replicas() {
    every_seed_passes("damaged-bucket", 4);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn records_without_an_intact_copy_are_listed_and_never_skipped() {
    every_seed_passes("lost-records", 4);
}

#[test]
#[ignore = "runs thousands of seeds; see `.ci/campaign damage`"]
fn every_kind_of_file_survives_every_damage() {
    // The counts by kind, harm, and true if the node was running.
    let counts: Mutex<BTreeMap<(String, String, bool), u64>> = Mutex::default();
    let count = |history: &str| {
        for (_, line) in history.lines().filter_map(|line| line.split_once(" ms  damage: ")) {
            let fields: Vec<&str> = line.split("; ").collect();
            let [kind, harm, state, _] = fields[..] else { continue };
            *counts.lock().unwrap().entry((kind.to_owned(), harm.to_owned(), state == "Running")).or_default() += 1;
        }
    };
    for scenario in ["damaged-cluster", "damaged-bucket"] {
        every_seed_passes_and(scenario, SEEDS_FOR_MATRIX, count);
    }
    let counts = counts.lock().unwrap();
    let of = |kind: &str, harm: Harm, is_running: bool| {
        counts.get(&(kind.to_owned(), format!("{harm:?}"), is_running)).copied().unwrap_or(0)
    };
    println!("| running / stopped | {} |", Harm::ALL.map(|harm| format!("{harm:?}")).join(" | "));
    println!("|---{}|", "|--:".repeat(Harm::ALL.len()));
    let kinds: BTreeSet<&str> = counts.keys().map(|(kind, ..)| kind.as_str()).collect();
    for kind in kinds {
        let cells = Harm::ALL.map(|harm| format!("{} / {}", of(kind, harm, true), of(kind, harm, false)));
        println!("| {kind} | {} |", cells.join(" | "));
    }
    let mut missing = required_cells();
    for kind in ["bucket/head", "bucket/points", "bucket/images", "bucket/packs", "bucket/parts"] {
        let harms = Harm::ALL.into_iter().filter(|harm| *harm != Harm::Older || kind == "bucket/head");
        missing.extend(harms.map(|harm| (kind, harm, true)));
    }
    missing.retain(|(kind, harm, is_running)| of(kind, *harm, *is_running) == 0);
    let is_short = variable("MILLRACE_SEEDS").is_some_and(|seeds| seeds < SEEDS_FOR_MATRIX);
    assert!(missing.is_empty() || is_short, "these damages have never occurred: {missing:?}");
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_cluster_of_five_nodes_loses_and_duplicates_nothing() {
    every_seed_passes("large-cluster", 10);
}

#[test]
fn a_cluster_loses_and_duplicates_nothing_while_nodes_join_are_drained_and_get_lost() {
    every_seed_passes("operated-cluster", 10);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn the_counters_of_plugins_equal_the_records_in_the_topics() {
    every_seed_passes("copies-calm", 2);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_cluster_goes_on_when_addresses_move_and_names_are_slow_or_wrong() {
    every_seed_passes("live-addresses", 6);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_cluster_goes_on_when_a_node_is_cut_off_in_one_direction_or_from_one_side() {
    every_seed_passes("live-one-way", 6);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_clock_that_steps_by_days_deletes_nothing_and_stops_nothing() {
    every_seed_passes("live-clocks", 3);
}

#[test]
fn a_cluster_whose_disks_are_all_full_can_be_read_and_freed() {
    every_seed_passes("live-full-disks", 3);
}

#[test]
fn a_healthy_majority_of_three_nodes_goes_on_whatever_ails_the_third() {
    every_seed_passes("live-cluster", 4);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_healthy_majority_of_five_nodes_goes_on_or_names_what_stands_still() {
    every_seed_passes("live-large-cluster", 2);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn plugins_go_on_with_a_healthy_majority_or_are_named() {
    every_seed_passes("live-copies", 1);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn pipelines_go_on_with_a_healthy_majority_or_are_named() {
    every_seed_passes("live-pipelines", 1);
}

#[test]
#[ignore = "compiles the broker again and runs many seeds; see `.ci/campaign variants`"]
fn every_broken_variant_is_noticed() {
    let program = variants::build(Path::new(SIMULATION));
    let mut missed = Vec::new();
    println!("| broken rule | seeds | what the simulation noticed |\n|---|---|---|");
    for Variant { name, scenario, .. } in VARIANTS {
        let noticed = Mutex::new(None);
        on_all_processors(seeds(1..=MOST_SEEDS_OF_VARIANT), |seed| {
            let outcome = run(&program, name, scenario, seed);
            let mut noticed = noticed.lock().unwrap();
            // Another thread may find a smaller seed.
            if let Err(reason) = outcome
                && noticed.as_ref().is_none_or(|(found, _)| seed < *found)
            {
                *noticed = Some((seed, reason));
            }
            noticed.is_none()
        });
        match noticed.into_inner().unwrap() {
            Some((seed, reason)) => println!("| {name} | {seed} | {} |", reason.lines().last().unwrap_or_default()),
            None => missed.push(name),
        }
    }
    assert!(missed.is_empty(), "not noticed: {missed:?}");
}
