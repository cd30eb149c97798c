//! `Kept`: a result whose tensors stay on their device, in the Python process of an actor, the *holder*.
//!
//! 1. The holder's Python copies the tensors, and answers with the result's *structure*, in which numbered slots replace them, and with
//!    their *place* (see `actinic_device.py`).
//! 2. The holder puts a `Release` into an object, the *token*. Its owner drops that value after the object's last reference in the
//!    cluster. That drop frees the tensors.
//! 3. A Python process that gets the value first tries to read the tensors in their place. If it cannot, its Rust side fetches them from
//!    the holder through the object store, and sends the request again.
//!
//! Invariant: a value keeps its token and its holder alive. The tensors are lost only with the holder's process.

use std::fmt;

use actinic::{Local, ObjectRef};
use serde::{Deserialize, Serialize};

use crate::{
    control::{Control, Order},
    process::OnThread,
    value::Tree,
    Error, PythonActorHandle, PythonProcess, Result, Value,
};

/// The key of a `Kept` within an encoded value.
pub(crate) const KEPT: &str = "\0kept";
/// The key of its form for Python: the place, the fetched tensors or `None`, and the structure.
const DEVICE: &str = "\0device";
/// The key of a tensor's number within the structure.
const SLOT: &str = "\0slot";

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Kept {
    token: ObjectRef<Local<Release>>,
    holder: PythonActorHandle,
    place: Value,
    structure: Value,
}

/// Frees the tensors with this key when it is dropped.
struct Release {
    control: Control,
    key: u64,
}

impl Drop for Release {
    fn drop(&mut self) {
        self.control.send(Order::Release(self.key));
    }
}

impl Kept {
    /// Calls a method in the holder's process.
    pub(crate) fn call(
        holder: PythonActorHandle,
        process: &PythonProcess,
        thread: OnThread,
        method: &str,
        args: Value,
    ) -> Result<Value> {
        let call = process.name_of(method);
        let key = process.link.next_number();
        // It exists before the tensors, so that each failure frees them.
        let release = Release { control: process.unless_lost(process.link.control(&call))?, key };
        let (structure, place) = process.request_on(thread, method, &("hold", method.to_owned(), args, key))?;
        let token = actinic::put(Local::new(release));
        let token = token.map_err(|error| Error::value(format!("the result of `{call}`"), &error))?;
        Ok(Value(Tree::Kept(Box::new(Self { token, holder, place, structure }))))
    }

    /// The tensors at a place of the holder's process, as a list. It does not wait for the running call.
    pub(crate) fn tensors_at(process: &PythonProcess, place: Value) -> Result<Value> {
        let tensors: Option<Value> = process.request_on(OnThread::Any, "fetch", &("fetch", place))?;
        let reason = "the actor that held it has restarted; compute it again".to_owned();
        tensors.ok_or(Error::Value { what: WHAT.to_owned(), reason })
    }

    /// Fetches the list of the tensors.
    pub(crate) fn fetch(&self) -> Result<Value> {
        self.holder.fetch(self.place.clone()).get().map_err(|error| match error.downcast_ref::<Error>() {
            Some(lost @ Error::Value { .. }) => lost.clone(),
            _ => Error::value(WHAT, &error),
        })
    }

    pub(crate) fn for_python(&self, fetched: Option<Value>) -> Value {
        let parts = vec![self.place.clone(), fetched.unwrap_or_default(), self.structure.clone()];
        Value::marked(DEVICE, Value(Tree::List(parts)))
    }

    /// The result with its fetched tensors.
    pub(crate) fn for_rust(&self) -> Result<Value> {
        let Tree::List(tensors) = self.fetch()?.0 else { return Ok(self.structure.clone()) };
        let mut value = self.structure.clone();
        value.replace_parts(&mut |part| match part.as_marked(SLOT) {
            Some(Value(Tree::Unsigned(slot))) => Ok(tensors.get(*slot as usize).cloned()),
            _ => Ok(None),
        })?;
        Ok(value)
    }
}

const WHAT: &str = "a result on its device";

impl PartialEq for Kept {
    fn eq(&self, other: &Self) -> bool {
        self.token == other.token
    }
}

impl fmt::Debug for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kept").field("structure", &self.structure).finish_non_exhaustive()
    }
}
