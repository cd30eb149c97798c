//! A package: the working folder of a submission as a tar archive. It takes the place of the executable in the submission's jobs, so
//! nodes fetch, keep and remove it like an executable.
//!
//! | path | contents |
//! |---|---|
//! | `.actinic/launch.json` | the [`Launch`], with random bytes, so that no two submissions share a folder |
//! | `.actinic/bin/` | the program, unless it is in the working folder |
//! | `.actinic/lib/` | the program's shared libraries |
//! | `.actinic/system/` | the shared libraries from the system's folders. A node uses one only if its own system lacks that library |
//!
//! Invariant: a package has only files and folders, with relative paths without `..`. So unpacking writes only into the target folder.

use std::{
    ffi::OsStr,
    fs::{self, DirBuilder, File},
    io::{self, Read, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Component, Path, PathBuf},
};

use actinic_actors_wire::state::submission::Launch;
use tar::{Archive, Builder, EntryType, Header};

/// The size limit of an upload.
pub const UPLOAD_BYTES_MAX: u64 = 4 << 30;
pub(super) const ENTRIES_MAX: usize = 100_000;

const LAUNCH: &str = ".actinic/launch.json";
/// A marker file. It is the last file that `unpack` writes.
const UNPACKED: &str = ".actinic/unpacked";
pub(super) const PROGRAMS: &str = ".actinic/bin";
pub(in crate::node) const LIBRARIES: &str = ".actinic/lib";
pub(super) const SYSTEM_LIBRARIES: &str = ".actinic/system";
/// The path of a driver that was not uploaded, in the copy of the package that its workers get.
pub(super) const DRIVER: &str = ".actinic/driver";
const SYSTEM_FOLDERS: [&str; 4] = ["/lib", "/lib64", "/usr/lib", "/usr/lib64"];

pub(super) fn too_large() -> io::Error {
    io::Error::other(format!(
        "an upload has at most {} GiB and {ENTRIES_MAX} files; leave data out with --exclude",
        UPLOAD_BYTES_MAX >> 30
    ))
}

/// Whether the loader finds a library of this name in the system's folders.
pub(in crate::node) fn is_system_library(name: &OsStr) -> bool {
    let triple = format!("{}-linux-gnu", std::env::consts::ARCH);
    let has_library = |folder: &Path| folder.join(name).exists() || folder.join(&triple).join(name).exists();
    SYSTEM_FOLDERS.iter().any(|folder| has_library(Path::new(folder)))
}

/// Whether a library is in the system's folders.
pub(in crate::node) fn is_in_system(path: &Path) -> bool {
    SYSTEM_FOLDERS.iter().any(|folder| path.starts_with(folder)) && path.file_name().is_some_and(is_system_library)
}

/// Appends a file or a folder. `file` is the size of the file and whether it is executable, or `None` for a folder.
pub(super) fn append(
    to: &mut Builder<impl Write>,
    path: &Path,
    file: Option<(u64, bool)>,
    content: impl Read,
) -> io::Result<()> {
    let (entry_type, bytes, mode) = match file {
        Some((bytes, is_executable)) => (EntryType::Regular, bytes, file_mode(is_executable)),
        None => (EntryType::Directory, 0, 0o700),
    };
    let mut header = Header::new_gnu();
    header.set_entry_type(entry_type);
    header.set_size(bytes);
    header.set_mode(mode);
    let mut content = content.take(bytes);
    to.append_data(&mut header, path, &mut content)?;
    let missing_bytes = content.limit();
    if missing_bytes > 0 {
        return Err(io::Error::other(format!("{path:?} is shorter than announced")));
    }
    Ok(())
}

fn file_mode(is_executable: bool) -> u32 {
    if is_executable {
        0o700
    } else {
        0o600
    }
}

/// Calls `visit` with the path, `file` and content of each entry. `file` has the same meaning as in `append`.
fn each_entry(
    archive: impl Read,
    mut visit: impl FnMut(&Path, Option<(u64, bool)>, &mut dyn Read) -> io::Result<()>,
) -> io::Result<()> {
    let invalid = |error| io::Error::other(format!("the upload is no uncompressed tar archive: {error}"));
    for entry in Archive::new(archive).entries()? {
        let mut entry = entry.map_err(invalid)?;
        let named = entry.path()?.into_owned();
        let refused = |why: &str| Err(io::Error::other(format!("the upload has {named:?}, which {why}")));
        let parts = named.components().filter(|part| *part != Component::CurDir);
        if !parts.clone().all(|part| matches!(part, Component::Normal(_))) {
            return refused("leads out of its folder");
        }
        let file = match entry.header().entry_type() {
            EntryType::Regular => {
                let mode = entry.header().mode()?;
                let is_executable = mode & 0o100 != 0;
                Some((entry.size(), is_executable))
            }
            EntryType::Directory => None,
            // `git archive` writes such a header.
            EntryType::XGlobalHeader => continue,
            _ => {
                return refused("is neither a file nor a folder; `tar --dereference --hard-dereference` replaces links")
            }
        };
        let path: PathBuf = parts.collect();
        if !path.as_os_str().is_empty() {
            visit(&path, file, &mut entry)?;
        }
    }
    Ok(())
}

/// Writes the package for an upload.
pub(super) fn write(upload: impl Read, launch: &Launch, to: &mut dyn Write) -> io::Result<()> {
    let mut package = Builder::new(to);
    let mut entries = 0;
    let mut bytes = 0_u64;
    each_entry(upload, |path, file, content| {
        entries += 1;
        if let Some((file_bytes, _)) = file {
            bytes = bytes.saturating_add(file_bytes);
        }
        if entries > ENTRIES_MAX || bytes > UPLOAD_BYTES_MAX {
            return Err(too_large());
        }
        append(&mut package, path, file, content)
    })?;
    let random = actinic_actors_wire::net::proof::random::<16>()?;
    let text = serde_json::to_vec(&(launch, random))?;
    let is_executable = false;
    append(&mut package, LAUNCH.as_ref(), Some((text.len() as u64, is_executable)), &text[..])?;
    package.finish()
}

/// Writes a copy of a package with `driver` added.
pub(super) fn write_with_driver(package: &Path, driver: &Path, to: &mut dyn Write) -> io::Result<()> {
    let mut copy = Builder::new(to);
    let original = File::open(package)?;
    each_entry(original, |path, file, content| append(&mut copy, path, file, content))?;
    let driver = File::open(driver)?;
    let metadata = driver.metadata()?;
    let is_executable = true;
    append(&mut copy, DRIVER.as_ref(), Some((metadata.len(), is_executable)), driver)?;
    copy.finish()
}

/// Unpacks a package into a new folder.
pub(in crate::node) fn unpack(package: &Path, folder: &Path) -> io::Result<()> {
    let archive = File::open(package)?;
    each_entry(io::BufReader::new(archive), |path, file, content| {
        let path = match path.strip_prefix(SYSTEM_LIBRARIES) {
            Ok(name) if is_system_library(name.as_os_str()) => return Ok(()),
            Ok(name) => Path::new(LIBRARIES).join(name),
            Err(_) => path.to_owned(),
        };
        unpack_entry(folder, &path, file, content)
            .map_err(|error| io::Error::new(error.kind(), format!("cannot unpack {path:?}: {error}")))
    })?;
    fs::write(folder.join(UNPACKED), "")
}

fn unpack_entry(folder: &Path, path: &Path, file: Option<(u64, bool)>, content: &mut dyn Read) -> io::Result<()> {
    let target = folder.join(path);
    let Some((_, is_executable)) = file else { return make_folder(&target) };
    make_folder(target.parent().unwrap_or(folder))?;
    let mode = file_mode(is_executable);
    let mut output = File::options().write(true).create(true).truncate(true).mode(mode).open(&target)?;
    io::copy(content, &mut output).map(drop)
}

fn make_folder(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

/// Whether a file in `folder` is unchanged since the package was unpacked.
pub(super) fn is_original(folder: &Path, file: &Path) -> bool {
    let changed = |path: &Path| fs::metadata(path).map(|meta| (meta.ctime(), meta.ctime_nsec())).ok();
    let Some(changed_at) = changed(&folder.join(file)) else { return false };
    let Some(unpacked_at) = changed(&folder.join(UNPACKED)) else { return false };
    changed_at <= unpacked_at
}

pub(super) fn launch_in(folder: &Path) -> io::Result<Launch> {
    let text = fs::read(folder.join(LAUNCH))?;
    let (launch, _): (Launch, [u8; 16]) = serde_json::from_slice(&text)?;
    Ok(launch)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An archive with one entry that announces `bytes` and has no content. The name of the entry is not checked.
    fn archive(name: &str, kind: EntryType, bytes: u64) -> Vec<u8> {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_entry_type(kind);
        header.set_size(bytes);
        header.set_mode(0o4777);
        header.set_cksum();
        [&header.as_bytes()[..], &[0; 1_024]].concat()
    }

    fn refusal(upload: &[u8]) -> String {
        write(upload, &Launch::default(), &mut io::sink()).unwrap_err().to_string()
    }

    #[test]
    fn an_upload_cannot_leave_its_folder_or_exceed_the_limit() {
        for name in ["../escaped", "/tmp/escaped", "a/../../escaped"] {
            assert!(refusal(&archive(name, EntryType::Regular, 0)).contains("leads out of its folder"), "{name}");
        }
        for kind in [EntryType::Symlink, EntryType::Link, EntryType::Fifo, EntryType::Char] {
            assert!(refusal(&archive("odd", kind, 0)).contains("neither a file nor a folder"), "{kind:?}");
        }
        assert!(refusal(&archive("huge", EntryType::Regular, UPLOAD_BYTES_MAX + 1)).contains("at most 4 GiB"));
        assert!(refusal(&archive("cut", EntryType::Regular, 4_096)).contains("shorter than announced"));
        assert!(refusal(&[0x1f; 2_048]).contains("no uncompressed tar archive"));
    }

    #[test]
    fn an_unpacked_file_is_private_and_the_launch_is_the_requested_one() {
        let root = tempfile::tempdir().unwrap();
        let package = root.path().join("package");
        let folder = root.path().join("folder");
        let launch = Launch { command: vec!["./a".into()], ..Launch::default() };
        let header_of_a = &archive("./a", EntryType::Regular, 0)[..512];
        let upload = [header_of_a, &archive(LAUNCH, EntryType::Regular, 0)].concat();
        write(&upload[..], &launch, &mut File::create(&package).unwrap()).unwrap();
        unpack(&package, &folder).unwrap();
        assert_eq!(fs::metadata(folder.join("a")).unwrap().mode() & 0o7777, 0o700);
        assert_eq!(launch_in(&folder).unwrap(), launch);
        assert!(is_original(&folder, "a".as_ref()) && !is_original(&folder, "b".as_ref()));
    }
}
