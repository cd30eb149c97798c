//! Models in Python: batches that overlap, and permanent errors of CUDA with a stand-in for PyTorch.

use std::{fs, path::Path};

use actinic_python::{Python, PythonProcess};

use super::{readiness::status_of_ready, *};

const MODEL: &str = "
import pathlib, threading, torch
from actinic_runner import on_main_thread

class Model:
    def __init__(self, folder):
        self.folder = pathlib.Path(folder)
        if (self.folder / 'no weights').exists():
            raise FileNotFoundError('no weights')
        self.log('starts', [0])
        self.pair = threading.Barrier(2, timeout=50)

    def log(self, file, numbers):
        with open(self.folder / file, 'a') as log:
            print(*numbers, file=log)

    def embed(self, tokens):
        self.log('tokens', tokens)
        return on_main_thread(lambda: torch.embed(tokens))

    def meet(self, tokens):
        self.pair.wait()
        return self.embed(tokens)
";

const BAD: i32 = -1;

#[remote(max_concurrency = 2)]
struct Embedder(PythonProcess);

#[remote]
impl Embedder {
    fn new(folder: PathBuf) -> Result<Self, actinic_python::Error> {
        let torch = include_str!("../../../../tests/support/failing_cuda.py");
        PythonProcess::start(&Python::source(MODEL, "Model").with_module("torch", torch).args((folder,))).map(Self)
    }

    fn run(&self, method: String, tokens: Vec<i32>) -> Result<Vec<i32>, actinic_python::Error> {
        // The end of the actor gets time to overtake the error.
        self.0.call_shared(&method, (tokens,)).inspect_err(|_| std::thread::sleep(Duration::from_millis(300)))
    }
}

fn embedder(folder: &Path, method: &'static str, batch_max: usize) -> Version<EmbedderHandle, i32, i32> {
    let folder = folder.to_owned();
    let create = move || Embedder::remote(folder.clone());
    Version::batched(batch_max, create, move |replica, tokens: Vec<i32>| replica.run(method, tokens))
}

/// How often the model has logged this number in a file.
fn count(folder: &Path, file: &str, number: i32) -> usize {
    let log = fs::read_to_string(folder.join(file)).unwrap();
    log.split_whitespace().filter(|word| *word == number.to_string()).count()
}

both! {
    fn the_next_batch_reaches_python_during_a_call(_rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let model = Deployment::builder("model", embedder(folder.path(), "meet", 1)).start().unwrap();
        assert_eq!(block_on(join_all([model.call(1), model.call(2)])), [Ok(2), Ok(4)]);
    }

    // Guarantee: After a permanent error of CUDA, the requests of the call get status 500 and do not run again. The replica is replaced.
    // Also tested by `a_batch_that_breaks_cuda_is_not_split`, `a_request_that_breaks_cuda_runs_once_under_load`.
    fn a_request_that_breaks_cuda_fails_no_later_one(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        // Without retries, a request that was sent to the broken replica would fail.
        let model = Deployment::builder("model", embedder(folder.path(), "embed", 4)).max_retries(0).start().unwrap();
        let server = Server::start(Api::new("test", "1").post("/", &model), &rt);
        assert_eq!(server.post("/", "-1"), (500, r#"{"error":"internal error"}"#.to_owned()));
        assert_eq!(status_of_ready(&server), 200);
        assert_eq!(server.post("/", "3"), (200, "6".to_owned()));
        assert_eq!(count(folder.path(), "tokens", BAD), 1);
        assert!(model.status().last_failure.unwrap().contains("CUDA"));

        fs::write(folder.path().join("no weights"), "").unwrap();
        assert_eq!(server.post("/", "-1").0, 500);
        wait_until("it is not ready", || status_of_ready(&server) == 503);
        fs::remove_file(folder.path().join("no weights")).unwrap();
        wait_until("it is ready again", || status_of_ready(&server) == 200);
        assert_eq!(server.post("/", "4"), (200, "8".to_owned()));
    }

    fn a_batch_that_breaks_cuda_is_not_split(_rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let version = embedder(folder.path(), "embed", 4).batch_wait(Duration::from_secs(30));
        let model = Deployment::builder("model", version).start().unwrap();
        let answers = |tokens: [i32; 4]| block_on(join_all(tokens.map(|token| model.call(token))));
        for answer in answers([1, 2, BAD, 3]) {
            assert!(matches!(answer.unwrap_err().downcast_ref(), Some(actinic_python::Error::Device { .. })));
        }
        assert_eq!(answers([1, 2, 3, 4]), [Ok(2), Ok(4), Ok(6), Ok(8)]);
        assert_eq!(count(folder.path(), "tokens", BAD), 1);
        assert_eq!(count(folder.path(), "starts", 0), 2);
    }

    fn a_request_that_breaks_cuda_runs_once_under_load(_rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let model = Deployment::builder("model", embedder(folder.path(), "embed", 4)).start().unwrap();
        for round in 1..=3 {
            let tokens: Vec<_> = (0..200).map(|token| if token == 150 { BAD } else { token }).collect();
            let answers = block_on(join_all(tokens.iter().map(|token| model.call(*token))));
            for (token, answer) in tokens.iter().zip(&answers) {
                match answer {
                    Ok(embedded) => assert_eq!(*embedded, 2 * token),
                    Err(error) => assert!(error.to_string().contains("device-side assert"), "{error}"),
                }
            }
            assert!(answers[150].is_err());
            assert_eq!(count(folder.path(), "tokens", BAD), round);
            assert_eq!(model.call_blocking(1), Ok(2));
        }
        assert_eq!(count(folder.path(), "starts", 0), 4);
    }
}
