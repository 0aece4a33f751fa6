//! The access files of a node that starts. They are applied only in a cluster that has never had a user, an ACL, a role or a quota, whether
//! or not it has topics. So a restart with an old file brings no revoked right back.

use super::AccessService;
use futures::future::BoxFuture;
use millrace_access::Caller;
use millrace_cluster::ProposeError;
use millrace_control::ControlError;
use millrace_control_plan::Plan;
use millrace_files::topic::SourceFile;
use millrace_metadata::Command;

impl AccessService {
    /// Applies access files, or logs how they differ from the metadata.
    ///
    /// # Errors
    /// Fails if the files cannot be applied to a new cluster. Any other cluster starts with what it has.
    pub fn access_at_start<'a>(
        &'a self,
        caller: &'a Caller,
        files: &'a [SourceFile],
        is_new_cluster: bool,
    ) -> BoxFuture<'a, Result<(), ControlError>> {
        Box::pin(async move {
            if files.is_empty() {
                return Ok(());
            }
            let (image, mut plan) = (self.metadata.image(), Plan::default());
            let is_first = image.security().revision == 0;
            if let Err(error) = self.plan_access(caller, files, &image, &mut plan).await {
                if is_first && is_new_cluster {
                    return Err(error);
                }
                tracing::error!(error = ?error.to_string(), "users, ACLs and quotas stay as they are");
                return Ok(());
            }
            let differences = Vec::from_iter(plan.differences.iter().map(super::audited));
            if !is_first {
                differences
                    .iter()
                    .for_each(|difference| tracing::warn!(difference, "an access file differs from the cluster"));
                if !differences.is_empty() {
                    tracing::warn!("users, ACLs and quotas stay as they are; run millrace apply to change them");
                }
                return Ok(());
            }
            match self.metadata.propose(Command::All(plan.commands)).await {
                Ok(()) => {}
                // Another node has applied its files at the same time. They may be other ones.
                Err(ProposeError::Refused(_)) if self.metadata.image().security().revision > 0 => {
                    return self.access_at_start(caller, files, false).await;
                }
                Err(error) => return Err(error.into()),
            }
            differences.iter().for_each(|difference| drop(self.guard.changed(caller, "apply", difference)));
            plan.warnings
                .iter()
                .for_each(|warning| tracing::warn!(warning = warning.as_str(), "about the access files"));
            tracing::info!(files = files.len(), differences = differences.len(), "access files applied");
            Ok(())
        })
    }
}
