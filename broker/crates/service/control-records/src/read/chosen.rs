//! The decoders that a reader chooses in place of the automatic one.

use super::decode::Decoded;
use super::internal;
use millrace_api::{PayloadDecoder, PayloadEncoding};
use millrace_schema::Part;
use std::borrow::Cow;

/// Decodes the key or the value of a record. Returns `None` for the automatic decoder. What cannot be decoded stays, with a problem.
pub(super) fn decode<'a>(
    decoder: PayloadDecoder,
    topic: &str,
    part: Part,
    (key, value): (Option<&'a [u8]>, Option<&'a [u8]>),
) -> Option<Decoded<'a>> {
    let bytes = part.of(key, value)?;
    let decoded = match decoder {
        PayloadDecoder::Auto => return None,
        PayloadDecoder::Binary => Ok((Cow::Borrowed(bytes), PayloadEncoding::Binary)),
        PayloadDecoder::Text => Ok(owned(String::from_utf8_lossy(bytes).into_owned(), PayloadEncoding::Text)),
        PayloadDecoder::Integer => integer(bytes).map(|number| owned(number.to_string(), PayloadEncoding::Json)),
        PayloadDecoder::Float => float(bytes).map(|text| owned(text, PayloadEncoding::Text)),
        PayloadDecoder::Internal => internal::decode(topic, key.unwrap_or_default(), value)
            .map(|(key, value)| owned(part.of(key, value.unwrap_or_default()).to_string(), PayloadEncoding::Json)),
    };
    let stored = Decoded::as_stored(Some(bytes));
    Some(match decoded {
        Ok((bytes, encoding)) => Decoded { bytes: Some(bytes), encoding: Some(encoding), ..stored },
        Err(reason) => {
            Decoded { problem: Some(format!("the {} cannot be decoded: {reason:.500}", part.name())), ..stored }
        }
    })
}

fn owned<'a>(text: String, encoding: PayloadEncoding) -> (Cow<'a, [u8]>, PayloadEncoding) {
    (Cow::Owned(text.into_bytes()), encoding)
}

/// Reads what Kafka's serializers for `Short`, `Integer` and `Long` write.
fn integer(bytes: &[u8]) -> Result<i64, String> {
    let short = <[u8; 2]>::try_from(bytes).map(|it| i64::from(i16::from_be_bytes(it)));
    let int = <[u8; 4]>::try_from(bytes).map(|it| i64::from(i32::from_be_bytes(it)));
    let long = <[u8; 8]>::try_from(bytes).map(i64::from_be_bytes);
    short.or(int).or(long).map_err(|_| format!("it has {} bytes, and an integer has 2, 4 or 8", bytes.len()))
}

/// Reads what Kafka's serializers for `Float` and `Double` write.
fn float(bytes: &[u8]) -> Result<String, String> {
    let single = <[u8; 4]>::try_from(bytes).map(|it| format!("{:?}", f32::from_be_bytes(it)));
    let double = <[u8; 8]>::try_from(bytes).map(|it| format!("{:?}", f64::from_be_bytes(it)));
    single.or(double).map_err(|_| format!("it has {} bytes, and a float has 4 or 8", bytes.len()))
}

#[cfg(test)]
mod tests {
    use super::super::show::payload;
    use super::*;

    #[test]
    fn a_chosen_decoder_gives_its_form_or_says_why_not() {
        let shown = |decoder, bytes: &[u8]| {
            let shown = payload(&decode(decoder, "orders", Part::Value, (None, Some(bytes))).unwrap(), 100);
            shown.problem.unwrap_or(format!("{:?} {}", shown.encoding, shown.text))
        };
        assert_eq!(shown(PayloadDecoder::Integer, &(-2_i32).to_be_bytes()), "Json -2");
        assert_eq!(shown(PayloadDecoder::Float, &1.5_f64.to_be_bytes()), "Text 1.5");
        assert_eq!(shown(PayloadDecoder::Text, b"\0a\xff"), "Text \0a\u{fffd}");
        assert_eq!(shown(PayloadDecoder::Binary, b"{}"), "Binary e30=");
        assert!(shown(PayloadDecoder::Integer, b"abc").ends_with("it has 3 bytes, and an integer has 2, 4 or 8"));
        assert!(shown(PayloadDecoder::Internal, b"abc").contains("this decoder is for __consumer_offsets"));
    }
}
