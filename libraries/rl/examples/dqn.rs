//! DQN with a replay actor: players fill its buffer, and the driver learns from its samples.
//!
//! The driver passes only references from the players to the replay actor. It learns from one sample while the players play.
//!
//! `cargo run --release -p actinic-rl --example dqn`

use actinic::prelude::*;
use actinic_rl::{
    dqn::{Collector, DqnSettings, Learner, ReplayBuffer, Transitions},
    Policy,
};

const EVALUATION_EPISODES: usize = 100;
/// The mean return at which CartPole counts as solved.
const SOLVED_RETURN: f32 = 475.0;

#[remote]
struct Replay {
    buffer: ReplayBuffer,
}

#[remote]
impl Replay {
    fn new(capacity: usize) -> Self {
        Self { buffer: ReplayBuffer::new(capacity) }
    }

    fn add(&mut self, transitions: Transitions) {
        self.buffer.add(&transitions);
    }

    fn sample(&self, count: usize, seed: u64) -> Transitions {
        self.buffer.sample(count, seed)
    }
}

#[remote]
struct Player {
    collector: Collector,
}

#[remote]
impl Player {
    fn new(settings: DqnSettings, seed: u64) -> actinic_rl::Result<Self> {
        let collector = Collector::new(&settings, seed)?;
        Ok(Self { collector })
    }

    /// Plays some steps. An action is random with the probability `epsilon`.
    fn play(&mut self, policy: Policy, epsilon: f32) -> Transitions {
        let (transitions, _returns) = self.collector.collect(&policy, epsilon);
        transitions
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let rt = Runtime::init()?;
    let settings = DqnSettings::for_env("CartPole-v1");
    let mut learner = Learner::new(&settings)?;
    let replay = Replay::remote(settings.capacity);
    let players: Vec<_> = (0..2_u64).map(|seed| Player::remote(settings.clone(), seed)).collect();

    for round in 1..=5_000 {
        // An actor runs its calls in order, so this sample includes the transitions of the round before.
        let sample_len = players.len() * settings.updates * settings.minibatch;
        let sample = replay.sample(sample_len, round);
        for player in &players {
            replay.add(player.play(learner.policy().clone(), learner.epsilon(&settings)));
        }
        let transitions = rt.get(&sample)?;
        learner.update(&settings, &transitions);

        if round % 20 == 0 {
            let (mean_return, _) = learner.policy().evaluate(EVALUATION_EPISODES, round)?;
            println!("{:>6} updates: the pole stays up for {mean_return:.0} of 500 steps", learner.updates());
            if mean_return >= SOLVED_RETURN {
                return Ok(());
            }
        }
    }
    Err("the policy should balance the pole".into())
}
