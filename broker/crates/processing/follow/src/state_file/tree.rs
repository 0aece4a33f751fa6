//! An ordered map of bytes: a B+tree whose nodes are in a [`NodeCache`].
//!
//! The values of a branch are the ids of its children. Its keys are their lower bounds, except for the first one, which has
//! no meaning. A node is divided when it outgrows half a page, and removed when it is empty. Nodes are never merged, because a
//! small one also takes little room, both in memory and in the file.

use super::cache::{NodeCache, NodeId, Rounds};
use super::node::{Node, common_length};
use super::sealed::HALF_PAGE;
use std::io;

const LEAF: Rounds = Rounds(1);
/// A branch is needed as often as all its children together.
const BRANCH: Rounds = Rounds(4);

/// Gets a key and its value, and returns false if it wants no further ones.
pub(super) type Visitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> bool;

#[derive(Debug)]
pub(super) struct Tree {
    root: NodeId,
    /// The number of branches above each leaf.
    height: usize,
}

/// What the parent of a changed node must do.
enum Outcome {
    Kept,
    Emptied,
    /// It has a new right neighbour with this lower bound.
    Divided(Vec<u8>, NodeId),
}

/// Returns the position of the child of a branch that can have a key.
fn child_position(branch: &Node, key: &[u8]) -> usize {
    branch.search(key, 1).unwrap_or_else(|next| next - 1)
}

fn child(branch: &Node, position: usize) -> Option<NodeId> {
    Some(NodeId::from_le_bytes(branch.entry(position)?.1.try_into().ok()?))
}

fn find_child(cache: &mut NodeCache, branch: NodeId, key: &[u8]) -> io::Result<(usize, NodeId)> {
    let branch = cache.get(branch, BRANCH)?;
    let position = child_position(branch, key);
    Ok((position, child(branch, position).ok_or(io::ErrorKind::InvalidData)?))
}

impl Tree {
    pub fn new(cache: &mut NodeCache) -> io::Result<Self> {
        Ok(Self { root: cache.add(Node::default())?, height: 0 })
    }

    pub fn get<'a>(&self, cache: &'a mut NodeCache, key: &[u8]) -> io::Result<Option<&'a [u8]>> {
        let mut id = self.root;
        for _ in 0..self.height {
            (_, id) = find_child(cache, id, key)?;
        }
        let leaf = cache.get(id, LEAF)?;
        Ok(leaf.search_leaf(key).ok().and_then(|position| Some(leaf.entry(position)?.1)))
    }

    /// Sets or removes the value of a key. `former` gets the value that it has had.
    pub fn set(
        &mut self,
        cache: &mut NodeCache,
        (key, value): (&[u8], Option<&[u8]>),
        former: &mut dyn FnMut(&[u8]),
    ) -> io::Result<()> {
        match set_below(cache, (self.root, self.height), (key, value), former)? {
            Outcome::Kept => {}
            Outcome::Emptied => self.height = 0,
            Outcome::Divided(bound, right) => {
                let mut root = Node::default();
                root.splice(0..0, Some((b"", &self.root.to_le_bytes())));
                root.splice(1..1, Some((&bound, &right.to_le_bytes())));
                self.root = cache.add(root)?;
                self.height += 1;
            }
        }
        Ok(())
    }

    /// Visits the entries from `start` on.
    pub fn scan(&self, cache: &mut NodeCache, start: &[u8], visit: Visitor<'_>) -> io::Result<()> {
        scan_below(cache, (self.root, self.height), start, visit).map(drop)
    }
}

fn set_below(
    cache: &mut NodeCache,
    (id, height): (NodeId, usize),
    (key, value): (&[u8], Option<&[u8]>),
    former: &mut dyn FnMut(&[u8]),
) -> io::Result<Outcome> {
    if height == 0 {
        let leaf = cache.get(id, LEAF)?;
        let positions = match leaf.search_leaf(key) {
            Ok(position) => position..position + 1,
            Err(_) if value.is_none() => return Ok(Outcome::Kept),
            Err(position) => position..position,
        };
        leaf.entry(positions.start).filter(|_| !positions.is_empty()).inspect(|(_, value)| former(value));
        return splice(cache, (id, height), positions, value.map(|value| (key, value)));
    }
    let (position, child) = find_child(cache, id, key)?;
    let next = position + 1;
    match set_below(cache, (child, height - 1), (key, value), former)? {
        Outcome::Kept => Ok(Outcome::Kept),
        Outcome::Emptied => {
            cache.remove(child)?;
            splice(cache, (id, height), position..next, None)
        }
        Outcome::Divided(bound, right) => splice(cache, (id, height), next..next, Some((&bound, &right.to_le_bytes()))),
    }
}

/// Changes a node, and divides it if it has become too large.
fn splice(
    cache: &mut NodeCache,
    (id, height): (NodeId, usize),
    positions: std::ops::Range<usize>,
    entry: Option<(&[u8], &[u8])>,
) -> io::Result<Outcome> {
    // With two children in each part of a branch, the tree stays low even if its keys are longer than a page.
    let (rounds, least) = if height == 0 { (LEAF, 1) } else { (BRANCH, 2) };
    let (entries, right) = cache.change(id, rounds, |node| {
        let is_appended = positions.start == node.len();
        node.splice(positions, entry);
        if entry.is_none() || node.bytes().len() <= HALF_PAGE || node.len() < 2 * least {
            return (node.len(), None);
        }
        // Ascending keys would otherwise leave all nodes half empty.
        let position = if is_appended { node.len() } else { node.middle() };
        let right = node.split_off(position.clamp(least, node.len() - least));
        let first = right.key(0);
        // Between leaves, a beginning of the first key is enough.
        let common = common_length(first, node.key(node.len() - 1));
        let bound = first.get(..=common).filter(|_| height == 0).unwrap_or(first).to_vec();
        (node.len(), Some((bound, right)))
    })?;
    Ok(match right {
        Some((bound, right)) => Outcome::Divided(bound, cache.add(right)?),
        None if entries == 0 => Outcome::Emptied,
        None => Outcome::Kept,
    })
}

/// Returns false if the visitor wants no more.
fn scan_below(
    cache: &mut NodeCache,
    (id, height): (NodeId, usize),
    start: &[u8],
    visit: Visitor<'_>,
) -> io::Result<bool> {
    if height == 0 {
        let leaf = cache.get(id, LEAF)?;
        let first = leaf.search_leaf(start).unwrap_or_else(|next| next);
        return Ok((first..).map_while(|position| leaf.entry(position)).all(|(key, value)| visit(key, value)));
    }
    let mut position = child_position(cache.get(id, BRANCH)?, start);
    while let Some(child) = child(cache.get(id, BRANCH)?, position) {
        if !scan_below(cache, (child, height - 1), start, visit)? {
            return Ok(false);
        }
        cache.trim()?;
        position += 1;
    }
    Ok(true)
}
