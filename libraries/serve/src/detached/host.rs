//! `Host`: the detached actor that keeps a deployment in its process, and so owns its replicas.
//!
//! A worker runs the executable of the program that has created its actor. So an update creates a second host, which retires the first host
//! once its own replicas run. The hosts do this themselves, so an update completes even if its program is lost.
//!
//! Invariants:
//! - A deployment has two names for hosts, so at most one update runs.
//! - A retiring host completes its accepted requests. It answers further requests with `None`, and does not run them.

use std::{
    panic::{catch_unwind, AssertUnwindSafe},
    sync::Arc,
};

use actinic::{ids::ActorId, prelude::*, TaskErrorKind};
use futures::{
    channel::oneshot,
    future::{ready, BoxFuture, Shared},
    stream, FutureExt, Stream, StreamExt,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::recipe::{self, Encoded, Started};
use crate::{deployment::outcome, stream::Items, Status};

/// The namespace of the hosts. It is the same for all jobs, so that a later program needs only the name of a deployment.
pub(super) const NAMESPACE: &str = "actinic-serve";

/// The phase of a host. Of two hosts, the one with the greater role gets the requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Role {
    Retiring,
    Starting,
    Serving,
}

/// The deployment that a host starts, at its creation and after each restart.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) recipe: String,
    pub(super) settings: Bytes,
    /// The actor name and the id of the host that this host replaces.
    pub(super) predecessor: Option<(String, ActorId)>,
}

/// A host's answer to a request, or one item of its stream. `None` if the request must go to another host.
pub(super) type Hosted = Option<Result<Bytes, TaskError>>;

/// The living host with this name.
pub(super) fn named(rt: &Runtime, name: &str) -> actinic::Result<Option<HostHandle>> {
    match rt.get_actor_in(NAMESPACE, name) {
        Ok(host) => Ok(Some(host)),
        Err(actinic::Error::NoSuchActor { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

pub(super) fn interrupted(reason: &str) -> TaskError {
    let actor = "the host of a deployment".to_owned();
    let method = "a request".to_owned();
    TaskErrorKind::ActorUnavailable { actor, method, reason: reason.to_owned() }.into()
}

/// Starts the deployment of an order. The error is the reason why the deployment has not started.
fn start_deployment(order: &Order) -> Result<Started, String> {
    let recipe = recipe::find(&order.recipe).ok_or("its recipe is missing in the worker")?;
    (recipe.start)(&order.settings).map_err(|error| error.to_string())
}

// `max_concurrency` is practically unlimited, since the queue of the deployment bounds the requests.
#[remote(max_restarts = -1, max_concurrency = 1_000_000)]
pub(super) struct Host {
    role: Mutex<Role>,
    /// `None` if the deployment could not be built, or is retired.
    deployment: Mutex<Option<Arc<dyn Encoded>>>,
    settled: Shared<BoxFuture<'static, Result<(), String>>>,
    ended: Option<Shared<oneshot::Receiver<()>>>,
    timeout: Duration,
    predecessor: Option<HostHandle>,
    /// Whether this host has restarted, and has no living predecessor.
    is_restart: bool,
}

#[remote(id = "actinic_serve::detached::host::Host")]
impl Host {
    pub(super) fn new(order: Order) -> actinic::Result<Self> {
        let predecessor = match &order.predecessor {
            Some((name, id)) => {
                let rt = Runtime::current()?;
                let host = named(&rt, name)?;
                host.filter(|host| host.raw().id() == Ok(*id))
            }
            None => None,
        };
        let started = match catch_unwind(AssertUnwindSafe(|| start_deployment(&order))) {
            Ok(started) => started,
            Err(_) => Err("its recipe has panicked".to_owned()),
        };
        let (deployment, settled, ended, timeout) = match started {
            Ok(Started { deployment, settled, ended, timeout }) => {
                (Some(deployment), outcome(settled).boxed(), Some(ended), timeout)
            }
            Err(reason) => (None, ready(Err(reason)).boxed(), None, super::ANSWER_TIMEOUT),
        };
        // After a restart, the host calls `take_over` itself. At the first start, the creating program calls it.
        if let Some(me) = HostHandle::current()
            && actinic::attempt() > 0
        {
            me.take_over();
        }
        Ok(Self {
            role: Mutex::new(Role::Starting),
            deployment: Mutex::new(deployment),
            settled: settled.shared(),
            ended,
            timeout,
            is_restart: actinic::attempt() > 0 && predecessor.is_none(),
            predecessor,
        })
    }

    /// Waits for the replicas, and then for the end of the predecessor. Returns `None` on success.
    /// After a failure, it returns the reason, and the host ends or restarts.
    pub(super) async fn take_over(&self) -> Option<String> {
        let me = HostHandle::current();
        if let Err(reason) = self.settled.clone().await {
            let tries_again = self.is_restart && *self.role.lock() != Role::Retiring;
            if tries_again && let Some(me) = me {
                me.raw().restart();
            } else {
                self.retire().await;
            }
            return Some(reason);
        }
        {
            let mut role = self.role.lock();
            if *role == Role::Retiring {
                return Some("it was deleted".to_owned());
            }
            *role = Role::Serving;
        }
        if let Some(predecessor) = &self.predecessor {
            let _ = predecessor.retire_and_wait().await;
        }
        None
    }

    /// Completes the accepted requests, and ends the replicas and then the host.
    #[remote(max_task_retries = 10)]
    pub(super) async fn retire(&self) {
        let me = HostHandle::current();
        let timeout = self.timeout;
        *self.role.lock() = Role::Retiring;
        // Dropping this handle does not cut off open requests, since each of them has a handle of its own.
        let deployment = self.deployment.lock().take();
        drop(deployment);
        if let Some(ended) = self.ended.clone() {
            let _ = ended.await;
        }
        let Some(me) = me else { return };
        // A stop waits for the readers of the last items.
        let stopped = me.raw().stop();
        tokio::spawn(async move {
            if tokio::time::timeout(timeout, stopped).await.is_err() {
                tokio::task::spawn_blocking(move || me.raw().kill());
            }
        });
    }

    /// The role of the host, and the timeout of its deployment.
    #[remote(num_returns = 1, max_task_retries = 10)]
    pub(super) fn role(&self) -> (Role, Duration) {
        (*self.role.lock(), self.timeout)
    }

    #[remote(max_task_retries = 10)]
    pub(super) fn status(&self) -> Option<Status> {
        self.current().map(|deployment| deployment.status())
    }

    pub(super) async fn call(&self, request: Bytes, timeout: Duration) -> Hosted {
        let deployment = self.current()?;
        let answer = match deployment.call(&request, timeout) {
            Ok(call) => call.await,
            Err(error) => Err(error),
        };
        Some(answer)
    }

    pub(super) fn stream(&self, request: Bytes) -> impl Stream<Item = Hosted> + use<> {
        let Some(deployment) = self.current() else { return stream::iter([None]).boxed() };
        let opened = match deployment.stream(&request) {
            Some(opened) => opened,
            None => Err(TaskErrorKind::codec("a stream", "the deployment does not stream".to_owned())),
        };
        match opened {
            Ok(items) => relayed(items, self.timeout).map(Some).boxed(),
            Err(error) => stream::iter([Some(Err(error))]).boxed(),
        }
    }

    #[local]
    fn current(&self) -> Option<Arc<dyn Encoded>> {
        self.deployment.lock().clone()
    }
}

impl HostHandle {
    /// Retires the host, and waits for its end.
    pub(super) async fn retire_and_wait(&self) -> Result<(), TaskError> {
        if let Err(error) = self.retire().await
            && !super::is_dead(&error)
        {
            return Err(error);
        }
        self.raw().watch().await?;
        Ok(())
    }
}

enum RelayEnd {
    /// The items have ended, or their reader has left.
    Complete,
    /// An item could not be passed on.
    CutOff,
}

/// Drops `items` if their reader pauses for `timeout`. Otherwise a lost program would keep the deployment from ending.
fn relayed(mut items: Items, timeout: Duration) -> Items {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    let relay = tokio::spawn(async move {
        loop {
            let item = tokio::select! {
                item = items.next() => item,
                () = sender.closed() => return RelayEnd::Complete,
            };
            let Some(item) = item else { return RelayEnd::Complete };
            let sent = sender.send_timeout(item, timeout).await;
            if sent.is_err() {
                return RelayEnd::CutOff;
            }
        }
    });
    let failure = stream::once(relay).filter_map(|joined| {
        if matches!(joined, Ok(RelayEnd::Complete)) {
            return ready(None);
        }
        let error = interrupted("the reader of its stream has paused for longer than the timeout");
        ready(Some(Err(error)))
    });
    stream::poll_fn(move |cx| receiver.poll_recv(cx)).chain(failure).boxed()
}
