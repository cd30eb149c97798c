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

/// The time that an interrupted call has to return, and that the process has to exit. After this time, the process is killed.
pub(crate) const GRACE: Duration = Duration::from_secs(2);

/// Answers a question that Python asks during a request.
pub(crate) type Answerer<'a> = &'a mut dyn FnMut(Value) -> Result<Value, String>;

pub(crate) struct Link {
    pub(crate) child: Child,
    channel: Channel,
    pub(crate) time_limit: Option<Duration>,
    /// The time that the process has to exit by itself after the link is dropped.
    pub(crate) exit_time: Duration,
}

/// An exception, as `actinic_runner.py` sends it.
#[derive(Deserialize)]
struct Raised {
    class: String,
    message: String,
    traceback: String,
    /// After a failed import: the name of the missing module, and the path of the interpreter.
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
    /// The name of the request in errors.
    call: &'a str,
    began: Instant,
    /// Why and when the request was interrupted.
    interrupted: Option<(Interruption, Instant)>,
    /// Whether the runner is ready to handle signals. An earlier interruption would print a traceback of the runner's start.
    has_runner: bool,
}

impl Turn<'_> {
    fn error(&self, Raised { class, message, traceback, missing }: Raised) -> Error {
        let call = self.call.to_owned();
        let traceback = Traceback(traceback);
        if let Some((cause, _)) = self.interrupted {
            return cause.error(&call, Some(traceback));
        }
        match missing {
            Some((module, interpreter)) => Error::MissingModule { call, module, interpreter, traceback },
            None => Error::Exception { call, class, message, traceback },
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
        let mut greeting =
            Turn { call: python.code.name(), began: Instant::now(), interrupted: None, has_runner: false };
        match link.wait(&mut greeting) {
            Ok(_) => Ok(link),
            Err(Error::Ended { status, .. }) => Err(cannot_start(format!("it has ended at once ({status})"))),
            Err(error) => Err(error),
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
                    // The result does not fit `R` as it is, but another form of it may fit.
                    let Ok(Message::Ok(value)) = codec::decode::<Message<Value>>(&received) else {
                        return Err(Error::value(what(), &error));
                    };
                    return convert(what, value, &error);
                }
            };
            // Python waits for an answer. If the answer cannot be encoded, Python gets that error instead.
            let reply = answer(question);
            sent = match encode(&reply, String::new) {
                Ok(encoded) => encoded,
                Err(error) => {
                    let failure: Result<(), String> = Err(error.to_string());
                    encode(&failure, String::new)?
                }
            };
        }
    }

    /// Sends `message` to Python, and waits for Python's next message.
    fn transfer(&self, turn: &mut Turn<'_>, message: &Encoded) -> Result<Parts> {
        let call = turn.call;
        let failed = |part, error| Error::value(format!("the {part} of `{call}`"), &error);
        let sent_bytes = self.channel.store(message).map_err(|error| failed("arguments", error))?;
        self.channel.notify(sent_bytes).map_err(|_| self.end_lost_process(call))?;
        let received_bytes = self.wait(turn)?;
        self.channel.load(received_bytes).map_err(|error| failed("result", error))
    }

    /// Waits for a message, and returns the size that `Channel::load` needs to read it.
    /// Interrupts Python at a cancel or at the time limit.
    fn wait(&self, turn: &mut Turn<'_>) -> Result<u64> {
        loop {
            let is_open = match self.channel.wait() {
                Ok(Some(head_bytes)) => return Ok(head_bytes),
                Ok(None) => true,
                Err(_) => false,
            };
            if let Some((cause, since)) = turn.interrupted {
                let may_still_answer = is_open && turn.has_runner && since.elapsed() < GRACE;
                if !may_still_answer {
                    self.child.end(Duration::ZERO);
                    return Err(cause.error(turn.call, None));
                }
            } else if !is_open {
                return Err(self.end_lost_process(turn.call));
            } else if let Some(cause) = self.interruption(turn.began) {
                turn.interrupted = Some((cause, Instant::now()));
            }
            // The signal is repeated, since the runner ignores it before the call has begun. The runner raises one exception at most.
            if turn.has_runner && turn.interrupted.is_some() {
                self.child.interrupt();
            }
        }
    }

    fn interruption(&self, began: Instant) -> Option<Interruption> {
        let exceeded_limit = self.time_limit.filter(|limit| began.elapsed() >= *limit);
        // The end of the process can itself be the reason why the task must end. That does not count as a cancel.
        let is_cancelled = must_end() && self.child.status().is_none();
        if is_cancelled {
            return Some(Interruption::Cancel);
        }
        exceeded_limit.map(Interruption::TimeLimit)
    }

    /// Ends the process after its socket has closed, and returns the error for `call`.
    fn end_lost_process(&self, call: &str) -> Error {
        Error::Ended { call: call.to_owned(), status: self.child.end(GRACE) }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.channel.close();
        self.child.end(self.exit_time);
    }
}
