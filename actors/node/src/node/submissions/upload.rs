//! Collects the files of an upload on the machine of a tool: a working folder, a program, and its shared libraries.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
};

use super::package::{self, ENTRIES_MAX, LIBRARIES, PROGRAMS, SYSTEM_LIBRARIES, UPLOAD_BYTES_MAX};

/// The files and folders to upload.
#[derive(Default)]
pub struct Upload {
    /// For each entry, its path in the archive and its path on this machine.
    entries: Vec<(PathBuf, PathBuf)>,
    bytes: u64,
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> io::Error + '_ {
    move |error| io::Error::new(error.kind(), format!("cannot upload {}: {error}", path.display()))
}

/// A name, a path or a pattern to leave out.
struct Exclusion<'a> {
    given: &'a Path,
    pattern: Option<glob::Pattern>,
    /// The absolute form of `given`, if `given` can be resolved from the current folder.
    real: Option<PathBuf>,
    has_matched: bool,
}

impl<'a> Exclusion<'a> {
    fn new(given: &'a Path) -> Self {
        let relative = given.strip_prefix(".").unwrap_or(given);
        let pattern = relative.to_str().and_then(|text| glob::Pattern::new(text.trim_end_matches('/')).ok());
        let real = if let Some(parent) = given.parent()
            && let Some(name) = given.file_name()
            && let Ok(real_parent) = parent.canonicalize()
        {
            Some(real_parent.join(name))
        } else {
            None
        };
        Self { given, pattern, real, has_matched: false }
    }

    /// Returns whether the exclusion matches an entry, and records a match in `has_matched`.
    /// `path` is the entry's path in the archive, and `source` is its path on this machine.
    fn matches(&mut self, path: &Path, source: &Path) -> bool {
        let name = Path::new(path.file_name().unwrap_or_default());
        let options = glob::MatchOptions { require_literal_separator: true, ..glob::MatchOptions::new() };
        let fits = |text: &Path| self.pattern.as_ref().is_some_and(|pattern| pattern.matches_path_with(text, options));
        let relative = self.given.strip_prefix(".").unwrap_or(self.given);
        let is_path = relative == path || fits(path);
        let may_be_name_pattern = !self.given.starts_with(".");
        let is_name = self.given == name || (may_be_name_pattern && fits(name));
        let matches = is_path || is_name || self.real.as_deref() == Some(source);
        self.has_matched |= matches;
        matches
    }
}

impl Upload {
    /// Lists `folder` without the names, paths and patterns in `excluded`. If `program` is the path of a file, the file is added, and
    /// `program` is changed to the file's path on the cluster.
    ///
    /// # Errors
    /// If a file cannot be read, or the upload is too large.
    pub fn collect(folder: Option<&Path>, excluded: &[PathBuf], program: &mut OsString) -> io::Result<Self> {
        let mut upload = Self::default();
        let folder = match folder {
            Some(folder) => Some(folder.canonicalize().map_err(unreadable(folder))?),
            None => None,
        };
        if let Some(folder) = &folder {
            let mut excluded: Vec<Exclusion<'_>> = excluded.iter().map(|given| Exclusion::new(given)).collect();
            upload.add_folder(Path::new(""), folder, &mut excluded, &mut Vec::new())?;
            for unused in excluded.iter().filter(|exclusion| !exclusion.has_matched) {
                let given = unused.given.display();
                let folder = folder.display();
                actinic_actors_base::report::warn(&format!("the exclusion `{given}` matches nothing in {folder}"));
            }
        }
        let given = PathBuf::from(&*program);
        // A name alone is looked up on the node, as is an absolute path that this machine lacks.
        let is_name_alone = given.components().count() < 2;
        if is_name_alone || (given.is_absolute() && !given.exists()) {
            return Ok(upload);
        }
        let in_folder = folder.as_ref().map(|folder| folder.join(&given)).filter(|path| path.is_file());
        let source = in_folder.unwrap_or(given);
        let real = source.canonicalize().map_err(unreadable(&source))?;
        let listed =
            upload.entries.iter().find(|(_, listed_source)| *listed_source == real || *listed_source == source);
        let path = match listed {
            Some((path, _)) => path.clone(),
            None => {
                let path = Path::new(PROGRAMS).join(source.file_name().unwrap_or_default());
                upload.add(path.clone(), &real)?;
                path
            }
        };
        *program = Path::new(".").join(path).into();
        for (name, library) in libraries_of(&real)? {
            let folder = if package::is_in_system(&library) { SYSTEM_LIBRARIES } else { LIBRARIES };
            upload.add(Path::new(folder).join(name), &library)?;
        }
        Ok(upload)
    }

    fn add(&mut self, path: PathBuf, source: &Path) -> io::Result<()> {
        let meta = fs::metadata(source).map_err(unreadable(source))?;
        if meta.is_file() {
            self.bytes += meta.len();
        }
        self.entries.push((path, source.to_owned()));
        if self.bytes > UPLOAD_BYTES_MAX || self.entries.len() > ENTRIES_MAX {
            return Err(package::too_large());
        }
        Ok(())
    }

    /// `above` has the enclosing folders, so that a link that leads back to one of them is skipped.
    fn add_folder(
        &mut self,
        path: &Path,
        source: &Path,
        excluded: &mut [Exclusion<'_>],
        above: &mut Vec<PathBuf>,
    ) -> io::Result<()> {
        let real = source.canonicalize()?;
        above.push(real);
        for entry in fs::read_dir(source).map_err(unreadable(source))? {
            let name = entry?.file_name();
            let path = path.join(&name);
            let source = source.join(&name);
            let mut is_excluded = false;
            // The loop does not stop at the first match, since `matches` also records that an exclusion was used.
            for exclusion in excluded.iter_mut() {
                is_excluded |= exclusion.matches(&path, &source);
            }
            // Cargo marks its folder `target` as a cache.
            if name == ".git" || is_excluded || source.join("CACHEDIR.TAG").exists() {
                continue;
            }
            if source.is_symlink() && !source.exists() {
                let error = io::Error::other("the link leads nowhere; leave it out with --exclude");
                return Err(unreadable(&source)(error));
            }
            if source.is_file() {
                self.add(path, &source)?;
            } else if source.is_dir() {
                let real = source.canonicalize()?;
                if above.contains(&real) {
                    continue;
                }
                self.add(path.clone(), &source)?;
                self.add_folder(&path, &source, excluded, above)?;
            }
        }
        above.pop();
        Ok(())
    }

    /// Writes the tar archive.
    ///
    /// # Errors
    /// An I/O error.
    pub fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        let mut archive = tar::Builder::new(to);
        for (path, source) in &self.entries {
            let file = File::open(source).map_err(unreadable(source))?;
            let meta = file.metadata()?;
            let is_executable = meta.mode() & 0o100 != 0;
            let as_file = if meta.is_file() { Some((meta.len(), is_executable)) } else { None };
            package::append(&mut archive, path, as_file, file)?;
        }
        archive.finish()
    }
}

/// The shared libraries that the loader finds for a program, by their names. A script, or a program of another system, has none.
fn libraries_of(program: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let listing = match Command::new("ldd").arg(program).output() {
        Ok(output) => String::from_utf8_lossy(&output.stdout).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let library = |line: &str| {
        let (name, found) = line.trim().split_once(" => ")?;
        let (path, _address) = found.rsplit_once(" (")?;
        if name.contains('/') || path.is_empty() || belongs_to_machine(name) {
            return None;
        }
        Some((name.to_owned(), path.into()))
    };
    Ok(listing.lines().filter_map(library).collect())
}

/// Whether a library must match the loader or the kernel of its machine.
fn belongs_to_machine(name: &str) -> bool {
    let stem = name.split_once(".so").map_or(name, |(stem, _)| stem);
    ["libc", "libm", "libdl", "libpthread", "librt", "libutil", "libresolv", "libcuda"].contains(&stem)
        || stem.starts_with("libnvidia-")
}
