//! Turns the fetched keys and values of a sink into JSON.

use super::converters::Converters;
use super::frames::{FrameReader, Framed};
use super::map::{Item, Mapped, ROOM, map};
use crate::error::TaskError;
use crate::record_schema::{RecordSchema, Schemas};
use crate::routing::Routing;
use crate::rows::{Effects, Rows};
use millrace_schema::connect::Conversion;
use millrace_schema::{Part, Writer};
use std::sync::Arc;

/// Decodes the keys or the values of one batch.
struct Decoder {
    frames: FrameReader,
    /// The last writer, its schema, and whether the JSON of that must be converted.
    last: Option<(Arc<Writer>, Arc<RecordSchema>, bool)>,
    json: Vec<u8>,
}

impl Decoder {
    fn decode(&mut self, converters: &Converters, item: Item<'_>, out: &mut Vec<u8>) -> Mapped {
        let datum = match self.frames.open(item.bytes, item.frame()) {
            Framed::Known(datum) => datum,
            Framed::Plain => return Mapped::Same,
            Framed::Later => return Mapped::Later,
            Framed::Refused(reason) => return Mapped::Refused(reason),
        };
        self.last.take_if(|(writer, ..)| !Arc::ptr_eq(writer, &datum.writer));
        let (_, known, differs) = self.last.get_or_insert_with(|| {
            let known = converters.schema_of(&datum.writer);
            let differs = known.schema.differs_from_registered();
            (Arc::clone(&datum.writer), known, differs)
        });
        self.json.clear();
        let decoded = datum.decode(item.part, if *differs { &mut self.json } else { out }).map_err(|it| it.to_string());
        let converted = decoded.and_then(|()| match *differs {
            true => known.schema.convert(Conversion::FromRegistered, &self.json, out).map_err(|it| it.to_string()),
            false => Ok(()),
        });
        let is_null = out == b"null" && !(item.part == Part::Key && known.schema.is_text());
        if converted.is_ok() && is_null { Mapped::Null } else { converted.into() }
    }
}

/// The results of one attempt, with the schemas by the sources.
type Decoded = (Rows, Effects, Vec<Schemas>);

impl Converters {
    /// Decodes the records of a sink, which are their own sources. Those from the first one whose schema is missing on are left for later.
    ///
    /// # Errors
    /// Fails if that is the first record, or if the registry gives no answer.
    pub async fn decode(self: &Arc<Self>, rows: Rows, routing: &Routing) -> Result<Decoded, TaskError> {
        let readers = self.frame_readers(routing.topic(0).unwrap_or_default())?;
        let mut decoders = readers.map(|frames| Some(Decoder { frames: frames?, last: None, json: Vec::new() }));
        // The first attempt asks only for the schema at which it stops. Unknown ids of later records cannot crowd that out.
        let mut looks_ahead = false;
        loop {
            let converters = Arc::clone(self);
            let rows = rows.clone();
            let attempt = move || (converters.decode_known(&rows, &mut decoders, looks_ahead), decoders);
            let decoded;
            (decoded, decoders) = self.io.compute(attempt).await?;
            let decoded = decoded?;
            let mut is_complete = true;
            for decoder in decoders.iter_mut().flatten() {
                is_complete &= !self.load_schemas(&mut decoder.frames).await?;
            }
            match decoders.iter().flatten().find_map(|it| it.frames.missing).filter(|_| decoded.1.rest == Some(0)) {
                Some(id) => return Err(self.missing_schema(&routing.describe(0), id)),
                None if is_complete => return Ok(decoded),
                None => looks_ahead = true,
            }
        }
    }

    /// Decodes up to the first record whose schema is not loaded. With `looks_ahead`, it then notes all schemas that the batch needs.
    fn decode_known(
        &self,
        rows: &Rows,
        [key, value]: &mut [Option<Decoder>; 2],
        looks_ahead: bool,
    ) -> Result<Decoded, TaskError> {
        let mut effects = Effects::default();
        let mut schemas = Vec::<Schemas>::new();
        let (decoded, _) = map(rows, &mut effects, ROOM, |item, out| {
            let Some(decoder) = item.part.of(&mut *key, &mut *value) else { return Mapped::Same };
            let mapped = decoder.decode(self, item, out);
            schemas.resize(item.source + 1, [None, None]);
            if let (Mapped::Written, Some([of_key, of_value])) = (&mapped, schemas.last_mut()) {
                *item.part.of(of_key, of_value) = decoder.last.as_ref().map(|(_, known, _)| Arc::clone(known));
            }
            mapped
        })?;
        if looks_ahead && [&*key, &*value].into_iter().flatten().any(|decoder| decoder.frames.lookups.is_pending()) {
            for (source, record) in rows.iter() {
                let headers = &record.headers.to_pairs();
                for (part, decoder, bytes) in
                    [(Part::Key, &mut *key, record.key), (Part::Value, &mut *value, record.value)]
                {
                    let Some((decoder, bytes)) = decoder.as_mut().zip(bytes) else { continue };
                    drop(decoder.frames.lookups.open(
                        part,
                        bytes,
                        Item { row: source, source, part, bytes, headers }.frame(),
                    ));
                }
            }
        }
        Ok((decoded, effects, schemas))
    }
}
