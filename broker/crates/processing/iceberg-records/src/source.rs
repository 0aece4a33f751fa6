//! Opens keys and values: finds the shape of their schema, and gives their bytes as Avro or as the JSON of connectors.

use crate::Content;
use crate::event;
use crate::shape::{self, Origin, Shape};
use json_scan::{Json, Kind as Token};
use millrace_schema::avro::{self, Input, Model};
use millrace_schema::connect::{self, ConnectSchema, Conversion, Kind, Notation};
use millrace_schema::{Datum, Part, Schema, TypeId, ValueError, json};
use std::sync::Arc;

/// The most schemas that are cached for the keys or the values of a table.
pub(crate) const MOST_SCHEMAS: usize = 128;

/// What is known about the keys or the values of one schema.
#[derive(Debug, Default)]
pub(crate) struct Source {
    /// A number that no other schema in this cache has had.
    pub serial: u64,
    pub shape: Shape,
    /// The hash of the names and types in the row of a change event.
    pub event_columns: u64,
    /// Whether its values are change events.
    pub is_envelope: bool,
    /// The name of a schema that each record has beside its payload. It can be empty.
    pub inline_name: Option<String>,
    /// Whether its values are read as Avro.
    is_direct: bool,
    /// The schemas that convert its JSON. The first one that can do so applies.
    converters: Vec<ConnectSchema>,
}

static PLAIN: Source = Source {
    serial: 0,
    shape: Shape::Unknown,
    event_columns: 0,
    is_envelope: false,
    inline_name: None,
    is_direct: false,
    converters: Vec::new(),
};

/// The bytes of a value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Body<'a> {
    Avro(&'a Model, TypeId, &'a [u8]),
    Json(&'a [u8]),
    /// Bytes without a schema, which may be JSON.
    Plain(&'a [u8]),
}

impl<'a> Body<'a> {
    /// Returns the branch of a union, or the value itself if it has another type. Returns `None` for null.
    #[inline]
    pub fn branch(model: &'a Model, mut id: TypeId, bytes: &'a [u8]) -> Result<Option<Self>, ValueError> {
        let mut input = Input(bytes);
        if let avro::Shape::Union(union) = &model[id].shape {
            id = input.branch(union)?.1;
        }
        let is_null = matches!(model[id].shape, avro::Shape::Null) && input.0.is_empty();
        Ok((!is_null).then_some(Self::Avro(model, id, input.0)))
    }
}

/// A key or a value that is not null.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Opened<'a> {
    pub source: &'a Source,
    pub body: Body<'a>,
}

#[derive(Debug)]
enum Identity {
    Registered(Arc<Schema>, TypeId),
    /// With the id of its writer. Its JSON would not tell whether a type is only assumed.
    Described(Box<ConnectSchema>, Option<i32>),
    Inline(Box<[u8]>),
}

/// The schemas that were used last, the latest one first.
#[derive(Debug, Default)]
struct Cache {
    entries: Vec<(Identity, Source)>,
    serial: u64,
}

impl Cache {
    #[inline]
    fn get(
        &mut self,
        is_it: impl Fn(&Identity) -> bool,
        create: impl FnOnce() -> Result<(Identity, Source), ValueError>,
    ) -> Result<&Source, ValueError> {
        match self.entries.iter().position(|(identity, _)| is_it(identity)) {
            Some(0) => {}
            Some(at) => self.entries.get_mut(..=at).unwrap_or_default().rotate_right(1),
            None => {
                let (identity, source) = create()?;
                self.serial += 1;
                self.entries.insert(0, (identity, Source { serial: self.serial, ..source }));
                self.entries.truncate(MOST_SCHEMAS);
            }
        }
        Ok(self.entries.first().map_or(&PLAIN, |(_, source)| source))
    }
}

/// Opens the keys or the values of a table's records.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    cache: Cache,
    decoded: Vec<u8>,
    converted: Vec<u8>,
}

impl Sources {
    /// Returns `None` for null. A key is never opened as Avro.
    pub fn open<'a>(&'a mut self, part: Part, content: Content<'a>) -> Result<Option<Opened<'a>>, ValueError> {
        self.decoded.clear();
        let (source, json) = match content {
            Content::Null => return Ok(None),
            Content::Registered(datum) => return self.open_registered(part, datum),
            Content::Described { mut json, schema, writer } => {
                if part == Part::Key && schema.is_text() {
                    json::write_text(json, &mut self.decoded);
                    json = &self.decoded;
                }
                let id = writer.map(|it| it.registered.id);
                let is_it =
                    |it: &Identity| matches!(it, Identity::Described(known, of) if *of == id && **known == *schema);
                let create = || Ok((Identity::Described(schema.clone().into(), id), Source::new(schema, None)));
                (self.cache.get(is_it, create)?, json)
            }
            Content::Plain(bytes) => match schema_and_payload(bytes) {
                None => return Ok(Some(Opened { source: &PLAIN, body: Body::Plain(bytes) })),
                Some((b"null", payload)) => (&PLAIN, payload),
                Some((schema, payload)) => {
                    let is_it = |it: &Identity| matches!(it, Identity::Inline(known) if **known == *schema);
                    (self.cache.get(is_it, || Ok((Identity::Inline(schema.into()), Source::inline(schema)?)))?, payload)
                }
            },
        };
        source.open_json(json, &mut self.converted)
    }

    #[inline]
    fn open_registered<'a>(&'a mut self, part: Part, datum: &'a Datum<'a>) -> Result<Option<Opened<'a>>, ValueError> {
        let (schema, id) = (&datum.writer.registered.schema, datum.writer.root);
        let is_it =
            |it: &Identity| matches!(it, Identity::Registered(of, root) if Arc::ptr_eq(of, schema) && *root == id);
        let create =
            || Ok((Identity::Registered(Arc::clone(schema), id), Source::registered(part, Origin { schema, id })));
        let source = self.cache.get(is_it, create)?;
        let Some(model) = schema.avro().filter(|_| source.is_direct) else {
            schema.decode(id, datum.payload, &mut self.decoded)?;
            return source.open_json(&self.decoded, &mut self.converted);
        };
        let whole = matches!(source.shape, Shape::Union(_)).then_some(Body::Avro(model, id, datum.payload));
        Ok(Body::branch(model, id, datum.payload)?.map(|branch| Opened { source, body: whole.unwrap_or(branch) }))
    }
}

impl Source {
    fn new(schema: &ConnectSchema, origin: Option<Origin<'_>>) -> Self {
        let shape = Shape::of(schema, origin, 0);
        let is_envelope = event::is_envelope(&shape);
        Self { is_envelope, event_columns: event::hash_of_columns(&shape), shape, ..Self::default() }
    }

    fn registered(part: Part, origin: Origin<'_>) -> Self {
        let schema = match part {
            Part::Key => ConnectSchema::of(origin.schema, origin.id),
            Part::Value => ConnectSchema::with_branches(origin.schema, origin.id),
        };
        let source = Self::new(&schema, Some(origin));
        // Serializers write a whole value of the type `bytes` without its length, which only `Schema::decode` knows.
        let is_direct =
            part == Part::Value && !matches!(source.shape, Shape::Scalar(..)) && !shape::has_notation(&schema);
        Self { is_direct, converters: Vec::from_iter(schema.differs_from_registered().then_some(schema)), ..source }
    }

    /// Reads a schema of `JsonConverter`. It does not tell whether decimals are in Base64 or numbers.
    fn inline(json: &[u8]) -> Result<Self, ValueError> {
        let invalid = |_| ValueError::new("it is no schema of Kafka Connect").in_field("schema");
        let schema = ConnectSchema::parse(json).map_err(invalid)?;
        let [usual, numeric] = [Notation::Base64, Notation::Number].map(|notation| {
            let mut schema = schema.clone();
            set_notation(&mut schema, notation);
            schema
        });
        let source = Self { inline_name: Some(schema.name), ..Self::new(&usual, None) };
        Ok(if usual.differs_from_registered() { Self { converters: vec![usual, numeric], ..source } } else { source })
    }

    fn open_json<'a>(&'a self, json: &'a [u8], converted: &'a mut Vec<u8>) -> Result<Option<Opened<'a>>, ValueError> {
        let mut outcome = Ok(());
        for converter in &self.converters {
            converted.clear();
            outcome = converter.convert(Conversion::FromRegistered, json, converted);
            if outcome.is_ok() {
                break;
            }
        }
        let json = if self.converters.is_empty() { json } else { converted };
        outcome.map(|()| (json != b"null").then_some(Opened { source: self, body: Body::Json(json) }))
    }
}

fn set_notation(schema: &mut ConnectSchema, of_decimals: Notation) {
    if schema.name == connect::VARIABLE_DECIMAL {
        (schema.kind, schema.name, schema.notation) = (Kind::Bytes, connect::DECIMAL.to_owned(), Notation::Scaled);
    } else if schema.is_decimal() {
        schema.notation = of_decimals;
    }
    schema.fields.iter_mut().chain(schema.items.as_deref_mut()).for_each(|it| set_notation(it, of_decimals));
}

/// Takes apart what Kafka's `JsonConverter` writes with `schemas.enable`.
fn schema_and_payload(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    bytes.strip_prefix(b"{")?.trim_ascii_start().strip_prefix(br#""schema""#)?;
    let [(_, schema), (name, payload)] = &json::members(Json::parse(bytes).ok()?).ok()?[..] else { return None };
    (**name == *b"payload" && matches!(schema.kind, Token::Object | Token::Null)).then_some((schema.text, payload.text))
}
