//! CRC-32C at memory speed, with the standard library only.
//!
//! The CPU's crc32 instruction takes three cycles but can start every cycle,
//! so three neighbouring blocks are summed at once and then joined: the sum
//! of a block is moved past the bytes that follow it by a table.

/// Bytes of each of the three blocks.
const BLOCK: usize = 4096;
/// The polynomial, bits reversed.
const POLY: u32 = 0x82f6_3b78;

pub struct Crc32c {
    /// For the instruction: what a sum becomes after BLOCK zero bytes, by each
    /// of its four bytes.
    skip: [[u32; 256]; 4],
    /// For CPUs without it: what a sum becomes after one zero byte.
    step: [u32; 256],
    hardware: bool,
}

impl Crc32c {
    pub fn new() -> Crc32c {
        let mut step = [0; 256];
        for (i, entry) in step.iter_mut().enumerate() {
            *entry = (0..8).fold(i as u32, |c, _| (c >> 1) ^ (POLY * (c & 1)));
        }
        let mut skip = [[0; 256]; 4];
        for (byte, table) in skip.iter_mut().enumerate() {
            // The operation is linear: work out single bits, combine the rest.
            let bit =
                |b: u32| (0..BLOCK).fold(1u32 << (8 * byte as u32 + b), |c, _| (c >> 8) ^ step[(c & 255) as usize]);
            let bits: Vec<u32> = (0..8).map(bit).collect();
            for (i, entry) in table.iter_mut().enumerate() {
                *entry = (0..8).filter(|b| i >> b & 1 == 1).fold(0, |c, b| c ^ bits[b]);
            }
        }
        #[cfg(target_arch = "x86_64")]
        let hardware = std::is_x86_feature_detected!("sse4.2");
        #[cfg(not(target_arch = "x86_64"))]
        let hardware = false;
        Crc32c { skip, step, hardware }
    }

    pub fn sum(&self, data: &[u8]) -> u32 {
        #[cfg(target_arch = "x86_64")]
        if self.hardware {
            // SAFETY: the CPU has the instruction.
            return !unsafe { self.fast(!0, data) };
        }
        let _ = self.hardware;
        !self.slow(!0, data)
    }

    fn slow(&self, crc: u32, data: &[u8]) -> u32 {
        data.iter().fold(crc, |c, b| (c >> 8) ^ self.step[((c ^ *b as u32) & 255) as usize])
    }

    #[cfg(target_arch = "x86_64")]
    fn past_block(&self, crc: u64) -> u64 {
        let [a, b, c, d] = (crc as u32).to_le_bytes();
        let s = &self.skip;
        (s[0][a as usize] ^ s[1][b as usize] ^ s[2][c as usize] ^ s[3][d as usize]) as u64
    }

    #[cfg(target_arch = "x86_64")]
    #[target_feature(enable = "sse4.2")]
    fn fast(&self, crc: u32, data: &[u8]) -> u32 {
        use std::arch::x86_64::_mm_crc32_u64;
        let word = |s: &[u8], i: usize| {
            let mut bytes = [0; 8];
            bytes.copy_from_slice(&s[8 * i..8 * i + 8]);
            u64::from_le_bytes(bytes)
        };
        let mut crc = crc as u64;
        let (triples, rest) = data.as_chunks::<{ 3 * BLOCK }>();
        for triple in triples {
            let (a, rest) = triple.split_at(BLOCK);
            let (b, c) = rest.split_at(BLOCK);
            let (mut crc_b, mut crc_c) = (0, 0);
            for i in 0..BLOCK / 8 {
                crc = _mm_crc32_u64(crc, word(a, i));
                crc_b = _mm_crc32_u64(crc_b, word(b, i));
                crc_c = _mm_crc32_u64(crc_c, word(c, i));
            }
            crc = self.past_block(self.past_block(crc) ^ crc_b) ^ crc_c;
        }
        let (words, rest) = rest.as_chunks::<8>();
        for w in words {
            crc = _mm_crc32_u64(crc, word(w, 0));
        }
        self.slow(crc as u32, rest)
    }
}

#[test]
fn known_sums() {
    let crc = Crc32c::new();
    assert_eq!(crc.sum(b"123456789"), 0xe306_9283);
    assert_eq!(crc.sum(&[0; 32]), 0x8a91_36aa);
    let data: Vec<u8> = (0..100_003u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    assert_eq!(crc.sum(&data), !crc.slow(!0, &data));
}
