//! Random schemas and statements through `postgres-cdc` and `postgres-sink`. `generated/README.md` describes the
//! checks.

mod author;
mod compare;
mod ddl;
mod debezium;
mod dice;
mod dml;
mod plan;
mod session;
mod table;
mod trial;
mod types;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

use millrace_tests::extent;
use millrace_tests::seed::Seed;

use author::Kind;
use plan::Script;
use trial::{Halt, Stage, TWINS, Trial};

/// The seeds that do not change. Even ones use Debian's PostgreSQL, and odd ones version 18.
const FIXED: [u64; 8] = [0, 1, 2, 3, 4, 5, 6, 7];
/// The number of the seeds that run at the same time. They mostly wait.
const AT_ONCE: usize = 12;

/// The ways in which seeds have ended.
#[derive(Default)]
struct Tally {
    equal: usize,
    stopped: BTreeMap<&'static str, usize>,
    faults: BTreeMap<u64, String>,
    counts: BTreeMap<&'static str, usize>,
}

impl Tally {
    fn add(&mut self, trial: &Trial<'_>, outcome: Result<(), Halt>) {
        match outcome {
            Ok(()) => self.equal += 1,
            Err(Halt::Excused(cause)) => *self.stopped.entry(cause).or_default() += 1,
            Err(Halt::Fault(fault)) => {
                eprintln!("{}-- seed {} fails: {fault}\n", Script(trial.plan, trial.steps), trial.plan.seed);
                self.faults.insert(trial.plan.seed, fault);
            }
        }
        trial.counts.iter().for_each(|(what, count)| *self.counts.entry(what).or_default() += count);
    }

    /// Prints the numbers. Fails if a seed has failed, or if so many have stopped, or `checked` is so rare, that the
    /// test shows little.
    fn judge(&self, checked: &str) {
        let Self { equal, stopped, faults, counts } = self;
        let seeds = equal + stopped.values().sum::<usize>() + faults.len();
        eprintln!("{seeds} seeds:\n{equal:7} ended equal");
        stopped.iter().for_each(|(cause, count)| eprintln!("{count:7} stopped for {cause}"));
        counts.iter().for_each(|(what, count)| eprintln!("{count:7} {what}"));
        faults.iter().for_each(|(seed, fault)| eprintln!("seed {seed} fails: {fault}"));
        assert!(faults.is_empty(), "these seeds fail: {:?}; `--seeds 1 --seed N` repeats one", faults.keys());
        assert!(seeds < 20 || (3 * equal >= 2 * seeds && counts[checked] > seeds), "too few seeds get to their end");
    }
}

fn try_seeds(
    stage: &Stage,
    seeds: Vec<u64>,
    kind: Kind,
    run: impl Fn(&mut Trial<'_>) -> Result<(), Halt> + Sync,
) -> Tally {
    let (queue, tally) = (Mutex::new(seeds.into_iter()), Mutex::new(Tally::default()));
    let next = || queue.lock().unwrap().next();
    let try_seed = |seed| {
        let plan = author::plan(seed, kind);
        let mut trial = Trial::new(stage, &plan);
        let outcome = catch_unwind(AssertUnwindSafe(|| run(&mut trial)));
        tally.lock().unwrap().add(&trial, outcome.unwrap_or_else(|_| Err(Halt::Fault("the test has panicked".into()))));
        trial.clean();
    };
    std::thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(|| std::iter::from_fn(next).for_each(try_seed));
        }
    });
    tally.into_inner().unwrap()
}

/// Returns `MILLRACE_SEEDS` consecutive seeds. The first is `MILLRACE_SEED`, or a random one.
fn seeds() -> Vec<u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let first = number("MILLRACE_SEED").unwrap_or_else(|| Seed::new(std::process::id().into()).between(0, 1 << 30));
    eprintln!("the first seed is {first}");
    (first..first + number("MILLRACE_SEEDS").unwrap_or(500)).collect()
}

#[needs(postgres, postgres_18)]
#[test]
fn a_few_generated_schemas_are_copied_or_a_task_names_the_cause() {
    let stage = Stage::start();
    try_seeds(&stage, extent::pick(&FIXED[..2], &FIXED).to_vec(), Kind::Ours, |trial| trial.run()).judge(TWINS);
}

#[test]
#[ignore = "takes minutes: .ci/campaign connectors"]
fn many_generated_schemas_are_copied_or_a_task_names_the_cause() {
    let stage = Stage::start();
    try_seeds(&stage, seeds(), Kind::Ours, |trial| trial.run()).judge(TWINS);
}
