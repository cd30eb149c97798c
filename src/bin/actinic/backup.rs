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

fn input(path: PathBuf) -> PathBuf {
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
    let age = summary.taken_at.map(|at| at.elapsed().unwrap_or_default().as_micros() as f64);
    let age = age.map(|micros| format!(" as it was {} ago", output::duration(micros))).unwrap_or_default();
    let BackupSummary { rows, executables, .. } = summary;
    let size = output::bytes(summary.bytes as f64);
    format!("cluster {:.8}{age} (rows: {rows}, executables: {executables}, size: {size})", plain(&summary.cluster))
}

pub(crate) fn save(save: Save) -> Outcome {
    if save.verify {
        say!("the checksum matches: {}", report(&cluster::verify_backup(input(save.file))?));
        return Ok(());
    }
    let files = save.which.certificates.files()?;
    let backup = match save.which.remote_address()? {
        Some(address) => Backup::of(address).token(save.which.token()?.unwrap_or_default()),
        None => match any_node(&save.which)?.card {
            here if here.token.is_empty() && files.is_none() => {
                return Err(
                    "this cluster uses certificates of your own; pass --tls-ca, --tls-cert and --tls-key".into()
                );
            }
            here => Backup::of(here.address).token(here.token),
        },
    };
    let backup = files.into_iter().fold(backup, Backup::tls_files);
    if save.file.as_os_str() != "-" {
        say!("written to {}: {}", save.file.display(), report(&backup.save(&save.file)?));
    } else if std::io::stdout().is_terminal() {
        return Err("a backup is binary; redirect the output, or name a file".into());
    } else {
        eprintln!("written: {}", report(&backup.write_to(std::io::stdout().lock())?));
    }
    Ok(())
}

pub(crate) fn restore(restore: &Restore) -> Outcome {
    let sources: Vec<PathBuf> = restore.source.iter().cloned().map(input).collect();
    say!("restored: {}", report(&cluster::restore(&sources, &restore.gcs_folder)?));
    say!(
        "start the new cluster without the old token: actinic start --head --listen IP:PORT --gcs-folder {}",
        restore.gcs_folder.display()
    );
    say!("it has one shard, unless you add --gcs-shards");
    say!("other nodes join it with empty folders, and with its new `actinic token` or your own certificates");
    say!("with --heads, keep the command and the token, and empty the folders of the other heads");
    Ok(())
}
