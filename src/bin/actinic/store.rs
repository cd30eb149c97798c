//! `actinic store`.

use std::io::{BufWriter, Write as _};

use actinic::entity::Store;
use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::Value;

use crate::{status::plain, Outcome};

#[derive(Args)]
pub(crate) struct StoreCommand {
    /// The URL of the storage.
    #[arg(long, global = true, env = "ACTINIC_STORAGE", hide_env_values = true, default_value = "folder:actinic-data")]
    storage: String,
    /// The namespace of the service.
    #[arg(long, global = true, default_value = "default")]
    namespace: String,
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Prints the stored entities.
    Entities {
        /// Only those of this class.
        class: Option<String>,
    },
    /// Prints one entity. Exits with 1 if it has no stored state.
    Get {
        class: String,
        /// A text, or JSON such as 7 or ["north",7].
        #[arg(allow_negative_numbers = true)]
        key: String,
    },
    /// Prints the messages that have not taken effect, with their failures.
    Messages,
    /// Prints the reminders.
    Reminders,
    /// Copies the namespace of a stopped service to an empty storage.
    Copy {
        /// The URL of that storage.
        to: String,
    },
}

fn print_lines(records: impl Iterator<Item = actinic::Result<impl Serialize>>) -> Outcome {
    let mut output = BufWriter::new(std::io::stdout().lock());
    for record in records {
        for letter in serde_json::to_string(&record?)?.chars() {
            // JSON leaves some characters as they are that steer a terminal.
            match letter < '\x7f' || plain(letter).starts_with(letter) {
                true => write!(output, "{letter}")?,
                false => write!(output, "\\u{:04x}", u32::from(letter))?,
            }
        }
        writeln!(output)?;
    }
    Ok(output.flush()?)
}

fn get(store: &Store, class: &str, key: &str) -> Outcome {
    let found = match (store.entity(class, &key)?, serde_json::from_str::<Value>(key)) {
        // The stored bytes of such a key depend on its Rust type.
        (None, Ok(key)) if key.is_array() || key.is_object() => store
            .entities(Some(class))
            .find(|entity| !entity.as_ref().is_ok_and(|entity| entity.key != key))
            .transpose()?,
        (None, Ok(key)) => store.entity(class, &key)?,
        (found, _) => found,
    };
    let found = found.ok_or("no such entity has a stored state; `actinic store entities` lists them")?;
    print_lines(std::iter::once(Ok(found)))
}

pub(crate) fn run(command: &StoreCommand) -> Outcome {
    let StoreCommand { storage, namespace, what } = command;
    let open = || Store::open(storage, namespace);
    match what {
        What::Entities { class } => print_lines(open()?.entities(class.as_deref())),
        What::Get { class, key } => get(&open()?, class, key),
        What::Messages => print_lines(open()?.messages()),
        What::Reminders => print_lines(open()?.reminders()),
        What::Copy { to } => {
            say!("copied {} rows", Store::copy(storage, to, namespace)?);
            Ok(())
        }
    }
}
