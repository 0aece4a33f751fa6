//! The partitions that Kafka's own clients choose for a record with a key, and that Kafka chooses for a group.

use crate::PartitionId;

/// Returns the partition of a coordinator's topic that stores a group or another id. The result is the same as Kafka's.
pub fn coordinator_partition(id: &str, partitions: usize) -> PartitionId {
    let hash = id.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
    // Kafka uses 0 for the smallest integer, which has no absolute value.
    let positive = hash.checked_abs().unwrap_or(0);
    PartitionId::new(positive.checked_rem(i32::try_from(partitions).unwrap_or(i32::MAX)).unwrap_or(0))
}

/// Returns the partition that Kafka's own clients choose for a key.
pub fn partition_of_key(key: &[u8], partitions: i32) -> i32 {
    let hash = murmur2(key) & 0x7fff_ffff;
    i32::try_from(hash).unwrap_or_default() % partitions.max(1)
}

/// Returns the partitions that Kafka's own clients and librdkafka choose for a key by default.
pub fn usual_partitions_of_key(key: &[u8], partitions: i32) -> [i32; 2] {
    let by_crc = crc32fast::hash(key) % partitions.max(1).unsigned_abs();
    [partition_of_key(key, partitions), i32::try_from(by_crc).unwrap_or_default()]
}

/// MurmurHash2 with the seed of Kafka's `Utils.murmur2`.
fn murmur2(bytes: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    let mut hash = 0x9747_b28c ^ length;
    let (words, rest) = bytes.as_chunks::<4>();
    for word in words {
        let mut k = u32::from_le_bytes(*word).wrapping_mul(M);
        k ^= k >> 24;
        hash = hash.wrapping_mul(M) ^ k.wrapping_mul(M);
    }
    if !rest.is_empty() {
        let rest = rest.iter().rev().fold(0, |word: u32, byte| word << 8 | u32::from(*byte));
        hash = (hash ^ rest).wrapping_mul(M);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    hash ^ (hash >> 15)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_go_to_the_partitions_that_kafkas_clients_choose() {
        // The values of Kafka's `UtilsTest.testMurmur2`.
        for (key, hash) in [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            ("abc", 479_470_107),
        ] {
            assert_eq!(murmur2(key.as_bytes()).cast_signed(), hash, "{key}");
        }
    }
}
