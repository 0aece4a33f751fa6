//! Entries in the nodes of trees. They take about a third of the memory of separate ones, and any part can be in a file.
//!
//! The changelog is the only durable copy of a state. So the file has no transactions, and a node of its trees is changed in
//! place. It is never synced, and it is removed when its task ends or the node starts. The libraries for such trees are made to
//! survive a crash, and spend most of their time on that.
//!
//! After a failed read, the owner builds a new file.

use super::cache::NodeCache;
use super::sealed::{Directory, SealedFile};
use super::tree::Tree;
use millrace_plugins::{StoredValue, Values};
use std::io;
use std::sync::Arc;

/// The last byte of a stored value before which its expiry stands. Without an expiry, that byte is 0.
const EXPIRES: u8 = 1;

/// Maximum number of bytes that the buffer of a value keeps, because it is outside of the budget.
const KEPT_BUFFER: usize = 4096;

#[derive(Debug)]
pub(super) struct PagedValues {
    pub cache: NodeCache,
    values: Tree,
    /// Its keys are an expiry and a key of `values`.
    expiry: Tree,
    buffer: Vec<u8>,
}

impl PagedValues {
    /// Creates an empty map, whose cache has no limit yet.
    pub fn new(directory: Arc<Directory>) -> io::Result<Self> {
        let mut cache = NodeCache::new(SealedFile::new(directory)?);
        let values = Tree::new(&mut cache)?;
        let expiry = Tree::new(&mut cache)?;
        Ok(Self { cache, values, expiry, buffer: Vec::new() })
    }
}

/// Returns bytes that have the order of times.
const fn time_bytes(time: i64) -> [u8; 8] {
    (time ^ i64::MIN).to_be_bytes()
}

const fn time_of(bytes: [u8; 8]) -> i64 {
    i64::from_be_bytes(bytes) ^ i64::MIN
}

fn encode(value: &StoredValue, out: &mut Vec<u8>) {
    out.clear();
    out.extend_from_slice(&value.bytes);
    out.extend(value.expires.into_iter().flat_map(time_bytes));
    out.push(if value.expires.is_some() { EXPIRES } else { 0 });
}

fn decode(stored: &[u8]) -> StoredValue {
    let (last, rest) = stored.split_last().unwrap_or((&0, &[]));
    match rest.split_last_chunk().filter(|_| *last == EXPIRES) {
        Some((bytes, time)) => StoredValue { bytes: bytes.into(), expires: Some(time_of(*time)) },
        None => StoredValue { bytes: rest.into(), expires: None },
    }
}

impl Values for PagedValues {
    fn get(&mut self, key: &[u8]) -> io::Result<Option<StoredValue>> {
        let cache = &mut self.cache;
        let value = self.values.get(cache, key)?.map(decode);
        cache.trim().map(|()| value)
    }

    fn replace(&mut self, key: &Arc<[u8]>, value: Option<StoredValue>) -> io::Result<Option<StoredValue>> {
        let cache = &mut self.cache;
        value.iter().for_each(|value| encode(value, &mut self.buffer));
        let stored = value.as_ref().map(|_| self.buffer.as_slice());
        let mut before = None;
        self.values.set(cache, (key, stored), &mut |former| before = Some(decode(former)))?;
        self.buffer.clear();
        self.buffer.shrink_to(KEPT_BUFFER);

        let expired = before.as_ref().and_then(|before| before.expires);
        let expires = value.and_then(|value| value.expires);
        for (time, mark) in [(expired, None), (expires, Some([].as_slice()))] {
            if let Some(time) = time.filter(|_| expired != expires) {
                self.expiry.set(cache, (&[&time_bytes(time), &**key].concat(), mark), &mut |_| {})?;
            }
        }
        cache.trim().map(|()| before)
    }

    fn scan(&mut self, start: &[u8], visit: &mut dyn FnMut(&[u8], &StoredValue) -> bool) -> io::Result<()> {
        let cache = &mut self.cache;
        self.values.scan(cache, start, &mut |key, stored| visit(key, &decode(stored)))?;
        cache.trim()
    }

    fn first_to_expire(&mut self, from: i64) -> io::Result<Option<(i64, Arc<[u8]>)>> {
        let cache = &mut self.cache;
        let mut first = None;
        self.expiry.scan(cache, &time_bytes(from), &mut |entry, _| {
            first = entry.split_first_chunk().map(|(time, key)| (time_of(*time), key.into()));
            false
        })?;
        cache.trim().map(|()| first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::SystemRandom;
    use millrace_problems::{Problems, Repaired};
    use millrace_storage::io::sim::SimDisk;
    use std::collections::BTreeMap;
    use std::path::Path;

    const PATH: &str = "/state/0.state";

    fn text(number: u32) -> Vec<u8> {
        format!("owner-{number:05}").repeat(20).into_bytes()
    }

    fn empty(disk: &SimDisk, problems: &Problems) -> PagedValues {
        let directory =
            Directory::new(Arc::new(disk.clone()), Arc::new(SystemRandom), problems.clone(), "/state".into());
        let mut values = PagedValues::new(Arc::new(directory)).unwrap();
        values.cache.set_limit(64 << 10);
        values
    }

    fn filled(disk: &SimDisk, problems: &Problems) -> PagedValues {
        let mut file = empty(disk, problems);
        for number in 0..5_000_u32 {
            let value = StoredValue { bytes: text(number).into(), expires: None };
            file.replace(&Arc::from(&number.to_be_bytes()[..]), Some(value)).unwrap();
        }
        file
    }

    #[test]
    fn it_behaves_like_a_map_while_it_grows_and_becomes_empty() {
        let mut file = empty(&SimDisk::new(1), &Problems::default());
        let mut map = BTreeMap::<Arc<[u8]>, StoredValue>::new();
        let mut seed = 1_u64;
        let mut below = |limit: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) % limit
        };
        for step in 0..24_000 {
            // Long keys with a common beginning make the tree high, and some entries are larger than a page.
            let number = below(1500);
            let padding = [0, 0, 0, 1, 300, 900, 900, 5000][number as usize % 8];
            let mut key = Arc::<[u8]>::from([vec![0; padding], number.to_string().into_bytes()].concat());
            let is_shrinking = step % 8000 >= 4000;
            if is_shrinking && let Some((stored, _)) = map.range(key.clone()..).chain(&map).next() {
                key = stored.clone();
            }
            match below(6) {
                0 => assert_eq!(file.get(&key).unwrap().as_ref(), map.get(&key)),
                1 => {
                    let mut expected = map.range(key.clone()..).take(20).map(|(key, value)| (&**key, value)).peekable();
                    let mut visit = |key: &[u8], value: &StoredValue| {
                        assert_eq!(Some((key, value)), expected.next());
                        expected.peek().is_some()
                    };
                    file.scan(&key, &mut visit).unwrap();
                    assert_eq!(expected.next(), None);
                }
                choice if (choice == 2) == is_shrinking => {
                    let length = [0, 20, 127, 128, 9000][below(5) as usize];
                    let expires = (below(3) == 0).then(|| below(40) as i64 - 20);
                    let value = StoredValue { bytes: vec![step as u8; length].into(), expires };
                    assert_eq!(file.replace(&key, Some(value.clone())).unwrap(), map.insert(key, value));
                }
                _ => assert_eq!(file.replace(&key, None).unwrap(), map.remove(&key)),
            }
            if step % 100 == 0 {
                for from in [i64::MIN, 3] {
                    let expiring = map.iter().filter_map(|(key, value)| Some((value.expires?, key.clone())));
                    assert_eq!(file.first_to_expire(from).unwrap(), expiring.filter(|(at, _)| *at >= from).min());
                }
            }
            assert!(step % 8000 != 7999 || map.len() < 5, "{} keys are left", map.len());
        }
    }

    #[test]
    fn a_queue_uses_the_room_of_its_old_entries_again() {
        let disk = SimDisk::new(1);
        let mut file = filled(&disk, &Problems::default());
        let key = |number: u32| Arc::from(&number.to_be_bytes()[..]);
        for number in 5_000..25_000 {
            let oldest = file.replace(&key(number - 5_000), None).unwrap();
            file.replace(&key(number), oldest).unwrap();
        }
        let size = disk.content(Path::new(PATH)).unwrap().len();
        assert!(size < 5_000 * text(0).len() * 5 / 4, "{size} bytes");
    }

    #[test]
    fn the_file_shows_no_value() {
        let disk = SimDisk::new(1);
        let mut file = filled(&disk, &Problems::default());
        let bytes = disk.content(Path::new(PATH)).unwrap();
        assert!(bytes.len() > 900 << 10 && !bytes.windows(6).any(|it| it == b"owner-"));
        assert_eq!(*file.get(&100_u32.to_be_bytes()).unwrap().unwrap().bytes, text(100));
    }

    #[test]
    fn a_changed_bit_is_an_error_and_not_another_value() {
        let (disk, problems) = (SimDisk::new(1), Problems::default());
        let mut file = filled(&disk, &problems);
        let mut bytes = disk.content(Path::new(PATH)).unwrap();
        bytes.iter_mut().skip(1000).step_by(2048).for_each(|byte| *byte ^= 1);
        disk.replace_behind(Path::new(PATH), Some(bytes));

        let error = file.get(&100_u32.to_be_bytes()).err().unwrap();
        assert!(error.to_string().contains("0.state is damaged"), "{error}");
        assert_eq!(problems.repairs(Repaired::DerivedFile), 1);
    }
}
