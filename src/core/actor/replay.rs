//! Runs logged calls again on the state of a restarted actor (option `replay_calls`).

use std::sync::{Arc, LazyLock};

use actinic_actors::{
    protocol::WireArg,
    runtime::{
        actor::{cell::StateRef, AnyState},
        received::ReceivedArgs,
    },
    sorted::SortedMap,
};
use actinic_gcs::FunctionId;

use super::{method::MethodEntry, remote::all_methods};
use crate::task::task_cell::args::{dropped, Params};

/// Runs the method with this id, and discards its result. An `Err` of the method is a result like any other.
pub(super) fn replay(state: Arc<dyn AnyState>, id: FunctionId, args: Vec<WireArg>) -> Result<(), String> {
    static METHODS: LazyLock<SortedMap<FunctionId, &MethodEntry>> = LazyLock::new(|| {
        let methods = all_methods().flat_map(|block| block.methods);
        methods.map(|method| ((method.id)(), method.entry)).collect()
    });
    let method = METHODS.get(&id).ok_or("this executable has no such method")?;
    if state.class() != (method.class)() {
        return Err("the method belongs to another class".to_owned());
    }
    let slot = (method.signature.empty_args)();
    slot.import(ReceivedArgs::without_refs(args)).map_err(|error| error.to_string())?;
    let keeps_args = false;
    let Some(resolved) = slot.resolve(keeps_args) else { return Err(dropped().to_string()) };
    let params = resolved.map_err(|error| error.to_string())?;
    let params = Params::Resolved(params);
    if method.info.is_async {
        drop(futures::executor::block_on(method.start(state, params)));
    } else {
        let mut guard = state.slot().write();
        let state = guard.state_mut().ok_or("the actor has no state")?;
        drop(method.run(StateRef::Exclusive(state), params));
    }
    Ok(())
}
