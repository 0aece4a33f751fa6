//! Words the problems of feeds as a topic file does. A feed has a name that the broker has made up, and no command
//! takes that name.

use itertools::Itertools as _;
use millrace_metadata::{Image, QueryMark};
use millrace_problems::Problem;

/// Replaces the names of feeds in problems with the aggregates for which they copy, or with the steps of queries.
pub(super) fn name_aggregates(image: &Image, problems: &mut [Problem]) {
    if problems.is_empty() {
        return;
    }
    for topic in image.topics() {
        for (attachment, follow) in topic.followers() {
            if let Some(mark) = &follow.query {
                problems.iter_mut().for_each(|problem| name_step(problem, (&topic.name, &follow.name), mark));
            }
            let Some((file, step)) = attachment.fed_aggregate() else { continue };
            let (input, feed) = (topic.name.as_str(), follow.name.as_str());
            for problem in problems.iter_mut() {
                reword(problem, (input, feed), (file, step));
            }
        }
    }
}

/// Rewords a problem that a step of a query causes for another plugin. The step runs as `name` on `input`.
fn name_step(problem: &mut Problem, (input, name): (&str, &str), QueryMark { topic, step, .. }: &QueryMark) {
    if !problem.cause.contains(&format!(": {name} in partition ")) || !problem.cause.contains(&format!(" of {input} "))
    {
        return;
    }
    let wording = format!("the step {step} of the query of {topic}");
    problem.cause = problem.cause.replacen(&format!(": {name} "), &format!(": {wording} "), 1);
    let replaced = [
        (format!("resume {input} --name {name}`"), format!("resume {topic}`")),
        (format!("refusals {input}`"), format!("refusals {topic}`")),
        (format!("for {name} in the topic file of {input}"), format!("under [query] in the topic file of {topic}")),
        (format!(" {name}"), format!(" {wording}")),
    ];
    for (old, new) in replaced {
        problem.next_step = problem.next_step.replace(&old, &new);
    }
}

fn reword(problem: &mut Problem, (input, feed): (&str, &str), (file, step): (&str, &str)) {
    if ![&problem.subject, &problem.cause, &problem.next_step].iter().any(|text| text.contains(feed)) {
        return;
    }
    let wording = format!("the input of the plugin {step} of {file}");
    if problem.subject == format!("topic {input}, plugin {feed}") {
        problem.subject = format!("topic {input}, input of the plugin {step} of {file}");
    }
    for text in [&mut problem.cause, &mut problem.next_step] {
        // The feeds of an aggregate have the same name on all its inputs, and resume with it.
        let command = format!("resume {input} --name {feed}`");
        let resumed = text.replace(&command, &format!("resume {file} --name {step}`"));
        let word = |word: &str| match word.strip_prefix(feed) {
            Some(end @ ("" | ";")) => format!("{wording}{end}"),
            _ => word.to_owned(),
        };
        *text = resumed.split(' ').map(word).join(" ");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_names_the_aggregate_of_a_feed_and_a_command_that_works() {
        let mut problem = Problem {
            code: "time-held".to_owned(),
            subject: "topic pay, plugin join_of_ord".to_owned(),
            since: 0,
            cause: "join_of_ord in partition 0 of pay is paused, unlike join_of_orders".to_owned(),
            next_step: "fix join_of_ord; run `millrace plugin resume pay --name join_of_ord`".to_owned(),
            nodes: Vec::new(),
        };
        for input in ["ord", "pay"] {
            reword(&mut problem, (input, "join_of_ord"), ("ord", "join"));
        }
        assert_eq!(problem.subject, "topic pay, input of the plugin join of ord");
        let cause = "the input of the plugin join of ord in partition 0 of pay is paused, unlike join_of_orders";
        assert_eq!(problem.cause, cause);
        let next_step = "fix the input of the plugin join of ord; run `millrace plugin resume ord --name join`";
        assert_eq!(problem.next_step, next_step);
    }
}
