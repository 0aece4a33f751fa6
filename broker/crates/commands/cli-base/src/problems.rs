//! The list of problems, as `millrace status` and `millrace cluster status` show it.

use crate::client::{Client, Connection};
use crate::error::CliError;
use crate::output::{Output, Paint, counted, joined, printable};
use millrace_api::ProblemsAnswer;
use millrace_config::units::show_age;
use millrace_metadata::topic_of_file;
use millrace_model::{Clock, SystemClock};
use millrace_problems::Problem;

/// The most problems that are shown as text.
const MOST_SHOWN: usize = 30;

/// Returns the problems of the cluster.
pub fn read(client: &Client) -> Result<Vec<Problem>, CliError> {
    Ok(client.get::<ProblemsAnswer>("/v1/problems")?.problems)
}

/// Writes a note for each problem of a topic and of its plugins. There is none if the caller may not read the list.
pub fn note_of_topic(connection: &Connection, topic: &str, output: &mut Output) {
    let problems = Client::new(connection).and_then(|client| read(&client)).unwrap_or_default();
    let is_of_topic =
        |problem: &&Problem| problem.topic().is_some_and(|name| name == topic || topic_of_file(name) == topic);
    for Problem { code, subject, cause, .. } in problems.iter().filter(is_of_topic).take(MOST_SHOWN) {
        output.note(printable(&format!("problem {code} of {subject}: {cause}; `millrace status` has the next step")));
    }
}

/// Returns the number of problems in words, or `None` if there are none.
pub fn count(problems: &[Problem], output: &Output) -> Option<String> {
    (!problems.is_empty()).then(|| output.paint(Paint::Red, counted(problems.len(), "problem")))
}

/// Writes the problems, each after an empty line.
pub fn show(problems: &[Problem], output: &mut Output) {
    let now = SystemClock::default().now().get();
    for problem in problems.iter().take(MOST_SHOWN) {
        let (code, subject) = (output.paint(Paint::Red, printable(&problem.code)), printable(&problem.subject));
        let nodes = joined(&problem.nodes, ", ");
        let nodes = if nodes.is_empty() { String::new() } else { format!(", seen on node {nodes}") };
        output.line(format!("\n{code}: {subject} (since {}{nodes})", show_age(now.saturating_sub(problem.since))));
        output.line(format!("  {}", printable(&problem.cause)));
        output.line(format!("  {} {}", output.paint(Paint::Bold, "next:"), printable(&problem.next_step)));
    }
    if let Some(more @ 1..) = problems.len().checked_sub(MOST_SHOWN) {
        output.line(format!("\nand {more} more; --json lists all"));
    }
}
