//! Finds and replaces the values at the paths of a config.

use crate::{Json, Kind, Lookalikes, Path, Scanner, Table, ValueError, check_growth};
use json_scan::hiding::{self, SeenPaths};
use json_scan::in_key::KeyWatch;
use json_scan::path::Fields;
use millrace::Level;
use millrace::describe::{Action, Field};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// A field in a tree of paths. Its entry is the position of the path that ends there.
pub type Node = Fields<Option<usize>>;

/// Gets the position of a path and the value there, and appends the new value. An error continues the sentence "the field PATH".
type Replace<'a> = &'a dyn Fn(usize, Json, &mut Vec<u8>) -> Result<(), &'static str>;

/// Several different paths.
#[derive(Debug)]
pub struct Paths {
    /// The paths in the order of the config, and then the implied ones.
    pub list: Vec<Path>,
    /// The paths of the config as a tree.
    pub root: Node,
    /// The number of paths in the config.
    named: usize,
    /// The tree of the paths that a value must have, if there are tagged ones besides.
    required: Option<Node>,
    /// The tree for change events, if there are implied paths.
    of_events: Option<Node>,
    seen_paths: Option<SeenPaths>,
    key_watch: KeyWatch,
    watches_key: bool,
    lookalikes: Option<Lookalikes>,
    /// True if an object of the last text has lacked a field.
    has_lacked: AtomicBool,
}

/// Returns the number of paths that end at a field or below it.
fn count(node: &Node) -> usize {
    let mut count = usize::from(node.entry.is_some());
    node.each_below(&mut |entry| count += usize::from(entry.is_some()));
    count
}

impl Paths {
    /// Fails if a path occurs twice.
    pub fn new(list: Vec<Path>) -> Result<Self, String> {
        let mut root = Node::default();
        for (at, path) in list.iter().enumerate() {
            if root.entry_at(&path.names).replace(at).is_some() {
                return Err(format!("{} is named twice", path.text));
            }
        }
        let (named, key_watch, has_lacked) = (list.len(), KeyWatch::default(), false.into());
        Ok(Self {
            named,
            list,
            root,
            required: None,
            of_events: None,
            seen_paths: None,
            key_watch,
            watches_key: false,
            lookalikes: None,
            has_lacked,
        })
    }

    /// Also fails if a path leads into the field of another one.
    pub fn disjoint(list: Vec<Path>) -> Result<Self, String> {
        for outer in &list {
            let is_inside = |path: &&Path| path.names.len() > outer.names.len() && path.names.starts_with(&outer.names);
            if let Some(inner) = list.iter().find(is_inside) {
                return Err(format!("{} is a part of {}; name only one of them", inner.text, outer.text));
            }
        }
        Self::new(list)
    }

    /// Makes each path into `after` of a change event imply the one into `before`.
    pub fn in_both_rows(mut self) -> Self {
        self.list.extend(hiding::implied(&self.list).into_iter().map(|(_, path)| path));
        let all = (self.list.len() > self.named).then(|| Self::new(self.list.clone()).expect("implied paths are new"));
        Self { of_events: all.map(|all| all.root), ..self }
    }

    /// Returns the fields of a value for the description of a plugin that does this with them.
    pub fn described(&self, action: &Action) -> Vec<Field> {
        let field =
            |(at, path): (usize, &Path)| Field { implied: at >= self.named, ..Field::new(&path.names, action.clone()) };
        self.list.iter().enumerate().map(field).collect()
    }

    /// Returns the paths of the config.
    pub fn named(&self) -> &[Path] {
        &self.list[..self.named]
    }

    /// Returns the paths of the config and these, which must be others. They are watched like those of the config, but a value may lack them.
    pub fn with_tagged(&self, tagged: Vec<Path>) -> Self {
        let tree = |list| Self::new(list).expect("the paths are different");
        let all = tree([self.named().to_vec(), tagged].concat()).in_both_rows();
        Self {
            required: Some(tree(self.named().to_vec()).root),
            seen_paths: self.seen_paths.as_ref().map(|_| SeenPaths::new(self.named())),
            key_watch: if self.watches_key { KeyWatch::new(all.named()) } else { KeyWatch::default() },
            lookalikes: self.lookalikes.as_ref().map(|_| Lookalikes::new(&self.list)),
            ..all
        }
    }

    /// Returns the reason if a text lacks a field that the config names.
    pub(crate) fn missing_in(&self, text: &[u8]) -> Result<Option<String>, ValueError> {
        self.required.as_ref().unwrap_or(&self.root).missing_in(text)
    }

    /// Makes the broker list a problem while [`Self::replace`] has found the field of a path in no record. Makes [`Self::compare_with_key`]
    /// work, unless the config has `allow-in-key = true`.
    pub fn watched(self, config: &mut Table) -> Result<Self, String> {
        let named = &self.list[..self.named];
        let is_allowed = config.take("allow-in-key").map_or(Ok(false), |flag| flag.flag())?;
        let key_watch = if is_allowed { KeyWatch::default() } else { KeyWatch::new(named) };
        Ok(Self { seen_paths: Some(SeenPaths::new(named)), key_watch, watches_key: !is_allowed, ..self }
            .with_lookalikes())
    }

    /// Returns true if a field that is also in the key is reported.
    pub const fn watches_key(&self) -> bool {
        self.watches_key
    }

    /// Makes [`Self::report_lookalikes`] work. [`Self::watched`] includes this.
    pub fn with_lookalikes(self) -> Self {
        Self { lookalikes: Some(Lookalikes::new(&self.list)), ..self }
    }

    /// Reports the fields that the text of the last [`Self::replace`] has only in another spelling. `stored` is that text, unless its record
    /// is not stored.
    #[inline]
    pub fn report_lookalikes(&self, stored: Option<&[u8]>) {
        if self.has_lacked.load(Relaxed) {
            self.has_lacked.store(false, Relaxed);
            self.lookalikes.iter().zip(stored).for_each(|(lookalikes, text)| lookalikes.report(text));
        }
    }

    /// Warns if the key of a record has the value at the path with this position.
    #[inline]
    pub fn compare_with_key(&self, at: usize, value: Json, key: Option<&[u8]>) {
        self.key_watch.compare(at, value, key);
    }

    /// Returns true if the path at this position is not in the config.
    pub fn is_implied(&self, at: usize) -> bool {
        at >= self.named
    }

    /// Returns the tree of the paths that apply to a text.
    pub fn root_for(&self, text: &[u8]) -> &Node {
        self.of_events.as_ref().filter(|_| hiding::is_change_event(text)).unwrap_or(&self.root)
    }

    pub(crate) fn report_seen_paths(&self) {
        self.seen_paths.iter().for_each(|it| it.report(|line| millrace::log(Level::Trace, line)));
        self.key_watch.report(|line| millrace::log(Level::Warn, line));
    }

    /// Reads a value and returns it with other values at these paths. Paths pass through arrays, also at their end. Nulls, placeholders for
    /// unavailable values and all other bytes stay as they are.
    pub fn replace(&self, scanner: &mut Scanner, replace: Replace) -> Result<Vec<u8>, ValueError> {
        let text = scanner.text();
        let (mut out, mut copied) = (Vec::with_capacity(text.len() + 64), 0);
        self.visit(scanner, self.root_for(text), &mut |at, value, end| {
            out.extend_from_slice(&text[copied..end - value.text.len()]);
            copied = end;
            replace(at, value, &mut out).map_err(|reason| self.list[at].rejects(reason))?;
            check_growth(text, &out)
        })?;
        out.extend_from_slice(&text[copied..]);
        Ok(out)
    }

    /// Calls `found` with the position of the path, the value and the offset of its end, for each value at a path.
    pub fn visit(
        &self,
        scanner: &mut Scanner,
        node: &Node,
        found: &mut dyn FnMut(usize, Json, usize) -> Result<(), ValueError>,
    ) -> Result<(), ValueError> {
        if let (Some(at), Some(seen_paths)) = (node.entry, &self.seen_paths) {
            seen_paths.note(at);
        }
        match (scanner.kind()?, node.entry) {
            (_, Some(_)) if scanner.is_at_unavailable() => scanner.skip()?,
            (Kind::Array, _) => {
                scanner.enter()?;
                while scanner.next_element()? {
                    self.visit(scanner, node, found)?;
                }
            }
            (Kind::Object, None) => {
                let (is_watched, mut paths) = (self.lookalikes.is_some(), 0);
                scanner.enter()?;
                while let Some(name) = scanner.next_field()? {
                    match node.child(&name.plain) {
                        Some(child) => {
                            paths += if is_watched { count(child) } else { 0 };
                            self.visit(scanner, child, found)?;
                        }
                        None => scanner.skip()?,
                    }
                }
                if is_watched && paths < count(node) {
                    self.has_lacked.store(true, Relaxed);
                }
            }
            (Kind::Null, _) | (_, None) => scanner.skip()?,
            (_, Some(at)) => found(at, scanner.value()?, scanner.offset())?,
        }
        Ok(())
    }
}
