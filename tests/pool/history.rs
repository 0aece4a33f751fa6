//! Remembers how long each job has taken, so that the next run can start the long ones first.

use crate::jobs::Job;
use crate::outcome::Outcome;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{fs, io};

/// What is assumed of a job that has never run.
const SECONDS_PER_TEST: u64 = 5;

/// The seconds of each job, by its name.
pub struct History {
    file: PathBuf,
    seconds: BTreeMap<String, u64>,
}

impl History {
    /// Reads the file. If it is missing or damaged, the history is empty.
    pub fn read(file: PathBuf) -> Self {
        let seconds = serde_json::from_slice(&fs::read(&file).unwrap_or_default()).unwrap_or_default();
        Self { file, seconds }
    }

    pub fn sort_longest_first(&self, jobs: &mut [Job]) {
        let expected = |job: &Job| self.seconds.get(&job.name).copied().unwrap_or(SECONDS_PER_TEST * job.tests as u64);
        jobs.sort_by_key(|job| Reverse(expected(job)));
    }

    pub fn store(&mut self, outcomes: &[Outcome]) -> io::Result<()> {
        self.seconds.extend(outcomes.iter().map(|outcome| (outcome.name.clone(), outcome.elapsed.as_secs())));
        fs::write(&self.file, serde_json::to_vec(&self.seconds)?)
    }
}
