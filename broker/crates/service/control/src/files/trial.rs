//! Plans the files of a trial, which are not applied.

use super::FileService;
use super::grants::settle_grants;
use super::schemas::SchemaPlan;
use crate::ControlError;
use crate::plan::{Desired, Plan};
use crate::records::read::invalid;
use millrace_access::{Caller, rights};
use millrace_api::ApplyRequest;
use millrace_files::topic::parse_all;
use millrace_metadata::{Command, Image};

impl FileService {
    /// Checks files as a plan does, but starts no plugin. Returns the topics of the file of `name`, and the metadata after an apply.
    pub(crate) async fn plan_trial(
        &self,
        caller: &Caller,
        name: &str,
        request: &ApplyRequest,
    ) -> Result<(Vec<Desired>, Image), ControlError> {
        let (image, files) = (self.metadata.image(), parse_all(&request.files)?);
        if files.iter().all(|file| file.name.value != name) {
            return Err(invalid(format!("no file describes the topic {name}; give its [topic] this name")));
        }
        let (mut desired, SchemaPlan { image: with_schemas, .. }) = self.desired(caller, request, &image).await?;
        settle_grants(&*self.store, &mut desired, &image).await;
        desired.iter_mut().try_for_each(|topic| self.guard.authorize_changes(caller, &image, topic))?;
        let mut plan = Plan::new(&desired, &with_schemas, self.defaults, self.state_limits, &*self.random)?;
        self.schemas.check_types(&desired, &with_schemas, &mut plan).await?;
        desired.retain(|topic| rights::topic_of_file(&topic.file.name.value) == name);
        // The caller sees the results, so it needs the rights of the plugins that are in force, too.
        for topic in &desired {
            let of = |attachment| {
                rights::of_attachment(&image, &topic.file.name.value, rights::input(&image, name), attachment)
            };
            topic.attachments.iter().try_for_each(|attachment| self.guard.require(caller, &of(attachment)))?;
        }
        Ok((desired, with_schemas.apply(with_schemas.index() + 1, &Command::All(plan.commands)).0))
    }
}
