//! `ClassEntry`: an [`ActorClass`] without its types.

use std::{
    any::{Any, TypeId},
    sync::Arc,
};

use actinic_actors::{
    error::TaskError,
    runtime::{
        actor::{AnyState, CheckpointFns, Hooks, StateCodec, OWN_STATE},
        context,
    },
    type_names::type_name,
};
use actinic_gcs::FunctionId;
use parking_lot::RwLock;

use super::{method::empty_args, remote::ClassMethods, ActorClass};
use crate::task::task_cell::{args::AnyArgs, typed, AnyValue, Given};

/// The constants and functions of an actor class, as fields.
pub(crate) struct ClassEntry {
    pub(crate) name: &'static str,
    pub(crate) state_type: fn() -> (TypeId, &'static str),
    stored_name: Option<&'static str>,
    pub(crate) is_entity: bool,
    pub(crate) is_in_process: bool,
    pub(crate) has_arbiter: bool,
    pub(crate) hooks: Hooks<dyn Any>,
    pub(crate) methods: fn() -> &'static ClassMethods,
    pub(crate) checkpoints: fn(u64) -> Option<Box<dyn StateCodec>>,
    pub(crate) empty_state: fn() -> Arc<dyn AnyState>,
    pub(crate) empty_args: fn() -> Box<dyn AnyArgs>,
    build: fn(AnyValue) -> Given<Box<dyn Any>>,
}

impl ClassEntry {
    pub(crate) const fn of<A: ActorClass>() -> &'static Self {
        fn run<A: 'static>(hook: Option<fn(&mut A)>, state: &mut dyn Any) {
            if let Some(hook) = hook {
                hook(state.downcast_mut().expect(OWN_STATE));
            }
        }
        &const {
            let Hooks { started, stopping, has_skipped_fields, is_movable, on_child_death } = A::HOOKS;
            Self {
                name: A::NAME,
                state_type: || (TypeId::of::<A>(), type_name::<A>()),
                stored_name: A::STORED_NAME,
                is_entity: A::IS_ENTITY,
                is_in_process: A::IS_IN_PROCESS,
                has_arbiter: A::HAS_ARBITER,
                hooks: Hooks {
                    started: if started.is_some() { Some(|state| run(A::HOOKS.started, state)) } else { None },
                    stopping: if stopping.is_some() { Some(|state| run(A::HOOKS.stopping, state)) } else { None },
                    has_skipped_fields,
                    is_movable,
                    on_child_death,
                },
                methods: A::methods,
                // An entity has its own way to store its state.
                checkpoints: if A::IS_ENTITY { |_| None } else { |every| erased(A::checkpoints(every)) },
                empty_state: || Arc::new(RwLock::new(None::<A>)),
                empty_args: empty_args::<A::Args>,
                build: |params| {
                    let state = A::build(typed(params))?;
                    Ok(Box::new(state))
                },
            }
        }
    }

    pub(crate) fn state_id(&self) -> TypeId {
        let (id, _) = (self.state_type)();
        id
    }

    pub(crate) fn type_name(&self) -> &'static str {
        let (_, name) = (self.state_type)();
        name
    }

    /// The id by which a worker finds the class.
    pub(crate) fn id(&self) -> FunctionId {
        FunctionId::of(self.stored_name.unwrap_or_else(|| self.type_name()), "")
    }

    /// Runs the constructor.
    pub(crate) fn build(&self, params: AnyValue) -> Result<Box<dyn Any>, TaskError> {
        (self.build)(params).map_err(|error| {
            let node = context::with_thread(|thread| thread.engine().name.clone()).unwrap_or_default();
            TaskError::failed(self.name, &node, error)
        })
    }
}

pub(super) fn erased<A: Send + Sync + 'static>(functions: Option<CheckpointFns<A>>) -> Option<Box<dyn StateCodec>> {
    let functions = functions?;
    Some(Box::new(functions))
}

/// The bounds of an actor's state. This trait adds advice to the compiler's first error.
#[diagnostic::on_unimplemented(
    message = "the state `{Self}` of an actor must be `Send` and `Sync`",
    note = "put a field such as a connection or a `RefCell` into a `Mutex`; for an `Rc`, use `Arc`, or a plain actor with `actinic::supervise`"
)]
pub trait ActorState {}

#[diagnostic::do_not_recommend]
impl<A: Send + Sync> ActorState for A {}

/// Generated code names this type to check a state.
pub struct CheckedState<A: ActorState>(std::marker::PhantomData<A>);
