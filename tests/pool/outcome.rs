//! What a job has printed, and how many of its tests have passed.

use std::fmt;
use std::iter::Sum;
use std::time::Duration;

/// The result of a job.
pub struct Outcome {
    pub name: String,
    pub is_success: bool,
    pub elapsed: Duration,
    pub cpu: Duration,
    pub output: String,
}

impl Outcome {
    pub fn counts(&self) -> Counts {
        let results = self.output.lines().filter_map(|line| line.strip_prefix("test result: "));
        let mut counts: Counts = results.map(Counts::parse).sum();
        // A program that aborts prints no result.
        if !self.is_success {
            counts.failed = counts.failed.max(1);
        }
        counts
    }

    pub fn failed_tests(&self) -> impl Iterator<Item = &str> {
        self.output.lines().filter_map(|line| line.strip_prefix("---- ")?.strip_suffix(" stdout ----"))
    }
}

/// One line, and below it the whole output of a failure, or the tests for which this machine lacks a program.
impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.is_success { "ok" } else { "FAILED" };
        write!(
            f,
            "{verdict:6} {:6.1} s {:6.1} CPU s  {}",
            self.elapsed.as_secs_f64(),
            self.cpu.as_secs_f64(),
            self.name
        )?;
        let is_shown = |line: &&str| !self.is_success || line.contains("ignored, this machine lacks");
        self.output.lines().filter(is_shown).try_for_each(|line| write!(f, "\n    {line}"))
    }
}

/// Numbers of tests.
#[derive(Default)]
pub struct Counts {
    passed: usize,
    failed: usize,
    ignored: usize,
}

impl Counts {
    /// Reads a text such as `ok. 3 passed; 0 failed; 1 ignored; 0 measured`.
    fn parse(result: &str) -> Self {
        let count = |label| {
            let before = result.split(';').find_map(|part| part.strip_suffix(label));
            before.and_then(|text| text.split_whitespace().last()?.parse().ok()).unwrap_or(0)
        };
        Self { passed: count("passed"), failed: count("failed"), ignored: count("ignored") }
    }
}

impl Sum for Counts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, next| Self {
            passed: sum.passed + next.passed,
            failed: sum.failed + next.failed,
            ignored: sum.ignored + next.ignored,
        })
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed, {} skipped", self.passed, self.failed, self.ignored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(is_success: bool, output: &str) -> Outcome {
        let time = Duration::ZERO;
        Outcome { name: "job".to_owned(), is_success, elapsed: time, cpu: time, output: output.to_owned() }
    }

    #[test]
    fn the_results_of_all_programs_in_a_job_are_added() {
        let output = "test result: ok. 3 passed; 0 failed; 1 ignored; 0 measured; 9 filtered out\n\
            ---- a::b stdout ----\n\
            test result: FAILED. 10 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out\n";
        let outcome = outcome(false, output);
        assert_eq!(outcome.counts().to_string(), "13 passed, 2 failed, 1 skipped");
        assert_eq!(outcome.failed_tests().collect::<Vec<_>>(), ["a::b"]);
    }

    #[test]
    fn a_program_that_aborts_counts_as_a_failure_and_its_output_is_shown() {
        let outcome = outcome(false, "*** a::b has waited for 600s");
        assert_eq!(outcome.counts().to_string(), "0 passed, 1 failed, 0 skipped");
        assert!(outcome.to_string().ends_with("has waited for 600s"));
    }

    #[test]
    fn a_success_shows_only_the_tests_that_lack_a_program() {
        let lacking = "test b ... ignored, this machine lacks kcat";
        let shown = outcome(true, &format!("test a ... ok\n{lacking}\n")).to_string();
        assert_eq!(shown.lines().skip(1).map(str::trim).collect::<Vec<_>>(), [lacking]);
    }
}
