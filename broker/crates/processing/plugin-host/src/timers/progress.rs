//! The progress of the timers within a call.

/// What a state knows about its timers and does not store.
#[derive(Debug, Default)]
pub(crate) struct TimerProgress {
    /// The timer that the guest is handling.
    pub(super) firing: Option<Firing>,
    /// The weight of the entries that the current call has taken.
    pub(super) taken: usize,
    /// The number of records in the last call whose timers have begun to fire and have not finished.
    pub(super) unfinished: usize,
    /// The stream time at the last record for which timers have fired.
    pub(super) target: i64,
    /// The time up to which timers must fire in calls without records, before the next record.
    pub awaited: i64,
    /// Whether no call without records has followed the last such request.
    pub(super) is_unanswered: bool,
}

impl TimerProgress {
    /// Notes that a record begins or is undone.
    pub(crate) const fn leave_record(&mut self) {
        self.firing = None;
    }

    /// Notes that a call begins, or is undone.
    pub(crate) const fn leave_call(&mut self) {
        self.taken = 0;
        self.unfinished = 0;
    }
}

/// The time of a timer that fires, and the times that apply again after the last one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Firing {
    pub(super) time: i64,
    pub(super) stream_time: i64,
    pub(super) timestamp: i64,
}
