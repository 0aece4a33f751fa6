//! The text of a receipt.
//!
//! ```text
//! Base64 for URLs of:  lease i64 | offset i64 | partition i32 | CRC-32C of these, the topic and the group
//! ```
//! The checksum keeps a damaged receipt from naming another job of the same response. It is no signature: what protects
//! a lock is that its leader compares the random lease and the caller's principal.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf, BufMut};
use millrace_model::batch::crc;
use millrace_protocol::jobs::JobReceipt;

/// The bytes of a receipt, and the characters of its text.
const BYTES: usize = 24;
const CHARACTERS: usize = BYTES / 3 * 4;

/// Writes and reads the receipts of one queue.
pub(super) struct ReceiptFormat {
    /// The checksum of the topic and the group.
    queue: u32,
}

impl ReceiptFormat {
    pub fn new(topic: &str, group: &str) -> Self {
        Self { queue: crc(format!("{topic}/{group}").as_bytes()) }
    }

    pub fn write(&self, receipt: &JobReceipt) -> String {
        let mut bytes = [0_u8; BYTES];
        let (fields, checksum) = bytes.split_at_mut(BYTES - 4);
        let mut rest = &mut *fields;
        rest.put_i64(receipt.lease);
        rest.put_i64(receipt.offset);
        rest.put_i32(receipt.partition);
        checksum.copy_from_slice(&(crc(fields) ^ self.queue).to_be_bytes());
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Returns `None` unless the text is a receipt of this queue.
    pub fn read(&self, text: &str) -> Option<JobReceipt> {
        let text = Some(text).filter(|text| text.len() == CHARACTERS)?;
        let mut bytes = [0_u8; BYTES];
        let length = URL_SAFE_NO_PAD.decode_slice(text, &mut bytes).ok()?;
        let (mut fields, checksum) = bytes.split_last_chunk::<4>().filter(|_| length == BYTES)?;
        if crc(fields) ^ self.queue != u32::from_be_bytes(*checksum) {
            return None;
        }
        Some(JobReceipt { lease: fields.get_i64(), offset: fields.get_i64(), partition: fields.get_i32() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_is_valid_only_unchanged_and_for_its_queue() {
        let format = ReceiptFormat::new("jobs", "workers");
        let receipt = JobReceipt { partition: 2, offset: 17, lease: -5 };
        let text = format.write(&receipt);
        assert_eq!(format.read(&text), Some(receipt));
        assert_eq!(ReceiptFormat::new("jobs", "others").read(&text), None);
        for at in 0..text.len() {
            let other = if &text[at..=at] == "A" { "B" } else { "A" };
            assert_eq!(format.read(&[&text[..at], other, &text[at + 1..]].concat()), None);
            assert_eq!(format.read(&text[..at]), None);
        }
    }
}
