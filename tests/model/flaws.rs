//! Broken rules. The tests turn on one at a time, and the checker must find a counterexample.

/// An error in the protocol, which the model must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// A record counts as committed when the leader has it.
    AckBeforeReplication,
    /// The high watermark respects one follower only.
    HighWatermarkOfOneFollower,
    /// A leader serves requests of any leader epoch, and does not compare the logs.
    NoEpochCheck,
    /// A follower truncates its log to its high watermark, as Kafka did before KIP-101.
    TruncateToHighWatermark,
    /// A leader that has no record of its own epoch does not know where older epochs end.
    UnknownEpoch,
    /// The controller accepts in-sync sets that are based on an old version of the partition.
    NoPartitionEpoch,
    /// A leader forgets a proposal if the answer is lost.
    ForgottenProposal,
    /// A follower joins the in-sync set with what a former process had.
    FormerProcess,
    /// A follower joins the in-sync set with the records that were committed some time ago.
    OldHighWatermark,
    /// The leader commits records with fewer in-sync replicas than the controller assumes.
    LowMinInsync,
    /// A replica outside of the in-sync set can be elected.
    UncleanElection,
    /// A broker does not report that its machine has lost power.
    UnreportedLoss,
    /// A new leader returns the latest offset at once, as Kafka did before KIP-207.
    EarlyLatestOffset,
    /// The preferred replica leads without an election.
    UnelectedLeader,

    /// A leader does not check the sequence of a batch.
    NoSequenceCheck,
    /// A node does not store the sequence of a batch that it refuses.
    ForgottenRefusal,
    /// A node does not store the sequence of a batch that it truncates.
    ForgottenTruncation,
    /// A leader acknowledges a retry before the original batch is committed.
    AckOfUncommittedRetry,
    /// An append still waits for the high watermark after its leadership has ended.
    WaitOutlivesLeadership,

    /// A coordinator sends replies and markers before their records are committed.
    OutputBeforeCommit,
    /// A coordinator answers a request that only reads at once.
    ReadBeforeCommit,
    /// A new coordinator replays its log only up to the high watermark.
    LoadToHighWatermark,
    /// A node that leads again continues with the state of its former coordinator.
    StaleCoordinator,

    /// A leader appends the first batch of a transaction without asking the coordinator.
    NoVerification,
    /// A marker neither invalidates guards nor fences batches.
    BatchAfterMarker,
    /// A marker counts as written before it is committed.
    UncommittedMarker,
    /// A leader does not check the epochs of a marker.
    NoMarkerCheck,
    /// A consumer with `read_committed` reads up to the high watermark.
    NoLastStableOffset,
    /// A consumer with `read_committed` does not get the aborted transactions.
    NoAbortedIndex,
}
