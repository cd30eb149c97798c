//! Gradients, data sets and the strategies of SGD; in modules, the trainer and its files.
#![allow(clippy::unwrap_used)]

#[path = "train/formats.rs"]
mod formats;
#[path = "train/health.rs"]
mod health;
#[cfg(feature = "half")]
#[path = "train/interop.rs"]
mod interop;
#[path = "train/parts.rs"]
mod parts;
#[cfg(feature = "python")]
#[path = "train/python.rs"]
mod python;
#[path = "train/trainer.rs"]
mod trainer;

use std::{io::Write, ops::ControlFlow};

use actinic::{cluster::Cluster, prelude::*};
use actinic_train::{
    nn::{Activation, Mlp},
    sgd::{cross_entropy, Sgd, SgdError, Strategy},
    Dataset,
};

#[test]
fn backpropagation_agrees_with_finite_differences() {
    let batch = Dataset::digits().select(&[0, 1, 2, 3, 4]);
    for activation in [Activation::Tanh, Activation::Relu] {
        let network = Mlp::new(64, &[7, 6], 10, activation);
        let parameters = network.initialize(1.0, &mut fastrand::Rng::with_seed(3));
        let mut gradient = vec![f32::NAN; parameters.len()];
        cross_entropy(&network, &parameters, &batch, &mut gradient);
        let loss = |at: usize, change: f32| {
            let mut changed = parameters.clone();
            changed[at] += change;
            cross_entropy(&network, &changed, &batch, &mut parameters.clone())
        };
        let is_close = |at: &usize| ((loss(*at, 1e-3) - loss(*at, -1e-3)) / 2e-3 - gradient[*at]).abs() < 2e-3;
        let far: Vec<usize> = (0..parameters.len()).filter(|at| !is_close(at)).collect();
        assert!(far.is_empty(), "{activation:?}: {far:?}");
    }
}

#[test]
fn all_strategies_learn_the_same_embedded_and_on_a_cluster() {
    let (train, test) = Dataset::digits().split(360);
    let synchronous = |rt: Runtime| {
        let data = rt.put(train.clone()).unwrap();
        let strategies = [
            Strategy::AllReduce,
            Strategy::ParameterServer { shards: 3 },
            Strategy::AsyncParameterServer { shards: 2 },
        ];
        let all = strategies.map(|strategy| Sgd { strategy, epochs: 15, ..Sgd::default() }.train(&data).unwrap());
        for trained in &all {
            assert!(trained.accuracy(&test) > 0.87, "{}", trained.accuracy(&test));
        }
        assert!(all[0].parameters == all[1].parameters, "two workers compute the same sums with both strategies");
        all[0].parameters.to_vec()
    };
    let embedded = synchronous(Runtime::builder().num_cpus(1).init().unwrap());
    let cluster = Cluster::local(2).unwrap();
    assert!(embedded == synchronous(Runtime::builder().address(cluster.address()).init().unwrap()));
}

#[test]
fn lost_and_drained_nodes_do_not_change_the_parameters() {
    for strategy in [Strategy::AllReduce, Strategy::ParameterServer { shards: 4 }] {
        let mut cluster = Cluster::local(3).unwrap();
        let rt = Runtime::builder().address(cluster.address()).init().unwrap();
        let data = rt.put(Dataset::digits().split(1_400).0).unwrap();
        let settings = Sgd { strategy, workers: 3, epochs: 5, hidden: vec![16], ..Sgd::default() };
        let calm = settings.train(&data).unwrap();
        let mut epochs = Vec::new();
        let trained = settings.train_with(&data, None, |report| {
            epochs.push(report.step);
            match report.step {
                1 => cluster.nodes()[2].kill().unwrap(),
                2 => {
                    let _waits_for_its_ranks = cluster.nodes()[1].drain(Duration::ZERO);
                    trainer::until(|| rt.available_resources_per_node().len() == 1);
                }
                4 => {
                    let alive = || {
                        actinic::library::node_records(&rt).unwrap().into_iter().filter(|node| node.is_alive()).count()
                    };
                    trainer::until(|| alive() == 1);
                }
                _ => {}
            }
            ControlFlow::Continue(())
        });
        let trained = trained.unwrap();
        assert_eq!((epochs, &trained.losses), (vec![1, 2, 3, 4, 5], &calm.losses));
        assert!(trained.parameters == calm.parameters);
    }
}

/// An age, an income and a constant in these units. The class depends on the first two.
fn people(units: [f32; 3]) -> Dataset {
    let mut rng = fastrand::Rng::with_seed(5);
    let rows: Vec<[f32; 3]> = (0..1_000).map(|_| [0.2 + 0.6 * rng.f32(), 0.2 + 0.6 * rng.f32(), 1.0]).collect();
    let labels = rows.iter().map(|[age, income, _]| u8::from(age > income)).collect();
    Dataset::new(Tensor::from_fn([rows.len(), 3], |at| rows[at[0]][at[1]] * units[at[1]]), labels).unwrap()
}

#[test]
fn features_of_any_size_are_learnt_and_a_training_continues() {
    let rt = Runtime::init().unwrap();
    for units in [[1.0; 3], [100.0, 200_000.0, 2_024.0], [1e-4, 1e-6, 0.0]] {
        let (train, test) = people(units).split(200);
        let data = rt.put(train).unwrap();
        let settings = Sgd { hidden: vec![16], ..Sgd::default() };
        let trained = settings.train(&data).unwrap();
        assert!(trained.accuracy(&test) > 0.93, "{units:?}: {}", trained.accuracy(&test));
        let slow = Sgd { learning_rate: 1e-9, ..settings };
        let again = slow.train_with(&data, Some(trained.parameters.as_slice()), |_| ControlFlow::Break(())).unwrap();
        assert_eq!((again.losses.len(), again.accuracy(&test)), (1, trained.accuracy(&test)), "{units:?}");
        let too_few = slow.train_with(&data, Some(&[0.0; 3]), |_| ControlFlow::Continue(()));
        assert!(matches!(too_few, Err(SgdError::Settings(_))));
    }
}

#[test]
fn settings_that_allow_no_step_are_refused() {
    let rt = Runtime::init().unwrap();
    let data = rt.put(Dataset::digits()).unwrap();
    let no_shard = Sgd { strategy: Strategy::ParameterServer { shards: 0 }, ..Sgd::default() };
    for settings in [no_shard, Sgd { batch: 1_000, ..Sgd::default() }, Sgd { workers: 0, ..Sgd::default() }] {
        assert!(matches!(settings.train(&data), Err(SgdError::Settings(_))), "{settings:?}");
    }
}

#[test]
fn idx_files_are_read_and_cut_ones_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, bytes: &[u8]| {
        let file = std::fs::File::create(folder.path().join(name)).unwrap();
        flate2::write::GzEncoder::new(file, flate2::Compression::fast()).write_all(bytes).unwrap();
    };
    let images = [0, 0, 8, 3, 0, 0, 0, 2, 0, 0, 0, 1, 0, 0, 0, 2, 0, 255, 255, 0];
    write("t-labels-idx1-ubyte.gz", &[0, 0, 8, 1, 0, 0, 0, 2, 4, 1]);
    write("t-images-idx3-ubyte.gz", &images);
    let data = Dataset::mnist(folder.path(), "t").unwrap();
    assert_eq!((data.features(), data.labels()), (ndarray::array![[0.0, 1.0], [1.0, 0.0]].view(), &[4, 1][..]));
    for len in 0..images.len() {
        write("t-images-idx3-ubyte.gz", &images[..len]);
        assert!(Dataset::mnist(folder.path(), "t").unwrap_err().to_string().contains("t-images"));
    }
}
