//! Conversions, weights, and gradients of several ranks beside those of one.
#![allow(clippy::unwrap_used)]

use actinic::{data::Element, prelude::*};
use actinic_candle::{average_gradients, broadcast_weights, from_candle, load_weights, to_candle, to_weights};
use actinic_train::{Failure, TrainLoop, Trainer, Weights, Worker};
use candle_core::{DType, Device, Var, WithDType};
use candle_nn::{Init, Module, VarBuilder, VarMap};
use half::{bf16, f16};
use serde::{Deserialize, Serialize};

fn vars_of(tensors: &[(&str, &candle_core::Tensor)]) -> VarMap {
    let vars = VarMap::new();
    let named = tensors.iter().map(|(name, tensor)| ((*name).to_owned(), Var::from_tensor(tensor).unwrap()));
    vars.data().lock().unwrap().extend(named);
    vars
}

fn converts<T: Element + WithDType>() {
    let of = |shape: &[usize], values: &[f64]| {
        Tensor::from_vec(shape, values.iter().map(|value| T::from_f64(*value)).collect()).unwrap()
    };
    let matrix = of(&[2, 3], &[1.0, 2.0, 3.0, 4.0, 5.0, 6.0]);
    for tensor in [&matrix, &of(&[], &[7.0]), &of(&[0, 4], &[])] {
        let converted = to_candle(tensor, &Device::Cpu).unwrap();
        assert_eq!((converted.dims(), converted.dtype()), (tensor.shape(), <T as WithDType>::DTYPE));
        assert_eq!(&from_candle::<T>(&converted).unwrap(), tensor);
    }
    let converted = to_candle(&matrix, &Device::Cpu).unwrap();
    let view = converted.t().unwrap().narrow(0, 1, 2).unwrap();
    assert_eq!(from_candle::<T>(&view).unwrap(), of(&[2, 2], &[2.0, 5.0, 3.0, 6.0]));

    let weights = to_weights(&vars_of(&[("w", &converted)])).unwrap();
    assert_eq!(weights.get::<T>("w").unwrap(), matrix);
    let restored = vars_of(&[("w", &converted.zeros_like().unwrap())]);
    load_weights(&restored, &weights).unwrap();
    assert_eq!(to_weights(&restored).unwrap(), weights);
}

#[test]
fn tensors_of_each_type_keep_shape_and_elements() {
    converts::<f16>();
    converts::<bf16>();
    converts::<f32>();
    converts::<f64>();
    converts::<u8>();
    converts::<u32>();
    converts::<i16>();
    converts::<i32>();
    converts::<i64>();
    assert!(from_candle::<f32>(&candle_core::Tensor::new(&[1_u8], &Device::Cpu).unwrap()).is_err());
}

#[test]
fn weights_that_do_not_fit_change_no_variable() {
    let zeros = candle_core::Tensor::zeros(2, DType::F32, &Device::Cpu).unwrap();
    let vars = vars_of(&[("a", &zeros), ("b", &zeros)]);
    let before = to_weights(&vars).unwrap();
    let mut weights = Weights::new();
    weights.insert("a", &Tensor::from(vec![bf16::ONE; 2]));
    assert!(load_weights(&vars, &weights).unwrap_err().to_string().contains("no tensor `b`"));
    weights.insert("b", &Tensor::<f32>::ones([3]));
    assert_eq!(load_weights(&vars, &weights).unwrap_err().to_string(), "the tensor `b` has the shape [3], not [2]");
    assert_eq!(to_weights(&vars).unwrap(), before);
    weights.insert("b", &Tensor::<f32>::ones([2]));
    load_weights(&vars, &weights).unwrap();
    assert_eq!(to_weights(&vars).unwrap().get::<f32>("a").unwrap().as_slice(), [1.0, 1.0]);
}

/// Returns the sum of the differences between the averaged gradients and those of the whole step.
#[derive(Clone, Serialize, Deserialize)]
struct Compare {
    dtype: String,
}

impl TrainLoop for Compare {
    type Output = f64;

    fn run(&self, worker: &mut Worker) -> Result<f64, Failure> {
        let dtype = self.dtype.parse()?;
        let vars = VarMap::new();
        let builder = VarBuilder::from_varmap(&vars, dtype, &Device::Cpu);
        let layer = candle_nn::linear(2, 3, builder.pp("layer"))?;
        let rare = builder.get_with_hints((), "rare", Init::Const(0.5))?;
        let unused = builder.get(4, "unused")?;
        broadcast_weights(worker, &vars)?;
        // Only sample 0 uses `rare`, so the other ranks have no gradient for it.
        let gradients_of = |samples: &[usize]| -> Result<_, Failure> {
            let mut losses = Vec::new();
            for &sample in samples {
                let input = candle_core::Tensor::new(&[[sample as f64 / 5.0, -0.5]], &Device::Cpu)?.to_dtype(dtype)?;
                let loss = layer.forward(&input)?.sqr()?.mean_all()?;
                losses.push(if sample == 0 { (loss + rare.sqr()?)? } else { loss });
            }
            Ok(candle_core::Tensor::stack(&losses, 0)?.mean_all()?.backward()?)
        };
        let mut difference = 0.0_f64;
        // Three ranks get unequal batches of five samples. One of them has none of two.
        for samples in [5, 2] {
            let batch = worker.batches(samples, samples, 1).next().unwrap();
            let mut gradients = gradients_of(&batch.samples)?;
            average_gradients(worker, &vars, &mut gradients, batch.weight)?;
            assert!(gradients.get(&unused).is_none());
            let expected = gradients_of(&(0..samples).collect::<Vec<_>>())?;
            for var in [layer.weight(), layer.bias().unwrap(), &rare] {
                let errors = (gradients.get(var).unwrap() - expected.get(var).unwrap())?.abs()?;
                difference += errors.sum_all()?.to_dtype(DType::F64)?.to_scalar::<f64>()?;
            }
        }
        Ok(worker.sum(difference)?)
    }
}
actinic_train::register!(Compare);

#[test]
fn averaged_gradients_equal_those_of_the_whole_step() {
    let _rt = Runtime::init().unwrap();
    for (dtype, difference_max) in [("f64", 1e-4), ("f32", 1e-4), ("f16", 0.2)] {
        let difference = Trainer::new(3).run(&Compare { dtype: dtype.to_owned() }).unwrap().output.unwrap();
        assert!(difference < difference_max, "{dtype}: {difference}");
    }
}
