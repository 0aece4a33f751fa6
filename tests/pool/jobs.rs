//! Divides the tests into jobs, each of which is one process.

use crate::options::Options;
use crate::programs::Program;
use std::collections::BTreeMap;
use std::io;
use std::process::Command;

/// The most tests in a job of an integration test program. A longer job could still be running when all others are done.
const MAX_TESTS: usize = 10;

/// Some tests of one program.
pub struct Job {
    pub name: String,
    pub tests: usize,
    pub command: Command,
}

/// Returns the jobs for the tests of a program that the options select.
pub fn of_program(program: &Program, options: &Options) -> io::Result<Vec<Job>> {
    let tests = list(program, options)?;
    if tests.is_empty() {
        return Ok(Vec::new());
    }
    let job = |name: String, tests: &[&str]| {
        let mut command = program.command();
        command.args(&options.flags).arg("--exact").args(tests);
        Job { name, tests: tests.len(), command }
    };
    let tests: Vec<&str> = tests.iter().map(String::as_str).collect();
    if program.has_unit_tests {
        // They are short, and share what they compile.
        return Ok(vec![job(program.name.clone(), &tests)]);
    }
    let sequential = |(part, tests): (String, Vec<&str>)| {
        let mut job = job(format!("{} {part}", program.name), &tests);
        job.command.arg("--test-threads=1");
        job
    };
    Ok(divide(&tests).into_iter().map(sequential).collect())
}

/// Returns the names of the tests of a program that the options select.
pub fn list(program: &Program, options: &Options) -> io::Result<Vec<String>> {
    let output =
        program.command().args(["--list", "--format=terse"]).args(&options.flags).args(&options.selection).output()?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("{} does not list its tests: {reason}", program.name)));
    }
    let lines = String::from_utf8_lossy(&output.stdout);
    Ok(lines.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

/// Divides tests into named parts. The tests of a module stay together, because they can share a broker and its clients.
/// A test outside of a module is a part of its own.
fn divide<'a>(tests: &[&'a str]) -> Vec<(String, Vec<&'a str>)> {
    let mut modules: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for test in tests {
        let module = test.rsplit_once("::").map_or(*test, |(module, _)| module);
        modules.entry(module).or_default().push(test);
    }
    let mut parts = Vec::new();
    for (module, tests) in modules {
        let count = tests.len().div_ceil(MAX_TESTS);
        for (index, part) in tests.chunks(tests.len().div_ceil(count)).enumerate() {
            let name = if count == 1 { module.to_owned() } else { format!("{module} ({} of {count})", index + 1) };
            parts.push((name, part.to_vec()));
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_test_is_in_one_part_with_others_of_its_module() {
        let long: Vec<String> = (0..21).map(|number| format!("long::{number}")).collect();
        let mut tests = vec!["alone", "a::x", "a::b::x", "a::y"];
        tests.extend(long.iter().map(String::as_str));

        let parts = divide(&tests);

        let sizes: Vec<_> = parts.iter().map(|(name, tests)| format!("{name}: {}", tests.len())).collect();
        let expected = ["a: 2", "a::b: 1", "alone: 1", "long (1 of 3): 7", "long (2 of 3): 7", "long (3 of 3): 7"];
        assert_eq!(sizes, expected);
        let mut divided: Vec<_> = parts.into_iter().flat_map(|(_, tests)| tests).collect();
        divided.sort_unstable();
        tests.sort_unstable();
        assert_eq!(divided, tests);
    }
}
