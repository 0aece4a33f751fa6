//! Shows how old the records of read replicas are.
//!
//! An idle cluster makes no restore points. So the bucket does not show whether an original is idle or cannot write,
//! and the age only says how long ago the replica was known to have all its records.

use super::{ReadReplicas, SourceBucket};
use millrace_config::units::{show_age, timestamp_text};
use millrace_model::{ProblemSubject, message, millis};
use millrace_problems::Code;
use std::time::Duration;
use tokio::time::sleep;

/// The longest time between two updates. They do not wait for the bucket, which can take long to fail.
const UPDATE: Duration = Duration::from_secs(5);
const NEXT_STEP: &str = "check `millrace bucket status` in the other cluster; if that is only idle, raise `max-age` in \
    [[read-replica]]";

impl ReadReplicas {
    /// Keeps the metric and the problem of each replica of a bucket up to date. Never returns.
    pub(super) async fn show_ages(&self, source: &SourceBucket) {
        let slot = |name: &String| self.cluster.problems().slot(Code::ReadReplicaOld, ProblemSubject::topic(name));
        let replicas: Vec<_> = source.options.topics.keys().map(|name| (name, slot(name))).collect();
        let max_age = millis(source.options.max_age);
        loop {
            self.points.retain_reached(|at| self.partitions.replica(at).is_some_and(|it| it.is_leader()));
            let now = self.clock.now();
            for (name, problem) in &replicas {
                let oldest = self.led(name).iter().filter_map(|it| self.points.reached(it.id())).min();
                self.metrics.set_replica_age(name, oldest.map(|time| now.since(time).max(0) / 1000));
                match oldest.filter(|time| now.since(*time) > max_age) {
                    Some(time) => {
                        let cause = message!(
                            "it serves the restore point of {time}, which is older than {max_age}; its original is \
                             idle, or has records that do not arrive",
                            time = timestamp_text(time.get()),
                            max_age = show_age(max_age)
                        );
                        problem.report(cause, NEXT_STEP);
                    }
                    None => problem.clear(),
                }
            }
            sleep(source.options.interval.min(UPDATE)).await;
        }
    }
}
