//! Erases a customer, from code and from the command. `tests/simulation/years.rs` does that under faults.

use actinic::{
    entity::{Store, StoredAddress, Table},
    prelude::*,
};
use serde::{Deserialize, Serialize};

use crate::{
    attempts::{cents_when_quiet, Pouch},
    databases::{on_each_database, Database},
    wait_until,
};

const NAME: &str = "Lovelace";

#[remote(durable, table = Table::<Patron>::new("patrons").column("name", |own| own.name.clone()))]
#[derive(Serialize, Deserialize)]
struct Patron {
    name: String,
    visits: u32,
}

#[remote]
impl Patron {
    /// So each activation stores the patron again, and bills.
    fn new(name: String) -> Self {
        let me = Patron::of(&name);
        me.remind_every("bill", Duration::from_millis(5)).bill();
        me.remind("renew", Duration::from_secs(86_400 * 365)).bill();
        Self { name, visits: 0 }
    }

    fn bill(&mut self) {
        Pouch::of(0).tell().add(1);
    }

    #[remote(event)]
    fn visit(&mut self) -> String {
        self.visits += 1;
        format!("visit {} of {}", self.visits, self.name)
    }

    #[remote(max_attempts = 1)]
    fn refuse(&mut self) -> Result<(), String> {
        Err(format!("{} refuses", self.name))
    }

    async fn erase_myself(&self) -> Result<(), TaskError> {
        Patron::of(&self.name).erase().await
    }
}

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Pesterer {}

#[remote]
impl Pesterer {
    fn new(_key: u32) -> Self {
        Self {}
    }

    fn pester(&mut self, name: String) {
        Patron::of(name).tell().refuse();
    }
}

/// Gives two patrons a state, events, reminders, answers, and messages that are set aside in several partitions.
fn populate(rt: &Runtime) {
    for name in [NAME, "Babbage"] {
        for key in ["a", "b"] {
            Patron::of(name).idempotent(key).visit().get().unwrap();
        }
        rt.get((0..5).map(|key| Pesterer::of(key).pester(name)).collect::<Vec<_>>()).unwrap();
    }
    wait_until("they are set aside", || set_aside(rt).len() == 10);
}

fn set_aside(rt: &Runtime) -> Vec<String> {
    let store = Store::of(rt).unwrap();
    store.messages().map(Result::unwrap).filter(|message| message.is_set_aside).map(|message| message.id).collect()
}

/// Whether a whole export has this text, in a record or in the bytes of a row.
fn exports(database: &Database, text: &str) -> bool {
    let mut export = Vec::new();
    Store::open_stopped(&database.url(), "default").unwrap().export(&mut export).unwrap();
    let export = String::from_utf8(export).unwrap();
    let digits: String = text.bytes().map(|byte| format!("{byte:02x}")).collect();
    export.contains(text) || export.contains(&digits)
}

fn assert_erased(database: &Database) {
    assert!(!exports(database, NAME) && exports(database, "Babbage") && exports(database, "visit 2 of Babbage"));
    let rt = database.start();
    assert_eq!(database.sql("SELECT count(*) || min(name) FROM patrons"), "1Babbage");
    assert_eq!(set_aside(&rt).len(), 5);
}

on_each_database! {
    // Guarantee: An erased entity leaves no byte in the storage, and no tick or message brings it back.
    // Also tested by `no_tick_brings_an_erased_entity_back`, `an_erased_entity_stays_away_through_faults`.
    fn no_byte_of_an_erased_name_is_in_an_export(database: &Database) {
        let rt = database.start();
        populate(&rt);
        Patron::of(NAME).erase().get().unwrap();
        assert_eq!(database.sql("SELECT count(*) FROM patrons"), "1");
        let billed = Pouch::of(0).add(0).get().unwrap();
        wait_until("the other patron is billed", || Pouch::of(0).add(0).get().unwrap() > billed + 20);
        drop(rt);
        assert_erased(database);
    }

    fn replicas_erase_the_answers_in_their_receipts(database: &Database) {
        let replica = Runtime::builder().storage(database.url()).replica("127.0.0.1:0", "sixteen letters or more");
        let rt = replica.init().unwrap();
        populate(&rt);
        Patron::of(NAME).visit().get().unwrap();
        Store::of(&rt).unwrap().erase(&StoredAddress::new("Patron", &NAME).unwrap()).unwrap();
        drop(rt);
        assert_erased(database);
    }

    fn a_foreign_key_refuses_an_erasure(database: &Database) {
        let rt = database.start();
        Patron::of(NAME).visit().get().unwrap();
        database.sql("CREATE TABLE loans (a text, b text, FOREIGN KEY (a, b) REFERENCES patrons (key, namespace))");
        database.sql(&format!("INSERT INTO loans VALUES ('{NAME}', 'default')"));
        assert!(Patron::of(NAME).erase().get().unwrap_err().to_string().contains("refused a row"));
        assert_eq!(rt.get(Patron::of(NAME).visit()).unwrap(), "visit 2 of Lovelace");
    }
}

#[cfg(feature = "cli")]
on_each_database! {
    fn the_command_changes_a_running_service(database: &Database) {
        let rt = database.start();
        populate(&rt);
        assert_eq!(database.command(&["erase", "Patron", NAME]).unwrap(), "erased the entity\n");
        let [first, second, ..] = &set_aside(&rt)[..] else { panic!() };
        database.command(&["drop", first]).unwrap();
        database.command(&["retry", second]).unwrap();
        assert!(database.command(&["drop", first]).unwrap_err().contains("no message with this id"));
        wait_until("the retry has failed", || set_aside(&rt).len() == 4);
        drop(rt);
        assert!(!exports(database, NAME));
    }

    fn the_command_erases_in_a_stopped_service(database: &Database) {
        populate(&database.start());
        database.command(&["erase", "Patron", NAME]).unwrap();
        assert!(database.command(&["erase", "Patron", NAME]).unwrap_err().contains("no such entity"));
        assert_erased(database);
    }
}

#[test]
fn no_tick_brings_an_erased_entity_back() {
    crate::both_with_sql(|rt| {
        let store = Store::of(&rt).unwrap();
        for round in 0..20 {
            let patron = Patron::of(NAME);
            assert_eq!(patron.idempotent(round.to_string()).visit().get().unwrap(), "visit 1 of Lovelace");
            rt.get([patron.erase(), patron.erase()]).unwrap();
            cents_when_quiet(&rt, 0);
            assert_eq!((store.entities(Some("Patron")).count(), store.reminders().count()), (0, 0), "round {round}");
        }
        let error = Patron::of(NAME).idempotent("0").visit().get().unwrap_err();
        assert!(error.to_string().contains("has taken effect"), "{error}");
        assert!(Patron::of(NAME).erase_myself().get().unwrap_err().to_string().contains("waits for the calls"));
    });
}

#[cfg(feature = "web")]
#[actix_web::test]
async fn a_stored_response_is_erased_with_its_entity() {
    use actinic::web::{self, Requests};
    use actix_web::{test, web::post, App};

    let database = Database::Sqlite(tempfile::tempdir().unwrap());
    let rt = database.start();
    let visit = |name: actix_web::web::Path<String>| web::json(Patron::of(name.into_inner()).visit());
    let requests = Requests::new(&rt);
    let app = test::init_service(App::new().wrap(requests).route("/{name}", post().to(visit))).await;
    for name in [NAME, "Babbage"] {
        let request = test::TestRequest::post().uri(&format!("/{name}")).insert_header(("Idempotency-Key", name));
        assert!(test::call_service(&app, request.to_request()).await.status().is_success());
    }
    Patron::of(NAME).erase().await.unwrap();
    drop((app, rt));
    assert!(!exports(&database, NAME) && exports(&database, "\"visit 1 of Babbage\""));
}
