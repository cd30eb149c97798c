//! `Seat`: the place of one engine on a thread that runs several engines, as in a simulation.
//!
//! Such an engine has no worker thread. Its work runs piece by piece, in an order that the caller chooses.

use std::{cell::RefCell, rc::Rc, sync::Arc};

use actinic_gcs::NodeId;
use crossbeam::deque::Worker as Deque;

use super::{cpu, with_io, with_permit, Frame, ThreadState, HOME, IO, STACK, THREAD};
use crate::runtime::{blocking, engine::Engine, run_queue::Work, task::Task};

/// The home engine of a thread with seats. No engine has this id, so the thread joins none by itself.
pub(super) const NO_HOME: NodeId = NodeId(0);
pub(super) const OUTSIDE_OF_SEATS: &str =
    "this code belongs to no replica of the simulation; run it in a request, or in `Simulation::start`";

pub struct Seat {
    state: Rc<ThreadState>,
    /// The work that was taken from the run queue and has not run yet.
    work: RefCell<Vec<Work>>,
    stolen: Deque<Arc<dyn Task>>,
}

/// The context that the thread had before it took or left a seat. Dropping this value restores that context.
struct Former {
    state: Option<Rc<ThreadState>>,
    frames: Vec<Frame>,
    io: u32,
    _cpu: cpu::Suspended,
}

impl Former {
    fn replace(state: Option<Rc<ThreadState>>) -> Self {
        super::hand_over();
        let state = THREAD.replace(state);
        let frames = STACK.take();
        let io = IO.replace(0);
        Self { state, frames, io, _cpu: cpu::suspend() }
    }
}

impl Drop for Former {
    fn drop(&mut self) {
        super::hand_over();
        let state = THREAD.replace(self.state.take());
        let frames = STACK.replace(std::mem::take(&mut self.frames));
        drop(state);
        drop(frames);
        IO.set(self.io);
    }
}

/// From now on, this thread joins no engine by itself.
pub fn isolate_thread() {
    HOME.set(Some(NO_HOME));
}

/// Runs `f` without an engine, and without the tasks that wait on this thread.
pub fn aside<R>(f: impl FnOnce() -> R) -> R {
    let _former = Former::replace(None);
    blocking::with_stack(f)
}

impl Seat {
    #[must_use]
    pub fn new(engine: &Arc<Engine>) -> Self {
        let is_of_task = false;
        let mut state = ThreadState::new(engine, is_of_task);
        state.caller = engine.driver.id().child(u64::MAX);
        Self { state: Rc::new(state), work: RefCell::default(), stolen: Deque::new_fifo() }
    }

    /// Runs `f` as a thread of the engine.
    pub fn within<R>(&self, f: impl FnOnce() -> R) -> R {
        let _former = Former::replace(Some(self.state.clone()));
        f()
    }

    /// Moves the turns and tasks that can run from the run queue to this seat, and returns how many the seat holds.
    pub fn work_len(&self) -> usize {
        let queue = &self.state.node.run_queue;
        let mut work = self.work.borrow_mut();
        while let Some(turn) = queue.find_turn() {
            work.push(Work::Turn(turn));
        }
        if queue.has_tasks() {
            let worker_index = 0;
            while let Some(task) = queue.find_task(worker_index, &self.stolen) {
                work.push(Work::Task(task));
            }
        }
        work.len()
    }

    /// Drops all turns and tasks that have not run, after the end of the engine.
    pub fn clear(&self) {
        while self.work_len() > 0 {
            actinic_actors_base::panics::contain_drop(self.work.take());
        }
    }

    /// Runs the turn or task with this index.
    ///
    /// # Panics
    /// If `index` is not below [`Seat::work_len`].
    pub fn run(&self, index: usize) {
        let engine = &self.state.node;
        let work = self.work.borrow_mut().remove(index);
        let run = || match work {
            Work::Turn(turn) => turn.run(engine),
            Work::Task(task) => {
                if !task.head().claim() {
                    return;
                }
                engine.run_queue.force_permit();
                with_permit(|| task.execute(engine));
                engine.put_permit();
            }
        };
        self.within(|| with_io(engine, run));
    }
}
