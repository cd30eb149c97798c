//! Recipes: functions that describe a deployment, and that a worker finds by their names.
//!
//! The closures of a version cannot leave their process. So the host of a detached deployment calls the recipe itself.

use std::sync::Arc;

use actinic::prelude::*;
use futures::{
    channel::oneshot,
    future::{BoxFuture, Shared},
    FutureExt,
};

use crate::{
    deployment::Settled,
    stream::{decode, encode, Items, Streaming},
    Deployment, DeploymentBuilder, Result, Status,
};

/// Registers a function `fn(S) -> DeploymentBuilder<Q, R>` for [`Detached`](crate::Detached). Write it beside the function.
///
/// A worker finds the function by its name, and builds the deployment from the settings `S`. [`Detached`](crate::Detached) has an example.
#[macro_export]
macro_rules! recipe {
    ($function:path) => {
        $crate::__private::inventory::submit! {
            $crate::__private::Recipe {
                name: || ::std::any::type_name_of_val(&$function),
                start: |settings| $crate::__private::start($function, settings),
            }
        }
    };
}

/// A recipe of this program, collected at link time.
pub struct Recipe {
    /// The name of the function's type.
    pub name: fn() -> &'static str,
    /// [`start`] for the function.
    pub start: fn(&[u8]) -> Result<Started>,
}

inventory::collect!(Recipe);

pub(super) fn find(name: &str) -> Option<&'static Recipe> {
    inventory::iter::<Recipe>.into_iter().find(|recipe| (recipe.name)() == name)
}

/// A deployment with encoded requests and answers.
pub(super) trait Encoded: Send + Sync {
    fn call(
        &self,
        request: &[u8],
        timeout: Duration,
    ) -> Result<BoxFuture<'static, Result<Bytes, TaskError>>, TaskError>;
    /// `None` if the deployment does not stream.
    fn stream(&self, request: &[u8]) -> Option<Result<Items, TaskError>>;
    fn status(&self) -> Status;
}

impl<Q: Data, R: Data> Encoded for (Deployment<Q, R>, Option<Streaming<Q>>) {
    fn call(
        &self,
        request: &[u8],
        timeout: Duration,
    ) -> Result<BoxFuture<'static, Result<Bytes, TaskError>>, TaskError> {
        let (deployment, _) = self;
        let request = decode(request)?;
        let call = deployment.call_within(request, timeout);
        let encoded = call.map(|result| {
            let answer = result?;
            encode(&answer)
        });
        Ok(encoded.boxed())
    }

    fn stream(&self, request: &[u8]) -> Option<Result<Items, TaskError>> {
        let (deployment, streaming) = self;
        streaming.map(|streaming| (streaming.open)(deployment, request))
    }

    fn status(&self) -> Status {
        let (deployment, _) = self;
        deployment.status()
    }
}

/// A deployment with replicas that are still starting.
pub struct Started {
    pub(super) deployment: Arc<dyn Encoded>,
    pub(super) settled: Settled,
    pub(super) ended: Shared<oneshot::Receiver<()>>,
    pub(super) timeout: Duration,
}

/// Starts the deployment of a recipe with encoded settings.
///
/// # Errors
/// If the settings cannot be decoded, or are invalid.
pub fn start<S: Data, Q: Data, R: Data>(
    recipe: impl Fn(S) -> DeploymentBuilder<Q, R>,
    settings: &[u8],
) -> Result<Started> {
    let settings = decode(settings)?;
    let builder = recipe(settings);
    let streaming = builder.streaming;
    let (deployment, settled) = builder.spawn()?;
    let ended = deployment.ended();
    let timeout = deployment.router().settings.timeout;
    Ok(Started { deployment: Arc::new((deployment, streaming)), settled, ended, timeout })
}
