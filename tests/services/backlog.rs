//! Stored messages and reminders: those that are far in the future, and their rows and metrics in the dashboard.

use actinic::{
    entity::{drop_message, Store},
    prelude::*,
    state::{MessageRow, ReminderRow, StateQuery},
};
use serde::{Deserialize, Serialize};

use crate::{both, in_folder, wait_until};

const DAY: Duration = Duration::from_secs(86_400);

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Invoice {
    notices: u32,
}

#[remote]
impl Invoice {
    fn new(_customer: String) -> Self {
        Self { notices: 0 }
    }

    fn notify(&mut self) -> u32 {
        self.notices += 1;
        self.notices
    }

    #[remote(max_attempts = 1)]
    fn charge(&mut self, card: String) -> Result<(), String> {
        Err(format!("{card} is declined"))
    }

    #[remote(max_attempts = 2, backoff = DAY, ordered = false)]
    fn mail(&mut self) -> Result<(), String> {
        Err("no answer".to_owned())
    }
}

/// The sum of the series that begin with `name`.
fn metric(rt: &Runtime, name: &str) -> f64 {
    let text = rt.state().prometheus().unwrap();
    let series = text.lines().filter(|line| line.starts_with(&format!("actinic_{name}")));
    series.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

fn due_times(rt: &Runtime) -> Vec<(String, u64)> {
    Store::of(rt).unwrap().reminders().map(Result::unwrap).map(|reminder| (reminder.name, reminder.due_ms)).collect()
}

#[test]
fn far_reminders_are_kept_replaced_and_cancelled() {
    let folder = tempfile::tempdir().unwrap();
    let rt = in_folder(folder.path());
    rt.get(["cancelled", "kept", "replaced"].map(|name| Invoice::of("ada").remind(name, DAY).notify())).unwrap();
    let kept = due_times(&rt).remove(1);
    drop(rt);
    let rt = in_folder(folder.path());
    let invoice = Invoice::of("ada");
    invoice.remind_if_absent("kept", Duration::ZERO).notify();
    invoice.remind("replaced", Duration::ZERO).notify();
    // The second call must not take the row for valid that the first is about to delete.
    rt.get([invoice.cancel_reminder("cancelled"), invoice.remind_if_absent("cancelled", Duration::ZERO).notify()])
        .unwrap();
    let notices =
        || Store::of(&rt).unwrap().entity("Invoice", &"ada").unwrap().map(|invoice| invoice.state["notices"].clone());
    wait_until("two reminders fire", || notices() == Some(2.into()));
    assert_eq!(due_times(&rt), [kept]);
}

#[test]
fn a_failed_read_of_a_far_reminder_fails_its_call() {
    let folder = tempfile::tempdir().unwrap();
    drop(in_folder(folder.path()).get(Invoice::of("ada").remind("due", DAY).notify()));
    let rt = in_folder(folder.path());
    let before = due_times(&rt);
    let database = rusqlite::Connection::open(folder.path().join("default.sqlite")).unwrap();
    let remind = || rt.get(Invoice::of("ada").remind_if_absent("due", Duration::ZERO).notify());
    database.execute_batch("ALTER TABLE rows RENAME TO hidden").unwrap();
    assert!(remind().unwrap_err().to_string().contains("no such table"));
    database.execute_batch("ALTER TABLE hidden RENAME TO rows").unwrap();
    wait_until("the storage is used again", || remind().is_ok());
    assert_eq!(due_times(&rt), before);
    wait_until("the error is counted", || metric(&rt, "storage_errors_total") > 0.0);
}

both! {
    fn stuck_messages_and_reminders_are_listed_and_counted(rt: Runtime) {
        let (invoice, query) = (Invoice::of("ada"), StateQuery::new().filter("failures>0").sort("method"));
        let yesterday = std::time::SystemTime::now() - DAY;
        rt.get([invoice.tell().charge("visa"), invoice.tell().mail(), invoice.remind_at("late", yesterday).notify()]).unwrap();
        rt.get(invoice.remind_every("dun", DAY).charge("visa")).unwrap();
        let messages = || rt.state().list::<MessageRow>(&query).unwrap().rows;
        wait_until("both fail", || messages().len() == 2);
        let shown: Vec<_> = messages().into_iter().map(|row| (row.state, row.key, row.error.unwrap().contains("visa is declined"))).collect();
        assert_eq!(shown, [("SET_ASIDE".into(), "ada".into(), true), ("WAITING".into(), "ada".into(), false)]);

        let counts = || [r#"messages{state="WAITING""#, r#"messages{state="SET_ASIDE""#, "reminders_late_total"].map(|name| metric(&rt, name));
        wait_until("the metrics follow", || counts() == [1.0; 3]);
        let age = metric(&rt, "message_age_seconds");
        wait_until("the age grows", || (age + 0.001..1e6).contains(&metric(&rt, "message_age_seconds")));
        assert_eq!(metric(&rt, "reminder_delay_seconds"), 0.0);
        let reminders = || rt.state().list::<ReminderRow>(&StateQuery::new()).unwrap().rows;
        wait_until("one reminder is left", || reminders().len() == 1);
        assert_eq!((&*reminders()[0].name, reminders()[0].period_us), ("dun", Some(DAY.as_micros() as u64)));
        assert_eq!(rt.get(drop_message(&messages()[0].id)), Ok(true));
        wait_until("the drop is counted", || counts() == [1.0, 0.0, 1.0]);
    }
}

#[cfg(feature = "dashboard")]
#[test]
fn the_http_api_reads_a_bounded_number_of_reminders() {
    let rt = Runtime::builder().storage("control-store").dashboard("127.0.0.1:0").init().unwrap();
    rt.get((0..10_001).map(|at| Invoice::of(at.to_string()).remind("due", DAY).notify()).collect::<Vec<_>>()).unwrap();
    let dashboard = rt.dashboard().unwrap();
    let request =
        ureq::get(format!("http://{}/api/v1/reminders?limit=2", dashboard.address())).config().proxy(None).build();
    let request =
        request.header("Authorization", format!("Bearer {}", dashboard.token(actinic::dashboard::Permission::Read)));
    let page: serde_json::Value =
        serde_json::from_str(&request.call().unwrap().body_mut().read_to_string().unwrap()).unwrap();
    assert!(page["total"] == 10_000 && page["rows"][1]["method"] == "notify", "{page}");
    assert!(page["warnings"][0].as_str().unwrap().contains("actinic store reminders"));
}
