//! Warns of windows that span the midnight of the calendar windows into which they are rolled up.

use super::{FileStep, WindowShape};
use millrace_config::builtin::Builtin;
use millrace_metadata::Image;
use std::collections::BTreeSet;

/// Returns a warning if a step with calendar windows gets the results of such windows, and one of the two has changed.
pub(super) fn misfit(step: FileStep<'_>, before: &Image, after: &Image, builtins: &[Builtin]) -> Option<String> {
    let Some(WindowShape::Calendar { rules: Some(rules), .. }) = step.windows() else { return None };
    let is_new = |it: FileStep<'_>| before.topic(it.topic).is_none_or(|old| !old.attachments.contains(it.attachment));
    let periods = periods_of(rules);
    let fits = |size: i64| periods.iter().all(|it| (u64::from(*it) * 1000).is_multiple_of(size.unsigned_abs()));
    let spans_midnight =
        |it: FileStep<'_>| matches!(it.windows(), Some(WindowShape::Hopping { size, .. }) if !fits(size));
    let first = windows_before(after, step.topic, builtins)
        .into_iter()
        .find(|&it| spans_midnight(it) && (is_new(it) || is_new(step)))?;
    Some(format!(
        "{} has windows that span midnight in the time zone of {}, which counts each of them as a whole in the day in \
         which it ends; use windows that end at that midnight, such as tumbling = \"15m\"",
        first.subject(),
        step.follow.name
    ))
}

/// Returns the last step with windows on each path to a topic.
fn windows_before<'a>(image: &'a Image, topic: &'a str, builtins: &[Builtin]) -> Vec<FileStep<'a>> {
    let mut found = Vec::new();
    let mut seen = BTreeSet::from([topic]);
    let mut next = vec![topic];
    while let Some(output) = next.pop() {
        for source in image.topics() {
            let topic = source.name.as_str();
            for (_, last) in source.followers().filter(|(it, _)| it.outputs.iter().any(|name| name == output)) {
                let steps = source.chain_of(&last.name).into_iter();
                let mut steps = steps.filter_map(|attachment| {
                    Some(FileStep::new(topic, attachment, attachment.follow.as_ref()?, builtins))
                });
                if let Some(step) = steps.rfind(|it| it.windows().is_some()) {
                    found.push(step);
                } else if seen.insert(topic) {
                    next.push(topic);
                }
            }
        }
    }
    found
}

/// Returns the seconds that the size of a window must divide: a day, and the present offsets of a zone.
fn periods_of(rules: &[u8]) -> Vec<u32> {
    // The last line of a TZif file has the present rule, such as `<+1030>-10:30<+11>-11,M10.1.0,M4.1.0`.
    let rule = String::from_utf8_lossy(rules.rsplit(|byte| *byte == b'\n').nth(1).unwrap_or_default());
    let outside_names = rule.split(',').next().unwrap_or_default().split(['<', '>']).step_by(2);
    let offsets = outside_names.flat_map(|text| text.split(|it: char| !it.is_ascii_digit() && it != ':'));
    let seconds = |offset: &str| -> u32 {
        offset.split(':').zip([3600, 60, 1]).map(|(number, unit)| number.parse::<u32>().unwrap_or(0) * unit).sum()
    };
    // The offset of daylight saving time is left out if it differs by an hour.
    offsets.map(seconds).chain([if rule.contains(',') { 3600 } else { 86_400 }]).collect()
}
