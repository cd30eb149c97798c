//! The SQL tables of durable classes, and the typed scan.

use std::time::{SystemTime, UNIX_EPOCH};

use actinic::{
    entity::{Store, StoredAddress, Table},
    prelude::*,
};
use serde::{Deserialize, Serialize};

use crate::{
    attempts::{cents_when_quiet, Pouch},
    folder_url,
    modes::both,
};

#[remote(durable, table = table())]
#[derive(Serialize, Deserialize)]
struct Debtor {
    name: String,
    cents: u64,
    due: Option<SystemTime>,
}

fn table() -> Table<Debtor> {
    Table::<Debtor>::new("debtors")
        .column("user", |own| own.name.clone())
        .column("cents", |own| own.cents)
        .column("euros", |own| own.cents as f64 / 100.0)
        .column("due", |own| own.due)
        .column("owes", |own| own.cents > 0)
}

#[remote]
impl Debtor {
    fn new(name: String) -> Self {
        Self { name, cents: 0, due: None }
    }

    #[remote(event)]
    fn charge(&mut self, cents: u64) {
        self.cents += cents;
        self.due = (cents > 0).then(|| UNIX_EPOCH + Duration::from_secs(86_400));
        DebtorHandle::current().unwrap().cancel_reminder("none");
        Pouch::of(0).tell().add(1);
    }

    fn rename(&mut self, name: String) {
        self.name = name;
    }

    fn forget(&mut self) {
        actinic::entity::delete_state();
    }
}

fn charge_all(cents: u64) {
    actinic::get((0..300).map(|key| Debtor::of(key.to_string()).charge(cents)).collect::<Vec<_>>()).unwrap();
}

/// `sql` runs a statement, and returns its first number.
fn follows_the_states(url: &str, sql: impl Fn(&str) -> Option<i64>) {
    const TEXT: &str = "'); DROP TABLE debtors; --\"\\茶";
    let start = || Runtime::builder().storage(url).init().unwrap();
    let owed = || {
        sql("SELECT sum(cents) FROM debtors WHERE owes AND due BETWEEN '1970-01-01' AND '1970-01-03' AND euros = cents / 100.0")
    };
    let rt = start();
    [0, 1, 2].into_iter().for_each(charge_all);
    rt.get([Debtor::of(format!("{TEXT}\0")).charge(0), Debtor::of("7").forget()]).unwrap();
    assert_eq!(owed(), Some(3 * 299));
    assert_eq!(
        sql(&format!(
            "SELECT count(*) FROM debtors WHERE \"user\" = key AND due IS NULL AND key = '{}\u{fffd}'",
            TEXT.replace('\'', "''")
        )),
        Some(1)
    );
    assert!(Debtor::of("8").charge(1 << 63).get().unwrap_err().to_string().contains("debtors.cents"));
    sql("CREATE UNIQUE INDEX names ON debtors (\"user\")");
    assert!(Debtor::of("8").rename("9").get().unwrap_err().to_string().contains("refused a row"));
    Debtor::of("8").charge(3).get().unwrap();
    drop(rt);
    // An ordinary start writes no row.
    let claims = sql("SELECT sum(actinic_claim) FROM debtors");
    drop(start());
    assert_eq!(sql("SELECT sum(actinic_claim) FROM debtors"), claims);
    for change in ["DROP TABLE debtors", "ALTER TABLE debtors DROP COLUMN cents"] {
        sql(change);
        drop(start());
        assert_eq!(owed(), Some(900), "{change}");
    }
    // As after a rollback from a build with a further column. A column with a default belongs to no build.
    sql("ALTER TABLE debtors ADD COLUMN \"of \"\"later\"\"\" bigint");
    sql("ALTER TABLE debtors ADD COLUMN own bigint DEFAULT 1");
    sql("UPDATE debtors SET \"of \"\"later\"\"\" = 7, own = 2");
    sql("ALTER TABLE debtors DROP COLUMN cents");
    drop(start());
    assert_eq!(sql("SELECT count(*) FROM debtors WHERE \"of \"\"later\"\"\" IS NULL AND own = 2"), Some(300));
    Store::open_stopped(url, "default").unwrap().delete(&StoredAddress::new("Debtor", &"9").unwrap()).unwrap();
    drop(start());
    assert_eq!(owed(), Some(897));
    sql("ALTER TABLE debtors DROP COLUMN actinic_claim");
    assert!(Runtime::builder().storage(url).init().err().unwrap().to_string().contains("belongs to another program"));
}

// Guarantee: A table has the stored states.
// Also tested by `a_table_follows_the_states_in_postgresql`.
#[test]
fn a_table_follows_the_states_in_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    follows_the_states(&folder_url(folder.path()), |sql| {
        let database = rusqlite::Connection::open(folder.path().join("default.sqlite")).unwrap();
        rusqlite::OptionalExtension::optional(database.query_row(sql, [], |row| row.get(0))).unwrap()
    });
}

#[cfg(all(feature = "postgres", target_os = "linux"))]
#[test]
fn a_table_follows_the_states_in_postgresql() {
    let Some(server) = crate::postgres::Server::start("a_table_follows_the_states_in_postgresql") else { return };
    follows_the_states(&server.url(), |sql| crate::hosted_postgres::query(&server, "5432", sql).parse().ok());
}

#[test]
fn a_scan_applies_events_and_has_no_effect() {
    crate::both_with_sql(|rt| {
        // Its events span several pages.
        Debtor::of("0").rename("x".repeat(100_000));
        (0..600).for_each(|_| drop(Debtor::of("0").charge(0)));
        [1, 2].into_iter().for_each(charge_all);
        let states: Vec<_> = Store::of(&rt).unwrap().states::<Debtor>().map(|found| found.unwrap().1.cents).collect();
        assert_eq!((states, cents_when_quiet(&rt, 0)), (vec![3; 300], 1_200));
    });
}

both! {
    fn a_storage_without_sql_refuses_a_class_with_a_table(_rt: Runtime) {
        let error = Debtor::of("0").charge(1).get().unwrap_err();
        assert!(error.to_string().contains("the table `debtors`, but the storage has no SQL"), "{error}");
    }
}
