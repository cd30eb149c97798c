//! Warns of workflow code that a replay can get wrong. The check happens when the code first runs. Each warning appears once in a process.

use actinic_actors::{entities::core::run::Site, report::warn_once_for};
use bytes::Bytes;
use parking_lot::Mutex;

use super::replay::Uses;
use crate::{
    entity::{from_stored, stored},
    Data,
};

/// Decodes a value of one type, and encodes it again.
type Recode = fn(&[u8]) -> Option<Bytes>;

fn recode<T: Data>(encoded: &[u8]) -> Option<Bytes> {
    let value = from_stored::<T>(encoded).ok()?;
    stored(&value).ok()
}

struct SeenValue {
    type_name: &'static str,
    recode: Recode,
    encoded: Bytes,
}

/// The latest value of each type that the function has got.
#[derive(Default)]
pub(super) struct SeenValues(Vec<SeenValue>);

impl SeenValues {
    pub(super) fn add<T: Data>(&mut self, value: &Bytes) {
        let type_name = std::any::type_name::<T>();
        match self.0.iter_mut().find(|seen| seen.type_name == type_name) {
            Some(seen) => seen.encoded.clone_from(value),
            None => self.0.push(SeenValue { type_name, recode: recode::<T>, encoded: value.clone() }),
        }
    }

    /// The type of a value that contains a `HashMap` or a `HashSet`. Each copy of such a value has a different order. Runs user code.
    fn find_unordered(&self) -> Option<&'static str> {
        const COPIES: usize = 16;
        for SeenValue { type_name, recode, encoded } in &self.0 {
            let first_copy = recode(encoded);
            let varies = (0..COPIES).any(|_| recode(encoded) != first_copy);
            if varies {
                return Some(type_name);
            }
        }
        None
    }
}

/// Records a loop as checked. Returns `false` if it is already recorded, or the list is full.
/// A loop is checked only once, since the check decodes values many times.
fn mark_loop_as_checked(workflow: &str, name: &str) -> bool {
    const LOOPS_MAX: usize = 1_000;
    static CHECKED: Mutex<Vec<(String, String)>> = Mutex::new(Vec::new());
    let mut checked = CHECKED.lock();
    if checked.len() >= LOOPS_MAX {
        return false;
    }
    let is_known = checked.iter().any(|(its_workflow, its_name)| its_workflow == workflow && its_name == name);
    if is_known {
        return false;
    }
    checked.push((workflow.to_owned(), name.to_owned()));
    true
}

/// Gives the warnings for a step that the function has reached and the run has not stored.
pub(super) fn check_new_step(workflow: &str, name: &str, site: Site, uses: &Uses, values: &SeenValues) {
    let warn = |what: &str, advice: &str| {
        warn_once_for(&format!("{workflow} {name} {advice}"), || {
            format!("the workflow `{workflow}` has the step `{name}` {what}, so a replay can mix up their results; {advice}")
        });
    };
    if site != uses.first_site {
        warn("in two places", "give each a name of its own");
    } else if uses.open > 1 {
        warn("in two branches at once", "give each branch a key with `steps.keyed`");
    }
    let is_second_turn = uses.count == 2;
    if !is_second_turn {
        return;
    }
    let is_new_loop = mark_loop_as_checked(workflow, name);
    if is_new_loop && let Some(type_name) = values.find_unordered() {
        let what = format!("in a loop, and a value with a changing order (`{type_name}`)");
        warn(&what, "give each turn a key with `steps.keyed`");
    }
}

pub(super) fn on_message_outside_of_steps(workflow: &str) {
    warn_once_for(&format!("{workflow} message"), || {
        format!("the workflow `{workflow}` sends a message outside of its steps, so each replay sends it again; move it into a step")
    });
}

pub(super) fn on_abandoned_calls(workflow: &str, name: &str) {
    warn_once_for(&format!("{workflow} {name} abandoned"), || {
        format!(
            "the step `{name}` of the workflow `{workflow}` has succeeded without a change that a failed attempt has made. If \
             that was a refund, it is still in effect; give a refund a step of its own"
        )
    });
}
