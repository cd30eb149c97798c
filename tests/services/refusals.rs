//! The indexes, constraints, triggers and locks of a user on the table of a class.

use actinic::{
    entity::{Store, Table},
    prelude::*,
};
use serde::{Deserialize, Serialize};

use crate::{
    attempts::{cents_when_quiet, Pouch},
    databases::{on_each_database, Database},
    wait_until,
};

#[remote(durable, table = table())]
#[derive(Default, Serialize, Deserialize)]
struct Profile {
    note: Option<String>,
    edits: i64,
    ticks: i64,
}

fn table() -> Table<Profile> {
    Table::<Profile>::new("profiles").column("note", |own| own.note.clone()).column("edits", |own| own.edits)
}

const HOUR: Duration = Duration::from_secs(3_600);

#[remote]
impl Profile {
    fn new(_key: u32) -> Self {
        Self::default()
    }

    /// Each edit pays a cent, and causes two ticks.
    fn edit(&mut self, note: Option<String>) {
        self.note = note;
        self.edits += 1;
        let me = ProfileHandle::current().unwrap();
        let name = format!("tick {}", actinic::new_id());
        Pouch::of(0).tell().add(1);
        me.remind(&name, Duration::ZERO).tick();
        me.tell().tick();
    }

    fn tick(&mut self) {
        self.ticks += 1;
    }

    fn plan(&mut self, note: Option<String>, hours: [u32; 2]) {
        self.note = note;
        let me = ProfileHandle::current().unwrap();
        for (name, hours) in ["near", "far"].into_iter().zip(hours) {
            match hours {
                0 => me.cancel_reminder(name),
                _ => me.remind(name, hours * HOUR).tick(),
            };
        }
    }

    fn soon(&mut self, note: Option<String>, delay: Duration) {
        self.note = note;
        ProfileHandle::current().unwrap().remind("soon", delay).tick();
    }

    fn counts(&self) -> [i64; 2] {
        [self.edits, self.ticks]
    }
}

fn letters(count: usize) -> String {
    let mut random = fastrand::Rng::with_seed(1);
    (0..count).map(|_| random.alphabetic()).collect()
}

/// Adds obstacles to the table, and returns a note that each refuses.
fn add_obstacles(database: &Database) -> [String; 3] {
    Profile::of(1_000).plan(Some("1".to_owned()), [0, 0]).get().unwrap();
    database.sql("CREATE UNIQUE INDEX notes ON profiles (note)");
    if database.is_sqlite() {
        database.sql("CREATE INDEX of_json ON profiles (json_extract(note, '$.a'))");
        database.sql(
            "CREATE TRIGGER veto BEFORE INSERT ON profiles WHEN new.note = '2' BEGIN SELECT RAISE(ABORT, 'veto'); END",
        );
    } else {
        database.sql(
            "CREATE FUNCTION veto() RETURNS trigger AS 'BEGIN RAISE insufficient_privilege; END' LANGUAGE plpgsql;
            CREATE TRIGGER veto BEFORE INSERT ON profiles FOR EACH ROW WHEN (new.note = '2') EXECUTE FUNCTION veto()",
        );
    }
    ["1".to_owned(), "2".to_owned(), letters(3_000)]
}

fn assert_refused(call: ObjectRef<()>) {
    let error = call.get().unwrap_err();
    assert!(error.is_exception() && error.to_string().contains("refused a row"), "{error}");
}

on_each_database! {
    // Guarantee: What a user's index, trigger or lock refuses fails the calls of one entity, and leaves nothing behind.
    // Also tested by `each_answer_is_true_among_random_refusals`, `a_slow_migration_stops_only_the_writes_of_its_table`.
    fn a_refused_row_fails_only_its_call(database: &Database) {
        let rt = database.start();
        let refused_notes = add_obstacles(database);
        for (round, note) in (1..).zip(refused_notes.iter().cycle().take(6)) {
            let mut others = Vec::new();
            let mut refused = Vec::new();
            for key in 0..300 {
                others.push(Profile::of(key).edit(None));
                others.push(Profile::of(key).edit(None));
                if key % 30 == 0 {
                    refused.push(Profile::of(2_000 + key).edit(Some(note.clone())));
                }
            }
            rt.get(others).unwrap();
            refused.into_iter().for_each(assert_refused);
            assert_eq!(cents_when_quiet(&rt, 0), 600 * round);
        }
        for key in 0..300 {
            wait_until("all ticks have come", || Profile::of(key).counts().get() == Ok([12, 24]));
        }
        assert!((0..10).all(|key| Profile::of(2_000 + 30 * key).counts().get() == Ok([0, 0])));
        assert_eq!(database.sql("SELECT sum(edits) FROM profiles"), "3600");
        assert_eq!(Store::of(&rt).unwrap().reminders().count(), 0);
    }

    fn each_answer_is_true_among_random_refusals(database: &Database) {
        let mut rt = database.start();
        add_obstacles(database);
        let mut random = fastrand::Rng::with_seed(1);
        let mut edits = [0; 8];
        for round in 0..10 {
            let call = |_| {
                let key = random.u32(..8);
                (key, Profile::of(key).edit((random.u8(..10) == 0).then(|| "2".to_owned())))
            };
            for (key, call) in (0..100).map(call).collect::<Vec<_>>() {
                edits[key as usize] += i64::from(call.get().is_ok());
            }
            if round == 5 {
                drop(rt);
                rt = database.start();
            }
        }
        let count = |key| {
            wait_until("the entity has loaded", || Profile::of(key).counts().get().is_ok());
            database.sql(&format!("SELECT edits FROM profiles WHERE key = '{key}'")).parse().unwrap_or(0)
        };
        assert_eq!((0..8).map(count).collect::<Vec<i64>>(), edits);
        assert_eq!(cents_when_quiet(&rt, 0), edits.iter().sum::<i64>());
    }

    fn a_refused_call_leaves_the_reminders_as_they_were(database: &Database) {
        let rt = database.start();
        add_obstacles(database);
        let store = Store::of(&rt).unwrap();
        let reminders = || store.reminders().map(Result::unwrap).collect::<Vec<_>>();
        Profile::of(1).plan(None, [1, 100]).get().unwrap();
        let before = reminders();
        for hours in [[0, 0], [50, 1]] {
            assert_refused(Profile::of(1).plan(Some("2".to_owned()), hours));
            Profile::of(1).tick().get().unwrap();
            assert_eq!(reminders(), before);
        }
        Profile::of(2).soon(None, Duration::from_millis(500)).get().unwrap();
        assert_refused(Profile::of(2).soon(Some("2".to_owned()), HOUR));
        wait_until("the first reminder fires", || Profile::of(2).counts().get() == Ok([0, 1]));
    }

    fn a_refused_message_is_set_aside(database: &Database) {
        let rt = database.start();
        let [_, _, note] = add_obstacles(database);
        Profile::of(1).tell().edit(Some(note)).get().unwrap();
        let store = Store::of(&rt).unwrap();
        let set_aside = || store.messages().map(Result::unwrap).find(|message| message.is_set_aside);
        wait_until("it is set aside", || set_aside().is_some());
        Profile::of(1).tell().edit(None).get().unwrap();
        wait_until("the next message follows", || Profile::of(1).counts().get() == Ok([1, 2]));
        let message = set_aside().unwrap();
        assert!(message.failures == 1 && message.error.unwrap().contains("refused a row"));
        database.sql(if database.is_sqlite() { "DROP INDEX of_json" } else { "DROP INDEX notes" });
        assert!(store.retry_message(&message.id).unwrap() && !store.drop_message("1-1").unwrap());
        wait_until("it takes effect", || Profile::of(1).counts().get() == Ok([2, 4]));
    }

    fn a_fill_leaves_out_a_refused_row(database: &Database) {
        let rt = database.start();
        let plan = |key: u32| Profile::of(key).plan(Some(if key == 7 { letters(3_000) } else { key.to_string() }), [0, 0]);
        rt.get((0..300).map(plan).collect::<Vec<_>>()).unwrap();
        drop(rt);
        database.sql("DELETE FROM profiles");
        database.sql("ALTER TABLE profiles DROP COLUMN edits");
        let indexed = if database.is_sqlite() { "json_extract(note, '$.a')" } else { "note" };
        database.sql(&format!("CREATE INDEX notes ON profiles ({indexed})"));
        let rt = database.start();
        assert_eq!(rt.get((Pouch::of(1).add(1), Profile::of(7).counts())), Ok((1, [0, 0])));
        assert_eq!(database.sql("SELECT count(*) FROM profiles"), "299");
    }
}

#[cfg(all(feature = "postgres", target_os = "linux"))]
mod locks {
    use std::{
        io::Write,
        process::{Child, Stdio},
    };

    use super::*;
    use crate::postgres::Server;

    /// A transaction of the user, which stays open until the drop.
    struct Transaction(Child);

    impl Transaction {
        fn begin(database: &Database, sql: &str) -> Self {
            let Database::Postgres(server) = database else { unreachable!() };
            let mut psql = server.shell(r#""$0/psql" -X -U actinic -h "$PWD" -d postgres"#);
            let mut psql = psql.stdin(Stdio::piped()).spawn().unwrap();
            writeln!(psql.stdin.as_mut().unwrap(), "BEGIN; {sql}; SELECT pg_advisory_lock(7);").unwrap();
            let count = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = 7";
            wait_until("it holds its locks", || database.sql(count) == "1");
            Self(psql)
        }
    }

    impl Drop for Transaction {
        fn drop(&mut self) {
            self.0.wait().unwrap();
        }
    }

    fn add_to_pouches(rt: &Runtime) {
        rt.get((1..300).map(|key| Pouch::of(key).add(1)).collect::<Vec<_>>()).unwrap();
    }

    #[test]
    fn a_slow_migration_stops_only_the_writes_of_its_table() {
        let Some(server) = Server::start("a_slow_migration_stops_only_the_writes_of_its_table") else { return };
        let database = Database::Postgres(server);
        let rt = database.start();
        let migration = Transaction::begin(&database, "ALTER TABLE profiles ADD COLUMN own bigint DEFAULT 1");
        let edits: Vec<_> = (0..100).map(|key| Profile::of(key).edit(None)).collect();
        let message = Profile::of(100).tell().edit(None);
        add_to_pouches(&rt);
        message.get().unwrap();
        for edit in edits {
            let error = edit.get().unwrap_err();
            assert!(!error.is_exception() && error.to_string().contains("locks its table"), "{error}");
        }
        assert_eq!(Profile::of(1).counts().get(), Ok([0, 0]));
        drop(migration);
        wait_until("the message arrives", || Profile::of(100).counts().get() == Ok([1, 2]));
        assert_eq!(cents_when_quiet(&rt, 0), 1);
    }

    #[test]
    fn a_locked_row_stops_only_its_entity() {
        let Some(server) = Server::start("a_locked_row_stops_only_its_entity") else { return };
        let database = Database::Postgres(server);
        let rt = database.start();
        Profile::of(50).plan(None, [0, 0]).get().unwrap();
        let _editor = Transaction::begin(&database, "SELECT FROM profiles WHERE key = '50' FOR UPDATE");
        let edits: Vec<_> = (0..100).map(|key| Profile::of(key).edit(None)).collect();
        let failed: Vec<_> = (0..100).filter(|key| edits[*key].get().is_err()).collect();
        assert_eq!((failed, cents_when_quiet(&rt, 0)), (vec![50], 99));
    }

    #[test]
    fn a_new_column_waits_behind_a_report_and_not_before_writes() {
        let Some(server) = Server::start("a_new_column_waits_behind_a_report_and_not_before_writes") else { return };
        let database = Database::Postgres(server);
        drop(database.start());
        database.sql("ALTER TABLE profiles DROP COLUMN edits");
        let report = Transaction::begin(&database, "SELECT count(*) FROM profiles");
        let url = database.url();
        let start = std::thread::spawn(move || drop(Runtime::builder().storage(url).init().unwrap()));
        // As the replicas of the older build do.
        let write = "SET lock_timeout = '5s'; INSERT INTO profiles VALUES ('other', gen_random_uuid(), 0)";
        let rollbacks = || database.sql("SELECT sum(xact_rollback) FROM pg_stat_database").parse::<u32>().unwrap();
        let before = rollbacks();
        wait_until("the start has tried several times", || {
            assert!(database.sql(write).ends_with("INSERT 0 1"));
            rollbacks() > before + 2
        });
        assert!(!start.is_finished());
        drop(report);
        start.join().unwrap();
        assert_eq!(database.sql("SELECT count(edits) FROM profiles"), "0");
    }
}
