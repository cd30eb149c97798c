//! The file in a shared folder from which the tasks of a Slurm step learn the address and the token of their cluster.
//!
//! Invariants:
//! - Only the file's owner can read it, and it appears with all its contents at once.
//! - A file that another user may have written is refused. Such a file could make a node join a cluster that runs that user's code.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use actinic_actors::replace::{replace_file, Readers};
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Invitation {
    pub(super) address: String,
    pub(super) token: String,
}

/// Removes the file on drop.
pub(super) struct Published(PathBuf);

impl Drop for Published {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

impl Invitation {
    pub(super) fn publish(&self, path: &Path) -> io::Result<Published> {
        let contents = serde_json::to_vec(self)?;
        replace_file(path, Readers::Owner, &mut |file| file.write_all(&contents))?;
        Ok(Published(path.to_owned()))
    }

    /// `None` while the file does not exist.
    pub(super) fn read(path: &Path) -> io::Result<Option<Self>> {
        // NFS caches the absence of a file until its folder is opened.
        if let Some(folder) = path.parent() {
            let _ = fs::read_dir(folder);
        }
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
        let mut file = match File::options().read(true).custom_flags(flags.bits() as i32).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let meta = file.metadata()?;
        let is_own = meta.uid() == rustix::process::geteuid().as_raw();
        let is_open_to_others = meta.mode() & 0o077 != 0;
        if !is_own || is_open_to_others {
            return Err(io::Error::other("it is not private to this user"));
        }
        let mut text = String::new();
        file.read_to_string(&mut text)?;
        let invitation = serde_json::from_str(&text)?;
        Ok(Some(invitation))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn an_invitation_is_private_and_leaves_no_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(".actinic-1-0");
        let invitation = Invitation { address: "n1:7000".to_owned(), token: "secret".to_owned() };
        assert_eq!(Invitation::read(&path).unwrap(), None);
        let published = invitation.publish(&path).unwrap();
        assert_eq!(Invitation::read(&path).unwrap(), Some(invitation));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o660)).unwrap();
        assert!(Invitation::read(&path).unwrap_err().to_string().contains("not private"));
        drop(published);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
