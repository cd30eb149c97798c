//! The readable form of keys: in SQL, in the command and in the dashboard.

use actinic::{
    entity::{Store, Table},
    prelude::*,
    state::{EntityRow, ReminderRow, StateQuery},
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::databases::on_each_database;

const ID: Uuid = uuid::uuid!("67e55044-10b1-426f-9247-bb680e5fe0c8");

macro_rules! keyed {
    ($name:ident, $key:ty, $table:literal) => {
        #[remote(durable, table = Table::<$name>::new($table).column("cents", |own| own.cents))]
        #[derive(Serialize, Deserialize)]
        struct $name {
            cents: i64,
        }

        #[remote]
        impl $name {
            fn new(_key: $key) -> Self {
                Self { cents: 0 }
            }

            fn add(&mut self, cents: i64) {
                self.cents += cents;
            }
        }
    };
}

keyed!(Purchase, Uuid, "purchases");
keyed!(Position, (Uuid, std::net::IpAddr, u128), "positions");

on_each_database! {
    fn a_uuid_joins_a_table_of_the_user(database: &Database) {
        let rt = database.start();
        rt.get([Purchase::of(ID).add(5), Position::of((ID, [127, 0, 0, 1].into(), u128::MAX)).add(1)]).unwrap();
        database.sql("CREATE TABLE shipments (purchase uuid, town text)");
        database.sql(&format!("INSERT INTO shipments VALUES ('{ID}', 'Oslo')"));
        assert_eq!(database.sql("SELECT cents FROM purchases JOIN shipments ON key = CAST(purchase AS text)"), "5");
        assert_eq!(database.sql("SELECT key FROM positions"), format!(r#"["{ID}","127.0.0.1",{}]"#, u128::MAX));

        Purchase::of(ID).remind("later", Duration::from_secs(60)).add(1).get().unwrap();
        let query = StateQuery::new().filter(format!("key={ID}"));
        assert_eq!(rt.state().list::<EntityRow>(&query).unwrap().rows.len(), 1);
        assert_eq!(rt.state().list::<ReminderRow>(&query).unwrap().rows.len(), 1);
        assert!(Store::of(&rt).unwrap().find("Purchase", &ID.to_string().to_uppercase()).unwrap().is_some());
        #[cfg(feature = "cli")]
        {
            let printed = database.command(&["get", "Purchase", &ID.to_string()]).unwrap();
            assert!(printed.contains(&format!(r#""key_text":"{ID}""#)) && printed.contains(r#""cents":5"#), "{printed}");
        }
    }

    fn a_row_of_release_44262130_gets_its_readable_key(database: &Database) {
        let rt = database.start();
        Purchase::of(ID).add(5).get().unwrap();
        drop(rt);
        database.sql("UPDATE purchases SET key = '[c4, 10, 67, e5, 50, 44, 10, b1, 42, 6f, 92, 47, bb, 68, 0e, 5f, e0, c8]'");
        database.sql("CREATE UNIQUE INDEX amounts ON purchases (cents)");
        database.sql("ALTER TABLE purchases ADD COLUMN own bigint DEFAULT 1");
        database.sql("UPDATE purchases SET own = 2");
        // That release has another mark of its tables.
        database.sql(if database.is_sqlite() {
            "UPDATE rows SET value = x'00' WHERE key = x'09'"
        } else {
            r"UPDATE actinic_rows SET value = '\x00' WHERE key = '\x09'"
        });
        drop(database.start());
        assert_eq!(database.sql("SELECT count(*) || ' ' || min(key) || ' ' || min(own) FROM purchases"), format!("1 {ID} 2"));
    }
}
