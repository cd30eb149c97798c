//! Prints the steps that bring the runtime into a certain situation, such as a full mailbox.

use super::Printer;
use crate::{
    bulk::Item,
    model,
    program::{Burst, Expect, Step, Var, Wait},
};

/// The comparison of a result in `found` with the expected one.
fn checked(found: &str, expect: &Expect) -> String {
    match expect {
        Expect::Any | Expect::NotReady => format!("let _ = {found}; // any answer"),
        Expect::Success => format!("{found}.unwrap();"),
        Expect::Value(value) => format!("assert_eq!({found}.unwrap(), {value});"),
        Expect::Fails(kind) => format!("{found}.unwrap_err(); // {kind}"),
    }
}

impl Printer {
    pub(super) fn needs_item<F>(&mut self, item: &Item<F>) -> &'static str {
        self.needs(&[item.name]);
        self.needs(item.needs);
        item.name
    }

    pub(super) fn situation(&mut self, step: &Step) -> String {
        match step {
            Step::GetAll { out, of, how, expect } => {
                let name = self.needs_item(&how.item());
                let all: Vec<_> = of.iter().map(|var| format!("v{var}.clone()")).collect();
                let value = if let Expect::Value(value) = expect { *value } else { 0 };
                let check = checked(&format!("{name}(&[{}])", all.join(", ")), expect);
                format!("{check}\nlet v{out} = {value}u64;")
            }
            Step::Flood { calls, limit, drops_oldest } => {
                self.needs(&["flood", "Held", "Meeting"]);
                let accepted = model::accepted(*calls, *limit, *drops_oldest);
                format!("assert!(flood({calls}, {limit}, {drops_oldest}).unwrap().into_iter().eq({accepted:?}));")
            }
            Step::Burst(burst) => self.burst(*burst),
            Step::TakenName => {
                self.needs(&["error_of_taken_name", "error_of", "Counter"]);
                "assert!(error_of_taken_name(\"taken\").unwrap().contains(\"taken\"));".to_owned()
            }
            Step::Ending { ending, expect } => {
                self.needs(&["ending", "ending_task", "Ender", "end_process"]);
                let attempts = ending.attempts;
                let exits = ending.exits;
                let retries = ending.retries;
                let is_method = ending.is_method;
                checked(&format!("ending({attempts}, {exits}, {retries:?}, {is_method})"), expect)
            }
            Step::InGroup { of, bundle, takes_seat, is_actor, expect } => {
                self.needs(&["in_group", "one", "Counter"]);
                let call = format!("in_group(&v{of}, {bundle:?}, {takes_seat}, {is_actor})");
                match expect {
                    Expect::Any => format!("Runtime::current().unwrap().cancel(&{call}); // any answer"),
                    Expect::NotReady => format!(
                        "let object = {call};\nobject.get_timeout(Duration::from_millis(1)).unwrap_err();\n\
                         Runtime::current().unwrap().cancel(&object);"
                    ),
                    other => checked(&format!("{call}.get()"), other),
                }
            }
            Step::Readers { of, calls } => self.readers(*of, *calls),
            Step::Shutdown { waits } => self.shutdown(waits),
            other => unreachable!("{other:?} has its own code"),
        }
    }

    fn burst(&mut self, burst: Burst) -> String {
        let (name, arguments) = match burst {
            Burst::PausedReader { items, item_bytes, read_first, awaits_change } => {
                ("paused_reader", format!("{items}, {item_bytes}, {read_first}, {awaits_change}"))
            }
            Burst::LateWatch { others, is_killed } => ("late_watch", format!("{others}, {is_killed}")),
            Burst::CountedCalls { calls, answer_bytes, crash_at, pauses } => {
                ("counted_calls", format!("{calls}, {answer_bytes}, {crash_at}, {pauses}"))
            }
        };
        self.needs(&[name]);
        format!("{name}({arguments}).unwrap();")
    }

    fn readers(&mut self, of: Var, calls: u64) -> String {
        let class = self.class_of.get(&of).copied().unwrap_or(of);
        let methods = &mut self.classes.entry(class).or_default().methods;
        let id = methods.len();
        for (name, group) in [("reader", ""), ("group_reader", "    #[remote(concurrency_group = \"readers\")]\n")] {
            *methods += &format!(
                "\n{group}    fn {name}{id}(&self) -> u32 {{\n        static INSIDE: AtomicU32 = AtomicU32::new(0);\n        \
                 let inside = INSIDE.fetch_add(1, Ordering::SeqCst) + 1;\n        thread::sleep(Duration::from_millis(1));\n        \
                 INSIDE.fetch_sub(1, Ordering::SeqCst);\n        inside\n    }}\n"
            );
        }
        let half = calls.div_ceil(2);
        format!(
            "let readers: Vec<_> = (0..{half}).map(|_| (v{of}.reader{id}(), v{of}.group_reader{id}())).collect();\n\
             for (one, in_group) in readers {{\n    println!(\"{{:?}} readers at once, {{:?}} in the group\", one.get(), in_group.get());\n}}"
        )
    }

    fn shutdown(&mut self, waits: &[Wait]) -> String {
        let shutdown = "Runtime::current().unwrap().shutdown();";
        if waits.is_empty() {
            return shutdown.to_owned();
        }
        let waits: Vec<_> = waits.iter().map(|wait| format!("{}()", self.needs_item(&wait.item()))).collect();
        format!(
            "let waits = vec![{}];\nthread::sleep(Duration::from_millis(5));\n{shutdown}\n\
             for wait in waits {{\n    wait.join().unwrap().unwrap_err();\n}}",
            waits.join(", ")
        )
    }
}
