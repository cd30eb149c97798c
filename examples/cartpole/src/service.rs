//! The policy as an actor, and an HTTP service in front of it.

use std::{io, net::TcpListener};

use actinic::prelude::*;
use actinic_rl::Policy;
use actix_web::{web, App, HttpResponse, HttpServer};

#[remote(max_restarts = -1, max_task_retries = 1)]
struct Server {
    policy: Policy,
}

#[remote]
impl Server {
    fn new(policy: Policy) -> Self {
        Self { policy }
    }

    fn act(&self, observation: Vec<f32>) -> actinic_rl::Result<Vec<f32>> {
        self.policy.act_once(&observation)
    }
}

/// Answers an observation with an action, both as JSON arrays.
async fn act(server: web::Data<ServerHandle>, body: web::Bytes) -> HttpResponse {
    let observation: Vec<f32> = match serde_json::from_slice(&body) {
        Ok(observation) => observation,
        Err(error) => return HttpResponse::BadRequest().body(format!("expected an array of numbers: {error}\n")),
    };
    match server.act(observation).await {
        Ok(action) => HttpResponse::Ok().json(action),
        Err(error) => match error.downcast_ref::<actinic_rl::Error>() {
            Some(invalid) => HttpResponse::BadRequest().body(format!("{invalid}\n")),
            None if error.is_exception() => HttpResponse::BadRequest().body(format!("{error}\n")),
            None => HttpResponse::ServiceUnavailable().body(format!("{error}\n")),
        },
    }
}

/// Serves on a free port of the loopback interface, until the program ends. Returns the URL.
pub(crate) fn start(rt: &Runtime, policy: Policy) -> io::Result<String> {
    let _entered = rt.enter();
    let server = web::Data::new(Server::remote(policy));
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let url = format!("http://{address}/act");
    let app = move || App::new().app_data(server.clone()).route("/act", web::post().to(act));
    let running = HttpServer::new(app).workers(1).disable_signals().listen(listener)?.run();
    std::thread::spawn(move || actix_web::rt::System::new().block_on(running));
    Ok(url)
}
