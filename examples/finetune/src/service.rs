//! Serves the model over HTTP, and checks its answers while clients leave.

use std::{
    io::Write,
    net::{SocketAddr, TcpListener, TcpStream},
};

use actinic::prelude::*;
use actinic_python::{Error, Python, PythonProcess};
use actinic_serve::{Api, Deployment, Version};
use serde::{Deserialize, Serialize};

use crate::{Outcome, TOPICS};

const REQUESTS: usize = 1_000;
const CLIENTS: usize = 2;
/// Every third client leaves early.
const LEAVES_EVERY: usize = 3;
/// Random guesses have an accuracy of one sixth.
const ACCURACY_MIN: f64 = 0.6;

/// The package from which a text probably is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
struct Answer {
    package: String,
    probability: f64,
    /// The id of the Python process. Another one would show that the model was loaded again.
    process: u32,
}

#[remote(num_cpus = 1)]
struct Classifier(PythonProcess);

#[remote]
impl Classifier {
    fn new(checkpoint: Bytes) -> Result<Self, Error> {
        let python = Python::module("topics", "Classifier").with_module("topics", TOPICS);
        PythonProcess::start(&python.args((checkpoint,))).map(Self)
    }

    fn classify(&mut self, text: String) -> Result<Answer, Error> {
        self.0.call("classify", (text,))
    }
}

fn ask(address: SocketAddr, text: &str) -> Outcome<Answer> {
    let agent: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().into();
    let request = agent.post(format!("http://{address}/classify")).content_type("application/json");
    let body = serde_json::to_string(text)?;
    let mut response = request.send(body)?;
    let answer = response.body_mut().read_to_string()?;
    Ok(serde_json::from_str(&answer)?)
}

/// Sends a request, and closes the connection when `after` has passed.
fn leave(address: SocketAddr, text: &str, after: Duration) -> Outcome {
    let mut stream = TcpStream::connect(address)?;
    let body = serde_json::to_string(text)?;
    let headers = format!("host: {address}\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
    stream.write_all(format!("POST /classify HTTP/1.1\r\n{headers}\r\n\r\n{body}").as_bytes())?;
    std::thread::sleep(after);
    Ok(())
}

pub(crate) fn run(rt: &Runtime, checkpoint: Bytes) -> Outcome {
    let checkpoint = rt.put(checkpoint)?;
    let version = Version::new(move || Classifier::remote(&checkpoint), |replica, text: String| replica.classify(text));
    let deployment = Deployment::builder("topics", version).start()?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let server = Api::new("Topics", "1").post("/classify", &deployment).server(rt, listener)?;
    std::thread::spawn(|| actix_web::rt::System::new().block_on(server));

    let mut corpus = PythonProcess::start(&Python::module("topics", "Corpus").with_module("topics", TOPICS))?;
    let texts: Vec<(String, String)> = corpus.call("held_out", ())?;
    let expected = texts.iter().map(|(text, _)| ask(address, text)).collect::<Outcome<Vec<_>>>()?;
    let right = texts.iter().zip(&expected).filter(|((_, package), answer)| *package == answer.package).count();
    let (first_text, _) = &texts[0];
    println!(
        "   It names the package of {right} of {} new texts, such as {first_text:?}: {:?}",
        texts.len(),
        expected[0]
    );
    if (right as f64) < ACCURACY_MIN * texts.len() as f64 {
        return Err("the model has not learned its task".into());
    }

    let request = |number: usize| -> Outcome {
        let (text, _) = &texts[number % texts.len()];
        let expected = &expected[number % texts.len()];
        if number.is_multiple_of(LEAVES_EVERY) {
            // The delays vary, so that some clients leave while they are queued, and others during their call.
            return leave(address, text, Duration::from_millis(1 + number as u64 % 20));
        }
        let answer = ask(address, text)?;
        if answer != *expected {
            return Err(format!("request {number} got {answer:?}, and not {expected:?}").into());
        }
        Ok(())
    };
    let run_client = |first: usize| -> Outcome {
        for number in (first..REQUESTS).step_by(CLIENTS) {
            request(number)?;
        }
        Ok(())
    };
    std::thread::scope(|scope| -> Outcome {
        let mut clients = Vec::new();
        for first in 0..CLIENTS {
            clients.push(scope.spawn(move || run_client(first)));
        }
        for client in clients {
            let outcome = client.join().map_err(|_| "a client has panicked")?;
            outcome?;
        }
        Ok(())
    })?;
    if expected.iter().any(|answer| answer.process != expected[0].process) {
        return Err("the model was loaded again".into());
    }
    let left = REQUESTS.div_ceil(LEAVES_EVERY);
    println!(
        "   Of {REQUESTS} clients, {left} have left early. The other {} got the same answers, all from one process.",
        REQUESTS - left
    );
    Ok(())
}
