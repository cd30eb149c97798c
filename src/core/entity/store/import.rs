//! Reads an export, and writes its rows.
//!
//! Invariant: the whole input is checked before the storage is opened.

use std::io::Read;

use actinic_actors::entities::{
    core::ledger::epoch_in,
    export::{
        invalid::InvalidPart,
        json::{Json, Parser},
    },
};
use actinic_actors::sorted::SortedMap;

use super::{
    copy::Target,
    export::FORMAT,
    lines::{Fields, Record},
    Store, TABLES_OF_ENTITIES,
};
pub use crate::error::families::ImportError;
use crate::{
    entity::record::rows::{self, Change, PARTITIONS, STATE},
    error::{Error, Result},
    storage::{successor, StorageError, StorageUrl},
};

/// The size after which a commit takes no further record.
const COMMIT_BYTES: usize = 16 << 20;

/// What [`Store::import`] has written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Imported {
    /// The number of records.
    pub records: u64,
    /// The number of entities that had no stored state. After a repair, any number but 0 indicates a mistyped class or key.
    pub new_entities: u64,
}

fn is_snapshot(key: &[u8]) -> bool {
    key.starts_with(STATE) && rows::number_of(key) == Some(0)
}

fn fault(line: usize, cause: impl Into<String>) -> ImportError {
    ImportError { line, cause: cause.into() }
}

/// Decodes UTF-8, or UTF-16 as PowerShell writes it.
fn text_of(bytes: Vec<u8>) -> Result<String, ImportError> {
    // Without a byte order mark, the position of the first character's zero byte shows the byte order.
    let decode_unit = match bytes[..] {
        [0xFF, 0xFE, ..] | [1..=255, 0, ..] => u16::from_le_bytes,
        [0xFE, 0xFF, ..] | [0, 1..=255, ..] => u16::from_be_bytes,
        _ => return text_of_utf8(bytes),
    };
    let (units, _) = bytes.as_chunks();
    let mut text = String::new();
    for letter in char::decode_utf16(units.iter().copied().map(decode_unit)) {
        let Ok(letter) = letter else {
            let line = text.split('\n').count();
            return Err(fault(line, "it is not valid UTF-16"));
        };
        text.push(letter);
    }
    Ok(text)
}

fn text_of_utf8(bytes: Vec<u8>) -> Result<String, ImportError> {
    String::from_utf8(bytes).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.split(|byte| *byte == b'\n').count();
        fault(line, "it is not UTF-8; save the file with that encoding")
    })
}

#[derive(Default)]
struct Input {
    /// The records with their line numbers, keyed by partition and first key.
    records: SortedMap<(u16, Vec<u8>), (usize, Record)>,
    is_whole: bool,
    /// The digest in the last line of a whole export.
    digest: Option<Vec<u8>>,
}

impl Input {
    fn parse(text: &str) -> Result<Self, ImportError> {
        let mut parser =
            Parser::new(text.trim_start_matches('\u{feff}')).map_err(|(line, cause)| fault(line, cause))?;
        let mut input = Self::default();
        let mut last_line = 1;
        while let Some((line, record)) = parser.next_record() {
            let record = record.map_err(|cause| fault(line, cause))?;
            input.add(line, &record).map_err(|invalid| fault(line, invalid.to_string()))?;
            last_line = line;
        }
        if input.is_whole && input.digest.is_none() {
            return Err(fault(last_line, "the export is cut off, since its last record is not of the kind `end`"));
        }
        if !input.is_whole && input.records.is_empty() {
            return Err(fault(last_line, "the input has no records"));
        }
        Ok(input)
    }

    fn add(&mut self, line: usize, json: &Json) -> Result<(), InvalidPart> {
        const NOT_WHOLE: &str =
            "this record belongs to a whole export, which begins with a record of the kind `namespace`";
        let mut fields = Fields::of(json)?;
        let kind = fields.kind()?;
        if self.digest.is_some() {
            return Err("a record follows the end of the export".into());
        }
        match kind {
            "namespace" => {
                if self.is_whole || !self.records.is_empty() {
                    return Err("a whole export must begin the input; import one export at a time".into());
                }
                let format: u32 = fields.read("format", Json::to_integer)?;
                if format != FORMAT {
                    let cause = format!(
                        "it has format {format}, and this build reads format {FORMAT}; use a newer version of Actinic"
                    );
                    return Err(cause.into());
                }
                self.is_whole = true;
            }
            "end" => {
                if !self.is_whole {
                    return Err(NOT_WHOLE.into());
                }
                let digest = fields.read("digest", Json::to_bytes)?;
                self.digest = Some(digest);
            }
            _ => {
                let all_fields = Fields::of(json)?;
                let record = Record::of_line(all_fields)?;
                let (first_key, _) = &record.rows[0];
                // Messages and receipts are valid only as a complete set, so they need a whole export.
                if !self.is_whole && !TABLES_OF_ENTITIES.iter().any(|table| first_key.starts_with(table)) {
                    return Err(NOT_WHOLE.into());
                }
                let place = (record.partition, first_key.clone());
                let replaced = self.records.insert(place, (line, record));
                if let Some((former, _)) = replaced {
                    return Err(format!("line {former} has a record with the same key").into());
                }
            }
        }
        Ok(())
    }

    /// Checks that the records fit into the storage, and counts them.
    fn examine(&self, store: &Store, is_vacant: bool) -> Result<Imported> {
        let limit = store.storage.write_bytes_max();
        let mut new_entities = 0;
        for ((partition, key), (line, record)) in &self.records {
            if record.rows.iter().any(|(_, value)| value.len() > limit) {
                return Err(fault(*line, format!("it exceeds the {limit} bytes that this storage allows")).into());
            }
            if !is_snapshot(key) {
                continue;
            }
            if is_vacant {
                new_entities += 1;
                continue;
            }
            let stored = store.storage.scan(*partition, key.as_slice()..successor(key).as_slice(), 1)?;
            if stored.rows.is_empty() {
                new_entities += 1;
            }
        }
        Ok(Imported { records: self.records.len() as u64, new_entities })
    }
}

impl Store {
    /// Writes the records of an export into a namespace of a stopped service, to repair or to restore it.
    ///
    /// An export has one JSON object per line. The records of a class or an entity replace the stored records with the same key. A
    /// [whole export](Store::export) replaces the namespace, which must be empty, or unchanged since that export.
    ///
    /// # Examples
    /// ```rust,standalone_crate
    /// use actinic::{entity::{Store, StoredAddress}, prelude::*};
    /// # #[remote(durable)]
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Cart { items: Vec<String> }
    /// # #[remote]
    /// # impl Cart {
    /// #     fn new(_customer: String) -> Self { Self { items: Vec::new() } }
    /// #     fn add(&mut self, item: String) { self.items.push(item); }
    /// #     fn items(&self) -> Vec<String> { self.items.clone() }
    /// # }
    /// # let folder = tempfile::tempdir()?;
    /// # let url = format!("folder:{}/old", folder.path().display());
    /// # let new_url = format!("folder:{}/new", folder.path().display());
    ///
    /// // `Cart` is a durable entity with a list of items.
    /// let rt = Runtime::builder().storage(&url).init()?;
    /// rt.get(Cart::of("ada").add("tae"))?;
    /// rt.shutdown();
    ///
    /// let mut exported = Vec::new();
    /// Store::open(&url, "default")?.export_entity(&StoredAddress::new("Cart", &"ada")?, &mut exported)?;
    /// let repaired = String::from_utf8_lossy(&exported).replace("tae", "tea");
    /// let imported = Store::import(&url, "default", repaired.as_bytes())?;
    /// assert_eq!(imported.records, 1);
    /// assert_eq!(imported.new_entities, 0); // so the class and the key were not mistyped
    ///
    /// // Move to another storage, and start there.
    /// Store::copy(&url, &new_url, "default")?;
    /// let rt = Runtime::builder().storage(&new_url).init()?;
    /// assert_eq!(rt.get(Cart::of("ada").items())?, ["tea"]);
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// An import holds its whole input in memory. It does not check a state against its class, so a runtime may later fail to load a
    /// wrong state. If an import is interrupted, run it again.
    ///
    /// # Errors
    /// [`Error::Import`] for a fault in the input; nothing is written then. Other errors if a runtime uses the namespace, the namespace has
    /// changed since a whole export, or the storage fails.
    pub fn import(url: &str, namespace: &str, mut input: impl Read) -> Result<Imported> {
        let mut bytes = Vec::new();
        input.read_to_end(&mut bytes)?;
        let text = text_of(bytes)?;
        let input = Input::parse(&text)?;
        drop(text);
        if input.is_whole {
            Self::replace_namespace(&StorageUrl::from(url.to_owned()), namespace, input)
        } else {
            Self::open_stopped(url, namespace)?.replace_records(input)
        }
    }

    fn replace_namespace(url: &StorageUrl, namespace: &str, input: Input) -> Result<Imported> {
        let store = Self::open_target(url, namespace)?;
        let is_vacant = store.is_vacant()?;
        if !is_vacant {
            let digest = store.digest()?;
            if input.digest != Some(digest) {
                let hint = "this namespace has other rows than at the export; import into an empty one, or only a class or an entity";
                return Err(StorageError::new(url, hint).into());
            }
        }
        let imported = input.examine(&store, is_vacant)?;
        let mut used_epochs = vec![0; PARTITIONS.into()];
        for (sender, epoch) in input.records.keys().filter_map(|(partition, key)| epoch_in(*partition, key)) {
            let latest_epoch = &mut used_epochs[usize::from(sender)];
            *latest_epoch = epoch.max(*latest_epoch);
        }
        let records = input.records.into_values().map(|(_, record)| record);
        let rows = records.flat_map(|record| {
            let partition = record.partition;
            record.rows.into_iter().map(move |row| (partition, row))
        });
        let target = Target::claim(&store, &used_epochs)?;
        target.fill(rows.map(Ok::<_, Error>))?;
        Ok(imported)
    }

    fn replace_records(&self, input: Input) -> Result<Imported> {
        let is_vacant = false;
        let imported = input.examine(self, is_vacant)?;
        let target = Target::claim(self, &[])?;
        let mut changes = Vec::new();
        let mut bytes = 0;
        for ((partition, key), (_, record)) in input.records {
            let record_start = changes.len();
            if is_snapshot(&key) {
                changes.push((partition, Change::Delete(rows::starting_with(rows::owner_of(&key)))));
            }
            changes.extend(record.rows.into_iter().map(|(key, value)| (partition, Change::Put(key, value))));
            let changes_of_record = &changes[record_start..];
            bytes += changes_of_record.iter().map(|(_, change)| change.size_bytes()).sum::<usize>();
            if bytes >= COMMIT_BYTES {
                target.write(std::mem::take(&mut changes))?;
                bytes = 0;
            }
        }
        target.write(changes)?;
        Ok(imported)
    }
}
