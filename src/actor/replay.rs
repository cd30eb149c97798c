//! Runs logged calls again on the state of a restarted actor (option `replay_calls`).

use std::{any::Any, collections::BTreeMap, sync::LazyLock};

use actinic_actors::{core_worker::ReceivedArgs, protocol::WireArg, runtime::actor::StateLock};
use actinic_gcs::FunctionId;

use super::remote::RegisteredMethods;
use crate::{actor::method::Method, task::arg::ArgSet};

/// Runs one method on a [`StateLock`] of its class, and discards the result.
pub(crate) type Replayer = fn(&dyn Any, ReceivedArgs<'_>) -> Result<(), String>;

/// Runs the method with this id.
pub(super) fn replay<A: 'static>(state: &StateLock<A>, method: FunctionId, args: Vec<WireArg>) -> Result<(), String> {
    static METHODS: LazyLock<BTreeMap<FunctionId, Replayer>> = LazyLock::new(|| {
        let methods = inventory::iter::<RegisteredMethods>.into_iter().flat_map(|block| block.methods);
        methods.map(|method| ((method.id)(), method.replay)).collect()
    });
    METHODS.get(&method).ok_or("this executable has no such method")?(state, ReceivedArgs::without_refs(args))
}

/// The [`Replayer`] of `M`. An `Err` of the method is a result like any other.
pub(crate) fn replay_call<M: Method>(state: &dyn Any, args: ReceivedArgs<'_>) -> Result<(), String> {
    let state: &StateLock<M::Actor> = state.downcast_ref().ok_or("the method belongs to another class")?;
    let params = M::Args::import(args).and_then(ArgSet::resolve).map_err(|error| error.to_string())?;
    if M::INFO.is_async {
        drop(futures::executor::block_on(M::start(state.clone(), params)));
    } else {
        drop(M::run(state.write().as_mut().ok_or("the actor has no state")?, params));
    }
    Ok(())
}
