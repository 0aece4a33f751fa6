//! The events of the audit log.

use crate::{Authorizer, Caller, Identity, Operation, RecordHolder, Resource, origins, rights};
use millrace_config::kafka_keys::is_audited;
use millrace_metadata::{Attachment, Connector, Image, Stage, topic_of_file};
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

/// Maximum number of topics in one [`Event::Definition`]. Further ones get further events.
const MAX_READS: usize = 64;

/// Something that the audit log records. No field has a secret.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// A client has authenticated.
    Login {
        /// The client.
        identity: &'a Identity,
        /// The name of the listener.
        listener: &'a str,
        /// Such as `SCRAM-SHA-256`, `SSL` or `Basic`.
        mechanism: &'a str,
    },
    /// A client has failed to authenticate.
    FailedLogin {
        /// The name that it has claimed, if any.
        user: Option<&'a str>,
        /// Its address.
        host: IpAddr,
        /// The name of the listener.
        listener: &'a str,
        /// Such as `SCRAM-SHA-256`, `SSL` or `Basic`.
        mechanism: &'a str,
        /// The cause, which may say more than the client is told.
        reason: &'a str,
    },
    /// The ACLs or a hook do not permit an operation.
    Refusal {
        /// The client.
        identity: &'a Identity,
        /// The operation.
        operation: Operation,
        /// The resource.
        resource: Resource<'a>,
        /// False if refusals are only logged, so that the operation went on.
        enforced: bool,
        /// The hook that has refused it.
        hook: Option<&'a str>,
    },
    /// A client, or a plugin or a query of its owner, has got records of a topic whose reads are audited.
    Read {
        /// The client or the owner.
        caller: &'a Caller,
        /// The way, such as `Fetch`.
        action: &'a str,
        /// The topic or the view that it has asked for.
        topic: &'a str,
        /// The topic from which the records come, if that is another one.
        source: Option<&'a str>,
        /// The SQL of an ad hoc query, without its secrets.
        statement: Option<&'a str>,
    },
    /// A caller has made or changed something that gets the records of other topics.
    Definition {
        /// The caller.
        caller: &'a Caller,
        /// The operation, such as `apply`.
        action: &'a str,
        /// What was changed.
        subject: &'a str,
        /// The other topics.
        reads: &'a [String],
        /// Its SQL, without its secrets.
        statement: Option<&'a str>,
    },
    /// A caller has changed the cluster.
    Change {
        /// The caller.
        caller: &'a Caller,
        /// The request or the operation, such as `CreateAcls` or `apply`.
        action: &'a str,
        /// What was changed.
        subject: &'a str,
    },
}

/// Records events. It is called on the threads that serve clients, so it must not wait.
pub trait Audit: Send + Sync + fmt::Debug {
    /// Records an event.
    fn record(&self, event: Event<'_>);

    /// Returns true if events are kept, and not only counted.
    fn is_enabled(&self) -> bool {
        false
    }

    /// Returns the value of `audit.read.topics` that is in force.
    fn audited_topics<'a>(&'a self, _: &'a Image) -> &'a str {
        ""
    }
}

impl Authorizer {
    /// Records that a client has got records, if the reads of the topic are audited. Those of a view, and of a topic in which plugins keep
    /// what they have read, also count as reads of its [`origins`]. Every way to records calls this, but those that fetch as the caller.
    pub fn audit_read(&self, image: &Image, caller: &Caller, action: &str, topic: &str) {
        self.audit_read_of(image, caller, (action, topic), RecordHolder::Topic(topic));
    }

    /// Like [`Self::audit_read`], for what the plugins of the topic have in another place.
    pub fn audit_read_of(
        &self,
        image: &Image,
        caller: &Caller,
        (action, topic): (&str, &str),
        holder: RecordHolder<'_>,
    ) {
        if caller.client().is_some() && self.audits_reads(image) {
            self.record_read(image, caller, (action, topic), topics_behind(image, holder), None);
        }
    }

    /// Like [`Self::audit_read`], for an ad hoc query over these topics.
    pub fn audit_statement(&self, image: &Image, caller: &Caller, topics: &[String], sql: &str) {
        if self.audits_reads(image) {
            let statement = millrace_secrets::hide_in_statement(sql);
            for topic in topics {
                let sources = topics_behind(image, RecordHolder::Topic(topic));
                self.record_read(image, caller, ("sql", topic), sources, Some(&statement));
            }
        }
    }

    /// Records that an attachment of a topic gets records for its owner. A view reads for its consumers, who are recorded.
    pub fn audit_plugin(&self, image: &Image, owner: &Caller, topic: &str, attachment: &Attachment) {
        let (action, holder) = match (attachment.query_mark(), attachment.lookup_table()) {
            (Some(mark), _) => ("query", mark.source.as_deref().map(RecordHolder::Topic)),
            _ if attachment.stage == Stage::Follow => {
                ("plugin", Some(RecordHolder::Plugin { input: topic, attachment }))
            }
            (_, table) => ("plugin", table.map(|table| RecordHolder::Topic(&table.topic))),
        };
        let Some(holder) = holder.filter(|_| attachment.stage != Stage::Fetch) else { return };
        let file = attachment.fed_aggregate().map_or(topic_of_file(topic), |(file, _)| file);
        let list = self.audit().audited_topics(image);
        for source in origins(image, holder).iter().filter(|name| is_audited(list, name)) {
            let source = Some(source.as_str()).filter(|source| *source != file);
            self.audit().record(Event::Read { caller: owner, action, topic: file, source, statement: None });
        }
    }

    /// Records a change of something that reads these places, with all topics whose records it gets there.
    pub fn audit_definition(
        &self,
        image: &Image,
        caller: &Caller,
        (action, subject): (&str, &str),
        holders: &[RecordHolder<'_>],
        sql: Option<&str>,
    ) {
        let mut reads = BTreeSet::new();
        holders.iter().for_each(|holder| reads.append(&mut topics_behind(image, *holder)));
        let reads: Vec<_> = reads.into_iter().collect();
        let statement = sql.map(millrace_secrets::hide_in_statement);
        for reads in reads.chunks(MAX_READS).chain(reads.is_empty().then_some(&[][..])) {
            self.audit().record(Event::Definition { caller, action, subject, reads, statement: statement.as_deref() });
        }
    }

    /// Returns true if the reads of some topics are recorded.
    pub fn audits_reads(&self, image: &Image) -> bool {
        !self.audit().audited_topics(image).is_empty()
    }

    fn record_read(
        &self,
        image: &Image,
        caller: &Caller,
        (action, topic): (&str, &str),
        mut sources: BTreeSet<String>,
        statement: Option<&str>,
    ) {
        let list = self.audit().audited_topics(image);
        let input = rights::input(image, topic);
        sources.insert(input.to_owned());
        sources.retain(|name| name != topic && is_audited(list, name));
        if sources.is_empty() && is_audited(list, topic) {
            let source = Some(input).filter(|input| *input != topic);
            self.audit().record(Event::Read { caller, action, topic, source, statement });
        }
        for source in &sources {
            self.audit().record(Event::Read { caller, action, topic, source: Some(source), statement });
        }
    }

    /// Like [`Self::audit_read`], for what a connector has quoted of its topics.
    pub fn audit_read_by_connector(&self, image: &Image, caller: &Caller, action: &str, connector: &Connector) {
        if self.audits_reads(image) {
            let topics = origins(image, RecordHolder::Connector(connector));
            topics.iter().for_each(|topic| self.audit_read(image, caller, action, topic));
        }
    }
}

/// Returns the [`origins`] of a place. For rights, a view is the end of the search. Here its source and its tables count, too.
fn topics_behind(image: &Image, holder: RecordHolder<'_>) -> BTreeSet<String> {
    let mut all = origins(image, holder);
    let views: Vec<_> = all.iter().filter_map(|name| image.topic(name)).filter(|it| it.view_of.is_some()).collect();
    for view in views {
        let input = &image.source(view).name;
        all.append(&mut origins(image, RecordHolder::Topic(input)));
        for attachment in &view.attachments {
            all.append(&mut origins(image, RecordHolder::Plugin { input, attachment }));
        }
    }
    all
}

/// Records nothing.
#[derive(Clone, Copy, Debug)]
pub struct NoAudit;

impl Audit for NoAudit {
    fn record(&self, _: Event<'_>) {}
}
