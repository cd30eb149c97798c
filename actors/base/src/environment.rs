//! Environment variables that configure this crate.
//!
//! A program with more rights than its caller (set-user-ID, set-group-ID, file capabilities) must not be controlled by that caller.
//! In such a program all of these variables are ignored, as by `secure_getenv(3)`.

use std::ffi::OsString;

use crate::before_main::{has_more_rights_than_its_caller, ROLE};

/// Names the uploaded working folder of a submission. The node removes that folder later.
pub const UPLOAD_FOLDER: &str = "ACTINIC_UPLOAD_FOLDER";

/// The names of the variables that the children of a worker's tasks inherit, with `=` between them.
pub const INHERITED_VARIABLES: &str = "ACTINIC_INHERITED_VARIABLES";

/// The value of a variable; `None` in a program with more rights than its caller.
#[must_use]
pub fn variable(name: &str) -> Option<OsString> {
    let value = std::env::var_os(name)?;
    if has_more_rights_than_its_caller() {
        return None;
    }
    Some(value)
}

/// Removes the role of this process from its environment, so that its child processes are ordinary programs.
#[must_use]
pub fn take_role() -> Option<String> {
    let role = variable(ROLE);
    // This is not `role.is_some()`: a program with more rights than its caller gets no role, but still removes the variable.
    if std::env::var_os(ROLE).is_some() {
        // SAFETY: only a node or a worker has the variable, and such a process takes its role before it starts a thread. If it takes the
        // role within `main`, the program's own threads must not read the environment through the C library meanwhile.
        #[allow(unsafe_code)]
        unsafe {
            std::env::remove_var(ROLE);
        }
    }
    role.map(|role| role.to_string_lossy().into_owned())
}
