//! `actinic backup` and `actinic restore`.

use std::{
    io::{IsTerminal, Write as _},
    path::PathBuf,
};

use actinic::cluster::{self, Backup, BackupSummary};
use clap::Args;

use crate::{any_node, output, status::plain, Outcome, Which};

#[derive(Args)]
pub(crate) struct Save {
    /// The file, or - for standard output. An earlier backup of this cluster is replaced once the new one is complete.
    file: PathBuf,
    /// Checks an existing backup instead, and prints what it contains.
    #[arg(long)]
    verify: bool,
    #[command(flatten)]
    which: Which,
}

#[derive(Args)]
pub(crate) struct Restore {
    /// One backup (- for standard input), or the --gcs-folder of one or more stopped nodes. They do not change.
    #[arg(required = true)]
    source: Vec<PathBuf>,
    /// A new or empty folder for the head of the new cluster.
    #[arg(long, value_name = "FOLDER")]
    gcs_folder: PathBuf,
}

fn input_path(path: PathBuf) -> PathBuf {
    if path.as_os_str() == "-" {
        "/dev/stdin".into()
    } else {
        path
    }
}

/// Prints the warnings of a backup, and returns a line about its contents.
fn report(summary: &BackupSummary) -> String {
    for warning in &summary.warnings {
        eprintln!("actinic: warning: {}", plain(warning));
    }
    let age = match summary.taken_at {
        Some(taken_at) => {
            let micros = taken_at.elapsed().unwrap_or_default().as_micros() as f64;
            format!(" as it was {} ago", output::duration(micros))
        }
        None => String::new(),
    };
    let BackupSummary { rows, executables, .. } = summary;
    let size = output::bytes(summary.bytes as f64);
    format!("cluster {:.8}{age} (rows: {rows}, executables: {executables}, size: {size})", plain(&summary.cluster))
}

pub(crate) fn save(save: Save) -> Outcome {
    if save.verify {
        let summary = cluster::verify_backup(input_path(save.file))?;
        say!("the checksum matches: {}", report(&summary));
        return Ok(());
    }
    let tls_files = save.which.certificates.files()?;
    let mut backup = match save.which.remote_address()? {
        Some(address) => {
            let token = save.which.token()?;
            Backup::of(address).token(token.unwrap_or_default())
        }
        None => {
            let card = any_node(&save.which)?.card;
            if card.token.is_empty() && tls_files.is_none() {
                return Err(
                    "this cluster uses certificates of your own; pass --tls-ca, --tls-cert and --tls-key".into()
                );
            }
            Backup::of(card.address).token(card.token)
        }
    };
    if let Some(files) = tls_files {
        backup = backup.tls_files(files);
    }
    if save.file.as_os_str() == "-" {
        if std::io::stdout().is_terminal() {
            return Err("a backup is binary; redirect the output, or name a file".into());
        }
        let summary = backup.write_to(std::io::stdout().lock())?;
        eprintln!("written: {}", report(&summary));
    } else {
        let summary = backup.save(&save.file)?;
        say!("written to {}: {}", save.file.display(), report(&summary));
    }
    Ok(())
}

pub(crate) fn restore(restore: &Restore) -> Outcome {
    let sources: Vec<PathBuf> = restore.source.iter().cloned().map(input_path).collect();
    let summary = cluster::restore(&sources, &restore.gcs_folder)?;
    say!("restored: {}", report(&summary));
    say!(
        "start the new cluster without the old token: actinic start --head --listen IP:PORT --gcs-folder {}",
        restore.gcs_folder.display()
    );
    say!("it has one shard, unless you add --gcs-shards");
    say!("other nodes join it with empty folders, and with its new `actinic token` or your own certificates");
    say!("with --heads, keep the command and the token, and empty the folders of the other heads");
    Ok(())
}
