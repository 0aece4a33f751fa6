//! Warns of windows that span the midnight of the calendar windows into which they are rolled up.

use super::{FileStep, WindowShape};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use millrace_config::builtin::Builtin;
use millrace_metadata::Image;
use millrace_model::{Message, message};
use std::collections::BTreeSet;

/// Returns a warning if a step with calendar windows gets the results of such windows, and one of the two has changed.
pub(super) fn misfit(step: FileStep<'_>, before: &Image, after: &Image, builtins: &[Builtin]) -> Option<Message> {
    let Some(WindowShape::Calendar { rules: Some(rules), .. }) = step.windows() else { return None };
    let is_new = |it: FileStep<'_>| before.topic(it.topic).is_none_or(|old| !old.attachments.contains(it.attachment));
    let periods = periods_of(&TimeZone::tzif("", rules).ok()?);
    let fits = |size: i64| periods.iter().all(|it| (u64::from(*it) * 1000).is_multiple_of(size.unsigned_abs()));
    let spans_midnight =
        |it: FileStep<'_>| matches!(it.windows(), Some(WindowShape::Hopping { size, .. }) if !fits(size));
    let first = windows_before(after, step.topic, builtins)
        .into_iter()
        .find(|&it| spans_midnight(it) && (is_new(it) || is_new(step)))?;
    Some(message!(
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
                    Some(FileStep::new(topic, attachment, attachment.follow.as_ref()?, image, builtins))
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

/// Returns the seconds that the size of a window must divide: a day, and the offsets of the zone's yearly rule.
fn periods_of(zone: &TimeZone) -> Vec<u32> {
    // By then, no zone has other changes than those of its yearly rule.
    const YEAR_2100: Timestamp = Timestamp::constant(4_102_444_800, 0);
    let offsets = zone.following(YEAR_2100).take(1).map(|change| change.offset()).chain([zone.to_offset(YEAR_2100)]);
    offsets.map(|offset| offset.seconds().unsigned_abs()).chain([86_400]).collect()
}
