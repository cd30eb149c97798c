//! Opens files safely in folders where other users can create files.
//!
//! A path in such a folder may be a link, a named pipe or another user's file. These functions do not follow a link, do not block,
//! and refuse files of other users.

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::Path,
};

use crate::store::user_id;

/// Opens an ordinary file of this user for reading and writing.
///
/// # Errors
/// The error of the system, or `PermissionDenied` for anything other than an ordinary file of this user.
pub fn open_own(path: &Path) -> io::Result<File> {
    open_checked(OpenOptions::new().read(true).write(true), path)
}

/// Opens a file for reading. It must be an ordinary file that only this user (or root) can read and change.
///
/// # Errors
/// As [`open_own`], and `PermissionDenied` if the file's mode gives other users access.
pub fn open_secret(path: &Path) -> io::Result<File> {
    let file = open_checked(OpenOptions::new().read(true), path)?;
    let rights_of_others = file.metadata()?.mode() & 0o077;
    if rights_of_others != 0 {
        return Err(refused("other users can read or change it; `chmod 600` it if its content is still a secret"));
    }
    Ok(file)
}

/// Creates a file that only this user can read, for appending.
///
/// # Errors
/// The error of the system: `AlreadyExists` if the path exists.
pub fn create_private(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).read(true).create_new(true).mode(0o600).open(path)
}

fn open_checked(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    let opened = options.custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path);
    let file = opened.map_err(|error| match error.raw_os_error() {
        // A link, a pipe without a reader, or a socket.
        Some(libc::ELOOP | libc::ENXIO) => refused("it is not an ordinary file"),
        _ => error,
    })?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(refused("it is not an ordinary file"));
    }
    if metadata.uid() != user_id() {
        return Err(refused("it belongs to another user"));
    }
    Ok(file)
}

fn refused(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt, process::Command};

    use super::*;

    // Guarantee: Files, links and pipes that another user creates in a shared folder are refused at once. No process follows such a
    // link or blocks on such a pipe.
    // Also tested by `a_planted_pipe_does_not_block_reclaiming`, `a_secret_that_others_can_read_is_refused`,
    // `a_file_of_another_user_is_refused`.
    #[test]
    fn planted_pipes_links_and_folders_are_refused_at_once() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        fs::write(at("file"), "").unwrap();
        std::os::unix::fs::symlink(at("file"), at("link")).unwrap();
        fs::create_dir(at("folder")).unwrap();
        assert!(Command::new("mkfifo").arg(at("pipe")).status().unwrap().success());
        assert!(open_own(&at("file")).is_ok());
        for name in ["link", "folder", "pipe"] {
            assert!(open_own(&at(name)).is_err(), "{name}");
            assert!(open_secret(&at(name)).is_err(), "{name}");
            assert_eq!(create_private(&at(name)).unwrap_err().kind(), io::ErrorKind::AlreadyExists, "{name}");
        }
    }

    #[test]
    fn a_secret_that_others_can_read_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(open_secret(file.path()).is_ok());
        for mode in [0o640, 0o602] {
            file.as_file().set_permissions(fs::Permissions::from_mode(mode)).unwrap();
            assert!(open_secret(file.path()).unwrap_err().to_string().contains("chmod 600"));
        }
    }

    #[test]
    fn a_file_of_another_user_is_refused() {
        // Only root can change the owner of a file.
        let file = tempfile::NamedTempFile::new().unwrap();
        if std::os::unix::fs::chown(file.path(), Some(65_534), None).is_ok() {
            assert!(open_own(file.path()).unwrap_err().to_string().contains("another user"));
        }
    }
}
