//! The unfinished transactions of the cluster. A coordinator knows the id and the age of a transaction, and the leaders of its partitions know
//! its offsets and its client.

use super::{ClusterStats, Reports};
use futures::future::BoxFuture;
use millrace_api::reports::{OpenTransactionReport, ReportRequest};
use millrace_api::{Hold, OpenTransaction, TransactionInfo, TransactionPartition, UnansweredBroker};
use millrace_metadata::TRANSACTION_STATE;
use millrace_model::{IntoOrdered as _, NodeId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The state of a transaction that is open in a partition, and that no coordinator knows.
pub const HANGING: &str = "Hanging";
/// The same while a coordinator does not answer.
const UNKNOWN: &str = "Unknown";

/// The age from which a transaction with offsets holds their group back. Each commit in a transaction is pending for a moment.
const HOLDING_AGE_MS: i64 = 1000;

/// Unfinished transactions, the oldest first.
#[derive(Debug, Default)]
pub struct Transactions {
    /// The transactions.
    pub all: Vec<TransactionInfo>,
    /// The nodes that have not answered.
    pub unanswered: Vec<UnansweredBroker>,
}

impl Transactions {
    /// Returns the oldest transaction of each partition that has an open one.
    pub fn by_partition(&self) -> BTreeMap<(String, i32), OpenTransaction> {
        let mut oldest = BTreeMap::<(String, i32), OpenTransaction>::new();
        for transaction in &self.all {
            for TransactionPartition { topic, partition, first_offset } in &transaction.partitions {
                let (key, Some(first_offset)) = ((topic.clone(), *partition), *first_offset) else { continue };
                if oldest.get(&key).is_none_or(|other| first_offset < other.first_offset) {
                    let open = OpenTransaction {
                        topic: topic.clone(),
                        partition: *partition,
                        first_offset,
                        age_ms: transaction.age_ms,
                        id: transaction.id.clone(),
                        producer_id: Some(transaction.producer_id),
                        client: transaction.client.clone(),
                    };
                    oldest.insert(key, open);
                }
            }
        }
        oldest
    }

    /// Returns by producer id how a transaction holds back the groups whose offsets it has.
    pub fn holds_of_offsets(&self) -> BTreeMap<i64, Hold> {
        let hold = |it: &TransactionInfo| {
            let age_ms = it.age_ms.filter(|age| *age >= HOLDING_AGE_MS)?;
            Some((it.producer_id, Hold::PendingOffsets { id: it.id.clone(), client: it.client.clone(), age_ms }))
        };
        self.all.iter().filter_map(hold).into_map()
    }
}

impl ClusterStats {
    /// Returns the unfinished transactions that these nodes know.
    pub fn transactions(&self, mut nodes: BTreeSet<NodeId>) -> BoxFuture<'_, Transactions> {
        Box::pin(async move {
            let first = self.transactions_once(nodes.clone()).await;
            if first.all.iter().all(|it| it.id.is_some()) {
                return first;
            }
            // A transaction that begins or ends between the responses of its leader and its coordinator only seems to hang.
            nodes.retain(|node| first.unanswered.iter().all(|it| it.id != node.get()));
            let mut second = self.transactions_once(nodes).await;
            let has_lasted = |it: &TransactionInfo| {
                first
                    .all
                    .iter()
                    .any(|before| before.producer_id == it.producer_id && before.partitions == it.partitions)
            };
            second.all.retain(|it| it.id.is_some() || has_lasted(it));
            second.unanswered.extend(first.unanswered);
            second
        })
    }

    /// Returns the names of the topics with open transactions in the partitions that these nodes lead.
    pub async fn topics_with_transactions(&self, nodes: BTreeSet<NodeId>) -> BTreeSet<String> {
        let reports = self.reports(nodes, ReportRequest { open_transactions: true, ..ReportRequest::default() }).await;
        reports.of_nodes.into_values().flat_map(|report| report.open_transactions).map(|it| it.topic).collect()
    }

    async fn transactions_once(&self, nodes: BTreeSet<NodeId>) -> Transactions {
        let request = ReportRequest { transactions: true, open_transactions: true, ..ReportRequest::default() };
        let Reports { of_nodes, unanswered, .. } = self.reports(nodes, request).await;
        let (mut coordinated, mut open, mut answering) = (Vec::new(), Vec::new(), BTreeSet::new());
        for (node, report) in of_nodes {
            answering.insert(node);
            coordinated.extend(report.transactions.unwrap_or_default());
            open.extend(report.open_transactions);
        }
        let image = self.metadata.image();
        let is_complete = image
            .topic(TRANSACTION_STATE)
            .is_none_or(|topic| topic.partitions.iter().all(|it| answering.contains(&it.leader)));
        Transactions { all: joined(coordinated, open, if is_complete { HANGING } else { UNKNOWN }), unanswered }
    }
}

/// Adds what the leaders know to what the coordinators know. A transaction that only leaders know gets the given state.
fn joined(coordinated: Vec<TransactionInfo>, open: Vec<OpenTransactionReport>, state: &str) -> Vec<TransactionInfo> {
    let mut all = coordinated.into_iter().map(|it| (it.producer_id, it)).into_map();
    for OpenTransactionReport { topic, partition, first_offset, producer_id, producer_epoch, idle_ms, client } in open {
        let transaction = all.entry(producer_id).or_insert_with(|| TransactionInfo {
            id: None,
            producer_id,
            producer_epoch,
            state: state.to_owned(),
            started_ms: None,
            age_ms: idle_ms,
            timeout_ms: None,
            client: None,
            partitions: Vec::new(),
        });
        transaction.client = transaction.client.take().or(client);
        if transaction.id.is_none() {
            transaction.producer_epoch = transaction.producer_epoch.max(producer_epoch);
        }
        let first_offset = Some(first_offset);
        match transaction.partitions.iter_mut().find(|it| it.partition == partition && it.topic == topic) {
            Some(known) => known.first_offset = first_offset,
            None => transaction.partitions.push(TransactionPartition { topic, partition, first_offset }),
        }
    }
    let mut all = Vec::from_iter(all.into_values());
    all.sort_by_key(|it| Reverse(it.age_ms));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_held_by_its_first_transaction_even_if_no_coordinator_knows_that() {
        let open = |producer_id, first_offset| OpenTransactionReport {
            topic: "orders".to_owned(),
            partition: 0,
            first_offset,
            producer_id,
            producer_epoch: 3,
            idle_ms: Some(10),
            client: None,
        };
        let mut known = joined(Vec::new(), vec![open(1, 0)], "Ongoing");
        (known[0].id, known[0].age_ms) = (Some("packer".to_owned()), Some(500));
        let all = joined(known, vec![open(1, 9), open(2, 4)], HANGING);
        let shown = Vec::from_iter(all.iter().map(|it| (it.state.as_str(), it.partitions[0].first_offset)));
        assert_eq!(shown, [("Ongoing", Some(9)), (HANGING, Some(4))]);
        let held = Transactions { all, unanswered: Vec::new() }.by_partition();
        let oldest = &held[&("orders".to_owned(), 0)];
        assert_eq!((oldest.producer_id, oldest.first_offset), (Some(2), 4));
    }
}
