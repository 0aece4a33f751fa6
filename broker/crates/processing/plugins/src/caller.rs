//! The rules for attachments whose plugins use the caller.

use crate::AttachmentFault;
use millrace_metadata::{Attachment, FaultPolicy, Stage};

/// Refuses a stage that has no caller, and a fault policy under which a record could avoid the plugin.
pub(super) fn check(attachment: &Attachment) -> Result<(), AttachmentFault> {
    let reason = match (attachment.stage, attachment.on_fault) {
        (Stage::Follow, _) => "it uses the caller, which only the produce stage and views have",
        (_, FaultPolicy::Pass) => {
            "it uses the caller, so it has no fault policy pass: a forged record would be stored, or a hidden one shown"
        }
        _ => return Ok(()),
    };
    Err(AttachmentFault::Unsupported(reason.to_owned()))
}
