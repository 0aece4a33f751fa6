//! Connections to the brokers of a cluster, and the leaders of partitions.
//!
//! Connections are opened when they are needed. A request that fails because a broker has stopped or is not the leader
//! any more is repeated until another broker has taken over. With a single broker, the first error is returned.

use super::error::{KafkaError, Refused, check};
use futures::future::join_all;
use millrace_config::HostPort;
use millrace_peer::Peer;
use millrace_protocol::messages::metadata_request::MetadataRequestTopic;
use millrace_protocol::messages::metadata_response::MetadataResponsePartition;
use millrace_protocol::messages::{MetadataRequest, MetadataResponse, TopicName};
use millrace_protocol::{ErrorCode, Request, StrBytes};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

pub(super) const METADATA: i16 = 9;
/// How long a request is repeated while another broker takes over.
const FAILOVER: Duration = Duration::from_secs(30);
/// The time between two attempts.
const PAUSE: Duration = Duration::from_millis(50);

/// The brokers that the client knows.
#[derive(Debug)]
pub struct Brokers {
    /// The address on the command line.
    bootstrap: String,
    /// The address of the broker that gets the requests that any broker can answer.
    home: String,
    /// The open connections by their addresses.
    open: BTreeMap<String, Peer>,
    /// The addresses of the running brokers by their node ids.
    known: BTreeMap<i32, String>,
    /// True if the cluster has ever had several brokers.
    is_cluster: bool,
    /// The leader of each partition by topic.
    leaders: BTreeMap<String, BTreeMap<i32, i32>>,
}

impl Brokers {
    /// Connects to `HOST:PORT` and requests the addresses of the other brokers.
    ///
    /// # Errors
    /// Fails with [`KafkaError::Connection`] if no Kafka broker answers.
    pub async fn connect(address: &str) -> Result<Self, KafkaError> {
        let mut brokers = Self {
            bootstrap: address.to_owned(),
            home: address.to_owned(),
            open: BTreeMap::new(),
            known: BTreeMap::new(),
            is_cluster: false,
            leaders: BTreeMap::new(),
        };
        brokers.metadata(Vec::new()).await?;
        Ok(brokers)
    }

    /// Replaces all connections. If the broker does not answer, the next call tries another broker.
    ///
    /// # Errors
    /// Fails like [`Brokers::connect`].
    pub async fn reconnect(&mut self) -> Result<(), KafkaError> {
        self.open.clear();
        let connected = self.metadata(Vec::new()).await.map(drop);
        if connected.is_err() {
            self.move_on();
        }
        connected
    }

    /// Repeats an attempt while another broker takes over. Returns other errors at once.
    ///
    /// # Errors
    /// Fails with the error of the last attempt.
    pub async fn retry<T>(
        &mut self,
        mut attempt: impl AsyncFnMut(&mut Self) -> Result<T, KafkaError>,
    ) -> Result<T, KafkaError> {
        let deadline = Instant::now() + FAILOVER;
        loop {
            match attempt(self).await {
                Err(error) if self.is_cluster && error.is_of_failover() && Instant::now() < deadline => {
                    self.move_on();
                    tokio::time::sleep(PAUSE).await;
                }
                outcome => return outcome,
            }
        }
    }

    /// Discards the known leaders, and chooses another broker if the connection to the current one is lost.
    fn move_on(&mut self) {
        self.leaders.clear();
        if self.is_cluster && !self.open.contains_key(&self.home) {
            // The bootstrap address is usually among the known ones.
            let all: BTreeSet<_> = std::iter::once(&self.bootstrap).chain(self.known.values()).collect();
            let next = all.iter().position(|address| **address == self.home).map_or(0, |at| at + 1);
            self.home = all.iter().cycle().nth(next).map_or_else(|| self.home.clone(), |next| (*next).clone());
        }
    }

    /// Sends a request that any broker can answer.
    ///
    /// # Errors
    /// Fails with [`KafkaError::Connection`].
    pub async fn ask<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, KafkaError> {
        let home = self.home.clone();
        self.ask_at(&home, version, request).await
    }

    /// Sends a request to the broker at an address.
    ///
    /// # Errors
    /// Fails with [`KafkaError::Connection`].
    pub async fn ask_at<R: Request>(
        &mut self,
        address: &str,
        version: i16,
        request: &R,
    ) -> Result<R::Response, KafkaError> {
        let (peer, response) = exchange(self.open.remove(address), address, version, request).await?;
        self.open.insert(address.to_owned(), peer);
        Ok(response)
    }

    /// Sends requests to several brokers at the same time. Returns the responses in the order of the requests.
    pub async fn ask_each<R: Request>(
        &mut self,
        version: i16,
        requests: Vec<(String, R)>,
    ) -> Vec<Result<R::Response, KafkaError>> {
        let asked = requests.into_iter().map(|(address, request)| {
            let peer = self.open.remove(&address);
            async move {
                let answer = exchange(peer, &address, version, &request).await;
                (address, answer)
            }
        });
        let answers = join_all(asked.collect::<Vec<_>>()).await.into_iter();
        let keep = |(address, answer): (String, Result<(Peer, R::Response), KafkaError>)| {
            let (peer, response) = answer?;
            self.open.insert(address, peer);
            Ok(response)
        };
        answers.map(keep).collect()
    }

    /// Returns the addresses of all running brokers.
    pub fn addresses(&self) -> Vec<String> {
        if self.is_cluster { self.known.values().cloned().collect() } else { vec![self.home.clone()] }
    }

    /// Returns the address for requests that only this broker can answer. For a single broker, that is the address on
    /// the command line, because its advertised address may not be reachable from here.
    pub fn address_of(&self, host: &str, port: i32) -> String {
        if self.is_cluster { address(host, port) } else { self.home.clone() }
    }

    /// Returns the partitions of a topic. A topic that does not exist is not created.
    ///
    /// # Errors
    /// Fails with UNKNOWN_TOPIC_OR_PARTITION.
    pub async fn partitions(&mut self, topic: &str) -> Result<Vec<MetadataResponsePartition>, KafkaError> {
        let named = MetadataRequestTopic::default().with_name(Some(name(topic)));
        let found = self.metadata(vec![named]).await?.topics.into_iter().next();
        let found = found.ok_or_else(|| KafkaError::Incomplete(topic.to_owned()))?;
        check(found.error_code, Some(&StrBytes::from_string(format!("there is no topic {topic}"))))?;
        let leaders = found.partitions.iter().map(|partition| (partition.partition_index, partition.leader_id.0));
        self.leaders.insert(topic.to_owned(), leaders.collect());
        Ok(found.partitions)
    }

    async fn metadata(&mut self, topics: Vec<MetadataRequestTopic>) -> Result<MetadataResponse, KafkaError> {
        let request = MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(false);
        let metadata = self.ask(METADATA, &request).await?;
        let brokers = metadata.brokers.iter().map(|broker| (broker.node_id.0, address(&broker.host, broker.port)));
        self.known = brokers.collect();
        self.is_cluster |= self.known.len() > 1;
        Ok(metadata)
    }

    /// Groups partitions by the addresses of their leaders.
    ///
    /// # Errors
    /// Fails with LEADER_NOT_AVAILABLE if a partition has no leader.
    pub async fn leaders(
        &mut self,
        topic: &str,
        partitions: impl IntoIterator<Item = i32>,
    ) -> Result<BTreeMap<String, Vec<i32>>, KafkaError> {
        let mut found = BTreeMap::<String, Vec<i32>>::new();
        if !self.is_cluster {
            found.insert(self.home.clone(), partitions.into_iter().collect());
            return Ok(found);
        }
        if !self.leaders.contains_key(topic) {
            self.partitions(topic).await?;
        }
        let leaders = self.leaders.get(topic);
        for partition in partitions {
            let leader = leaders.and_then(|leaders| leaders.get(&partition));
            let leader = leader.ok_or_else(|| refused(ErrorCode::UnknownTopicOrPartition))?;
            let address = self.known.get(leader).ok_or_else(|| refused(ErrorCode::LeaderNotAvailable))?;
            found.entry(address.clone()).or_default().push(partition);
        }
        Ok(found)
    }
}

fn refused(code: ErrorCode) -> KafkaError {
    KafkaError::Refused(Refused { code: Some(code), message: None, records: Vec::new() })
}

fn address(host: &str, port: i32) -> String {
    HostPort::new(host, port).to_string()
}

/// Sends a request and waits for its response. Opens a connection if `peer` is `None`.
async fn exchange<R: Request>(
    peer: Option<Peer>,
    address: &str,
    version: i16,
    request: &R,
) -> Result<(Peer, R::Response), KafkaError> {
    let exchanged = async {
        let mut peer = match peer {
            Some(peer) => peer,
            None => Peer::connect(address, "millrace-cli").await?,
        };
        let sent = peer.send_version(version, request).await?;
        let response = peer.receive(sent).await?;
        Ok((peer, response))
    };
    exchanged.await.map_err(|source| KafkaError::Connection { address: address.to_owned(), source })
}

/// Converts the name of a topic for requests.
pub fn name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_broker_is_tried_also_if_the_first_one_has_the_bootstrap_address() {
        let known = (1..).zip(["a", "b", "c"].map(str::to_owned)).collect();
        let (bootstrap, home) = ("a".to_owned(), "a".to_owned());
        let mut brokers =
            Brokers { bootstrap, home, open: BTreeMap::new(), known, is_cluster: true, leaders: BTreeMap::new() };
        for expected in ["b", "c", "a"] {
            brokers.move_on();
            assert_eq!(brokers.home, expected);
        }
    }
}
