//! Puts the list of problems together: what the modules of this node report, what the metadata shows, and what the other nodes have.

mod bucket;
mod exposure;
mod losses;
mod of_image;
mod unenforced;
mod writes;

pub use exposure::report_exposure;
pub use unenforced::watch_unenforced_acls;
pub use writes::watch_writes;

use crate::bucket::RunningBucket;
use millrace_cluster::ClusterHandle;
use millrace_metadata::InternalFactors;
use millrace_model::{Clock, NodeId, ProblemSubject, lock};
use millrace_problems::{Code, Problem, Problems, Slot};
use of_image::Finding;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The time between two checks for problems that no event announces.
const INTERVAL: Duration = Duration::from_secs(1);

/// The lists of this node and of its cluster.
#[derive(Debug)]
pub struct Monitor {
    cluster: ClusterHandle,
    clock: Arc<dyn Clock>,
    factors: InternalFactors,
    /// What the metadata shows. Every node knows these, so they are not among those that other nodes ask for.
    of_image: Problems,
    listed: Mutex<Listed>,
    bucket: Option<Arc<RunningBucket>>,
    of_bucket: Mutex<Slots>,
}

type Slots = BTreeMap<(Code, ProblemSubject), Slot>;

/// The problems of the image with an index.
#[derive(Debug, Default)]
struct Listed {
    index: u64,
    slots: Slots,
}

impl Monitor {
    /// Creates the lists of a node, which may have a bucket.
    pub fn new(
        cluster: ClusterHandle,
        clock: Arc<dyn Clock>,
        factors: InternalFactors,
        bucket: Option<Arc<RunningBucket>>,
    ) -> Arc<Self> {
        let (listed, of_bucket) = (Mutex::default(), Mutex::default());
        Arc::new(Self { cluster, clock, factors, of_image: Problems::default(), listed, bucket, of_bucket })
    }

    /// Checks for problems until it is dropped.
    pub async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            self.read_image();
            self.check_bucket();
            self.cluster.problems().check_probes();
        }
    }

    /// Stores the losses that this node notices, until it is dropped.
    pub async fn store_losses(self: Arc<Self>) {
        losses::store_all(&self.cluster, &*self.clock).await;
    }

    /// Returns the problems that this node knows.
    pub fn of_node(&self) -> Vec<Problem> {
        let mut all = self.with_effects();
        bucket::remove_effects(&mut all);
        all
    }

    /// Returns them with those that only follow from a fault of the bucket.
    fn with_effects(&self) -> Vec<Problem> {
        self.read_image();
        self.check_bucket();
        let now = self.clock.now();
        let own = (Some(self.cluster.node_id()), self.cluster.problems().list(now));
        merge([
            (None, self.of_image.list(now)),
            own,
            (None, losses::stored(&self.cluster.image(), self.clock.earliest())),
        ])
    }

    /// Returns the problems of all nodes. A node that does not answer is one of them.
    pub async fn of_cluster(self: Arc<Self>) -> Vec<Problem> {
        let answers = self.cluster.problems_elsewhere().await;
        let (own, now) = (self.with_effects(), self.clock.now().get());
        let others = answers.into_iter().map(|(node, answer)| match answer {
            Ok(problems) => (Some(node), problems),
            Err(reason) => {
                let subject = ProblemSubject::node(node);
                let of_node = own.iter().filter(|problem| problem.about.as_ref() == Some(&subject));
                let since = of_node.map(|problem| problem.since).min().unwrap_or(now);
                let cause =
                    format!("the node does not answer, so its own problems are missing from this list: {reason}");
                let next_step = "start the node; if it is running, check the network connection to the address in \
                    the [cluster] table of its node file";
                let problem = Problem::new(Code::NodeUnreachable, subject, since, cause.into(), next_step.into());
                (Some(self.cluster.node_id()), vec![problem])
            }
        });
        let others: Vec<_> = others.collect();
        let mut all = merge([(None, own)].into_iter().chain(others));
        bucket::remove_effects(&mut all);
        all
    }

    fn read_image(&self) {
        let mut listed = lock(&self.listed);
        let image = self.cluster.image();
        if listed.index == image.index() {
            return;
        }
        replace(&mut listed.slots, &self.of_image, of_image::find(&image, self.factors));
        listed.index = image.index();
    }

    fn check_bucket(&self) {
        let findings = bucket::find(&self.cluster, self.bucket.as_deref());
        replace(&mut lock(&self.of_bucket), self.cluster.problems(), findings);
    }
}

/// Lists these findings in place of those that have the slots. One that was listed before keeps its time.
fn replace(slots: &mut Slots, list: &Problems, findings: Vec<Finding>) {
    let mut before = std::mem::take(slots);
    for found in findings {
        let key = (found.code, found.subject);
        let slot = before.remove(&key).unwrap_or_else(|| list.slot(key.0, key.1.clone()));
        slot.report(found.cause, found.next_step);
        slots.insert(key, slot);
    }
}

/// Makes one list of several, each with the node that has noticed its problems. The same problem stands once, with its first text and its
/// earliest time.
fn merge(lists: impl IntoIterator<Item = (Option<NodeId>, Vec<Problem>)>) -> Vec<Problem> {
    let mut all = BTreeMap::new();
    for (node, problems) in lists {
        for problem in problems {
            let rank = Code::ALL.iter().position(|code| code.name() == problem.code).unwrap_or(usize::MAX);
            let since = problem.since;
            let known = all.entry((rank, problem.code.clone(), problem.subject.clone())).or_insert(problem);
            known.since = known.since.min(since);
            known.nodes.extend(node);
            known.nodes.sort();
            known.nodes.dedup();
        }
    }
    all.into_values().collect()
}
