//! One broken replica costs at most its share, and a request keeps the order of its fields.

use futures::StreamExt;

use super::*;

#[remote]
struct Scorer {
    is_broken: bool,
}

#[remote]
impl Scorer {
    fn new(is_broken: bool) -> Self {
        Self { is_broken }
    }

    fn score(&self, is_valid: bool) -> Result<u32, String> {
        if self.is_broken || !is_valid {
            return Err("no score".to_owned());
        }
        std::thread::sleep(Duration::from_millis(5));
        Ok(1)
    }

    fn names(&self, features: serde_json::Value) -> Vec<String> {
        features.as_object().unwrap().keys().cloned().collect()
    }
}

#[test]
fn a_replica_that_fails_at_once_gets_only_its_share() {
    let _rt = Runtime::builder().num_cpus(4).init().unwrap();
    let is_first = AtomicBool::new(true);
    let version = Version::new(
        move || Scorer::remote(is_first.swap(false, SeqCst)),
        |replica, is_valid: bool| replica.score(is_valid),
    );
    let model = Deployment::builder("model", version).replicas(4).start().unwrap();
    let failures = |requests, is_valid| {
        let answers = futures::stream::iter(0..requests).map(|_| model.call(is_valid)).buffer_unordered(8);
        block_on_stream(answers).filter(Result::is_err).count()
    };
    let failed = failures(400, true);
    assert!(failed <= 110, "{failed} of 400 requests have failed");
    // If the callers are at fault, all replicas fail, and none of them rests.
    assert_eq!(failures(100, false), 100);
    let failed = failures(400, true);
    assert!(failed < 400, "{failed} of 400 requests have failed");
}

#[test]
fn a_json_value_keeps_the_order_of_its_fields() {
    let rt = Runtime::init().unwrap();
    let version =
        Version::new(|| Scorer::remote(false), |replica, features: serde_json::Value| replica.names(features));
    let model = Deployment::builder("model", version).start().unwrap();
    let server = Server::start(Api::new("test", "1").post("model", &model), &rt);
    let request = server.2.post(format!("http://{}/model", server.0)).content_type("application/json");
    let answer = request.send(r#"{"rooms": 3, "age": 40}"#).unwrap().body_mut().read_to_string().unwrap();
    assert_eq!(answer, r#"["rooms","age"]"#);
}
