//! Files for other programs. `benches/models/interop.py` runs this test on a folder in which it has put those of PyTorch.

use std::{ops::ControlFlow, path::Path};

use actinic::{data::Element, prelude::*};
use actinic_train::{
    nn::{Activation, Mlp},
    register,
    sgd::Sgd,
    Dataset, Failure, Report, TrainLoop, Trainer, Weights, Worker,
};
use half::{bf16, f16};
use serde::{Deserialize, Serialize};

/// Reports `self.0 * step` for ten steps, and saves each fourth.
#[derive(Clone, Serialize, Deserialize)]
struct Line(f64);

impl TrainLoop for Line {
    type Output = ();

    fn run(&self, worker: &mut Worker) -> Result<(), Failure> {
        for step in worker.restore()?.unwrap_or(0) + 1..=10_u64 {
            let metrics = [("train/loss", self.0 * step as f64)];
            match step % 4 {
                0 => worker.save(step, &metrics, &step)?,
                _ => worker.report(step, &metrics)?,
            }
        }
        Ok(())
    }
}
register!(Line);

/// The numbers 0 to 5 as `[2, 3]` in each type, under its name.
fn all_types() -> Weights {
    fn add<T: Element>(weights: &mut Weights, of: fn(u8) -> T) {
        weights.insert(T::DTYPE.to_string(), &Tensor::from_vec([2, 3], (0..6).map(of).collect()).unwrap());
    }
    let mut weights = Weights::new();
    add(&mut weights, f64::from);
    add(&mut weights, f32::from);
    add(&mut weights, f16::from);
    add(&mut weights, bf16::from);
    add(&mut weights, |number| number as i8);
    add(&mut weights, i16::from);
    add(&mut weights, i32::from);
    add(&mut weights, i64::from);
    add(&mut weights, u8::from);
    add(&mut weights, u16::from);
    add(&mut weights, u32::from);
    add(&mut weights, u64::from);
    weights
}

/// Checks the files of one writer.
fn check(folder: &Path) {
    let load = |name: &str| Weights::load(folder.join(format!("{name}.safetensors"))).unwrap();
    assert_eq!(load("types"), all_types());
    let (network, parameters) = Mlp::from_weights(&load("perceptron"), Activation::Relu).unwrap();
    let [inputs, expected] = ["inputs", "outputs"].map(|name| load("answers").to_f32(name).unwrap());
    let forward = network.forward(&parameters, inputs.view().into_dimensionality().unwrap());
    assert_eq!(forward.output().shape(), expected.shape());
    assert!(forward.output().iter().zip(expected.as_slice()).all(|(found, expected)| (found - expected).abs() < 1e-4));
}

#[test]
fn a_model_and_a_resumed_curve_are_exchanged_as_files() {
    let temporary = tempfile::tempdir().unwrap();
    let given = std::env::var_os("ACTINIC_INTEROP_FOLDER");
    let folder = given.as_ref().map_or(temporary.path(), Path::new);
    let own = folder.join("actinic");
    let rt = Runtime::builder().num_cpus(1).init().unwrap();

    let trainer = Trainer::new(2).folder(&own);
    let stop = |report: &Report| if report.step == 7 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
    assert_eq!(trainer.run_with(&Line(1.0), stop).unwrap().checkpoint.unwrap().step(), 4);
    trainer.resume_unchecked().run(&Line(2.0)).unwrap();

    let (train, test) = Dataset::digits().split(100);
    let trained = Sgd { hidden: vec![24, 16], epochs: 2, ..Sgd::default() }.train(&rt.put(train).unwrap()).unwrap();
    let outputs = trained.network.forward(trained.parameters.as_slice(), test.features());
    let mut answers = Weights::new();
    for (name, values) in [("inputs", test.features()), ("outputs", outputs.output().view())] {
        answers.insert(name, &Tensor::from_vec(values.shape(), values.iter().copied().collect()).unwrap());
    }
    for (name, weights) in [("types", all_types()), ("perceptron", trained.weights()), ("answers", answers)] {
        weights.save(own.join(format!("{name}.safetensors"))).unwrap();
    }
    for writer in std::fs::read_dir(folder).unwrap() {
        check(&writer.unwrap().path());
    }
}
