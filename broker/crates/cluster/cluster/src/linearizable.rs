//! Lets the controller read the metadata as of one moment, without an entry in the log.
//!
//! An image from [`ClusterHandle::committed_image`] has all commands that were committed before the call, if
//! [`ClusterHandle::confirm_controller`] returns the same term before and after it.

use super::handle::ClusterHandle;
use futures::future::BoxFuture;
use millrace_metadata::Image;
use std::sync::Arc;

impl ClusterHandle {
    /// Asks a majority of the voters whether this node is the controller, and returns its term if it is. The image then has
    /// all commands that were committed before the call.
    pub fn confirm_controller(&self) -> BoxFuture<'_, Option<u64>> {
        Box::pin(async move {
            let confirmed = async {
                let committed = self.group().raft.get_read_log_id().await.ok()?.0?;
                self.image_with(committed.index).await.map(|_| committed.leader_id.term)
            };
            tokio::time::timeout(self.timeout(), confirmed).await.ok()?
        })
    }

    /// Returns an image with all commands that this node knows to be committed, or `None` if it shuts down. It asks no other
    /// node, but can wait for the disk.
    pub fn committed_image(&self) -> BoxFuture<'_, Option<Arc<Image>>> {
        Box::pin(async move {
            let committed = self.group().raft.with_raft_state(|state| state.committed.map_or(0, |entry| entry.index));
            self.image_with(committed.await.ok()?).await
        })
    }

    async fn image_with(&self, index: u64) -> Option<Arc<Image>> {
        let mut images = self.watch();
        let image = images.wait_for(|image| image.index() >= index).await.ok()?;
        Some(Arc::clone(&image))
    }
}
