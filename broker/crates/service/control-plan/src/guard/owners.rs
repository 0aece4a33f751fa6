//! The owners that files name. Only an administrator of the cluster may name another one than the present owner or itself.

use super::FileGuard;
use crate::Desired;
use millrace_access::{Caller, Operation, Resource, Right, rights};
use millrace_control::ControlError;
use millrace_files::owner::NamedOwner;
use millrace_metadata::Image;
use millrace_metadata::security::Owner;
use std::net::Ipv4Addr;

impl FileGuard<'_> {
    /// Gives the plugins of a topic the owners that its file names. Their other changes have been authorized.
    pub fn name_owners(&self, caller: &Caller, image: &Image, topic: &mut Desired) -> Result<(), ControlError> {
        let name = &topic.file.name.value;
        let present = image.topic(name).map_or(&[][..], |topic| &topic.attachments);
        for (plugin, attachment) in topic.file.plugins.iter().zip(&mut topic.attachments) {
            let Some(named) = &plugin.owner else { continue };
            let is_kept = present.contains(attachment);
            if is_kept && named.describes(attachment.owner.as_ref()) {
                continue;
            }
            let owner = self.named_owner(caller, named)?;
            if is_kept && owner != attachment.owner {
                // Another owner is a change of the plugin like any other.
                self.authorize_topic(caller, Operation::AlterConfigs, name)?;
                self.authorize_source(caller, Operation::Read, (image, name))?;
                self.require(caller, &rights::of_attachment(image, name, rights::input(image, name), attachment))?;
            }
            attachment.owner = owner;
        }
        Ok(())
    }

    /// Returns the owner of something that is new or changed, or whose owner changes. `None` stands for the node.
    pub fn named_owner(&self, caller: &Caller, named: &NamedOwner) -> Result<Option<Owner>, ControlError> {
        // Users who name themselves get the groups and the address that they have now, as they would without the key.
        if is_caller(named, caller) && !self.may(caller, Operation::Alter, Resource::CLUSTER) {
            return Ok(self.authorizer().owner(caller));
        }
        let purpose = "naming another owner; without the key `owner`, whoever changes something owns it";
        self.require(caller, &[Right::new(Operation::Alter, Resource::CLUSTER).needed_for(purpose)])?;
        let NamedOwner::Client { principal, groups, host } = named else { return Ok(None) };
        let host = host.or(caller.client().map(|client| client.host)).unwrap_or(Ipv4Addr::LOCALHOST.into());
        Ok(Some(Owner { principal: principal.clone(), groups: groups.clone(), host }))
    }
}

fn is_caller(named: &NamedOwner, caller: &Caller) -> bool {
    let (NamedOwner::Client { principal, groups, .. }, Some(client)) = (named, caller.client()) else { return false };
    *principal == client.principal && groups.iter().all(|group| client.groups.contains(group))
}
