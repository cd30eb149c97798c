//! PPO in the asynchronous form of the Ray paper: simulation actors, gathered by `wait`.
//!
//! Each actor always has one call running. The driver takes the rollouts that are ready first, and updates the model while the
//! actors go on. `actinic_rl::ppo::Ppo` is this loop with restarts of lost actors.
//!
//! `cargo run --release -p actinic-rl --example ppo`

use actinic::prelude::*;
use actinic_rl::ppo::{Learner, Model, PpoSettings, Rollout, Sampler};

const EVALUATION_EPISODES: usize = 100;
/// The mean return at which CartPole counts as solved.
const SOLVED_RETURN: f32 = 475.0;

#[remote]
struct Simulator {
    sampler: Sampler,
}

#[remote]
impl Simulator {
    fn new(settings: PpoSettings, seed: u64) -> actinic_rl::Result<Self> {
        let sampler = Sampler::new(&settings, seed)?;
        Ok(Self { sampler })
    }

    fn rollout(&mut self, model: Model) -> Rollout {
        self.sampler.sample(&model)
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let rt = Runtime::init()?;
    let settings = PpoSettings::for_env("CartPole-v1");
    let mut learner = Learner::new(&settings)?;

    let simulators: Vec<_> = (0..3_u64).map(|seed| Simulator::remote(settings.clone(), seed)).collect();
    let mut running = Vec::new();
    for simulator in simulators {
        running.push((simulator.rollout(learner.model().clone()), simulator));
    }

    for update in 1..=500 {
        // The first two rollouts that finish are used for the update. Their actors start again at once.
        let calls: Vec<_> = running.iter().map(|(call, _)| call.clone()).collect();
        let (ready, _) = rt.wait(&calls, 2, None)?;
        let (finished, others): (Vec<_>, Vec<_>) = running.into_iter().partition(|(call, _)| ready.contains(call));
        running = others;
        for (_, simulator) in finished {
            running.push((simulator.rollout(learner.model().clone()), simulator));
        }

        let rollouts = rt.get(&ready)?;
        learner.update(&settings, &rollouts);

        if update % 5 == 0 {
            let (mean_return, _) = learner.model().policy.evaluate(EVALUATION_EPISODES, update)?;
            println!("update {update:>3}: the pole stays up for {mean_return:.0} of 500 steps");
            if mean_return >= SOLVED_RETURN {
                return Ok(());
            }
        }
    }
    Err("the policy should balance the pole".into())
}
