//! Prints its URL, and serves until `SIGTERM` or Ctrl-C. The environment decides whether it runs alone, as a replica or on a cluster.

use std::{env, process::ExitCode};

use actinic::{
    prelude::*,
    web::{self, Requests},
};
use actix_web::{App, HttpServer};
use agents::{model, routes::routes};

#[actix_web::main]
async fn main() -> actinic::Result<ExitCode> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let termination = web::termination();
    let mut runtime = Runtime::builder();
    // On a cluster, the steps run in workers.
    for (name, value) in model::VARIABLES.into_iter().filter_map(|name| Some((name, env::var(name).ok()?))) {
        runtime = runtime.env_var(name, value);
    }
    let rt = runtime.init()?;

    let requests = Requests::new(&rt);
    let server = HttpServer::new(move || App::new().wrap(requests.clone()).configure(routes));
    let address = env::var("AGENTS_ADDRESS").unwrap_or_else(|_| "127.0.0.1:8080".to_owned());
    let server = server.h1_allow_half_closed(false).disable_signals().bind(address)?;
    println!("http://{}", server.addrs()[0]);

    // A running answer gets this time to finish during a deploy.
    let is_drained = web::serve(server.run(), rt, termination, Duration::from_secs(300)).await?;
    Ok(if is_drained { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
