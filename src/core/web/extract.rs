//! Extractors for the runtime, for actors and for entities.

use std::{
    any::{Any, TypeId},
    borrow::Cow,
    cell::RefCell,
    collections::BTreeMap,
    future::{self, Ready},
    ops::Deref,
    time::Duration,
};

use actinic_actors::runtime::context;
use actix_web::{dev::Payload, error::ErrorInternalServerError, web::Path, FromRequest, HttpRequest};
use futures::future::{Either, LocalBoxFuture};
use serde::Deserialize;

use super::Error;
use crate::{
    actor::Place,
    entity::{class::EntityClass, entity_of},
    task::arg::Arg,
    Handle, Runtime,
};

/// How long a thread of the server caches the handle of a named actor. The handle keeps the actor alive.
const KEEP_FOR: Duration = Duration::from_secs(1);

/// Extracts the runtime of [`Requests`](super::Requests), or else the runtime of the thread.
impl FromRequest for Runtime {
    type Error = Error;
    type Future = Ready<Result<Self, Error>>;

    fn from_request(_request: &HttpRequest, _payload: &mut Payload) -> Self::Future {
        future::ready(Self::current().map_err(Error::from))
    }
}

/// An extractor for one actor that all requests share: the handle of type `H` that was given to `App::app_data`.
///
/// ```
/// use actinic::{prelude::*, web::{self, Actor, Named, Requests}};
/// use actix_web::{test::{self, TestRequest}, web::{post, Json}, App};
///
/// #[remote]
/// struct Turnstile {
///     visitors: u64,
/// }
///
/// #[remote]
/// impl Turnstile {
///     fn new() -> Self {
///         Self { visitors: 0 }
///     }
///
///     fn pass(&mut self) -> u64 {
///         self.visitors += 1;
///         self.visitors
///     }
/// }
///
/// async fn enter(turnstile: Actor<TurnstileHandle>) -> web::Result<Json<u64>> {
///     web::json(turnstile.pass()).await
/// }
///
/// async fn enter_by_name(turnstile: Named<TurnstileHandle>) -> web::Result<Json<u64>> {
///     web::json(turnstile.pass()).await
/// }
///
/// #[actix_web::main]
/// async fn main() -> actinic::Result<()> {
///     let rt = Runtime::init()?;
///     let turnstile = Turnstile::options().name("north").remote();
///     let app = App::new()
///         .wrap(Requests::new(&rt))
///         .app_data(turnstile.clone())
///         .route("/enter", post().to(enter))
///         .route("/enter/{name}", post().to(enter_by_name));
///     let app = test::init_service(app).await;
///
///     let response = TestRequest::post().uri("/enter").send_request(&app).await;
///     assert_eq!(test::read_body(response).await, "1");
///     let response = TestRequest::post().uri("/enter/north").send_request(&app).await;
///     assert_eq!(test::read_body(response).await, "2");
///     let response = TestRequest::post().uri("/enter/south").send_request(&app).await;
///     assert_eq!(response.status(), 404);
///     Ok(())
/// }
/// ```
///
/// If the application has no such handle, the response has status 500.
pub struct Actor<H>(pub H);

/// An extractor for the actor that the path parameter `{name}` names. [`Actor`] has an example.
///
/// If no actor of this class has the name, the response has status 404. The client chooses the name, so it can reach every named actor of the
/// class in the namespace.
pub struct Named<H>(pub H);

/// An extractor for the entity that has the path parameters as its key. The [module](crate::web) has an example.
///
/// `/accounts/{id}` suits a key of the type `u64`, and `/{shop}/{order}` suits a tuple. If the parameters do not fit the key, the response has
/// status 404. For a path with further parameters, call `Account::of(id)` in the handler instead.
pub struct Of<H>(pub H);

macro_rules! deref_to_handle {
    ($($extractor:ident),+) => {
        $(impl<H> Deref for $extractor<H> {
            type Target = H;

            fn deref(&self) -> &H {
                &self.0
            }
        })+
    };
}

deref_to_handle!(Actor, Named, Of);

impl<H: Clone + 'static> FromRequest for Actor<H> {
    type Error = actix_web::Error;
    type Future = Ready<Result<Self, Self::Error>>;

    #[inline]
    fn from_request(request: &HttpRequest, _payload: &mut Payload) -> Self::Future {
        #[cold]
        fn missing(handle: &str) -> actix_web::Error {
            ErrorInternalServerError(format!("no {handle} was given to `app_data`"))
        }
        future::ready(match request.app_data::<H>() {
            Some(handle) => Ok(Self(handle.clone())),
            None => Err(missing(std::any::type_name::<H>())),
        })
    }
}

impl<H: Handle<Actor: EntityClass<Handle = H>>> FromRequest for Of<H> {
    type Error = actix_web::Error;
    type Future = Ready<Result<Self, Self::Error>>;

    fn from_request(request: &HttpRequest, payload: &mut Payload) -> Self::Future {
        let extraction = Path::<<H::Actor as EntityClass>::Key>::from_request(request, payload);
        let key = match futures::FutureExt::now_or_never(extraction) {
            Some(Ok(key)) => key.into_inner(),
            Some(Err(error)) => return future::ready(Err(error)),
            None => return future::ready(Err(ErrorInternalServerError("the path cannot be read"))),
        };
        let handle = entity_of::<H::Actor>(Arg::Value(key));
        if handle.raw().place().is_err() {
            return future::ready(Err(actix_web::error::ErrorNotFound("not found")));
        }
        future::ready(Ok(Self(handle)))
    }
}

type HandlesByName = BTreeMap<String, Box<dyn Any>>;

thread_local! {
    /// The handles that were found within [`KEEP_FOR`], by their type and the tag of their engine, and then by their name.
    static FOUND: RefCell<BTreeMap<(TypeId, u32), HandlesByName>> = RefCell::default();
}

/// The decoded path parameter `{name}`. The router leaves `%2F`, `%2B` and `%25` encoded.
#[inline]
fn name_in(request: &HttpRequest) -> Cow<'_, str> {
    #[derive(Deserialize)]
    struct Params {
        name: String,
    }
    let name = request.match_info().get("name").unwrap_or_default();
    let is_encoded = name.bytes().any(|byte| byte == b'%');
    if !is_encoded {
        return name.into();
    }
    let decoded = request.match_info().load().map(|Params { name }| name);
    decoded.unwrap_or_default().into()
}

fn is_alive<H: Handle>(handle: &H) -> bool {
    let is_in_service_here = matches!(handle.raw().place(), Ok(Place::Here(cell)) if cell.is_in_service());
    is_in_service_here || !handle.raw().is_dead()
}

impl<H: Handle> FromRequest for Named<H> {
    type Error = Error;
    type Future = Either<Ready<Result<Self, Error>>, LocalBoxFuture<'static, Result<Self, Error>>>;

    fn from_request(request: &HttpRequest, _payload: &mut Payload) -> Self::Future {
        let name = name_in(request);
        let cache_key = match context::with_thread(|thread| thread.engine().tag) {
            Ok(engine_tag) => (TypeId::of::<H>(), engine_tag),
            Err(error) => return Either::Left(future::ready(Err(error.into()))),
        };
        let cached = FOUND.try_with(|found| {
            let found = found.borrow();
            let handles = found.get(&cache_key)?;
            let handle = handles.get(&*name)?;
            handle.downcast_ref::<H>().cloned()
        });
        if let Ok(Some(handle)) = cached
            && is_alive(&handle)
        {
            return Either::Left(future::ready(Ok(Self(handle))));
        }
        let name = name.into_owned();
        Either::Right(Box::pin(async move {
            let rt = Runtime::current()?;
            let handle: H = match rt.engine.config.cluster {
                None => rt.get_actor(&name)?,
                Some(_) => {
                    let name = name.clone();
                    let search = tokio::task::spawn_blocking(move || {
                        let _entered = rt.enter();
                        rt.get_actor(&name)
                    });
                    let found = search.await.map_err(|error| crate::Error::Io(error.into()))?;
                    found?
                }
            };
            let former = FOUND.with_borrow_mut(|found| {
                found.entry(cache_key).or_default().insert(name.clone(), Box::new(handle.clone()))
            });
            if former.is_none() {
                actix_web::rt::spawn(async move {
                    tokio::time::sleep(KEEP_FOR).await;
                    let expired = FOUND.with_borrow_mut(|found| found.get_mut(&cache_key)?.remove(&name));
                    drop(expired);
                });
            }
            Ok(Self(handle))
        }))
    }
}
