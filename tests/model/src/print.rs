//! Prints a program as Rust code that uses the public API and runs unchanged.

mod places;
mod situations;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
};

use crate::{
    bulk,
    child::{GPUS, LICENCES, MEMORY, SEATS},
    model::Machine,
    program::{ends_runtime, Amount, By, Expect, How, Options, Step, Task, Var},
    source,
};

const USES: &str = "#![allow(dead_code, unused)]
use actinic::{prelude::*, util::Queue};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::{collections::BTreeMap, future::*, net::*, sync::{atomic::*, Arc}, thread, time::Instant};

";

/// A complete source file.
pub(crate) fn print(program: &[Step], machine: Machine, why: &str) -> String {
    let mut printer = Printer::default();
    let body = printer.steps(program, 1, false);
    let mut text = String::new();
    for line in why.lines() {
        let _ = writeln!(text, "// {line}");
    }
    text += USES;
    text += &source::items(&printer.library);
    text += &printer.items;
    for class in printer.classes.values() {
        text += &class.print();
    }
    text += "fn main() {\n";
    text += &match machine {
        Machine::Embedded(cpus) => format!(
            "    let rt = Runtime::builder().num_cpus({cpus}).num_gpus({GPUS:?}).resource(\"licence\", {LICENCES:?})\n        \
             .resource(\"seat\", {SEATS:?}).memory({MEMORY} as u64).init().unwrap();\n"
        ),
        Machine::Cluster(nodes) => format!(
            "    let node = [(\"CPU\", 2.0), (\"GPU\", {GPUS:?}), (\"licence\", {LICENCES:?}), (\"seat\", {SEATS:?}), (\"memory\", {MEMORY:?})];\n\
             \x20   let cluster = actinic::cluster::Cluster::with_resources(&[&node[..]; {nodes}]).unwrap();\n\
             \x20   let rt = Runtime::builder().address(cluster.address()).init().unwrap();\n"
        ),
    };
    if ends_runtime(program) {
        text += &body;
    } else {
        // The graph lists a task as long as a variable refers to it.
        text += "    {\n";
        for line in body.lines() {
            text += &format!("    {line}\n");
        }
        text += "    }\n";
        text += "    // Whatever was dropped, all ends.\n";
        text += "    while !rt.graph().tasks.is_empty() { thread::sleep(Duration::from_millis(1)) }\n";
    }
    text + "}\n"
}

#[derive(Default)]
struct Printer {
    /// The functions and types of the program.
    items: String,
    classes: BTreeMap<Var, places::Class>,
    /// The variables of actors, with their classes.
    class_of: BTreeMap<Var, Var>,
    library: BTreeSet<&'static str>,
}

fn amount(amount: Amount) -> String {
    match amount {
        Amount::NotANumber => "f64::NAN".to_owned(),
        Amount::Infinite => "f64::INFINITY".to_owned(),
        other => format!("{:?}", other.units()),
    }
}

/// The variables that later steps use.
fn sets(steps: &[Step]) -> Vec<Var> {
    let mut all = Vec::new();
    for step in steps {
        match step {
            Step::Thread { steps } => all.extend(sets(steps)),
            Step::Drop { of } => all.retain(|var| var != of),
            other => all.extend(other.sets()),
        }
    }
    all
}

fn names(vars: &[Var]) -> String {
    vars.iter().map(|var| format!("v{var}")).collect::<Vec<_>>().join(", ")
}

impl Printer {
    fn steps(&mut self, list: &[Step], indent: usize, is_async: bool) -> String {
        let mut text = String::new();
        for step in list {
            for line in self.step(step, is_async).lines() {
                let _ = writeln!(text, "{}{line}", "    ".repeat(indent));
            }
        }
        text
    }

    fn needs(&mut self, names: &[&'static str]) {
        self.library.extend(names);
    }

    fn step(&mut self, step: &Step, is_async: bool) -> String {
        match step {
            Step::Put { out, value } => format!("let v{out} = actinic::put({value}u64).unwrap();"),
            Step::Task { out, task } => self.task(*out, task),
            Step::Get { out, of, how, expect } => self.get(*out, *of, *how, expect, is_async),
            Step::Glance { of } => format!("let _ = v{of}.get_timeout(Duration::from_millis(1));"),
            Step::Cancel { of } => format!("Runtime::current().unwrap().cancel(&v{of});"),
            Step::Drop { of } => format!("drop(v{of});"),
            Step::Sleep { ms } if is_async => format!("tokio::time::sleep(Duration::from_millis({ms})).await;"),
            Step::Sleep { ms } => format!("thread::sleep(Duration::from_millis({ms}));"),
            Step::Panic => "panic!();".to_owned(),
            Step::Fail => "return Err(\"as planned\".to_owned());".to_owned(),
            Step::Thread { steps } => {
                let all = names(&sets(steps));
let inner = self.steps(steps, 1, false);
                format!("let ({all}) = thread::scope(|scope| scope.spawn(|| {{\n{inner}    ({all})\n}}).join().unwrap());")
            }
            Step::Outer { out, task } => {
                let submission = self.task(*out, task);
                let _ = writeln!(
                    self.items,
                    "#[remote]\nfn outer{out}() -> Vec<ObjectRef<u64>> {{\n    {submission}\n    vec![v{out}]\n}}\n"
                );
                format!("let v{out} = outer{out}.remote().get().unwrap().remove(0);")
            }
            Step::Split { outs, by_tuple } => {
                self.needs(&["pair", "list"]);
                let vars = names(outs);
                match by_tuple {
                    true => format!("let ({vars}) = pair.remote();"),
                    false => format!(
                        "let [{vars}] = list.options().num_returns({0}).remote({0}).try_into().unwrap();",
                        outs.len()
                    ),
                }
            }
            Step::Bulk { make, take, count } => {
                let make_name = self.needs_item(&make.item());
let take_name = self.needs_item(&take.item());
                let holder = make.holder().map(|holder| self.needs_item(&holder));
                let (hold, release) = holder.map_or_else(Default::default, |holder| {
                    (format!("let held = {holder}();\n"), "\ncancel_each(&held);")
                });
                let sum = bulk::expected(*make, *take, *count);
                let check = if take.gives_sum() { format!("assert_eq!(sum, {sum});\n") } else { String::new() };
                format!(
                    "{hold}let begin = Instant::now();\nlet sum = {take_name}(&{make_name}({count}));\n{check}\
                     println!(\"{count} take {{:?}}\", begin.elapsed());{release}"
                )
            }
            Step::Echo { shape, count } => {
                self.needs(&["Tagged", "Untagged", "Flat", "Addressed", "Payload", "echo", "payload", "echoes"]);
                format!("assert!(echoes({shape}, {count}).unwrap());")
            }
            Step::Queue { items } => {
                self.needs(&["queue"]);
                format!("assert_eq!(queue({items}).unwrap(), (0..{items}).collect::<Vec<_>>());")
            }
            Step::Group { out, bundles } => format!(
                "let v{out} = Runtime::current().unwrap()\n    .placement_group(vec![ResourceSet::new().with(\"seat\", 1.0); {bundles}], PlacementStrategy::Pack).unwrap();"
            ),
            Step::RemoveGroup { of } => format!("Runtime::current().unwrap().remove_placement_group(&v{of});"),
            Step::GroupReady { of, expect } => match expect {
                Expect::Any | Expect::NotReady => format!("let _ = v{of}.ready().get_timeout(Duration::from_millis(1));"),
                Expect::Value(_) | Expect::Success => format!("v{of}.ready().get().unwrap();"),
                Expect::Fails(_) => format!("v{of}.ready().get().unwrap_err();"),
            },
            other => self.place(other),
        }
    }

    fn get(&mut self, out: Var, of: Var, how: How, expect: &Expect, is_async: bool) -> String {
        let found = match how {
            How::Get => format!("v{of}.get()"),
            How::GetTimeout => format!("v{of}.get_timeout(Duration::from_secs(20))"),
            How::GetForever => format!("v{of}.get_timeout(Duration::MAX)"),
            How::Await if is_async => format!("v{of}.clone().await"),
            How::Await => {
                self.needs(&["block_on"]);
                format!("block_on(v{of}.clone().into_future())")
            }
            How::Wait => format!("actinic::wait(&[v{of}.clone()], 1, None).unwrap().0[0].get()"),
            How::Poll => {
                format!("{{ while !v{of}.is_ready() {{ thread::sleep(Duration::from_millis(1)) }}; v{of}.get() }}")
            }
        };
        match expect {
            Expect::Any | Expect::NotReady => format!("let _ = {found}; // any answer\nlet v{out} = 0u64;"),
            Expect::Success => format!("{found}.unwrap();\nlet v{out} = 0u64;"),
            Expect::Value(value) => format!("let v{out} = {found}.unwrap();\nassert_eq!(v{out}, {value});"),
            Expect::Fails(kind) => format!("{found}.unwrap_err(); // {kind}\nlet v{out} = 0u64;"),
        }
    }

    fn task(&mut self, out: Var, task: &Task) -> String {
        let parameters: Vec<_> = task.takes.iter().map(|(var, by)| self.parameter(*var, *by)).collect();
        let parameters = parameters.join(", ");
        let mut code = String::new();
        if let Some(trouble) = task.trouble {
            let end = if trouble.panics { "panic!()" } else { "return Err(\"an early attempt\".to_owned())" };
            let attempts = trouble.attempts;
            code += "    static ATTEMPTS: AtomicU32 = AtomicU32::new(0);\n";
            let _ = writeln!(code, "    if ATTEMPTS.fetch_add(1, Ordering::SeqCst) < {attempts} {{ {end} }}");
        }
        code += &self.steps(&task.body.steps, 1, task.is_async);
        let sum = sum(task.body.gives, &task.body.adds);
        let kind = if task.is_async { "async " } else { "" };
        let _ = writeln!(
            self.items,
            "#[remote]\n{kind}fn task{out}({parameters}) -> Result<u64, String> {{\n{code}    Ok({sum})\n}}\n"
        );
        let options = self.options(&task.options);
        let argument =
            |(var, by): &(Var, By)| if *by == By::Handle { format!("v{var}.clone()") } else { format!("&v{var}") };
        let arguments = task.takes.iter().map(argument).collect::<Vec<_>>().join(", ");
        format!("let v{out} = task{out}{options}.remote({arguments});")
    }

    fn parameter(&self, var: Var, by: By) -> String {
        match by {
            By::Value => format!("v{var}: u64"),
            By::Reference => format!("v{var}: ObjectRef<u64>"),
            By::Handle => format!("v{var}: Account{}Handle", self.class_of.get(&var).unwrap_or(&var)),
        }
    }

    /// Inline code without arguments and without a result.
    fn code(&mut self, steps: &[Step]) -> String {
        let code = self.steps(steps, 1, false);
        if steps.contains(&Step::Fail) {
            return format!("let _ = (|| -> Result<(), String> {{\n{code}    Ok(())\n}})();\n");
        }
        code
    }

    fn options(&mut self, options: &Options) -> String {
        let mut text = String::new();
        let named = [("num_cpus", options.cpus), ("num_gpus", options.gpus)];
        for (name, units) in named {
            if let Some(units) = units {
                let _ = write!(text, ".{name}({})", amount(units));
            }
        }
        if let Some(units) = options.licence {
            let _ = write!(text, ".resource(\"licence\", {})", amount(units));
        }
        if let Some(mib) = options.memory_mib {
            let _ = write!(text, ".memory({mib} << 20)");
        }
        if let Some((times, predicate)) = &options.retries {
            let code = self.code(predicate);
            let code = if code.is_empty() { "true".to_owned() } else { format!("{{\n{code}    true\n}}") };
            let _ = write!(text, ".max_retries({times}).retry_exceptions(|_| {code})");
        }
        if text.is_empty() {
            text
        } else {
            format!(".options(){text}")
        }
    }
}

fn sum(gives: impl ToString, adds: &[Var]) -> String {
    adds.iter().fold(gives.to_string(), |sum, var| format!("{sum} + v{var}"))
}
