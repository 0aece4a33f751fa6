//! Reads and writes the structs of [`messages`](crate::messages) that are generated here.
//!
//! One declaration gives a struct its decoder, its encoder and its [layout](crate::shape), so the three cannot disagree.
//! Unknown tagged fields are skipped.

use crate::shape::{Field, Fields, Kind, between};
use crate::{ApiKey, DecodeError};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{BrokerId, GroupId, ProducerId, TopicName, TransactionalId};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::protocol::buf::ByteBuf;
use millrace_model::wire::{Reader, WireError, Writer};
use uuid::Uuid;

/// What the versions of a message do with a field.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rule {
    first: i16,
    last: i16,
    nullable_from: i16,
    is_ignorable: bool,
}

/// A field that exists in these versions, both included.
pub(crate) const fn versions(first: i16, last: i16) -> Rule {
    Rule { first, last, nullable_from: i16::MAX, is_ignorable: false }
}

/// A field that exists from this version on.
pub(crate) const fn since(first: i16) -> Rule {
    versions(first, i16::MAX)
}

impl Rule {
    /// The field can be null from this version on.
    pub(crate) const fn nullable(self, from: i16) -> Self {
        Self { nullable_from: from, ..self }
    }

    /// A version without the field drops its value. Otherwise it can only be written with the default.
    pub(crate) const fn ignorable(self) -> Self {
        Self { is_ignorable: true, ..self }
    }

    pub(crate) const fn field(self, kind: Kind) -> Field {
        between(self.first, self.last, kind)
    }

    const fn is_in(self, version: i16) -> bool {
        self.first <= version && version <= self.last
    }
}

/// A body that is being read. Strings are slices of it.
pub(crate) struct Source<'a> {
    body: &'a Bytes,
    reader: Reader<'a>,
    version: i16,
}

impl Source<'_> {
    /// Reads a field if this version has it.
    pub(crate) fn field<T: Value>(&mut self, rule: Rule, value: &mut T) -> Result<(), WireError> {
        if rule.is_in(self.version) {
            let at = self.reader.at();
            *value = T::read(self)?;
            if value.is_null() && self.version < rule.nullable_from {
                return Err(WireError::Null { at });
            }
        }
        Ok(())
    }

    /// Reads a struct that may be null.
    pub(crate) fn struct_or_null<T: Value>(&mut self) -> Result<Option<T>, WireError> {
        (self.reader.i8()? == 1).then(|| T::read(self)).transpose()
    }

    /// Reads the tagged fields at the end of a struct.
    pub(crate) fn tags(
        &mut self,
        field: &mut dyn FnMut(u32, &mut Source<'_>) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        let (body, version) = (self.body, self.version);
        self.reader.tagged_fields()?.try_for_each(|tagged| {
            let (tag, bytes) = tagged?;
            field(tag, &mut Source { body, reader: Reader::new(bytes).flexible(true), version })
        })
    }
}

/// A body that is being written.
pub(crate) struct Sink {
    writer: Writer,
    version: i16,
    is_flexible: bool,
}

impl Sink {
    fn new(version: i16, is_flexible: bool) -> Self {
        Self { writer: Writer::new(BytesMut::new(), is_flexible), version, is_flexible }
    }

    /// Writes a field if this version has it.
    pub(crate) fn field<T: Value>(&mut self, name: &str, rule: Rule, value: &T, default: &T) -> anyhow::Result<()> {
        if !rule.is_in(self.version) {
            anyhow::ensure!(rule.is_ignorable || value == default, "it has no field {name}");
            return Ok(());
        }
        anyhow::ensure!(!value.is_null() || self.version >= rule.nullable_from, "{name} cannot be null in it");
        value.write(self)
    }

    /// Returns the bytes of a tagged field, or `None` if it is left out.
    pub(crate) fn tagged<T: Value>(
        &self,
        name: &str,
        rule: Rule,
        value: &T,
        default: &T,
    ) -> anyhow::Result<Option<BytesMut>> {
        let mut to = Self::new(self.version, true);
        if value != default {
            to.field(name, rule, value, default)?;
        }
        Ok(Some(to.writer.into_inner()).filter(|bytes| !bytes.is_empty()))
    }

    /// Ends a struct with its tagged fields.
    pub(crate) fn tags(&mut self, tagged: &[(u32, Option<BytesMut>)]) -> anyhow::Result<()> {
        let present = || tagged.iter().filter_map(|(tag, bytes)| Some((*tag, bytes.as_ref()?)));
        self.writer.tags(present().count().try_into()?);
        for (tag, bytes) in present() {
            self.writer.varint(tag).varint(bytes.len().try_into()?).raw(bytes);
        }
        Ok(())
    }
}

/// The type of a field.
pub(crate) trait Value: Sized + PartialEq {
    const KIND: Kind;

    fn read(from: &mut Source<'_>) -> Result<Self, WireError>;

    fn write(&self, to: &mut Sink) -> anyhow::Result<()>;

    fn is_null(&self) -> bool {
        false
    }
}

/// A struct of a message.
pub(crate) trait Struct {
    const FIELDS: Fields;
}

/// A type that can be null.
pub(crate) trait Nullable: Value {
    fn read_or_null(from: &mut Source<'_>) -> Result<Option<Self>, WireError>;

    fn write_null(to: &mut Writer) -> &mut Writer;
}

fn not_null<T: Nullable>(from: &mut Source<'_>) -> Result<T, WireError> {
    let at = from.reader.at();
    T::read_or_null(from)?.ok_or(WireError::Null { at })
}

impl<T: Nullable> Value for Option<T> {
    const KIND: Kind = match T::KIND {
        Kind::One(fields) => Kind::Maybe(fields),
        kind => kind,
    };

    fn read(from: &mut Source<'_>) -> Result<Self, WireError> {
        T::read_or_null(from)
    }

    fn write(&self, to: &mut Sink) -> anyhow::Result<()> {
        let Some(value) = self else {
            T::write_null(&mut to.writer);
            return Ok(());
        };
        if matches!(T::KIND, Kind::One(_)) {
            to.writer.i8(1);
        }
        value.write(to)
    }

    fn is_null(&self) -> bool {
        self.is_none()
    }
}

macro_rules! fixed {
    ($($type:ty: $length:literal, $read:expr, $write:expr;)*) => {
        $(impl Value for $type {
            const KIND: Kind = Kind::Fixed($length);

            fn read(from: &mut Source<'_>) -> Result<Self, WireError> {
                from.reader.array::<$length>().map($read)
            }

            fn write(&self, to: &mut Sink) -> anyhow::Result<()> {
                to.writer.raw(&$write(*self));
                Ok(())
            }
        })*
    };
}

fixed! {
    bool: 1, |[byte]| byte != 0, |it| [u8::from(it)];
    i8: 1, i8::from_be_bytes, i8::to_be_bytes;
    i16: 2, i16::from_be_bytes, i16::to_be_bytes;
    u16: 2, u16::from_be_bytes, u16::to_be_bytes;
    i32: 4, i32::from_be_bytes, i32::to_be_bytes;
    i64: 8, i64::from_be_bytes, i64::to_be_bytes;
    Uuid: 16, Uuid::from_bytes, Uuid::into_bytes;
}

/// kafka-protocol's wrappers, so that values move between its structs and these.
macro_rules! wrappers {
    ($($wrapper:ident($inner:ty)),*) => {
        $(impl Value for $wrapper {
            const KIND: Kind = <$inner>::KIND;

            fn read(from: &mut Source<'_>) -> Result<Self, WireError> {
                <$inner>::read(from).map(Self)
            }

            fn write(&self, to: &mut Sink) -> anyhow::Result<()> {
                self.0.write(to)
            }
        })*
    };
}

wrappers!(BrokerId(i32), ProducerId(i64), GroupId(StrBytes), TopicName(StrBytes), TransactionalId(StrBytes));

macro_rules! nullable_texts {
    ($($wrapper:ident),*) => {
        $(impl Nullable for $wrapper {
            fn read_or_null(from: &mut Source<'_>) -> Result<Option<Self>, WireError> {
                Ok(StrBytes::read_or_null(from)?.map(Self))
            }

            fn write_null(to: &mut Writer) -> &mut Writer {
                StrBytes::write_null(to)
            }
        })*
    };
}

nullable_texts!(GroupId, TopicName);

impl Value for Bytes {
    const KIND: Kind = Kind::Blob;

    fn read(from: &mut Source<'_>) -> Result<Self, WireError> {
        // Kafka has sent null for no records in versions that do not allow it.
        Ok(from.reader.nullable_bytes()?.map(|bytes| from.body.slice_ref(bytes)).unwrap_or_default())
    }

    fn write(&self, to: &mut Sink) -> anyhow::Result<()> {
        to.writer.bytes(self);
        Ok(())
    }
}

impl Value for StrBytes {
    const KIND: Kind = Kind::Text;

    fn read(from: &mut Source<'_>) -> Result<Self, WireError> {
        not_null(from)
    }

    fn write(&self, to: &mut Sink) -> anyhow::Result<()> {
        anyhow::ensure!(to.is_flexible || i16::try_from(self.len()).is_ok(), "{} bytes are too long", self.len());
        to.writer.string(self);
        Ok(())
    }
}

impl Nullable for StrBytes {
    fn read_or_null(from: &mut Source<'_>) -> Result<Option<Self>, WireError> {
        let Some(length) = from.reader.string_length()? else { return Ok(None) };
        let at = from.reader.at();
        Self::from_utf8(from.body.slice_ref(from.reader.take(length)?)).map(Some).map_err(|_| WireError::Text { at })
    }

    fn write_null(to: &mut Writer) -> &mut Writer {
        to.nullable_string(None)
    }
}

impl<T: Value> Value for Vec<T> {
    const KIND: Kind = match T::KIND {
        Kind::One(fields) => Kind::Structs(fields),
        _ => Kind::List(&T::KIND),
    };

    fn read(from: &mut Source<'_>) -> Result<Self, WireError> {
        not_null(from)
    }

    fn write(&self, to: &mut Sink) -> anyhow::Result<()> {
        to.writer.length(self.len());
        self.iter().try_for_each(|element| element.write(to))
    }
}

impl<T: Value> Nullable for Vec<T> {
    fn read_or_null(from: &mut Source<'_>) -> Result<Option<Self>, WireError> {
        let at = from.reader.at();
        let Some(count) = from.reader.nullable_length()? else { return Ok(None) };
        let have = from.reader.left();
        if count > have {
            return Err(WireError::Count { at, count, have });
        }
        let mut elements = Self::with_capacity(count);
        for _ in 0..count {
            elements.push(T::read(from)?);
        }
        Ok(Some(elements))
    }

    fn write_null(to: &mut Writer) -> &mut Writer {
        to.null()
    }
}

fn check_version(key: ApiKey, version: i16) -> anyhow::Result<()> {
    anyhow::ensure!(key.versions().contains(version), "{key} has no version {version}");
    Ok(())
}

/// Reads a message from the beginning of a buffer.
pub(crate) fn decode<T: Value>(key: ApiKey, buffer: &mut impl ByteBuf, version: i16) -> anyhow::Result<T> {
    check_version(key, version)?;
    let body = buffer.peek_bytes(0..buffer.remaining());
    let mut from = Source { body: &body, reader: Reader::new(&body).flexible(key.is_flexible(version)), version };
    let message = T::read(&mut from)?;
    buffer.advance(from.reader.at());
    Ok(message)
}

/// Returns the bytes of a message.
pub(crate) fn encode(key: ApiKey, message: &impl Value, version: i16) -> anyhow::Result<BytesMut> {
    check_version(key, version)?;
    let mut to = Sink::new(version, key.is_flexible(version));
    message.write(&mut to)?;
    Ok(to.writer.into_inner())
}

/// The key or the value of a record of a coordinator.
pub trait StoredPart: Sized {
    /// The number with which it begins: the type in a key, the version in a value.
    const PREFIX: i16;

    /// Decodes it.
    ///
    /// # Errors
    /// Fails if it has another type or version, or is malformed.
    fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError>;

    /// Encodes it. Returns `None` if a text of a key is longer than 32,767 bytes.
    fn to_bytes(&self) -> Option<Bytes>;
}

pub(crate) fn decode_stored<T: Value>(bytes: &[u8], prefix: i16, is_flexible: bool) -> Result<T, DecodeError> {
    let body = Bytes::copy_from_slice(bytes);
    let mut from = Source { body: &body, reader: Reader::new(&body).flexible(is_flexible), version: 0 };
    match from.reader.i16()? {
        found if found == prefix => Ok(T::read(&mut from)?),
        found => Err(DecodeError::Decoder(format!("the type or version {found} is not known"))),
    }
}

pub(crate) fn encode_stored(part: &impl Value, prefix: i16, is_flexible: bool) -> Option<Bytes> {
    let mut to = Sink::new(0, is_flexible);
    to.writer.i16(prefix);
    part.write(&mut to).ok().map(|()| to.writer.into_inner().freeze())
}
