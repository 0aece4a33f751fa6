//! Zstandard, with one or more frames. Contexts are expensive to create and can be
//! reused, so each thread has one for each direction.

use super::{CodecError, Compression, failed, malformed};
use std::cell::RefCell;
use zstd::zstd_safe::{self, CCtx, CParameter, DCtx, InBuffer, OutBuffer, ResetDirective};

thread_local! {
    static READER: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
    static WRITER: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
}

/// The smallest amount by which the output buffer grows.
const STEP: usize = 64 * 1024;

pub(super) fn decompress(from: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), CodecError> {
    READER.with_borrow_mut(|context| {
        context.reset(ResetDirective::SessionOnly).map_err(wrong)?;
        stream(context, from, limit, out)
    })
}

/// Checks the frame and block headers without decompressing the blocks.
pub(super) fn check(from: &[u8]) -> Result<(), CodecError> {
    let mut left = from;
    if left.is_empty() {
        return Err(malformed(Compression::Zstd, "the data is empty"));
    }
    while !left.is_empty() {
        check_magic(left)?;
        let size = zstd_safe::find_frame_compressed_size(left).map_err(wrong)?;
        left = left
            .get(size..)
            .filter(|_| size > 0)
            .ok_or_else(|| malformed(Compression::Zstd, "a frame is incomplete"))?;
    }
    Ok(())
}

/// Refuses a frame in a format from before zstd 1.0. The library has decoders for these, which no Kafka client needs.
fn check_magic(frame: &[u8]) -> Result<(), CodecError> {
    match frame {
        [0x22..=0x27, 0xB5, 0x2F, 0xFD, ..] | [0xFD, 0x2F, 0xB5, 0x1E, ..] => {
            Err(malformed(Compression::Zstd, "Unknown frame descriptor"))
        }
        _ => Ok(()),
    }
}

fn stream(context: &mut DCtx<'static>, from: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), CodecError> {
    let start = out.len();
    let ceiling = start.saturating_add(limit);
    let mut input = InBuffer::around(from);
    out.reserve(initial_capacity(from, limit));
    // 0 means that the last frame is complete.
    let mut hint = 0;
    while input.pos < from.len() || hint != 0 {
        let at = out.len();
        if at > ceiling {
            return Err(CodecError::TooLarge { codec: Compression::Zstd, limit });
        }
        if out.capacity() == at {
            out.reserve(STEP.max(at - start));
        }
        let before = input.pos;
        if hint == 0 {
            check_magic(from.get(before..).unwrap_or_default())?;
        }
        let mut output = OutBuffer::around_pos(out, at);
        hint = context.decompress_stream(&mut output, &mut input).map_err(wrong)?;
        if input.pos == before && out.len() == at && out.capacity() > at {
            return Err(malformed(Compression::Zstd, "the frame is incomplete"));
        }
    }
    if out.len() > ceiling {
        return Err(CodecError::TooLarge { codec: Compression::Zstd, limit });
    }
    Ok(())
}

/// Returns the initial size of the output buffer: the content size in the frame header, if there is one
/// and it is plausible, otherwise an estimate.
fn initial_capacity(from: &[u8], limit: usize) -> usize {
    let estimate = from.len().saturating_mul(4).max(STEP);
    let declared = zstd_safe::get_frame_content_size(from).ok().flatten().and_then(|size| usize::try_from(size).ok());
    // One byte more, so that the buffer does not have to grow to detect the end.
    declared.unwrap_or(estimate).min(estimate.saturating_mul(4)).min(limit).saturating_add(1)
}

pub(super) fn compress(level: i32, from: &[u8], out: &mut Vec<u8>) -> Result<(), CodecError> {
    let level = level.clamp(zstd_safe::min_c_level(), zstd_safe::max_c_level());
    WRITER.with_borrow_mut(|context| {
        context.reset(ResetDirective::SessionOnly).map_err(broken)?;
        context.set_parameter(CParameter::CompressionLevel(level)).map_err(broken)?;
        let at = out.len();
        out.reserve(zstd_safe::compress_bound(from.len()));
        let mut output = OutBuffer::around_pos(out, at);
        let mut input = InBuffer::around(from);
        context.set_pledged_src_size(Some(from.len() as u64)).map_err(broken)?;
        let left = context
            .compress_stream2(&mut output, &mut input, zstd_safe::zstd_sys::ZSTD_EndDirective::ZSTD_e_end)
            .map_err(broken)?;
        match left {
            0 => Ok(()),
            more => Err(failed(Compression::Zstd, format!("{more} compressed bytes do not fit into the buffer"))),
        }
    })
}

fn wrong(code: usize) -> CodecError {
    malformed(Compression::Zstd, zstd_safe::get_error_name(code))
}

fn broken(code: usize) -> CodecError {
    failed(Compression::Zstd, zstd_safe::get_error_name(code))
}
