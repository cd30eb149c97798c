//! Random programs of durable calls, messages, faults of user code, passivations and restarts, checked by a sequential model.
//!
//! `ACTINIC_MODEL_SEED` sets the first seed, and `ACTINIC_MODEL_ROUNDS` the number of runtimes that follow each other.

use actinic::{cluster::Cluster, entity::delete_state, prelude::*, RuntimeBuilder};
use serde::{ser, Deserialize, Serialize, Serializer};

use crate::{folder_url, wait_until};

const REGISTERS: u64 = 6;

/// How a call ends after it has changed the state.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Ending {
    Returns,
    ReturnsErr,
    Panics,
    /// The state cannot be encoded afterwards.
    Unstorable,
    /// The encoding of the state panics.
    PanicsInSerialize,
    Deletes,
}

impl Ending {
    fn takes_effect(self) -> bool {
        matches!(self, Self::Returns | Self::Deletes)
    }
}

/// Set to fail the encoding of a state.
#[derive(Default, Deserialize)]
struct Trap(Option<Ending>);

impl Serialize for Trap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        assert_ne!(self.0, Some(Ending::PanicsInSerialize));
        self.0.map_or_else(|| serializer.serialize_none(), |_| Err(ser::Error::custom("on purpose")))
    }
}

/// A value that depends on the order of all calls.
fn mixed(value: u64, input: u64) -> u64 {
    value.wrapping_mul(31).wrapping_add(input)
}

#[remote(durable, idle_timeout = Duration::from_millis(4))]
#[derive(Serialize, Deserialize)]
struct Register {
    number: u64,
    value: u64,
    trap: Trap,
}

#[remote]
impl Register {
    fn new(number: u64) -> Self {
        Self { number, value: 0, trap: Trap::default() }
    }

    /// Each call that takes effect sends `input` to the tally, at once or by a reminder.
    fn plain(&mut self, input: u64, ending: Ending) -> Result<u64, String> {
        self.value = mixed(self.value, input);
        let tally = Tally::of(self.number % 2);
        match input % 4 {
            0 => tally.remind(&input.to_string(), Duration::from_millis(input % 50)).add(input),
            _ => tally.tell().add(input),
        };
        match ending {
            Ending::Returns => {}
            Ending::ReturnsErr => return Err("on purpose".to_owned()),
            Ending::Panics => std::panic::resume_unwind(Box::new("on purpose")),
            Ending::Unstorable | Ending::PanicsInSerialize => self.trap = Trap(Some(ending)),
            Ending::Deletes => assert!(delete_state()),
        }
        Ok(self.value)
    }

    #[remote(event)]
    fn event(&mut self, input: u64, ending: Ending) -> Result<u64, String> {
        self.plain(input, ending)
    }

    async fn later(&mut self, input: u64, ending: Ending) -> Result<u64, String> {
        tokio::task::yield_now().await;
        self.plain(input, ending)
    }

    fn deferred(&mut self, input: u64, ending: Ending, reply: Reply<u64>) {
        match self.plain(input, ending) {
            Ok(value) => reply.send(value),
            Err(error) => reply.fail(error),
        }
    }

    fn read(&self) -> u64 {
        self.value
    }
}

#[remote(durable, idle_timeout = Duration::from_millis(4))]
#[derive(Serialize, Deserialize)]
struct Tally(u64, u64);

#[remote]
impl Tally {
    fn new(_number: u64) -> Self {
        Self(0, 0)
    }

    #[remote(event)]
    fn add(&mut self, input: u64) {
        *self = Self(self.0 + 1, self.1.wrapping_add(input));
    }

    fn read(&self) -> (u64, u64) {
        (self.0, self.1)
    }
}

#[remote]
fn echoes(input: u64) -> u64 {
    input
}

#[derive(Default)]
struct Model {
    values: [u64; REGISTERS as usize],
    /// The number and the sum of the messages.
    sent: (u64, u64),
}

impl Model {
    /// Makes one call. Returns it with its expected value, or `None` for an error.
    fn step(&mut self, random: &mut fastrand::Rng) -> (ObjectRef<u64>, Option<u64>) {
        use Ending::*;
        let number = random.u64(..REGISTERS);
        let input = random.u64(..);
        let kind = random.u8(..6);
        let register = Register::of(number);
        let value = &mut self.values[number as usize];
        match random.u8(..20) {
            0 => drop(register.stop()),
            1 => drop(register.stop().get().unwrap()),
            _ => {}
        }
        let ending = match random.u8(..30) {
            0 => ReturnsErr,
            1 => Panics,
            2 => Deletes,
            // An event does not encode the state.
            3 if kind != 0 => Unstorable,
            4 if kind != 0 => PanicsInSerialize,
            _ => Returns,
        };
        let call = match kind {
            0 => register.event(input, ending),
            1 => register.plain(input, ending),
            2 => register.later(input, ending),
            3 => register.deferred(input, ending),
            4 => register.plain(echoes.remote(input), ending),
            _ => return (register.read(), Some(*value)),
        };
        let expected = matches!(ending, Returns | Deletes).then_some(mixed(*value, input));
        if ending.takes_effect() {
            *value = if ending == Deletes { 0 } else { mixed(*value, input) };
            self.sent = (self.sent.0 + 1, self.sent.1.wrapping_add(input));
        }
        (call, expected)
    }
}

/// The seeds from the environment, or else `rounds` of them.
pub(crate) fn seeds(rounds: u64) -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok().and_then(|number| number.parse().ok());
    let first = number("ACTINIC_MODEL_SEED").unwrap_or(1);
    first..first + number("ACTINIC_MODEL_ROUNDS").unwrap_or(rounds)
}

fn run(builder: &RuntimeBuilder, rounds: u64) {
    let mut model = Model::default();
    for seed in seeds(rounds) {
        let rt = builder.clone().init().unwrap();
        let mut random = fastrand::Rng::with_seed(seed);
        for batch in 0..20 {
            let calls: Vec<_> = (0..random.usize(1..40)).map(|_| model.step(&mut random)).collect();
            for (at, (call, expected)) in calls.into_iter().enumerate() {
                let result = rt.get_timeout(&call, crate::processes::PATIENCE);
                assert_eq!(
                    result.as_ref().ok(),
                    expected.as_ref(),
                    "seed {seed}, batch {batch}, call {at}: {result:?}"
                );
            }
        }
        if random.bool() {
            assert!(rt.drain(crate::processes::PATIENCE), "seed {seed}");
        }
    }
    let rt = builder.clone().init().unwrap();
    let mut received = (0, 0);
    wait_until("all messages arrive", || {
        let (one, other) = rt.get((Tally::of(0).read(), Tally::of(1).read())).unwrap();
        received = (one.0 + other.0, one.1.wrapping_add(other.1));
        received.0 >= model.sent.0
    });
    assert_eq!(received, model.sent);
}

#[test]
fn random_programs_agree_with_the_model() {
    let folder = tempfile::tempdir().unwrap();
    run(&Runtime::builder().storage(folder_url(folder.path())), 10);
}

#[test]
fn random_programs_on_a_cluster_agree_with_the_model() {
    let cluster = Cluster::local(2).unwrap();
    run(&Runtime::builder().address(cluster.address()).log_to_driver(false), 3);
}
