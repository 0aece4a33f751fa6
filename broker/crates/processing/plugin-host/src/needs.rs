//! Finds in the imports of a component whether it needs the clock or random numbers.

use wasmtime::Engine;
use wasmtime::component::types::{Component, ComponentItem};

/// Whether a component needs a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// It has no way to use it.
    None,
    /// It imports a function of WASI that needs it. Libraries can contain calls that never run.
    Possible,
    /// It imports the interface of `millrace:plugin`.
    Certain,
}

/// Returns the needs for the clock and for random numbers.
pub(crate) fn of(component: &Component, engine: &Engine) -> [Need; 2] {
    let [mut clock, mut random] = [Need::None; 2];
    for (name, item) in component.imports(engine) {
        let has = |function| matches!(&item.ty, ComponentItem::ComponentInstance(it) if it.get_export(engine, function).is_some());
        match name.split_once('@').map_or(name, |(interface, _)| interface) {
            "millrace:plugin/clock" => clock = Need::Certain,
            "millrace:plugin/random" => random = Need::Certain,
            "wasi:clocks/wall-clock" | "wasi:clocks/monotonic-clock" if has("now") => clock = clock.max(Need::Possible),
            "wasi:random/random" | "wasi:random/insecure" => random = random.max(Need::Possible),
            _ => {}
        }
    }
    [clock, random]
}
