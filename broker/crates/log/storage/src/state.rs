//! What a log knows besides its batches, as of one border between batches. A log that lacks the batches before that border
//! continues with it.
//!
//! ```text
//! 0  version  i16 = 0
//! 2  crc      u32   CRC-32C of all bytes after this field
//! 6  three sections, each with its length as u32: a producer snapshot, the leader epochs, the generations of plugins
//! ```
//!
//! Each section has the format of the file with that content.

use crate::epochs::Epochs;
use crate::error::LogStateError;
use crate::generations::Generations;
use crate::producers::Producers;
use millrace_model::batch::{HEADER_LEN, crc};
use millrace_model::control::Marker;
use millrace_model::{BatchHeader, LeaderEpoch, Offset, ProducerId};

const VERSION: i16 = 0;

/// The producers with their open transactions, the leader epochs and the generations of plugins after a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    pub(crate) producers: Producers,
    pub(crate) epochs: Epochs,
    pub(crate) generations: Generations,
}

impl LogState {
    /// Advances the state past whole batches, which follow those that it has seen. Does not verify their checksums.
    ///
    /// # Errors
    /// Fails unless the bytes are whole batches. The batches before the fault are applied.
    pub fn apply(&mut self, batches: &[u8]) -> Result<(), LogStateError> {
        let mut rest = batches;
        while !rest.is_empty() {
            let header = BatchHeader::parse(rest)?;
            let (batch, after) = rest.split_at_checked(header.total_len()).ok_or(LogStateError::IncompleteBatch)?;
            self.apply_batch(&header, batch.get(HEADER_LEN..).filter(|_| header.attributes.is_control()));
            rest = after;
        }
        Ok(())
    }

    /// Advances the state past one batch. `control` are its records if it is a control batch.
    pub(crate) fn apply_batch(&mut self, header: &BatchHeader, control: Option<&[u8]>) {
        let at = header.base_offset;
        self.epochs.assign(header.leader_epoch, at);
        if let Some(generations) = control.and_then(|records| Generations::read(header, records, at)) {
            self.generations = generations;
        }
        let marker = control.and_then(|records| Marker::read(header, records));
        self.producers.update(header, at, marker.as_ref(), header.max_timestamp);
        if marker.is_some() {
            // This drops the transactions that have ended.
            self.producers.first_unstable(header.next_offset());
        }
    }

    /// Removes the epochs and generations that end before `log_start`, and the producers for which `is_known` returns false.
    /// A producer with an open transaction stays.
    pub fn retain(&mut self, log_start: Offset, is_known: impl Fn(ProducerId) -> bool) {
        self.producers.retain(is_known);
        self.epochs.cut_start(log_start);
        self.generations.cut_start(log_start);
    }

    /// Returns the leader epoch of the record at `offset − 1`, or −1 if it is unknown.
    pub fn epoch_before(&self, offset: Offset) -> LeaderEpoch {
        self.epochs.before(offset)
    }

    /// Returns the newest leader epoch, or −1 if there is none.
    pub fn latest_epoch(&self) -> LeaderEpoch {
        self.epochs.latest()
    }

    /// Returns the producers that have an open transaction, each with its first offset.
    pub fn open_transactions(&self) -> impl Iterator<Item = (ProducerId, Offset)> {
        self.producers.open_transactions()
    }

    /// Returns the bytes of the state.
    pub fn encode(&self) -> Vec<u8> {
        let (epochs, generations) = (self.epochs.to_text(), self.generations.to_text());
        let mut sections = Vec::new();
        for section in [self.producers.encode().as_slice(), epochs.as_bytes(), generations.as_bytes()] {
            sections.extend(u32::try_from(section.len()).unwrap_or(u32::MAX).to_be_bytes());
            sections.extend_from_slice(section);
        }
        [VERSION.to_be_bytes().as_slice(), &crc(&sections).to_be_bytes(), &sections].concat()
    }

    /// Reads the bytes of [`Self::encode`].
    ///
    /// # Errors
    /// Fails if they are damaged or have an unknown version.
    pub fn decode(bytes: &[u8]) -> Result<Self, LogStateError> {
        let (version, rest) = bytes.split_first_chunk().ok_or(LogStateError::Incomplete)?;
        let version = i16::from_be_bytes(*version);
        if version != VERSION {
            return Err(LogStateError::Version(version));
        }
        let (expected, rest) = rest.split_first_chunk().ok_or(LogStateError::Incomplete)?;
        if crc(rest) != u32::from_be_bytes(*expected) {
            return Err(LogStateError::Checksum);
        }
        let (producers, rest) = split_section(rest).ok_or(LogStateError::Incomplete)?;
        let (epochs, rest) = split_section(rest).ok_or(LogStateError::Incomplete)?;
        let (generations, _) = split_section(rest).ok_or(LogStateError::Incomplete)?;
        let epochs = std::str::from_utf8(epochs).ok().and_then(Epochs::from_text);
        let generations = std::str::from_utf8(generations).ok().and_then(Generations::from_text);
        Ok(Self {
            producers: Producers::decode(producers)?,
            epochs: epochs.ok_or(LogStateError::Epochs)?,
            generations: generations.ok_or(LogStateError::Generations)?,
        })
    }
}

fn split_section(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(usize::try_from(u32::from_be_bytes(*len)).ok()?)
}
