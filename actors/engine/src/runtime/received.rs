//! A task from another process or from a log of calls, and its arguments.
//!
//! Each received reference is counted once, and released when nothing holds it. This also applies to arguments that are never read, for
//! instance because the task cannot run.

use std::sync::Arc;

use actinic_actors_base::{data::codec::Parts, error::TaskError};
use actinic_actors_wire::protocol::{ProcessId, RunTask, WireArg, WireValue};
use actinic_gcs::ActorId;

use super::{
    actor::AnyActor,
    task::{Object, Task},
    WireForm,
};

/// Decodes a received task of one remote function.
pub type Importer = fn(ReceivedArgs<'_>, RunTask) -> Result<ReceivedTask, TaskError>;

/// Decodes a received call of one method and offers it to the actor.
pub type CallImporter = fn(ReceivedArgs<'_>, Arc<dyn AnyActor>, RunTask) -> Result<ReceivedTask, TaskError>;

/// Decodes a received call and offers it to another actor, bypassing the mailbox of the actor to which the call was sent.
pub type DirectImporter = fn(ReceivedArgs<'_>, ActorId, &RunTask) -> Result<ReceivedTask, TaskError>;

/// A received task.
pub struct ReceivedTask {
    pub task: Arc<dyn Task>,
    /// Its results, in order.
    pub objects: Vec<Arc<dyn Object>>,
}

/// Counts the references within the values of other processes.
pub trait ValueReceiver {
    fn import(&self, from: ProcessId, value: WireValue) -> WireForm;
}

pub enum ReceivedArg {
    Value(WireForm),
    /// Several values that form one argument, in order.
    Gather(Vec<WireForm>),
}

/// A received value that is still encoded. Decoding runs user code, so it happens where the task runs, and not where messages are
/// received.
#[derive(Clone)]
pub enum EncodedArg {
    /// A value without buffers and references, as most are. It needs no allocation of its own.
    Plain(Box<[u8]>),
    Parts(Arc<Parts>),
}

impl From<Parts> for EncodedArg {
    fn from(parts: Parts) -> Self {
        if parts.buffers.is_empty() && parts.refs.is_empty() {
            let meta = Vec::from(parts.meta);
            Self::Plain(meta.into_boxed_slice())
        } else {
            Self::Parts(Arc::new(parts))
        }
    }
}

impl From<EncodedArg> for Parts {
    fn from(encoded: EncodedArg) -> Self {
        match encoded {
            EncodedArg::Plain(meta) => Self { meta: meta.into(), buffers: Vec::new(), refs: Arc::default() },
            EncodedArg::Parts(parts) => Arc::unwrap_or_clone(parts),
        }
    }
}

/// The arguments of one task, in order. Dropping it releases those that were not read.
pub struct ReceivedArgs<'a> {
    /// `None` for the arguments of a logged call.
    receiver_and_sender: Option<(&'a dyn ValueReceiver, ProcessId)>,
    args: std::vec::IntoIter<WireArg>,
}

impl<'a> ReceivedArgs<'a> {
    /// Arguments that the process `from` has sent.
    #[must_use]
    pub fn of(receiver: &'a dyn ValueReceiver, from: ProcessId, args: Vec<WireArg>) -> Self {
        Self { receiver_and_sender: Some((receiver, from)), args: args.into_iter() }
    }

    /// Arguments that contain their bytes, and no references.
    #[must_use]
    pub fn without_refs(args: Vec<WireArg>) -> Self {
        Self { receiver_and_sender: None, args: args.into_iter() }
    }

    fn receive(&self, value: WireValue) -> WireForm {
        match self.receiver_and_sender {
            Some((receiver, sender)) => receiver.import(sender, value),
            None => WireForm::Inline(Parts { meta: value.meta, buffers: value.buffers, refs: Arc::default() }),
        }
    }
}

impl Iterator for ReceivedArgs<'_> {
    type Item = ReceivedArg;

    fn next(&mut self) -> Option<ReceivedArg> {
        let arg = self.args.next()?;
        let received = match arg {
            WireArg::Value(value) => ReceivedArg::Value(self.receive(value)),
            WireArg::Gather(values) => {
                ReceivedArg::Gather(values.into_iter().map(|value| self.receive(value)).collect())
            }
        };
        Some(received)
    }
}

impl Drop for ReceivedArgs<'_> {
    fn drop(&mut self) {
        // `next` imports each argument, which counts its references. Dropping the argument then releases them.
        for unread in self {
            drop(unread);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use actinic_actors_base::data::codec;

    #[test]
    fn an_encoded_argument_keeps_all_parts() {
        for value in [vec![1.5_f64; 3], vec![0.5; 100_000]] {
            let parts = Parts::from(codec::encode(&value).unwrap());
            let meta = parts.meta.clone();
            let buffers = parts.buffers.clone();
            let encoded = EncodedArg::from(parts);
            assert_eq!(matches!(encoded, EncodedArg::Plain(_)), buffers.is_empty());
            let parts = Parts::from(encoded.clone());
            assert_eq!((parts.meta, parts.buffers), (meta, buffers));
            assert_eq!(codec::decode::<Vec<f64>>(&encoded.into()).unwrap(), value);
        }
    }
}
