//! Turns the typed keys and values of a batch into JSON.

use super::encode::Encoder;
use super::pace::paced;
use super::{Session, TypedError, Typing, part_of};
use bytes::Bytes;
use json_scan::tags::HEADER as TAGS_HEADER;
use millrace_metadata::Stage;
use millrace_model::record::encode::{self, HeaderSource, RecordParts};
use millrace_model::record::{RecordError, RecordView, Records};
use millrace_partition::RecordRejection;
use millrace_schema::{Datum, FieldEnd, Lookups, Part, ReadError, TaggedFields, wire};
use std::ops::Range;
use std::sync::Arc;

/// A record as it is stored, with the schemas of its key and its value if those were decoded.
#[derive(Debug)]
pub(super) struct Origin<'a> {
    pub stored: RecordView<'a>,
    pub data: [Option<Datum<'a>>; 2],
    /// True if it cannot be decoded. No plugin gets it.
    pub is_unreadable: bool,
    /// Its part of [`Decoded::ends`].
    pub ends: Range<usize>,
}

/// The records of a batch as plugins get them, and what is needed to encode their results.
#[derive(Debug)]
pub struct Decoded<'a> {
    /// The records, with JSON in place of typed keys and values.
    pub section: Bytes,
    /// Their number.
    pub count: i32,
    /// Those among them that cannot be decoded, and are as they are stored.
    pub unreadable: Vec<RecordRejection>,
    /// The offset delta of the first record that is left for the next run. It is never that of the first record.
    pub deferred: Option<i32>,
    pub(super) origins: Vec<Origin<'a>>,
    /// The ends of the fields of all values.
    pub(super) ends: Vec<FieldEnd>,
    /// Those for the keys and for the values of each target.
    pub(super) encoders: Vec<[Encoder; 2]>,
}

/// The decoding of the records of one batch.
struct Decoder<'s> {
    typing: &'s Typing,
    lookups: Option<&'s mut Lookups>,
    /// The JSON of the present key and value.
    json: [Vec<u8>; 2],
    ends: Vec<FieldEnd>,
    /// The tagged fields of the last value, and their header.
    tagged: (Option<Arc<TaggedFields>>, Vec<u8>),
    untagged: &'s mut Option<i32>,
}

impl Decoder<'_> {
    /// Decodes the key and the value of a record into `self.json`, and returns their schemas.
    fn parts<'a>(&mut self, stored: &RecordView<'a>) -> Result<[Option<Datum<'a>>; 2], (Part, ReadError)> {
        // Both are tried, so that both schemas are fetched at once.
        let (key, value) = (self.part(stored, Part::Key), self.part(stored, Part::Value));
        Ok([key.map_err(|error| (Part::Key, error))?, value.map_err(|error| (Part::Value, error))?])
    }

    /// Appends the record that was decoded last.
    fn append(&self, Origin { stored, data, .. }: &Origin<'_>, out: &mut Vec<u8>) -> Result<(), RecordError> {
        let ([key, value], [key_json, value_json]) = (data, &self.json);
        let has_tags = value.is_some() && !self.typing.traits.tags.is_empty();
        let pairs = (has_tags || data.iter().flatten().any(|datum| datum.is_in_header)).then(|| {
            let own = stored.headers().iter().filter(|header| !is_of_host(header.key, data, has_tags));
            let tags = has_tags.then_some((TAGS_HEADER.as_bytes(), Some(&self.tagged.1[..])));
            Vec::from_iter(own.map(|header| (header.key, header.value)).chain(tags))
        });
        let parts = RecordParts {
            offset_delta: stored.offset_delta(),
            timestamp_delta: stored.timestamp_delta(),
            key: key.as_ref().map_or(stored.key(), |_| Some(key_json)),
            value: value.as_ref().map_or(stored.value(), |_| Some(value_json)),
            headers: pairs.as_deref().map_or(stored.headers().into(), HeaderSource::Pairs),
        };
        encode::record(out, &parts)
    }

    /// Decodes a key or a value into `self.json`, if it is typed.
    #[inline]
    fn part<'a>(&mut self, stored: &RecordView<'a>, part: Part) -> Result<Option<Datum<'a>>, ReadError> {
        let source = &self.typing.source;
        let Some(lookups) = self.lookups.as_mut().filter(|_| source.is_typed(part)) else { return Ok(None) };
        let Some((bytes, header)) = part_of(stored, part) else { return Ok(None) };
        if wire::read_id(header.unwrap_or(bytes)).is_none() && source.is_mixed() {
            return Ok(None);
        }
        let (datum, [key, value]) = (lookups.open(part, bytes, header)?, &mut self.json);
        let json = part.of(key, value);
        json.clear();
        match part {
            Part::Key => datum.decode(part, json)?,
            Part::Value => datum.decode_fields(json, &mut self.ends)?,
        }
        if part == Part::Value && !self.typing.traits.tags.is_empty() {
            let (known, header) = &mut self.tagged;
            known.take_if(|it| !it.is_for(&datum.writer.registered, datum.writer.root));
            header.clear();
            if known.is_none() {
                let (fields, is_complete) = self.typing.tagged(&datum.writer, lookups)?;
                *self.untagged =
                    self.untagged.or((fields.is_empty() && !is_complete).then_some(datum.writer.registered.id));
                *known = Some(fields);
            }
            let written = known.iter().try_for_each(|fields| fields.write(json, header));
            written.map_err(|error| ReadError::Mismatch { id: datum.writer.registered.id, error })?;
        }
        Ok(Some(datum))
    }
}

/// Returns true for a header that only the host reads or writes in a record with these schemas.
pub(super) fn is_of_host(name: &[u8], data: &[Option<Datum<'_>>; 2], has_tags: bool) -> bool {
    let has_frame = |(part, datum): (Part, &Option<Datum<'_>>)| datum.is_some() && name == part.header();
    has_tags && name == TAGS_HEADER.as_bytes() || Part::BOTH.into_iter().zip(data).any(has_frame)
}

impl Session {
    /// Decodes records. Stored ones end before one whose schema is missing, and after about `limit` bytes of JSON.
    ///
    /// # Errors
    /// Fails if a schema is not loaded, if that of the first stored record is missing, or if the JSON of a producer's records exceeds the limit.
    pub fn decode<'a>(&mut self, section: &'a [u8], count: i32, limit: usize) -> Result<Decoded<'a>, TypedError> {
        let typing = Arc::clone(&self.typing);
        let (lookups, is_stored) = (self.source.as_mut(), typing.stage != Stage::Produce);
        let mut decoder = Decoder {
            typing: &typing,
            lookups,
            json: Default::default(),
            ends: Vec::new(),
            tagged: Default::default(),
            untagged: &mut self.untagged,
        };
        let records = Records::new(section, count);
        let mut origins = Vec::with_capacity(records.size_hint().1.unwrap_or(0));
        let (mut json, mut unreadable, mut deferred) = (Vec::with_capacity(section.len() * 2), Vec::new(), None);
        let (mut pace, mut wasted) = (paced(self.pace.as_ref()), 0);
        for stored in records {
            pace()?;
            let (stored, index) = stored.map(|stored| (stored, stored.offset_delta()))?;
            if json.len() + wasted + size_of_val(&decoder.ends[..]) > limit {
                deferred = Some(is_stored.then_some(index).ok_or(TypedError::TooLarge(limit))?);
                break;
            }
            let first = decoder.ends.len();
            let (part, error) = match decoder.parts(&stored) {
                Ok(data) => {
                    let origin = Origin { stored, data, is_unreadable: false, ends: first..decoder.ends.len() };
                    decoder.append(&origin, &mut json)?;
                    origins.push(origin);
                    continue;
                }
                Err(failure) => failure,
            };
            let reason = format!("the {} cannot be decoded: {error}", part.name());
            if matches!(error, ReadError::UnknownId(_)) && is_stored && !typing.traits.has_dead_letters {
                let waiting =
                    || TypedError::Waiting(format!("{reason}; the record waits until that schema is imported"));
                deferred = Some(Some(index).filter(|_| !origins.is_empty()).ok_or_else(waiting)?);
                break;
            }
            wasted += decoder.json.iter_mut().map(|json| json.drain(..).len()).sum::<usize>();
            json.extend_from_slice(stored.bytes());
            origins.push(Origin { stored, data: [None, None], is_unreadable: true, ends: 0..0 });
            unreadable.push(RecordRejection { index, reason });
        }
        drop(pace);
        let (ends, encoders) = (decoder.ends, self.encoders(&origins));
        if self.is_pending() {
            return Err(TypedError::Pending);
        }
        let count = i32::try_from(origins.len()).unwrap_or(count);
        Ok(Decoded { section: json.into(), count, unreadable, deferred, origins, ends, encoders })
    }
}
