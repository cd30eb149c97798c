//! The effects of the steps of a workflow. The steps of a run share one call, but each step has effects of its own.

use actinic_actors::{entities::core::run, error::TaskError};

use crate::entity::{
    host::activation::{Activation, Effects},
    record::wire::stored_record,
};

impl Effects {
    /// Changes the effects of the durable call that runs on this thread.
    pub(crate) fn of_call<R>(change: impl FnOnce(&mut Self) -> R) -> Option<R> {
        let (activation, call) = Activation::current()?;
        activation.with_effects(call, change)
    }

    /// Collects the effects of `code` in `self`, separately from the effects of the running call. `code` must not panic.
    pub(crate) fn collect<R>(&mut self, code: impl FnOnce() -> R) -> R {
        Self::of_call(|call_effects| std::mem::swap(call_effects, self));
        let result = code();
        Self::of_call(|call_effects| std::mem::swap(call_effects, self));
        result
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.failure.is_none()
    }

    /// Whether the effects include a message to the entity of a handle.
    pub(crate) fn reach(&self, entity: &impl crate::Handle) -> bool {
        let Ok(to) = crate::entity::address_of(entity) else { return false };
        self.messages.iter().any(|message| message.to == to)
    }

    /// Whether a message goes to an entity that is not a run. Repeating such a message can do harm, unlike the start or cancel of a run.
    pub(crate) fn reach_other_than_runs(&self) -> bool {
        self.messages.iter().any(|message| message.to.class_name() != run::CLASS)
    }

    /// Removes the messages to the entity of a handle.
    pub(crate) fn take_for(&mut self, entity: &impl crate::Handle) -> Self {
        let Ok(to) = crate::entity::address_of(entity) else { return Self::default() };
        let messages = self.messages.extract_if(.., |message| message.to == to).collect();
        Self { messages, ..Self::default() }
    }

    /// The total size of the messages, or the reason why one of them cannot be stored.
    pub(crate) fn size_bytes(&self) -> Result<usize, TaskError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        let mut bytes = 0;
        for message in &self.messages {
            let record = stored_record(message)?;
            bytes += record.len();
        }
        Ok(bytes)
    }

    /// Adds the messages to the call that runs on this thread.
    pub(crate) fn send(self) {
        Self::of_call(|own| {
            own.messages.extend(self.messages);
            own.acks.extend(self.acks);
        });
    }
}
