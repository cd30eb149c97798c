//! Catches panics of user code, with message and location.
//!
//! This module installs a process-wide panic hook in front of the program's hook. While user code runs in [`catch`], this hook
//! records the location of a panic. It passes each panic on to the program's hook. If the program has no hook, a caught panic is not
//! printed by Rust's default hook, since every `get` returns that panic as an error.
//!
//! If the program later replaces this module's hook, the module installs its hook again in front of the new one.

use std::{
    any::Any,
    cell::{Cell, RefCell},
    panic::{self, AssertUnwindSafe},
    sync::Once,
};

use crate::text::{shortened, ERROR_BYTES_MAX};

/// A caught panic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Panic {
    pub message: String,
    /// File, line and column.
    pub location: String,
    /// Whether the panic comes from [`lose_worker`].
    pub is_loss: bool,
}

struct Loss(String);

/// Ends the current task or call as if its worker were lost. Use this when the task has lost something of its own, such as a child
/// process.
///
/// This function unwinds like a panic. An actor crashes, and its call fails with `ActorUnavailable`. A remote function runs again up
/// to `max_retries` times, and then fails with `WorkerLost`. An embedded runtime can repeat only a function with `retry_exceptions`,
/// since it does not keep the arguments of other functions.
pub fn lose_worker(reason: &str) -> ! {
    if CATCH_DEPTH.get() == 0 {
        panic!("{reason}");
    }
    let loss = Loss(shortened(reason, ERROR_BYTES_MAX));
    panic::resume_unwind(Box::new(loss))
}

thread_local! {
/// The number of `catch` calls that are running on this thread.
static CATCH_DEPTH: Cell<u32> = const { Cell::new(0) };
    static LOCATION: RefCell<Option<String>> = const { RefCell::new(None) };
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
    static WITNESS: Cell<Option<fn(&Panic)>> = const { Cell::new(None) };
}

/// The beginnings of the panic messages of Tokio and Actix on a thread without an arbiter.
const NO_ARBITER: [&str; 3] = ["`spawn_local` called from outside", "System is not running", "Arbiter is not running"];

static HOOK: Once = Once::new();

/// Installs the hook, once for each process.
pub fn install_hook() {
    HOOK.call_once(prepend_hook);
}

/// Makes the hook call `witness` for each later panic of this thread, even a caught one. `resume_unwind` does not run the hook.
pub fn show_to(witness: fn(&Panic)) {
    WITNESS.set(Some(witness));
}

/// While `is_quiet` is set, the hook does not print the panics of this thread.
pub fn set_quiet(is_quiet: bool) {
    IS_QUIET.set(is_quiet);
}

/// A guard that this module's hook owns. When the program replaces the hook, the guard is dropped and installs the hook again.
/// This cannot deadlock: `set_hook` releases its lock before it drops the replaced hook.
struct Reinstall;

impl Drop for Reinstall {
    fn drop(&mut self) {
        // A thread that panics must not change the hook.
        if !std::thread::panicking() {
            prepend_hook();
        }
    }
}

fn prepend_hook() {
    let former = panic::take_hook();
    // `take_hook` leaves the default hook in place, so this second call returns the default hook.
    let default = panic::take_hook();
    let program_has_hook = !std::ptr::eq(&*former, &*default);
    drop(default);
    let reinstall = Reinstall;
    panic::set_hook(Box::new(move |info| {
        // This use moves `reinstall` into the hook.
        let _owned = &reinstall;
        let is_caught = CATCH_DEPTH.try_with(Cell::get).is_ok_and(|depth| depth > 0);
        if is_caught {
            let _ = LOCATION.try_with(|kept| kept.replace(location_of(info)));
        }
        if let Some(witness) = WITNESS.get() {
            let message = message_of(info.payload());
            witness(&Panic { message, location: location_of(info).unwrap_or_default(), is_loss: false });
        }
        let is_passed_on = program_has_hook || !is_caught;
        if is_passed_on && !IS_QUIET.get() {
            former(info);
        }
    }));
}

fn location_of(info: &panic::PanicHookInfo<'_>) -> Option<String> {
    let at = info.location()?;
    Some(format!("{}:{}:{}", at.file(), at.line(), at.column()))
}

/// Runs `f` and catches a panic.
///
/// # Errors
/// The panic, with its message and location.
#[inline(always)]
pub fn catch<R>(f: impl FnOnce() -> R) -> Result<R, Panic> {
    struct DepthGuard;
    impl Drop for DepthGuard {
        #[inline]
        fn drop(&mut self) {
            CATCH_DEPTH.set(CATCH_DEPTH.get() - 1);
        }
    }
    CATCH_DEPTH.set(CATCH_DEPTH.get() + 1);
    let _guard = DepthGuard;
    panic::catch_unwind(AssertUnwindSafe(f)).map_err(describe)
}

#[cold]
fn describe(payload: Box<dyn Any + Send>) -> Panic {
    if let Some(Loss(reason)) = payload.downcast_ref() {
        return Panic { message: reason.clone(), location: "a lost process".to_owned(), is_loss: true };
    }
    let mut message = message_of(payload.as_ref());
    if NO_ARBITER.iter().any(|text| message.starts_with(text)) {
        message.push_str("; Actix needs an arbiter: run this code in an actor with `#[remote(arbiter)]` on its type");
    }
    let location = LOCATION.try_with(RefCell::take).ok().flatten();
    // The payload may be of a user's type, and its drop may panic again.
    if let Err(second_payload) = panic::catch_unwind(AssertUnwindSafe(|| drop(payload))) {
        std::mem::forget(second_payload);
    }
    Panic { message, location: location.unwrap_or_else(|| "an unknown place".to_owned()), is_loss: false }
}

/// Runs user code that has no caller to receive an error, such as a waker or a `Drop`. A panic is logged.
pub fn contain(what: &'static str, f: impl FnOnce()) {
    if let Err(panic) = catch(f) {
        log(what, panic);
    }
}

#[cold]
fn log(what: &str, panic: Panic) {
    let Panic { message, location, .. } = panic;
    tracing::error!(%message, %location, "{what} panicked; the runtime continues");
}

/// Drops a value of a user's type. A panic in its `Drop` is logged.
pub fn contain_drop<T>(value: T) {
    if std::mem::needs_drop::<T>() {
        let mut value = Some(value);
        contain_drop_by(&mut || drop(value.take()));
    }
}

/// As [`contain_drop`], but takes a closure that drops the value. This function is not generic, so it is compiled only once.
pub fn contain_drop_by(drop_value: &mut dyn FnMut()) {
    contain("the `Drop` of a value", drop_value);
}

fn message_of(payload: &(dyn Any + Send)) -> String {
    if let Some(text) = payload.downcast_ref::<&str>() {
        shortened(text, ERROR_BYTES_MAX)
    } else if let Some(text) = payload.downcast_ref::<String>() {
        shortened(text, ERROR_BYTES_MAX)
    } else {
        "a panic without a text".to_owned()
    }
}

/// A value of a user's type. Panics in its `Drop` are logged, on any thread.
pub struct Contained<T>(Option<T>);

impl<T> Contained<T> {
    #[must_use]
    pub fn new(value: T) -> Self {
        Self(Some(value))
    }
}

impl<T> std::ops::Deref for Contained<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("invariant: the value is there until it is dropped")
    }
}

impl<T> Drop for Contained<T> {
    fn drop(&mut self) {
        contain_drop(self.0.take());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_caught_with_its_message_and_location() {
        install_hook();
        let caught = catch(|| -> u32 { panic!("at {}", 7) }).expect_err("it panics");
        assert_eq!(caught.message, "at 7");
        assert!(caught.location.contains("panics.rs:"), "{}", caught.location);
        assert_eq!(catch(|| 1), Ok(1));
    }

    #[test]
    fn a_payload_that_panics_in_its_drop_is_caught() {
        struct Payload;
        impl Drop for Payload {
            fn drop(&mut self) {
                panic!("again");
            }
        }
        install_hook();
        let caught = catch(|| std::panic::panic_any(Payload)).expect_err("it panics");
        assert_eq!(caught.message, "a panic without a text");
        contain_drop(Payload);
    }
}
