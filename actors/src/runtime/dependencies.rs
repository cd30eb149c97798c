//! Starts a task when the last of its arguments is ready.
//!
//! Each missing argument holds one count of the task. The submission holds another one, so that the task cannot start while it is
//! still being registered.

use std::sync::Arc;

use crate::runtime::{
    engine::Engine,
    slot::{Dependent, Waiter},
    task::Task,
};

struct Edge {
    task: Arc<dyn Task>,
    node: Arc<Engine>,
}

impl Dependent for Edge {
    fn dependency_ready(self: Arc<Self>) {
        if self.task.head().one_ready() {
            let task = self.task.clone();
            let node = self.node.clone();
            // The LIFO slot of this thread keeps a chain of tasks on one worker thread.
            let mut given = Some(task);
            let _ = crate::runtime::context::with_thread(|thread| {
                if Arc::ptr_eq(&thread.node, &node) {
                    if let Some(task) = given.take() {
                        node.ready(task, Some(thread));
                    }
                }
            });
            if let Some(task) = given {
                node.ready(task, None);
            }
        }
    }
}

/// Registers `task` with each missing argument. Returns `true` if none is missing.
#[must_use]
pub fn arm(node: &Arc<Engine>, task: &Arc<dyn Task>) -> bool {
    let head = task.head();
    if head.dependencies.is_none() {
        return true;
    }
    let edge: Arc<dyn Dependent> = Arc::new(Edge { task: task.clone(), node: node.clone() });
    task.each_dependency(&mut |object| {
        if object.is_ready() {
            return;
        }
        head.add_missing();
        if object.register(Waiter::Dependent(edge.clone())).is_none() {
            let _ = head.one_ready();
        }
    });
    head.one_ready()
}
