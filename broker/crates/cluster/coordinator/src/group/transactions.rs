//! Offsets that are committed in a producer's transaction.
//!
//! They are kept apart from the other offsets of the group until the transaction ends. Until then, OffsetFetch requests with
//! `require_stable` get UNSTABLE_OFFSET_COMMIT.

use super::classic::Token;
use super::machine::{Action, GroupAppend, GroupMachine, GroupStep, Now, Reply};
use super::types::{EndOfTransaction, GroupError, OffsetCommit, TxnOffsetCommit};
use crate::runtime::machine::Envelope;

impl GroupMachine {
    pub(super) fn commit_in_transaction(&mut self, token: Token, ask: TxnOffsetCommit, now: Now) -> GroupStep {
        let TxnOffsetCommit { commit, producer_id, producer_epoch, guard } = ask;
        if let Err(error) = self.validate_transactional(&commit).and_then(|()| self.check_cuts_of_commit(&commit, now))
        {
            return GroupStep::reply(token, Reply::Commit(Err(error)));
        }
        let mut step = self.offset_records(token, commit, now);
        if let Some(pending) = &mut step.pending {
            pending.envelope = Envelope::Transaction { id: producer_id, epoch: producer_epoch, guard };
            pending.action = Action::ApplyInTransaction { producer: producer_id };
        }
        step
    }

    /// Checks the member for which the producer commits, if the request names one. Older producers get
    /// ILLEGAL_GENERATION instead of the errors that they do not know.
    fn validate_transactional(&self, commit: &OffsetCommit) -> Result<(), GroupError> {
        match self.validate_committer(commit, true) {
            Err(GroupError::StaleMemberEpoch) if !commit.knows_group_id_not_found => Err(GroupError::IllegalGeneration),
            outcome => outcome,
        }
    }

    pub(super) fn transaction_ends(token: Token, end: EndOfTransaction) -> GroupStep {
        let EndOfTransaction { marker, strict } = end;
        let action = Action::EndTransaction { producer: marker.producer_id, committed: marker.committed };
        let mut pending = GroupAppend::new(Vec::new(), vec![(token, Reply::EndTransaction(Ok(())))], action);
        pending.envelope = Envelope::Marker { marker, strict };
        GroupStep::append(pending)
    }
}
