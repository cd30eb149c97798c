//! Prints classes of actors, and other code of the program that the runtime calls.

use std::fmt::Write as _;

use super::{amount, sum, Printer};
use crate::program::{By, Expect, Method, Moment, New, Place, Rest, Step, Stream, Var};

/// The class of one actor of the program.
#[derive(Default)]
pub(super) struct Class {
    name: String,
    constructor: String,
    /// The constructor's arguments by reference.
    takes: Vec<Var>,
    drops: String,
    pub(super) methods: String,
}

impl Class {
    pub(super) fn print(&self) -> String {
        let Self { name, constructor, takes, drops, methods } = self;
        let parameters: String = takes.iter().map(|var| format!(", v{var}: u64")).collect();
        let state = if takes.is_empty() { "state".to_owned() } else { format!("state: {}", sum("state", takes)) };
        let drop = match drops.as_str() {
            "" => String::new(),
            _ => format!(
                "impl Drop for {name} {{\n    fn drop(&mut self) {{\n        if thread::panicking() {{ return }}\n{drops}    }}\n}}\n\n"
            ),
        };
        format!(
            "#[remote]\n#[derive(Serialize, Deserialize)]\nstruct {name} {{ state: u64 }}\n\n{drop}\
             #[remote]\nimpl {name} {{\n    fn new(state: u64{parameters}) -> Result<Self, String> {{\n{constructor}        Ok(Self {{ {state} }})\n    }}\n\
             {methods}}}\n\n"
        )
    }
}

fn indented(text: &str) -> String {
    text.lines().map(|line| format!("    {line}\n")).collect()
}

impl Printer {
    pub(super) fn place(&mut self, step: &Step) -> String {
        match step {
            Step::New { out, new } => self.new_actor(*out, new),
            Step::Call { out, of, method, takes, body } => {
                let parameters: String =
                    takes.iter().map(|var| format!(", {}", self.parameter(*var, By::Value))).collect();
                let (kind, receiver) = match method {
                    Method::Change => ("", "&mut self"),
                    Method::ChangeLater => ("async ", "&mut self"),
                    Method::Read => ("", "&self"),
                    Method::ReadLater => ("async ", "&self"),
                    Method::ReadInGroup => ("", "&self"),
                };
                let attribute = match method {
                    Method::ReadInGroup => "    #[remote(concurrency_group = \"readers\")]\n",
                    _ => "",
                };
                let mut code = indented(&self.steps(&body.steps, 1, !kind.is_empty()));
                if receiver == "&mut self" {
                    let _ = writeln!(code, "        self.state += {};", sum(body.gives, &body.adds));
                }
                let class = self.class_of.get(of).copied().unwrap_or(*of);
                let _ = writeln!(
                    self.classes.entry(class).or_default().methods,
                    "\n{attribute}    {kind}fn call{out}({receiver}{parameters}) -> Result<u64, String> {{\n{code}        Ok(self.state)\n    }}"
                );
                let arguments = takes.iter().map(|var| format!("&v{var}")).collect::<Vec<_>>().join(", ");
                format!("let v{out} = v{of}.call{out}({arguments});")
            }
            Step::Timer { of, ms, repeats, steps } => {
                let code = self.code(steps);
                let most = crate::program::TICKS_MAX;
                let timer = if *repeats { "every" } else { "after" };
                format!(
                    "let ticks = AtomicU32::new(0);\nv{of}.{timer}(Duration::from_millis({ms}), move |_| {{\n    \
                     if ticks.fetch_add(1, Ordering::Relaxed) >= {most} {{ return }}\n{code}}});"
                )
            }
            Step::OnDeath { of, steps } => format!("v{of}.raw().on_death(|_| {{\n{}}});", self.code(steps)),
            Step::Kill { of } => format!("v{of}.raw().kill();"),
            Step::Restart { of } => format!("v{of}.raw().restart();"),
            Step::Odd { out, moment, is_large, value, steps } => self.odd(*out, *moment, *is_large, *value, steps),
            Step::Stream { out, stream, read, expect } => self.stream(*out, stream, *read, expect),
            Step::Message { place, own_thread, steps } => self.message(*place, *own_thread, steps),
            other => self.situation(other),
        }
    }

    fn new_actor(&mut self, out: Var, new: &New) -> String {
        // Actors that share a name have the same class.
        let class = new.name.map_or(out, |name| 1_000_000 + name);
        self.class_of.insert(out, class);
        let constructor = indented(&self.steps(&new.constructor, 1, false));
        let drops = indented(&self.code(&new.drops));
        let entry = self.classes.entry(class).or_default();
        entry.name = format!("Account{class}");
        entry.constructor = constructor;
        entry.drops = drops;
        entry.takes = new.takes.clone();
        let mut options = String::new();
        if new.restarts {
            options += ".max_restarts(-1).backoff(actinic::supervision::Backoff::NONE)";
        }
        if new.retries > 0 {
            let _ = write!(options, ".max_task_retries({})", new.retries);
        }
        if new.checkpoints {
            options += ".checkpoint_every(1)";
        }
        if let Some(name) = new.name {
            let _ = write!(options, ".name(\"account {name}\").get_if_exists(true)");
        }
        if let Some(cpus) = new.cpus {
            let _ = write!(options, ".num_cpus({})", amount(cpus));
        }
        if let Some(calls) = new.concurrency {
            let _ = write!(options, ".max_concurrency({calls})");
        }
        if let Some(calls) = new.group {
            let _ = write!(options, ".concurrency_group(\"readers\", {calls})");
        }
        let options = if options.is_empty() { options } else { format!("::options(){options}") };
        let call = if options.is_empty() { "::remote" } else { ".remote" };
        let arguments: String = new.takes.iter().map(|var| format!(", &v{var}")).collect();
        let created = format!("Account{class}{options}{call}({}{arguments})", new.state);
        if !new.in_task {
            return format!("let v{out} = {created};");
        }
        let _ = writeln!(self.items, "#[remote]\nfn create{out}() -> Account{class}Handle {{\n    {created}\n}}\n");
        format!("let v{out} = create{out}.remote().get().unwrap();")
    }

    fn odd(&mut self, out: Var, moment: Moment, is_large: bool, value: u64, steps: &[Step]) -> String {
        let mut code = indented(&indented(&self.code(steps)));
        if !code.is_empty() {
            code = format!(
                "        if thread::current().name() != Some(\"main\") && !thread::panicking() {{\n{code}        }}\n"
            );
        }
        let at = |wanted: Moment| if wanted == moment { code.as_str() } else { "" };
        let clone = at(Moment::Clone);
        let drop = at(Moment::Drop);
        let encode = at(Moment::Encode);
        let decode = at(Moment::Decode);
        let size = if is_large { 20_000 } else { 0 };
        let _ = writeln!(
            self.items,
            "struct Odd{out} {{ value: u64, padding: Vec<u64> }}\n
impl Clone for Odd{out} {{
    fn clone(&self) -> Self {{\n{clone}        Self {{ value: self.value, padding: self.padding.clone() }}\n    }}\n}}\n
impl Drop for Odd{out} {{
    fn drop(&mut self) {{\n{drop}    }}\n}}\n
impl Serialize for Odd{out} {{
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {{\n{encode}        (self.value, &self.padding).serialize(s)\n    }}\n}}\n
impl<'de> Deserialize<'de> for Odd{out} {{
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {{
        let (value, padding) = Deserialize::deserialize(d)?;\n{decode}        Ok(Self {{ value, padding }})\n    }}\n}}\n
#[remote]\nfn make_odd{out}() -> Odd{out} {{\n    Odd{out} {{ value: {value}, padding: vec![u64::MAX; {size}] }}\n}}\n
#[remote]\nfn pass_odd{out}(odd: Odd{out}) -> Odd{out} {{\n    odd\n}}\n
#[remote]\nfn value_of_odd{out}(odd: Odd{out}) -> u64 {{\n    odd.value\n}}\n"
        );
        format!("let v{out} = value_of_odd{out}.remote(pass_odd{out}.remote(make_odd{out}.remote()));")
    }

    fn stream(&mut self, out: Var, stream: &Stream, read: Option<u64>, expect: &Expect) -> String {
        let mut code = String::new();
        if let Some((at, steps)) = &stream.at {
            let steps = self.code(steps);
            let _ = writeln!(code, "        if *item == {at} {{\n{steps}        }}");
        }
        if let Some(at) = stream.panics_at {
            let _ = writeln!(code, "        assert!(!(is_first && *item == {at}), \"an early attempt\");");
        }
        let rest = match stream.rest {
            None => "",
            Some(Rest::Awaits) if stream.is_async => "",
            Some(Rest::Runs) => ".chain(std::iter::repeat(0))",
            Some(_) => ".chain(std::iter::repeat_with(|| { thread::sleep(Duration::from_millis(2)); 0 }))",
        };
        let (of, open, close) = match stream.is_async {
            false => ("Iterator<Item = u64>", "", ""),
            true if stream.rest == Some(Rest::Awaits) => (
                "futures::Stream<Item = u64>",
                "futures::StreamExt::chain(futures::stream::iter(",
                "), futures::stream::pending())",
            ),
            true => ("futures::Stream<Item = u64>", "futures::stream::iter(", ")"),
        };
        let _ = writeln!(
            self.items,
            "#[remote]\nfn stream{out}() -> impl {of} {{\n    static ATTEMPTS: AtomicU32 = AtomicU32::new(0);\n    \
             let is_first = ATTEMPTS.fetch_add(1, Ordering::SeqCst) == 0;\n    {open}(0..{}u64).inspect(move |item| {{\n{code}    }}){rest}{close}\n}}\n",
            stream.items
        );
        let mut options = String::new();
        if stream.retries > 0 {
            let _ = write!(options, ".max_retries({}).retry_exceptions(|_| true)", stream.retries);
        }
        if let Some(objects) = stream.backpressure {
            let _ = write!(options, ".backpressure({objects})");
        }
        let options = if options.is_empty() { options } else { format!(".options(){options}") };
        let take = read.map(|count| format!(".take({count})")).unwrap_or_default();
        let read = format!("stream{out}{options}.remote(){take}.map(|item| item.get()).collect::<Result<Vec<_>, _>>()");
        match expect {
            Expect::Any | Expect::NotReady | Expect::Success => format!("let _ = {read};\nlet v{out} = 0u64;"),
            Expect::Value(count) => {
                format!("assert_eq!({read}.unwrap(), (0..{count}).collect::<Vec<u64>>());\nlet v{out} = {count}u64;")
            }
            Expect::Fails(kind) => format!("{read}.unwrap_err(); // {kind}\nlet v{out} = 0u64;"),
        }
    }

    fn message(&mut self, place: Place, own_thread: bool, steps: &[Step]) -> String {
        self.needs(&["block_on"]);
        let code = self.code(steps);
        let at = |wanted: Place| if wanted == place { code.as_str() } else { "" };
        let id = self.items.len();
        let later = match place {
            Place::Later => format!("ctx.run_later(Duration::from_millis(1), |_, _| {{\n{code}}});"),
            _ => String::new(),
        };
        let handler = at(Place::Handler);
        let future = at(Place::Future);
        let then = at(Place::ActorFuture);
        let started = at(Place::Started);
        let _ = writeln!(
            self.items,
            "mod plain{id} {{
use super::*;
use actix::prelude::*;\n
#[derive(Message, Serialize, Deserialize)]\n#[rtype(result = \"u64\")]\npub struct First;\n
#[derive(Message, Serialize, Deserialize)]\n#[rtype(result = \"u64\")]\npub struct Second;\n
pub struct Plain {{ pub is_first: bool }}\n
impl Actor for Plain {{
    type Context = Context<Self>;
    fn started(&mut self, _: &mut Context<Self>) {{
        if self.is_first {{\n{started}        }}\n    }}\n}}\n
impl Supervised for Plain {{}}\n
#[remote_message]
impl Handler<First> for Plain {{
    type Result = ResponseActFuture<Self, u64>;
    fn handle(&mut self, _: First, ctx: &mut Context<Self>) -> Self::Result {{
{handler}{later}        Box::pin(async {{\n{future}            7\n        }}.into_actor(self).map(|number, _, _| {{\n{then}            number\n        }}))
    }}\n}}\n
#[remote_message]
impl Handler<Second> for Plain {{
    type Result = u64;
    fn handle(&mut self, _: Second, _: &mut Context<Self>) -> u64 {{ 7 }}
}}\n}}\n"
        );
        let own = if own_thread { ".own_thread()" } else { "" };
        format!(
            "static STARTS{id}: AtomicU32 = AtomicU32::new(0);\n\
             let actor = actinic::spawn_actor_with(actinic::SpawnOptions::new(){own}, || plain{id}::Plain {{ is_first: STARTS{id}.fetch_add(1, Ordering::SeqCst) == 0 }}).unwrap();\n\
             let _ = block_on(actor.send(plain{id}::First));\nthread::sleep(Duration::from_millis(3));\n\
             assert_eq!(block_on(actor.send(plain{id}::Second)).unwrap(), 7);"
        )
    }
}
