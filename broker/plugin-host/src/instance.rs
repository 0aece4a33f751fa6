//! An instance of a plugin.

use crate::answer::{Answer, Changes, Emitted, Fault, Routes, Selection};
use crate::cancel::CancelToken;
use crate::error::AttachError;
use crate::host::{Host, Interrupt};
use crate::keyed::Stores;
use crate::limits::{AttachmentOptions, Limits};
use crate::plugin::{Kind, Linked, Plugin};
use crate::state::State;
use std::fmt;
use std::time::Duration;
use wasmtime::component::{ComponentExportIndex, ComponentType, Func, Lower, TypedFunc};
use wasmtime::{PoolConcurrencyLimitError, Store, StoreContextMut, Trap, UpdateDeadline};

#[derive(Clone, Copy, ComponentType, Lower)]
#[component(record)]
pub(crate) struct BatchArgument<'a> {
    pub data: &'a [u8],
    pub index: &'a [u32],
}

#[derive(Clone, Copy, ComponentType, Lower)]
#[component(record)]
struct Setup<'a> {
    config: &'a str,
    context: &'a [(&'a str, &'a str)],
}

/// The results of `configure`.
type Configured = (core::result::Result<(), String>,);

pub(crate) struct Instance {
    store: Store<State>,
    kind: Kind,
    /// The exported function `filter`, `transform`, `route` or `aggregate`. Its type was checked when the instance was created.
    func: Func,
    /// The memory after `configure`, in bytes.
    baseline: u64,
    interrupt: Interrupt,
}

impl fmt::Debug for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Instance").field("kind", &self.kind).field("memory", &self.memory()).finish_non_exhaustive()
    }
}

impl Instance {
    /// Starts and configures an instance.
    pub(crate) fn new(
        runtime: &Host,
        plugin: &Plugin,
        options: &AttachmentOptions,
        cancel: &CancelToken,
    ) -> Result<Self, AttachError> {
        let compiled = &plugin.0;
        let Linked::OfRecords { kind, pre, lifecycle, interface } = &compiled.linked else {
            return Err(AttachError::Connector);
        };
        let Limits { memory, .. } = options.limits;
        let mut state = State::new(runtime, options);
        state.cancel = cancel.clone();
        let mut store = Store::new(&runtime.engine, state);
        store.limiter(|state| &mut state.memory);
        // The values that a guest passes to the host are in its memory, so they need not be larger than its memory limit.
        store.set_hostcall_fuel(usize::try_from(memory).unwrap_or(usize::MAX));
        let interrupt = runtime.interrupt;
        if interrupt == Interrupt::Epochs {
            store.epoch_deadline_callback(|mut store: StoreContextMut<'_, State>| {
                if store.data_mut().must_stop() { Err(Trap::Interrupt.into()) } else { Ok(UpdateDeadline::Continue(1)) }
            });
        }
        arm(&mut store, interrupt);
        let _running = runtime.running();
        let instance = pre.instantiate(&mut store).map_err(|error| fault(store.data_mut(), &error))?;
        let configure = {
            let index = export(&instance, &mut store, lifecycle, "configure")?;
            let configure = instance.get_func(&mut store, index).ok_or_else(|| missing("configure"))?;
            configure.typed::<(Setup<'_>,), Configured>(&store).map_err(|error| signature("configure", &error))?
        };
        let name = kind.name();
        let index = export(&instance, &mut store, interface, name)?;
        let func = instance.get_func(&mut store, index).ok_or_else(|| missing(name))?;
        match kind {
            Kind::Filter => func.typed::<(BatchArgument<'_>,), (Selection,)>(&store).map(drop),
            Kind::Transform => func.typed::<(BatchArgument<'_>,), (Changes,)>(&store).map(drop),
            Kind::Router => func.typed::<(BatchArgument<'_>,), (Routes,)>(&store).map(drop),
            Kind::Aggregate => func.typed::<(BatchArgument<'_>,), (Emitted,)>(&store).map(drop),
        }
        .map_err(|error| signature(name, &error))?;
        let outputs = options.outputs.join(",");
        let mut context = vec![
            ("host", runtime.host.as_str()),
            ("plugin", &options.name),
            ("topic", &options.topic),
            ("stage", options.stage),
        ];
        if !outputs.is_empty() {
            context.push(("outputs", &outputs));
        }
        arm(&mut store, interrupt);
        let (answer,) = configure
            .call(&mut store, (Setup { config: &options.config, context: &context },))
            .map_err(|error| fault(store.data_mut(), &error))?;
        answer.map_err(AttachError::Configure)?;
        store.data_mut().end_lines();
        let baseline = store.data().memory.used;
        Ok(Self { store, kind: *kind, func, baseline, interrupt })
    }

    /// Calls the plugin with a time limit. After an error the caller must discard the instance.
    pub(crate) fn call(
        &mut self,
        data: &[u8],
        index: &[u32],
        stores: &Stores,
        time: Duration,
        cancel: &CancelToken,
    ) -> Result<Answer, Fault> {
        let state = self.store.data_mut();
        (state.time, state.cancel, state.stores) = (time, cancel.clone(), stores.clone());
        if let Some(keyed) = &stores.state {
            keyed.lock().undo_call();
        }
        arm(&mut self.store, self.interrupt);
        let argument = (BatchArgument { data, index },);
        // SAFETY: `new` has checked that the function of this kind has exactly these types.
        #[expect(
            unsafe_code,
            reason = "as wasmtime's own bindings do: a check for each batch would cost as much as the call"
        )]
        let answer = unsafe {
            match self.kind {
                Kind::Filter => TypedFunc::<(BatchArgument<'_>,), (Selection,)>::new_unchecked(self.func)
                    .call(&mut self.store, argument)
                    .map(|(selection,)| selection.into()),
                Kind::Transform => TypedFunc::<(BatchArgument<'_>,), (Changes,)>::new_unchecked(self.func)
                    .call(&mut self.store, argument)
                    .map(|(changes,)| changes.into()),
                Kind::Router => TypedFunc::<(BatchArgument<'_>,), (Routes,)>::new_unchecked(self.func)
                    .call(&mut self.store, argument)
                    .map(|(routes,)| routes.into()),
                Kind::Aggregate => TypedFunc::<(BatchArgument<'_>,), (Emitted,)>::new_unchecked(self.func)
                    .call(&mut self.store, argument)
                    .map(|(emitted,)| emitted.into()),
            }
        };
        self.store.data_mut().stores = Stores::default();
        match answer {
            Ok(answer) => {
                self.store.data_mut().end_lines();
                Ok(answer)
            }
            Err(error) => Err(fault(self.store.data_mut(), &error)),
        }
    }

    /// Returns whether the guest reads keys, values and headers.
    pub(crate) fn reads(&self) -> [bool; 3] {
        self.store.data().reads
    }

    /// Returns the bytes of linear memory that the instance uses.
    pub(crate) fn memory(&self) -> u64 {
        self.store.data().memory.used
    }

    /// Returns true if the memory has grown so much that a new instance should take its place. Linear memory never shrinks.
    pub(crate) fn is_bloated(&self) -> bool {
        self.memory() > 2 * self.baseline + (4 << 20)
    }
}

/// Sets the time limit of the next call.
fn arm(store: &mut Store<State>, interrupt: Interrupt) {
    let state = store.data_mut();
    (state.began, state.last_error) = (None, None);
    let microseconds = u64::try_from(state.time.as_micros()).unwrap_or(u64::MAX);
    match interrupt {
        Interrupt::Epochs => store.set_epoch_deadline(1),
        Interrupt::Fuel { per_millisecond } => {
            if let Err(error) = store.set_fuel(microseconds.saturating_mul(per_millisecond) / 1000) {
                tracing::error!(%error, "the fuel of a plugin's call cannot be set");
            }
        }
    }
}

fn export(
    instance: &wasmtime::component::Instance,
    store: &mut Store<State>,
    interface: &str,
    name: &'static str,
) -> Result<ComponentExportIndex, AttachError> {
    let parent = instance.get_export_index(&mut *store, None, interface).ok_or_else(|| missing(name))?;
    instance.get_export_index(store, Some(&parent), name).ok_or_else(|| missing(name))
}

fn missing(name: &'static str) -> AttachError {
    AttachError::Signature { name, reason: "it is not exported".to_owned() }
}

fn signature(name: &'static str, error: &wasmtime::Error) -> AttachError {
    AttachError::Signature { name, reason: format!("{error:#}") }
}

/// Returns the fault of a call that failed. A refused growth of memory, or the last errors that the guest logged, explain a trap better
/// than the trap itself.
pub(crate) fn fault(state: &mut State, error: &wasmtime::Error) -> Fault {
    state.end_lines();
    let refused = state.memory.refused.take();
    if let Some(fault) = error.downcast_ref::<Fault>() {
        return fault.clone();
    }
    if error.is::<PoolConcurrencyLimitError>() {
        return Fault::Instance(error.root_cause().to_string());
    }
    match error.downcast_ref::<Trap>() {
        Some(Trap::Interrupt) if state.cancel.is_cancelled() => return Fault::Cancelled,
        Some(Trap::Interrupt | Trap::OutOfFuel) => return Fault::Time(state.time),
        Some(Trap::StackOverflow) => return Fault::Stack,
        _ => {}
    }
    if let Some(fault) = refused {
        return fault;
    }
    let mut reason = match state.last_error.take() {
        Some(line) => line,
        None => error.root_cause().to_string(),
    };
    crate::answer::cut(&mut reason, 512);
    Fault::Trap(reason)
}
