//! Gradients, data sets and the strategies of SGD.
#![allow(clippy::unwrap_used)]

use std::io::Write;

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
        all.iter().for_each(|trained| assert!(trained.accuracy(&test) > 0.87, "{}", trained.accuracy(&test)));
        assert!(all[0].parameters == all[1].parameters, "two workers compute the same sums with both strategies");
        all[0].parameters.to_vec()
    };
    let embedded = synchronous(Runtime::builder().num_cpus(1).init().unwrap());
    let cluster = Cluster::local(2).unwrap();
    assert!(embedded == synchronous(Runtime::builder().address(cluster.address()).init().unwrap()));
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
