//! Stops the plugins of a pipeline while the owner of one of them lacks a right that it needs, or while a change of
//! another topic has overridden one. Also audits what they read for their owners.

use crate::{NodeAccess, Options, Plugins};
use millrace_access::hooks::HookFailure;
use millrace_access::{Caller, KeptDecision, Operation, Right, rights};
use millrace_metadata::{Attachment, Image};
use millrace_model::{Message, ProblemSubject, message};
use millrace_problems::{Code, Probe, Slot};
use millrace_shares::Tenant;
use std::sync::Arc;

/// The attachments of a pipeline that have an owner, or use other topics. The problem ends with it.
#[derive(Debug)]
pub(super) struct Owners {
    node: Option<NodeAccess>,
    topic: String,
    /// All attachments of the pipeline.
    attachments: Arc<[Attachment]>,
    decision: KeptDecision,
    problem: Slot,
}

fn uses_other_topics(attachment: &Attachment) -> bool {
    attachment.follow.is_some() || attachment.lookup_table().is_some() || attachment.dead_letters().is_some()
}

fn can_be_stopped(attachment: &&Attachment) -> bool {
    attachment.owner.is_some() || uses_other_topics(attachment)
}

impl Owners {
    /// Returns `None` if nothing can stop these attachments.
    pub fn new(options: &Options, topic: &str, attachments: &Arc<[Attachment]>) -> Option<Arc<Self>> {
        let first = attachments.iter().find(can_be_stopped)?;
        let subject = match &first.follow {
            Some(follow) if follow.query.is_none() => first.step_name(topic).subject(),
            _ => ProblemSubject::topic(topic),
        };
        let owners = Arc::new(Self {
            node: options.node.clone(),
            topic: topic.to_owned(),
            attachments: Arc::clone(attachments),
            decision: KeptDecision::default(),
            problem: options.problems.slot(Code::RightMissing, subject),
        });
        options.problems.add_probe(&(Arc::<Self>::clone(&owners) as _));
        Some(owners)
    }

    /// Returns the reason if the plugins must not run now.
    pub fn objection(&self) -> Option<Message> {
        self.overridden().or_else(|| self.missing_right())
    }

    /// Returns the reason if a change of another topic has stopped one of them. The metadata lists that problem.
    pub fn overridden(&self) -> Option<Message> {
        let mut dependents = self.attachments.iter().filter(|it| uses_other_topics(it)).peekable();
        dependents.peek()?;
        let image = self.node.as_ref()?.cluster.image();
        let (topic, stop) = dependents.find_map(|it| image.stop_of(&self.topic, it))?;
        Some(message!("{}; {}", stop.cause, stop.next_step(topic)))
    }

    fn missing_right(&self) -> Option<Message> {
        self.attachments.iter().find(|it| it.owner.is_some())?;
        let authority = self.node.as_ref().and_then(|node| Some((node.authorizer.get()?, &node.cluster)));
        let Some((authorizer, cluster)) = authority else {
            return Some("the node is still starting".into());
        };
        let image = cluster.image();
        let of_one = |attachment: &Attachment| {
            let needed = rights::of_attachment(&image, &self.topic, rights::input(&image, &self.topic), attachment);
            Some((Caller::from(attachment.owner.as_ref()?), needed))
        };
        let needs = || self.attachments.iter().filter_map(of_one).collect();
        let denied = self.decision.get(authorizer, &image, needs).err()?;
        Some(message!("the owner {denied}", denied = denied.message()))
    }

    /// Records that the plugins get records, as far as the reads of their topics are audited.
    pub fn audit_reads(&self) {
        let Some(node) = &self.node else { return };
        let image = node.cluster.image();
        let Some(authorizer) = node.authorizer.get().filter(|it| it.audits_reads(&image)) else { return };
        for attachment in self.attachments.iter().filter(can_be_stopped) {
            let owner = attachment.owner.as_ref().map_or(Caller::Node(node.cluster.node_id()), Caller::from);
            authorizer.audit_plugin(&image, &owner, &self.topic, attachment);
        }
    }
}

/// Returns the tenant of a pipeline, which is its first owner. Without one, it is the current tenant.
pub(super) fn tenant(options: &Options, attachments: &[Attachment]) -> Tenant {
    let owner = attachments.iter().find_map(|attachment| attachment.owner.as_ref());
    owner.zip(options.node.as_ref()).map_or_else(Tenant::current, |(owner, node)| node.tenants.tenant(&owner.into()))
}

impl Plugins {
    /// Returns the reason if the owner of an attachment may not write to a topic, or create it if it is missing.
    ///
    /// # Errors
    /// Fails if a hook gives no answer, which says nothing about the record that names the topic.
    pub fn objection_to_output(
        &self,
        image: &Image,
        attachment: &Attachment,
        name: &str,
    ) -> Result<Option<Message>, HookFailure> {
        let authorizer = self.0.options.node.as_ref().and_then(|node| node.authorizer.get());
        let Some((owner, authorizer)) = attachment.owner.as_ref().map(Caller::from).zip(authorizer) else {
            return Ok(None);
        };
        let mut needed = vec![Right::topic(Operation::Write, name)];
        needed.extend(image.topic(name).is_none().then(|| Right::topic(Operation::Create, name)));
        let began = tokio::time::Instant::now();
        let Err(denied) = authorizer.require(image, &owner, &needed) else { return Ok(None) };
        authorizer.is_undecided(|| owner, began).map_or_else(|| Ok(Some(message!("the owner {denied}"))), Err)
    }
}

impl Probe for Owners {
    fn check(&self) {
        match self.missing_right() {
            Some(reason) => self.problem.report(
                message!("processing has stopped, because {reason}"),
                "grant the missing right, and processing continues automatically. Alternatively, a user who has the \
                 right can take over this owner's plugins on the topic, by changing a setting of each of them and \
                 applying the topic file",
            ),
            None => self.problem.clear(),
        }
    }
}
