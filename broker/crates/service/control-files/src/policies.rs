//! Plans policy files, and lists, rolls back and deletes policies.

mod dead_letters;
mod effects;

use super::FileService;
use super::describe::stored_traits;
use millrace_access::{Caller, Operation, Resource, Right, rights};
use millrace_api::{ApplyRequest, ConnectorRollback, ErrorKind, PlanAnswer, PolicyInfo, TopicPolicy};
use millrace_cluster::ProposeError;
use millrace_config::{FileLocation, Problems};
use millrace_control::requests::refusal;
use millrace_control::rollout::{confirm, share};
use millrace_control::{ControlError, required};
use millrace_control_plan::planner::refused;
use millrace_control_plan::{
    Differences, FileGuard, Plan, check_version, component, is_known_to_hide, narrow_grants, refuse_omissions,
    resolved, take_needs,
};
use millrace_files::policy::{PolicyFile, parse_policies};
use millrace_metadata::{Command, FaultPolicy, Image, Plugin, Policy, StoredPolicy};
use millrace_model::{IntoOrdered as _, Message, message};
use millrace_plugins::{Kind, traits_of};
use std::collections::BTreeMap;

/// Returns the metadata after the commands of a plan, or their refusal as a problem at this place.
pub(super) fn try_plan(plan: &Plan, image: &Image, place: &FileLocation) -> Result<Image, Problems> {
    let (after, outcome) = image.apply(image.index() + 1, &Command::All(plan.commands.clone()));
    outcome.map(|_| after).map_err(|error| place.problem(&error).into())
}

/// Returns the name under which a plan starts the plugins of a policy. No topic can have it.
pub(super) fn subject_of(policy: &Policy) -> String {
    format!("policy/{}", policy.name)
}

/// Returns the policies that a plan adds or changes.
pub(super) fn planned_policies(plan: &Plan) -> impl Iterator<Item = &Policy> {
    plan.commands.iter().filter_map(|command| match command {
        Command::SetPolicy { policy, .. } => policy.as_deref(),
        _ => None,
    })
}

/// Adds the command and the differences that replace the policy with a name.
fn add_change(plan: &mut Plan, image: &Image, name: &str, new: Option<&Policy>) {
    let stored = image.policy(name);
    let subject = format!("policy {name}");
    let mut differences = Differences::of(&subject);
    differences.policy([stored.map(|stored| &*stored.policy), new]);
    plan.differences.extend(differences.all);
    let seen = stored.map_or(0, |stored| stored.generation);
    plan.commands.push(Command::SetPolicy { name: name.to_owned(), policy: new.cloned().map(Box::new), seen });
}

impl FileService {
    /// Adds the policy files of a request to a plan that has its topics.
    pub(super) async fn plan_policies(
        &self,
        caller: &Caller,
        request: &ApplyRequest,
        image: &Image,
        plan: &mut Plan,
    ) -> Result<(), ControlError> {
        for mut file in parse_policies(&request.files).map_err(Problems::of_request)? {
            let name = file.name.value.clone();
            self.authorize_policy(caller, Operation::Describe, &name)?;
            let present = image.policy(&name).map(|stored| &*stored.policy);
            let (mut policy, entries) = self.policy_of(caller, request, image, &mut file).await?;
            let keeps_owner = file.owner.as_ref().is_none_or(|named| named.describes(policy.owner()));
            if present == Some(&policy) && keeps_owner {
                continue;
            }
            self.guard.require(caller, &self.rights_for(caller, image, &name, Some(&policy)))?;
            let owner = match &file.owner {
                Some(named) => FileGuard(&self.guard).named_owner(caller, named)?,
                None => self.guard.authorizer().owner(caller).filter(|_| !self.is_administrator(caller)),
            };
            policy.attachments.iter_mut().for_each(|attachment| attachment.owner.clone_from(&owner));
            self.add_registrations(caller, entries, plan)?;
            self.check_plugins_of(&file, &policy).await?;
            add_change(plan, image, &name, Some(&policy));
            let after = try_plan(plan, image, &file.name.place)?;
            self.check_dead_letters_of_policy(&policy, &after, &file.name.place, plan).await?;
            self.add_effects(caller, &policy, &after, plan).await;
        }
        Ok(())
    }

    /// Adds the commands that put the components of a file into the plugin store.
    pub(super) fn add_registrations(
        &self,
        caller: &Caller,
        entries: Vec<Plugin>,
        plan: &mut Plan,
    ) -> Result<(), ControlError> {
        for entry in entries {
            self.guard.authorize(caller, Operation::Write, Resource::plugin(&entry.name))?;
            plan.commands.push(Command::RegisterPlugin(entry));
        }
        Ok(())
    }

    fn is_administrator(&self, caller: &Caller) -> bool {
        self.guard.may(caller, Operation::Alter, Resource::CLUSTER)
    }

    fn authorize_policy(&self, caller: &Caller, operation: Operation, name: &str) -> Result<(), ControlError> {
        if self.is_administrator(caller) {
            Ok(())
        } else {
            self.guard.authorize(caller, operation, Resource::policy(name))
        }
    }

    /// Returns the rights that a caller needs to replace the policy with a name.
    fn rights_for(&self, caller: &Caller, image: &Image, name: &str, new: Option<&Policy>) -> Vec<Right> {
        let old = image.policy(name).map(|stored| &*stored.policy);
        let is_administrator = self.is_administrator(caller);
        let mut rights = rights::of_policy(image, is_administrator, old, new);
        // It could rename the fields that the later policy hides, or keep them in its dead letters.
        let can_expose = |new: &&Policy| new.changes_records || new.dead_letters().next().is_some();
        if let Some(new) = new.filter(can_expose).filter(|_| !is_administrator) {
            let is_later = |other: &Policy| other.name != name && other.rank() > (true, new.order, name);
            let later =
                image.policies().filter(|other| is_later(other) && new.topics.iter().any(|topic| other.matches(topic)));
            let right = |other: &Policy| Right::new(Operation::Alter, Resource::policy(&other.name));
            rights.extend(later.map(|other| right(other).needed_for("a policy that runs before it; or raise `order`")));
        }
        rights
    }

    /// Returns the policy of a file with its present owner, and the entries that the plugin store lacks for it.
    async fn policy_of(
        &self,
        caller: &Caller,
        request: &ApplyRequest,
        image: &Image,
        file: &mut PolicyFile,
    ) -> Result<(Policy, Vec<Plugin>), ControlError> {
        let name = &file.name.value;
        let stored = image.policy(name).map(|stored| &stored.policy);
        let present = stored.map_or(&[][..], |policy| &policy.attachments);
        let mut policy = Policy {
            name: name.clone(),
            topics: file.topics.clone(),
            except: file.except.clone(),
            order: file.order,
            attachments: Vec::new(),
            changes_records: false,
        };
        let mut entries = Vec::new();
        let uploads = &request.components;
        for plugin in &mut file.plugins {
            let (reference, _) = component(&plugin.component, image, uploads, self.builtins).map_err(Problems::from)?;
            take_needs(plugin, self.store.runtime_needs(reference.hash).await);
            let found = resolved(name, plugin, &policy.attachments, present, image, uploads, self.builtins);
            let (mut attachment, entry) = found.map_err(Problems::from)?;
            attachment.owner = stored.and_then(|policy| policy.owner().cloned());
            policy.changes_records |= !self.is_filter(attachment.plugin.hash).await?;
            policy.attachments.push(attachment);
            entries.extend(entry);
        }

        // A plugin gets its secrets when it starts, so that needs the rights for the change.
        let may_upload = |entry: &Plugin| self.guard.may(caller, Operation::Write, Resource::plugin(&entry.name));
        let may_start = self.guard.has(caller, &self.rights_for(caller, image, name, Some(&policy)))
            && entries.iter().all(may_upload);
        let subject = subject_of(&policy);
        for (plugin, attachment) in file.plugins.iter().zip(&mut policy.attachments) {
            if let Some(declared) = stored_traits(present, attachment) {
                attachment.declared = declared;
            } else if may_start && let Some(description) = self.store.describe(&subject, attachment).await {
                attachment.declared = traits_of(&description, &attachment.config).into();
            }
            narrow_grants(&*self.store, plugin, attachment).await;
        }
        Ok((policy, entries))
    }

    async fn is_filter(&self, hash: millrace_metadata::ContentHash) -> Result<bool, ControlError> {
        Ok(required(&self.plugins)?.components().plugin(hash).await?.kind() == Some(Kind::Filter))
    }

    /// Starts each plugin once, and refuses the fault policies with which a record would keep what the policy hides.
    async fn check_plugins_of(&self, file: &PolicyFile, policy: &Policy) -> Result<(), Problems> {
        let subject = subject_of(policy);
        let mut problems = Vec::new();
        let mut masks = Vec::new();
        for (plugin, attachment) in file.plugins.iter().zip(&policy.attachments) {
            if let Err(error) = self.store.check(&subject, attachment).await {
                problems.push(refused(plugin, &error));
                continue;
            }
            let name = &attachment.plugin.name;
            let place = &plugin.component.place;
            // A mask with the same dead-letter topic accepts that this topic gets the records as they were produced.
            let letters = attachment.dead_letters();
            if letters.is_some() && masks.iter().any(|of_mask| *of_mask != letters) {
                problems.push(place.problem(message!(
                    "the dead letters of {name} would have in clear text what an earlier plugin hides, because they are \
                     the records as producers send them; choose another on-fault"
                )));
            }
            let effects = self.store.effects(&subject, attachment).await.ok().flatten();
            if is_known_to_hide(attachment, effects.as_ref()) {
                masks.push(letters);
                if attachment.on_fault == FaultPolicy::Pass {
                    problems.push(place.problem(message!(
                        "with on-fault = \"pass\", a record on which {name} fails keeps its hidden fields in clear text; \
                         choose another on-fault"
                    )));
                }
            }
        }
        Problems::check(problems)
    }

    /// Starts the plugins of a plan's policies once on all other brokers.
    pub(super) async fn check_policies_elsewhere(&self, plan: &Plan) -> Result<(), ControlError> {
        for policy in Vec::from_iter(planned_policies(plan)) {
            for attachment in &policy.attachments {
                let checked = self.store.check_elsewhere(&subject_of(policy), attachment).await;
                let topic = format!("the policy {}", policy.name);
                checked.map_err(|error| ControlError::DoesNotStart { topic, error })?;
            }
        }
        Ok(())
    }

    /// Waits until all running brokers follow the hooks and the policies of a plan that was applied.
    pub(super) async fn confirm_policies_and_hooks(&self, plan: &Plan) -> Result<(), ControlError> {
        let is_for_all = |command: &Command| matches!(command, Command::SetPolicy { .. } | Command::PutHook(_));
        if !plan.commands.iter().any(is_for_all) {
            return Ok(());
        }
        self.store.metadata_propagated().await;
        // A broker confirms a topic only when all its partitions follow the metadata, so one topic of each is enough.
        let mut witnesses = BTreeMap::new();
        let image = self.metadata.image();
        for topic in image.topics().filter(|topic| topic.policy_generation > 0 && topic.attachments.is_empty()) {
            witnesses.extend(
                topic.partitions.iter().flat_map(|partition| &partition.replicas).map(|node| (*node, topic.id)),
            );
        }
        let is_changed = |topic: &&std::sync::Arc<millrace_metadata::Topic>| {
            !topic.attachments.is_empty() && planned_policies(plan).any(|policy| policy.reaches(topic))
        };
        let with_plugins = image.topics().filter(is_changed).map(|topic| topic.id);
        let topics = witnesses.into_values().chain(with_plugins).into_set();
        confirm(&*self.metadata, &*self.store, Vec::from_iter(topics)).await
    }

    /// Returns the policies that the caller may describe, sorted by name.
    pub fn policies(&self, caller: &Caller) -> Result<Vec<PolicyInfo>, ControlError> {
        self.guard.admit(caller)?;
        let image = self.metadata.image();
        let visible = image.policies().filter(|policy| self.guard.may_describe_policy(caller, &policy.name));
        let describe = |policy: &Policy| {
            let TopicPolicy { name, plugins } = policy.into();
            let reach = self.reach_of(caller, policy, &image);
            PolicyInfo {
                name,
                topics: policy.topics.clone(),
                except: policy.except.clone(),
                order: policy.order,
                plugins,
                reach,
            }
        };
        Ok(visible.map(|policy| describe(policy)).collect())
    }

    /// Deletes a policy. The records that it has changed stay as they are.
    pub async fn delete_policy(&self, caller: &Caller, name: &str) -> Result<(), ControlError> {
        self.authorize_policy(caller, Operation::Delete, name)?;
        let image = self.metadata.image();
        stored_policy(&image, name)?;
        self.guard.require(caller, &self.rights_for(caller, &image, name, None))?;
        let mut plan = Plan::default();
        add_change(&mut plan, &image, name, None);
        self.commit_policy(caller, "delete-policy", name, &plan).await
    }

    /// Gives a policy the topics and the plugins that it had before its last change. A second rollback undoes the first.
    pub async fn roll_back_policy(
        &self,
        caller: &Caller,
        name: &str,
        request: &ConnectorRollback,
    ) -> Result<PlanAnswer, ControlError> {
        self.authorize_policy(caller, Operation::Alter, name)?;
        let image = self.metadata.image();
        let refuse = |reason: Message| ControlError::Rollback { topic: format!("the policy {name}"), reason };
        let previous = stored_policy(&image, name)?.previous.as_deref();
        let mut policy = previous.ok_or_else(|| refuse("it has not been changed".into()))?.clone();
        self.guard.require(caller, &self.rights_for(caller, &image, name, Some(&policy)))?;
        if !self.is_administrator(caller) {
            let owner = self.guard.authorizer().owner(caller);
            policy.attachments.iter_mut().for_each(|attachment| attachment.owner.clone_from(&owner));
        }

        let mut plan = Plan::default();
        add_change(&mut plan, &image, name, Some(&policy));
        let (after, outcome) = image.apply(image.index() + 1, &plan.command(&image));
        outcome.map_err(ProposeError::Refused)?;
        for attachment in &policy.attachments {
            self.store.check(&subject_of(&policy), attachment).await.map_err(|error| refuse(Message::of(&error)))?;
        }
        let nowhere = FileLocation::file("");
        let checked = self.check_dead_letters_of_policy(&policy, &after, &nowhere, &mut plan).await;
        checked.map_err(|problems| refuse(Message::join(problems.iter().map(|problem| &problem.reason), "; ")))?;
        self.add_effects(caller, &policy, &after, &mut plan).await;
        self.add_hazards(caller, &image, &mut plan).await;
        let version = plan.version(&image);
        if !request.dry_run {
            check_version(request.expect.as_deref(), &version)?;
            if !request.allow_removal {
                refuse_omissions(&plan.hazards, "policy rollback")?;
            }
            share(&*self.store, policy.attachments.iter().map(|attachment| attachment.plugin.hash).into_set()).await?;
            self.check_policies_elsewhere(&plan).await?;
            self.commit_policy(caller, "rollback-policy", name, &plan).await?;
        }
        Ok(PlanAnswer { version: Some(version), ..plan.into() })
    }

    async fn commit_policy(&self, caller: &Caller, action: &str, name: &str, plan: &Plan) -> Result<(), ControlError> {
        self.metadata.propose(Command::All(plan.commands.clone())).await?;
        let change = self.guard.changed(caller, action, name);
        tracing::info!(parent: &change, policy = name, action, "policy changed");
        self.confirm_policies_and_hooks(plan).await
    }
}

fn stored_policy<'a>(image: &'a Image, name: &str) -> Result<&'a StoredPolicy, ControlError> {
    let reason = || message!("there is no policy {name:.250}; `millrace policy list` shows them");
    image.policy(name).ok_or_else(|| refusal(ErrorKind::NotFound, reason()))
}
