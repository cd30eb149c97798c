//! Version 1 of a table's folder, which has marker files in place of a manifest. The next write gives the folder a manifest.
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
    pub(crate) fn manifest(&self, folder: &Location, paths: &[&str]) -> Result<Manifest> {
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
            let has_plain_prefix = last_write == 0 && names().any(|(_, name)| name.prefix == Name::prefix(0, None));
            let id = if has_plain_prefix {
                None
            } else {
                let hash_value = u128::from_str_radix(hash, 16).unwrap_or(0);
                Some(hash_value as u32)
            };
            let prefix = Name::prefix(last_write, id);
            let abandoned = names().filter(|(_, name)| name.write == last_write && name.prefix != prefix);
            for (_, name) in abandoned {
                manifest.discard(name.prefix);
            }
            let program = text_of(folder, PROGRAM)?.unwrap_or_default();
            manifest.open.push(OpenWrite {
                token: TOKEN.to_owned(),
                prefix,
                plan: format!("{ending} {hash}"),
                program,
            });
        }
        Ok(manifest)
    }
}
