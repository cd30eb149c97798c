//! Synchronous SGD with an allreduce: four workers learn to read handwritten digits.
//!
//! Each worker has the whole model and a quarter of the images. After each batch the workers sum their gradients, so all make the
//! same update. `examples/parameter_server.rs` solves such a problem with a parameter server.
//!
//! `cargo run --release -p actinic-train --example allreduce_sgd`

use actinic::{
    collective::{CollectiveError, Communicator, Group, ReduceOp},
    prelude::*,
};
use actinic_train::{
    nn::{Activation, Mlp, Momentum},
    sgd::{accuracy, cross_entropy},
    Dataset,
};
use fastrand::Rng;

const WORKERS: usize = 4;
const BATCH: usize = 16;

#[remote]
struct Replica {
    communicator: Communicator,
    data: Dataset,
    network: Mlp,
    parameters: Vec<f32>,
    optimizer: Momentum,
    rng: Rng,
}

#[remote]
impl Replica {
    fn new(group: Group, rank: usize, data: Dataset) -> Self {
        let network = Mlp::new(64, &[64], 10, Activation::Relu);
        let parameters = network.initialize(1.0, &mut Rng::with_seed(1)); // the same on all ranks
        let optimizer = Momentum::new(parameters.len());
        Self { communicator: group.join(rank), data, network, parameters, optimizer, rng: Rng::with_seed(rank as u64) }
    }

    fn train(&mut self, steps: usize) -> Result<(), CollectiveError> {
        let mut gradient = Tensor::zeros([self.parameters.len()]);
        for _ in 0..steps {
            let mut samples = Vec::with_capacity(BATCH);
            for _ in 0..BATCH {
                let own_index = self.rng.usize(..self.data.len() / WORKERS);
                samples.push(own_index * WORKERS + self.communicator.rank());
            }
            let batch = self.data.select(&samples);
            cross_entropy(&self.network, &self.parameters, &batch, gradient.make_mut());
            self.communicator.allreduce(&mut gradient, ReduceOp::Sum)?;
            self.optimizer.step(&mut self.parameters, gradient.as_slice(), 0.05 / WORKERS as f32);
        }
        Ok(())
    }

    fn test(&self, data: Dataset) -> f64 {
        accuracy(&self.network, &self.parameters, &data)
    }
}

fn main() -> actinic::Result<()> {
    let rt = Runtime::init()?;
    let (train, test) = Dataset::digits().split(360);
    let train = rt.put(train)?;
    let test = rt.put(test)?;
    let group = Group::new(WORKERS);
    let replicas: Vec<_> = (0..WORKERS).map(|rank| Replica::remote(group.clone(), rank, &train)).collect();
    for round in 1..=5 {
        let calls: Vec<_> = replicas.iter().map(|replica| replica.train(100_usize)).collect();
        rt.get(&calls)?;
        let accuracy = rt.get(&replicas[0].test(&test))?;
        println!("{:>4} steps: {:.1} % of new digits", round * 100, 100.0 * accuracy);
    }
    let accuracy = rt.get(&replicas[WORKERS - 1].test(&test))?;
    assert!(accuracy > 0.87, "the network should read most digits");
    Ok(())
}
