//! Plans hook files, and lists and deletes hooks.

use super::FileService;
use millrace_access::{Caller, Operation, Resource, rights};
use millrace_api::{ApplyRequest, ErrorKind, HookInfo};
use millrace_config::Problems;
use millrace_control::requests::refusal;
use millrace_control::{ControlError, required};
use millrace_control_plan::{Differences, Plan, resolved, take_needs, unusable_grants};
use millrace_files::hook::{HookFile, parse_hooks};
use millrace_metadata::{Command, Hook, HookKind, HookLimits, Image, Plugin};
use millrace_model::{Message, message};

impl FileService {
    /// Returns the plan for the hook files of a request. It starts each new or changed hook once.
    pub(super) async fn plan_hooks(
        &self,
        caller: &Caller,
        request: &ApplyRequest,
        image: &Image,
    ) -> Result<Plan, ControlError> {
        let mut plan = Plan::default();
        for mut file in parse_hooks(&request.files).map_err(Problems::of_request)? {
            if !self.guard.may(caller, Operation::DescribeConfigs, Resource::CLUSTER) {
                self.guard.require(caller, &rights::of_hook(None))?;
            }
            let (hook, entry) = self.hook_of(request, image, &mut file).await?;
            let present = image.hook(&hook.name).map(AsRef::as_ref);
            if present == Some(&hook) {
                continue;
            }
            self.guard.require(caller, &rights::of_hook(Some(&hook)))?;
            self.add_registrations(caller, Vec::from_iter(entry), &mut plan)?;
            plan.commands.push(Command::PutHook(Box::new(hook.clone())));
            super::policies::try_plan(&plan, image, &file.name.place)?;
            self.check_hook(request, image, &file, &hook, &mut plan).await?;

            let subject = format!("hook {}", hook.name);
            let mut differences = Differences::of(&subject);
            differences.hook([present, Some(&hook)]);
            plan.differences.extend(differences.all);
        }
        Ok(plan)
    }

    /// Returns the hook of a file, and the entry of its plugin for the store if that has none yet.
    async fn hook_of(
        &self,
        request: &ApplyRequest,
        image: &Image,
        file: &mut HookFile,
    ) -> Result<(Hook, Option<Plugin>), ControlError> {
        let name = &file.name.value;
        let present = image.hook(name).map(|hook| hook.as_attachment());
        let found = resolved(name, &file.plugin, &[], present.as_slice(), image, &request.components, self.builtins);
        let (attachment, entry) = found.map_err(Problems::from)?;
        let place = file.plugin.component.place.clone();
        let component = required(&self.plugins)?.components().plugin(attachment.plugin.hash).await;
        let component = component.map_err(|error| Problems::from(place.problem(error)))?;
        let Some(kind) = component.hook_kind() else {
            let reason = message!(
                "{} is no hook, because it exports none of admit, authenticate, authorize and secrets; attach it in a topic, \
                 policy or connector file",
                attachment.plugin.name
            );
            return Err(Problems::from(place.problem(reason)).into());
        };
        take_needs(&mut file.plugin, component.runtime_needs());
        let [time_ms, wait_ms, cache_ms] = [file.plugin.time, file.wait, file.cache]
            .map(|duration| u32::try_from(duration.as_millis()).unwrap_or(u32::MAX));
        let hook = Hook {
            name: name.clone(),
            kind,
            plugin: attachment.plugin,
            config: attachment.config,
            grants: attachment.grants,
            limits: HookLimits { memory_bytes: file.plugin.memory, time_ms, wait_ms },
            cache_ms: cache_ms.into(),
        };
        Ok((hook, entry.map(|entry| Plugin { hook: Some(kind), ..entry })))
    }

    /// Refuses a hook that would be ignored or does not start, and adds warnings about one that may be.
    async fn check_hook(
        &self,
        request: &ApplyRequest,
        image: &Image,
        file: &HookFile,
        hook: &Hook,
        plan: &mut Plan,
    ) -> Result<(), ControlError> {
        let name = &hook.name;
        let place = &file.name.place;
        let has_authorizer = self.guard.authorizer().is_on();
        match hook.kind {
            HookKind::Authorize if !has_authorizer => {
                let reason = "this node lets everybody do everything, so it would not ask the hook; first turn on the \
                              authorizer in its node file, as `millrace security init` does";
                return Err(Problems::from(place.problem(reason)).into());
            }
            HookKind::Authenticate
                if !has_authorizer && image.brokers().all(|broker| broker.registration.listeners.is_empty()) =>
            {
                plan.warnings.push(message!(
                    "Kafka's clients do not log in to this cluster, so the hook {name} is not asked about them; add a \
                     listener with SASL or with client certificates to the node file"
                ));
            }
            HookKind::Admit if has_authorizer && image.hook(name).is_none() => {
                plan.warnings
                    .push(message!("the hook {name} is not asked about super users, so try it as another user"));
            }
            HookKind::Secrets if image.hook(name).is_none() => {
                // A plan starts the plugins of the other files, and these get secrets only from a hook that is attached.
                let reference = format!("${{{name}:");
                let mut others = request.files.iter().filter(|other| other.file != place.file);
                if let Some(user) = others.find(|other| other.text.contains(&reference)) {
                    let reason = message!(
                        "{} needs secrets of this hook, which is not attached yet; first run `millrace apply {}`",
                        user.file,
                        place.file
                    );
                    return Err(Problems::from(place.problem(reason)).into());
                }
            }
            _ => {}
        }
        if let Err(failure) = required(&self.plugins)?.check_hook(hook).await {
            let reason = message!("the hook {name} does not start: {}", Message::from(failure.0.clone()));
            return Err(Problems::from(file.place_of_failure(&failure.0).problem(reason)).into());
        }
        // A hook always has the clock and random numbers, so only its other grants can be needless.
        if hook.grants != Default::default()
            && let Some(imports) = self.store.imports(hook.plugin.hash).await
        {
            plan.warnings.extend(unusable_grants(&file.plugin, &hook.plugin.name, &imports));
        }
        Ok(())
    }

    /// Returns all hooks, in the order in which those of one kind are asked.
    pub fn hooks(&self, caller: &Caller) -> Result<Vec<HookInfo>, ControlError> {
        self.guard.authorize(caller, Operation::DescribeConfigs, Resource::CLUSTER)?;
        Ok(self.metadata.image().hooks().map(|hook| hook.as_ref().into()).collect())
    }

    /// Deletes a hook. Returns when all running nodes know that.
    pub async fn delete_hook(&self, caller: &Caller, name: &str, allow_removal: bool) -> Result<(), ControlError> {
        self.guard.require(caller, &rights::of_hook(None))?;
        let image = self.metadata.image();
        if image.hook(name).is_none() {
            let reason = message!("there is no hook {name:.250}; `millrace hook list` shows them");
            return Err(refusal(ErrorKind::NotFound, reason));
        }
        let users = millrace_plugins::users_of_secrets(&image, name);
        if let Some(first) = users.first().filter(|_| !allow_removal) {
            let others = if users.len() > 1 { message!(" and {} more", users.len() - 1) } else { Message::default() };
            let reason = message!(
                "without the secrets of the hook {name}, {first}{others} would fail at the next start; remove the \
                 references ${{{name}:…}} first, apply a corrected hook file, or add --allow-removal"
            );
            return Err(refusal(ErrorKind::Conflict, reason));
        }
        self.metadata.propose(Command::RemoveHook { name: name.to_owned() }).await?;
        let change = self.guard.changed(caller, "delete-hook", name);
        tracing::info!(parent: &change, hook = name, "hook deleted");
        self.store.metadata_propagated().await;
        Ok(())
    }
}
