//! Runs a function when the process calls `exit` or returns from `main`. The function gets the exit code.
#![allow(unsafe_code)]

use std::{ffi::c_int, sync::OnceLock};

/// The function, and the ID of the process that has registered it. A child of `fork` inherits both.
static HOOK: OnceLock<(fn(i32), u32)> = OnceLock::new();

unsafe extern "C" {
    #[cfg(target_env = "gnu")]
    fn on_exit(hook: extern "C" fn(c_int, *mut std::ffi::c_void), argument: *mut std::ffi::c_void) -> c_int;
    #[cfg(not(target_env = "gnu"))]
    fn atexit(hook: extern "C" fn()) -> c_int;
}

/// Registers `hook`. Only the first call has an effect. Without glibc, the exit code is unknown, and `hook` gets 0.
pub fn register(hook: fn(i32)) {
    let is_first = HOOK.set((hook, std::process::id())).is_ok();
    if is_first {
        install();
    }
}

#[cfg(target_env = "gnu")]
fn install() {
    extern "C" fn call(code: c_int, _: *mut std::ffi::c_void) {
        run(code);
    }
    // SAFETY: `call` has the signature that glibc expects, does not unwind, and ignores its argument.
    unsafe { on_exit(call, std::ptr::null_mut()) };
}

#[cfg(not(target_env = "gnu"))]
fn install() {
    extern "C" fn call() {
        run(0);
    }
    // SAFETY: `call` has the signature that the C library expects, and does not unwind.
    unsafe { atexit(call) };
}

fn run(code: c_int) {
    let Some((hook, registered_by)) = HOOK.get() else { return };
    if *registered_by != std::process::id() {
        return;
    }
    // The hook runs on a new thread, because the exiting thread has dropped its thread-locals.
    if let Ok(thread) = std::thread::Builder::new().spawn(move || hook(code)) {
        let _ = thread.join();
    }
}
