//! How a node without a journal finds its cluster.
//!
//! It asks all seeds what they know. If a cluster exists, the node joins it. If all seeds are new, have the same list of seeds and have different node
//! ids, the one with the lowest node id forms the cluster with all of them as voters, and the others wait for it, as do the nodes that are no
//! seeds. Nothing is guessed: any other situation is an error, or the node waits and logs for what.
//!
//! A node with the id of a member and no journal has lost what it has confirmed. It returns when enough voters have told
//! it how much that can be (`returning`), unless another process with its id runs.

use super::error::JoinError;
use super::messages::{NodeRequest, NodeStatus, RequestError, Standing};
use super::network::decode;
use super::options::OtherNodes;
use super::pace::vote_timeout;
use super::returning::recall;
use super::types::{Member, node_id};
use super::witness::Confirmed;
use millrace_config::kafka_keys::QuorumOptions;
use millrace_metadata::MetadataVersion;
use millrace_model::{IntoOrdered as _, NodeId, join_all};
use millrace_peer::{PeerError, Peers};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::time::Instant;

/// The time between two rounds of questions.
const INTERVAL: Duration = Duration::from_millis(50);
/// The time for the response of a seed.
const LIMIT: Duration = Duration::from_secs(1);
/// How often the reason for waiting is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A node without a journal.
#[derive(Clone, Debug)]
pub(super) struct Newcomer {
    /// What it tells the other nodes.
    pub(super) status: NodeStatus,
    /// Its address for them.
    pub(super) address: String,
    /// Whether a node of a cluster has used its data directory before.
    pub(super) was_member: bool,
    /// Whether it takes part in forming a cluster.
    pub(super) forms: bool,
}

/// How a new node gets its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// It forms a cluster with these voters.
    Formed {
        /// The id that their data directories have, for example from Kafka.
        cluster: Option<String>,
        voters: BTreeMap<u64, Member>,
    },
    /// It joins this cluster.
    Joined { cluster: String },
    /// It is a member of this cluster, and may have confirmed this much.
    Returned { cluster: String, confirmed: Confirmed },
}

/// What the responses of the seeds mean for this node.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Decision {
    /// It can start.
    Start(Origin),
    /// It must ask again.
    Wait { reason: String },
}

/// The responses of the seeds, by address. An error is the reason why there is none.
type Answers = BTreeMap<String, Result<NodeStatus, String>>;

/// Returns the time in which the other nodes notice that a former process of this node has ended, and its requests expire.
pub(super) fn early(options: &QuorumOptions) -> Duration {
    vote_timeout(options) + Duration::from_secs(1)
}

/// Asks the seeds until it is clear what this node has to do.
pub(super) async fn find_cluster(me: &Newcomer, others: &OtherNodes) -> Result<Origin, JoinError> {
    let OtherNodes { requests, peers, progress, .. } = others;
    requests.join(me.status.clone());
    let mut logged: Option<(Instant, String)> = None;
    let began = Instant::now();
    loop {
        let is_early = began.elapsed() < early(&others.quorum);
        let answers = join_all(me.status.seeds.iter().map(async |seed| {
            let answer = if *seed == me.address { Ok(me.status.clone()) } else { ask(peers, seed).await };
            (seed.clone(), answer)
        }));
        let mut answers: Answers = answers.await.into_map();
        others.security.check_against(answers.values().flatten())?;
        let mut decision = decide(me, &answers, is_early)?;
        if matches!(decision, Decision::Wait { .. }) {
            ask_further_voters(me, peers, &mut answers).await;
            decision = decide(me, &answers, is_early)?;
        }
        match decision {
            Decision::Wait { reason } => {
                progress.set(&reason);
                if logged.as_ref().is_none_or(|(at, last)| at.elapsed() >= LOG_INTERVAL || *last != reason) {
                    tracing::info!(node = %me.status.node, reason, "this node has no cluster yet and waits");
                    logged = Some((Instant::now(), reason));
                }
                tokio::time::sleep(INTERVAL).await;
            }
            Decision::Start(origin) => return Ok(origin),
        }
    }
}

/// Adds the answers of the voters that are no seeds.
async fn ask_further_voters(me: &Newcomer, peers: &Peers, answers: &mut Answers) {
    let mut further = BTreeMap::new();
    for status in answers.values().flatten() {
        let Some(standing) = &status.standing else { continue };
        for voter in standing.voters.iter().flatten().filter(|voter| **voter != me.status.node) {
            let has_answered = answers.values().flatten().any(|it| it.node == *voter);
            if let Some(address) =
                standing.addresses.get(voter).filter(|it| !has_answered && !answers.contains_key(*it))
            {
                further.insert(address.clone(), status.cluster.clone());
            }
        }
    }
    let mut questions = Vec::new();
    for address in further.keys() {
        questions.push(ask(peers, address));
    }
    let responses = join_all(questions).await;
    for ((address, cluster), response) in further.iter().zip(responses) {
        // A stored address may belong to a stranger by now.
        if response.as_ref().is_ok_and(|status| status.cluster == *cluster) {
            answers.insert(address.clone(), response);
        }
    }
}

/// Asks a seed which node it is.
pub(super) async fn ask(peers: &Peers, seed: &str) -> Result<NodeStatus, String> {
    let text = peers.ask_node(seed, None, (&NodeRequest::Status.encode(), &[]), LIMIT).await;
    let text = text.map_err(|error| match &error {
        // A secured port tells a stranger nothing.
        PeerError::Unreachable { source, .. } if source.kind() == ErrorKind::UnexpectedEof => {
            format!("{seed} has closed the connection; if it is secured, give this node the same table [security]")
        }
        _ => error.to_string(),
    })?;
    let answer = decode::<NodeStatus>(NodeId::new(-1), seed, &text);
    answer.map_err(|error| match error {
        super::network::CallError::Refused { error: RequestError::NotJoined, .. } => format!("{seed} is starting"),
        error => error.to_string(),
    })
}

/// Decides what a new node has to do. `is_early` is true for the time [`early`] after its start.
fn decide(me: &Newcomer, answers: &Answers, is_early: bool) -> Result<Decision, JoinError> {
    let known: Vec<_> = answers.iter().filter_map(|(seed, answer)| Some((seed, answer.as_ref().ok()?))).collect();
    if let Some((first, status)) = known.iter().find(|(_, status)| status.cluster.is_some()) {
        let cluster = status.cluster.clone().unwrap_or_default();
        return join(me, (first, &cluster), &known, is_early);
    }
    let missing: Vec<_> = answers.values().filter_map(|answer| answer.as_ref().err()).cloned().collect();
    if !missing.is_empty() {
        return Ok(Decision::Wait { reason: format!("all seeds must answer: {}", missing.join("; ")) });
    }
    if !me.forms {
        return Ok(Decision::Wait { reason: "the seeds form the cluster".to_owned() });
    }
    if known.iter().all(|(_, status)| status.node != me.status.node) {
        let reason = format!(
            "the seeds {} form the cluster, and this node ({}) is none of them",
            me.status.seeds.join(", "),
            me.address
        );
        return Ok(Decision::Wait { reason });
    }
    form(&me.status, &me.address, &known)
}

/// Decides how to join a cluster that exists.
fn join(
    newcomer: &Newcomer,
    (first, cluster): (&str, &str),
    known: &[(&String, &NodeStatus)],
    is_early: bool,
) -> Result<Decision, JoinError> {
    let me = &newcomer.status;
    let differs = |other: &str| other != cluster;
    let other = |first: &str, one: &str, second: &str, other: &str| JoinError::OtherCluster {
        first: first.to_owned(),
        one: one.to_owned(),
        second: second.to_owned(),
        other: other.to_owned(),
    };
    for (seed, status) in known {
        if let Some(theirs) = status.cluster.as_deref().filter(|theirs| differs(theirs)) {
            return Err(other(first, cluster, seed, theirs));
        }
    }
    if let Some(former) = me.former_cluster.as_deref().filter(|former| differs(former)) {
        return Err(other("the data directory of this node", former, first, cluster));
    }
    // Every member that this node can run beside states its standing.
    if let Some((_, old)) = known.iter().find(|(_, status)| !status.members.is_empty() && status.standing.is_none()) {
        return Err(JoinError::OldNode { node: old.node });
    }
    // The node with the longest log knows the members best.
    let informed = known.iter().rev().map(|(_, status)| *status).filter(|status| !status.members.is_empty());
    let Some(newest) = informed.max_by_key(|status| complete_standing(status).and_then(|it| it.confirmed.last)) else {
        let reason = format!("the cluster {cluster} is being formed, or no node that has its metadata answers");
        return Ok(Decision::Wait { reason });
    };
    let statuses: Vec<&NodeStatus> = known.iter().map(|(_, status)| *status).collect();
    let joined = Decision::Start(Origin::Joined { cluster: cluster.to_owned() });
    let id = u64::try_from(me.node.get()).unwrap_or(u64::MAX);
    let is_known = newest.members.get(&id).is_some_and(|member| member.directory == Some(me.directory));
    if let Some(closed) = statuses.iter().find(|status| status.node != me.node && status.admits_only_members)
        && !is_known
    {
        return Err(JoinError::Unproven { node: closed.node });
    }
    let Some(member) = newest.members.get(&id) else {
        // Old metadata may lack a voter that has lost its disk. A new node needs a controller anyway.
        if !has_controller_answered(me.node, &statuses) {
            let reason = format!(
                "the cluster {cluster} must have a controller, for which a majority of its voters must run, and this \
                 node must reach it"
            );
            return Ok(Decision::Wait { reason });
        }
        return Ok(joined);
    };
    let has_new_disk = member.directory != Some(me.directory);
    if !has_new_disk && !newcomer.was_member {
        return Ok(joined);
    }
    let cluster = cluster.to_owned();
    // A retired node returns like a member, because a node with old metadata may still count it as a voter.
    let takes_retired = *member != Member::lost();
    let has_address = newest.standing.as_ref().is_some_and(|standing| standing.addresses.contains_key(&me.node));
    if has_new_disk && !has_address && !takes_retired {
        return Err(JoinError::OtherDirectory { cluster, node: me.node });
    }
    // The controller would refuse the new disk, so this node would never get as far as the migration.
    if has_new_disk && awaits_migration(&statuses) {
        let reason = format!(
            "the cluster knows node {} with another data directory, and takes it back once its metadata version is raised; \
             upgrade one of the other nodes first",
            me.node
        );
        return Ok(Decision::Wait { reason });
    }
    come_back(newcomer, cluster, &statuses, is_early)
}

/// Returns true if the nodes that hear a controller have a metadata version at which this node does not serve.
fn awaits_migration(statuses: &[&NodeStatus]) -> bool {
    let current =
        statuses.iter().filter_map(|status| status.standing.as_ref()).filter(|standing| standing.has_controller);
    current.map(|standing| standing.version).max().is_some_and(|level| level < MetadataVersion::OLDEST.level())
}

/// Returns true if the controller is among the nodes that have answered. A follower may lag behind it.
pub(super) fn has_controller_answered(me: NodeId, statuses: &[&NodeStatus]) -> bool {
    let controller_of = |status: &NodeStatus| {
        let vote = complete_standing(status).filter(|it| it.has_controller)?.confirmed.vote?;
        node_id(vote.leader_id.node_id).filter(|_| vote.is_committed())
    };
    statuses.iter().filter(|status| status.node != me).any(|status| match status.standing {
        Some(_) => controller_of(status) == Some(status.node),
        // No recovery may begin beside a controller, also if that is too old to state its standing.
        None => !status.members.is_empty() && statuses.iter().any(|other| controller_of(other) == Some(status.node)),
    })
}

/// Returns the standing of a node, unless that node lacks entries itself.
fn complete_standing(status: &NodeStatus) -> Option<&Standing> {
    status.standing.as_ref().filter(|standing| !standing.voters.is_empty())
}

/// Decides whether a member that has lost its journal can return.
fn come_back(me: &Newcomer, cluster: String, statuses: &[&NodeStatus], is_early: bool) -> Result<Decision, JoinError> {
    let id = me.status.node;
    let members = statuses.iter().filter_map(|status| Some((status.node, status.standing.as_ref()?)));
    let members: Vec<(NodeId, &Standing)> = members.collect();
    // This process answers no probes, and has no standing yet.
    if let Some((_, standing)) = members.iter().find(|(node, it)| *node == id || it.running.contains(&id)) {
        let address = standing.addresses.get(&id).cloned().unwrap_or_default();
        if is_early {
            return Ok(Decision::Wait { reason: format!("node {id} still runs at {address}") });
        }
        return Err(JoinError::SameNodeId { id, first: address, second: me.address.clone() });
    }
    Ok(match recall(id, statuses, is_early) {
        Ok(confirmed) => Decision::Start(Origin::Returned { cluster, confirmed }),
        Err(reason) => Decision::Wait { reason },
    })
}

/// Decides who forms a cluster. All seeds have answered, none has a cluster, and one has the id of this node.
fn form(me: &NodeStatus, address: &str, known: &[(&String, &NodeStatus)]) -> Result<Decision, JoinError> {
    let mut by_id: BTreeMap<NodeId, (&String, &NodeStatus)> = BTreeMap::new();
    for (seed, status) in known {
        if status.seeds != me.seeds {
            let (ours, theirs) = (me.seeds.clone(), status.seeds.clone());
            return Err(JoinError::DifferentSeeds { address: (*seed).clone(), ours, theirs });
        }
        if let Some((first, other)) = by_id.insert(status.node, (seed, status)) {
            let (first, second) = (first.clone(), (*seed).clone());
            return Err(if other.directory == status.directory {
                JoinError::SameNode { first, second }
            } else {
                JoinError::SameNodeId { id: status.node, first, second }
            });
        }
    }
    if let Some((seed, _)) = by_id.get(&me.node).filter(|(_, status)| status.directory != me.directory) {
        return Err(JoinError::SameNodeId { id: me.node, first: address.to_owned(), second: (*seed).clone() });
    }
    if let Some((first, (seed, _))) = by_id.first_key_value().filter(|(first, _)| **first != me.node) {
        return Ok(Decision::Wait { reason: format!("node {first} at {seed} forms the cluster") });
    }
    let former =
        known.iter().filter_map(|(seed, status)| Some((status.former_cluster.as_deref()?, seed.as_str()))).into_set();
    if let (Some((one, first)), Some((other, second))) = (former.first(), former.last())
        && one != other
    {
        let [first, one, second, other] = [first, one, second, other].map(|text| (*text).to_owned());
        return Err(JoinError::OtherCluster { first, one, second, other });
    }
    let member = |(id, (seed, status)): (&NodeId, &(&String, &NodeStatus))| {
        let NodeStatus { directory, only_controller, max_version, .. } = **status;
        let member = Member { addr: (*seed).clone(), directory: Some(directory), only_controller, max_version };
        Some((u64::try_from(id.get()).ok()?, member))
    };
    let cluster = former.first().map(|(cluster, _)| (*cluster).to_owned());
    Ok(Decision::Start(Origin::Formed { cluster, voters: by_id.iter().filter_map(member).into_map() }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Vote;
    use uuid::Uuid;

    const SEEDS: [&str; 3] = ["a:1", "b:1", "c:1"];

    fn status(node: i32) -> NodeStatus {
        NodeStatus {
            release: Default::default(),
            node: NodeId::new(node),
            directory: Uuid::from_u128(node.unsigned_abs().into()),
            seeds: SEEDS.map(str::to_owned).to_vec(),
            cluster: None,
            former_cluster: None,
            only_controller: false,
            max_version: None,
            protection: None,
            admits_only_members: false,
            members: BTreeMap::new(),
            standing: None,
        }
    }

    /// Decides for the node with this status, which is the first seed, while the other two seeds give these answers.
    fn with(me: &NodeStatus, others: [Result<NodeStatus, String>; 2]) -> Result<Decision, JoinError> {
        let [b, c] = others;
        let answers = SEEDS.into_iter().map(str::to_owned).zip([Ok(me.clone()), b, c]).collect();
        decide(&newcomer(me, SEEDS[0]), &answers, false)
    }

    fn newcomer(status: &NodeStatus, address: &str) -> Newcomer {
        Newcomer { status: status.clone(), address: address.to_owned(), was_member: false, forms: true }
    }

    fn member(node: u64, directory: u128) -> (u64, Member) {
        (node, Member { addr: SEEDS[0].into(), directory: Some(Uuid::from_u128(directory)), ..Member::default() })
    }

    /// Returns the status of a member of a cluster whose only voter and controller is node 1.
    fn member_of(cluster: &str, node: i32, members: Vec<(u64, Member)>) -> NodeStatus {
        let standing = Standing {
            confirmed: Confirmed { cluster: None, vote: Some(Vote::new_committed(1, 1)), last: None },
            voters: vec![vec![NodeId::new(1)]],
            addresses: BTreeMap::new(),
            running: [].into(),
            has_controller: true,
            version: 13,
            lacks_entries: false,
            offers_recovery: false,
        };
        let members = members.into_iter().collect();
        NodeStatus { cluster: Some(cluster.to_owned()), members, standing: Some(standing), ..status(node) }
    }

    #[test]
    fn the_lowest_node_forms_the_cluster_once_all_seeds_have_answered() {
        let Ok(Decision::Wait { reason }) = with(&status(1), [Ok(status(2)), Err("c:1 is down".into())]) else {
            panic!()
        };
        assert!(reason.contains("c:1 is down"), "{reason}");
        let controller = NodeStatus { only_controller: true, ..status(2) };
        let Ok(Decision::Start(Origin::Formed { cluster: None, voters })) =
            with(&status(1), [Ok(controller), Ok(status(3))])
        else {
            panic!()
        };
        assert_eq!(voters.keys().copied().collect::<Vec<_>>(), [1, 2, 3]);
        let second = Member {
            addr: "b:1".into(),
            directory: Some(Uuid::from_u128(2)),
            only_controller: true,
            max_version: None,
        };
        assert_eq!((&voters[&2], voters[&3].only_controller), (&second, false));
        let Ok(Decision::Wait { reason }) = with(&status(2), [Ok(status(1)), Ok(status(3))]) else { panic!() };
        assert_eq!(reason, "node 1 at b:1 forms the cluster");
    }

    #[test]
    fn nodes_that_contradict_each_other_form_no_cluster() {
        let mut other = status(2);
        other.seeds.pop();
        let error = with(&status(1), [Ok(other), Ok(status(3))]).unwrap_err();
        assert!(matches!(&error, JoinError::DifferentSeeds { address, .. } if address == "b:1"), "{error}");
        let same = NodeStatus { directory: Uuid::from_u128(9), ..status(2) };
        let error = with(&status(1), [Ok(status(2)), Ok(same.clone())]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the nodes at b:1 and c:1 both have node-id = 2; every node of a cluster needs its own"
        );
        let error = with(&status(1), [Ok(status(2)), Ok(status(2))]).unwrap_err();
        assert!(matches!(error, JoinError::SameNode { .. }), "{error}");
        let answers = SEEDS.into_iter().map(str::to_owned).zip([1, 2, 3].map(|node| Ok(status(node)))).collect();
        // A node that is no seed waits for them, also if it knows only some of them.
        for further in [status(4), NodeStatus { seeds: vec![SEEDS[0].to_owned()], ..status(4) }] {
            assert!(matches!(decide(&newcomer(&further, "d:1"), &answers, false), Ok(Decision::Wait { .. })));
        }
        let broker = Newcomer { forms: false, ..newcomer(&status(4), "d:1") };
        assert!(matches!(decide(&broker, &answers, false), Ok(Decision::Wait { .. })), "a node that is only a broker");
        let error = decide(&newcomer(&same, "d:1"), &answers, false).unwrap_err();
        assert!(matches!(error, JoinError::SameNodeId { .. }), "{error}");
        let former = |node, cluster: &str| NodeStatus { former_cluster: Some(cluster.to_owned()), ..status(node) };
        let error = with(&former(1, "x"), [Ok(former(2, "y")), Ok(status(3))]).unwrap_err();
        assert!(matches!(error, JoinError::OtherCluster { .. }), "{error}");
        let Ok(Decision::Start(Origin::Formed { cluster, .. })) =
            with(&former(1, "x"), [Ok(former(2, "x")), Ok(status(3))])
        else {
            panic!()
        };
        assert_eq!(cluster.as_deref(), Some("x"));
    }

    #[test]
    fn a_new_node_joins_the_cluster_of_one_seed_even_if_others_are_down() {
        let down = || Err("it is down".to_owned());
        let founder = |members| Ok(member_of("x", 1, members));
        let joins = Ok(Decision::Start(Origin::Joined { cluster: "x".to_owned() }));
        assert_eq!(
            with(&status(3), [founder(vec![member(1, 1), member(3, 3)]), down()]),
            joins,
            "as one of its founders"
        );
        assert_eq!(with(&status(9), [founder(vec![member(1, 1)]), down()]), joins, "as a new member");
        assert!(matches!(with(&status(3), [founder(vec![]), down()]), Ok(Decision::Wait { .. })));
    }

    #[test]
    fn no_node_joins_a_member_that_is_too_old() {
        let old = NodeStatus { standing: None, ..member_of("x", 1, vec![member(1, 1), member(3, 3)]) };
        for me in [status(3), status(9)] {
            let decision = with(&me, [Ok(old.clone()), Err("it is down".to_owned())]);
            assert_eq!(decision, Err(JoinError::OldNode { node: NodeId::new(1) }));
        }
    }

    #[test]
    fn a_node_with_a_new_disk_waits_until_another_one_has_migrated_the_cluster() {
        let mut controller = member_of("x", 1, vec![member(1, 1), member(3, 3)]);
        controller.standing.as_mut().unwrap().version = MetadataVersion::OLDEST.level() - 1;
        let replaced = NodeStatus { directory: Uuid::from_u128(99), ..status(3) };
        let decision = with(&replaced, [Ok(controller), Err("it is down".to_owned())]);
        let Ok(Decision::Wait { reason }) = decision else { panic!("{decision:?}") };
        assert!(reason.ends_with("upgrade one of the other nodes first"), "{reason}");
    }

    #[test]
    fn a_voter_that_belongs_elsewhere_or_was_given_up_is_refused() {
        let cluster = || Ok(member_of("x", 1, vec![member(1, 1), (3, Member::lost())]));
        let down = || Err("it is down".to_owned());
        let replaced = NodeStatus { directory: Uuid::from_u128(99), ..status(3) };
        let error = with(&replaced, [cluster(), down()]).unwrap_err();
        assert!(matches!(error, JoinError::OtherDirectory { .. }), "{error}");
        let stranger = NodeStatus { former_cluster: Some("y".into()), ..status(3) };
        let error = with(&stranger, [cluster(), down()]).unwrap_err();
        assert_eq!(error.to_string(), "the data directory of this node belongs to the cluster y, but b:1 belongs to x");
        let error = with(&status(3), [cluster(), Ok(member_of("z", 2, vec![]))]).unwrap_err();
        assert!(matches!(error, JoinError::OtherCluster { .. }), "{error}");
    }
}
