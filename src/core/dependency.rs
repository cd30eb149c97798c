//! Values that a program gives to its entities and other code, such as a pool of connections or a mock.

use std::{
    any::{type_name, TypeId},
    sync::Arc,
};

use crate::{runtime::services::Services, Error, Result, Runtime};

/// The value of this type from [`RuntimeBuilder::provide`](crate::RuntimeBuilder::provide). Each runtime has its own.
///
/// # Errors
/// If the runtime has none. The workers of a cluster do not run `main`, so they need [`dependency_or_else`].
pub fn dependency<T: ?Sized + Send + Sync + 'static>() -> Result<Arc<T>> {
    find(&Runtime::current()?).ok_or_else(|| {
        Error::Unsupported(format!(
            "this process has no dependency of the type `{}`; give it to `RuntimeBuilder::provide`, \
             or use `dependency_or_else` in the workers of a cluster",
            type_name::<T>()
        ))
    })
}

/// As [`dependency`]. If the runtime has none, it keeps the result of `create`. Of concurrent results, all callers get the first.
///
/// # Errors
/// If no runtime is running.
pub fn dependency_or_else<T: ?Sized + Send + Sync + 'static>(create: impl FnOnce() -> Arc<T>) -> Result<Arc<T>> {
    let rt = Runtime::current()?;
    Ok(find(&rt).unwrap_or_else(|| {
        let own = create();
        Services::of(&rt.engine)
            .dependencies
            .lock()
            .entry(TypeId::of::<Arc<T>>())
            .or_insert_with(|| Arc::new(own.clone()));
        find(&rt).unwrap_or(own)
    }))
}

fn find<T: ?Sized + 'static>(rt: &Runtime) -> Option<Arc<T>> {
    let key = TypeId::of::<Arc<T>>();
    let found = Services::of(&rt.engine).dependencies.lock().get(&key).cloned();
    #[cfg(feature = "simulation")]
    let found = found.or_else(|| crate::simulation::provided(key));
    found?.downcast_ref().cloned()
}
