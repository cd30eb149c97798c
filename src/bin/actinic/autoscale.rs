//! `actinic autoscale`: does the input and output for the [`AutoscalerCore`]. It polls the cluster, and passes the core's effects to
//! the cluster or to the provider.
//!
//! Requests to the cluster are sent one at a time, so a drain and its cancellation keep their order. Each start or stop of an
//! instance runs as a separate future, and delays nothing else.

use std::{
    path::PathBuf,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors::{
    autoscaler::{AutoscalerCore, AutoscalerEffect, Instance},
    error::sentence,
    sorted::SortedMap,
    state::now_us,
};
use actinic_gcs::{Millis, NodeId};
use actix::prelude::*;
use clap::Args;
use parking_lot::Mutex;
use tokio::{
    signal::unix::{signal, SignalKind},
    sync::oneshot,
    task::JoinHandle,
};

#[path = "autoscale/cluster.rs"]
mod cluster;
#[path = "autoscale/config.rs"]
mod config;
#[path = "autoscale/kubernetes.rs"]
mod kubernetes;
#[path = "autoscale/provider.rs"]
mod provider;

use self::{
    cluster::{ClusterAccess, ClusterLink, PollAnswer},
    config::AutoscaleConfig,
    provider::Provider,
};
use crate::{status::plain, Outcome, Which};

const POLL: Duration = Duration::from_millis(200);
/// The time between two searches for instances that have ended.
const SWEEP: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(crate) struct Autoscale {
    /// A YAML file with the provider and the kinds of nodes.
    config: PathBuf,
    #[command(flatten)]
    which: Which,
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

/// Logs a lasting fault, each change of the fault, and its end.
#[derive(Default)]
struct FaultLog {
    since: Option<Instant>,
    logged: Option<String>,
}

impl FaultLog {
    /// How long a fault lasts before it is logged. A node that joins or leaves is silent for less than this time.
    const LASTING: Duration = Duration::from_secs(1);

    fn update(&mut self, fault: Option<String>, recovery: &str) {
        if fault.is_none() {
            self.since = None;
        } else if self.since.is_none() {
            self.since = Some(Instant::now());
        }
        if fault == self.logged {
            return;
        }
        let is_recent = self.since.is_some_and(|since| since.elapsed() < Self::LASTING);
        if is_recent {
            return;
        }
        match &fault {
            Some(fault) => tracing::warn!("{}", plain(fault)),
            None => tracing::info!("{recovery}"),
        }
        self.logged = fault;
    }
}

/// The future that starts an instance. The future may have ended already. Dropping the sender abandons the start.
type StartInProgress = (oneshot::Sender<()>, JoinHandle<()>);

struct Autoscaler {
    core: AutoscalerCore,
    began: Instant,
    cluster: Arc<Mutex<ClusterLink>>,
    access: Rc<ClusterAccess>,
    provider: Rc<Provider>,
    starts: SortedMap<String, StartInProgress>,
    /// The requests to begin (`true`) or cancel a drain. They are sent before the next poll.
    drains: Vec<(NodeId, bool)>,
    cluster_fault: FaultLog,
    provider_fault: FaultLog,
}

/// Reports the end of an instance, with the reason.
#[derive(Message)]
#[rtype(result = "()")]
struct InstanceEnded(Instance, String);

impl Autoscaler {
    fn with_core(
        &mut self,
        ctx: &mut Context<Self>,
        event: impl FnOnce(&mut AutoscalerCore, Millis, &mut Vec<AutoscalerEffect>),
    ) {
        let mut effects = Vec::new();
        let now = Millis(self.began.elapsed().as_millis() as u64);
        event(&mut self.core, now, &mut effects);
        for effect in effects {
            match effect {
                AutoscalerEffect::Start(instance) => self.start_instance(instance, ctx),
                AutoscalerEffect::Stop(instance, node) => self.stop_instance(instance, node, ctx),
                AutoscalerEffect::Drain(node, is_on) => self.drains.push((node, is_on)),
                AutoscalerEffect::Inform(text) => tracing::info!("{}", plain(text)),
                AutoscalerEffect::Warn(text) => tracing::warn!("{}", plain(text)),
            }
        }
    }

    fn start_instance(&mut self, instance: Instance, ctx: &Context<Self>) {
        let (abandon, abandoned) = oneshot::channel();
        let name = instance.name.clone();
        let provider = self.provider.clone();
        let access = self.access.clone();
        let this = ctx.address();
        let start = actix::spawn(async move {
            let until_abandoned = async {
                let _ = abandoned.await;
            };
            if let Err(why) = provider.start(&instance, &access, until_abandoned).await {
                this.do_send(InstanceEnded(instance, why));
            }
        });
        self.starts.insert(name, (abandon, start));
    }

    fn stop_instance(&mut self, instance: Instance, node: Option<NodeId>, ctx: &mut Context<Self>) {
        let start = self.starts.remove(&instance.name);
        let provider = self.provider.clone();
        let access = self.access.clone();
        let stop = async move {
            // Wait for the start to end first. Otherwise the start could create what the stop has just removed.
            if let Some((abandon, start)) = start {
                drop(abandon);
                let _ = start.await;
            }
            let result = provider.stop(&instance, node, &access).await;
            (result, instance)
        };
        ctx.spawn(stop.into_actor(self).map(|(result, instance), this, ctx| {
            this.with_core(ctx, |core, now, effects| core.on_stopped(now, &instance.name, result, effects));
        }));
    }

    fn poll(&mut self, ctx: &mut Context<Self>) {
        let cluster = self.cluster.clone();
        let drains = std::mem::take(&mut self.drains);
        let answer = blocking(move || {
            let mut cluster = cluster.lock();
            cluster.request_drains(&drains);
            std::thread::sleep(POLL);
            cluster.poll().map_err(|error| sentence(&*error))
        });
        ctx.spawn(answer.into_actor(self).map(|answer, this, ctx| {
            let fault = match answer {
                Ok(PollAnswer { demand, silent, access, lost }) => {
                    this.access = Rc::new(access);
                    for instance in lost {
                        this.handle(InstanceEnded(instance, "its node was lost".to_owned()), ctx);
                    }
                    this.with_core(ctx, |core, now, effects| core.on_answer(now, &demand, effects));
                    silent.map(|node| format!("node {} does not answer; no node is removed for now", node.short()))
                }
                Err(why) => {
                    this.with_core(ctx, |core, now, _| core.on_silence(now));
                    Some(format!("waiting for the cluster: {why}"))
                }
            };
            this.cluster_fault.update(fault, "all nodes answer");
            this.poll(ctx);
        }));
    }

    fn sweep(&mut self, ctx: &mut Context<Self>) {
        let provider = self.provider.clone();
        let listing = async move { provider.list().await };
        ctx.spawn(listing.into_actor(self).map(|listed, this, ctx| {
            let fault = listed.as_ref().err().map(|why| format!("cannot list the instances: {why}"));
            this.provider_fault.update(fault, "the provider answers");
            for (instance, end_reason) in listed.unwrap_or_default() {
                if let Some(why) = end_reason {
                    ctx.notify(InstanceEnded(instance, why));
                }
            }
            ctx.run_later(SWEEP, Self::sweep);
        }));
    }
}

impl Actor for Autoscaler {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.sweep(ctx);
        self.poll(ctx);
    }
}

impl Handler<InstanceEnded> for Autoscaler {
    type Result = ();

    fn handle(&mut self, InstanceEnded(instance, why): InstanceEnded, ctx: &mut Context<Self>) {
        self.with_core(ctx, |core, now, effects| core.on_ended(now, instance, &why, effects));
    }
}

pub(crate) fn run(Autoscale { config, which }: Autoscale) -> Outcome {
    let config = AutoscaleConfig::read(&config)?;
    // The id of this run is the last ten hexadecimal digits of the time in milliseconds. They repeat only after 34 years.
    let now_ms = now_us() / 1_000;
    let run_id = format!("{:010x}", now_ms % (1 << 40));
    let mut core = AutoscalerCore::new(config.settings(run_id));
    let provider = Provider::new(config)?;
    let provider = Rc::new(provider);
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).with_target(false).init();
    System::new().block_on(async move {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let listed = provider.list().await?;
        for (instance, end_reason) in listed {
            if end_reason.is_none() {
                core.on_found(Millis(0), instance);
            }
        }
        let _autoscaler = Autoscaler {
            core,
            began: Instant::now(),
            cluster: Arc::new(Mutex::new(ClusterLink::new(which))),
            access: Rc::default(),
            provider,
            starts: SortedMap::new(),
            drains: Vec::new(),
            cluster_fault: FaultLog::default(),
            provider_fault: FaultLog::default(),
        }
        .start();
        tracing::info!("the autoscaler runs");
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::info!("the autoscaler ends; its nodes go on");
        // Exit at once: a shutdown of the runtime would abandon the running starts, and wait for the requests in progress.
        std::process::exit(0)
    })
}
