//! The functions of `wit/http.wit`: the requests of the records of one call run concurrently, while one instance computes for all of them.
//!
//! ```text
//! guest ─begin(keys)─▶ Schedule ─next─▶ the turn of a record ─send─▶ a task of Services ─next─▶ its next turn
//! ```
//!
//! Invariants:
//! - A record begins only after the previous one with its key has ended (`schedule.rs`).
//! - The instances of an attachment together have at most `concurrency` requests under way or responses unread (`client.rs`).
//! - An outage ends the call with [`Fault::Service`], to which no fault policy applies. Waiting for a service never makes a call too long.
//! - No reason has the path of a URL, the value of a header or a body, because these can be secrets.

mod client;
mod options;
mod request;
mod schedule;

pub(crate) use client::Services;

use super::store::ConnectorState;
use client::Outcome;
use millrace_plugin_types::Fault;
use request::{Prepared, Request, Response};
use schedule::Schedule;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use wasmtime::component::{ComponentType, LinkerInstance, Lower};
use wasmtime::{Result, StoreContextMut};

type Store<'a> = StoreContextMut<'a, ConnectorState>;

/// Lets a record continue; see `wit/http.wit`.
#[derive(ComponentType, Lower)]
#[component(record)]
struct Turn {
    index: u32,
    response: Option<Response>,
    failure: Option<String>,
}

/// A request that has ended.
struct Exchange {
    index: u32,
    /// The size of the request, which is counted in the memory of the instance.
    bytes: u64,
    outcome: Outcome,
    /// It is held until the guest gets the response, so that the limit also bounds the memory of responses.
    _permit: Option<OwnedSemaphorePermit>,
}

/// The requests of one instance. Dropping it aborts them.
pub(super) struct Requests {
    services: Arc<Services>,
    /// `None` until the guest calls `begin` in the current call.
    schedule: Option<Schedule>,
    under_way: JoinSet<Exchange>,
    /// True while the guest waits for a response.
    pub(super) is_waiting: Arc<AtomicBool>,
}

impl Requests {
    pub(super) fn new(services: Arc<Services>) -> Self {
        Self { services, schedule: None, under_way: JoinSet::new(), is_waiting: Arc::default() }
    }

    /// Prepares for the next call. Fails if the guest has answered without waiting for all records.
    pub(super) fn end_call(&mut self) -> Result<(), Fault> {
        match self.schedule.take() {
            Some(schedule) if !schedule.has_ended() => {
                Err(Fault::Answer("it has answered before `http.next` has returned nothing".into()))
            }
            _ => Ok(()),
        }
    }
}

/// Defines the functions of the interface.
pub(super) fn define(instance: &mut LinkerInstance<'_, ConnectorState>) -> Result<()> {
    instance.func_wrap("begin", |mut store: Store<'_>, (keys,): (Vec<Option<Vec<u8>>>,)| -> Result<()> {
        Ok(begin(store.data_mut(), &keys)?)
    })?;
    instance.func_wrap("send", |mut store: Store<'_>, (request,): (Request,)| -> Result<()> {
        Ok(send(store.data_mut(), request)?)
    })?;
    instance.func_wrap_async("next", |mut store: Store<'_>, (): ()| {
        Box::new(async move { Ok((next(store.data_mut()).await?,)) })
    })
}

fn misuse(what: &str) -> Fault {
    Fault::Trap(format!("it {what}; see wit/http.wit"))
}

fn available(requests: Option<&mut Requests>) -> Result<&mut Requests, Fault> {
    requests.ok_or_else(|| misuse("uses `http`, which a connector cannot"))
}

fn begin(state: &mut ConnectorState, keys: &[Option<Vec<u8>>]) -> Result<(), Fault> {
    let requests = available(state.requests.as_mut())?;
    if requests.schedule.is_some() {
        return Err(misuse("calls `http.begin` twice in a call"));
    }
    requests.schedule = Some(Schedule::new(keys, requests.services.concurrency()));
    Ok(())
}

fn send(state: &mut ConnectorState, request: Request) -> Result<(), Fault> {
    state.base.keep_time()?;
    let requests = available(state.requests.as_mut())?;
    let schedule = requests.schedule.as_mut().ok_or_else(|| misuse("calls `http.send` before `http.begin`"))?;
    let index = schedule.suspend().map_err(misuse)?;
    let prepared = Prepared::new(request, requests.services.most_bytes());
    let bytes = prepared.as_ref().map_or(0, |prepared| prepared.bytes as u64);
    state.base.memory.take(bytes)?;
    let services = Arc::clone(&requests.services);
    let client = state.client.clone();
    let seed = state.base.random()?.u64();
    let exchange = async move {
        let (outcome, permit) = match prepared {
            Ok(prepared) => {
                let permit = services.permit().await;
                (services.send(&client, &prepared, seed).await, permit)
            }
            Err(reason) => (Outcome::Refused(reason), None),
        };
        Exchange { index, bytes, outcome, _permit: permit }
    };
    requests.under_way.spawn_on(exchange, &state.threads);
    Ok(())
}

async fn next(state: &mut ConnectorState) -> Result<Option<Turn>, Fault> {
    state.base.keep_time()?;
    let requests = available(state.requests.as_mut())?;
    let schedule = requests.schedule.as_mut().ok_or_else(|| misuse("calls `http.next` before `http.begin`"))?;
    let turn = if let Some(index) = schedule.begin_next() {
        Turn { index, response: None, failure: None }
    } else {
        requests.is_waiting.store(true, Ordering::Relaxed);
        let ended = requests.under_way.join_next().await;
        requests.is_waiting.store(false, Ordering::Relaxed);
        let Some(ended) = ended else { return Ok(None) };
        // A task ends without a result only if the node stops.
        let Exchange { index, bytes, outcome, .. } = ended.map_err(|_| Fault::Cancelled)?;
        state.base.memory.give(bytes);
        schedule.resume(index);
        match outcome {
            Outcome::Answered(response) => Turn { index, response: Some(response), failure: None },
            Outcome::Refused(reason) => Turn { index, response: None, failure: Some(reason) },
            Outcome::Outage(reason) => return Err(Fault::Service(reason)),
        }
    };
    // The size of a call follows the speed of the service, so one limit for all its turns would fail calls and repeat their requests.
    state.base.timer = None;
    Ok(Some(turn))
}
