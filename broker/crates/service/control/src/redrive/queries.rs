//! The dead letters of a query that was rebuilt or removed since. No step of theirs is left to get them.

use super::verdict::Verdict;
use millrace_dead_letter_format::{DeadLetter, Sender};
use millrace_metadata::{Image, StartAt, query_of_internal, query_of_step};

/// Returns the verdict on such a dead letter, unless it `reprocesses` a record of a source.
pub(super) fn of_ended_build(image: &Image, dead_letter: &DeadLetter, reprocesses: bool) -> Option<Verdict> {
    let Sender::Follow { mark: Some(mark), .. } = &dead_letter.sender else { return None };
    let (name, input) = (dead_letter.topic.as_str(), image.topic(&dead_letter.topic));
    let is_internal = query_of_internal(name).is_some();
    if !is_internal && query_of_step(&mark.name).is_none()
        || input.is_some_and(|it| it.followed_since.contains_key(&mark.name))
    {
        return None;
    }
    if is_internal || mark.is_result {
        let reason = "its query was rebuilt or removed, and only the earlier build could read this row";
        return Some(Verdict::LeaveOut(reason.into()));
    }
    let mut successors = input?.followers().filter(|(_, it)| query_of_step(&it.name) == query_of_step(&mark.name));
    if successors.any(|(_, step)| step.from == StartAt::Beginning) {
        return Some(Verdict::LeaveOut("its query was rebuilt, and has read its source from the beginning".into()));
    }
    (!reprocesses).then(|| {
        let next = "add --reprocess to give it to all readers of the topic again";
        Verdict::blocked("its query was removed, or rebuilt from a later start", next)
    })
}
