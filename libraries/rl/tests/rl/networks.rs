//! Convolutions, a user's network, and exported policies.

use std::fs;

use actinic::prelude::*;
use actinic_rl::{
    env::ActionSpace,
    network::{ArrayView2, Conv, Layout, Network, NetworkKind, NetworkRequest},
    ppo::{Ppo, PpoOptions, PpoSettings},
    register_network, Algorithm, Failure, Policy, Rng,
};
use actinic_train::nn::{normal, Activation, Mlp};
use ndarray::{aview2, Array2};

use crate::games::learn;

const SMALL_CONV: &str = r#"conv{"layers":[[4,2,2],[8,2,1]],"hidden":[16]}"#;

#[test]
fn a_convolution_has_the_outputs_of_its_definition() {
    let create = |settings: &str, shape| Conv::create(&NetworkRequest::new(settings, shape, 1)).unwrap();
    // A kernel of 2 × 2 on an image of 2 × 3. The dense layer takes the left patch once, and the right one 1,000 times.
    let plain = create(r#"conv{"layers":[[1,2,1]],"hidden":[]}"#, &[2, 3]);
    let outputs = plain.outputs(&[1.0, 2.0, 3.0, 4.0, 0.5, 1.0, 1e3, 0.25], aview2(&[[1.0, 2.0, 3.0, 4.0, 5.0, 6.0]]));
    assert_eq!(outputs.unwrap(), [37.5 + 47.5e3 + 0.25]);

    let last = create(r#"conv{"layers":[[3,1,1]]}"#, &[1, 3, 2]);
    let first = create(r#"conv{"layers":[[3,1,1]],"channels_first":true}"#, &[2, 1, 3]);
    let parameters = last.initialize(1.0, &mut Rng::with_seed(1));
    assert_eq!(
        last.outputs(&parameters, aview2(&[[1.0, 4.0, 2.0, 5.0, 3.0, 6.0]])).unwrap(),
        first.outputs(&parameters, aview2(&[[1.0, 2.0, 3.0, 4.0, 5.0, 6.0]])).unwrap()
    );
}

#[test]
fn the_gradient_of_a_convolution_matches_differences() {
    let request = NetworkRequest::new(r#"conv{"layers":[[3,3,2],[4,2,1]],"hidden":[5]}"#, &[8, 9, 2], 2);
    let conv = Conv::create(&request).unwrap();
    let mut rng = Rng::with_seed(2);
    let parameters: Vec<f32> = conv.initialize(1.0, &mut rng).iter().map(|x| x + 0.1 * normal(&mut rng)).collect();
    let images = Array2::from_shape_simple_fn((3, 144), || normal(&mut rng));
    // The loss is half the sum of the squared outputs, so the slopes are the outputs.
    let gradient = conv.gradient(&parameters, images.view(), &mut |_| ()).unwrap();
    let loss = |at: usize, change: f32| {
        let mut changed = parameters.clone();
        changed[at] += change;
        conv.outputs(&changed, images.view()).unwrap().iter().map(|x| 0.5 * x * x).sum::<f32>()
    };
    assert!(gradient.iter().filter(|slope| slope.abs() > 0.1).count() > 100);
    for (at, slope) in gradient.iter().enumerate() {
        // One side may cross the bend of a ReLU.
        let sides = [1e-3, -1e-3].map(|change| (loss(at, change) - loss(at, 0.0)) / change);
        assert!(sides.iter().any(|side| (side - slope).abs() < 0.03 * slope.abs().max(1.0)), "{at}: {slope} {sides:?}");
    }
}

#[test]
fn a_convolution_learns_from_bytes_and_is_exported() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let policy = learn("game:picture", PpoOptions::default().network(SMALL_CONV), 0.95, 40_000).policy;
    let path = folder.path().join("policy.safetensors");
    policy.save(&path).unwrap();
    assert_eq!(Policy::load(&path).unwrap(), policy);
}

/// A matrix. With the setting `{"is_broken": true}`, its gradient is too short.
struct Linear {
    shape: (usize, usize),
    is_broken: bool,
}

impl Network for Linear {
    fn create(request: &NetworkRequest) -> Result<Self, Failure> {
        let is_broken = request.settings::<serde_json::Value>()?["is_broken"] == true;
        Ok(Self { shape: (request.shape()[0], request.outputs()), is_broken })
    }

    fn layout(&self) -> Layout {
        vec![("matrix".to_owned(), vec![self.shape.0, self.shape.1])]
    }

    fn initialize(&self, _: f32, _: &mut Rng) -> Vec<f32> {
        vec![0.0; self.shape.0 * self.shape.1]
    }

    fn outputs(&self, parameters: &[f32], features: ArrayView2<'_, f32>) -> Result<Vec<f32>, Failure> {
        Ok(features.dot(&ArrayView2::from_shape(self.shape, parameters)?).into_iter().collect())
    }

    fn gradient(
        &self,
        parameters: &[f32],
        features: ArrayView2<'_, f32>,
        loss: &mut dyn FnMut(&mut [f32]),
    ) -> Result<Vec<f32>, Failure> {
        let mut slopes = self.outputs(parameters, features)?;
        loss(&mut slopes);
        let gradient = features.t().dot(&ArrayView2::from_shape((features.nrows(), self.shape.1), &slopes)?);
        Ok(gradient.into_iter().skip(self.is_broken.into()).collect())
    }
}

register_network!(NetworkKind::of::<Linear>("linear"));

#[test]
fn a_registered_network_learns_and_its_faults_are_errors() {
    let _rt = Runtime::init().unwrap();
    assert_eq!(learn("CartPole-v1", PpoOptions::default().network("linear"), 100.0, 60_000).policy.parameters.len(), 8);
    for (env, network, reason) in [
        ("CartPole-v1", r#"linear{"is_broken":true}"#, "7 numbers of a gradient, not 8"),
        ("CartPole-v1", "resnet", "\"linear\""),
        ("CartPole-v1", "conv", "is no image"),
        ("CartPole-v1", r#"mlp{"hidden":[99999999999,99999999999]}"#, "more than 2^28"),
        ("game:picture", "conv", "layer 1 has a size of 0, or its kernel exceeds"),
    ] {
        let ppo = Ppo::with_options(PpoSettings::for_env(env), PpoOptions::default().network(network));
        let error = ppo.and_then(|mut ppo| ppo.iterate()).unwrap_err();
        assert!(error.to_string().contains(reason), "{network}: {error}");
    }
}

#[test]
fn a_damaged_export_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("policy.safetensors");
    let policy = Policy::new("game:aim", &[5], Activation::Relu, &mut Rng::with_seed(1)).unwrap();
    policy.save(&path).unwrap();
    assert_eq!(Policy::load(&path).unwrap(), policy);
    let bytes = fs::read(&path).unwrap();
    for (before, after, reason) in [
        (r#"format\":2"#, r#"format\":9"#, "use a newer version"),
        (r#"widths\":[1,5,3]"#, r#"widths\":[1,6,3]"#, "no tensor `layers.0.weight`"),
        (r#"widths\":[1,5,3]"#, r#"widths\":[     ]"#, "does not fit"),
        ("actinic_policy", "another_format", "has no policy"),
    ] {
        let at = bytes.windows(before.len()).position(|window| window == before.as_bytes()).unwrap();
        fs::write(&path, [&bytes[..at], after.as_bytes(), &bytes[at + before.len()..]].concat()).unwrap();
        let error = Policy::load(&path).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
    fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
    assert!(Policy::load(&path).is_err());
}

#[test]
fn a_policy_of_format_2_acts_as_it_did() {
    let actions = ActionSpace::Continuous { width: 1, limit: 2.0 };
    let network = Mlp::new(1, &[], 1, Activation::Tanh);
    let stored =
        rmp_serde::to_vec(&("Old", [(0.0_f32, 1.0_f32)], actions, network, Tensor::from(vec![0.031_25_f32, 0.0])));
    let policy: Policy = rmp_serde::from_slice(&stored.unwrap()).unwrap();
    // Its range still becomes −1 to 1, and a feature of 16 is not clipped.
    assert_eq!(policy.act(aview2(&[[0.0], [8.5], [99.0]])), [-0.062_5, 1.0, 2.0]);
}
