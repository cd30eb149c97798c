//! Finds actors by their names.

use actinic_actors::{core_worker::CoreWorker, runtime::blocking, sorted::SortedSet};
use actinic_gcs::spec;

use super::{class::ClassEntry, create::typed, remote, AnyHandle, Handle};
use crate::{
    error::{Error, Result},
    runtime::Runtime,
};

impl Runtime {
    /// Finds the actor that was created with the option `name`, in the [namespace](Runtime::namespace) of the runtime.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// #[remote]
    /// struct Greeter(String);
    ///
    /// #[remote]
    /// impl Greeter {
    ///     fn new(word: String) -> Self {
    ///         Self(word)
    ///     }
    ///
    ///     fn greet(&self) -> String {
    ///         self.0.clone()
    ///     }
    /// }
    ///
    /// let rt = Runtime::init()?;
    /// let _greeter = Greeter::options().name("greeter").remote("hello"); // a name does not keep the actor alive
    /// let found: GreeterHandle = rt.get_actor("greeter")?;
    /// assert_eq!(rt.get(found.greet())?, "hello");
    ///
    /// let second = Greeter::options().name("greeter").try_remote("hi");
    /// assert!(matches!(second, Err(actinic::Error::NameTaken { .. })));
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// Within a namespace, a name belongs to one living actor, and is free again when that actor has ended. With the option
    /// `get_if_exists`, a second creation returns the first actor instead of `NameTaken`.
    ///
    /// # Errors
    /// [`Error::NoSuchActor`] if no living actor has the name, and [`Error::WrongClass`] if the actor has another class. A class is
    /// identified by its crate and module, so two programs must take the class from the same library crate.
    pub fn get_actor<H: Handle>(&self, name: &str) -> Result<H> {
        self.get_actor_in(&self.engine.config.namespace.clone(), name)
    }

    /// Finds the actor with this name in `namespace`. Any namespace can be searched, since namespaces have no access rights.
    ///
    /// # Errors
    /// If there is no such actor, or it has another class.
    pub fn get_actor_in<H: Handle>(&self, namespace: &str, name: &str) -> Result<H> {
        let handle = self.find_actor(ClassEntry::of::<H::Actor>(), namespace, name)?;
        Ok(H::from_raw(handle.cast()))
    }

    fn find_actor(&self, class: &'static ClassEntry, namespace: &str, name: &str) -> Result<AnyHandle> {
        let no_such_actor = || Error::NoSuchActor { name: name.to_owned(), namespace: namespace.to_owned() };
        if let Some(cell) = self.engine.actors.find(namespace, name) {
            let here = typed(class, &self.engine, cell, name)?;
            if let Some(handle) = here {
                return Ok(handle);
            }
        }
        let core = CoreWorker::of(&self.engine).ok_or_else(no_such_actor)?;
        let search = || remote::find(class, &core, &self.engine.gcs, namespace, name);
        let found = blocking::briefly_blocked(&self.engine, search)?;
        found.ok_or_else(no_such_actor)
    }

    /// The names of living actors in `namespace`. If a cluster's control store cannot be reached, only in-process actors are listed.
    #[must_use]
    pub fn actor_names(&self, namespace: &str) -> Vec<String> {
        let Some(core) = CoreWorker::of(&self.engine) else { return self.engine.actors.names(namespace) };
        let name_if_living = |info: spec::ActorInfo| {
            // The managing node may not have recorded the death yet.
            let is_dead = info.state == spec::ActorState::Dead || core.actors.has_ended(info.spec.id);
            if is_dead || &*info.spec.namespace != namespace {
                return None;
            }
            info.spec.name.map(|name| name.to_string())
        };
        let is_in_process = |name: &String| {
            let Some(actor) = self.engine.actors.find(namespace, name) else { return false };
            self.engine.managing_worker(actor.id()).is_none()
        };
        let in_process = self.engine.actors.names(namespace).into_iter().filter(is_in_process);
        let registered = self.ask(|| self.engine.gcs.actors()).unwrap_or_default();
        let names: SortedSet<_> = registered.into_iter().filter_map(name_if_living).chain(in_process).collect();
        names.into_iter().collect()
    }

    /// The number of living actors in this process.
    #[must_use]
    pub fn actor_count(&self) -> usize {
        self.engine.actors.len()
    }
}
