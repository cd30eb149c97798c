//! Earlier versions of a table's folder. The next write converts them.
//!
//! The manifest of version 2 records no garbage: any uncommitted file with the table's id is garbage. Version 1 has marker files in place
//! of a manifest:
//!
//! | file | content |
//! |---|---|
//! | `_plan` | the ending of the last write's files, a hash of its inputs and steps, and the number of earlier writes if there were any |
//! | `_program` | a hash of the executable, if the pipeline has functions |
//! | `_SUCCESS` | nothing; the last write is complete |

use super::{Commit, Manifest, Name, OpenWrite};
use crate::{store::Location, Result};

pub(crate) const PLAN: &str = "_plan";
pub(crate) const PROGRAM: &str = "_program";
/// Other tools wait for this file, so every version writes it.
pub(crate) const SUCCESS: &str = "_SUCCESS";
/// The token for an open write that an earlier release has begun.
pub(crate) const TOKEN: &str = "released";
/// The prefix of the first write of any table in these versions.
pub(super) const FIRST_PREFIX: &str = "part-";

impl Manifest {
    /// A write of version 2 has removed all garbage before it has written `_SUCCESS`. So only a folder without that file has garbage.
    pub(super) fn convert_version_2(&mut self, folder: &Location) -> Result<()> {
        let Some(id) = self.id.take() else { return Ok(()) };
        if folder.join(SUCCESS).read()?.is_some() {
            self.garbage.discarded.clear();
        } else {
            self.garbage.discarded.extend((0..self.next_write).map(|write| Name::prefix(write, id)));
        }
        Ok(())
    }
}

pub(crate) struct Marks {
    plan: String,
    pub(crate) is_complete: bool,
}

fn text_of(folder: &Location, name: &str) -> Result<Option<String>> {
    let content = folder.join(name).read()?;
    Ok(content.map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned()))
}

fn with_name(path: &str) -> Option<(&str, Name<'_>)> {
    let name = Name::parse(path)?;
    Some((path, name))
}

impl Marks {
    /// Load the marks before the manifest: a writer removes the marks after it has stored the manifest.
    pub(crate) fn load(folder: &Location) -> Result<Option<Self>> {
        let Some(plan) = text_of(folder, PLAN)? else { return Ok(None) };
        let success = folder.join(SUCCESS).read()?;
        Ok(Some(Self { plan, is_complete: success.is_some() }))
    }

    /// Builds the equivalent manifest. `paths` are the files of this table, excluding the files of nested tables.
    pub(crate) fn manifest(&self, paths: &[&str]) -> Manifest {
        let mut words = self.plan.split_whitespace();
        let ending = words.next().unwrap_or_default();
        let hash = words.next().unwrap_or_default();
        // Writes are numbered from 0, so the number of the last write is the count of earlier writes.
        let last_write: u64 = words.next().and_then(|count| count.parse().ok()).unwrap_or(0);
        let complete_writes = if self.is_complete { last_write + 1 } else { last_write };
        let names = || paths.iter().copied().filter_map(with_name);
        let has_others = false;
        let mut manifest = Manifest { next_write: last_write + 1, ..Manifest::new(has_others) };
        if complete_writes > 0 {
            let committed = names().filter(|(_, name)| name.write < complete_writes);
            let files = committed.map(|(path, _)| path.to_owned()).collect();
            manifest.commits.push(Commit { files, ..Commit::default() });
        }
        if !self.is_complete {
            let has_plain_prefix = last_write == 0 && names().any(|(_, name)| name.prefix == FIRST_PREFIX);
            let id = u128::from_str_radix(hash, 16).unwrap_or(0) as u32;
            let prefix = if has_plain_prefix { FIRST_PREFIX.to_owned() } else { Name::prefix(last_write, id) };
            let abandoned = names().filter(|(_, name)| name.write == last_write && name.prefix != prefix);
            manifest.garbage.replaced.extend(abandoned.map(|(path, _)| path.to_owned()));
            let plan = format!("{ending} {hash}");
            manifest.open.push(OpenWrite { token: TOKEN.to_owned(), prefix, plan, ..OpenWrite::default() });
        }
        manifest
    }
}
