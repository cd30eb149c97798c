//! An option gives the same result in both modes, or is refused.

use std::io::{self, ErrorKind};

use actinic::{prelude::*, supervision::RestartPolicy, SpawnOptions};

use crate::{both, result};

fn is_reset(error: &TaskError) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == ErrorKind::ConnectionReset)
}

#[remote(retry_exceptions = is_reset)]
fn fetch() -> io::Result<u32> {
    match actinic::attempt() {
        0 => Err(io::Error::new(ErrorKind::ConnectionReset, "the peer has left")),
        1 => Err(io::Error::from_raw_os_error(rustix::io::Errno::CONNRESET.raw_os_error())),
        attempt => Ok(attempt),
    }
}

#[remote]
struct Client {
    attempts: Vec<String>,
}

#[remote]
impl Client {
    fn new() -> Self {
        Self { attempts: Vec::new() }
    }

    #[remote(max_task_retries = 2, retry_exceptions = is_reset)]
    fn send(&mut self, text: String, failures: u32) -> io::Result<u32> {
        let kind = if text == "refused" { ErrorKind::PermissionDenied } else { ErrorKind::ConnectionReset };
        self.attempts.push(text);
        if actinic::attempt() < failures {
            return Err(kind.into());
        }
        Ok(actinic::attempt())
    }

    #[remote(max_task_retries = 2, retry_exceptions = |_| true)]
    async fn send_later(&mut self, text: String) -> Result<u32, String> {
        tokio::task::yield_now().await;
        self.attempts.push(text.clone());
        if actinic::attempt() == 0 {
            return Err(text);
        }
        Ok(actinic::attempt())
    }

    fn attempts(&self) -> String {
        self.attempts.join(" ")
    }
}

struct Plain;

impl actix::Supervised for Plain {}

impl actix::Actor for Plain {
    type Context = actix::Context<Self>;
}

both! {
    fn a_predicate_finds_an_io_error(_rt: Runtime) {
        assert_eq!(result(fetch.remote()), Ok(2));
    }

    // Guarantee: A method with `retry_exceptions` runs again before any later call starts.
    fn a_method_runs_again_after_the_errors_that_it_names(_rt: Runtime) {
        let client = Client::remote();
        let calls = [client.send("a", 1_u32), client.send("b", 9_u32), client.send("refused", 9_u32), client.send_later("c")];
        assert_eq!(calls.map(|call| result(call).ok()), [Some(1), None, None, Some(1)]);
        assert_eq!(result(client.attempts()).unwrap(), "a a b b b refused c c");
    }

    fn an_option_without_an_effect_is_refused(_rt: Runtime) {
        let always = Client::options().restart_policy(RestartPolicy::Always).try_remote().unwrap_err();
        assert!(always.to_string().contains("restart_policy"), "{always}");
        let limited = actinic::spawn_actor_with(SpawnOptions::new().max_pending_calls(2), || Plain).unwrap_err();
        assert!(limited.to_string().contains("set `mailbox`"), "{limited}");
    }
}
