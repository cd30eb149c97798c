//! Injects panics, delays and lost processes into the calls of a real runtime, for the tests of an application. Needs the feature `chaos`.
//!
//! A [`Chaos`] plan names calls, and the [`Fault`] that each of them meets. The application itself does not change.
//!
//! ```
//! use actinic::{chaos::{Chaos, Fault}, prelude::*};
//!
//! #[remote]
//! fn cube(n: u64) -> u64 { n * n * n }
//!
//! let plan = Chaos::with_seed(7).at_call("cube", 2, Fault::Panic);
//! let rt = Runtime::builder().chaos(&plan).init()?;
//! assert_eq!(rt.get(cube.remote(3))?, 27);
//! assert!(rt.get(cube.remote(3)).is_err()); // the second call
//! assert_eq!(rt.get(cube.remote(3))?, 27);
//! assert_eq!(plan.injected(&rt)?.len(), 1);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! For the crashes of a service with durable entities, use the module `simulation` instead.
//!
//! On a cluster, a fault can also kill a worker or a node. Here the third task loses its worker, and its retry succeeds:
//!
//! ```no_run
//! use actinic::{chaos::{Chaos, Fault}, cluster::Cluster, prelude::*};
//!
//! #[remote]
//! fn square(n: u64) -> u64 { n * n }
//!
//! let plan = Chaos::with_seed(7).at_call("square", 3, Fault::LoseWorker);
//! let cluster = Cluster::local(2)?;
//! let rt = Runtime::builder().address(cluster.address()).chaos(&plan).init()?;
//! let squares: Vec<_> = (0..10).map(|n| square.remote(n)).collect();
//! assert_eq!(rt.get(&squares)?.iter().sum::<u64>(), 285);
//! assert_eq!(plan.injected(&rt)?.len(), 1);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Names
//!
//! | call | name |
//! |---|---|
//! | a task | the function: `square` |
//! | a method of an actor | class and method: `Account.deposit` |
//! | an attempt of a step | workflow and step: `order.charge` |
//! | a message through an [`ActorRef`](crate::ActorRef) | the type of the message: `Ping` |
//! | a message through an `Addr` or a `Recipient` | the type of the actor: `Room` |
//!
//! Actinic must have started the receiving actor, for example with [`start`](crate::start) or [`supervise`](crate::supervise). While a
//! message from an `ActorRef` waits for that actor, messages from its `Addr` meet no fault.
//!
//! A name may start with modules (`shapes::square`), and may end in `*` (`Account.*`). `*` alone matches every call.
//!
//! Messages of the runtime itself cannot be dropped or delayed one by one: a session either delivers all messages in order, or ends.
//!
//! # Numbers
//!
//! Each rule numbers its calls from 1, across all processes of the job. A retry has a new number. The numbers are in the control
//! store, so each matching call costs two requests. The seed decides which numbers meet a fault. Which call has a number depends
//! on timing, unless the calls run one after another.

pub(crate) mod inject;

use std::{
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use rand_xoshiro::{
    rand_core::{Rng as _, SeedableRng},
    SplitMix64,
};
use serde::{Deserialize, Serialize};

use crate::{
    error::{Error, Result},
    runtime::Runtime,
};

/// What happens to a call.
///
/// The four faults that start with `Lose` need a cluster. They skip calls that run in the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Fault {
    /// The call panics before its code runs.
    Panic,
    /// The call waits for this time before its code runs. It blocks its thread meanwhile, unless it is `async`.
    Delay(Duration),
    /// The worker process is killed before the code runs.
    LoseWorker,
    /// The worker process is killed after the code has run, before the result leaves. For a message: when its handler returns.
    LoseResult,
    /// The worker's node is killed before the code runs, with all its workers. This can be the node of the driver, too.
    LoseNode,
    /// The worker's connections to processes of other machines break. Their sessions continue on new connections.
    LoseConnections,
    /// For messages to plain Actix actors only: the handler does not run. The sender gets [`AskError::Lost`](crate::message::AskError::Lost),
    /// or `MailboxError::Closed` from an `Addr`.
    DropMessage,
    /// For messages through an `ActorRef` only: the handler runs, and the sender gets [`AskError::Lost`](crate::message::AskError::Lost).
    DropAnswer,
}

impl Fault {
    fn needs_worker(self) -> bool {
        matches!(self, Self::LoseWorker | Self::LoseResult | Self::LoseNode | Self::LoseConnections)
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Trigger {
    At(u64),
    Every(u64),
    Probability(f64),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Rule {
    name: String,
    trigger: Trigger,
    fault: Fault,
}

impl Rule {
    fn matches(&self, call: &str) -> bool {
        let mut path = call;
        loop {
            let is_match = match self.name.strip_suffix('*') {
                Some(prefix) => path.starts_with(prefix),
                None => path == self.name,
            };
            if is_match {
                return true;
            }
            let Some((_module, rest)) = path.split_once("::") else { return false };
            path = rest;
        }
    }
}

/// A plan of faults, for [`RuntimeBuilder::chaos`](crate::RuntimeBuilder::chaos). Each rule has a fault, and a name that selects calls.
///
/// ```
/// use actinic::{chaos::{Chaos, Fault}, prelude::*};
///
/// #[remote]
/// fn send_mail() {}
///
/// let plan = Chaos::with_seed(1).every("send_mail", 3, Fault::Panic).at_call("send_mial", 1, Fault::Panic);
/// let rt = Runtime::builder().chaos(&plan).init()?;
/// for number in 1..=6 {
///     assert_eq!(rt.get(send_mail.remote()).is_err(), number % 3 == 0);
/// }
/// assert_eq!(plan.injected(&rt)?.len(), 2);
/// assert_eq!(plan.unmatched(&rt)?, ["send_mial"]); // finds the misspelt rule
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// The [module](crate::chaos) describes the names and the numbers of calls. The runtime fails to start if a rule has a number or period
/// of 0, a probability outside of 0 to 1, or a fault that needs a cluster while the runtime is embedded.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[must_use = "a plan has no effect before RuntimeBuilder::chaos"]
pub struct Chaos {
    /// Keeps the numbers of different plans apart.
    id: u64,
    seed: u64,
    rules: Vec<Rule>,
}

/// A fault that a call has met, from [`Chaos::injected`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Injection {
    /// The full name of the call.
    pub call: String,
    /// Its number among the calls of the rule.
    pub number: u64,
    /// The fault.
    pub fault: Fault,
}

impl Chaos {
    /// A plan without faults. The seed decides which calls meet the faults of [`Chaos::with_probability`].
    pub fn with_seed(seed: u64) -> Self {
        Self { id: RandomState::new().hash_one(std::process::id()), seed, rules: Vec::new() }
    }

    /// The call with this name and number meets the fault. The first call has number 1.
    pub fn at_call(self, name: &str, number: u64, fault: Fault) -> Self {
        self.with(name, Trigger::At(number), fault)
    }

    /// The calls with this name meet the fault if their number is a multiple of `period`.
    pub fn every(self, name: &str, period: u64, fault: Fault) -> Self {
        self.with(name, Trigger::Every(period), fault)
    }

    /// Each call with this name meets the fault with this probability, from 0 to 1.
    pub fn with_probability(self, name: &str, probability: f64, fault: Fault) -> Self {
        self.with(name, Trigger::Probability(probability), fault)
    }

    fn with(mut self, name: &str, trigger: Trigger, fault: Fault) -> Self {
        self.rules.push(Rule { name: name.to_owned(), trigger, fault });
        self
    }

    /// The faults that calls have met so far, ordered by rule and number.
    ///
    /// # Errors
    /// If the control store cannot be reached.
    pub fn injected(&self, rt: &Runtime) -> Result<Vec<Injection>> {
        inject::injected(self, &rt.engine)
    }

    /// The names of the rules that have matched no call so far, for example because of a typo. If a test has such rules and does
    /// not call this method, its embedded runtime panics when it is dropped or shut down.
    ///
    /// # Errors
    /// If the control store cannot be reached.
    pub fn unmatched(&self, rt: &Runtime) -> Result<Vec<String>> {
        inject::ASKED.lock().push(self.id);
        inject::unmatched(self, &rt.engine)
    }

    /// Whether the call with this number meets the fault of the rule with this index.
    fn fires(&self, rule: usize, number: u64) -> bool {
        match self.rules[rule].trigger {
            Trigger::At(at) => number == at,
            Trigger::Every(period) => number.is_multiple_of(period),
            Trigger::Probability(probability) => {
                let plan_hash = mix(self.seed);
                let rule_hash = mix(plan_hash ^ rule as u64);
                let call_hash = mix(rule_hash ^ number);
                // An `f64` holds the upper 53 bits exactly.
                let drawn = (call_hash >> 11) as f64;
                let threshold = probability * (1_u64 << 53) as f64;
                drawn < threshold
            }
        }
    }

    /// Refuses rules that cannot take effect.
    pub(crate) fn check(&self, has_cluster: bool) -> Result<()> {
        for Rule { name, trigger, fault } in &self.rules {
            if matches!(fault, Fault::DropMessage | Fault::DropAnswer) && name.contains('.') {
                eprintln!(
                    "actinic: {fault:?} has no effect on the method `{name}`; for entities, use `actinic::simulation`"
                );
            }
            let hint = match trigger {
                Trigger::At(0) | Trigger::Every(0) => "the numbers of calls start at 1",
                Trigger::Probability(probability) if !(0.0..=1.0).contains(probability) => {
                    "a probability is between 0 and 1"
                }
                _ if fault.needs_worker() && !has_cluster => "this fault needs a cluster; see `cluster::Cluster`",
                _ => continue,
            };
            let value = format!("{fault:?} for `{name}`, {trigger:?}");
            return Err(Error::Setting { name: "chaos", value, hint: hint.to_owned() });
        }
        Ok(())
    }
}

/// One step of SplitMix64 (Steele, Lea and Flood, OOPSLA 2014).
fn mix(state: u64) -> u64 {
    SplitMix64::seed_from_u64(state).next_u64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_matches_whole_parts_of_a_path() {
        let matches = |name: &str, call| Chaos::with_seed(0).at_call(name, 1, Fault::Panic).rules[0].matches(call);
        assert!(matches("square", "app::shapes::square"));
        assert!(matches("shapes::square", "app::shapes::square"));
        assert!(matches("Account.*", "Account.deposit"));
        assert!(matches("*", "app::square"));
        assert!(!matches("square", "app::root_square"));
        assert!(!matches("Account", "Account.deposit"));
    }

    #[test]
    fn the_seed_decides_which_numbers_meet_a_fault() {
        let faulty_numbers = |seed| -> Vec<u64> {
            let plan = Chaos::with_seed(seed).with_probability("*", 0.1, Fault::Panic);
            (1..=10_000).filter(|number| plan.fires(0, *number)).collect()
        };
        assert_eq!(faulty_numbers(1), faulty_numbers(1));
        assert_ne!(faulty_numbers(1), faulty_numbers(2));
        assert!((900..1_100).contains(&faulty_numbers(1).len()));
    }
}
