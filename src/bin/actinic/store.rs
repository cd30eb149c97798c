//! `actinic store`.

use std::{
    fs::File,
    io::{stdin, stdout, BufWriter, Write as _},
    path::PathBuf,
};

use actinic::entity::{Store, StoredAddress};
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::{status::plain, Fallible, Outcome};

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
        /// A text, a UUID, or JSON such as 7 or ["north",7].
        #[arg(allow_negative_numbers = true)]
        key: String,
    },
    /// Prints the messages that have not taken effect, with their failures.
    Messages,
    /// Prints the reminders.
    Reminders,
    /// Prints the runs of workflows, with their steps.
    Runs {
        /// Only those of this workflow.
        workflow: Option<String>,
        /// Only those with this status.
        #[arg(long, ignore_case = true, value_parser = ["not_started", "queued", "running", "stopped", "done", "failed", "cancelled"])]
        status: Option<String>,
    },
    /// Prints a class, an entity, or the whole namespace of a stopped service, in the exact form that `import` reads.
    Export {
        class: Option<String>,
        /// A text, a UUID, or JSON such as 7 or ["north",7].
        #[arg(allow_negative_numbers = true)]
        key: Option<String>,
    },
    /// Writes an export into the storage of a stopped service. An invalid file changes nothing.
    Import {
        /// The file, or - for the standard input.
        file: PathBuf,
    },
    /// Deletes the state and the reminders of an entity of a stopped service.
    Delete {
        class: String,
        /// A text, a UUID, or JSON such as 7 or ["north",7].
        #[arg(allow_negative_numbers = true)]
        key: String,
    },
    /// Removes all that is stored about an entity, also while the service runs: state, reminders, messages to it, and answers.
    Erase {
        class: String,
        /// A text, a UUID, or JSON such as 7 or ["north",7].
        #[arg(allow_negative_numbers = true)]
        key: String,
    },
    /// Gives a message that is set aside all its attempts again.
    Retry {
        /// Its id in `actinic store messages`.
        id: String,
    },
    /// Deletes a message that is set aside.
    Drop {
        /// Its id in `actinic store messages`.
        id: String,
    },
    /// Copies the namespace of a stopped service to an empty storage.
    Copy {
        /// The URL of that storage.
        to: String,
    },
}

fn print_lines(records: impl Iterator<Item = actinic::Result<impl Serialize>>) -> Outcome {
    let mut output = BufWriter::new(stdout().lock());
    for record in records {
        let record = record?;
        let line = serde_json::to_string(&record)?;
        for character in line.chars() {
            // JSON escapes the control characters below DEL (0x7f), but not the later ones, which can also control a terminal.
            let needs_escape = character >= '\x7f' && is_escaped_by_plain(character);
            if needs_escape {
                write!(output, "\\u{:04x}", u32::from(character))?;
            } else {
                write!(output, "{character}")?;
            }
        }
        writeln!(output)?;
    }
    Ok(output.flush()?)
}

fn is_escaped_by_plain(character: char) -> bool {
    !plain(character).starts_with(character)
}

const NO_ENTITY: &str = "no such entity has a stored state; `actinic store entities` lists them";
const NO_MESSAGE: &str = "no message with this id is set aside; `actinic store messages` lists them";

fn find(store: &Store, class: &str, key: &str) -> Fallible<StoredAddress> {
    let address = store.find(class, key)?;
    Ok(address.ok_or(NO_ENTITY)?)
}

fn report(is_found: bool, if_found: &str, if_missing: &'static str) -> Outcome {
    if !is_found {
        return Err(if_missing.into());
    }
    say!("{if_found}");
    Ok(())
}

fn import(command: &StoreCommand, file: &std::path::Path) -> Outcome {
    let imported = match file.to_str() {
        Some("-") => Store::import(&command.storage, &command.namespace, stdin().lock())?,
        _ => {
            let input = File::open(file).map_err(|error| format!("cannot open {}: {error}", file.display()))?;
            Store::import(&command.storage, &command.namespace, input)?
        }
    };
    say!("imported records: {}; entities that had no state: {}", imported.records, imported.new_entities);
    Ok(())
}

fn erase(store: &Store, class: &str, key: &str) -> Outcome {
    if let Some(entity) = store.find(class, key)? {
        store.erase(&entity)?;
        say!("erased the entity");
        return Ok(());
    }
    // No stored address shows the type of the key, so each address that the key can mean is erased.
    for entity in StoredAddress::readings(class, key) {
        store.erase(&entity)?;
    }
    Err("no such entity has a state or a reminder, so only its messages and answers were erased, if it had any".into())
}

fn print_runs(store: &Store, workflow: Option<&str>, status: Option<&str>) -> Outcome {
    let runs = store.runs().filter(|run| {
        // An error passes the filter, so that it is reported.
        let Ok(run) = run else { return true };
        let is_of_workflow = workflow.is_none_or(|name| name == run.workflow);
        let has_status = status.is_none_or(|status| status.eq_ignore_ascii_case(run.status));
        is_of_workflow && has_status
    });
    print_lines(runs)
}

pub(crate) fn run(command: &StoreCommand) -> Outcome {
    let StoreCommand { storage, namespace, what } = command;
    let open = || Store::open(storage, namespace);
    let open_stopped = || Store::open_stopped(storage, namespace);
    let open_stopped_or_running = || open_stopped().or_else(|_| open());
    match what {
        What::Entities { class } => {
            let store = open()?;
            print_lines(store.entities(class.as_deref()))
        }
        What::Get { class, key } => {
            let store = open()?;
            let address = find(&store, class, key)?;
            let entity = store.entity_at(&address)?;
            let entity = entity.ok_or(NO_ENTITY)?;
            print_lines(std::iter::once(Ok(entity)))
        }
        What::Messages => {
            let store = open()?;
            print_lines(store.messages())
        }
        What::Reminders => {
            let store = open()?;
            print_lines(store.reminders())
        }
        What::Runs { workflow, status } => {
            let store = open()?;
            print_runs(&store, workflow.as_deref(), status.as_deref())
        }
        What::Export { class: None, .. } => {
            let store = open_stopped()?;
            store.export(stdout().lock())?;
            Ok(())
        }
        What::Export { class: Some(class), key: None } => {
            let store = open()?;
            let exported = store.export_class(class, stdout().lock())?;
            if exported == 0 {
                return Err(NO_ENTITY.into());
            }
            Ok(())
        }
        What::Export { class: Some(class), key: Some(key) } => {
            let store = open()?;
            let address = find(&store, class, key)?;
            store.export_entity(&address, stdout().lock())?;
            Ok(())
        }
        What::Import { file } => import(command, file),
        What::Delete { class, key } => {
            let store = open_stopped()?;
            let address = find(&store, class, key)?;
            let is_found = store.delete(&address)?;
            report(is_found, "deleted the entity", NO_ENTITY)
        }
        What::Erase { class, key } => {
            let store = open_stopped_or_running()?;
            erase(&store, class, key)
        }
        What::Retry { id } => {
            let store = open_stopped_or_running()?;
            let is_found = store.retry_message(id)?;
            report(is_found, "the service sends the message again, now or at its next start", NO_MESSAGE)
        }
        What::Drop { id } => {
            let store = open_stopped_or_running()?;
            let is_found = store.drop_message(id)?;
            report(is_found, "dropped the message", NO_MESSAGE)
        }
        What::Copy { to } => {
            let rows = Store::copy(storage, to, namespace)?;
            say!("copied {rows} rows");
            Ok(())
        }
    }
}
