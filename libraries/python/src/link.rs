//! `Link`: the requests to one Python process. Each is a tuple: the name of a method of the class `Calls` or `Runner` in Python, and its
//! arguments.
//!
//! Invariant: when a request returns, Python has answered it or has ended. So no request gets the answer of an earlier one, and Python
//! does not write into a draft that was given back.

use std::{
    os::unix::net::UnixStream,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use actinic::library::{
    codec::{self, Encoded, Parts},
    must_end,
};
use parking_lot::Mutex;
use serde::{de::DeserializeOwned, Deserialize, Serialize};

use crate::{
    channel::{Channel, Loaded, Notice},
    child::Child,
    control::{Control, Order},
    lane::{Lane, Lanes},
    loans::Loans,
    resolve::{Reach, Resolved},
    value::{convert, encode},
    Error, Python, Result, Traceback, Value,
};

/// The time that an interrupted call has to return, and that the process has to exit. After this time, the process is killed.
pub(crate) const GRACE: Duration = Duration::from_secs(2);

/// Answers a question that Python asks during a request.
pub(crate) type Answerer<'a> = &'a mut dyn FnMut(Value) -> Result<Value, String>;

pub(crate) struct Link {
    pub(crate) child: Child,
    lanes: Lanes,
    control_socket: UnixStream,
    /// It starts when it is first needed, since a thread in Python makes forks unsafe.
    control: Mutex<Option<Control>>,
    last_number: AtomicU64,
    loans: Loans,
    pub(crate) time_limit: Option<Duration>,
    /// The time that the process has to exit by itself after the link is dropped.
    pub(crate) exit_time: Duration,
}

/// An exception, as `actinic_calls.py` sends it.
#[derive(Deserialize)]
struct Raised {
    class: String,
    message: String,
    traceback: String,
    /// After a failed import: the name of the missing module, and the path of the interpreter.
    missing: Option<(String, String)>,
    has_cuda_failed: bool,
}

/// The start of a message with a result, as `actinic_codec.py` writes it: a map of one entry, with the key `Ok`.
const RESULT_PREFIX: &[u8] = b"\x81\xdb\0\0\0\x02Ok";

/// A message with a result.
#[derive(Deserialize)]
enum Outcome<R> {
    Ok(R),
}

/// Any other message.
#[derive(Deserialize)]
enum Message {
    Err(Raised),
    Ask(Value),
    /// The request has not run, since Python cannot read an argument on its device.
    Unreachable,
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
    lane: &'a Lane<'a>,
    began: Instant,
    /// Why and when the request was interrupted.
    interrupted: Option<(Interruption, Instant)>,
    /// Whether the runner is ready to handle signals. An earlier interruption would print a traceback of the runner's start.
    has_runner: bool,
}

impl Turn<'_> {
    fn error(&self, Raised { class, message, traceback, missing, has_cuda_failed }: Raised) -> Error {
        let call = self.call.to_owned();
        let traceback = Traceback(traceback);
        if has_cuda_failed {
            return Error::Device { call, message, traceback };
        }
        if let Some((cause, _)) = self.interrupted {
            return cause.error(&call, Some(traceback));
        }
        match missing {
            Some((module, interpreter)) => Error::MissingModule { call, module, interpreter, traceback },
            None => Error::Exception { call, class, message, traceback },
        }
    }
}

/// The answerer of requests that ask no questions.
pub(crate) fn no_answers(_: Value) -> Result<Value, String> {
    Err("only a `PythonProgram` gives answers".to_owned())
}

impl Link {
    /// Starts the interpreter, without a time limit.
    pub(crate) fn start(python: &Python) -> Result<Self> {
        let cannot_start =
            |reason| Error::Start { interpreter: python.chosen_interpreter().display().to_string(), reason };
        let (child, channel, control_socket) = Child::start(python).map_err(|error| cannot_start(error.to_string()))?;
        let link = Self {
            child,
            lanes: Lanes::new(channel),
            control_socket,
            control: Mutex::new(None),
            last_number: AtomicU64::new(0),
            loans: Loans::default(),
            time_limit: None,
            exit_time: GRACE,
        };
        // The runner's first message shows that the program is a suitable Python.
        let call = python.code.name();
        let greeting = link.wait(&mut Turn {
            call,
            lane: &link.main_lane(),
            began: Instant::now(),
            interrupted: None,
            has_runner: false,
        });
        match greeting {
            Ok(_) => Ok(link),
            Err(Error::Ended { status, .. }) => Err(cannot_start(format!("it has ended at once ({status})"))),
            Err(error) => Err(error),
        }
    }

    /// A number that no other lane or held result of this process has.
    pub(crate) fn next_number(&self) -> u64 {
        self.last_number.fetch_add(1, Ordering::Relaxed)
    }

    /// The lane to the main thread. Waits while another request has it.
    pub(crate) fn main_lane(&self) -> Lane<'_> {
        self.lanes.main()
    }

    /// A lane to another thread, which is started if all are in use.
    pub(crate) fn shared_lane(&self, call: &str) -> Result<Lane<'_>> {
        if let Some(lane) = self.lanes.idle() {
            return Ok(lane);
        }
        let control = self.control(call)?;
        let (channel, other_end) = Channel::open().map_err(|error| arguments_error(call, &error))?;
        let number = self.next_number();
        control.send(Order::Open(number, other_end));
        Ok(self.lanes.add(channel, number, control))
    }

    /// The first use needs the main lane.
    pub(crate) fn control(&self, call: &str) -> Result<Control> {
        let mut control = self.control.lock();
        if let Some(control) = &*control {
            return Ok(control.clone());
        }
        let started = self.control_socket.try_clone().and_then(Control::start);
        let started = started.map_err(|error| arguments_error(call, &error))?;
        self.request::<()>(&self.main_lane(), call, &("allow_threads",), &mut no_answers)?;
        Ok(control.insert(started).clone())
    }

    /// Sends a request, and waits for its result. `call` names it in errors.
    pub(crate) fn request<R: DeserializeOwned + 'static>(
        &self,
        lane: &Lane<'_>,
        call: &str,
        request: &(impl Serialize + 'static),
        answer: Answerer<'_>,
    ) -> Result<R> {
        let arguments = Resolved::of(request, || format!("the arguments of `{call}`"))?;
        let received = self.converse(lane, call, &arguments, answer)?;
        let what = || format!("the result of `{call}`");
        match codec::decode::<Outcome<R>>(&received) {
            Ok(Outcome::Ok(result)) => Ok(result),
            // The result does not fit `R` as it is, but another form of it may fit.
            Err(error) => match codec::decode::<Outcome<Value>>(&received) {
                Ok(Outcome::Ok(value)) => convert(what, value, &error),
                Err(_) => Err(Error::value(what(), &error)),
            },
        }
    }

    /// Sends a request, and answers Python's questions. Returns the message with the result.
    fn converse(&self, lane: &Lane<'_>, call: &str, request: &Resolved, answer: Answerer<'_>) -> Result<Parts> {
        let ended = |status| Error::Ended { call: call.to_owned(), status };
        let _running = self.child.begin_call().map_err(ended)?;
        let mut turn = Turn { call, lane, began: Instant::now(), interrupted: None, has_runner: true };
        let mut sent = request.encoded(Reach::InPlace)?;
        loop {
            let received = self.transfer(&mut turn, &sent)?;
            if received.meta.starts_with(RESULT_PREFIX) {
                return Ok(received);
            }
            let message =
                codec::decode(&received).map_err(|error| Error::value(format!("a message of `{call}`"), &error))?;
            sent = match message {
                Message::Err(raised) => {
                    if raised.has_cuda_failed {
                        self.child.mark_broken();
                    }
                    return Err(turn.error(raised));
                }
                Message::Unreachable => request.encoded(Reach::Fetched)?,
                Message::Ask(question) => encode_reply(&answer(question))?,
            };
        }
    }

    /// Sends `message` to Python, and waits for Python's next message.
    fn transfer(&self, turn: &mut Turn<'_>, message: &Encoded) -> Result<Parts> {
        let call = turn.call;
        let channel = turn.lane.channel();
        let stored = channel.store(message, &self.loans).map_err(|error| arguments_error(call, &error))?;
        channel.notify(stored).map_err(|_| self.end_lost_process(call))?;
        let mut draft = None;
        loop {
            let notice = self.wait(turn)?;
            let loaded = channel.load(notice, draft.take(), &self.loans);
            match loaded.map_err(|error| Error::value(format!("the result of `{call}`"), &error))? {
                Loaded::Message(parts) => return Ok(parts),
                Loaded::DraftRequest(bytes) => {
                    draft = channel.offer_draft(bytes).map_err(|_| self.end_lost_process(call))?
                }
            }
        }
    }

    /// Waits for a message. Interrupts Python at a cancel or at the time limit.
    fn wait(&self, turn: &mut Turn<'_>) -> Result<Notice> {
        loop {
            // A process that Python has started can keep the socket open. What an ended process has written is still read.
            let is_running = self.child.status().is_none();
            let is_open = match turn.lane.channel().wait() {
                Ok(Some(notice)) => return Ok(notice),
                Ok(None) => is_running,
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
                turn.lane.interrupt(&self.child);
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

fn arguments_error(call: &str, error: &std::io::Error) -> Error {
    Error::value(format!("the arguments of `{call}`"), error)
}

/// Python waits for an answer. If the answer cannot be encoded, Python gets that error instead.
fn encode_reply(reply: &Result<Value, String>) -> Result<Encoded> {
    let encoded = Resolved::of(reply, || "the answer".to_owned()).and_then(|reply| reply.encoded(Reach::Fetched));
    encoded.or_else(|error| encode(&Err::<(), _>(error.to_string()), String::new))
}

/// The loans end after the process.
impl Drop for Link {
    fn drop(&mut self) {
        self.main_lane().channel().close();
        self.child.end(self.exit_time);
    }
}
