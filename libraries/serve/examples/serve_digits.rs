//! Trains a digit recogniser, serves it over HTTP in batches, and replaces it by a better one while a client sends requests.
//!
//! `cargo run --release -p actinic-serve --example serve_digits`

use std::net::TcpListener;

use actinic::prelude::*;
use actinic_serve::{Api, Autoscaling, Deployment, Version};
use actinic_train::{
    sgd::{Sgd, Trained},
    Dataset,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Outcome<T = ()> = Result<T, Failure>;

const TEST_IMAGES: usize = 360;
const MAX_BATCH_SIZE: usize = 32;

/// A handwritten digit.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
struct Image {
    /// Eight rows of eight values from 0 to 1.
    pixels: Vec<f32>,
}

#[remote]
struct Recogniser(Trained);

#[remote]
impl Recogniser {
    fn new(model: Trained) -> Self {
        Self(model)
    }

    fn recognise(&self, images: Vec<Image>) -> Result<Vec<usize>, Failure> {
        let count = images.len();
        let pixels = images.into_iter().flat_map(|image| image.pixels).collect();
        let pixels = Tensor::from_vec([count, 64], pixels)?;
        let matrix = pixels.view().into_dimensionality()?;
        let Self(model) = self;
        let scores = model.network.forward(model.parameters.as_slice(), matrix);
        Ok(scores.output().rows().into_iter().map(actinic_train::nn::argmax).collect())
    }
}

/// Sends each image of the dataset. Returns the fraction of correct answers.
fn accuracy(url: &str, test: &Dataset) -> Outcome<f64> {
    let client: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().into();
    let mut right = 0;
    for (pixels, label) in test.features().rows().into_iter().zip(test.labels()) {
        let body = serde_json::to_string(&Image { pixels: pixels.to_vec() })?;
        let mut response = client.post(url).content_type("application/json").send(body)?;
        let answer = response.body_mut().read_to_string()?;
        if answer == label.to_string() {
            right += 1;
        }
    }
    Ok(right as f64 / test.len() as f64)
}

fn main() -> Outcome {
    let rt = Runtime::init()?;
    let (train, test) = Dataset::digits().split(TEST_IMAGES);
    let train = rt.put(train)?;
    let train_version = |epochs| -> Outcome<_> {
        let trained = Sgd { epochs, ..Sgd::default() }.train(&train)?;
        let model = rt.put(trained)?;
        Ok(Version::batched(
            MAX_BATCH_SIZE,
            move || Recogniser::remote(&model),
            |replica, images: Vec<Image>| replica.recognise(images),
        ))
    };
    let first = train_version(1)?;
    let digits = Deployment::builder("digits", first).autoscaling(Autoscaling::between(2, 4)).start()?;

    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let url = format!("http://{address}/digits");
    let server = Api::new("Digits", "1").post("/digits", &digits).server(&rt, listener)?;
    let service = server.handle();
    std::thread::spawn(|| actix_web::rt::System::new().block_on(server));
    let before = accuracy(&url, &test)?;
    println!("{url} after 1 epoch: {:.0} % right", 100.0 * before);

    let better = train_version(20)?;
    std::thread::scope(|scope| -> Outcome {
        let update = scope.spawn(|| digits.update(better));
        let during = accuracy(&url, &test)?;
        println!("during the update, without a failed request: {:.0} % right", 100.0 * during);
        let updated = update.join().map_err(|_| "the update has panicked")?;
        Ok(updated?)
    })?;
    let after = accuracy(&url, &test)?;
    println!("after 20 epochs: {:.0} % right", 100.0 * after);
    let is_graceful = false;
    actix_web::rt::System::new().block_on(service.stop(is_graceful));
    Ok(())
}
