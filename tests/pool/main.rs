//! `cargo tests [OPTIONS OF CARGO] [-- FILTERS AND FLAGS]` runs the tests of all programs in one pool.
//!
//! `cargo test` runs one program after the other, with one test for each processor. But many of our tests wait, for a
//! session to expire or for a leader to be elected, while others only compute. The pool starts another job whenever a
//! processor is idle, so the waiting of one test overlaps with the computing of another.

mod history;
mod jobs;
mod load;
mod options;
mod outcome;
mod programs;
mod running;

use history::History;
use jobs::Job;
use load::Load;
use options::Options;
use outcome::{Counts, Outcome};
use running::Running;
use std::collections::VecDeque;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use std::{env, fs, io, thread};

/// The time between two looks at the running jobs.
const TICK: Duration = Duration::from_millis(20);

fn main() -> ExitCode {
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns true if all tests have passed.
fn run() -> io::Result<bool> {
    let options = Options::parse(env::args().skip(1)).map_err(io::Error::other)?;
    let programs = programs::build(&options.for_cargo)?;
    if options.only_lists {
        for program in &programs {
            jobs::list(program, &options)?.iter().for_each(|test| println!("{test}: test"));
        }
        return Ok(true);
    }

    let mut jobs = Vec::new();
    for program in &programs {
        jobs.extend(jobs::of_program(program, &options)?);
    }
    if jobs.is_empty() {
        return Err(io::Error::other(format!("no test matches {}", options.selection.join(" "))));
    }

    let executable = env::current_exe()?;
    let mut history = History::read(executable.with_extension("times"));
    history.sort_longest_first(&mut jobs);
    let began = Instant::now();
    let outcomes = run_all(jobs.into())?;
    history.store(&outcomes)?;
    Ok(summarize(&outcomes, began.elapsed()))
}

fn run_all(mut waiting: VecDeque<Job>) -> io::Result<Vec<Outcome>> {
    let total = waiting.len();
    let outputs = env::temp_dir().join(format!("millrace-pool-{}", std::process::id()));
    fs::create_dir_all(&outputs)?;
    let mut load = Load::new();
    let mut running: Vec<Running> = Vec::new();
    let mut outcomes = Vec::new();
    while outcomes.len() < total {
        if load.has_room(running.len())
            && let Some(job) = waiting.pop_front()
        {
            running.push(Running::start(job, outputs.join(waiting.len().to_string()))?);
        }
        thread::sleep(TICK);
        for mut job in std::mem::take(&mut running) {
            let Some(outcome) = job.poll()? else {
                running.push(job);
                continue;
            };
            println!("[{:>3}/{total}] {outcome}", outcomes.len() + 1);
            outcomes.push(outcome);
        }
    }
    fs::remove_dir_all(outputs)?;
    Ok(outcomes)
}

/// Prints the failures and the totals, and returns true if nothing has failed.
fn summarize(outcomes: &[Outcome], elapsed: Duration) -> bool {
    let failed: Vec<_> = outcomes.iter().filter(|outcome| !outcome.is_success).collect();
    for outcome in &failed {
        println!("\nfailed: {}", outcome.name);
        outcome.failed_tests().for_each(|test| println!("    {test}"));
    }
    let cpu: Duration = outcomes.iter().map(|outcome| outcome.cpu).sum();
    println!("\nthe tests took {} s, and {} s of processor time", elapsed.as_secs(), cpu.as_secs());
    println!("{}", outcomes.iter().map(Outcome::counts).sum::<Counts>());
    failed.is_empty()
}
