//! Runs a role (worker or node) before `main`.
//!
//! A worker is the driver's own executable. Whatever `main` does before it starts a runtime (print, open files, bind ports, run a
//! test harness) must not happen again in each worker. So this module registers a constructor that checks the environment for a
//! role. The check takes less than a microsecond.
//!
//! Constructors run in link order, so those of remote functions and of C++ libraries can come later than this module's constructor.
//! It therefore calls the remaining constructors itself, as the C runtime would, and then starts the role. If a linker lays out the
//! table of constructors differently, the worker finds fewer remote functions than its driver has, and reports the difference.
#![allow(unsafe_code)]

use std::ffi::{c_char, c_int};

/// Environment variable with the role of the process.
pub const ROLE: &str = "ACTINIC_PROCESS";

/// For tests: with this variable, a process takes its role only within `main`, as on systems other than Linux.
const ROLE_IN_MAIN: &str = "ACTINIC_ROLE_IN_MAIN";

/// The function that runs the role. The public crate registers it.
pub struct Start(pub fn());

inventory::collect!(Start);

/// A function that the C runtime calls before `main`, with `argc`, `argv` and `envp`.
type Constructor = extern "C" fn(c_int, *const *const c_char, *const *const c_char);

#[cfg(target_os = "linux")]
unsafe extern "C" {
    // Defined by the linker: the bounds of the table of constructors.
    static __init_array_start: [usize; 0];
    static __init_array_end: [usize; 0];
}

#[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
extern "C" fn start(argc: c_int, argv: *const *const c_char, envp: *const *const c_char) {
    if std::env::var_os(ROLE).is_none() || std::env::var_os(ROLE_IN_MAIN).is_some() {
        return;
    }
    if has_more_rights_than_its_caller() {
        // SAFETY: `main` has not begun, so the program has started no thread.
        unsafe { std::env::remove_var(ROLE) };
        return;
    }
    #[cfg(target_os = "linux")]
    run_remaining_constructors(argc, argv, envp);
    // With `SIGPIPE` ignored, a write to a closed pipe returns an error. The standard library does the same before `main`.
    // SAFETY: an ordinary call; no other thread runs yet.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_IGN) };
    play_role();
}

/// Runs the role of this process. Returns only if the process has no role.
pub fn play_role() {
    for Start(run_role) in inventory::iter::<Start> {
        run_role();
    }
}

/// Whether this program has rights that its caller lacks: it is set-user-ID or set-group-ID, or has file capabilities.
#[cfg(target_os = "linux")]
pub(crate) fn has_more_rights_than_its_caller() -> bool {
    // SAFETY: reads the auxiliary vector; returns 0 for an entry that the kernel has not set.
    unsafe { libc::getauxval(libc::AT_SECURE) != 0 }
}

/// Whether this program is set-user-ID or set-group-ID.
#[cfg(not(target_os = "linux"))]
pub(crate) fn has_more_rights_than_its_caller() -> bool {
    use rustix::process::{getegid, geteuid, getgid, getuid};
    geteuid() != getuid() || getegid() != getgid()
}

/// Runs the constructors that come after this module's constructor, `start`, in the executable's table.
#[cfg(target_os = "linux")]
fn run_remaining_constructors(argc: c_int, argv: *const *const c_char, envp: *const *const c_char) {
    let table_start = std::ptr::addr_of!(__init_array_start) as usize;
    let table_end = std::ptr::addr_of!(__init_array_end) as usize;
    let mut has_passed_own_entry = false;
    for address in (table_start..table_end).step_by(size_of::<usize>()) {
        // SAFETY: the linker puts both symbols around a table of aligned pointers that does not change after the program was
        // loaded.
        let entry = unsafe { *(address as *const usize) };
        // An entry of 0 or -1 is a marker in the table.
        let is_function = entry != 0 && entry != usize::MAX;
        if has_passed_own_entry && is_function {
            // SAFETY: each entry of the table is a function of this type, or of one with fewer parameters, which the calling
            // convention allows. Each is called once and in order, as by the C runtime.
            let constructor = unsafe { std::mem::transmute::<usize, Constructor>(entry) };
            constructor(argc, argv, envp);
        }
        if entry == start as Constructor as usize {
            has_passed_own_entry = true;
        }
    }
}

// SAFETY: the section holds pointers to functions of exactly this type, which the C runtime calls before `main`. On Linux the
// standard library can be used there: arguments and environment are set. Nothing unwinds out, because a panic that leaves an
// `extern "C"` function aborts the process.
#[used]
#[cfg_attr(target_os = "linux", unsafe(link_section = ".init_array"))]
static START: Constructor = start;
