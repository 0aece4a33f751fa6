//! The fuzz targets for damaged or malicious journals, snapshots and requests of nodes, and their seeds. A file opens or gives an error, and a state
//! that was read is the same after it is written and read again. A request is refused or has the form that openraft expects.
//!
//! The tests below run the targets over truncated and changed seeds.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a target says by a panic what is wrong"
)]

use super::components::split_part;
use super::frame;
use super::journal::{self, Journal, Record, State};
use super::messages::{
    Heartbeat, HeartbeatResponse, NodeRequest, NodeStatus, PluginRequest, PreVote, ProbeResponse, ProposalResult,
    RequestError, SnapshotPart,
};
use super::requests::check_append;
use super::snapshot::{SnapshotFile, SnapshotRecord};
use super::types::{Entry, LogId, Member, Proposal, SnapshotMeta, Vote};
use bytes::Bytes;
use millrace_metadata::{Attachment, Command, ContentHash, FaultPolicy, Grants, Image, Limits, PluginReference, Stage};
use millrace_model::{NodeId, TopicId};
use millrace_storage::io::sim::SimDisk;
use millrace_storage::io::{Disk, Open};
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::{CommittedLeaderId, EntryPayload};
use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

const DIR: &str = "/metadata";

/// Runs an input. Its first byte selects the file, and whether the rest is its content or lines that each get a frame.
pub fn files(data: &[u8]) {
    let Some((flags, data)) = data.split_first() else { return };
    let bytes = if flags & 2 == 0 {
        data.split(|byte| *byte == b'\n').filter_map(frame::encode).collect::<Vec<_>>().concat()
    } else {
        data.to_vec()
    };
    let disk = Arc::new(SimDisk::new(1));
    disk.create_dir_all(Path::new(DIR)).expect("the simulated disk has room");
    if flags & 1 == 0 { read_journal(disk, &bytes) } else { read_snapshot(disk, &bytes) }
}

fn put(disk: &SimDisk, path: &Path, bytes: &[u8]) {
    let file = disk.open(path, Open::Truncate).expect("the simulated disk has room");
    file.write_all_at(0, &mut [IoSlice::new(bytes)]).expect("the simulated disk has room");
}

fn read_journal(disk: Arc<SimDisk>, bytes: &[u8]) {
    let path = Path::new(DIR).join("journal");
    put(&disk, &path, bytes);
    let Ok(Some((mut journal, state))) = Journal::open(Arc::<SimDisk>::clone(&disk), &path) else { return };
    assert!(journal.len() <= bytes.len() as u64, "nothing is added");
    // The journal accepts further complete and incomplete records, and its state is the same when it is written as one record.
    let vote = journal::encode(&Record::Vote(Vote::new(9, 9))).expect("it is small");
    journal.append(&vote).expect("the disk has room");
    let (_, again) =
        Journal::open(Arc::<SimDisk>::clone(&disk), &path).expect("it was just open").expect("it is there");
    assert_eq!((again.vote, again.purged, &again.entries), (Some(Vote::new(9, 9)), state.purged, &state.entries));
    let whole = journal::encode(&state.header()).expect("it was read from less");
    journal.replace(&whole).expect("the disk has room");
    let (_, again) = Journal::open(disk, &path).expect("it was just written").expect("it is there");
    assert_eq!(
        (again.node, again.cluster, again.vote, again.purged, again.entries),
        (state.node, state.cluster, state.vote, state.purged, state.entries)
    );
}

fn read_snapshot(disk: Arc<SimDisk>, bytes: &[u8]) {
    let file = SnapshotFile::new(Arc::<SimDisk>::clone(&disk), Path::new(DIR));
    put(&disk, file.path(), bytes);
    let Ok(Some(record)) = file.read() else { return };
    file.write(&record).expect("the disk has room");
    let again = file.read().expect("it was just written").expect("it is there");
    assert_eq!((again.meta, again.image), (record.meta, record.image));
}

/// Runs the text of a request between nodes, or of a response to it.
pub fn requests(data: &[u8]) {
    if let Ok(request) = serde_json::from_slice::<NodeRequest>(data) {
        let text = serde_json::to_vec(&request).expect("it was read from less");
        serde_json::from_slice::<NodeRequest>(&text).expect("it was just written");
        if let NodeRequest::Append(append) = request
            && check_append(NodeId::new(1), &append).is_ok()
        {
            let indexes = append.entries.iter().map(|entry| entry.log_id.index);
            let first = append.prev_log_id.map_or(0, |previous| previous.index.saturating_add(1));
            assert!(indexes.eq((first..).take(append.entries.len())), "the entries are consecutive");
        }
    }
    drop(serde_json::from_slice::<Result<NodeStatus, RequestError>>(data));
    drop(serde_json::from_slice::<Result<Vec<ProposalResult>, RequestError>>(data));
    drop(serde_json::from_slice::<Result<HeartbeatResponse, RequestError>>(data));
    drop(serde_json::from_slice::<Result<ProbeResponse, RequestError>>(data));
    drop(serde_json::from_slice::<Result<openraft::raft::AppendEntriesResponse<u64>, RequestError>>(data));
    drop(serde_json::from_slice::<Result<openraft::raft::VoteResponse<u64>, RequestError>>(data));
    // It contains an introduction.
    drop(serde_json::from_slice::<millrace_peer::Welcome>(data));
    if let Ok(Ok(Some((_, part)))) = split_part(&Bytes::copy_from_slice(data)) {
        assert!(data.ends_with(&part), "the part is the end of the response");
    }
}

/// Returns requests of all kinds, and some responses.
pub fn request_seeds() -> Vec<Vec<u8>> {
    [first_request_seeds(), vec![check_seed()]].concat()
}

/// Returns the request of the fixture `requests-3.txt`.
fn check_seed() -> Vec<u8> {
    let attachment = Box::new(Attachment {
        plugin: PluginReference { name: "p".into(), version: "1.0.0".into(), hash: ContentHash::of(b"") },
        stage: Stage::Produce,
        config: "{}".into(),
        limits: Limits { memory_bytes: 1 << 20, time_ms: 20, failures: None },
        on_fault: FaultPolicy::Reject,
        grants: Grants::default(),
        outputs: Vec::new(),
        follow: None,
        dead_letter_topic: None,
        table: None,
        host_grants: None,
        owner: None,
        declared: Default::default(),
    });
    serde_json::to_vec(&NodeRequest::Plugins(PluginRequest::Check { topic: "a".into(), attachment })).unwrap()
}

/// Returns the requests and responses of the fixture `requests-1.txt`.
fn first_request_seeds() -> Vec<Vec<u8>> {
    let (vote, id) = (Vote::new_committed(3, 1), |index| LogId::new(CommittedLeaderId::new(3, 1), index));
    let entry = |index| Entry { log_id: id(index), payload: EntryPayload::Blank };
    let member = Member {
        addr: "127.0.0.1:9192".into(),
        directory: Some(uuid::Uuid::from_u128(1)),
        only_controller: true,
        max_version: Some(2),
    };
    let status = NodeStatus {
        release: Default::default(),
        node: NodeId::new(1),
        directory: uuid::Uuid::from_u128(1),
        seeds: vec!["127.0.0.1:9192".into()],
        cluster: Some("MkU3OEVBNTcwNTJENDM2Qk".into()),
        former_cluster: None,
        only_controller: true,
        max_version: Some(2),
        protection: None,
        admits_only_members: false,
        members: [(1, member.clone())].into(),
        standing: None,
    };
    let append = AppendEntriesRequest {
        vote,
        prev_log_id: Some(id(4)),
        entries: vec![entry(5), entry(6)],
        leader_commit: Some(id(5)),
    };
    let requests = [
        NodeRequest::Status,
        NodeRequest::Append(append),
        NodeRequest::Vote(VoteRequest::new(Vote::new(4, 1), Some(id(6)))),
        NodeRequest::Snapshot(SnapshotPart { vote, meta: SnapshotMeta::default(), offset: 0, done: true }),
        NodeRequest::PreVote(PreVote { last: Some(id(6)) }),
        NodeRequest::Propose(vec![Command::AllocateProducerIds { count: 5 }]),
        NodeRequest::Heartbeat(Heartbeat {
            member,
            broker: None,
            applied: 6,
            cannot_lead: false,
            time_ms: None,
            process: None,
            stored: None,
        }),
        NodeRequest::Plugins(PluginRequest::Part { hash: ContentHash::of(b""), offset: 7 }),
        NodeRequest::Plugins(PluginRequest::Keep { hash: ContentHash::of(b"") }),
        NodeRequest::Plugins(PluginRequest::Refusals { topic: "a".into() }),
        NodeRequest::Plugins(PluginRequest::InForce { topics: vec![TopicId::NIL], index: 7 }),
    ];
    let mut seeds: Vec<_> = requests.iter().map(|request| serde_json::to_vec(request).unwrap()).collect();
    seeds.push(serde_json::to_vec(&Ok::<_, RequestError>(status)).unwrap());
    seeds.push(serde_json::to_vec(&Ok::<_, RequestError>([ProposalResult::NotController])).unwrap());
    seeds.push([&serde_json::to_vec(&Ok::<_, RequestError>(Some(5))).unwrap()[..], b"bytes"].concat());
    seeds
}

/// Returns a journal with all kinds of records and a snapshot, each as lines and as a file.
pub fn seeds() -> Vec<Vec<u8>> {
    let id = |index| LogId::new(CommittedLeaderId::new(1, 0), index);
    let blank = |index| Entry { log_id: id(index), payload: EntryPayload::Blank };
    let commands = vec![Command::AllocateProducerIds { count: 5 }, Command::DeleteTopics { topics: Vec::new() }];
    let normal = EntryPayload::Normal(Proposal::new(commands));
    let members = openraft::Membership::new(vec![[0].into()], None);
    let state = State {
        node: 0,
        cluster: Some("MkU3OEVBNTcwNTJENDM2Qk".into()),
        vote: Some(Vote::new_committed(1, 0)),
        purged: Some(id(2)),
        owed: None,
        entries: [blank(3), Entry { log_id: id(4), payload: EntryPayload::Membership(members) }].into(),
    };
    let records = [
        state.header(),
        Record::Entries(vec![blank(5), Entry { log_id: id(6), payload: normal }]),
        Record::Vote(Vote::new(2, 0)),
        Record::Truncate { since: 6 },
        Record::Entries(vec![blank(6)]),
    ];
    let lines: Vec<_> = records.iter().map(|record| serde_json::to_vec(record).unwrap()).collect();
    let (image, _) = Image::default().apply(1, &Command::FormCluster { cluster_id: "MkU3OEVBNTcwNTJENDM2Qk".into() });
    let meta = SnapshotMeta { last_log_id: Some(id(4)), ..SnapshotMeta::default() };
    let snapshot = serde_json::to_vec(&SnapshotRecord::new(meta, image)).unwrap();
    let framed: Vec<_> = lines.iter().filter_map(|line| frame::encode(line)).collect();
    vec![
        [&[0][..], &lines.join(&b'\n')].concat(),
        [&[2][..], &framed.concat()].concat(),
        [&[1][..], &snapshot].concat(),
        [&[3][..], &frame::encode(&snapshot).unwrap()].concat(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a target over seeds, all their truncations and many changes.
    fn run(target: fn(&[u8]), seeds: Vec<Vec<u8>>) {
        for seed in seeds {
            target(&seed);
            for end in 0..seed.len() {
                target(&seed[..end]);
            }
            for at in (0..seed.len()).step_by(crate::extent::pick(11, 2)) {
                for byte in [b'9', b'"', 0xff] {
                    let mut changed = seed.clone();
                    changed[at] = byte;
                    target(&changed);
                }
            }
        }
    }

    /// Nodes of other releases read these bytes. A new field or request gets a fixture of its own.
    #[test]
    fn files_and_requests_have_their_frozen_bytes() {
        let files = seeds();
        let (requests, check) = (first_request_seeds().join(&b'\n'), check_seed());
        for (name, bytes) in [
            ("journal-1.bin", &files[1][1..]),
            ("snapshot-1.bin", &files[3][1..]),
            ("requests-1.txt", &requests),
            ("requests-3.txt", &check),
        ] {
            let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/fixtures").join(name);
            if !path.exists() && std::env::var_os("MILLRACE_BLESS").is_some() {
                std::fs::write(&path, bytes).unwrap();
            }
            assert!(std::fs::read(path).unwrap() == bytes, "{name}");
        }
    }

    #[test]
    fn truncated_and_changed_files_open_or_give_an_error() {
        run(files, seeds());
    }

    #[test]
    fn truncated_and_changed_requests_are_refused_or_have_the_expected_form() {
        run(requests, request_seeds());
    }
}
