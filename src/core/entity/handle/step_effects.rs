//! The effects of the steps of a workflow. The steps of a run share one call, but each step has effects of its own.

use actinic_actors::{entities::core::run, error::TaskError};

use crate::entity::{
    host::activation::{Activation, Effects},
    record::{
        identity::{hash, hash_without_order},
        wire::{from_stored, stored_record, Action, Input, Message},
    },
};

fn starts_or_cancels_run(message: &Message) -> bool {
    let Action::Post(posted) = &message.action else { return false };
    let Ok(Message { to, action: Action::Call { method, .. } }) = from_stored(posted) else { return false };
    to.class_name() == run::CLASS && matches!(method.as_str(), "start" | "cancel")
}

/// A hash of the topic and the content, if the message is a publication.
fn hash_of_publication(message: &Message) -> Option<u64> {
    if !matches!(message.to.class_name(), "actinic.Topic" | "actinic.DurableTopic") {
        return None;
    }
    let Action::Post(posted) = &message.action else { return None };
    let Ok(Message { to, action: Action::Call { method, input: Input::Stored(input), .. } }) = from_stored(posted)
    else {
        return None;
    };
    (method == "publish").then(|| hash(&[to.as_bytes(), &hash_without_order(&input).to_be_bytes()]) as u64)
}

impl Effects {
    /// Removes the publications among the messages from the index `first` on, and returns each with a hash of its topic and content.
    /// One with more than `bytes_max` stays.
    pub(crate) fn take_publications(&mut self, first: usize, bytes_max: usize) -> Vec<(u64, Self)> {
        let mut publications = Vec::new();
        for message in self.messages.split_off(first.min(self.messages.len())) {
            let fits = matches!(&message.action, Action::Post(posted) if posted.len() <= bytes_max);
            match hash_of_publication(&message) {
                Some(hash) if fits => publications.push((hash, Self { messages: vec![message], ..Self::default() })),
                _ => self.messages.push(message),
            }
        }
        publications
    }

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

    /// Why a workflow must not have these effects outside of its steps, where each replay repeats them. It may only start or cancel runs.
    pub(crate) fn obstacle_outside_of_steps(&self) -> Option<String> {
        if let Some(failure) = &self.failure {
            return Some(failure.to_string());
        }
        let harmful = self.messages.iter().find(|message| !starts_or_cancels_run(message))?;
        let class = harmful.to.class_name();
        Some(format!("it sends a message to a `{class}` outside of its steps, so each replay would send it again; move it into `steps.run`"))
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
