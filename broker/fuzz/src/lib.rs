//! Fuzz targets for all decoders of bytes that come from the network, from the disk or from a plugin.
//!
//! ```text
//! batches records codecs   produced batches, their records, and the compression codecs
//! messages                 messages in the formats v0 and v1, from segments written before Kafka 0.11
//! requests                 frames: the header, and the body for every API key and version
//! callers                  the header `Authorization`, and the identity for which a node forwards a request
//! responses                the responses that nodes read from each other
//! subscriptions            the subscriptions and assignments of consumers
//! group-records            `__consumer_offsets`: keys, values, and a replay
//! txn-records              `__transaction_state`: the same
//! share-records            `__share_group_state`: the same
//! client-metrics           the metrics that clients push
//! schemas                  Avro, Protobuf and JSON Schema: the texts of schemas, payloads, and their JSON
//! partition                the directory of a log: segments, indexes, aborted transactions, snapshots, epochs, generations, swaps
//! data-dir                 the shared files of a data directory: meta.properties, checkpoints, partition.metadata
//! log-state                the producers, epochs and generations in a part, and at the local start of a log
//! bucket-sections          the head, restore points, manifests, and the indexes of parts and packs
//! kraft                    the records of Kafka's metadata log, at a takeover
//! metadata                 commands in the Raft log, and images in snapshots
//! journal                  the files of the Raft log and of the snapshot (only in builds for fuzzing)
//! node-requests            requests between the nodes of a cluster (likewise)
//! certificates             key stores, and the certificates that the other side of a TLS handshake presents
//! topic-files node-files   the files of operators
//! connector-files          likewise, with the settings that the broker reads from them
//! database-urls            the URLs of JDBC sinks
//! access-files             users, roles, ACLs and quotas
//! client-files             a client.properties
//! text                     the encodings and line ends of posted records and of secrets
//! scram-challenges         the first SCRAM message of another cluster's broker
//! apply-requests           the bodies of plan and apply requests
//! queries                  SQL, with the constant expressions that the planner computes, and declarations of columns
//! sasl bearer-tokens       the messages of logins; tokens and key sets of identity providers
//! jaas                     the JAAS lines of nodes and clients
//! answers                  records as guests read them, and the results of guests
//! ```
//!
//! A target panics if a decoder panics, uses more memory than its input justifies, returns values that its encoder does
//! not write back unchanged, or disagrees with kafka-protocol.
//!
//! Each target has seeds, which are created by the encoder. The tests run the targets over the seeds and a limited
//! number of mutations; `libfuzzer.rs` runs them with libFuzzer.
//!
//! There are no targets for compiled plugins (`.cwasm`), which are trusted like the broker's own code, for wasmtime's
//! decoders, and for responses that only the command line reads.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a target says by a panic what is wrong"
)]

mod bucket;
mod callers;
mod certificates;
mod clients;
mod cut;
mod disk;
mod facts;
mod files;
mod groups;
mod guests;
mod kraft;
mod logins;
mod meter;
mod model;
mod queries;
mod requests;
mod responses;
mod schemas;
mod telemetry;
mod text;

#[cfg(test)]
use millrace_extent as extent;

pub use meter::Counting;

/// A decoder with its checks.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Its name.
    pub name: &'static str,
    /// Decodes the bytes. Panics if a check fails.
    run: fn(&[u8]),
    /// Returns valid inputs, from which mutations start.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// The memory that a target may use in addition to a multiple of its input, for example for the buffers of codecs.
const MEMORY: usize = 64 << 20;

impl Target {
    /// Runs the target, and checks its use of memory if [`Counting`] is the allocator.
    ///
    /// # Panics
    /// Panics if a check fails.
    pub fn run(&self, data: &[u8]) {
        let ((), peak) = meter::peak_of(|| (self.run)(data));
        let limit = MEMORY + data.len() * 256;
        assert!(peak <= limit, "{} bytes for {} bytes of input", peak, data.len());
    }
}

/// All targets.
pub const TARGETS: &[Target] = &[
    Target { name: "batches", run: model::targets::batches, seeds: model::batches },
    Target { name: "records", run: model::targets::records, seeds: model::records },
    Target { name: "codecs", run: model::targets::codecs, seeds: model::codecs },
    Target { name: "messages", run: model::targets::messages, seeds: model::messages },
    Target { name: "requests", run: requests::run, seeds: requests::seeds },
    Target { name: "callers", run: callers::run, seeds: callers::seeds },
    Target { name: "responses", run: responses::run, seeds: responses::seeds },
    Target { name: "subscriptions", run: groups::subscriptions, seeds: groups::subscription_seeds },
    Target { name: "group-records", run: groups::group_records, seeds: groups::group_seeds },
    Target { name: "txn-records", run: groups::txn_records, seeds: groups::txn_seeds },
    Target { name: "share-records", run: groups::share_records, seeds: groups::share_seeds },
    Target { name: "client-metrics", run: telemetry::run, seeds: telemetry::seeds },
    Target { name: "schemas", run: schemas::run, seeds: schemas::seeds },
    Target { name: "partition", run: disk::partition, seeds: disk::partition_seeds },
    Target { name: "data-dir", run: disk::data_dir, seeds: disk::data_dir_seeds },
    Target { name: "log-state", run: bucket::log_state, seeds: bucket::log_state_seeds },
    Target { name: "bucket-sections", run: bucket::sections, seeds: bucket::section_seeds },
    Target { name: "kraft", run: kraft::run, seeds: kraft::seeds },
    Target { name: "metadata", run: facts::metadata, seeds: facts::metadata_seeds },
    #[cfg(fuzzing)]
    Target { name: "journal", run: millrace_cluster::hostile::files, seeds: millrace_cluster::hostile::seeds },
    #[cfg(fuzzing)]
    Target {
        name: "node-requests",
        run: millrace_cluster::hostile::requests,
        seeds: millrace_cluster::hostile::request_seeds,
    },
    Target { name: "certificates", run: certificates::run, seeds: certificates::seeds },
    Target { name: "topic-files", run: files::topics, seeds: files::topic_seeds },
    Target { name: "node-files", run: files::nodes, seeds: files::node_seeds },
    Target { name: "connector-files", run: files::connectors, seeds: files::connector_seeds },
    Target { name: "database-urls", run: files::database_urls, seeds: files::database_url_seeds },
    Target { name: "client-files", run: clients::files, seeds: clients::file_seeds },
    Target { name: "text", run: text::lines, seeds: text::seeds },
    Target { name: "scram-challenges", run: clients::challenges, seeds: clients::challenge_seeds },
    Target { name: "access-files", run: files::access, seeds: files::access_seeds },
    Target { name: "apply-requests", run: files::applies, seeds: files::apply_seeds },
    Target { name: "queries", run: queries::run, seeds: queries::seeds },
    Target { name: "sasl", run: logins::sasl, seeds: logins::sasl_seeds },
    Target { name: "bearer-tokens", run: logins::bearer_tokens, seeds: logins::bearer_token_seeds },
    Target { name: "jaas", run: logins::jaas, seeds: logins::jaas_seeds },
    Target { name: "answers", run: guests::answers, seeds: guests::seeds },
];

#[cfg(test)]
mod tests {
    use super::*;
    use std::panic::catch_unwind;

    #[global_allocator]
    static ALLOCATOR: Counting = Counting;

    fn number(name: &str) -> Option<u64> {
        std::env::var(name).ok().map(|value| value.parse().unwrap_or_else(|error| panic!("{name}: {error}")))
    }

    /// SplitMix64.
    struct Dice(u64);

    impl Dice {
        fn below(&mut self, n: usize) -> usize {
            self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mut z = self.0;
            z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            ((z ^ (z >> 31)) % n.max(1) as u64) as usize
        }
    }

    const TELLING: [&[u8]; 7] =
        [&[0], &[0xff], &[0x7f, 0xff, 0xff, 0xff], &[0xff; 4], &[0x80, 0, 0, 0], &[0x80; 10], &[0; 8]];

    fn mutate(dice: &mut Dice, bytes: &mut Vec<u8>, other: &[u8]) {
        let at = dice.below(bytes.len());
        let end = (at + 1 + dice.below(16)).min(bytes.len());
        match dice.below(6) {
            0 => bytes.truncate(at),
            1 => drop(bytes.drain(at..end)),
            2 => bytes.insert(at, dice.below(256) as u8),
            3 => bytes.iter_mut().skip(at).zip(TELLING[dice.below(7)]).for_each(|(byte, new)| *byte = *new),
            4 => {
                let from = dice.below(other.len());
                let part = other[from..(from + 40).min(other.len())].to_vec();
                drop(bytes.splice(at..end, part));
            }
            _ => bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1 << dice.below(8)),
        }
    }

    #[test]
    fn every_seed_passes_its_target_and_every_other() {
        for target in TARGETS {
            let seeds = (target.seeds)();
            assert!(!seeds.is_empty(), "{} has no seeds", target.name);
            for seed in seeds {
                target.run(&seed);
                TARGETS.iter().for_each(|other| other.run(&seed));
            }
        }
    }

    #[test]
    fn no_mutation_of_a_seed_makes_a_decoder_panic_or_lie() {
        let seed = number("MILLRACE_SEED").unwrap_or(0x5eed);
        let rounds = extent::variable("MILLRACE_ROUNDS", 50_u64, 200);
        println!("MILLRACE_SEED={seed} replays this");
        let mut dice = Dice(seed);
        for target in TARGETS {
            let seeds = (target.seeds)();
            for round in 0..rounds {
                let mut bytes = seeds[dice.below(seeds.len())].clone();
                for _ in 0..=dice.below(4) {
                    let other = dice.below(seeds.len());
                    mutate(&mut dice, &mut bytes, &seeds[other]);
                }
                if catch_unwind(|| target.run(&bytes)).is_err() {
                    panic!("MILLRACE_SEED={seed} round {round}: {} failed on {bytes:02x?}", target.name);
                }
            }
        }
    }
}
