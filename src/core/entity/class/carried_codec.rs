//! The encoding of states that are not durable, for a move that [carries](crate::entity::host::carried) them.

use std::{any::Any, marker::PhantomData};

use actinic_actors::{error::TaskError, runtime::actor::OWN_STATE};
use bytes::Bytes;
use serde::{de::DeserializeOwned, Serialize};

use crate::entity::record::wire::{from_stored, to_stored};

/// Encodes and decodes the states of a class.
#[derive(Clone, Copy)]
pub struct CarriedCodec {
    save: fn(&dyn Any, &mut Vec<u8>) -> Result<(), TaskError>,
    pub(crate) load: fn(&[u8]) -> Loaded,
}

type Loaded = Result<Box<dyn Any>, TaskError>;

impl CarriedCodec {
    pub(crate) const fn of<A: Serialize + DeserializeOwned + 'static>() -> Self {
        Self {
            save: |state, into| to_stored(state.downcast_ref::<A>().expect(OWN_STATE), into),
            load: |bytes| {
                let state = from_stored::<A>(bytes)?;
                Ok(Box::new(state))
            },
        }
    }

    /// Encodes a state. Runs user code.
    pub(crate) fn encode(self, state: &dyn Any) -> Result<Bytes, TaskError> {
        let mut bytes = Vec::new();
        (self.save)(state, &mut bytes)?;
        Ok(bytes.into())
    }
}

/// Detects the traits of a state at compile time: an inherent constant hides the constant of the same name in [`LacksTrait`].
pub struct StateProbe<A>(PhantomData<A>);

impl<A: Serialize + DeserializeOwned + 'static> StateProbe<A> {
    /// The codec of a state that supports serde.
    pub const CODEC: Option<CarriedCodec> = Some(CarriedCodec::of::<A>());
}

#[allow(drop_bounds)]
impl<A: Drop> StateProbe<A> {
    /// Whether the type itself implements `Drop`.
    pub const HAS_DROP: bool = true;
}

/// The results of a [`StateProbe`] for missing traits.
pub trait LacksTrait {
    /// `None`, since the state does not support serde.
    const CODEC: Option<CarriedCodec> = None;
    /// `false`, since the type itself does not implement `Drop`.
    const HAS_DROP: bool = false;
}

impl<A> LacksTrait for StateProbe<A> {}
