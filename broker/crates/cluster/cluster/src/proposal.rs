//! A command that waits for the [`proposer`](super::proposer), and its result.

use super::error::ProposeError;
use millrace_metadata::{ApplyError, Command, Response};
use tokio::sync::oneshot;

/// The largest command, as JSON. Topic files may have half of it.
const LARGEST_COMMAND: usize = 16 << 20;

pub(super) type AnswerSender = oneshot::Sender<Result<Applied, ProposeError>>;
type AnswerReceiver = oneshot::Receiver<Result<Applied, ProposeError>>;

/// A proposal in the queue.
#[derive(Debug)]
pub(super) struct PendingProposal {
    pub(super) command: Command,
    /// The size of the command as JSON.
    pub(super) bytes: usize,
    pub(super) answer: AnswerSender,
    /// The proposal comes from another node, or only makes sense on this one: it is refused if this node is not the controller.
    pub(super) is_forwarded: bool,
}

impl PendingProposal {
    /// Returns a proposal and the receiver of its result.
    pub(super) fn new(command: Command, is_forwarded: bool) -> Result<(Self, AnswerReceiver), ProposeError> {
        // A writer that only counts would need a second copy of the code that serializes commands.
        let bytes = serde_json::to_vec(&command).map_or(0, |json| json.len());
        if bytes > LARGEST_COMMAND {
            return Err(ProposeError::TooLarge { bytes, limit: LARGEST_COMMAND });
        }
        let (answer, answered) = oneshot::channel();
        Ok((Self { command, bytes, answer, is_forwarded }, answered))
    }
}

/// The result of a command, and the index of its entry.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Applied {
    pub(super) index: u64,
    pub(super) result: Result<Response, ApplyError>,
}
