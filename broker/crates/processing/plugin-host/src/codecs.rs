//! The codecs for Avro and Protobuf, with schemas that a plugin brings itself (`wit/codecs.wit`).
//!
//! No tick interrupts these functions. The limits of `millrace_schema` bound each of them, as they bound the decoding of
//! a typed record, and the time limit is checked between them. That is too coarse for an inline run, so a plugin that
//! imports them has none.

use crate::host_function::define_function;
use crate::state::State;
use millrace_plugin_types::Fault;
use millrace_schema::{Transcoder, ValueError};
use wasmtime::Result;
use wasmtime::component::LinkerInstance;

/// The beginning of the name of the import.
pub(crate) const INTERFACE: &str = "millrace:plugin/codecs@";

/// A `result<T, string>`.
type GuestResult<T> = std::result::Result<T, String>;

pub(crate) fn define<T: AsMut<State> + 'static>(instance: &mut LinkerInstance<'_, T>) -> Result<()> {
    define_function(instance, "parse", |host, (config,): (String,)| Ok((parse(host, &config)?,)))?;
    define_function(instance, "validate", |host, (number, bytes): (u32, Vec<u8>)| {
        Ok((transcoder(host, number)?.validate(&bytes).map_err(|error| error.to_string()),))
    })?;
    define_conversion(instance, "decode", Transcoder::decode)?;
    define_conversion(instance, "encode", Transcoder::encode)
}

fn define_conversion<T: AsMut<State> + 'static>(
    instance: &mut LinkerInstance<'_, T>,
    name: &str,
    convert: fn(&Transcoder, &[u8]) -> std::result::Result<Vec<u8>, ValueError>,
) -> Result<()> {
    define_function(instance, name, move |host, (number, bytes): (u32, Vec<u8>)| {
        let converted = convert(transcoder(host, number)?, &bytes);
        // The host holds the result while the guest allocates its copy, and the guest decides how long that takes.
        if converted.as_ref().is_ok_and(|result| result.len() as u64 > host.memory.limit) {
            return Err(Fault::Memory(host.memory.limit).into());
        }
        Ok((converted.map_err(|error| error.to_string()),))
    })
}

fn parse(host: &mut State, config: &str) -> Result<GuestResult<u32>> {
    let transcoder = match Transcoder::parse(config) {
        Ok(transcoder) => transcoder,
        Err(error) => return Ok(Err(error.to_string())),
    };
    host.memory.take(transcoder.memory() as u64)?;
    let number = u32::try_from(host.transcoders.len())?;
    host.transcoders.push(transcoder);
    Ok(Ok(number))
}

fn transcoder(host: &State, number: u32) -> std::result::Result<&Transcoder, Fault> {
    let unknown = || Fault::Trap(format!("it uses the codec {number}, which `parse` has not returned"));
    host.transcoders.get(number as usize).ok_or_else(unknown)
}
