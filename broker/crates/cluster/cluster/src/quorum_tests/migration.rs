//! A cluster of an earlier release whose nodes were all stopped for the upgrade.

use super::*;
use crate::journal::{self, State};
use crate::snapshot::{SnapshotFile, SnapshotRecord};
use crate::types::{LogId, Member, SnapshotMeta, StoredMembership, Vote};
use millrace_metadata::{Image, MetadataVersion};
use openraft::{CommittedLeaderId, Membership};

/// Gives a machine the files of a voter among three, in a cluster with this metadata version.
fn write_old_files(machine: &Machine, level: i16) {
    let form = Command::FormCluster { cluster_id: "old".to_owned() };
    let (image, _) = Image::default().apply(1, &Command::All(vec![form, Command::Upgrade(level.try_into().unwrap())]));
    let member = |node: u8| Member {
        addr: address(node.into()),
        directory: Some(Uuid::from_u128(node.into())),
        only_controller: false,
        max_version: Some(level),
    };
    let members = BTreeMap::from([1, 2, 3].map(|node| (u64::from(node), member(node))));
    let membership = Membership::new(vec![members.keys().copied().collect()], members);
    let last = Some(LogId::new(CommittedLeaderId::new(1, 1), 1));
    let last_membership = StoredMembership::new(last, membership);
    let meta = SnapshotMeta { last_log_id: last, last_membership, snapshot_id: "1-1".to_owned() };
    let state = State {
        node: machine.node.unsigned_abs().into(),
        cluster: Some("old".to_owned()),
        vote: Some(Vote::new_committed(1, 1)),
        purged: last,
        ..State::default()
    };

    let disk: Arc<dyn Disk> = Arc::new(machine.disk.clone());
    let dir = Path::new("/data/cluster");
    disk.create_dir_all(dir).unwrap();
    SnapshotFile::new(Arc::clone(&disk), dir).write(&SnapshotRecord::new(meta, image)).unwrap();
    disk.replace_synced(&dir.join("journal"), &journal::encode(&state.header()).unwrap()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_majority_raises_the_version_before_it_serves_and_a_late_node_follows() {
    for level in [1, 8, 11, 12] {
        let network = MemoryNetwork::default();
        let machines = [1, 2, 3].map(|node| Machine::new(&network, node, &[1, 2, 3], seed()));
        machines.iter().for_each(|machine| write_old_files(machine, level));
        let mut nodes = join_all(machines[..2].iter().map(Machine::start)).await;
        nodes.push(machines[2].start().await);
        for node in &nodes {
            let image = node.as_ref().unwrap().cluster.image();
            assert_eq!(image.version(), MetadataVersion::OLDEST, "from version {level}");
            assert_eq!(image.cluster_id(), Some("old"));
        }
    }
}
