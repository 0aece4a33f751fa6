//! What the owner of a mirror must be permitted in this cluster. The other cluster decides by the credentials in the config.

use super::pair::Pair;
use super::task::MirrorTask;
use millrace_access::Operation::{self, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};
use millrace_access::{Denied, Resource, Right};

/// A copy gets the records, the partitions, the configs and the log start offsets of its original.
const ON_COPY: &[Operation] = &[Write, Alter, AlterConfigs, Delete];
const ON_ORIGINAL: &[Operation] = &[Read, DescribeConfigs];

impl MirrorTask {
    /// Asks the `admit` hooks about a change of a topic in this cluster. The task's requests are those of the node, which is exempt.
    pub(super) async fn admit(
        &self,
        command: &millrace_metadata::Command,
    ) -> Result<(), millrace_topic_io::TopicError> {
        if self.settings.is_inbound {
            self.io.authorizer.admit_for_owner(self.io.cluster.image(), &self.owner.caller, command).await?;
        }
        Ok(())
    }

    /// Returns false for a topic that the mirror passes over, because it is one of this cluster that the owner may not describe.
    ///
    /// # Errors
    /// Fails if the owner may not copy it.
    pub(super) fn authorize_topic(&self, original: &str, copy: &str) -> Result<bool, Denied> {
        let image = self.io.cluster.image();
        let owner = &self.owner;
        if !self.settings.is_inbound {
            let is_seen = owner.sees(&image, &self.connector, original);
            return if is_seen { owner.check_topic(&image, ON_ORIGINAL, original).map(|()| true) } else { Ok(false) };
        }
        if image.topic(copy).is_none() {
            owner.check_topic(&image, &[Create], copy)?;
        }
        owner.check_topic(&image, ON_COPY, copy).map(|()| true)
    }

    /// Returns true if a round may copy records of a topic. Otherwise the next look at the topics names the right.
    pub(super) fn may_copy(&self, pair: &Pair) -> bool {
        let (operation, topic) = if self.settings.is_inbound { (Write, &pair.target) } else { (Read, &pair.source) };
        let may = self.owner.caller.node().is_some()
            || self.owner.has(&self.io.cluster.image(), &Right::topic(operation, &topic.name));
        if !may {
            self.outdated.notify_one();
        }
        may
    }

    /// Returns false for a group of this cluster that the owner may not describe.
    pub(super) fn sees_group(&self, group: &str) -> bool {
        self.settings.is_inbound
            || self.owner.has(&self.io.cluster.image(), &Right::new(Describe, Resource::group(group)))
    }

    /// Fails if the offsets would be committed in this cluster, and the owner may not do that.
    pub(super) fn authorize_commit(&self, group: &str) -> Result<(), Denied> {
        let needed = self.settings.is_inbound.then(|| Right::new(Read, Resource::group(group)));
        self.io.authorizer.require(&self.io.cluster.image(), &self.owner.caller, needed.as_slice())
    }

    /// Waits for `stop`, or until the owner lacks a right for the config.
    pub(super) async fn stop_or_refusal(&self, stop: impl Future<Output = ()>) {
        let mut images = self.io.cluster.watch();
        let refusal = async { while self.owner.check_config().is_ok() && images.changed().await.is_ok() {} };
        tokio::select! {
            biased;
            () = stop => {}
            () = refusal => {}
        }
    }
}
