//! The problems of the bucket. An outage, a lost bucket or a cluster that may not write has one entry, and none for the restore
//! points that it prevents or the leaders that wait for it.

use super::of_image::Finding;
use crate::bucket::RunningBucket;
use millrace_backup::{Context, Damage, DamagedRecords};
use millrace_bucket::{BucketError, StalePartition, StoreError};
use millrace_cluster::ClusterHandle;
use millrace_config::units::show_age;
use millrace_metadata::{BucketAccess, ClusterBucket, Image};
use millrace_model::{Message, NodeId, ProblemSubject, abridged, message, millis};
use millrace_problems::{Code, Problem};
use std::collections::BTreeMap;
use std::time::Duration;

/// Requests must fail for this long, or for two intervals if that is shorter. A store that throttles then causes no entry.
const LONGEST_PATIENCE: Duration = Duration::from_secs(10);
/// A restore point is old after two intervals and this time.
const POINT_PATIENCE: Duration = Duration::from_secs(50);
/// The most topics, partitions or objects that an entry names.
const MOST_NAMED: usize = 5;
/// Faults of the bucket, each with the problems that it causes on the same node.
const EFFECTS: [(Code, &[Code]); 2] = [
    (Code::BucketUnavailable, &[Code::LeaderCatchingUp]),
    (Code::BucketMissing, &[Code::LeaderCatchingUp, Code::HistoryDamaged, Code::BackupDamaged, Code::ArchiveStalled]),
];

/// What a node with the table `[bucket]` knows.
#[derive(Clone, Debug)]
struct Observed {
    url: String,
    /// The error of requests that keep failing.
    outage: Option<BucketError>,
    is_lost: bool,
    /// The age of the newest restore point if that is too old, and whether there is one.
    overdue: Option<(Duration, bool)>,
    /// Why the last attempt at a restore point has failed.
    obstacle: Option<String>,
}

impl Observed {
    fn of(running: &RunningBucket) -> Self {
        let Context { bucket, cluster, options, status, .. } = &running.context;
        let twice = options.interval.saturating_mul(2);
        let failure = running.failure().filter(|it| it.since.elapsed() >= twice.min(LONGEST_PATIENCE));
        // Before the bucket is claimed, the controller may be a node without one.
        let reports_points = cluster.live_controller() == Some(cluster.node_id()) || cluster.image().bucket().is_none();
        let is_old = |age: &Duration| (*age).min(running.uptime()) >= twice.saturating_add(POINT_PATIENCE);
        // A point that is old only because it is damaged has the entries of that damage.
        let is_only_damaged = status.point_obstacle().is_none() && !status.damaged().is_empty();
        let age = running.point_age().filter(|age| reports_points && is_old(age) && !is_only_damaged);
        Self {
            url: bucket.url().to_owned(),
            outage: failure.map(|failure| failure.error),
            is_lost: bucket.is_lost(),
            overdue: age.map(|age| (age, status.last_point().is_some())),
            obstacle: status.point_obstacle(),
        }
    }
}

/// Returns the problems of a node, which may have no bucket.
pub(super) fn find(cluster: &ClusterHandle, running: Option<&RunningBucket>) -> Vec<Finding> {
    let image = cluster.image();
    let mut all = findings(cluster.node_id(), image.bucket(), running.map(Observed::of));
    let makes_points = cluster.live_controller() == Some(cluster.node_id()) && image.owned_incarnation().is_some();
    if let Some(running) = running.filter(|_| makes_points) {
        let status = &running.context.status;
        all.extend(damaged_objects(&image, &status.damaged()));
        all.extend(stale_partitions(&status.stale_partitions()));
    }
    all
}

/// Returns one entry for each topic with damaged parts, and one for the other objects.
fn damaged_objects(image: &Image, damaged: &[Damage]) -> Vec<Finding> {
    let mut causes = BTreeMap::<(Code, ProblemSubject), Vec<String>>::new();
    for Damage { reason, records, .. } in damaged {
        let Some(DamagedRecords { at, start, end }) = *records else {
            causes.entry((Code::BackupDamaged, ProblemSubject::Bucket)).or_default().push(reason.clone());
            continue;
        };
        let archive = image.archive(at);
        let Some(topic) = image.topic_by_id(at.topic).filter(|_| archive.start < end) else { continue };
        let code = if archive.has_history { Code::HistoryDamaged } else { Code::BackupDamaged };
        let offsets = format!("the offsets {} to {}", start.max(archive.start), end.plus(-1));
        let cause = format!("{offsets} of {}-{}: {reason}", topic.name, at.partition);
        causes.entry((code, ProblemSubject::topic(&topic.name))).or_default().push(cause);
    }
    let finding = |((code, subject), causes): ((Code, ProblemSubject), Vec<String>)| Finding {
        code,
        subject,
        cause: message!(
            "the newest restore point cannot be restored completely: {causes}",
            causes = abridged(&causes, MOST_NAMED, "; ")
        ),
        next_step:
            "the cluster uploads the records again if a replica has them; if this entry stays, restore the object from \
                    an earlier version or from a copy of the bucket, or delete the records up to these offsets"
                .into(),
    };
    causes.into_iter().map(finding).collect()
}

fn stale_partitions(stale: &[StalePartition]) -> Option<Finding> {
    let named: Vec<String> = stale.iter().map(|it| format!("{} ({})", it.name, it.reason)).collect();
    let whole = stale.iter().filter_map(|it| it.last_point).min();
    let whole = whole.map(|number| format!("; they have last taken part in point {number}")).unwrap_or_default();
    (!stale.is_empty()).then(|| Finding {
        code: Code::RestorePointOld,
        subject: ProblemSubject::other("partitions"),
        cause: message!(
            "the restore points repeat an older state of {partitions}, so a restore can tear transactions that \
             touch them{whole}",
            partitions = abridged(&named, MOST_NAMED, ", ")
        ),
        next_step:
            "bring these partitions back; `millrace bucket revive` does that from the bucket if all their replicas are \
                    lost"
                .into(),
    })
}

fn is_among(problem: &Problem, codes: &[Code]) -> bool {
    codes.iter().any(|code| code.name() == problem.code)
}

/// Removes the entries that only follow from a listed fault of the bucket. Its entry names the topics that serve no clients.
pub(super) fn remove_effects(problems: &mut Vec<Problem>) {
    if problems.iter().any(|it| is_among(it, &[Code::BucketUnavailable, Code::BucketDiffers, Code::BucketMissing])) {
        problems.retain(|it| !is_among(it, &[Code::RestorePointOld]));
    }
    // A controller that misses the head fences all nodes.
    if problems.iter().any(|it| is_among(it, &[Code::BucketMissing])) {
        problems.retain(|it| !is_among(it, &[Code::BucketFenced]));
    }
    for (code, effects) in EFFECTS {
        let Some(nodes) = problems.iter().find(|it| is_among(it, &[code])).map(|it| it.nodes.clone()) else { continue };
        let removed =
            problems.extract_if(.., |it| is_among(it, effects) && it.nodes.iter().all(|node| nodes.contains(node)));
        let waiting = Vec::from_iter(removed.filter(|it| is_among(it, &[Code::LeaderCatchingUp])).map(|it| it.subject));
        if let Some(fault) = problems.iter_mut().find(|it| is_among(it, &[code]) && !waiting.is_empty()) {
            fault.cause.push_str(&without_service(&waiting));
        }
    }
}

fn without_service(topics: &[String]) -> String {
    let topics = abridged(topics, MOST_NAMED, ", ");
    format!(". Partitions of {topics} serve no clients, because their leaders need records from it")
}

fn findings(node: NodeId, known: Option<&ClusterBucket>, observed: Option<Observed>) -> Vec<Finding> {
    let Some(Observed { url, outage, is_lost, overdue, obstacle }) = observed else {
        return known.map(|known| missing(node, known)).into_iter().collect();
    };
    let mut all = Vec::from_iter(outage.as_ref().map(unavailable));
    let obstacle = obstacle.as_deref();
    match known {
        Some(known) if known.url.trim_end_matches('/') != url => all.push(other(node, &url, known, obstacle)),
        Some(_) if is_lost => all.extend(outage.is_none().then(|| lost(&url))),
        Some(known) if known.access == BucketAccess::Fenced => all.push(fenced(&url, obstacle)),
        _ if outage.is_none() => all.extend(overdue.map(|overdue| old_point(overdue, obstacle))),
        _ => {}
    }
    all
}

fn because(obstacle: Option<&str>) -> String {
    obstacle.map(|reason| format!(": {reason}")).unwrap_or_default()
}

fn missing(node: NodeId, known: &ClusterBucket) -> Finding {
    Finding {
        code: Code::BucketDiffers,
        subject: ProblemSubject::node(node),
        cause: message!(
            "the cluster has the bucket {url}, but the node file has no [bucket] table, so no restore points are made, and the \
             node cannot read the records that are only in the bucket",
            url = known.url
        ),
        next_step:
            "add the table, and restart the node; or, to give the bucket up, remove the table from all nodes and run \
                    `millrace bucket detach`"
                .into(),
    }
}

fn other(node: NodeId, url: &str, known: &ClusterBucket, obstacle: Option<&str>) -> Finding {
    Finding {
        code: Code::BucketDiffers,
        subject: ProblemSubject::node(node),
        cause: message!(
            "the cluster has the bucket {known}, but the node file has {url}, so no restore points are made{obstacle}",
            known = known.url,
            obstacle = because(obstacle)
        ),
        next_step:
            "give all nodes the same url, and restart them; if topics have history, first copy all objects to the \
                    new bucket"
                .into(),
    }
}

fn unavailable(error: &BucketError) -> Finding {
    let first = match error {
        BucketError::Store { source: StoreError::Denied(_), .. } => {
            "check the credentials in [bucket] and their rights, and restart the nodes if a secret has changed"
        }
        _ => "check the store and the network to it, and watch the free space of the disks",
    };
    Finding {
        code: Code::BucketUnavailable,
        subject: ProblemSubject::Bucket,
        cause: message!(
            "requests to the bucket fail, so restore points and the readers of history wait, and the disks keep the new \
             records of tiered topics: {error}"
        ),
        next_step: message!(
            "{first}; `millrace bucket check --config FILE` tests the bucket from a node",
            first = Message::from(first)
        ),
    }
}

fn lost(url: &str) -> Finding {
    Finding {
        code: Code::BucketMissing,
        subject: ProblemSubject::Bucket,
        cause: message!(
            "the cluster has used {url}, but the object `head` is missing there, so nothing is written to the bucket, and \
             the disks keep the new records of tiered topics"
        ),
        next_step:
            "mount the volume, correct the endpoint in [bucket] or put the objects back, and the cluster continues \
            by itself; if they are lost, set remote.storage.enable=false and remote.log.delete.on.disable=true on all \
            topics with history, which deletes that, and restart the nodes with another url"
                .into(),
    }
}

fn fenced(url: &str, obstacle: Option<&str>) -> Finding {
    Finding {
        code: Code::BucketFenced,
        subject: ProblemSubject::Bucket,
        cause: message!(
            "this cluster no longer writes to {url}, so it has no backup{obstacle}",
            obstacle = because(obstacle)
        ),
        next_step:
            "if a restored cluster has taken the bucket over, move the clients there and stop this one; if objects \
                    were deleted, put them back; otherwise give this cluster another bucket"
                .into(),
    }
}

fn old_point((age, exists): (Duration, bool), obstacle: Option<&str>) -> Finding {
    let age = show_age(millis(age));
    let state = match exists {
        true => format!("a restore would lose the last {age}, because no newer restore point was made"),
        false => format!("no restore point was made in the {age} since this node has started"),
    };
    let next_step = match obstacle {
        Some(_) => "remove that cause, and the next restore point follows by itself",
        None => "an upload may be slower than the producers; `millrace bucket status` shows what waits on each node",
    };
    Finding {
        code: Code::RestorePointOld,
        subject: ProblemSubject::Bucket,
        cause: format!("{state}{}", because(obstacle)).into(),
        next_step: next_step.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_bucket::Operation;

    const URL: &str = "s3://b/x";

    fn healthy() -> Observed {
        Observed { url: URL.to_owned(), outage: None, is_lost: false, overdue: None, obstacle: None }
    }

    fn overdue() -> Observed {
        let obstacle = Some("orders-0 has no leader".to_owned());
        Observed { overdue: Some((Duration::from_secs(90), true)), obstacle, ..healthy() }
    }

    fn failing(source: StoreError) -> Observed {
        let error = BucketError::Store { operation: Operation::Put, object: format!("{URL}/head"), source };
        Observed { outage: Some(error), ..overdue() }
    }

    fn found(access: Option<BucketAccess>, observed: Option<Observed>) -> Vec<Finding> {
        let known = access.map(|access| ClusterBucket { url: URL.to_owned(), incarnation: 1, access });
        findings(NodeId::new(2), known.as_ref(), observed)
    }

    #[test]
    fn each_fault_of_the_bucket_has_one_entry_with_its_cause() {
        use BucketAccess::{Fenced, Owner};
        assert!(found(None, None).is_empty() && found(Some(Owner), Some(healthy())).is_empty());
        let (down, denied) = (StoreError::Unavailable("503".to_owned()), StoreError::Denied("403".to_owned()));
        let elsewhere = Observed { url: "s3://c".to_owned(), ..overdue() };
        for (access, observed, code, text) in [
            (Some(Owner), None, Code::BucketDiffers, "millrace bucket detach"),
            (Some(Owner), Some(elsewhere), Code::BucketDiffers, "the node file has s3://c"),
            (Some(Owner), Some(failing(down)), Code::BucketUnavailable, "cannot write s3://b/x/head: 503"),
            (None, Some(failing(denied)), Code::BucketUnavailable, "check the credentials"),
            (Some(Owner), Some(Observed { is_lost: true, ..overdue() }), Code::BucketMissing, "mount the volume"),
            (Some(Fenced), Some(Observed { is_lost: true, ..overdue() }), Code::BucketMissing, "another url"),
            (Some(Fenced), Some(overdue()), Code::BucketFenced, "no longer writes to s3://b/x"),
            (Some(Owner), Some(overdue()), Code::RestorePointOld, "the last 90s"),
            (None, Some(overdue()), Code::RestorePointOld, "orders-0 has no leader"),
        ] {
            let all = found(access, observed);
            assert!(all.len() == 1 && all[0].code == code && format!("{all:?}").contains(text), "{text}: {all:?}");
        }
    }

    fn problem(code: Code, node: i32) -> Problem {
        let subject = ProblemSubject::topic(&format!("t{node}"));
        Problem { nodes: vec![NodeId::new(node)], ..Problem::new(code, subject, 0, "".into(), "".into()) }
    }

    #[test]
    fn the_list_of_a_cluster_has_the_outage_of_one_node_without_its_effect_on_the_controller() {
        for (other, effect, left) in [
            (Code::BucketUnavailable, Code::RestorePointOld, 1),
            (Code::BucketMissing, Code::BucketFenced, 1),
            (Code::PartitionOffline, Code::RestorePointOld, 2),
        ] {
            let mut problems = vec![problem(other, 1), problem(effect, 2)];
            remove_effects(&mut problems);
            assert_eq!((problems.len(), &problems[0]), (left, &problem(other, 1)));
        }
    }

    #[test]
    fn a_leader_that_waits_for_the_bucket_is_named_in_the_fault_of_the_same_node() {
        for fault in [Code::BucketUnavailable, Code::BucketMissing] {
            let elsewhere = problem(Code::LeaderCatchingUp, 2);
            let mut problems = vec![problem(fault, 1), problem(Code::LeaderCatchingUp, 1), elsewhere.clone()];
            remove_effects(&mut problems);
            assert_eq!(problems[1..], [elsewhere]);
            assert!(problems[0].cause.contains("Partitions of topic t1 serve no clients"), "{problems:?}");
        }
    }
}
