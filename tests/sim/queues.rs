//! The consumers of a share group accept, release and reject records, stall beyond their locks, and drop their connections.
//!
//! Every record must end accepted or in the dead-letter topic. None may be delivered before its time, or to a request that was sent
//! after its acceptance was confirmed.

use crate::client::{Client, Outcome, RECORD_TIME, Role};
use crate::producers::{produce_until_acked, producer_id, read_from};
use millrace_model::ProducerEpoch;
use millrace_model::builder::BatchBuilder;
use millrace_model::delivery::DELIVER_AT;
use millrace_model::record::encode::HeaderSource;
use millrace_protocol::messages::describe_share_group_offsets_request::*;
use millrace_tests::queue::{self, ACCEPT, Got, Member, NO_RESPONSE, NOT_HELD, REJECT, RELEASE};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub const JOBS: &str = "jobs";
const GROUP: &str = "workers";
const LETTERS: &str = "dlq.jobs";
/// The rest of the topic file.
pub const QUEUE: &str = "[[queue]]\ngroup = 'workers'\nlock = '1s'\ndeliveries = 4\nin-flight = 100\nbackoff = '200ms'\n\
                         dead-letter-topic = 'dlq.jobs'\n";
const BACKOFF_MS: u64 = 200;
const BATCHES: u64 = 15;

/// What has happened to a record.
#[derive(Debug, Default)]
struct Job {
    /// It must not be delivered before this time.
    due: u64,
    /// When it was last released with a confirmation, and when that backoff ends at the earliest.
    backoff: (u64, u64),
    may_be_accepted: bool,
    /// When its acceptance was confirmed.
    confirmed: Option<u64>,
}

#[derive(Debug, Default)]
struct Jobs {
    by_value: BTreeMap<String, Job>,
    are_done: bool,
}

/// The records. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Ledger(Arc<Mutex<Jobs>>);

impl Ledger {
    fn with<T>(&self, value: &str, act: impl FnOnce(&mut Job) -> T) -> T {
        act(self.0.lock().unwrap().by_value.entry(value.to_owned()).or_default())
    }
}

/// Produces the records, waits until the group is done with them, and checks that none is lost.
pub async fn feed_and_check(client: Client, ledger: Ledger) -> Outcome<()> {
    let mut client = Client { topic: JOBS, group: GROUP, partition: 0, ..client };
    let (producer, mut batches, mut sent) = (producer_id(&mut client).await, 0, 0);
    while client.goes_on(batches, BATCHES) {
        client.idle().await;
        let mut builder = BatchBuilder::new().producer(producer, ProducerEpoch::new(0), sent);
        for _ in 0..=client.random.below(8) {
            let due = (client.random.below(3) == 0).then(|| client.history.ms() + client.random.below(5_000));
            let (value, time) = (sent.to_string(), due.map(|due| RECORD_TIME.plus_ms(due.cast_signed()).to_string()));
            let headers = Vec::from_iter(time.as_ref().map(|time| (DELIVER_AT.as_bytes(), Some(time.as_bytes()))));
            builder.append(RECORD_TIME, None, Some(value.as_bytes()), HeaderSource::Pairs(&headers)).unwrap();
            ledger.with(&value, |job| job.due = due.unwrap_or(0));
            sent += 1;
        }
        produce_until_acked(&mut client, &builder.build().unwrap()).await;
        batches += 1;
    }
    while start_offset(&mut client).await != Some(sent.into()) {
        client.pause().await;
    }
    ledger.0.lock().unwrap().are_done = true;
    (client.topic, client.roles) = (LETTERS, BTreeMap::new());
    let letters = loop {
        match read_from(&mut client, 0).await {
            Ok(letters) => break letters,
            Err(_) => client.pause().await,
        }
    };
    client.note(format!("{sent} records, {} letters", letters.len()));
    let jobs = &ledger.0.lock().unwrap().by_value;
    let lost =
        jobs.iter().find(|(value, job)| !job.may_be_accepted && letters.iter().all(|(_, letter)| letter != *value));
    lost.map_or(Ok(()), |(value, _)| Err(format!("record {value} is neither accepted nor has it a letter")))
}

/// Returns the stored start offset of the client's share group.
pub async fn start_offset(client: &mut Client) -> Option<i64> {
    let wanted = DescribeShareGroupOffsetsRequestGroup {
        group_id: millrace_protocol::StrBytes::from(client.group).into(),
        topics: None,
    };
    let response = client.ask(Role::Groups, 1, &DescribeShareGroupOffsetsRequest { groups: vec![wanted] }).await;
    client.forget(Role::Groups);
    Some(response.ok()?.groups.pop()?.topics.pop()?.partitions.pop()?.start_offset)
}

struct Worker {
    client: Client,
    ledger: Ledger,
    member: Member,
    /// The next epoch of its session.
    epoch: i32,
}

pub async fn work(client: Client, ledger: Ledger) -> Outcome<()> {
    let member = Member { group: GROUP.to_owned(), id: client.name.clone(), ..Member::default() };
    let mut worker = Worker { client: Client { topic: JOBS, group: GROUP, ..client }, ledger, member, epoch: 0 };
    while !worker.ledger.0.lock().unwrap().are_done {
        if worker.epoch == 0 && !worker.join().await {
            worker.client.pause().await;
            continue;
        }
        let records = worker.fetch().await?;
        match worker.client.random.below(20) {
            _ if records.is_empty() => worker.client.idle().await,
            0 => (worker.client.connections, worker.epoch) = (BTreeMap::new(), 0),
            fate => {
                tokio::time::sleep(Duration::from_millis(worker.client.random.below(if fate == 1 {
                    3_000
                } else {
                    50
                })))
                .await;
                worker.acknowledge(&records).await;
            }
        }
    }
    Ok(())
}

impl Worker {
    /// Returns true if it knows the topic.
    async fn join(&mut self) -> bool {
        let response = self.client.ask(Role::Groups, 1, &self.member.heartbeat(0, JOBS)).await;
        match response.ok().and_then(|it| it.assignment?.topic_partitions.pop()) {
            Some(topic) => self.member.topic = topic.topic_id,
            None => self.client.forget(Role::Groups),
        }
        !self.member.topic.is_nil()
    }

    fn failed(&mut self, what: &str, code: i16) {
        self.client.note(format!("{what}: error {code}"));
        self.client.forget(Role::Leader(0));
        self.epoch = 0;
    }

    async fn fetch(&mut self) -> Outcome<Vec<Got>> {
        let (asked, most) = (self.client.history.ms(), 1 + i32::try_from(self.client.random.below(10)).unwrap());
        let response = self.client.ask(Role::Leader(0), 2, &self.member.fetch(self.epoch, most, 300)).await;
        self.epoch += 1;
        let records = response.map_err(|_| NO_RESPONSE).and_then(queue::delivered);
        let (records, now) = (
            records.inspect_err(|code| self.failed("ShareFetch", *code)).unwrap_or_default(),
            self.client.history.ms(),
        );
        for Got { value, count, .. } in &records {
            self.client.note(format!("record {value}, delivery {count}"));
            self.ledger.with(value, |job| match job.confirmed {
                Some(at) if at < asked => {
                    Err(format!("record {value} was confirmed at {at}, and is delivered to a request of {asked}"))
                }
                _ if now < job.due => Err(format!("record {value} is due at {}, and delivered at {now}", job.due)),
                // The response to an earlier request may come from a node that has crashed since.
                _ if job.backoff.0 < asked && now < job.backoff.1 => {
                    Err(format!("record {value} is delivered during its backoff"))
                }
                _ => Ok(()),
            })?;
        }
        Ok(records)
    }

    async fn acknowledge(&mut self, records: &[Got]) {
        let kinds = Vec::from_iter(
            records.iter().map(|_| [self.client.random.one_of(&[ACCEPT, ACCEPT, ACCEPT, RELEASE, RELEASE, REJECT])]),
        );
        let ranges = Vec::from_iter(records.iter().zip(&kinds).map(|(it, kind)| (it.offset, it.offset, &kind[..])));
        let of_kind =
            |wanted| records.iter().zip(&kinds).filter(move |(_, kind)| **kind == [wanted]).map(|(it, _)| &it.value);
        // The producer can look at the ledger before the response is here.
        let before = Vec::from_iter(
            of_kind(ACCEPT).map(|it| self.ledger.with(it, |job| std::mem::replace(&mut job.may_be_accepted, true))),
        );
        let asked = self.client.history.ms();
        let response = self.client.ask(Role::Leader(0), 2, &self.member.acknowledge(self.epoch, &ranges)).await;
        self.epoch += 1;
        let (outcome, now) =
            (response.map_err(|_| NO_RESPONSE).and_then(|it| queue::confirmed(&it)), self.client.history.ms());
        self.client.note(format!("{ranges:?}: {outcome:?}"));
        match outcome {
            Ok(()) => {
                of_kind(ACCEPT).for_each(|it| {
                    self.ledger
                        .with(it, |job| (job.confirmed, job.may_be_accepted) = (job.confirmed.or(Some(now)), true))
                });
                of_kind(RELEASE).for_each(|it| self.ledger.with(it, |job| job.backoff = (now, asked + BACKOFF_MS)));
            }
            Err(NOT_HELD) => {
                let refused = of_kind(ACCEPT).zip(before);
                refused.for_each(|(it, before)| {
                    self.ledger.with(it, |job| job.may_be_accepted = before || job.confirmed.is_some())
                });
            }
            Err(code) => self.failed("ShareAcknowledge", code),
        }
    }
}
