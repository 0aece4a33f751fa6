//! The part of `wasi:filesystem` with which a guest reads the [files of its component](crate::bundled).
//!
//! They are in one directory. The representation of a descriptor is the position of its file, or [`DIRECTORY`].

use super::open_files::{DIRECTORY, Handle, Outcome};
use crate::host_function::define_function;
use crate::state::State;
use wasmtime::Result;
use wasmtime::component::LinkerInstance;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, ErrorCode, MetadataHashValue, OpenFlags, PathFlags,
};

/// The path at which a guest finds its files.
const PATH: &str = "/bundled";

/// Defines `wasi:filesystem/preopens`. A guest without files has no directory.
pub(super) fn define_preopens(instance: &mut LinkerInstance<'_, State>) -> Result<()> {
    define_function(instance, "get-directories", |host, ()| {
        let directory = (!host.files.files.is_empty()).then(|| (Handle::new_own(DIRECTORY), PATH.to_owned()));
        Ok((Vec::from_iter(directory),))
    })
}

/// Defines what the standard libraries call of `wasi:filesystem/types` to read a file.
pub(super) fn define_types(instance: &mut LinkerInstance<'_, State>) -> Result<()> {
    type At = (Handle, PathFlags, String);
    type Open = (Handle, PathFlags, String, OpenFlags, DescriptorFlags);
    let hash = |descriptor: u32| MetadataHashValue { lower: u64::from(descriptor) + 1, upper: 0 };
    define_function(instance, "[method]descriptor.open-at", |host, (directory, _, path, open, flags): Open| {
        let changes = open & (OpenFlags::CREATE | OpenFlags::TRUNCATE) != OpenFlags::empty()
            || flags.contains(DescriptorFlags::WRITE);
        Ok((if changes { Err(ErrorCode::ReadOnly) } else { host.files.find(&directory, &path).map(Handle::new_own) },))
    })?;
    define_function(instance, "[method]descriptor.read", |host, (file, length, offset): (Handle, u64, u64)| {
        Ok((host.files.read(file.rep(), length, offset),))
    })?;
    define_function(instance, "[method]descriptor.read-via-stream", |host, (file, offset): (Handle, u64)| {
        Ok((host.files.open_stream(file.rep(), offset),))
    })?;
    define_function(instance, "[method]descriptor.get-flags", |_, (_,): (Handle,)| {
        Ok((Outcome::Ok(DescriptorFlags::READ),))
    })?;
    define_function(instance, "[method]descriptor.get-type", |host, (file,): (Handle,)| {
        Ok((Outcome::Ok(host.files.stat(file.rep()).type_),))
    })?;
    define_function(instance, "[method]descriptor.stat", |host, (file,): (Handle,)| {
        Ok((Outcome::Ok(host.files.stat(file.rep())),))
    })?;
    define_function(instance, "[method]descriptor.stat-at", |host, (directory, _, path): At| {
        Ok((host.files.find(&directory, &path).map(|file| host.files.stat(file)),))
    })?;
    define_function(instance, "[method]descriptor.metadata-hash", move |_, (file,): (Handle,)| {
        Ok((Outcome::Ok(hash(file.rep())),))
    })?;
    define_function(instance, "[method]descriptor.metadata-hash-at", move |host, (directory, _, path): At| {
        Ok((host.files.find(&directory, &path).map(hash),))
    })?;
    // Libraries ask for this to resolve a path, and get the answer for what is no link.
    define_function(instance, "[method]descriptor.readlink-at", |host, (directory, path): (Handle, String)| {
        Ok((host.files.find(&directory, &path).and(Outcome::<String>::Err(ErrorCode::Invalid)),))
    })?;
    define_function(instance, "[method]descriptor.read-directory", |_, (_,): (Handle,)| {
        Ok((Outcome::<Handle>::Err(ErrorCode::Unsupported),))
    })
}
