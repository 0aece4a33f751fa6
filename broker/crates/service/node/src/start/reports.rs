//! Connects the problems, the metrics and the figures of a node with the parts that they describe.

use super::Tasks;
use super::kafka::Kafka;
use super::member::Member;
use super::upkeep::Upkeep;
use crate::base::tasks::keep_running;
use crate::reports::problems::{Monitor, watch_unenforced_acls};
use crate::reports::{BacklogCounter, NodeReporter, Scraper, ShownOptions};
use crate::security::Logins;
use millrace_api::reports::{Report, ReportRequest};
use millrace_cluster::{ChannelReporter, Promise, Reporter};
use std::sync::Arc;

/// What describes the node.
pub(super) struct Reports {
    pub(super) scraper: Scraper,
    /// Answers the other nodes as long as it exists.
    pub(super) reporter: Arc<dyn Reporter<ReportRequest, Report>>,
}

impl Reports {
    pub(super) fn new(
        member: &Member<'_>,
        kafka: &Kafka,
        upkeep: &Upkeep,
        logins: &Logins,
        figures: Promise<ChannelReporter>,
    ) -> Self {
        let Member { options, seams, cluster, metrics, .. } = member;
        let context = kafka.context();
        let factors = options.settings.internal_factors();
        let scraper = Scraper {
            cluster: cluster.clone(),
            metrics: Arc::clone(metrics),
            partitions: context.partitions.clone(),
            groups: context.groups.clone(),
            ends: Default::default(),
            monitor: Monitor::new(cluster.clone(), Arc::clone(&seams.clock), factors, upkeep.bucket.clone()),
            queues: context.queues.clone(),
            telemetry: Arc::clone(&context.telemetry),
            readers: Arc::default(),
        };
        let views = Arc::clone(&context.views);
        let backlogs =
            BacklogCounter::new(options.node_id, context.partitions.clone(), views, Arc::clone(&seams.clock));
        let reporter: Arc<dyn Reporter<_, _>> = Arc::new(NodeReporter {
            node: scraper.clone(),
            options: ShownOptions::of(options),
            traffic: Arc::clone(&context.traffic),
            connections: Arc::clone(logins.environment.connections()),
            clock: Arc::clone(&seams.clock),
            clients: Arc::clone(&context.clients),
            backlogs,
            transactions: context.transactions.clone(),
            bucket: upkeep.bucket.clone(),
            source_points: upkeep.source_points.clone(),
        });
        figures.fulfill(ChannelReporter::new(&reporter));
        Self { scraper, reporter }
    }

    /// Starts the tasks that look for the problems of the node.
    pub(super) fn watch_for_problems(&self, member: &Member<'_>, tasks: &mut Tasks) {
        let monitor = &self.scraper.monitor;
        tasks.push(keep_running("problems", Arc::clone(monitor), Monitor::run));
        tasks.push(keep_running("losses", Arc::clone(monitor), Monitor::store_losses));
        if !member.authorizer.is_on() {
            tasks.push(keep_running("ACLs without an authorizer", member.cluster.clone(), watch_unenforced_acls));
        }
    }
}
