//! The sticky assignor: spreads the active tasks evenly and moves as few as it can, then adds copies of their state.
//!
//! A task with state does not move to a member that would have to restore it first. That member gets a warm-up task, and the task stays
//! where it is until the member has caught up.

use super::plan::Shape;
use super::tasks::{Task, Tasks};
use millrace_model::IntoOrdered as _;
use millrace_protocol::StrBytes;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A member as the assignor sees it.
#[derive(Debug, Default)]
pub(super) struct Candidate {
    /// Its process, numbered from 0 on.
    pub process: usize,
    /// Its value for each tag over which the copies of a task are spread.
    pub tags: Vec<Option<StrBytes>>,
    /// Its last target.
    pub before: Tasks,
    /// The tasks of which its process has some state.
    pub has_state: BTreeSet<Task>,
    /// The tasks whose state it has nearly whole, or `None` if it does not report that.
    pub caught_up: Option<BTreeSet<Task>>,
}

/// The numbers of copies.
#[derive(Clone, Copy, Debug)]
pub(super) struct Copies {
    /// The standby tasks for each task with state.
    pub standbys: usize,
    /// The warm-up tasks in the whole group.
    pub warmups: usize,
}

/// Returns the target of each member.
pub(super) fn assign(shapes: &BTreeMap<StrBytes, Shape>, members: &[Candidate], copies: Copies) -> Vec<Tasks> {
    let tasks = shapes
        .iter()
        .flat_map(|(id, shape)| (0..shape.tasks).map(|partition| ((id.clone(), partition), shape.has_state)));
    let tasks: BTreeMap<Task, bool> = tasks.into_map();
    let mut layout = Layout::new(members);
    let mut warmups = copies.warmups;
    let ideal = Layout::new(members).balanced(&tasks);
    let runners: BTreeMap<&Task, usize> =
        (0..).zip(members).flat_map(|(at, it)| it.before.active.iter().map(move |task| (task, at))).into_map();
    // Warm-ups that have begun keep their places.
    let (begun, others): (Vec<_>, Vec<_>) =
        ideal.into_iter().partition(|(task, to)| members.get(*to).is_some_and(|it| it.before.warmup.contains(*task)));
    for (task, to) in begun.into_iter().chain(others) {
        let is_cold = |from: &usize| {
            let (from, to) = (members.get(*from), members.get(to));
            from.zip(to).is_some_and(|(from, to)| {
                from.process != to.process && to.caught_up.as_ref().is_some_and(|it| !it.contains(task))
            })
        };
        let stays =
            runners.get(task).copied().filter(|_| copies.warmups > 0 && tasks.get(task) == Some(&true)).filter(is_cold);
        layout.give(stays.unwrap_or(to), task, |tasks| &mut tasks.active);
        if stays.is_some() && warmups > 0 {
            warmups -= 1;
            layout.give(to, task, |tasks| &mut tasks.warmup);
        }
    }
    let with_state: Vec<_> = tasks.iter().filter(|(_, has_state)| **has_state).map(|(task, _)| task).collect();
    layout.add_standbys(&with_state, copies.standbys.min(layout.processes.len().saturating_sub(1)));
    layout.targets
}

/// The tasks that were given out so far.
struct Layout<'a> {
    members: &'a [Candidate],
    targets: Vec<Tasks>,
    /// The numbers of members and of tasks of each process.
    processes: BTreeMap<usize, (usize, usize)>,
    /// The members that have each task.
    holders: BTreeMap<&'a Task, Vec<usize>>,
}

impl<'a> Layout<'a> {
    fn new(members: &'a [Candidate]) -> Self {
        let mut processes = BTreeMap::<usize, (usize, usize)>::new();
        members.iter().for_each(|member| processes.entry(member.process).or_default().0 += 1);
        Self { members, targets: vec![Tasks::default(); members.len()], processes, holders: BTreeMap::new() }
    }

    fn give(&mut self, to: usize, task: &'a Task, role: fn(&mut Tasks) -> &mut BTreeSet<Task>) {
        if let Some((member, target)) = self.members.get(to).zip(self.targets.get_mut(to)) {
            role(target).insert(task.clone());
            self.processes.entry(member.process).or_default().1 += 1;
            self.holders.entry(task).or_default().push(to);
        }
    }

    /// Returns the tasks of a member, and the members and the tasks of its process.
    fn counts(&self, at: usize) -> (usize, (usize, usize)) {
        let process = self.members.get(at).and_then(|member| self.processes.get(&member.process));
        (self.targets.get(at).map_or(0, Tasks::len), process.copied().unwrap_or((1, 0)))
    }

    /// Orders members by their tasks, and then by those of their processes.
    fn load(&self, at: usize) -> (usize, usize) {
        let (own, (members, tasks)) = self.counts(at);
        (own, tasks * 1024 / members)
    }

    /// Returns true if a member can have one more of `total` tasks, and the others can still have as many or one less.
    fn has_room(&self, at: usize, total: usize, larger: usize) -> bool {
        let ((own, (members, tasks)), all) = (self.counts(at), self.members.len());
        (own < total / all || own == total / all && larger < total % all) && tasks < (total * members).div_ceil(all)
    }

    /// Returns the member on which each task should be active in the end.
    fn balanced(mut self, tasks: &'a BTreeMap<Task, bool>) -> Vec<(&'a Task, usize)> {
        let claims: [fn(&Candidate) -> &BTreeSet<Task>; 4] =
            [|it| &it.before.warmup, |it| &it.before.active, |it| &it.before.standby, |it| &it.has_state];
        let (quota, mut larger) = (tasks.len().checked_div(self.members.len()).unwrap_or(0), 0);
        for claim in claims {
            for (at, member) in self.members.iter().enumerate() {
                let mut claimed: Vec<_> = claim(member).iter().filter_map(|task| tasks.get_key_value(task)).collect();
                // A member that has too many keeps those with state, and some of each subtopology.
                claimed.sort_by_key(|(task, has_state)| (!**has_state, task.1));
                for (task, _) in claimed {
                    if !self.holders.contains_key(task) && self.has_room(at, tasks.len(), larger) {
                        larger += usize::from(self.counts(at).0 == quota);
                        self.give(at, task, |tasks| &mut tasks.active);
                    }
                }
            }
        }
        for task in tasks.keys() {
            if !self.holders.contains_key(task)
                && let Some(at) = (0..self.members.len()).min_by_key(|at| self.load(*at))
            {
                self.give(at, task, |tasks| &mut tasks.active);
            }
        }
        self.holders.into_iter().filter_map(|(task, holders)| Some((task, *holders.first()?))).collect()
    }

    /// Gives each task standbys in other processes, with as many other tags as there are. Those that need not move go first.
    fn add_standbys(&mut self, tasks: &[&'a Task], each: usize) {
        let total = self.targets.iter().map(Tasks::len).sum::<usize>() + each * tasks.len();
        let quota = total.div_ceil(self.members.len().max(1));
        let mut lacking = vec![each; tasks.len()];
        for only_sticky in [true, false] {
            for (task, lacking) in tasks.iter().zip(&mut lacking) {
                while *lacking > 0
                    && let Some((_, at)) =
                        self.best_standby(task, quota).filter(|(is_sticky, _)| *is_sticky || !only_sticky)
                {
                    self.give(at, task, |tasks| &mut tasks.standby);
                    *lacking -= 1;
                }
            }
        }
    }

    /// Returns the member for the next standby of a task, and whether it has had the task.
    fn best_standby(&self, task: &Task, quota: usize) -> Option<(bool, usize)> {
        let holders: Vec<_> =
            self.holders.get(task).into_iter().flatten().filter_map(|at| self.members.get(*at)).collect();
        let free =
            self.members.iter().enumerate().filter(|(_, member)| holders.iter().all(|it| it.process != member.process));
        let ranked = free.map(|(at, member)| {
            let is_new = |(tag, value): &(usize, &Option<StrBytes>)| {
                value.is_some() && holders.iter().all(|it| it.tags.get(*tag) != Some(value))
            };
            let is_sticky = member.before.has(task) && self.counts(at).0 < quota;
            (Reverse(member.tags.iter().enumerate().filter(is_new).count()), !is_sticky, self.load(at), at)
        });
        ranked.min().map(|(_, is_moved, _, at)| (!is_moved, at))
    }
}
