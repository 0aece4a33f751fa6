//! The part of WASI 0.2 that guests can use: the functions that the standard libraries of their languages call at the start, to write
//! to stdout and stderr, and to read the clocks, random numbers, the environment or bundled files. The clocks and random numbers need grants. All
//! other functions of the allowed packages trap.
//!
//! All resources have the host type `()`, and the representation of an output stream is its number. So only a resource with a
//! destructor needs a definition here.

mod files;
pub(crate) mod open_files;

use crate::host_function::define_function;
use crate::state::{Level, Output, State};
use wasmtime::component::{ComponentType, Lift, LinkerInstance, Lower, Resource, ResourceType};
use wasmtime::{Result, bail};

/// The WASI packages that a plugin may import. Sockets are included because the C library of some languages always imports them.
/// So is HTTP, which JavaScript's toolchain imports by default. A plugin with grants gets the real functions of both.
const ALLOWED: [&str; 8] = [
    "wasi:cli/",
    "wasi:io/",
    "wasi:clocks/",
    "wasi:filesystem/",
    "wasi:random/",
    "wasi:sockets/",
    "wasi:http/",
    "wasi:logging/",
];

/// Maximum number of random bytes that a guest gets in one call.
const RANDOM: u64 = 64 << 10;
/// The number of bytes that a guest may write to a stream in one call.
const WRITE: u64 = 4096;

const STDIN: u32 = 0;
const STDOUT: u32 = 1;
const STDERR: u32 = 2;
/// A pollable, which is always ready.
const READY: u32 = 3;

#[derive(Clone, Copy, Debug, ComponentType, Lift, Lower)]
#[component(record)]
struct DateTime {
    seconds: u64,
    nanoseconds: u32,
}

#[derive(Debug, ComponentType, Lift, Lower)]
#[component(variant)]
enum StreamError {
    #[component(name = "last-operation-failed")]
    LastOperationFailed(Resource<()>),
    #[component(name = "closed")]
    Closed,
}

#[derive(Clone, Copy, ComponentType, Lift)]
#[component(enum)]
#[repr(u8)]
#[expect(dead_code, reason = "wasmtime makes the variants of an enum from their numbers")]
enum LogLevel {
    #[component(name = "trace")]
    Trace,
    #[component(name = "debug")]
    Debug,
    #[component(name = "info")]
    Info,
    #[component(name = "warn")]
    Warn,
    #[component(name = "error")]
    Error,
    #[component(name = "critical")]
    Critical,
}

type StreamResult<T> = Result<(core::result::Result<T, StreamError>,)>;

/// Returns true if a plugin may import this interface.
pub(crate) fn is_allowed(interface: &str) -> bool {
    ALLOWED.iter().any(|package| interface.starts_with(package))
}

/// Defines the supported functions of an interface.
pub(crate) fn define(interface: &str, instance: &mut LinkerInstance<'_, State>) -> Result<()> {
    match interface {
        "wasi:random/random" | "wasi:random/insecure" => {
            let prefix = if interface.ends_with("insecure") { "insecure-" } else { "" };
            define_function(instance, &format!("get-{prefix}random-u64"), |host, ()| Ok((host.random()?.u64(),)))?;
            define_function(instance, &format!("get-{prefix}random-bytes"), |host, (len,): (u64,)| {
                let mut bytes = vec![0; usize::try_from(len.min(RANDOM))?];
                host.random()?.fill(&mut bytes);
                Ok((bytes,))
            })
        }
        "wasi:random/insecure-seed" => define_function(instance, "insecure-seed", |host, ()| {
            // Hash tables ask for it. WASI allows a fixed value here, and forbids its use for cryptography.
            Ok((host.random().map_or((0, 0), |random| (random.u64(), random.u64())),))
        }),
        "wasi:clocks/wall-clock" => {
            define_function(instance, "now", |host, ()| {
                let now = u64::try_from(host.clock()?.now().get()).unwrap_or(0);
                Ok((DateTime { seconds: now / 1000, nanoseconds: (now % 1000) as u32 * 1_000_000 },))
            })?;
            define_function(instance, "resolution", |_, ()| Ok((DateTime { seconds: 0, nanoseconds: 1_000_000 },)))
        }
        "wasi:clocks/monotonic-clock" => {
            define_function(instance, "now", |host, ()| Ok((host.clock()?.monotonic_ns(),)))?;
            define_function(instance, "resolution", |_, ()| Ok((1_u64,)))
        }
        "wasi:cli/environment" => {
            define_function(instance, "get-environment", |_, ()| Ok((Vec::<(String, String)>::new(),)))?;
            define_function(instance, "get-arguments", |_, ()| Ok((Vec::<String>::new(),)))?;
            define_function(instance, "initial-cwd", |_, ()| Ok((None::<String>,)))
        }
        "wasi:cli/stdin" => define_function(instance, "get-stdin", |_, ()| Ok((Resource::<()>::new_own(STDIN),))),
        "wasi:cli/stdout" => define_function(instance, "get-stdout", |_, ()| Ok((Resource::<()>::new_own(STDOUT),))),
        "wasi:cli/stderr" => define_function(instance, "get-stderr", |_, ()| Ok((Resource::<()>::new_own(STDERR),))),
        "wasi:cli/terminal-stdin" | "wasi:cli/terminal-stdout" | "wasi:cli/terminal-stderr" => {
            let stream = interface.strip_prefix("wasi:cli/").unwrap_or_default();
            define_function(instance, &format!("get-{stream}"), |_, ()| Ok((None::<Resource<()>>,)))
        }
        "wasi:filesystem/preopens" => files::define_preopens(instance),
        "wasi:filesystem/types" => files::define_types(instance),
        "wasi:logging/logging" => define_logging(instance),
        "wasi:io/streams" => streams(instance),
        "wasi:io/poll" => {
            define_function(instance, "[method]pollable.ready", |_, (_,): (Resource<()>,)| Ok((true,)))?;
            define_function(instance, "[method]pollable.block", |_, (_,): (Resource<()>,)| Ok(()))
        }
        _ => Ok(()),
    }
}

/// Defines `wasi:logging/logging`, which writes to the same log as Millrace's own interface.
pub(crate) fn define_logging<T: AsMut<State> + 'static>(instance: &mut LinkerInstance<'_, T>) -> Result<()> {
    define_function(instance, "log", |host, (level, context, message): (LogLevel, String, String)| {
        let level = match level {
            LogLevel::Trace => Level::Trace,
            LogLevel::Debug => Level::Debug,
            LogLevel::Info => Level::Info,
            LogLevel::Warn => Level::Warn,
            LogLevel::Error | LogLevel::Critical => Level::Error,
        };
        host.log(level, if context.is_empty() { message } else { format!("{context}: {message}") });
        Ok(())
    })
}

/// Defines the streams: output is written to the broker's log line by line, and input comes from bundled files.
fn streams(instance: &mut LinkerInstance<'_, State>) -> Result<()> {
    instance.resource("input-stream", ResourceType::host::<()>(), |mut store, stream| {
        store.data_mut().files.close_stream(stream);
        Ok(())
    })?;
    for read in ["read", "blocking-read"] {
        define_function(
            instance,
            &format!("[method]input-stream.{read}"),
            |host, (stream, length): (Resource<()>, u64)| Ok((host.files.read_stream(stream.rep(), length),)),
        )?;
    }
    for subscribe in ["[method]input-stream.subscribe", "[method]output-stream.subscribe"] {
        define_function(instance, subscribe, |_, (_,): (Resource<()>,)| Ok((Resource::<()>::new_own(READY),)))?;
    }
    define_function(instance, "[method]output-stream.check-write", |_, (_,): (Resource<()>,)| -> StreamResult<u64> {
        Ok((Ok(WRITE),))
    })?;
    for write in ["write", "blocking-write-and-flush"] {
        define_function(instance, &format!("[method]output-stream.{write}"), print)?;
    }
    for flush in ["flush", "blocking-flush"] {
        define_function(
            instance,
            &format!("[method]output-stream.{flush}"),
            |_, (_,): (Resource<()>,)| -> StreamResult<()> { Ok((Ok(()),)) },
        )?;
    }
    Ok(())
}

fn print(host: &mut State, (stream, bytes): (Resource<()>, Vec<u8>)) -> StreamResult<()> {
    let output = match stream.rep() {
        STDOUT => Output::Stdout,
        STDERR => Output::Stderr,
        other => bail!("{other} is not an output stream"),
    };
    // A guest can write more than it was told to, and each line takes time.
    for part in bytes.chunks(WRITE as usize) {
        host.keep_time()?;
        host.write(output, part);
    }
    Ok((Ok(()),))
}
