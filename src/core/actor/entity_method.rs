//! The code that is compiled only for methods of entities: the encodings of their parameters in requests and in a storage.

use std::{
    any::{Any, TypeId},
    marker::PhantomData,
};

use actinic_actors::{
    call_policy::CallPolicy,
    data::codec::{self, digest::Digest, Encoded},
    error::TaskError,
};
use bytes::Bytes;
use serde::{de::DeserializeOwned, Serialize};

use super::stored::{from_stored, stored_record, to_stored, Answer, Input};
use crate::{
    actor::method::{Method, MethodEntry},
    object_ref::codec_error,
    task::arg::ArgSet,
    task::output::Output,
    task::task_cell::{AnyValue, Given, OWN_TYPE},
};

/// The part of a [`MethodEntry`] that only entities need.
pub(crate) struct EntityMethod {
    pub(crate) is_event: bool,
    /// See [`Method::SOURCE`].
    pub(crate) source: (&'static str, u64),
    pub(crate) policy: fn() -> CallPolicy,
    /// Whether the method returns a `Result`, under any name, or has a `Reply`.
    pub(crate) may_fail: bool,
    /// See [`Method::IS_ERR`].
    is_err: Option<fn(&dyn Any) -> bool>,
    /// Whether the method's only possible answer is `()`.
    pub(crate) returns_nothing: fn() -> bool,
    pub(crate) encode_result: fn(&AnyValue) -> Answer,
    params: &'static dyn ParamsCodec,
}

impl EntityMethod {
    pub(crate) const fn of<M: Method>() -> Self {
        fn encode_result<O: Output>(value: &AnyValue) -> Answer {
            O::encode(view(value))
        }
        fn always_false() -> bool {
            false
        }
        Self {
            is_event: M::IS_EVENT,
            source: M::SOURCE,
            policy: M::policy,
            may_fail: M::IS_FALLIBLE || M::HAS_REPLY || M::IS_ERR.is_some(),
            is_err: M::IS_ERR,
            returns_nothing: if M::IS_FALLIBLE || M::HAS_REPLY {
                always_false
            } else {
                is_unit::<<M::Out as Output>::Value>
            },
            encode_result: encode_result::<M::Out>,
            params: &PhantomData::<fn() -> <M::Args as ArgSet>::Params>,
        }
    }

    /// Whether the method has returned `Err`, however its `Result` is spelt.
    pub(crate) fn has_failed(&self, given: &Given<AnyValue>) -> bool {
        match given {
            Ok(value) => self.is_err.is_some_and(|is_err| is_err(&**value)),
            Err(_) => true,
        }
    }
}

impl MethodEntry {
    pub(crate) fn of_entity(&self) -> &EntityMethod {
        self.entity.as_ref().expect("invariant: an entity gets only methods of its class")
    }

    pub(crate) fn codec(&self) -> &'static dyn ParamsCodec {
        self.of_entity().params
    }
}

fn is_unit<T: 'static>() -> bool {
    TypeId::of::<T>() == TypeId::of::<()>()
}

fn view<T: 'static>(value: &AnyValue) -> &T {
    value.downcast_ref().expect(OWN_TYPE)
}

/// Converts the parameters of one method. This runs user code.
pub(crate) trait ParamsCodec: Sync + std::panic::RefUnwindSafe {
    /// Encodes the parameters for a request. The result is empty if there are no parameters.
    fn encode(&self, params: AnyValue) -> Result<Encoded, TaskError>;
    fn decode(&self, input: &Input) -> Result<AnyValue, TaskError>;
    /// Appends the stored form to `row`.
    fn store(&self, params: &AnyValue, row: Vec<u8>) -> Result<Vec<u8>, TaskError>;
    fn load(&self, stored: &[u8]) -> Result<AnyValue, TaskError>;
    /// The form from which an idempotent call computes its hash.
    fn record(&self, params: &AnyValue) -> Option<Bytes>;
    /// A hash that tells `None` from `Some(None)`, unlike that of the record.
    fn digest(&self, params: &AnyValue) -> Option<u64>;
}

impl<P: Serialize + DeserializeOwned + Send + 'static> ParamsCodec for PhantomData<fn() -> P> {
    fn encode(&self, params: AnyValue) -> Result<Encoded, TaskError> {
        if is_unit::<P>() {
            return Ok(Encoded::default());
        }
        codec::encode(view::<P>(&params)).map_err(|error| codec_error::<P>(&error))
    }

    fn decode(&self, input: &Input) -> Result<AnyValue, TaskError> {
        let params = input.decode::<P>()?;
        Ok(Box::new(params))
    }

    fn store(&self, params: &AnyValue, mut row: Vec<u8>) -> Result<Vec<u8>, TaskError> {
        to_stored(view::<P>(params), &mut row)?;
        Ok(row)
    }

    fn load(&self, stored: &[u8]) -> Result<AnyValue, TaskError> {
        load::<P>(stored)
    }

    fn record(&self, params: &AnyValue) -> Option<Bytes> {
        stored_record(view::<P>(params)).ok()
    }

    fn digest(&self, params: &AnyValue) -> Option<u64> {
        Digest::of(view::<P>(params)).ok().map(|digest| digest.hash)
    }
}

pub(crate) fn load<P: DeserializeOwned + Send + 'static>(stored: &[u8]) -> Result<AnyValue, TaskError> {
    let params = from_stored::<P>(stored)?;
    Ok(Box::new(params))
}
