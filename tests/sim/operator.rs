//! An operator who grows a cluster from three nodes to five and shrinks it again while faults occur. One node is drained; the other one loses
//! its disk. Another one pauses and redeploys plugins, and redrives. Each step is repeated until the metadata shows its effect.

use crate::admin::set_vote;
use crate::client::{Client, Outcome};
use crate::copies::ROUTED;
use crate::node::{Console, TOPIC, View, index_of};
use crate::pipelines;
use millrace_metadata::{Command, FollowAction, Goal, Image, Topic};
use millrace_model::NodeId;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const PAUSE: Duration = Duration::from_millis(200);

pub struct Operator {
    pub client: Client,
    pub nodes: Vec<Console>,
}

impl Operator {
    pub async fn run(mut self) -> Outcome<()> {
        let [drained, lost] = [4, 5].map(NodeId::new);
        let is_settled = |image: &Image| {
            !image.needs_spreading() && image.topics().flat_map(|topic| &topic.partitions).all(|it| !it.is_reassigned())
        };
        self.until(|image| (image.partition_count() < 5).then(Vec::new)).await;
        for node in [drained, lost] {
            self.switch(node, true);
            self.until(|image| image.broker(node).is_none().then(Vec::new)).await;
            self.vote(node, true).await;
        }
        self.until(|image| (!is_settled(image)).then(Vec::new)).await;
        self.until(|image| match image.plan_moves(&Goal::Drain(drained), Some(100), None) {
            Ok(plan) => (plan.moving > 0 || !plan.commands.is_empty()).then_some(plan.commands),
            Err(_) => Some(Vec::new()),
        })
        .await;
        self.vote(drained, false).await;
        for node in [drained, lost] {
            self.switch(node, false);
            self.vote(node, false).await;
            self.until(|image| image.broker(node).map(|_| vec![Command::UnregisterBroker { id: node }])).await;
        }
        self.until(|image| (!is_settled(image)).then(Vec::new)).await;
        Ok(())
    }

    /// Pauses the filter, the counter, the router and the enricher, gives each another limit, and resumes it.
    pub async fn redeploy(mut self) -> Outcome<()> {
        self.until(|image| image.topic(TOPIC).is_none().then(Vec::new)).await;
        for (time_ms, plugin) in (2000..).zip([(TOPIC, 0), (TOPIC, 1), (TOPIC, 2), (ROUTED[1], 0)]) {
            self.pause_and_resume(plugin, time_ms).await;
        }
        Ok(())
    }

    /// Does the same with the chain of the enricher and with the aggregates, and asks a node for a redrive after each.
    /// The records of the first redrive can fail again, because the step that refuses them is fixed later.
    pub async fn redeploy_and_redrive(mut self) -> Outcome<()> {
        self.until(|image| image.topic(TOPIC).is_none().then(Vec::new)).await;
        let [counter, join] = pipelines::merged_topics();
        for (time_ms, plugin) in (2000..).zip([(TOPIC, 2), (counter.as_str(), 0), (join.as_str(), 0)]) {
            self.pause_and_resume(plugin, time_ms).await;
            if plugin.0 != TOPIC {
                fix_step(&self.nodes).await;
            }
            let at = usize::try_from(self.client.random.below(self.nodes.len() as u64)).unwrap();
            self.nodes[at].redrive.notify_one();
        }
        Ok(())
    }

    /// Pauses the plugin at a position of a topic, gives all at the follow stage this time limit, and resumes it.
    async fn pause_and_resume(&mut self, (topic, at): (&str, usize), time_ms: u32) {
        for action in [FollowAction::Pause, FollowAction::Resume] {
            sleep(Duration::from_millis(self.client.random.below(1000))).await;
            self.until(|image| {
                let Some(topic) = image.topic(topic) else { return Some(Vec::new()) };
                let mut attachments = topic.attachments.clone();
                attachments.iter_mut().filter(|it| it.follow.is_some()).for_each(|it| it.limits.time_ms = time_ms);
                let name = topic.followers().nth(at)?.1.name.clone();
                let is_done = topic.control(&name).paused == (action == FollowAction::Pause);
                let control = Command::ControlFollower { topic: topic.id, name, action };
                (!is_done).then(|| vec![Command::SetAttachments { topic: topic.id, attachments }, control])
            })
            .await;
        }
    }

    fn switch(&self, node: NodeId, on: bool) {
        self.client.note(format!("node {node} is a member: {on}"));
        self.nodes[index_of(node)].is_member.store(on, Ordering::Relaxed);
    }

    /// Returns the running node with the newest metadata.
    fn newest(&self) -> Option<View> {
        self.nodes.iter().filter_map(Console::view).max_by_key(|view| view.cluster.image().index())
    }

    /// Proposes what `next` returns, until that is `None` for an image that has all committed changes.
    async fn until(&mut self, next: impl Fn(&Image) -> Option<Vec<Command>>) {
        loop {
            sleep(PAUSE).await;
            let Some(view) = self.newest() else { continue };
            let Some(commands) = next(&view.cluster.image()) else {
                // The nodes with newer metadata may be down.
                let confirmed = timeout(10 * PAUSE, view.cluster.propose(Command::BARRIER)).await;
                if matches!(confirmed, Ok(Ok(_))) && next(&view.cluster.image()).is_none() {
                    return;
                }
                continue;
            };
            for command in commands {
                drop(timeout(10 * PAUSE, view.cluster.propose(command)).await);
            }
        }
    }

    async fn vote(&mut self, node: NodeId, votes: bool) {
        // A node also knows changes that are not committed, so all must agree.
        let knows = |console: &Console| console.view().is_some_and(|it| it.cluster.voters().contains(&node) == votes);
        while !self.nodes[..3].iter().all(knows) {
            drop(set_vote(&mut self.client, node.get(), Some(votes)).await);
            sleep(PAUSE).await;
        }
    }
}

/// Returns the work that resumes a plugin, if one is paused. A pause for which the operator has stopped waiting can take effect after its resumption.
pub fn resume_again(views: &[View]) -> Option<impl Future<Output = Outcome<()>> + use<>> {
    let cluster = views.first()?.cluster.clone();
    let paused = |topic: &Topic| Some((topic.id, topic.controls.iter().find(|(_, it)| it.paused)?.0.clone()));
    let (topic, name) = cluster.image().topics().find_map(|topic| paused(topic))?;
    let resume = Command::ControlFollower { topic, name, action: FollowAction::Resume };
    Some(async move {
        drop(timeout(10 * PAUSE, cluster.propose(resume)).await);
        Ok(())
    })
}

/// Tries once to fix the step that refuses all records.
async fn fix_step(nodes: &[Console]) {
    let views = Vec::from_iter(nodes.iter().filter_map(Console::view));
    if let Some(command) = pipelines::fix(&views) {
        drop(timeout(10 * PAUSE, views[0].cluster.propose(command)).await);
    }
}

/// Fixes that step and asks for a redrive, because those of the operator may have failed or come too early.
pub async fn redrive_again(nodes: Vec<Console>) -> Outcome<()> {
    fix_step(&nodes).await;
    nodes[0].redrive.notify_one();
    // The nodes are compared meanwhile, which needs a moment without open transactions.
    sleep(10 * PAUSE).await;
    Ok(())
}
