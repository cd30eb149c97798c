//! Plays a script in virtual time, and records its history.

use std::{cell::RefCell, rc::Rc, time::Duration};

use actix::prelude::*;
use futures::StreamExt;
use tokio::time::{sleep, Instant};

use super::script::{Action, Actions, Reply, Script, Step};

/// After the last step: longer than any chain of delays in a script.
const TIME_TO_SETTLE: Duration = Duration::from_secs(10_000_000);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Created,
    Started,
    /// With the state of the context, and whether it has an address.
    Stopping(String, bool),
    Stopped,
    Dropped,
    Note(u32),
    Tick,
    StreamEnded,
    Terminate,
    Panic,
    /// Each of these three has the number of its step.
    Sent(usize),
    Answer(usize, Result<u32, String>),
    Refused(usize),
}

/// Each event with its time.
pub(crate) type History = Vec<(Duration, Event)>;

#[derive(Default)]
struct Shared {
    history: History,
    addresses: Vec<Addr<Subject>>,
    has_panicked: bool,
}

#[derive(Clone)]
struct Stage {
    began: Instant,
    shared: Rc<RefCell<Shared>>,
}

impl Stage {
    fn record(&self, event: Event) {
        self.shared.borrow_mut().history.push((self.began.elapsed(), event));
    }
}

pub(crate) struct Subject {
    stage: Stage,
    on_start: Actions,
    notes: u32,
    lingers: bool,
    has_cancelled: bool,
    futures: Vec<SpawnHandle>,
}

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

impl Subject {
    fn run(&mut self, actions: Actions, ctx: &mut Context<Self>) {
        // In Actix, a second panic can abort the process.
        let has_panicked = self.stage.shared.borrow().has_panicked;
        for action in actions {
            if !has_panicked || matches!(action, Action::Note(_)) {
                self.run_one(action, ctx);
            }
        }
    }

    fn cancel(&mut self, future: SpawnHandle, ctx: &mut Context<Self>) {
        if ctx.state() != ActorState::Stopped {
            self.has_cancelled = true;
            ctx.cancel_future(future);
        }
    }

    fn run_one(&mut self, action: Action, ctx: &mut Context<Self>) {
        match action {
            Action::Note(number) => {
                self.notes += 1;
                self.stage.record(Event::Note(number));
            }
            Action::Stop => ctx.stop(),
            // Actix loops for ever in a terminated context that has a pending `cancel_future`.
            Action::Terminate if self.has_cancelled => ctx.stop(),
            Action::Terminate => {
                self.stage.record(Event::Terminate);
                ctx.terminate();
            }
            Action::Panic => {
                self.stage.record(Event::Panic);
                self.stage.shared.borrow_mut().has_panicked = true;
                std::panic::resume_unwind(Box::new("as the script requests"));
            }
            Action::Linger => self.lingers = true,
            Action::SendToSelf(actions) => ctx.address().do_send(Run(actions, Reply::AtOnce)),
            Action::SendToSelfIfConnected(actions) => {
                if ctx.connected() {
                    self.run_one(Action::SendToSelf(actions), ctx);
                }
            }
            Action::Notify(actions) => ctx.notify(Run(actions, Reply::AtOnce)),
            Action::RunLater(delay, actions) => {
                self.futures.push(ctx.run_later(ms(delay), |this, ctx| this.run(actions, ctx)));
            }
            Action::Interval(period) => {
                let mut ticks = 0;
                self.futures.push(ctx.run_interval(ms(period), move |this, ctx| {
                    this.stage.record(Event::Tick);
                    ticks += 1;
                    if ticks >= 3 {
                        this.cancel(ctx.handle(), ctx);
                    }
                }));
            }
            Action::Wait(delay, actions) => {
                ctx.wait(sleep(ms(delay)).into_actor(self).map(|(), this, ctx| this.run(actions, ctx)));
            }
            Action::AddStream { items, stops } => {
                let items = futures::stream::iter(items).then(|(delay, actions)| async move {
                    sleep(ms(delay)).await;
                    actions
                });
                let handle = if stops { ctx.add_stream(items) } else { ctx.add_stream(items.map(Lasting)) };
                self.futures.push(handle);
            }
            Action::CancelLatestFuture => {
                if let Some(handle) = self.futures.pop() {
                    self.cancel(handle, ctx);
                }
            }
            Action::HandOutAddress => self.stage.shared.borrow_mut().addresses.push(ctx.address()),
        }
    }
}

impl Actor for Subject {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.stage.record(Event::Started);
        let actions = std::mem::take(&mut self.on_start);
        self.run(actions, ctx);
    }

    fn stopping(&mut self, ctx: &mut Context<Self>) -> Running {
        self.stage.record(Event::Stopping(format!("{:?}", ctx.state()), ctx.connected()));
        if std::mem::take(&mut self.lingers) && !self.stage.shared.borrow().has_panicked {
            ctx.run_later(ms(7), |this, _| this.stage.record(Event::Tick));
            // Actix polls that timer only after a wake-up, which the drop of a last address causes.
            drop(ctx.address());
            return Running::Continue;
        }
        Running::Stop
    }

    fn stopped(&mut self, _ctx: &mut Context<Self>) {
        self.stage.record(Event::Stopped);
    }
}

impl Drop for Subject {
    fn drop(&mut self) {
        self.stage.record(Event::Dropped);
    }
}

impl StreamHandler<Actions> for Subject {
    fn handle(&mut self, actions: Actions, ctx: &mut Context<Self>) {
        self.run(actions, ctx);
    }
}

/// An item of a stream that ends without stopping the actor.
struct Lasting(Actions);

impl StreamHandler<Lasting> for Subject {
    fn handle(&mut self, Lasting(actions): Lasting, ctx: &mut Context<Self>) {
        self.run(actions, ctx);
    }

    fn finished(&mut self, _ctx: &mut Context<Self>) {
        self.stage.record(Event::StreamEnded);
    }
}

/// Its answer is the number of notes that the state has made.
#[derive(Message)]
#[rtype(result = "u32")]
struct Run(Actions, Reply);

/// Each kind of response, as one type.
struct Answer(Reply, u32);

impl dev::MessageResponse<Subject, Run> for Answer {
    fn handle(self, ctx: &mut Context<Subject>, sender: Option<dev::OneshotSender<u32>>) {
        fn respond(
            response: impl dev::MessageResponse<Subject, Run>,
            ctx: &mut Context<Subject>,
            sender: Option<dev::OneshotSender<u32>>,
        ) {
            response.handle(ctx, sender);
        }
        let Self(reply, notes) = self;
        let later = |delay| -> ResponseActFuture<Subject, u32> {
            Box::pin(fut::wrap_future(sleep(ms(delay))).map(|(), subject: &mut Subject, _| subject.notes))
        };
        match reply {
            Reply::AtOnce => respond(notes, ctx, sender),
            Reply::Future(delay) => {
                let future: ResponseFuture<u32> = Box::pin(async move {
                    sleep(ms(delay)).await;
                    notes
                });
                respond(future, ctx, sender);
            }
            Reply::ActorFuture(delay) => respond(later(delay), ctx, sender),
            Reply::Atomic(delay) => respond(AtomicResponse::new(later(delay)), ctx, sender),
        }
    }
}

impl Handler<Run> for Subject {
    type Result = Answer;

    fn handle(&mut self, Run(actions, reply): Run, ctx: &mut Context<Self>) -> Answer {
        self.run(actions, ctx);
        Answer(reply, self.notes)
    }
}

pub(crate) type Factory = Box<dyn FnMut(&mut Context<Subject>) -> Subject>;

fn factory(script: &Script, stage: &Stage) -> Factory {
    let script = script.clone();
    let stage = stage.clone();
    Box::new(move |ctx| {
        stage.record(Event::Created);
        let on_start = script.on_start.clone();
        let mut subject = Subject {
            stage: stage.clone(),
            on_start,
            notes: 0,
            lingers: false,
            has_cancelled: false,
            futures: Vec::new(),
        };
        subject.run(script.on_create.clone(), ctx);
        subject
    })
}

async fn take_step(number: usize, step: Step, stage: &Stage) {
    let address = stage.shared.borrow().addresses.last().cloned();
    match (step, address) {
        (Step::Yield, _) => tokio::task::yield_now().await,
        (Step::Sleep(delay), address) => {
            drop(address);
            sleep(ms(delay)).await;
        }
        (_, None) => {}
        (Step::DropAddress, Some(_)) => drop(stage.shared.borrow_mut().addresses.pop()),
        (Step::DoSend(actions), Some(address)) => address.do_send(Run(actions, Reply::AtOnce)),
        (Step::TrySend(actions), Some(address)) => {
            if address.try_send(Run(actions, Reply::AtOnce)).is_err() {
                stage.record(Event::Refused(number));
            }
        }
        (Step::Burst(count), Some(address)) => {
            for _ in 0..count {
                address.do_send(Run(vec![Action::Note(0)], Reply::AtOnce));
            }
        }
        (Step::Send(actions, reply), Some(address)) => {
            stage.record(Event::Sent(number));
            let request = address.send(Run(actions, reply));
            let stage = stage.clone();
            actix::spawn(async move {
                let answer = request.await.map_err(|error| error.to_string());
                stage.record(Event::Answer(number, answer));
            });
        }
    }
}

/// Plays the script with an actor from `start`. At the end, the program drops all its addresses.
pub(crate) fn play(script: &Script, start: fn(Factory) -> Addr<Subject>) -> History {
    let executor = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    tokio::task::LocalSet::new().block_on(&executor, async {
        let stage = Stage { began: Instant::now(), shared: Rc::default() };
        let address = start(factory(script, &stage));
        stage.shared.borrow_mut().addresses.push(address);
        for (number, step) in script.steps.iter().enumerate() {
            take_step(number, step.clone(), &stage).await;
        }
        loop {
            sleep(TIME_TO_SETTLE).await;
            let addresses = std::mem::take(&mut stage.shared.borrow_mut().addresses);
            if addresses.is_empty() {
                break;
            }
        }
        std::mem::take(&mut stage.shared.borrow_mut().history)
    })
}
