//! Replaces the references within a value by what they refer to, since Python cannot use references.

use actinic::{
    library::codec::{Encoded, Parts},
    ObjectRef,
};
use serde::Serialize;

use crate::{
    value::{decode_untyped, encode, Tree},
    Error, Result, Value,
};

/// How Python gets the tensors of a result that was kept on its device.
#[derive(Clone, Copy)]
pub(crate) enum Reach {
    InPlace,
    Fetched,
}

/// A message for Python whose object references are replaced.
pub(crate) enum Resolved {
    Plain(Encoded),
    /// It can contain kept results, and keeps them alive while Python reads them.
    WithKept(Value),
}

impl Resolved {
    /// Waits for the objects in the message.
    pub(crate) fn of(message: &(impl Serialize + 'static), what: impl Fn() -> String) -> Result<Self> {
        let encoded = encode(message, &what)?;
        if encoded.refs.is_empty() {
            return Ok(Self::Plain(encoded));
        }
        let value: Value = decode_untyped(&Parts::from(encoded), what)?;
        value.with_objects(&mut wait_for).map(Self::WithKept)
    }

    pub(crate) fn encoded(&self, reach: Reach) -> Result<Encoded> {
        let mut value = match self {
            Self::Plain(encoded) => return Ok(encoded.clone()),
            Self::WithKept(value) => value.clone(),
        };
        value.replace_parts(&mut |part| {
            let Tree::Kept(kept) = &part.0 else { return Ok(None) };
            let fetched = match reach {
                Reach::InPlace => None,
                Reach::Fetched => Some(kept.fetch()?),
            };
            Ok(Some(kept.for_python(fetched)))
        })?;
        encode(&value, || "a result on its device".to_owned())
    }
}

fn wait_for(object: &ObjectRef<Value>) -> Result<Value> {
    let value = object.get().map_err(|error| Error::value(format!("the object {}", object.id()), &error))?;
    value.with_objects(&mut wait_for)
}

impl Value {
    /// Replaces each object reference by the result of `value_of`.
    pub(crate) fn with_objects(mut self, value_of: &mut dyn FnMut(&ObjectRef<Self>) -> Result<Self>) -> Result<Self> {
        self.replace_parts(&mut |part| match &part.0 {
            Tree::Object(object) => value_of(object).map(Some),
            _ => Ok(None),
        })?;
        Ok(self)
    }

    /// The same value without any reference.
    pub(crate) fn fetched(self) -> Result<Self> {
        let mut value = self.with_objects(&mut wait_for)?;
        value.replace_parts(&mut |part| match &part.0 {
            Tree::Kept(kept) => kept.for_rust().map(Some),
            _ => Ok(None),
        })?;
        Ok(value)
    }
}
