//! Values that a program gives to its entities and other code, such as a pool of connections or a mock.

use std::{
    any::{type_name, TypeId},
    sync::Arc,
};

use crate::{runtime::services::Services, Error, Result, Runtime};

/// Returns a shared value that the program has given to its runtime, such as a pool of connections or a mock.
///
/// The constructor of an entity takes only its key, so this is how an entity reaches the rest of the program. It works in tasks and
/// other actors, too. [`RuntimeBuilder::provide`](crate::RuntimeBuilder::provide) sets the value, and the type `T` selects it. `T`
/// can be a trait object. Each runtime has its own values, so each test can have its own mock.
///
/// # Examples
/// ```
/// use std::sync::Arc;
///
/// use actinic::prelude::*;
///
/// trait Prices: Send + Sync {
///     fn cents(&self, item: &str) -> u64;
/// }
///
/// struct FixedPrices;
///
/// impl Prices for FixedPrices {
///     fn cents(&self, _item: &str) -> u64 {
///         250
///     }
/// }
///
/// #[remote]
/// fn total(item: String, count: u64) -> actinic::Result<u64> {
///     let prices = actinic::dependency::<dyn Prices>()?;
///     Ok(count * prices.cents(&item))
/// }
///
/// let rt = Runtime::builder().provide::<dyn Prices>(Arc::new(FixedPrices)).init()?;
/// assert_eq!(rt.get(total.remote("tea", 2))?, 500);
/// assert!(actinic::dependency::<FixedPrices>().is_err()); // it was provided as `dyn Prices`
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// # Errors
/// If no runtime is running, or it has no value of this type. The workers of a cluster do not run `main`, so they need
/// [`dependency_or_else`].
pub fn dependency<T: ?Sized + Send + Sync + 'static>() -> Result<Arc<T>> {
    let rt = Runtime::current()?;
    find(&rt).ok_or_else(|| {
        Error::Unsupported(format!(
            "this process has no dependency of the type `{}`; give it to `RuntimeBuilder::provide`, \
             or use `dependency_or_else` in the workers of a cluster",
            type_name::<T>()
        ))
    })
}

/// Returns the [`dependency`] of this type, and creates it if the runtime has none.
///
/// Use it in code that also runs on a cluster, where each worker must create its own value. A test can still provide a mock.
///
/// # Examples
/// ```
/// use std::sync::Arc;
///
/// struct Settings {
///     retries: u32,
/// }
///
/// let _rt = actinic::Runtime::init()?;
/// let first = actinic::dependency_or_else(|| Arc::new(Settings { retries: 3 }))?;
/// let second = actinic::dependency_or_else(|| Arc::new(Settings { retries: 9 }))?;
/// assert_eq!(first.retries, 3);
/// assert_eq!(second.retries, 3); // the runtime has kept the first value
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// Concurrent callers can each run `create`. The runtime keeps one of the results, and all callers get that result.
///
/// # Errors
/// If no runtime is running.
pub fn dependency_or_else<T: ?Sized + Send + Sync + 'static>(create: impl FnOnce() -> Arc<T>) -> Result<Arc<T>> {
    let rt = Runtime::current()?;
    if let Some(existing) = find(&rt) {
        return Ok(existing);
    }
    let created = create();
    let key = TypeId::of::<Arc<T>>();
    Services::of(&rt.engine).dependencies.lock().entry(key).or_insert_with(|| Arc::new(created.clone()));
    // A concurrent caller may have inserted its value first, so the value is read back.
    Ok(find(&rt).unwrap_or(created))
}

fn find<T: ?Sized + 'static>(rt: &Runtime) -> Option<Arc<T>> {
    let key = TypeId::of::<Arc<T>>();
    let found = Services::of(&rt.engine).dependencies.lock().get(&key).cloned();
    #[cfg(feature = "simulation")]
    let found = found.or_else(|| crate::simulation::provided(key));
    found?.downcast_ref().cloned()
}
