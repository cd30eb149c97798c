//! `actinic service`.

use std::{
    io::Write as _,
    time::{Duration, Instant},
};

use actinic::{service::Service, Runtime};
use clap::{Args, Subcommand};

use crate::{output, Outcome};

/// How long `select` waits for the entities to move.
const MOVES_MAX: Duration = Duration::from_secs(120);

#[derive(Args)]
pub(crate) struct ServiceCommand {
    /// The URL of the storage that the replicas share.
    #[arg(long, global = true, env = "ACTINIC_STORAGE", hide_env_values = true)]
    storage: Option<String>,
    /// For a service on a cluster: the address of a node, or `auto`.
    #[arg(long, global = true, env = "ACTINIC_ADDRESS")]
    address: Option<String>,
    /// The namespace of the service.
    #[arg(long, global = true, default_value = "default")]
    namespace: String,
    /// Prints JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Prints the replicas with their releases and partitions.
    Status,
    /// Gives a release its share of the entities, and waits until they have moved.
    Select {
        /// Its name, as `status` prints it.
        #[arg(required_unless_present = "newest")]
        release: Option<String>,
        /// Its share. The newest other release gets the rest.
        #[arg(long, default_value_t = 100)]
        percent: u8,
        /// Ends the selection: the newest release gets all entities.
        #[arg(long, conflicts_with_all = ["release", "percent"])]
        newest: bool,
    },
}

pub(crate) fn run(command: &ServiceCommand) -> Outcome {
    let ServiceCommand { storage, address, namespace, json, what } = command;
    let runtime = match address {
        Some(address) => {
            let builder = Runtime::builder().address(address).namespace(namespace).host_entities(false);
            Some(builder.init()?)
        }
        None => None,
    };
    let service = if let Some(runtime) = &runtime {
        Service::of(runtime)
    } else if let Some(url) = storage {
        Service::open(url, namespace)?
    } else {
        return Err("name the service with `--storage URL`, or with `--address` on a cluster".into());
    };
    if let What::Select { release, percent, .. } = what {
        match release {
            Some(release) => service.select(release, *percent)?,
            None => service.select_newest()?,
        }
        await_moves(&service)?;
    }
    let status = service.status()?;
    if *json {
        let text = serde_json::to_string(&status)?;
        say!("{text}");
        return Ok(());
    }
    let rows: Vec<_> = status.replicas.iter().map(serde_json::to_value).collect::<Result<_, _>>()?;
    say!("{}", output::table("release address partitions is_leaving", &rows));
    match status.selection {
        Some(selection) if status.replicas.iter().all(|replica| replica.release != selection.release) => {
            say!("selected: {:?}; until it runs again, the newest release has its share", selection.release)
        }
        Some(selection) => say!("selected: {:?}, with {} % of the partitions", selection.release, selection.percent),
        None if rows.is_empty() => say!("no replica runs with this storage and namespace"),
        None => say!("selected: the newest release"),
    }
    Ok(())
}

fn await_moves(service: &Service) -> Outcome {
    let began = Instant::now();
    loop {
        let status = service.status()?;
        if status.is_settled {
            return Ok(());
        }
        if began.elapsed() > MOVES_MAX {
            return Err("the selection is stored, but entities have not moved; check that the replicas run".into());
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}
