//! `Epilogue`: a future that goes on after the method that has started it. Its actor does not wait for it, and can end meanwhile.
//!
//! For the code in it, an epilogue is a call of that actor. A drain and a shutdown wait for it as for any task.

use std::sync::Arc;

use actinic_actors_base::error::TaskError;
use actinic_actors_wire::protocol::TraceContext;
use futures::future::BoxFuture;

use super::{inflight::Inflight, AnyActor};
use crate::runtime::{
    context::{self, Cpu, Frame},
    engine::Engine,
    task::{Object, Task, TaskHead},
    task_registry,
};

pub struct Epilogue {
    head: TaskHead,
    actor: Arc<dyn AnyActor>,
}

impl Epilogue {
    /// Starts an epilogue of the method that runs on this thread. Anywhere else, it drops `future`.
    pub fn start(trace: Option<Box<TraceContext>>, future: BoxFuture<'static, ()>) {
        let Some(call) = context::current_task() else { return };
        let Some(actor) = call.local_actor() else { return };
        let Some(engine) = context::engine_of(call.head()) else { return };
        let (parent, id) = context::next_child(&engine);
        let head = TaskHead::new(id, parent, call.head().function(), call.head().kind(), None, None);
        head.set_origins(None, trace);
        head.keep_here();
        // The method has been counted already.
        let _ = head.mark_counted();
        head.mark_queued();
        let task: Arc<dyn Task> = Arc::new(Self { head, actor });
        task_registry::enter(engine.tag, task.head().live(), Arc::downgrade(&task));
        let ended = task.clone();
        let on_end = Box::new(move |_| {
            ended.head().finish();
            drop(ended.head().take_future());
        });
        let inflight = Inflight::new(engine.clone(), Frame::of(task.clone(), None), future, on_end, Some(Cpu::None));
        task.head().keep_future(inflight.clone());
        engine.run_queue.push_turn(inflight);
    }

    /// Whether an epilogue runs on this thread.
    #[must_use]
    pub fn is_running() -> bool {
        context::current_task().is_some_and(|task| (&*task as &dyn std::any::Any).is::<Self>())
    }
}

impl Task for Epilogue {
    fn head(&self) -> &TaskHead {
        &self.head
    }

    /// Only its turns poll it.
    fn execute(self: Arc<Self>, _engine: &Arc<Engine>) {}

    fn fail(&self, _error: TaskError) {
        self.head.finish();
        if let Some(inflight) = self.head.take_future() {
            inflight.discard_after_shutdown();
        }
    }

    fn each_dependency(&self, _visit: &mut dyn FnMut(Arc<dyn Object>)) {}

    fn help(self: Arc<Self>, _engine: &Arc<Engine>) -> bool {
        false
    }

    fn local_actor(&self) -> Option<Arc<dyn AnyActor>> {
        Some(self.actor.clone())
    }

    fn is_async(&self) -> bool {
        true
    }
}
