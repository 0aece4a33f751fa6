//! Tests of the codecs with their own data, with the frames of other implementations and with
//! random bytes.

use millrace_model::Compression;
use millrace_model::codec::{CodecError, check_frame, compress, decompress};
use proptest::collection::vec;
use proptest::prelude::*;

/// Bytes that compress about as well as records.
fn text() -> impl Strategy<Value = Vec<u8>> {
    (vec(any::<u8>(), 0..64), 0usize..3000, vec(any::<u8>(), 0..64))
        .prop_map(|(part, times, rest)| [part.repeat(times), rest].concat())
}

fn codec() -> impl Strategy<Value = Compression> {
    prop::sample::select(&Compression::ALL[..])
}

fn decompress_to_vec(codec: Compression, bytes: &[u8], limit: usize) -> Result<Vec<u8>, CodecError> {
    let mut out = Vec::new();
    decompress(codec, bytes, limit, &mut out).map(|()| out)
}

fn compress_to_vec(codec: Compression, level: Option<i32>, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    compress(codec, level, bytes, &mut out).unwrap();
    out
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn compressed_data_decompresses_to_the_same_bytes(codec in codec(), level in prop::option::of(-3i32..20), bytes in text()) {
        let compressed = compress_to_vec(codec, level, &bytes);
        prop_assert_eq!(&decompress_to_vec(codec, &compressed, bytes.len()).unwrap(), &bytes);
        let mut behind = b"before".to_vec();
        decompress(codec, &compressed, bytes.len() + 1, &mut behind).unwrap();
        prop_assert_eq!(behind, [b"before", &bytes[..]].concat());
    }

    #[test]
    fn decompression_fails_if_the_result_is_larger_than_the_limit(codec in codec(), bytes in text(), short in 1usize..100) {
        prop_assume!(!bytes.is_empty());
        let limit = bytes.len().saturating_sub(short);
        let mut out = b"before".to_vec();
        let refused = decompress(codec, &compress_to_vec(codec, None, &bytes), limit, &mut out);
        prop_assert_eq!(refused, Err(CodecError::TooLarge { codec, limit }));
        prop_assert_eq!(out, b"before");
    }

    #[test]
    fn decompressing_damaged_data_never_panics(
        codec in codec(),
        bytes in text(),
        damage in vec((any::<prop::sample::Index>(), any::<u8>()), 1..5),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut compressed = compress_to_vec(codec, None, &bytes);
        prop_assume!(!compressed.is_empty());
        for (at, byte) in damage {
            let at = at.index(compressed.len());
            compressed[at] = byte;
        }
        let limit = 1 << 20;
        let _ = decompress_to_vec(codec, &compressed, limit);
        let _ = decompress_to_vec(codec, &compressed[..cut.index(compressed.len())], limit);
    }

    #[test]
    fn decompressing_random_bytes_never_panics(codec in codec(), bytes in vec(any::<u8>(), 0..300)) {
        let _ = decompress_to_vec(codec, &bytes, 1 << 20);
    }

    #[test]
    fn truncated_data_is_rejected(codec in codec(), bytes in text(), cut in any::<prop::sample::Index>()) {
        prop_assume!(codec != Compression::None && !bytes.is_empty());
        let compressed = compress_to_vec(codec, None, &bytes);
        let at = cut.index(compressed.len());
        // A Snappy frame has no end mark, so data that ends between two blocks is valid.
        let decompressed = decompress_to_vec(codec, &compressed[..at], bytes.len());
        prop_assert_ne!(decompressed.as_ref().ok(), Some(&bytes), "cut at {}", at);
        if codec != Compression::Snappy && at > 0 {
            prop_assert!(decompressed.is_err(), "{} cut at {} of {}", codec, at, compressed.len());
        }
    }
}

#[test]
fn decompression_bombs_stop_at_the_limit() {
    let zeros = vec![0; 64 << 20];
    for codec in Compression::ALL.into_iter().filter(|codec| *codec != Compression::None) {
        let compressed = compress_to_vec(codec, None, &zeros);
        assert_eq!(decompress_to_vec(codec, &compressed, 1 << 20), Err(CodecError::TooLarge { codec, limit: 1 << 20 }));
    }
}

#[test]
fn raw_snappy_of_librdkafka_is_read() {
    let bytes = b"a row of boats, a row of boats, a row of boats".repeat(3000);
    let raw = snap::raw::Encoder::new().compress_vec(&bytes).unwrap();
    assert_eq!(decompress_to_vec(Compression::Snappy, &raw, bytes.len()).unwrap(), bytes);
}

#[test]
fn a_snappy_block_with_an_impossible_decompressed_length_is_rejected() {
    // Ten bytes whose header has the decompressed length 100 MB.
    let lie = [0x80, 0xc2, 0xd7, 0x2f, 0, 0, 0, 0, 0, 0];
    assert!(matches!(decompress_to_vec(Compression::Snappy, &lie, 1 << 30), Err(CodecError::Malformed { .. })));
}

#[test]
fn several_snappy_streams_in_a_row_are_read() {
    let both = [compress_to_vec(Compression::Snappy, None, b"one"), compress_to_vec(Compression::Snappy, None, b"two")]
        .concat();
    assert_eq!(decompress_to_vec(Compression::Snappy, &both, 100).unwrap(), b"onetwo");
}

#[test]
fn lz4_frames_of_liblz4_and_go_are_read_with_linked_blocks_and_checksums() {
    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    use std::io::Write;
    let bytes: Vec<u8> = (0..400_000u32).flat_map(|i| (i / 7 * 31).to_le_bytes()).collect();
    for block_mode in [BlockMode::Linked, BlockMode::Independent] {
        for block_size in [BlockSize::Max64KB, BlockSize::Max256KB, BlockSize::Max1MB, BlockSize::Max4MB] {
            for (checksums, size) in [(false, None), (true, None), (true, Some(bytes.len() as u64))] {
                let info = FrameInfo::new()
                    .block_mode(block_mode)
                    .block_size(block_size)
                    .block_checksums(checksums)
                    .content_checksum(checksums)
                    .content_size(size);
                let mut to = FrameEncoder::with_frame_info(info, Vec::new());
                to.write_all(&bytes).unwrap();
                let compressed = to.finish().unwrap();
                assert_eq!(decompress_to_vec(Compression::Lz4, &compressed, bytes.len()).unwrap(), bytes);
                if checksums {
                    let mut wrong = compressed.clone();
                    *wrong.last_mut().unwrap() ^= 1;
                    assert!(decompress_to_vec(Compression::Lz4, &wrong, bytes.len()).is_err());
                }
            }
        }
    }
}

#[test]
fn lz4_frames_have_the_header_of_the_java_client() {
    let compressed = compress_to_vec(Compression::Lz4, None, &b"abc".repeat(100));
    // Version 1, independent blocks of 64 KiB, no checksums, no content size.
    assert_eq!(compressed[..7], [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82]);
    assert_eq!(compressed[compressed.len() - 4..], [0; 4]);
}

#[test]
fn higher_levels_compress_better() {
    // Words in a random order.
    let mut state = 7_u32;
    let mut word = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        ["alpha ", "beta ", "gamma ", "delta ", "epsilon ", "zeta "][(state >> 16) as usize % 6]
    };
    let bytes: Vec<u8> = (0..60_000).flat_map(|_| word().bytes()).collect();
    let size = |codec, level| {
        let compressed = compress_to_vec(codec, Some(level), &bytes);
        assert_eq!(decompress_to_vec(codec, &compressed, bytes.len()).unwrap(), bytes, "{codec} at level {level}");
        check_frame(codec, &compressed).unwrap();
        compressed.len()
    };
    for (codec, least, most) in [(Compression::Gzip, 1, 9), (Compression::Zstd, 1, 19), (Compression::Lz4, 9, 12)] {
        let (fast, small) = (size(codec, least), size(codec, most));
        assert!(small < fast, "{codec}: {fast} bytes at level {least}, {small} at level {most}");
    }
    assert!(size(Compression::Lz4, 12) < size(Compression::Lz4, 3));
    assert_eq!(size(Compression::Lz4, 17), size(Compression::Lz4, 12), "liblz4 treats higher levels as 12");
}

#[test]
fn lz4_frames_of_the_high_compression_mode_are_read_by_another_library() {
    let noise: Vec<u8> = (0..200_001_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    for bytes in [Vec::new(), b"a".to_vec(), b"abc".repeat(100_000), noise] {
        for level in [1, 2, 3, 10, 17] {
            let compressed = compress_to_vec(Compression::Lz4, Some(level), &bytes);
            assert_eq!(compressed[..7], [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82]);
            assert_eq!(compressed[compressed.len() - 4..], [0; 4]);
            assert_eq!(decompress_to_vec(Compression::Lz4, &compressed, bytes.len()).unwrap(), bytes);
            let mut others = Vec::new();
            std::io::Read::read_to_end(&mut lz4_flex::frame::FrameDecoder::new(&compressed[..]), &mut others).unwrap();
            assert_eq!(others, bytes, "as another library reads it");
        }
    }
}

#[test]
fn zstd_frames_without_a_content_size_and_several_in_a_row_are_read() {
    use std::io::Write;
    let bytes = b"the quick brown fox ".repeat(100_000);
    let mut to = zstd::stream::Encoder::new(Vec::new(), 1).unwrap();
    to.write_all(&bytes).unwrap();
    let compressed = to.finish().unwrap();
    assert!(zstd::zstd_safe::get_frame_content_size(&compressed).unwrap().is_none());
    assert_eq!(decompress_to_vec(Compression::Zstd, &compressed, bytes.len()).unwrap(), bytes);
    let both = [&compressed[..], &compressed].concat();
    assert_eq!(decompress_to_vec(Compression::Zstd, &both, 2 * bytes.len()).unwrap().len(), 2 * bytes.len());
}

#[test]
fn zstd_frames_from_before_version_1_are_refused() {
    // A frame of zstd 0.7: the magic number, the header, one raw block, and the end.
    let old = b"\x27\xB5\x2F\xFD\x00\x00\x40\x00\x03abc\xC0\x00\x00";
    let current = zstd::stream::encode_all(&b"abc"[..], 1).unwrap();
    for frames in [old.to_vec(), [&current[..], old].concat()] {
        assert!(check_frame(Compression::Zstd, &frames).is_err());
        assert!(decompress_to_vec(Compression::Zstd, &frames, 100).is_err());
    }
}

#[test]
fn attributes_with_an_unknown_codec_are_rejected() {
    use millrace_model::batch::Attributes;
    for codec in Compression::ALL {
        assert_eq!(Compression::of(Attributes::new(codec.id())), Ok(codec));
    }
    for unknown in 5..8 {
        assert_eq!(Compression::of(Attributes::new(unknown)), Err(CodecError::Unknown(unknown)));
    }
}

proptest! {
    #[test]
    fn raw_snappy_is_checked_without_decompressing_it(bytes in text(), other in vec(any::<u8>(), 0..40)) {
        let compressed = snap::raw::Encoder::new().compress_vec(&bytes).unwrap();
        prop_assert_eq!(check_frame(Compression::Snappy, &compressed), Ok(()));
        let decompresses = snap::raw::Decoder::new().decompress_vec(&other).is_ok();
        prop_assert_eq!(check_frame(Compression::Snappy, &other).is_ok(), decompresses && !other.is_empty(), "{:?}", other);
    }
}

#[test]
fn check_frame_accepts_only_data_of_the_codec() {
    let text: Vec<u8> = (0..300_000_u32).flat_map(|n| (n / 7).to_le_bytes()).collect();
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        let mut compressed = Vec::new();
        compress(codec, None, &text, &mut compressed).unwrap();
        let started = std::time::Instant::now();
        check_frame(codec, &compressed).unwrap();
        let look = started.elapsed();
        let (started, mut out) = (std::time::Instant::now(), Vec::new());
        decompress(codec, &compressed, usize::MAX, &mut out).unwrap();
        println!(
            "{codec}: {} bytes, {look:?} to check the frame, {:?} to decompress",
            compressed.len(),
            started.elapsed()
        );
        assert!(check_frame(codec, b"\x06\x00\x00\x00\x01\x06one\x00").is_err(), "{codec}: plain records");
        assert!(check_frame(codec, &[0x5a; 100]).is_err(), "{codec}: noise");
        assert!(check_frame(codec, &[]).is_err(), "{codec}: nothing");
        // gzip has no block lengths, so that its end is only checked when it is decompressed.
        if codec != Compression::Gzip {
            assert!(check_frame(codec, &compressed[..compressed.len() - 3]).is_err(), "{codec}: cut off");
        }
    }
}
