//! An application with its own rusqlite and rustls. `scripts/publishable.sh sqlite_range` runs it with each end of the range.

use std::{path::Path, time::SystemTime};

use actinic::{cluster::Cluster, entity::Table, prelude::*, RuntimeBuilder};

const DOCUMENTS: u32 = 16;
const ROUNDS: i64 = 12;
/// All writes of a run fill the log of SQLite three times.
const DOCUMENT_BYTES: usize = 1 << 20;

#[remote(durable, table = documents())]
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Document {
    text: String,
    revision: i64,
    edited: Option<SystemTime>,
}

fn documents() -> Table<Document> {
    Table::<Document>::new("documents").column("revision", |own| own.revision).column("edited", |own| own.edited)
}

#[remote]
impl Document {
    fn new(_number: u32) -> Self {
        Self::default()
    }

    fn edit(&mut self) -> i64 {
        self.revision += 1;
        self.text = (self.revision % 10).to_string().repeat(DOCUMENT_BYTES);
        self.edited = Some(actinic::now());
        self.revision
    }
}

/// The line of docs/reference/features.md.
fn install_provider() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

#[allow(deprecated, reason = "many crates still call it")]
fn can_configure_tls() -> bool {
    std::panic::catch_unwind(rustls::ServerConfig::builder).is_ok()
}

/// A worker does not run `main`.
#[remote]
fn configure_tls_in_a_task() -> bool {
    install_provider();
    can_configure_tls()
}

/// Edits each document after `earlier_runs`, and checks the database with the application's own connection.
fn edit_documents(builder: RuntimeBuilder, folder: &Path, earlier_runs: i64) -> anyhow::Result<()> {
    let rt = builder.storage(format!("folder:{}", folder.display())).init()?;
    assert!(rt.get(configure_tls_in_a_task.remote())?);
    let last_revision = (earlier_runs + 1) * ROUNDS;
    for revision in earlier_runs * ROUNDS + 1..=last_revision {
        let edits: Vec<_> = (0..DOCUMENTS).map(|number| Document::of(number).edit()).collect();
        assert_eq!(rt.get(edits)?, [revision; DOCUMENTS as usize]);
    }
    let log_bytes = folder.join("default.sqlite-wal").metadata()?.len();
    assert!(log_bytes < 128 << 20, "the log has {log_bytes} bytes");

    let database = rusqlite::Connection::open(folder.join("default.sqlite"))?;
    let integrity: String = database.query_row("PRAGMA integrity_check", [], |row| row.get(0))?;
    assert_eq!(integrity, "ok");
    let count = "SELECT count(*) FROM documents WHERE revision = ? AND edited > datetime('now', '-1 hour')";
    let current: u32 = database.query_row(count, [last_revision], |row| row.get(0))?;
    assert_eq!(current, DOCUMENTS);
    Ok(())
}

fn main() -> anyhow::Result<()> {
    install_provider();
    let folder = tempfile::tempdir()?;
    edit_documents(Runtime::builder(), folder.path(), 0)?;
    let cluster = Cluster::local(2)?;
    edit_documents(Runtime::builder().address(cluster.address()), folder.path(), 1)?;
    assert!(can_configure_tls());
    println!("the application has passed with SQLite {}", rusqlite::version());
    Ok(())
}
