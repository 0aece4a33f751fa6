//! Lists that clients cannot write to this node.

use super::INTERVAL;
use millrace_model::ProblemSubject;
use millrace_problems::Code;
use millrace_server::Context;
use std::sync::Arc;

/// Keeps the problem current until it is dropped. Its subject is the node, because subjects are labels of a metric, and
/// clients choose their ids.
pub async fn watch_writes(context: Arc<Context>) {
    let slot = context.cluster.problems().slot(Code::WritesStalled, ProblemSubject::node(context.node));
    loop {
        tokio::time::sleep(INTERVAL).await;
        match context.stalled_writes.check() {
            Some((cause, next_step)) => slot.report(cause, next_step),
            None => slot.clear(),
        }
    }
}
