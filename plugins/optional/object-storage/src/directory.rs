//! Objects as the files below a directory. Links are not followed.

use crate::{Missing, Object, Storage, is_hidden, unique_name};
use millrace::connector::{Error, Problem};
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

pub struct Directory {
    root: PathBuf,
    grant: &'static str,
}

impl Directory {
    pub fn new(path: &str, grant: &'static str) -> Result<Self, Problem> {
        if !path.starts_with('/') || path.split('/').any(|name| name == "..") {
            return Err(Problem::new("directory", "write an absolute path without `..`, such as /srv/export"));
        }
        Ok(Self { root: path.into(), grant })
    }

    /// Runs an action on the path of a key. A missing root is an error, because it would look as if all objects were removed.
    fn at<T>(&self, verb: &str, key: &str, action: impl FnOnce(&Path) -> io::Result<T>) -> Result<T, Error> {
        let path = self.root.join(key);
        fs::metadata(&self.root).and_then(|_| action(&path)).map_err(|error| {
            let advice = match error.kind() {
                ErrorKind::NotFound | ErrorKind::PermissionDenied => {
                    format!("check that `directory` exists, is in `{}`, and is open to the broker's user", self.grant)
                }
                _ => "check the path, and the free space of the disk".to_owned(),
            };
            Error::retriable(format!("cannot {verb} {}: {error}; {advice}", path.display()))
        })
    }

    /// Visits the files of one directory, and returns its subdirectories that are not hidden.
    fn list_one(&self, prefix: &str, visit: &mut dyn FnMut(Object)) -> Result<Vec<String>, Error> {
        self.at("list", prefix, |path| {
            let mut below = Vec::new();
            for entry in if_found(fs::read_dir(path))?.into_iter().flatten() {
                let entry = entry?;
                let (Ok(name), Some(metadata)) = (entry.file_name().into_string(), if_found(entry.metadata())?) else {
                    continue;
                };
                if metadata.is_file() {
                    visit(described(format!("{prefix}{name}"), &metadata)?);
                } else if metadata.is_dir() && !is_hidden(&name) {
                    below.push(format!("{prefix}{name}/"));
                }
            }
            Ok(below)
        })
    }
}

impl Storage for Directory {
    fn list(&self, prefix: &str, _: Option<&str>, visit: &mut dyn FnMut(Object)) -> Result<Option<String>, Error> {
        let mut unlisted = vec![prefix.to_owned()];
        while let Some(prefix) = unlisted.pop() {
            unlisted.extend(self.list_one(&prefix, visit)?);
        }
        Ok(None)
    }

    fn read(&self, object: &Object, range: Range<u64>) -> Result<Result<Vec<u8>, Missing>, Error> {
        self.at("read", &object.key, |path| {
            let Some(mut file) = if_found(File::open(path))? else { return Ok(Err(Missing::Gone)) };
            let mut bytes = vec![0; usize::try_from(range.end - range.start).map_err(io::Error::other)?];
            let outcome = file.seek(SeekFrom::Start(range.start)).and_then(|_| file.read_exact(&mut bytes));
            if described(String::new(), &file.metadata()?)?.version != object.version {
                return Ok(Err(Missing::Gone));
            }
            outcome.map(|()| Ok(bytes))
        })
    }

    fn create(&self, key: &str, bytes: &[u8]) -> Result<bool, Error> {
        self.at("write", key, |path| {
            let temporary = path.with_added_extension(format!("{}.tmp", unique_name()));
            create_parents(path)?;
            let written = File::create_new(&temporary).and_then(|mut file| {
                file.write_all(bytes)?;
                file.sync_all()
            });
            // Unlike a rename, a link fails if its name exists.
            let linked = written.and_then(|()| fs::hard_link(&temporary, path));
            if_found(fs::remove_file(&temporary))?;
            match linked {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
                linked => linked.and_then(|()| sync_parent(path)).map(|()| true),
            }
        })
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), Error> {
        let from = self.root.join(from);
        self.at("write", to, |path| {
            // A task may have been killed before it synced the file that has made this rename necessary.
            sync_parent(&from)?;
            create_parents(path)?;
            fs::rename(&from, path)?;
            sync_parent(path)
        })
    }

    fn remove(&self, key: &str) -> Result<(), Error> {
        self.at("remove", key, |path| if_found(fs::remove_file(path)).map(drop))
    }
}

fn described(key: String, metadata: &Metadata) -> io::Result<Object> {
    let (size, time) = (metadata.len(), metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default());
    let modified = time.as_millis().try_into().unwrap_or(i64::MAX);
    Ok(Object { modified, key, size, version: format!("{size}-{}", time.as_nanos()) })
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

fn create_parents(path: &Path) -> io::Result<()> {
    let missing: Vec<_> = path.ancestors().skip(1).take_while(|parent| !parent.is_dir()).collect();
    missing.into_iter().rev().try_for_each(|new| match fs::create_dir(new) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => sync_parent(new),
    })
}
