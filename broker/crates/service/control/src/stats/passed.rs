//! Counts the records that groups and queues have passed.
//!
//! The offsets of a group also pass transaction markers, aborted records and those that a view hides. So the leaders count
//! the records between the offsets of the last call and the present ones. A queue counts its finished jobs itself.

use super::accounts::{MOST_QUERIES, ReaderPosition, positions};
use super::{Accounts, ClusterStats, answering, count, owner_of_group};
use futures::future::BoxFuture;
use millrace_api::GroupOwner;
use millrace_api::reports::{BacklogQuery, ReportRequest};
use millrace_model::{NodeId, TopicId, join_all};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::Mutex;

/// What the groups had passed at the last call of [`ClusterStats::count_passed`], by group, topic and partition.
#[derive(Debug, Default)]
pub struct PassedCounter(Mutex<BTreeMap<(String, TopicId, i32), Passed>>);

/// The number of records that a group has passed on its way to an offset.
#[derive(Clone, Copy, Debug, Default)]
struct Passed {
    offset: i64,
    records: u64,
}

/// The records that the groups of applications and sinks have passed, by group and topic.
#[derive(Debug, Default)]
pub struct PassedRecords(BTreeMap<String, BTreeMap<String, u64>>);

impl PassedRecords {
    /// Returns the count of a group in a topic. It begins anew when the group moves back, or its queue gets a new leader.
    pub fn of(&self, group: &str, topic: &str) -> Option<u64> {
        self.0.get(group)?.get(topic).copied()
    }

    fn add(&mut self, group: &str, topic: &str, records: u64) {
        let sum = self.0.entry(group.to_owned()).or_default().entry(topic.to_owned()).or_default();
        *sum = sum.saturating_add(records);
    }
}

/// Returns the committed offset of a group. Without one, returns where its member fetches, if that is known.
fn next_offset(accounts: &Accounts, position: &ReaderPosition<'_>) -> Option<i64> {
    if position.query.client.is_none() {
        return Some(position.query.offset.min(position.end));
    }
    let partitions = accounts.of(&position.group.group.name, &position.topic.name);
    let at = partitions.binary_search_by_key(&position.query.partition, |account| account.partition).ok()?;
    partitions.get(at).filter(|account| !account.is_undecided).map(|account| account.end - account.lag)
}

impl ClusterStats {
    /// Advances a counter to the offsets of these groups. Where a leader does not answer, each offset counts as a record.
    pub fn count_passed<'a>(
        &'a self,
        counter: &'a PassedCounter,
        accounts: &'a Accounts,
    ) -> BoxFuture<'a, PassedRecords> {
        Box::pin(async move {
            let mut last = counter.0.lock().await;
            let image = self.metadata.image();
            let mut all = PassedRecords::default();
            let mut steps = Vec::new();
            let mut queries = BTreeMap::<NodeId, BTreeSet<BacklogQuery>>::new();
            for position in positions(&image, &accounts.groups) {
                let group = &position.group.group.name;
                if !matches!(owner_of_group(&image, group), None | Some(GroupOwner::Connector { .. })) {
                    continue;
                }
                if let Some(queue) = position.queue {
                    all.add(group, &position.topic.name, queue.finished.map_or(0, count));
                    continue;
                }
                let Some(offset) = next_offset(accounts, &position) else { continue };
                let key = (group.clone(), position.topic.id, position.query.partition);
                let before = last.get(&key).copied().filter(|before| before.offset <= offset).unwrap_or_default();
                let query = BacklogQuery { offset: before.offset, until: Some(offset), client: None, ..position.query };
                if before.offset < offset {
                    queries.entry(position.leader).or_default().insert(query.clone());
                }
                steps.push((key, position.topic, query, Passed { offset, ..before }));
            }

            let leaders = answering(&image, &accounts.groups.unanswered);
            queries.retain(|leader, _| leaders.contains(leader));
            let answers = self.ask_for_passed(queries).await;
            last.clear();
            for (key, topic, query, mut passed) in steps {
                let further = answers.get(&query).copied().unwrap_or_else(|| count(passed.offset - query.offset));
                passed.records = passed.records.saturating_add(further);
                all.add(&key.0, &topic.name, passed.records);
                last.insert(key, passed);
            }
            all
        })
    }

    async fn ask_for_passed(&self, queries: BTreeMap<NodeId, BTreeSet<BacklogQuery>>) -> BTreeMap<BacklogQuery, u64> {
        let mut asked = Vec::new();
        for (leader, queries) in queries {
            let backlogs = queries.into_iter().take(MOST_QUERIES).collect();
            asked.push(async move {
                let request = ReportRequest { backlogs, ..ReportRequest::default() };
                let report = self.report_of(leader, &request).await.unwrap_or_default();
                (request.backlogs, report.backlogs)
            });
        }
        let mut all = BTreeMap::new();
        for (queries, answers) in join_all(asked).await {
            all.extend(queries.into_iter().zip(answers).filter_map(|(query, answer)| Some((query, answer?.passed?))));
        }
        all
    }
}
