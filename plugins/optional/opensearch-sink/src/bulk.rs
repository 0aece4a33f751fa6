//! Sends actions in bulk requests, one request at a time.
//!
//! The server applies the actions for one id in their order, but it can refuse one and accept the next. So when an action
//! must be repeated, all later ones for its id are repeated after it. Those for other ids are not.

use crate::action::{Action, Verb, Version};
use crate::client::{Client, mentions, parse};
use crate::config::Config;
use crate::response::{BulkResponse, FILTER, Outcome};
use crate::version::{Author, Tag, Versions};
use http_client::{describe, percent_encoded, retry_after};
use millrace::connector::http::Response;
use millrace::connector::{Error, Problem};
use std::collections::{BTreeSet, VecDeque};
use std::io::Write as _;
use std::time::{Duration, Instant, SystemTime};

/// The time after which a call begins no further request. The broker can save offsets only between two calls.
const TIME_PER_CALL: Duration = Duration::from_secs(3);

/// The records of a call that are not written, by their positions.
#[derive(Default)]
pub struct Unwritten {
    pub refused: Vec<(usize, String)>,
    pub later: Vec<usize>,
    /// Why the first of `later` is not written. It is missing if only the time is over.
    pub obstacle: Option<String>,
}

pub struct Bulk {
    versions: Versions,
    max_actions: usize,
    max_bytes: usize,
    /// The number of actions of the next request. It shrinks while the server refuses whole requests.
    window: usize,
    /// The end of the pause that the server has asked for, and its response.
    pause: Option<(Instant, String)>,
    body: Vec<u8>,
}

pub fn now_micros() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_micros() as u64)
}

impl Bulk {
    pub fn new(config: &Config) -> Result<Self, Problem> {
        let max_actions = config.max_actions()?;
        let max_bytes = config.max_bytes()?;
        let versions = Versions::new(now_micros());
        Ok(Self { versions, max_actions, max_bytes, window: max_actions, pause: None, body: Vec::new() })
    }

    pub fn write(
        &mut self,
        client: &mut Client,
        target: &str,
        tag: Tag,
        mut queue: VecDeque<Action<'_>>,
    ) -> Result<Unwritten, Error> {
        let path = format!("/{}/_bulk?filter_path={FILTER}", percent_encoded(target));
        let deadline = Instant::now() + TIME_PER_CALL;
        let first = queue.front().map(|action| action.record);
        let pause = self.pause.take().filter(|(end, _)| Instant::now() < *end);
        let mut unwritten = Unwritten { obstacle: pause.as_ref().map(|it| it.1.clone()), ..Unwritten::default() };
        self.pause = pause;

        while let Some(next) = queue.front().filter(|_| unwritten.obstacle.is_none()) {
            if Instant::now() > deadline {
                let is_stuck = Some(next.record) == first;
                unwritten.obstacle = is_stuck.then(|| "the server refuses large requests, or versions".to_owned());
                break;
            }
            let count = self.fill_body(&queue, tag);
            let response = client.send("POST", &path, &self.body)?;
            match response.status {
                // The size or one action is the cause. Halving finds out which.
                _ if is_refused(&response) && count > 1 => self.window = count / 2,
                _ if is_refused(&response) => {
                    unwritten.refused.extend(queue.pop_front().map(|action| (action.record, describe(&response))));
                }
                429 => {
                    self.window = count.div_ceil(2);
                    let pause = retry_after(&response, SystemTime::now());
                    self.pause = pause.map(|pause| (Instant::now() + pause, describe(&response)));
                    unwritten.obstacle = Some(describe(&response));
                }
                _ => {
                    let sent = queue.drain(..count).collect();
                    let repeated = self.settle(sent, &parse(&response)?, tag, &mut unwritten)?;
                    repeated.into_iter().rev().for_each(|action| queue.push_front(action));
                    self.window = match unwritten.obstacle {
                        Some(_) => self.window.div_ceil(2),
                        None => (self.window + self.window.div_ceil(4)).min(self.max_actions),
                    };
                }
            }
        }
        unwritten.later = queue.iter().map(|action| action.record).collect();
        Ok(unwritten)
    }

    /// Makes the first actions the body of the next request, and returns their number. There is at least one.
    fn fill_body(&mut self, queue: &VecDeque<Action<'_>>, tag: Tag) -> usize {
        self.body.clear();
        for (count, action) in queue.iter().enumerate() {
            let before = self.body.len();
            let version = match action.version {
                Version::None => None,
                Version::OfTask => Some(self.versions.next(tag)),
                Version::OfHeader(version) => Some(version),
            };
            write_action(&mut self.body, action, version).expect("a vector takes all bytes");
            if count > 0 && (count == self.window || self.body.len() > self.max_bytes) {
                self.body.truncate(before);
                return count;
            }
        }
        queue.len()
    }

    /// Notes the outcomes of the actions of a request. Returns those that must be repeated.
    fn settle<'a>(
        &mut self,
        sent: Vec<Action<'a>>,
        response: &BulkResponse,
        tag: Tag,
        unwritten: &mut Unwritten,
    ) -> Result<Vec<Action<'a>>, Error> {
        let items: Vec<_> = response.items.iter().flat_map(|item| item.values()).collect();
        if items.len() != sent.len() {
            return Err(Error::retriable(format!(
                "the response has {} results for {} actions",
                items.len(),
                sent.len()
            )));
        }
        let mut repeated = Vec::new();
        let mut held_ids = BTreeSet::new();
        for (action, item) in sent.into_iter().zip(items) {
            if action.id.as_ref().is_some_and(|id| held_ids.contains(id)) {
                repeated.push(action);
                continue;
            }
            match item.outcome(&action) {
                Outcome::Done => continue,
                Outcome::Incomplete => {
                    let id = action.id.unwrap_or_default();
                    let cause = "an update has not sent its unchanged large values, and the index had no earlier ones";
                    millrace::log(millrace::Level::Warn, &format!("the document {id} lacks fields: {cause}"));
                    continue;
                }
                Outcome::Refused(reason) => {
                    unwritten.refused.push((action.record, reason));
                    continue;
                }
                Outcome::Later(reason) => drop(unwritten.obstacle.get_or_insert(reason)),
                Outcome::Conflict(current) => match self.versions.resolve(current, tag, now_micros()) {
                    Some(Author::Other) => {}
                    // The broker does not open a task again that it has replaced.
                    Some(Author::Successor) => {
                        return Err(Error::retriable(
                            "a task that was opened later has written the same document. If this repeats, check \
                             that the clocks of the nodes agree, and that only one connector copies this topic",
                        ));
                    }
                    None => {
                        let reason = format!("the document has the version {current}, which is too high; delete it");
                        unwritten.refused.push((action.record, reason));
                        continue;
                    }
                },
            }
            held_ids.extend(action.id.clone());
            repeated.push(action);
        }
        Ok(repeated)
    }
}

/// Returns true if a whole request is refused for its content. A status 400 in another form, such as that of a proxy for
/// a request without TLS, says nothing about the records.
fn is_refused(response: &Response) -> bool {
    response.status == 413 || (response.status == 400 && mentions(response, "\"root_cause\""))
}

fn write_action(out: &mut Vec<u8>, action: &Action<'_>, version: Option<u64>) -> std::io::Result<()> {
    out.extend_from_slice(match action.verb {
        Verb::Index => br#"{"index":{"#,
        Verb::Create => br#"{"create":{"#,
        Verb::Update => br#"{"update":{"retry_on_conflict":3,"#,
        Verb::Delete => br#"{"delete":{"#,
    });
    if let Some(id) = &action.id {
        out.extend_from_slice(br#""_id":"#);
        serde_json::to_writer(&mut *out, id)?;
    }
    if let Some(version) = version {
        write!(out, r#","version_type":"external","version":{version}"#)?;
    }
    out.extend_from_slice(b"}}\n");
    out.extend_from_slice(&action.body);
    Ok(())
}
