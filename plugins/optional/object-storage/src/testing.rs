//! A storage in memory, for unit tests.

use crate::{Missing, Object, Storage};
use millrace::connector::Error;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;

/// Objects in memory. A page of a listing has two of them.
#[derive(Default)]
pub struct Memory {
    /// The time and the bytes of each key.
    pub objects: RefCell<BTreeMap<String, (i64, Vec<u8>)>>,
    /// The number of changes after which all further ones fail.
    pub changes_left: Cell<Option<usize>>,
}

impl Memory {
    /// Creates or replaces an object.
    pub fn insert(&self, key: &str, modified: i64, bytes: impl Into<Vec<u8>>) {
        self.objects.borrow_mut().insert(key.to_owned(), (modified, bytes.into()));
    }

    fn change(&self) -> Result<(), Error> {
        let left = self.changes_left.get().map(|left| left.checked_sub(1).ok_or_else(|| Error::retriable("killed")));
        self.changes_left.set(left.transpose()?);
        Ok(())
    }
}

fn version(bytes: &[u8]) -> String {
    bytes.iter().fold(0_u64, |hash, &byte| hash.wrapping_mul(257).wrapping_add(byte.into())).to_string()
}

impl Storage for Memory {
    fn list(&self, prefix: &str, token: Option<&str>, visit: &mut dyn FnMut(Object)) -> Result<Option<String>, Error> {
        let (objects, mut last) = (self.objects.borrow(), None);
        let page = objects.iter().filter(|(key, _)| key.starts_with(prefix) && Some(key.as_str()) > token).take(2);
        for (key, (modified, bytes)) in page {
            visit(Object { modified: *modified, key: key.clone(), size: bytes.len() as u64, version: version(bytes) });
            last = Some(key.clone());
        }
        Ok(last)
    }

    fn read(&self, object: &Object, range: Range<u64>) -> Result<Result<Vec<u8>, Missing>, Error> {
        let objects = self.objects.borrow();
        let found = objects.get(&object.key).filter(|(_, bytes)| version(bytes) == object.version);
        Ok(found.map(|(_, bytes)| bytes[range.start as usize..range.end as usize].to_vec()).ok_or(Missing::Gone))
    }

    fn create(&self, key: &str, bytes: &[u8]) -> Result<bool, Error> {
        self.change()?;
        let is_new = !self.objects.borrow().contains_key(key);
        if is_new {
            self.insert(key, 0, bytes);
        }
        Ok(is_new)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), Error> {
        self.change()?;
        let (modified, bytes) = self.objects.borrow().get(from).cloned().ok_or_else(|| Error::retriable("missing"))?;
        self.insert(to, modified, bytes);
        self.remove(from)
    }

    fn remove(&self, key: &str) -> Result<(), Error> {
        self.change()?;
        self.objects.borrow_mut().remove(key);
        Ok(())
    }
}
