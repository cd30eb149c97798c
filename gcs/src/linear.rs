//! Checks whether a history of operations on one key is linearizable. For simulations and tests with real processes.
//!
//! The search follows Wing and Gong (1993, "Testing and verifying concurrent objects"), with the cache of Lowe (2017, "Testing for
//! linearizability"): each state is examined once, where a state is a set of placed operations and the value after them. An operation
//! without an answer can be placed anywhere after its call. If it is placed last, it had no effect.

use std::collections::HashSet;

/// The number of a written value.
pub type Value = u32;

/// An operation of a client on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Puts a value.
    Put {
        value: Value,
        /// Whether to replace an existing value.
        overwrite: bool,
    },
    Delete,
    /// Compares and swaps. `None` means that the key is absent.
    Swap {
        expected: Option<Value>,
        new: Option<Value>,
    },
    Get,
}

/// The answer to an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Whether the value was stored.
    Stored(bool),
    /// Whether there was a value to delete.
    Deleted(bool),
    Value(Option<Value>),
}

/// One operation, with the logical times of its call and its answer.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub action: Action,
    pub called: u64,
    /// The time and the content of the answer, if there was one.
    pub answered: Option<(u64, Outcome)>,
}

/// The value after an operation on `value`. `None` if the operation cannot have had this outcome.
fn step(value: Option<Value>, operation: &Operation) -> Option<Option<Value>> {
    let (correct_outcome, after) = match operation.action {
        Action::Put { value: new, overwrite } => {
            let stored = overwrite || value.is_none();
            let after = if stored { Some(new) } else { value };
            (Outcome::Stored(stored), after)
        }
        Action::Delete => (Outcome::Deleted(value.is_some()), None),
        Action::Swap { expected, new } => {
            let stored = value == expected;
            let after = if stored { new } else { value };
            (Outcome::Stored(stored), after)
        }
        Action::Get => (Outcome::Value(value), value),
    };
    match operation.answered {
        Some((_, outcome)) if outcome != correct_outcome => None,
        _ => Some(after),
    }
}

/// A call or an answer. Events sort by time. At equal times, answers sort before calls.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Event {
    time: u64,
    is_call: bool,
    operation: usize,
}

/// A call or an answer, as a node of a linked list. The search removes operations from the list, and restores them.
#[derive(Clone, Copy)]
struct Node {
    operation: usize,
    is_call: bool,
    previous: usize,
    next: usize,
}

/// The index of the node that marks both the start and the end of the list. This node belongs to no operation.
const HEAD: usize = 0;

/// Calls and answers in order, as a circular list.
struct Events {
    nodes: Vec<Node>,
    /// For each operation, the index of the node of its call.
    call_nodes: Vec<usize>,
    /// For each operation, the index of the node of its answer.
    answer_nodes: Vec<usize>,
}

impl Events {
    fn of(operations: &[Operation]) -> Self {
        let mut events = Vec::with_capacity(operations.len() * 2);
        for (index, operation) in operations.iter().enumerate() {
            events.push(Event { time: operation.called, is_call: true, operation: index });
            // A missing answer sorts last.
            let answered_at = operation.answered.map_or(u64::MAX, |(when, _)| when);
            events.push(Event { time: answered_at, is_call: false, operation: index });
        }
        events.sort_unstable();
        let node_count = events.len() + 1;
        let next_of = |index: usize| (index + 1) % node_count;
        let head = Node { operation: usize::MAX, is_call: false, previous: node_count - 1, next: next_of(HEAD) };
        let mut nodes = vec![head];
        let mut call_nodes = vec![0; operations.len()];
        let mut answer_nodes = vec![0; operations.len()];
        for Event { is_call, operation, .. } in events {
            let index = nodes.len();
            nodes.push(Node { operation, is_call, previous: index - 1, next: next_of(index) });
            if is_call {
                call_nodes[operation] = index;
            } else {
                answer_nodes[operation] = index;
            }
        }
        Self { nodes, call_nodes, answer_nodes }
    }

    fn take(&mut self, operation: usize) {
        for at in [self.call_nodes[operation], self.answer_nodes[operation]] {
            let Node { previous, next, .. } = self.nodes[at];
            self.nodes[previous].next = next;
            self.nodes[next].previous = previous;
        }
    }

    fn put_back(&mut self, operation: usize) {
        for at in [self.answer_nodes[operation], self.call_nodes[operation]] {
            let Node { previous, next, .. } = self.nodes[at];
            self.nodes[previous].next = at;
            self.nodes[next].previous = at;
        }
    }
}

/// The maximum number of examined states before the search gives up.
const SEEN_MAX: usize = 2_000_000;

/// The result of a check.
#[derive(Clone, Debug)]
pub enum Verdict {
    /// There is an order that fits each outcome and all times.
    Linearizable,
    /// There is no such order. Contains the longest valid prefix that was found.
    Not(Vec<Operation>),
    /// The search exceeded its limit.
    Undecided,
}

/// Checks the operations on one key, which is absent at first.
#[must_use]
pub fn check(operations: &[Operation]) -> Verdict {
    let mut events = Events::of(operations);
    let answered = operations.iter().filter(|operation| operation.answered.is_some()).count();
    let mut placed = vec![0_u64; operations.len().div_ceil(64)];
    let mut seen: HashSet<(Vec<u64>, Option<Value>)> = HashSet::new();
    let mut stack: Vec<(usize, Option<Value>)> = Vec::new();
    let mut longest: Vec<usize> = Vec::new();
    let mut value = None;
    let mut answered_and_placed = 0;
    let mut at = events.nodes[HEAD].next;
    while answered_and_placed < answered {
        let Node { operation, is_call, next, .. } = events.nodes[at];
        if at != HEAD && is_call {
            if let Some(after) = step(value, &operations[operation]) {
                let word = operation / 64;
                let bit = 1 << (operation % 64);
                placed[word] |= bit;
                let is_new = seen.insert((placed.clone(), after));
                if is_new {
                    stack.push((operation, value));
                    if operations[operation].answered.is_some() {
                        answered_and_placed += 1;
                    }
                    value = after;
                    events.take(operation);
                    at = events.nodes[HEAD].next;
                    continue;
                }
                placed[word] &= !bit;
            }
            at = next;
            continue;
        }
        // The search has reached the answer of an operation that is not placed, so the last placement was wrong: backtrack.
        if seen.len() > SEEN_MAX {
            return Verdict::Undecided;
        }
        if stack.len() > longest.len() {
            longest = stack.iter().map(|(operation, _)| *operation).collect();
        }
        let Some((last, before)) = stack.pop() else {
            return Verdict::Not(longest.into_iter().map(|operation| operations[operation]).collect());
        };
        let word = last / 64;
        let bit = 1 << (last % 64);
        placed[word] &= !bit;
        if operations[last].answered.is_some() {
            answered_and_placed -= 1;
        }
        value = before;
        events.put_back(last);
        at = events.nodes[events.call_nodes[last]].next;
    }
    Verdict::Linearizable
}

#[cfg(test)]
mod tests {
    use super::*;

    fn good(history: &[Operation]) -> bool {
        matches!(check(history), Verdict::Linearizable)
    }

    fn bad(history: &[Operation]) -> bool {
        matches!(check(history), Verdict::Not(_))
    }

    fn op(action: Action, called: u64, answered: u64, outcome: Outcome) -> Operation {
        Operation { action, called, answered: Some((answered, outcome)) }
    }

    fn put(value: Value, called: u64, answered: u64) -> Operation {
        op(Action::Put { value, overwrite: true }, called, answered, Outcome::Stored(true))
    }

    fn get(value: Option<Value>, called: u64, answered: u64) -> Operation {
        op(Action::Get, called, answered, Outcome::Value(value))
    }

    fn swap(expected: Value, new: Value, called: u64, answered: u64, stored: bool) -> Operation {
        let action = Action::Swap { expected: Some(expected), new: Some(new) };
        op(action, called, answered, Outcome::Stored(stored))
    }

    fn unanswered(action: Action, called: u64) -> Operation {
        Operation { action, called, answered: None }
    }

    #[test]
    fn a_sequential_history_is_accepted() {
        let delete = op(Action::Delete, 7, 8, Outcome::Deleted(true));
        let history = [put(1, 1, 2), get(Some(1), 3, 4), swap(1, 2, 5, 6, true), delete, get(None, 9, 10)];
        assert!(good(&history));
        assert!(good(&[]));
    }

    #[test]
    fn concurrent_writes_may_take_effect_in_either_order() {
        assert!(good(&[put(1, 1, 10), put(2, 2, 9), get(Some(1), 11, 12)]));
        assert!(good(&[put(1, 1, 10), put(2, 2, 9), get(Some(2), 11, 12)]));
        assert!(good(&[put(1, 1, 10), get(None, 2, 3), get(Some(1), 4, 5)]));
    }

    #[test]
    fn a_write_without_an_answer_may_have_happened_or_not() {
        let lost = unanswered(Action::Put { value: 2, overwrite: true }, 3);
        assert!(good(&[put(1, 1, 2), lost, get(Some(1), 4, 5)]));
        assert!(good(&[put(1, 1, 2), lost, get(Some(2), 4, 5)]));
        assert!(good(&[put(1, 1, 2), lost, get(Some(1), 4, 5), get(Some(2), 6, 7)]));
        assert!(bad(&[put(1, 1, 2), lost, get(Some(2), 4, 5), get(Some(1), 6, 7)]));
    }

    #[test]
    fn a_write_without_an_answer_does_not_happen_before_its_call() {
        let lost = unanswered(Action::Put { value: 2, overwrite: true }, 6);
        assert!(bad(&[put(1, 1, 2), get(Some(2), 3, 4), lost]));
    }

    #[test]
    fn a_stale_read_is_rejected() {
        assert!(bad(&[put(1, 1, 2), put(2, 3, 4), get(Some(1), 5, 6)]));
        assert!(bad(&[put(1, 1, 2), get(None, 3, 4)]));
    }

    #[test]
    fn a_lost_update_is_rejected() {
        let history = [put(1, 1, 2), swap(1, 2, 3, 10, true), swap(1, 3, 4, 9, true)];
        assert!(bad(&history));
        let history = [put(1, 1, 2), swap(1, 2, 3, 10, true), swap(1, 3, 4, 9, false), get(Some(2), 11, 12)];
        assert!(good(&history));
    }

    #[test]
    fn a_read_that_goes_back_is_rejected() {
        assert!(bad(&[put(1, 1, 2), put(2, 3, 20), get(Some(2), 4, 5), get(Some(1), 6, 7)]));
        assert!(good(&[put(1, 1, 2), put(2, 3, 20), get(Some(1), 4, 5), get(Some(2), 6, 7)]));
    }

    #[test]
    fn a_retry_applied_twice_is_rejected() {
        let history = [put(1, 1, 2), put(2, 3, 4), get(Some(2), 5, 6), get(Some(1), 7, 8)];
        assert!(bad(&history));
    }

    #[test]
    fn highly_concurrent_histories_are_checked_fast() {
        let mut history: Vec<Operation> =
            (0..200).map(|n| put(n, u64::from(n) * 2 + 1, u64::from(n) * 2 + 12)).collect();
        history.push(get(Some(500), 1_000, 1_001));
        let writers = history.len() - 1;
        assert!(bad(&history));
        history.truncate(writers);
        history.push(get(Some(199), 1_000, 1_001));
        assert!(good(&history));
    }
}
