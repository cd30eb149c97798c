//! Replaces a file as a whole.

use std::{
    fs::{File, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::Path,
};

const DRAFT_PREFIX: &str = ".incomplete-";

/// Which users can read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    /// The users that the process's umask admits, as for any new file.
    ByUmask,
    /// Only the owner.
    Owner,
}

/// Creates or replaces the file at `path` with what `fill` writes.
///
/// A reader finds the old content or the new content, also after a loss of power. When the function returns, the new content is on the
/// disk. A killed process can leave a [draft](is_draft) in the same folder.
///
/// # Errors
/// The error of `fill` or of the system.
pub fn replace_file(
    path: &Path,
    readers: Readers,
    fill: &mut dyn FnMut(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let folder = path.with_file_name(".");
    let mode = match readers {
        Readers::ByUmask => 0o666,
        Readers::Owner => 0o600,
    };
    let mut builder = tempfile::Builder::new();
    let mut draft =
        builder.prefix(DRAFT_PREFIX).rand_bytes(16).permissions(Permissions::from_mode(mode)).tempfile_in(&folder)?;
    fill(draft.as_file_mut())?;
    draft.as_file().sync_all()?;
    draft.persist(path)?;
    File::open(folder)?.sync_all()
}

/// Whether a file with this name is one that [`replace_file`] has not completed.
#[must_use]
pub fn is_draft(name: &str) -> bool {
    name.starts_with(DRAFT_PREFIX)
}

#[cfg(test)]
mod tests {
    use std::{fs, io::Write};

    use super::*;

    #[test]
    fn a_failed_replacement_keeps_the_file_and_leaves_no_draft() {
        let folder = tempfile::tempdir().unwrap();
        let [path, plain] = ["replaced", "plain"].map(|name| folder.path().join(name));
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        fs::write(&plain, "").unwrap();
        replace_file(&path, Readers::Owner, &mut |file| file.write_all(b"first")).unwrap();
        assert_eq!(mode(&path), 0o600);
        replace_file(&path, Readers::ByUmask, &mut |file| file.write_all(b"second")).unwrap();
        assert_eq!(mode(&path), mode(&plain));
        replace_file(&path, Readers::ByUmask, &mut |_| Err(io::Error::other("full"))).unwrap_err();
        assert_eq!(fs::read_to_string(&path).unwrap(), "second");
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 2);
    }
}
