//! Runs one test on SQLite and on PostgreSQL, with a session of the user beside the service.

use actinic::prelude::*;

pub(crate) enum Database {
    Sqlite(tempfile::TempDir),
    #[cfg(all(feature = "postgres", target_os = "linux"))]
    Postgres(crate::postgres::Server),
}

impl Database {
    pub(crate) fn is_sqlite(&self) -> bool {
        matches!(self, Self::Sqlite(_))
    }

    pub(crate) fn url(&self) -> String {
        match self {
            Self::Sqlite(folder) => crate::folder_url(folder.path()),
            #[cfg(all(feature = "postgres", target_os = "linux"))]
            Self::Postgres(server) => server.url(),
        }
    }

    pub(crate) fn start(&self) -> Runtime {
        Runtime::builder().num_cpus(2).storage(self.url()).init().unwrap()
    }

    /// Runs a statement, and returns its first value as a text.
    pub(crate) fn sql(&self, sql: &str) -> String {
        match self {
            Self::Sqlite(folder) => {
                let database = rusqlite::Connection::open(folder.path().join("default.sqlite")).unwrap();
                let value = rusqlite::OptionalExtension::optional(database.query_row(sql, [], |row| row.get(0)));
                match value.unwrap() {
                    Some(rusqlite::types::Value::Integer(number)) => number.to_string(),
                    Some(rusqlite::types::Value::Text(text)) => text,
                    _ => String::new(),
                }
            }
            #[cfg(all(feature = "postgres", target_os = "linux"))]
            Self::Postgres(server) => crate::hosted_postgres::query(server, "5432", sql),
        }
    }

    /// Runs `actinic store`, and returns its output or its error.
    #[cfg(feature = "cli")]
    pub(crate) fn command(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_actinic"));
        let output = command.arg("store").args(arguments).env("ACTINIC_STORAGE", self.url()).output().unwrap();
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        output.status.success().then_some(stdout).ok_or(stderr)
    }
}

/// Makes two tests of each function, one for each database.
macro_rules! on_each_database {
    ($(fn $name:ident($database:ident: &Database) $body:block)+) => {
        $(mod $name {
            use $crate::databases::Database;

            #[test]
            fn in_sqlite() {
                super::$name(&Database::Sqlite(tempfile::tempdir().unwrap()));
            }

            #[cfg(all(feature = "postgres", target_os = "linux"))]
            #[test]
            fn in_postgresql() {
                if let Some(server) = $crate::postgres::Server::start(stringify!($name)) {
                    super::$name(&Database::Postgres(server));
                }
            }
        }

        fn $name($database: &$crate::databases::Database) $body)+
    };
}
pub(crate) use on_each_database;
