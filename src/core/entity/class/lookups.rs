//! The methods of addresses and requests that need the class of their entity.

use actinic_actors::{error::TaskError, protocol::TraceContext, runtime::task::TaskHead};
use serde::Serialize;

use super::EntityType;
use crate::{
    entity::{
        class,
        record::{
            address::Address,
            identity::CallKey,
            key_text,
            wire::{to_stored_key, Action, Input, Message},
        },
    },
    object_ref::opaque::Opaque,
};

impl Address {
    /// The address of the entity of `class` with this key. Runs user code.
    pub(crate) fn of_key(class: &EntityType, key: &impl Serialize) -> Result<Self, TaskError> {
        Self::new(class.name, |bytes| to_stored_key(key, bytes))
    }

    pub(crate) fn is_durable(&self) -> bool {
        class::named(self.class_name()).is_some_and(EntityType::is_durable)
    }

    /// The [readable form](key_text) of the key. Runs user code.
    pub(crate) fn key_text(&self) -> String {
        if let Some(class) = class::named(self.class_name())
            && let Some(text) = class.readable_key(self.key())
        {
            return text;
        }
        match key_text::without_type(self.key()) {
            Some(text) => key_text::unquoted(text),
            None => key_text::in_former_format(self.key()),
        }
    }
}

impl Action {
    /// The call of a caller that waits.
    pub(crate) fn live(
        to: &Address,
        method: &str,
        args: Opaque,
        trace: Option<&TraceContext>,
        key: Option<CallKey>,
    ) -> Self {
        Self::Call {
            method: method.to_owned(),
            input: Input::Live(args),
            version: class::named(to.class_name()).map_or(0, EntityType::version),
            trace: trace.cloned().map(Box::new),
            key: key.map(|key| key.hash),
            request: key.and_then(|key| key.request),
            first_key: key.and_then(|key| key.first),
            rules: key.map(|key| key.rules).unwrap_or_default(),
            schedule: None,
        }
    }
}

impl Message {
    pub(crate) fn of_call(to: Address, method: &str, args: Opaque, call: &TaskHead, key: Option<CallKey>) -> Self {
        Self { action: Action::live(&to, method, args, call.trace_context(), key), to }
    }
}
