//! Evolution strategies (Salimans et al., 2017) with one shared table of noise and a tree of actors.
//!
//! A perturbation of the policy is a slice of the table, which all actors read in place. Each actor tries some perturbations, and
//! adds its children's gradients to its own. So the driver gets one gradient, however many actors there are.
//!
//! `cargo run --release -p actinic-rl --example es`

use actinic::prelude::*;
use actinic_rl::{es::centered_ranks, Policy, Rng};
use actinic_train::nn::{normal, Activation, Adam};

const NOISE_LEN: usize = 100_000;
const DEVIATION: f32 = 0.1;
/// The number of perturbations that one actor tries in a generation. Each is tried with both signs.
const PAIRS: usize = 4;
const TREE_DEPTH: u32 = 2;
const LEARNING_RATE: f32 = 0.05;
const EVALUATION_EPISODES: usize = 100;
/// The mean return at which CartPole counts as solved.
const SOLVED_RETURN: f32 = 475.0;

#[remote]
struct Node {
    noise: Tensor<f32>,
    children: Vec<NodeHandle>,
}

#[remote]
impl Node {
    fn new(noise: Tensor<f32>, children: Vec<NodeHandle>) -> Self {
        Self { noise, children }
    }

    /// Estimates the gradient of the negative return, with all actors of this subtree.
    fn gradient(&self, policy: Policy, seed: u64) -> actinic_rl::Result<Tensor<f32>> {
        let mut rng = Rng::with_seed(seed);
        let child_calls: Vec<_> =
            self.children.iter().map(|child| child.gradient(policy.clone(), rng.u64(..))).collect();

        let len = policy.parameters.len();
        let mut directions = Vec::new();
        let mut returns = Vec::new();
        for _ in 0..PAIRS {
            let offset = rng.usize(..NOISE_LEN - len);
            let direction = Tensor::from(self.noise.as_slice()[offset..offset + len].to_vec());
            let episode_seed = rng.u64(..);
            for sign in [1.0, -1.0] {
                let mut changed = policy.clone();
                changed.parameters = &policy.parameters + &direction * (sign * DEVIATION);
                let (mean_return, _) = changed.evaluate(1, episode_seed)?;
                returns.push(mean_return);
                directions.push(&direction * sign);
            }
        }

        let mut gradient = Tensor::zeros([len]);
        for (direction, rank) in directions.iter().zip(centered_ranks(&returns)) {
            gradient = gradient + direction * -rank;
        }
        let child_gradients = actinic::get(&child_calls)?;
        for child_gradient in child_gradients {
            gradient = gradient + child_gradient;
        }
        Ok(gradient)
    }
}

/// A binary tree of actors.
fn tree(noise: &ObjectRef<Tensor<f32>>, depth: u32) -> NodeHandle {
    let children = if depth == 0 { Vec::new() } else { vec![tree(noise, depth - 1), tree(noise, depth - 1)] };
    Node::remote(noise, children)
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let rt = Runtime::init()?;
    let mut rng = Rng::with_seed(1);
    let noise = rt.put((0..NOISE_LEN).map(|_| normal(&mut rng)).collect())?;
    let root = tree(&noise, TREE_DEPTH);

    let mut policy = Policy::new("CartPole-v1", &[16], Activation::Tanh, &mut rng)?;
    let mut optimizer = Adam::new(policy.parameters.len());
    for generation in 1..=200 {
        let gradient = rt.get(&root.gradient(policy.clone(), rng.u64(..)))?;
        optimizer.step(policy.parameters.make_mut(), gradient.as_slice(), LEARNING_RATE);

        let (mean_return, _) = policy.evaluate(EVALUATION_EPISODES, generation)?;
        println!("generation {generation:>3}: the pole stays up for {mean_return:.0} of 500 steps");
        if mean_return >= SOLVED_RETURN {
            return Ok(());
        }
    }
    Err("the policy should balance the pole".into())
}
