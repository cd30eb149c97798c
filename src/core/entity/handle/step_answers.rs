//! The answers to the idempotent calls of a workflow's step. They *last* as long as that step can run again.
//!
//! The entity stores such an answer twice: in the usual row, which is filed by day, and in a lasting row. The workflow's run keeps a list
//! of its lasting rows, and sends messages that delete them.

use std::collections::BTreeMap;

use actinic_actors::{
    entities::core::{answers::mark, run::LastingAnswer},
    report::warn_once_for,
};

use crate::{
    actor::method::MethodEntry,
    entity::{
        host::activation::{Activation, Effects},
        record::{
            address::Address,
            identity::{CallId, CallKey},
            wire::{Action, Message},
        },
    },
};

/// Within the attempt of a step, adds this call's answer to the lasting answers, and returns the lasting key. `None` anywhere else.
///
/// `is_chosen` means that the program has chosen the key, and so may have used it twice by mistake.
pub(super) fn lasting_key(to: &Address, method: &MethodEntry, key: CallKey, is_chosen: bool) -> Option<CallKey> {
    let (activation, call) = Activation::current()?;
    let id = CallId::of_key(to, method.own_name(), key);
    let answer =
        LastingAnswer { partition: to.partition(), call: id.hash, owner: to.owner(), is_change: method.is_change() };
    let add_answer = |effects: &mut Effects| {
        let answers = effects.lasting_answers.as_mut()?;
        Some(answers.insert(answer))
    };
    let added = activation.with_effects(call, add_answer)?;
    let is_new = added?;
    if !is_new && is_chosen && answer.is_change {
        let name = method.info.name;
        warn_once_for(&format!("twice {name}"), || {
            format!(
                "a step calls `{name}` twice with one idempotency key, so only one of these calls takes effect; omit \
                 `idempotent`, since a step gives each call a key of its own"
            )
        });
    }
    let mut lasting = key;
    lasting.rules.is_lasting = true;
    Some(lasting)
}

impl Effects {
    /// Adds the messages that delete these lasting answers.
    #[cfg_attr(not(feature = "workflows"), expect(dead_code))]
    pub(crate) fn forget<'a>(&mut self, answers: impl IntoIterator<Item = &'a LastingAnswer>) {
        let mut by_partition = BTreeMap::<u16, Vec<u128>>::new();
        for answer in answers {
            let rows = [answer.call, mark(answer.owner, answer.call)];
            by_partition.entry(answer.partition).or_default().extend(rows);
        }
        for (partition, rows) in by_partition {
            if let Some(to) = Address::within(partition) {
                self.messages.push(Message { to, action: Action::ForgetAnswers(rows) });
            }
        }
    }
}
