//! The nodes of trees, each of which is in memory, in the file, or in both.

use super::node::Node;
use super::sealed::{Block, SealedFile};
use std::collections::VecDeque;
use std::io;

pub(super) type NodeId = u32;

/// How many rounds of the cache a node stays in memory without being used.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rounds(pub u8);

#[derive(Debug, Default)]
struct Slot {
    node: Option<Box<Node>>,
    /// Its last version in the file.
    block: Option<Block>,
    entries: u32,
    is_changed: bool,
    is_queued: bool,
    rounds_left: u8,
}

#[derive(Debug)]
pub(super) struct NodeCache {
    file: SealedFile,
    slots: Vec<Slot>,
    unused: Vec<NodeId>,
    /// The nodes in memory, and some that were removed.
    queue: VecDeque<NodeId>,
    memory: usize,
    /// The memory before the last [`Self::trim`].
    needed: usize,
    limit: usize,
}

fn missing() -> io::Error {
    io::Error::other("a node of a state is missing")
}

impl NodeCache {
    /// Creates an empty cache without a limit.
    pub const fn new(file: SealedFile) -> Self {
        Self {
            file,
            slots: Vec::new(),
            unused: Vec::new(),
            queue: VecDeque::new(),
            memory: 0,
            needed: 0,
            limit: usize::MAX,
        }
    }

    /// Returns the bytes of the nodes in memory.
    pub const fn memory(&self) -> u64 {
        self.memory as u64
    }

    /// Returns the limit with which the last operation would have moved no node out of memory.
    pub const fn needed(&self) -> u64 {
        self.needed as u64
    }

    /// Sets the limit for the next [`Self::trim`].
    pub fn set_limit(&mut self, bytes: u64) {
        self.limit = usize::try_from(bytes).unwrap_or(usize::MAX);
    }

    pub fn add(&mut self, node: Node) -> io::Result<NodeId> {
        let id = self.unused.pop().map_or_else(|| NodeId::try_from(self.slots.len()), Ok).map_err(io::Error::other)?;
        if id as usize == self.slots.len() {
            self.slots.push(Slot::default());
        }
        let slot = self.slots.get_mut(id as usize).ok_or_else(missing)?;
        self.memory += node.memory();
        slot.node = Some(Box::new(node));
        slot.is_changed = true;
        self.load(id, Rounds(1))?;
        Ok(id)
    }

    pub fn remove(&mut self, id: NodeId) -> io::Result<()> {
        let slot = self.slots.get_mut(id as usize).ok_or_else(missing)?;
        self.memory -= slot.node.take().map_or(0, |node| node.memory());
        slot.block.take().into_iter().for_each(|block| self.file.free(block));
        self.unused.push(id);
        Ok(())
    }

    /// Brings a node into memory. Returns it, and its mark for a change.
    fn load(&mut self, id: NodeId, rounds: Rounds) -> io::Result<(&mut Node, &mut bool)> {
        let slot = self.slots.get_mut(id as usize).ok_or_else(missing)?;
        slot.rounds_left = rounds.0;
        if !std::mem::replace(&mut slot.is_queued, true) {
            self.queue.push_back(id);
        }
        let node = match &mut slot.node {
            Some(node) => node,
            absent => {
                let node = Node::of_bytes(self.file.read(slot.block.ok_or_else(missing)?)?, slot.entries as usize);
                self.memory += node.memory();
                absent.insert(Box::new(node))
            }
        };
        Ok((node, &mut slot.is_changed))
    }

    pub fn get(&mut self, id: NodeId, rounds: Rounds) -> io::Result<&Node> {
        Ok(self.load(id, rounds)?.0)
    }

    pub fn change<T>(&mut self, id: NodeId, rounds: Rounds, change: impl FnOnce(&mut Node) -> T) -> io::Result<T> {
        let (node, is_changed) = self.load(id, rounds)?;
        *is_changed = true;
        let before = node.memory();
        let result = change(node);
        let after = node.memory();
        self.memory = self.memory + after - before;
        Ok(result)
    }

    /// Moves nodes out of memory until the others are within the limit. A node that cannot be written stays in memory.
    pub fn trim(&mut self) -> io::Result<()> {
        self.needed = self.memory;
        while self.memory > self.limit
            && let Some(id) = self.queue.pop_front()
        {
            let slot = self.slots.get_mut(id as usize).ok_or_else(missing)?;
            if slot.rounds_left > 0 {
                slot.rounds_left -= 1;
                self.queue.push_back(id);
                continue;
            }
            if let Some(node) = slot.node.as_ref().filter(|_| slot.is_changed) {
                slot.block.take().into_iter().for_each(|block| self.file.free(block));
                slot.block = Some(self.file.write(node.bytes()).inspect_err(|_| self.queue.push_front(id))?);
            }
            slot.is_changed = false;
            slot.is_queued = false;
            let Some(node) = slot.node.take() else { continue };
            self.memory -= node.memory();
            slot.entries = node.len() as u32;
        }
        Ok(())
    }
}
