//! Compiled code that the binary contains, so that a first start need not compile the built-in plugins.
//!
//! A release is linked twice: the first binary compiles the components, and the second contains the result. A build script would have to
//! build wasmtime a second time. Each entry is the hash of a component, the length of its code (4 bytes, little-endian), and the code in zstd.

use crate::cache::Cache;
use crate::error::LoadError;
use crate::layout::Layout;
use millrace_model::ContentHash;
use std::sync::OnceLock;
use wasmtime::Engine;
use wasmtime::component::Component;

/// The level of zstd. Decompressing takes the same time at all levels.
const LEVEL: i32 = 15;

static OF_THIS_BINARY: OnceLock<Precompiled> = OnceLock::new();

/// The compiled code of some components.
#[derive(Clone, Copy, Default, derive_more::Debug)]
#[debug("Precompiled({} bytes)", self.0.len())]
pub struct Precompiled(&'static [u8]);

impl Precompiled {
    /// Compiles components for all current processors of this architecture, and returns the bytes for [`Self::new`].
    ///
    /// # Errors
    /// Fails if a component does not compile.
    pub fn compile<'a>(components: impl IntoIterator<Item = &'a [u8]>) -> Result<Vec<u8>, LoadError> {
        let compile = || -> wasmtime::Result<Vec<u8>> {
            let engine = portable_engine()?;
            let mut entries = Vec::new();
            for component in components {
                let code = zstd::bulk::compress(&engine.precompile_component(component)?, LEVEL)?;
                entries.extend(ContentHash::of(component).bytes());
                entries.extend(u32::try_from(code.len())?.to_le_bytes());
                entries.extend(code);
            }
            Ok(entries)
        };
        compile().map_err(|error| LoadError::Compile(format!("{error:#}")))
    }

    /// Takes the result of [`Self::compile`]. It is run without checks, so it must be a part of the binary, and never come from a user.
    pub const fn new(entries: &'static [u8]) -> Self {
        Self(entries)
    }

    /// Makes this the default of all runtimes of the process. Only the first call has an effect.
    pub fn install(self) {
        OF_THIS_BINARY.get_or_init(|| self);
    }

    pub(crate) fn installed() -> Self {
        OF_THIS_BINARY.get().copied().unwrap_or_default()
    }

    /// Writes the code of a component to the cache, and maps it. Returns `None` if there is none that suits this engine and processor.
    pub(crate) fn unpack(self, engine: &Engine, cache: &Cache, hash: ContentHash) -> Option<Component> {
        let code = self.find(hash)?;
        let unpack = || -> wasmtime::Result<Component> {
            let new = cache.new_file(hash)?;
            zstd::stream::copy_decode(code, &new.file)?;
            let component = new.map(engine)?;
            cache.keep(&new, hash)?;
            Ok(component)
        };
        let unsuited = |error: &wasmtime::Error| {
            tracing::info!(%hash, reason = format!("{error:#}"), "the binary's code of a plugin cannot be used; it is compiled");
        };
        unpack().inspect_err(unsuited).ok()
    }

    fn find(self, hash: ContentHash) -> Option<&'static [u8]> {
        let mut rest = self.0;
        loop {
            let (found, entry) = rest.split_first_chunk()?;
            let (length, entry) = entry.split_first_chunk()?;
            let (code, later) = entry.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            if found == hash.bytes() {
                return Some(code);
            }
            rest = later;
        }
    }
}

/// Returns an engine whose code does not depend on this machine. On x86-64 it needs AVX2, and an older processor compiles for itself.
fn portable_engine() -> wasmtime::Result<Engine> {
    let mut config = Layout::Reserved.config();
    config.epoch_interruption(true).target(&format!("{}-unknown-{}", std::env::consts::ARCH, std::env::consts::OS))?;
    if cfg!(target_arch = "x86_64") {
        // SAFETY: wasmtime refuses to load code for features that the processor lacks.
        #[expect(unsafe_code, reason = "wasmtime has no safe way to name the features of a processor")]
        unsafe {
            config.cranelift_flag_enable("x86-64-v3");
        }
    }
    Engine::new(&config)
}
