//! `Link`: the requests to one Python process. Each is a tuple: the name of a method of the class `Runner` in `actinic_runner.py`,
//! and its arguments.
//!
//! Invariant: when a request returns, Python has answered it or has ended. So no request gets the answer of an earlier one.

use std::time::{Duration, Instant};

use actinic::library::{
    codec::{self, Encoded, Parts},
    must_end,
};
use serde::{de::DeserializeOwned, Deserialize, Serialize};

use crate::{
    channel::Channel,
    child::Child,
    value::{convert, encode},
    Error, Python, Result, Traceback, Value,
};

/// The time for an interrupted call to return, and for the process to exit. Then it is killed.
pub(crate) const GRACE: Duration = Duration::from_secs(2);

/// Answers a question of Python during a request.
pub(crate) type Answerer<'a> = &'a mut dyn FnMut(Value) -> Result<Value, String>;

pub(crate) struct Link {
    pub(crate) child: Child,
    channel: Channel,
    pub(crate) time_limit: Option<Duration>,
    /// The time in which the process can exit by itself after the drop.
    pub(crate) exit_time: Duration,
}

/// An exception, as `actinic_runner.py` sends it.
#[derive(Deserialize)]
struct Raised {
    class: String,
    message: String,
    traceback: String,
    /// The module that is missing, and the interpreter.
    missing: Option<(String, String)>,
}

#[derive(Deserialize)]
enum Message<R> {
    Ok(R),
    Err(Raised),
    Ask(Value),
}

#[derive(Clone, Copy)]
enum Interruption {
    Cancel,
    TimeLimit(Duration),
}

impl Interruption {
    fn error(self, call: &str, traceback: Option<Traceback>) -> Error {
        let call = call.to_owned();
        match self {
            Self::Cancel => Error::Cancelled { call },
            Self::TimeLimit(limit) => Error::TimedOut { call, limit, traceback },
        }
    }
}

/// The state of one request.
struct Turn<'a> {
    /// Its name in errors.
    call: &'a str,
    began: Instant,
    interrupted: Option<(Interruption, Instant)>,
    /// Whether the runner handles signals. Before that, an interruption would print a traceback of its own start.
    has_runner: bool,
}

impl Turn<'_> {
    fn error(&self, Raised { class, message, traceback, missing }: Raised) -> Error {
        let call = self.call.to_owned();
        let traceback = Traceback(traceback);
        match (self.interrupted, missing) {
            (Some((cause, _)), _) => cause.error(&call, Some(traceback)),
            (None, Some((module, interpreter))) => Error::MissingModule { call, module, interpreter, traceback },
            (None, None) => Error::Exception { call, class, message, traceback },
        }
    }
}

impl Link {
    /// Starts the interpreter, without a time limit.
    pub(crate) fn start(python: &Python) -> Result<Self> {
        let cannot_start =
            |reason| Error::Start { interpreter: python.chosen_interpreter().display().to_string(), reason };
        let (child, channel) = Child::start(python).map_err(|error| cannot_start(error.to_string()))?;
        let link = Self { child, channel, time_limit: None, exit_time: GRACE };
        // The runner's first message shows that the program is a suitable Python.
        match link.wait(&mut Turn {
            call: python.code.name(),
            began: Instant::now(),
            interrupted: None,
            has_runner: false,
        }) {
            Err(Error::Ended { status, .. }) => Err(cannot_start(format!("it has ended at once ({status})"))),
            greeted => greeted.map(|_| link),
        }
    }

    /// Sends a request, and waits for its result. `call` names it in errors.
    pub(crate) fn request<R: DeserializeOwned + 'static>(
        &mut self,
        call: &str,
        request: &(impl Serialize + 'static),
        answer: Answerer<'_>,
    ) -> Result<R> {
        let mut turn = Turn { call, began: Instant::now(), interrupted: None, has_runner: true };
        let mut sent = encode(request, || format!("the arguments of `{call}`"))?;
        let what = || format!("the result of `{call}`");
        loop {
            let received = self.transfer(&mut turn, &sent)?;
            let question = match codec::decode::<Message<R>>(&received) {
                Ok(Message::Ok(result)) => return Ok(result),
                Ok(Message::Err(raised)) => return Err(turn.error(raised)),
                Ok(Message::Ask(question)) => question,
                Err(error) => {
                    return match codec::decode::<Message<Value>>(&received) {
                        Ok(Message::Ok(value)) => convert(what, value, &error),
                        _ => Err(Error::value(what(), &error)),
                    }
                }
            };
            // Python waits for an answer. If the answer cannot be encoded, Python gets that error instead.
            sent = encode(&answer(question), String::new)
                .or_else(|error| encode(&Err::<(), _>(error.to_string()), String::new))?;
        }
    }

    fn transfer(&self, turn: &mut Turn<'_>, message: &Encoded) -> Result<Parts> {
        let call = turn.call;
        let failed = |part, error| Error::value(format!("the {part} of `{call}`"), &error);
        let sent_bytes = self.channel.store(message).map_err(|error| failed("arguments", error))?;
        self.channel.notify(sent_bytes).map_err(|_| self.lost(call))?;
        self.channel.load(self.wait(turn)?).map_err(|error| failed("result", error))
    }

    /// Waits for a message, and returns the size of its head.
    fn wait(&self, turn: &mut Turn<'_>) -> Result<u64> {
        loop {
            match (self.channel.wait(), turn.interrupted) {
                (Ok(Some(head_bytes)), _) => return Ok(head_bytes),
                (Err(_), None) => return Err(self.lost(turn.call)),
                (Ok(None), None) => {
                    turn.interrupted = self.interruption(turn.began).map(|cause| (cause, Instant::now()))
                }
                (Ok(None), Some((_, since))) if turn.has_runner && since.elapsed() < GRACE => {}
                (_, Some((cause, _))) => {
                    self.child.end(Duration::ZERO);
                    return Err(cause.error(turn.call, None));
                }
            }
            // The signal is repeated, since the runner ignores it before the call has begun. The runner raises one exception at most.
            if turn.has_runner && turn.interrupted.is_some() {
                self.child.interrupt();
            }
        }
    }

    fn interruption(&self, began: Instant) -> Option<Interruption> {
        let exceeded = self.time_limit.filter(|limit| began.elapsed() >= *limit);
        // The end of the process can be the cause of the interruption.
        let is_cancelled = must_end() && self.child.status().is_none();
        is_cancelled.then_some(Interruption::Cancel).or(exceeded.map(Interruption::TimeLimit))
    }

    /// The socket is closed, so the process has ended or is of no use.
    fn lost(&self, call: &str) -> Error {
        Error::Ended { call: call.to_owned(), status: self.child.end(GRACE) }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.channel.close();
        self.child.end(self.exit_time);
    }
}
