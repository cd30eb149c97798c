//! The random part of a history: what the program does, and what the actor does in its hooks, handlers, timers and streams.

use fastrand::Rng;

/// A list of actions that the actor runs in one callback.
pub(crate) type Actions = Vec<Action>;

#[derive(Clone, Debug)]
pub(crate) enum Action {
    /// Only appears in the history, under this number.
    Note(u32),
    Stop,
    Terminate,
    Panic,
    /// The next `stopping` returns `Running::Continue`.
    Linger,
    SendToSelf(Actions),
    SendToSelfIfConnected(Actions),
    Notify(Actions),
    /// Each number is a delay in milliseconds.
    RunLater(u64, Actions),
    Interval(u64),
    Wait(u64, Actions),
    /// The actor stops at the end of the stream if `stops` is set.
    AddStream {
        items: Vec<(u64, Actions)>,
        stops: bool,
    },
    CancelLatestFuture,
    /// Gives the program another address.
    HandOutAddress,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Reply {
    AtOnce,
    Future(u64),
    ActorFuture(u64),
    Atomic(u64),
}

#[derive(Clone, Debug)]
pub(crate) enum Step {
    DoSend(Actions),
    TrySend(Actions),
    Send(Actions, Reply),
    /// So many messages without a pause.
    Burst(u32),
    Yield,
    Sleep(u64),
    DropAddress,
}

#[derive(Clone, Debug)]
pub(crate) struct Script {
    pub(crate) on_create: Actions,
    pub(crate) on_start: Actions,
    pub(crate) steps: Vec<Step>,
}

/// Which scripts a generator makes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Range {
    All,
    /// Those without two accidents of Actix's loop, which an actor with a factory does not share.
    ///
    /// - The order of work that is ready at the same time. So timers have different delays, and no wait holds them up or is cancelled.
    /// - The loss of messages to an actor without an address. So bursts are short, and such an actor sends itself nothing.
    Orderly,
}

pub(crate) fn generate(seed: u64, range: Range) -> Script {
    let mut generator = Generator { rng: Rng::with_seed(seed), range, notes: 0 };
    let mut on_create = generator.rare_actions();
    // A panic would reach the caller of `Actor::create`. And only an actor with a factory has its address at that time.
    on_create.retain(|action| !matches!(action, Action::Panic | Action::SendToSelfIfConnected(_)));
    let on_start = generator.rare_actions();
    let steps = (0..generator.rng.usize(1..25)).map(|_| generator.step()).collect();
    Script { on_create, on_start, steps }
}

struct Generator {
    rng: Rng,
    range: Range,
    notes: u32,
}

impl Generator {
    fn delay(&mut self) -> u64 {
        match self.range {
            // Few values, so that many futures are ready at once.
            Range::All => self.rng.u64(0..4),
            Range::Orderly => self.rng.u64(1..1_000_000),
        }
    }

    fn rare_actions(&mut self) -> Actions {
        if self.rng.u8(0..3) == 0 {
            self.actions(2)
        } else {
            Vec::new()
        }
    }

    fn actions(&mut self, depth: u32) -> Actions {
        self.notes += 1;
        let mut actions = vec![Action::Note(self.notes)];
        if depth > 0 {
            for _ in 0..self.rng.u8(0..3) {
                actions.push(self.action(depth - 1));
            }
        }
        actions
    }

    fn action(&mut self, depth: u32) -> Action {
        match self.rng.u8(0..100) {
            60..72 | 84..92 if self.range == Range::Orderly => self.action(depth),
            0..2 => Action::Stop,
            2 => Action::Terminate,
            3..5 => Action::Panic,
            5..12 => Action::Linger,
            12..24 if self.range == Range::Orderly => Action::SendToSelfIfConnected(self.actions(depth)),
            12..24 => Action::SendToSelf(self.actions(depth)),
            24..38 => Action::Notify(self.actions(depth)),
            38..56 => Action::RunLater(self.delay(), self.actions(depth)),
            56..60 => Action::Interval(self.delay() + 1),
            60..72 => Action::Wait(self.delay(), self.actions(depth)),
            72..84 => {
                let items = (0..self.rng.u8(0..4)).map(|_| (self.delay(), self.actions(depth))).collect();
                Action::AddStream { items, stops: self.rng.u8(0..4) == 0 }
            }
            84..92 => Action::CancelLatestFuture,
            _ => Action::HandOutAddress,
        }
    }

    fn step(&mut self) -> Step {
        match self.rng.u8(0..100) {
            0..20 => Step::DoSend(self.actions(3)),
            20..25 => Step::TrySend(self.actions(3)),
            25..50 => {
                let delay = self.delay();
                let replies = [Reply::AtOnce, Reply::Future(delay), Reply::ActorFuture(delay), Reply::Atomic(delay)];
                let kinds = if self.range == Range::All { 4 } else { 3 };
                Step::Send(self.actions(3), replies[self.rng.usize(0..kinds)])
            }
            50..52 if self.range == Range::Orderly => Step::Burst(self.rng.u32(1..40)),
            50..52 => Step::Burst(self.rng.u32(1..600)),
            52..67 => Step::Yield,
            67..90 => Step::Sleep(self.delay()),
            _ => Step::DropAddress,
        }
    }
}
