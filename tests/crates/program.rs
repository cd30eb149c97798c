//! One program for all three crates. `check.py` builds it with each, and changes only the line of its manifest that names the crate.

use actinic::{__private::type_name, prelude::*, util::Queue};

#[remote]
fn square(n: u64) -> u64 {
    n * n
}

#[remote]
struct Stack<T>(Vec<T>);

#[remote(for_types(ObjectRef<u64>))]
impl<T> Stack<T> {
    fn new() -> Self {
        Self(Vec::new())
    }

    fn len(&self) -> usize {
        self.0.len()
    }
}

/// Prints names from which ids derive, and results.
fn compute(rt: &Runtime) -> actinic::Result<()> {
    println!("{}", type_name::<Stack<ObjectRef<u64>>>());
    println!("{}", rt.get(square.remote(square.remote(3)))?);
    println!("{}", rt.get(Stack::<ObjectRef<u64>>::remote().len())?);
    let queue = Queue::<u64>::new(1);
    queue.put(7)?;
    rt.kv_put("key", "value", true)?;
    println!("{:?}", rt.kv_get("key")?);
    let mut classes: Vec<String> = rt.state().snapshot()?.actors.into_iter().map(|actor| actor.class).collect();
    classes.retain(|class| class.contains("Queue"));
    println!("{classes:?}");
    Ok(())
}

fn main() -> actinic::Result<()> {
    #[cfg(feature = "own-provider")]
    if std::env::var_os("INSTALL_PROVIDER").is_some() {
        #[allow(deprecated)]
        rustls::crypto::ring::default_provider().install_default().unwrap();
    }
    let rt = Runtime::init()?;
    match std::env::args().nth(1).as_deref() {
        #[cfg(feature = "durable")]
        Some("count") => durable::count(&rt)?,
        Some("serve") => {
            println!("ready");
            std::io::stdin().read_line(&mut String::new())?;
        }
        _ => compute(&rt)?,
    }
    rt.drain(Duration::from_secs(30));
    Ok(())
}

#[cfg(feature = "durable")]
mod durable {
    use actinic::{
        prelude::*,
        topic::DurableTopic,
        workflow::{StepError, Steps},
    };

    #[remote(durable)]
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Page(u64);

    #[remote]
    impl Page {
        fn new(_name: String) -> Self {
            Self(0)
        }

        fn like(&mut self) -> u64 {
            self.0 += 1;
            self.0
        }
    }

    #[remote(workflow)]
    async fn first_like(steps: Steps, name: String) -> Result<u64, StepError> {
        steps.run("like", |_| Page::of(name).like()).await
    }

    /// Prints a count, an idempotent answer, the result of a run, and the length of a topic. Only the first and the last grow.
    pub fn count(rt: &Runtime) -> actinic::Result<()> {
        let likes = rt.get(Page::of("tea").like())?;
        let once = rt.get(Page::of("milk").idempotent("once").like())?;
        rt.get(first_like("run").start("sugar".to_owned()))?;
        let result = futures::executor::block_on(first_like("run").result())?;
        let news = DurableTopic::<u64>::new("news");
        rt.get(news.publish(likes))?;
        println!("{likes} {once} {result} {}", rt.get(news.end())?);
        Ok(())
    }
}
