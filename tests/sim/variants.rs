//! Broken variants of the broker. Each violates one rule that prevents the loss of records or a standstill, and the simulation must
//! notice it.
//!
//! A variant consists of text replacements in a copy of the repository, so the broker itself contains no code for them.
//! One build contains all variants, and an environment variable selects one.

use millrace_tests::paths::root;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The environment variable that selects a variant.
pub const VARIABLE: &str = "MILLRACE_VARIANT";

/// A violated rule.
pub struct Variant {
    pub name: &'static str,
    /// The scenario that must notice it.
    pub scenario: &'static str,
    edits: &'static [Edit],
}

/// A text replacement. In the new code, `BROKEN` stands for an expression that is true if this variant is selected.
struct Edit {
    file: &'static str,
    old: &'static str,
    new: &'static str,
}

const fn variant(name: &'static str, edits: &'static [Edit]) -> Variant {
    Variant { name, scenario: "cluster", edits }
}

const fn edit(file: &'static str, old: &'static str, new: &'static str) -> Edit {
    Edit { file, old, new }
}

pub const VARIANTS: &[Variant] = &[
    Variant {
        name: "an acknowledgement of a share group is confirmed before it is stored",
        scenario: "queues-cluster",
        edits: &[edit(
            "broker/crates/cluster/share/src/lib.rs",
            "async move { queue.confirmed(ticket).await }",
            "async move { if BROKEN { Ok(()) } else { queue.confirmed(ticket).await } }",
        )],
    },
    Variant {
        name: "a record of a share group is done with although its dead letter has failed",
        scenario: "queues-cluster",
        edits: &[edit(
            "broker/crates/cluster/share/src/dead_letters.rs",
            "        Ok(_) => Ok(()),\n",
            "        Ok(_) => Ok(()),\n        Err(_) if BROKEN => Ok(()),\n",
        )],
    },
    Variant {
        name: "a node without a lease serves by its old ACLs",
        scenario: "cluster-acls",
        edits: &[edit(
            "broker/crates/service/server/src/api/rights.rs",
            "!self.cluster.has_lease()",
            "!(BROKEN || self.cluster.has_lease())",
        )],
    },
    Variant {
        name: "with flush.messages=1, a record is read before it is synced",
        scenario: "slow-topics",
        edits: &[edit("broker/crates/log/partition/src/state.rs", "if is_synced {", "if !BROKEN && is_synced {")],
    },
    Variant {
        name: "a leader whose followers are out of sync commits records that it has not synced",
        scenario: "last-replica-power-loss",
        edits: &[edit(
            "broker/crates/log/partition/src/state.rs",
            "&& !assignment.has_lasting_copy()",
            "&& if BROKEN { assignment.others.is_empty() } else { !assignment.has_lasting_copy() }",
        )],
    },
    variant(
        "a record is acknowledged before it is replicated",
        &[edit(
            "broker/crates/log/partition/src/replica.rs",
            "self.high_watermark() >= upto && ",
            "(BROKEN || self.high_watermark() >= upto) && ",
        )],
    ),
    variant(
        "the high watermark follows the fastest follower",
        &[edit(
            "broker/crates/base/metadata/src/leadership.rs",
            "ends.fold(end, Offset::min).max(current)",
            "if BROKEN { ends.max().unwrap_or(end).max(current) } else { ends.fold(end, Offset::min).max(current) }",
        )],
    ),
    variant(
        "the leader does not compare the epochs of a follower's log with its own",
        &[edit(
            "broker/crates/service/server/src/api/fetch.rs",
            "if epoch < entry.last_epoch || end < entry.offset {",
            "if !BROKEN && (epoch < entry.last_epoch || end < entry.offset) {",
        )],
    ),
    variant(
        "a follower truncates its log to its high watermark",
        &[edit(
            "broker/crates/log/partition/src/replica.rs",
            "move |log| log.diverges_at(epoch, end)",
            "move |log| if BROKEN { committed } else { log.diverges_at(epoch, end) }",
        )],
    ),
    variant(
        "the leader applies an in-sync set before the controller has accepted it",
        &[edit(
            "broker/crates/base/metadata/src/leadership.rs",
            "        self.proposed = Some(isr.clone());\n",
            "        if BROKEN { self.isr.clone_from(&isr); } else { self.proposed = Some(isr.clone()); }\n",
        )],
    ),
    variant(
        "the controller elects a replica that is not in sync",
        &[edit(
            "broker/crates/base/metadata/src/election.rs",
            "first_live(&old.replicas).filter(|_| self.unclean)",
            "first_live(&old.replicas).filter(|_| BROKEN || self.unclean)",
        )],
    ),
    variant(
        "a broker that has lost its power does not report it",
        &[edit(
            "broker/crates/service/node/src/dirs/joining.rs",
            "lost_unsynced,\n",
            "lost_unsynced: lost_unsynced && !BROKEN,\n",
        )],
    ),
    variant(
        "a vote is not synced",
        &[edit(
            "broker/crates/cluster/cluster/src/journal.rs",
            "        self.file.sync_data()?;\n        if !self.named {",
            "        if !BROKEN || !frame.windows(6).any(|it| it == b\"\\\"vote\\\"\") { self.file.sync_data()?; }\n        if !self.named {",
        )],
    ),
    variant(
        "a coordinator replies before its records are committed",
        &[edit(
            "broker/crates/cluster/coordinator/src/runtime/outbox.rs",
            "if upto > self.committed {",
            "if !BROKEN && upto > self.committed {",
        )],
    ),
    variant(
        "a coordinator that leads its partition again continues with its old state",
        &[
            edit(
                "broker/crates/cluster/coordinator/src/runtime/shards.rs",
                "|at, open| self.node_context.leads(&image, *at) != Some(open.epoch)",
                "|at, open| !BROKEN && self.node_context.leads(&image, *at) != Some(open.epoch)",
            ),
            edit(
                "broker/crates/cluster/coordinator/src/runtime/shards.rs",
                "|open| open.epoch == epoch && ",
                "|open| (BROKEN || open.epoch == epoch) && ",
            ),
            edit(
                "broker/crates/cluster/coordinator/src/runtime/partition_log.rs",
                "epoch: Some(self.epoch), ",
                "epoch: (!BROKEN).then_some(self.epoch), ",
            ),
            edit(
                "broker/crates/cluster/coordinator/src/runtime/partition_log.rs",
                "(self.partition.clone(), self.epoch)",
                "(self.partition.clone(), if BROKEN { self.partition.leader_epoch() } else { self.epoch })",
            ),
        ],
    ),
    variant(
        "a transaction gets its marker on only one partition",
        &[edit(
            "broker/crates/cluster/coordinator/src/markers/mod.rs",
            "let each = work.partitions.iter().map(",
            "let each = work.partitions.iter().take(if BROKEN { 1 } else { usize::MAX }).map(",
        )],
    ),
    variant(
        "consumers read open transactions",
        &[edit(
            "broker/crates/log/partition/src/state.rs",
            "unstable.map_or(upto,",
            "unstable.filter(|_| !BROKEN).map_or(upto,",
        )],
    ),
    Variant {
        name: "a connection does not know who answered, and waits for a look-up of its own",
        scenario: "live-addresses",
        edits: &[
            edit(
                "broker/crates/cluster/peer/src/pool.rs",
                "node.filter(|expected| *expected != found)",
                "node.filter(|expected| !BROKEN && *expected != found)",
            ),
            edit(
                "broker/crates/cluster/peer/src/pool.rs",
                ".dial_resolved(target,",
                ".dial_resolved(if BROKEN { address } else { target },",
            ),
        ],
    },
    Variant {
        name: "a node leads as long as it sends heartbeats, and keeps its clients when it is cut off",
        scenario: "live-one-way",
        edits: &[
            edit(
                "broker/crates/cluster/cluster/src/quorum.rs",
                ".max(self.unreached_for(node))",
                ".max(if BROKEN { Duration::ZERO } else { self.unreached_for(node) })",
            ),
            edit(
                "broker/crates/cluster/cluster/src/lease.rs",
                "Instant::now() < term.until && ",
                "BROKEN || Instant::now() < term.until && ",
            ),
        ],
    },
];

/// Builds the simulation from a copy of the last commit with all variants. `simulation` is the program without them.
pub fn build(simulation: &Path) -> PathBuf {
    let copy = Path::new(env!("CARGO_TARGET_TMPDIR")).join("variants");
    drop(fs::remove_dir_all(&copy));
    run(Command::new("git").args(["clone", "--quiet"]).arg(root()).arg(&copy));
    for (variant, edit) in edits() {
        let (path, text) = find(&copy, variant, edit);
        let is_chosen = format!("std::env::var({VARIABLE:?}).is_ok_and(|variant| variant == {:?})", variant.name);
        fs::write(path, text.replacen(edit.old, &edit.new.replace("BROKEN", &is_chosen), 1)).unwrap();
    }
    // The dependencies are reused from the target directory. The next build of the repository restores the program
    // without variants.
    let target = simulation.ancestors().nth(2).unwrap();
    let arguments = "--config tests/sim/optimized.toml test --profile dev --workspace --test sim --no-run --target-dir";
    run(Command::new(env!("CARGO")).args(arguments.split(' ')).arg(target).current_dir(&copy));
    let program = copy.join("simulation");
    fs::copy(simulation, &program).unwrap();
    program
}

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?} failed");
}

fn edits() -> impl Iterator<Item = (&'static Variant, &'static Edit)> {
    VARIANTS.iter().flat_map(|variant| variant.edits.iter().map(move |edit| (variant, edit)))
}

/// Returns the file of an edit, and its text.
fn find(repository: &Path, variant: &Variant, edit: &Edit) -> (PathBuf, String) {
    let path = repository.join(edit.file);
    let text = fs::read_to_string(&path).unwrap();
    let found = text.matches(edit.old).count();
    assert_eq!(found, 1, "{}: {:?} must be once in {}", variant.name, edit.old, edit.file);
    (path, text)
}

#[test]
fn every_broken_variant_replaces_code_that_exists() {
    for (variant, edit) in edits() {
        find(&root(), variant, edit);
    }
}
