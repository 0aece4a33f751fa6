//! A changelog has the replicas and the leaders of the topic whose plugin writes it. So the plugin restores and writes its state on its own node, and
//! depends on no other brokers than its topic does.

use crate::names::CHANGELOGS;
use crate::spread::Placed;
use crate::{Command, ElectionKind, Image, Move, NO_LEADER, Topic};
use std::sync::Arc;

/// The most partitions of changelogs that are copied to other brokers at the same time.
const MOST_COPIES: usize = 50;

impl Image {
    /// Returns the topic of the plugin, if `topic` is a changelog that moves with it.
    pub(crate) fn source_of_changelog(&self, topic: &Topic) -> Option<&Topic> {
        let (source, _) = topic.name.strip_prefix(CHANGELOGS)?.rsplit_once('.')?;
        // A topic with fewer partitions has only the name of the one whose plugin wrote the changelog.
        self.topic(source).map(Arc::as_ref).filter(|source| source.partitions.len() >= topic.partitions.len())
    }

    /// Returns the commands that bring changelogs closer to their topics. Each of them changes this image.
    pub fn plan_changelogs(&self) -> Vec<Command> {
        let changelogs = self.topics().filter(|topic| self.source_of_changelog(topic).is_some());
        let placed: Vec<_> = changelogs.flat_map(|topic| Placed::all_of(topic)).collect();
        let mut moves: Vec<_> = placed.iter().filter_map(|one| self.move_of_changelog(*one)).collect();
        // A move is refused, for example, while one of its brokers is down.
        let tried = self.after_moves(&moves);
        moves.retain(|it| tried.partition(it.at).is_some_and(|(_, partition)| partition.target() == it.after));
        let mut copies = placed.iter().filter(|one| one.partition.is_reassigned()).count();
        moves.retain(|it| {
            let is_copy = it.after.iter().any(|broker| !it.before.contains(broker));
            copies += usize::from(is_copy);
            !is_copy || copies <= MOST_COPIES
        });
        let image = self.after_moves(&moves);
        let is_displaced = |at: &_| image.partition(*at).is_some_and(|(_, partition)| image.is_displaced(partition));
        let displaced: Vec<_> = placed.iter().map(|one| one.at).filter(is_displaced).collect();

        let moves = (!moves.is_empty()).then_some(Command::MoveReplicas { moves });
        let elections = (!displaced.is_empty())
            .then_some(Command::ElectLeaders { partitions: Some(displaced), kind: ElectionKind::Preferred });
        moves.into_iter().chain(elections).collect()
    }

    fn after_moves(&self, moves: &[Move]) -> Self {
        let mut image = self.clone();
        image.move_replicas(moves);
        image
    }

    /// Returns the move to the replicas of the source, with its present leader as the preferred one.
    fn move_of_changelog(&self, one: Placed<'_>) -> Option<Move> {
        let source = self.source_of_changelog(one.topic)?.partition(one.at.partition)?;
        let (before, mut after) = (one.partition.target(), source.target());
        after.sort_by_key(|broker| *broker != source.leader);
        (before != after && one.has_leader() && source.leader != NO_LEADER).then_some(Move {
            at: one.at,
            before,
            after,
        })
    }
}
