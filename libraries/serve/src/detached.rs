//! `Detached`: the handle to a deployment that lives in a [host] on the cluster, and not in a program.

mod host;
pub(crate) mod recipe;

use std::{any::type_name, future::Future, marker::PhantomData, sync::Arc};

use actinic::{prelude::*, TaskErrorKind};
use futures::{
    channel::oneshot,
    stream::{self, BoxStream},
    StreamExt, TryStreamExt,
};

use self::host::{HostHandle, Hosted, Order, Role, NAMESPACE};
use crate::{
    deployment::wait_for,
    stream::{decode, decoded, encode},
    DeploymentBuilder, Error, Result, Status, Streamed,
};

/// The longest wait for the role or the status of a host. It is long enough for a restart of the host.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// A host, as it was when it was found.
#[derive(Clone)]
struct Found {
    host: HostHandle,
    /// Which of the deployment's two host names this host has.
    slot: usize,
    role: Role,
    timeout: Duration,
}

/// Finds and calls the hosts of one deployment.
struct Link {
    name: String,
    rt: Runtime,
    /// The host for requests, as of the last lookup.
    latest: tokio::sync::Mutex<Option<Found>>,
}

fn cluster_error(error: actinic::Error) -> Error {
    Error::Cluster(Box::new(error))
}

fn is_dead(error: &TaskError) -> bool {
    matches!(error.kind(), TaskErrorKind::ActorDied { .. })
}

fn no_runtime(error: &dyn std::error::Error) -> TaskError {
    TaskErrorKind::NoRuntime { hint: error.to_string() }.into()
}

impl Link {
    fn new(name: &str) -> Result<Arc<Self>> {
        let rt = Runtime::current()?;
        Ok(Arc::new(Self { name: name.to_owned(), rt, latest: tokio::sync::Mutex::default() }))
    }

    fn host_name(&self, slot: usize) -> String {
        format!("{}/{slot}", self.name)
    }

    fn conflict(&self, reason: &'static str) -> Error {
        Error::Conflict { deployment: self.name.clone(), reason }
    }

    fn ended(&self) -> TaskError {
        let actor = self.name.clone();
        let method = "a request".to_owned();
        TaskErrorKind::ActorDied { actor, method, reason: "its deployment has ended".to_owned() }.into()
    }

    /// The living hosts. The last one gets the requests.
    fn hosts(&self) -> Result<Vec<Found>> {
        let mut hosts = Vec::new();
        // The first name is looked up twice, since an update can move the deployment from the second name to the first between two lookups.
        for slot in [0, 1, 0] {
            if hosts.iter().any(|found: &Found| found.slot == slot) {
                continue;
            }
            let named = host::named(&self.rt, &self.host_name(slot)).map_err(cluster_error)?;
            let Some(host) = named else { continue };
            let answer = self.rt.continue_work(|| host.role().get_timeout(ANSWER_TIMEOUT));
            let (role, timeout) = match answer {
                Ok(answer) => answer,
                Err(error) if is_dead(&error) => continue,
                // A host that does not answer is listed, so that it can be deleted.
                Err(error) if error.is_timeout() => (Role::Starting, ANSWER_TIMEOUT),
                Err(error) => return Err(error.into()),
            };
            hosts.push(Found { host, slot, role, timeout });
        }
        hosts.sort_by_key(|found| found.role);
        Ok(hosts)
    }

    fn serving(&self) -> Result<Found> {
        let mut hosts = self.hosts()?;
        hosts.pop().ok_or_else(|| Error::NotFound(self.name.clone()))
    }

    /// The host for a request. It is never `refuser`, the host that has refused the request. Concurrent requests share one lookup.
    async fn host(self: &Arc<Self>, refuser: Option<&HostHandle>) -> Result<Found, TaskError> {
        let has_refused = |found: &Found| match refuser {
            Some(refuser) => refuser.raw() == found.host.raw(),
            None => false,
        };
        let mut latest = self.latest.lock().await;
        if let Some(found) = &*latest
            && !has_refused(found)
        {
            return Ok(found.clone());
        }
        let link = self.clone();
        let (sender, lookup) = oneshot::channel();
        // The lookup blocks, so it runs on a thread of its own.
        let spawned = std::thread::Builder::new().spawn(move || {
            let _ = sender.send(link.hosts());
        });
        spawned.map_err(|error| no_runtime(&error))?;
        let result = lookup.await.map_err(|error| no_runtime(&error))?;
        let mut hosts = result.map_err(|error| no_runtime(&error))?;
        *latest = hosts.pop();
        match &*latest {
            Some(found) if !has_refused(found) => Ok(found.clone()),
            _ => Err(self.ended()),
        }
    }

    /// Sends a request to one host after the other, until one takes it.
    async fn send<V, F: Future<Output = Result<Option<V>, TaskError>>>(
        self: &Arc<Self>,
        send_to: impl Fn(&Found) -> F,
    ) -> Result<V, TaskError> {
        let _work = self.rt.accept_work()?;
        let mut refuser = None;
        loop {
            let found = self.host(refuser.as_ref()).await?;
            match self.rt.continue_work(|| send_to(&found)).await {
                Ok(Some(value)) => return Ok(value),
                Err(error) if !is_dead(&error) => return Err(error),
                // The host has refused the request, or is dead.
                Ok(None) | Err(_) => refuser = Some(found.host),
            }
        }
    }

    /// Creates a host, and waits until it has replaced `predecessor`.
    fn create(&self, mut order: Order, predecessor: Option<&Found>) -> Result<()> {
        let _entered = self.rt.enter();
        if let Some(Found { host, slot, .. }) = predecessor {
            let id = host.raw().id()?;
            order.predecessor = Some((self.host_name(*slot), id));
        }
        let free_slot = match predecessor {
            Some(found) => 1 - found.slot,
            None => 0,
        };
        let name = self.host_name(free_slot);
        let options = host::Host::options().name(name).namespace(NAMESPACE).lifetime(Lifetime::Detached);
        let host = options.try_remote(order).map_err(|error| match error {
            actinic::Error::NameTaken { .. } => self.conflict("another program starts or updates it"),
            error => cluster_error(error),
        })?;
        let failure = host.take_over().get()?;
        if let Some(reason) = failure {
            // A host ends after a failed start. This call waits for that end.
            host.raw().watch().get()?;
            return Err(Error::Start { deployment: self.name.clone(), reason });
        }
        Ok(())
    }
}

/// The name of a recipe's deployment, and the order for its host.
fn order<F, S: Data, Q: Data, R: Data>(recipe: F, settings: S) -> Result<(String, Order)>
where
    F: Fn(S) -> DeploymentBuilder<Q, R>,
{
    let name = type_name::<F>();
    if recipe::find(name).is_none() {
        return Err(Error::Invalid(format!(
            "`{name}` is no recipe; pass a function that `actinic_serve::recipe!` names"
        )));
    }
    let encoded_settings = encode(&settings)?;
    let order = Order { recipe: name.to_owned(), settings: encoded_settings, predecessor: None };
    let builder = recipe(settings);
    builder.check()?;
    Ok((builder.name().to_owned(), order))
}

/// The handle to a deployment that outlives its program. Any program on the cluster finds it by its name, in any namespace.
///
/// A [*recipe*](crate::recipe!), a function from settings to a [`DeploymentBuilder`], describes the deployment. A detached actor, the
/// *host*, calls the recipe and keeps the deployment. So the requests of all programs share one queue, and each request takes one more hop.
/// Settings, requests and answers travel through serde, and cannot contain references or handles. In an embedded runtime, the deployment
/// ends with the runtime.
///
/// If the host is lost, its open requests fail with `ActorUnavailable`. The host then restarts with new replicas.
///
/// The host cannot move, so it delays the drain of its node. There is no canary and no `scale`: update the deployment with other
/// settings. An update goes on if its program is lost.
///
/// ```
/// use actinic::prelude::*;
/// use actinic_serve::{Deployment, DeploymentBuilder, Detached, Version};
///
/// # #[remote]
/// # struct Scaler(f64);
/// # #[remote]
/// # impl Scaler {
/// #     fn new(factor: f64) -> Self { Self(factor) }
/// #     fn scale(&self, x: f64) -> f64 { self.0 * x }
/// # }
/// fn scaler(factor: f64) -> DeploymentBuilder<f64, f64> {
///     Deployment::builder("scaler", Version::new(move || Scaler::remote(factor), |replica, x: f64| replica.scale(x)))
/// }
/// actinic_serve::recipe!(scaler);
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let _rt = Runtime::init()?;
/// Detached::start(scaler, 2.0)?;
/// let found = Detached::<f64, f64>::find("scaler")?;
/// assert_eq!(found.call_blocking(4.0)?, 8.0);
/// found.delete()?;
/// # Ok(())
/// # }
/// ```
pub struct Detached<Q, R> {
    link: Arc<Link>,
    types: PhantomData<fn(Q) -> R>,
}

/// A detached deployment that answers a request `Q` with a stream of `T`.
pub type StreamingDetached<Q, T> = Detached<Streamed<Q, T>, ()>;

impl<Q, R> Clone for Detached<Q, R> {
    fn clone(&self) -> Self {
        Self { link: self.link.clone(), types: PhantomData }
    }
}

impl<Q, R> std::fmt::Debug for Detached<Q, R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Detached").field(&self.link.name).finish()
    }
}

impl<Q: Data, R: Data> Detached<Q, R> {
    /// Starts the deployment of `recipe(settings)`, and blocks until its first replicas run. The recipe is also called in this process.
    ///
    /// # Errors
    /// As [`DeploymentBuilder::start`]. Also if the function is not a [recipe](crate::recipe!), or a deployment with the same name exists.
    pub fn start<S: Data>(recipe: impl Fn(S) -> DeploymentBuilder<Q, R>, settings: S) -> Result<Self> {
        let (name, order) = order(recipe, settings)?;
        let link = Link::new(&name)?;
        let hosts = link.hosts()?;
        if !hosts.is_empty() {
            return Err(link.conflict("it exists; find it, and update or delete it"));
        }
        link.create(order, None)?;
        Ok(Self { link, types: PhantomData })
    }

    /// Finds a deployment. This program needs neither the deployment's recipe nor its actor class. If `Q` or `R` does not fit, requests
    /// fail with `Codec`.
    ///
    /// # Errors
    /// [`Error::NotFound`], or if the cluster does not answer.
    pub fn find(name: &str) -> Result<Self> {
        let link = Link::new(name)?;
        link.serving()?;
        Ok(Self { link, types: PhantomData })
    }

    /// The name that its recipe gives to [`Deployment::builder`](crate::Deployment::builder).
    #[must_use]
    pub fn name(&self) -> &str {
        &self.link.name
    }

    /// As [`Deployment::call`](crate::Deployment::call).
    ///
    /// # Errors
    /// The errors of that method, and `ActorUnavailable` if the host was lost.
    pub fn call(&self, request: Q) -> impl Future<Output = Result<R, TaskError>> + Send + 'static + use<Q, R> {
        Self::answer(self.link.clone(), request, None)
    }

    /// As [`Detached::call`], with a timeout of its own.
    ///
    /// # Errors
    /// As [`Detached::call`].
    pub fn call_within(
        &self,
        request: Q,
        timeout: Duration,
    ) -> impl Future<Output = Result<R, TaskError>> + Send + 'static + use<Q, R> {
        Self::answer(self.link.clone(), request, Some(timeout))
    }

    /// As [`Detached::call`], for synchronous code.
    ///
    /// # Errors
    /// As [`Detached::call`].
    pub fn call_blocking(&self, request: Q) -> Result<R, TaskError> {
        wait_for(self.call(request))
    }

    async fn answer(link: Arc<Link>, request: Q, timeout: Option<Duration>) -> Result<R, TaskError> {
        let request = encode(&request)?;
        let call = |found: &Found| {
            let timeout = timeout.unwrap_or(found.timeout);
            found.host.call(request.clone(), timeout).timeout(timeout)
        };
        let outcome = link.send(call).await?;
        let answer = outcome?;
        decode(&answer)
    }

    /// Replaces the deployment by the one that `recipe(settings)` describes, with the code of this program. No request fails, and all
    /// handles switch to the new deployment.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// # use actinic_serve::{Deployment, DeploymentBuilder, Detached, Version};
    /// # #[remote]
    /// # struct Scaler(f64);
    /// # #[remote]
    /// # impl Scaler {
    /// #     fn new(factor: f64) -> Self { Self(factor) }
    /// #     fn scale(&self, x: f64) -> f64 { self.0 * x }
    /// # }
    /// # fn times(factor: f64) -> Version<ScalerHandle, f64, f64> {
    /// #     Version::new(move || Scaler::remote(factor), |replica, x: f64| replica.scale(x))
    /// # }
    /// fn scaler(factor: f64) -> DeploymentBuilder<f64, f64> {
    ///     Deployment::builder("scaler", times(factor))
    /// }
    /// actinic_serve::recipe!(scaler);
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let _rt = Runtime::init()?;
    /// let deployment = Detached::start(scaler, 2.0)?;
    /// deployment.update(scaler, 3.0)?;
    /// assert_eq!(deployment.call_blocking(4.0)?, 12.0);
    /// # deployment.delete()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The new replicas start beside the old ones, so both need resources. This method blocks until the old replicas have completed their
    /// requests.
    ///
    /// # Errors
    /// As [`Detached::start`]; the old replicas then stay. It is also an error if the recipe gives another name, the deployment is deleted,
    /// or another update runs.
    pub fn update<S: Data>(&self, recipe: impl Fn(S) -> DeploymentBuilder<Q, R>, settings: S) -> Result<()> {
        let (name, order) = order(recipe, settings)?;
        if name != self.name() {
            return Err(Error::Invalid(format!("the recipe describes `{name}`, and not `{}`", self.name())));
        }
        let hosts = self.link.hosts()?;
        match &hosts[..] {
            [] => Err(Error::NotFound(name)),
            [only] if only.role != Role::Retiring => self.link.create(order, Some(only)),
            _ => Err(self.link.conflict("another change has not ended; wait for it")),
        }
    }

    /// The numbers of replicas and requests at this moment. During an update, they are those of the version that gets the requests.
    ///
    /// # Errors
    /// `ActorDied` if the deployment is deleted. It is also an error if the host does not answer.
    pub fn status(&self) -> Result<Status, TaskError> {
        wait_for(self.status_async())
    }

    pub(crate) fn status_async(&self) -> impl Future<Output = Result<Status, TaskError>> + Send + 'static + use<Q, R> {
        let link = self.link.clone();
        async move { link.send(|found| found.host.status().timeout(ANSWER_TIMEOUT)).await }
    }

    /// Refuses further requests of all programs, completes the accepted ones, and blocks until the replicas have ended and the name is free.
    /// It has no effect on a deployment that is deleted already.
    ///
    /// # Errors
    /// If the cluster does not answer.
    pub fn delete(&self) -> Result<()> {
        let _entered = self.link.rt.enter();
        let hosts = self.link.hosts()?;
        for found in &hosts {
            wait_for(found.host.retire_and_wait())?;
        }
        Ok(())
    }
}

/// The next item of a host's stream. `None` at its end.
async fn next_item(items: &mut ObjectRefStream<Hosted>, timeout: Duration) -> Result<Option<Hosted>, TaskError> {
    items.ready().timeout(timeout).await?;
    match StreamExt::next(items).await {
        Some(item) => item.await.map(Some),
        None => Ok(None),
    }
}

/// Reads an item other than the first, and returns it with the rest of the stream. `None` at the end of the stream.
async fn later_item(
    mut items: ObjectRefStream<Hosted>,
    timeout: Duration,
) -> Result<Option<(Bytes, ObjectRefStream<Hosted>)>, TaskError> {
    let next = match next_item(&mut items, timeout).await {
        Ok(next) => next,
        // The request has run, since it has an item already. So the caller must not get an error that is safe to retry.
        Err(error) if error.is_safe_to_retry() => return Err(host::interrupted("its stream was cut off")),
        Err(error) => return Err(error),
    };
    // A host refuses a request only with its first item, so `flatten` hides no refusal here.
    let Some(result) = next.flatten() else { return Ok(None) };
    let item = result?;
    Ok(Some((item, items)))
}

impl<Q: Data, T: Data> StreamingDetached<Q, T> {
    /// As [`StreamingDeployment::stream`](crate::StreamingDeployment::stream). The method can be about 100 items ahead of the reader.
    pub fn stream(&self, request: Q) -> BoxStream<'static, Result<T, TaskError>> {
        let link = self.link.clone();
        let opened = async move {
            let request = encode(&request)?;
            let open = |found: &Found| {
                let mut items = found.host.stream(request.clone());
                let timeout = found.timeout;
                async move {
                    let next = next_item(&mut items, timeout).await?;
                    let is_refused = matches!(next, Some(None));
                    if is_refused {
                        return Ok(None);
                    }
                    let first = next.flatten();
                    Ok(Some((first, items, timeout)))
                }
            };
            let (first, items, timeout) = link.send(open).await?;
            let rest = stream::try_unfold(items, move |items| later_item(items, timeout));
            Ok::<_, TaskError>(stream::iter(first).chain(rest))
        };
        decoded(stream::once(opened).try_flatten().boxed())
    }
}
