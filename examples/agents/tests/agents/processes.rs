//! Real processes stream the answers of a mock of OpenAI's API through a deploy and a `kill -9`.

use std::{
    cell::RefCell,
    fs::{self, File},
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    time::{Duration, Instant},
};

use actinic::cluster::Cluster;
use actix_web::{
    web::{post, Bytes, Data},
    App, HttpResponse, HttpServer,
};
use agents::conversation::Event;
use futures::{
    future::{join_all, select},
    stream, FutureExt, StreamExt,
};
use rustix::process::{kill_process, Pid, Signal};
use serde_json::json;
use tokio::time::sleep;

const CONVERSATIONS: usize = 8;
const PATIENCE: Duration = Duration::from_secs(120);

/// A model that counts until the test lets it end.
#[derive(Default)]
struct Mock {
    requests: AtomicUsize,
    may_end: AtomicBool,
}

async fn complete(mock: Data<Mock>, _request: Bytes) -> HttpResponse {
    mock.requests.fetch_add(1, SeqCst);
    let numbers =
        stream::iter(0..).take_while(move |number| std::future::ready(*number == 0 || !mock.may_end.load(SeqCst)));
    let chunks = numbers.then(async |number: u64| {
        sleep(Duration::from_millis(50)).await;
        json!({ "choices": [{ "delta": { "content": format!("{number} ") } }] }).to_string()
    });
    let lines = chunks.chain(stream::iter(["[DONE]".to_owned()])).map(|data| Bytes::from(format!("data: {data}\n\n")));
    HttpResponse::Ok().content_type("text/event-stream").streaming(lines.map(Ok::<_, std::io::Error>))
}

/// Dropping it kills the process.
struct Server {
    process: Child,
    url: String,
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

struct Service<'a> {
    folder: &'a Path,
    environment: Vec<(&'static str, String)>,
    /// The URL to which a load balancer sends new requests.
    url: RefCell<String>,
    /// What the client of each conversation has received.
    events: [RefCell<Vec<Event>>; CONVERSATIONS],
    client: awc::Client,
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let began = Instant::now();
    while !holds().await {
        assert!(began.elapsed() < PATIENCE, "it has not happened: {what}");
        sleep(Duration::from_millis(50)).await;
    }
}

impl Service<'_> {
    async fn start(&self, release: &str) -> Server {
        let log = File::options().create(true).append(true).open(self.folder.join("log")).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_agents"));
        // The caller's settings could name a real cluster, storage, model or proxy.
        let run_directory = std::env::vars().filter(|(name, _)| {
            ["ACTINIC_RUN_DIR", "XDG_RUNTIME_DIR", "TMPDIR", "LD_LIBRARY_PATH"].contains(&name.as_str())
        });
        command.env_clear().envs(run_directory).envs(self.environment.clone()).env("ACTINIC_RELEASE", release);
        let mut server =
            Server { process: command.stdout(Stdio::piped()).stderr(log).spawn().unwrap(), url: String::new() };
        let output = server.process.stdout.take().unwrap();
        let line = tokio::task::spawn_blocking(|| BufReader::new(output).lines().next()).await.unwrap();
        server.url = line.unwrap_or_else(|| panic!("a server has not started: {}", self.log())).unwrap();
        server
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.join("log")).unwrap()
    }

    fn path(&self, conversation: usize) -> String {
        format!("{}/tenant{conversation}/conversations/1", self.url.borrow())
    }

    async fn say_in_each(&self) {
        for conversation in 0..CONVERSATIONS {
            let response = self.client.post(self.path(conversation)).send_json(&"Count!").await.unwrap();
            assert_eq!(response.status(), 200);
        }
    }

    /// Acts as an `EventSource`, and checks that the ids have no gap.
    async fn follow(&self, conversation: usize) {
        let events = &self.events[conversation];
        loop {
            let last_id = events.borrow().len();
            let request =
                self.client.get(self.path(conversation) + "/events").insert_header(("last-event-id", last_id));
            let Ok(mut response) = request.insert_header(("accept", "text/event-stream")).send().await else {
                sleep(Duration::from_millis(100)).await;
                continue;
            };
            assert_eq!(response.status(), 200);
            let mut text = String::new();
            while let Some(Ok(bytes)) = response.next().await {
                text += str::from_utf8(&bytes).unwrap();
                while let Some(end) = text.find("\n\n") {
                    let event: String = text.drain(..end + 2).collect();
                    if let Some((id, data)) = event.strip_prefix("id: ").and_then(|event| event.split_once("\ndata: "))
                    {
                        assert!(!id.contains("failure"), "{event}");
                        events.borrow_mut().push(serde_json::from_str(data).unwrap());
                        assert_eq!(id.parse(), Ok(events.borrow().len()));
                    }
                }
            }
        }
    }

    /// Waits until each client has got further tokens. Meanwhile each request must succeed.
    async fn see_tokens(&self, count: usize) {
        let before = self.events.each_ref().map(|events| events.borrow().len());
        until("tokens arrive", async || {
            for conversation in 0..CONVERSATIONS {
                let mut response = self.client.get(self.path(conversation)).send().await.unwrap();
                assert_eq!(response.status(), 200, "{:?}", response.body().await);
            }
            self.events.iter().zip(before).all(|(events, before)| events.borrow().len() >= before + count)
        })
        .await;
    }

    /// The number of drafts of the latest answer in each conversation, once each has this many answers.
    async fn drafts(&self, count: usize) -> Vec<usize> {
        let answers = || self.events.iter().map(|events| crate::answers(&events.borrow()));
        until("the answers end", async || answers().all(|answers| answers.len() == count)).await;
        answers().map(|answers| answers[count - 1].1).collect()
    }

    async fn deploy_and_kill(&self, mock: &Mock, old: Server) {
        self.say_in_each().await;
        self.see_tokens(5).await;

        let mut old = old;
        let new = self.start("v2").await;
        self.url.replace(new.url.clone());
        kill_process(Pid::from_child(&old.process), Signal::TERM).unwrap();
        // This takes longer than the claim of a step lasts without a renewal.
        self.see_tokens(250).await;
        mock.may_end.store(true, SeqCst);
        assert_eq!(self.drafts(1).await, [1; CONVERSATIONS], "a deploy has wasted a step");
        assert_eq!(mock.requests.load(SeqCst), CONVERSATIONS);
        until("the old release ends", async || old.process.try_wait().unwrap().is_some()).await;
        assert!(old.process.wait().unwrap().success(), "the old release has not drained: {}", self.log());

        mock.may_end.store(false, SeqCst);
        self.say_in_each().await;
        self.see_tokens(5).await;
        let survivor = self.start("v2").await;
        self.url.replace(survivor.url.clone());
        drop(new);
        until("the steps begin again", async || mock.requests.load(SeqCst) == 3 * CONVERSATIONS).await;
        self.see_tokens(20).await;
        mock.may_end.store(true, SeqCst);
        assert_eq!(self.drafts(2).await, [2; CONVERSATIONS]);

        let upload = self.client.put(format!("{}/ada/uploads/1/notes", survivor.url));
        assert_eq!(upload.send_body("green tea").await.unwrap().status(), 200);
        let is_of_task = |line: &str| {
            line.contains("start_upload") && line.contains(r#"path=Path(("ada""#) && line.contains("indexed a page")
        };
        until("the event of a task is logged in the span of its request", async || self.log().lines().any(is_of_task))
            .await;
    }
}

async fn drill(mode: &[(&'static str, String)]) {
    let mock = Data::new(Mock::default());
    let of_server = mock.clone();
    let app = move || App::new().app_data(of_server.clone()).route("/v1/chat/completions", post().to(complete));
    let model = HttpServer::new(app).workers(1).disable_signals().bind("127.0.0.1:0").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let mut environment = vec![
        ("OPENAI_BASE_URL", format!("http://{}/v1", model.addrs()[0])),
        ("AGENTS_ADDRESS", "127.0.0.1:0".to_owned()),
        ("ACTINIC_STORAGE", format!("folder:{}", folder.path().join("data").display())),
    ];
    environment.extend_from_slice(mode);
    actix_web::rt::spawn(model.run());

    let client = awc::Client::builder().timeout(PATIENCE).finish();
    let service =
        Service { folder: folder.path(), environment, url: RefCell::default(), events: Default::default(), client };
    let first = service.start("v1").await;
    service.url.replace(first.url.clone());
    let clients = join_all((0..CONVERSATIONS).map(|conversation| service.follow(conversation)));
    select(service.deploy_and_kill(&mock, first).boxed_local(), clients).await;
}

#[actix_web::test]
async fn replicas_stream_through_a_deploy_and_a_kill() {
    drill(&[("ACTINIC_LISTEN", "127.0.0.1:0".to_owned()), ("ACTINIC_SECRET", "a secret for this test".to_owned())])
        .await;
}

#[test]
fn a_cluster_streams_through_a_deploy_and_a_kill() {
    let cluster = Cluster::local(2).unwrap();
    actix_web::rt::System::new().block_on(drill(&[("ACTINIC_ADDRESS", cluster.address().to_string())]));
}
