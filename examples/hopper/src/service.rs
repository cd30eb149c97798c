//! The policy as a deployment behind HTTP, and a client of it.

use std::{net::TcpListener, time::Instant};

use actinic::prelude::*;
use actinic_rl::{env::Envs, Policy};
use actinic_serve::{Api, Deployment, Version};

use crate::Outcome;

#[remote]
struct Pilot {
    policy: Policy,
}

#[remote]
impl Pilot {
    fn new(policy: Policy) -> Self {
        Self { policy }
    }

    fn act(&self, observation: Vec<f32>) -> actinic_rl::Result<Vec<f32>> {
        self.policy.act_once(&observation)
    }
}

/// Serves on a free port of the loopback interface, until the program ends. Returns the URL.
pub(crate) fn start(rt: &Runtime, policy: Policy) -> Outcome<String> {
    let act = |pilot: &PilotHandle, observation: Vec<f32>| pilot.act(observation);
    let version = Version::new(move || Pilot::remote(policy.clone()), act);
    let deployment = Deployment::builder("policy", version).replicas(2).start()?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let url = format!("http://{address}/act");
    let server = Api::new("Policy", "1").post("/act", &deployment).server(rt, listener)?;
    std::thread::spawn(move || actix_web::rt::System::new().block_on(server));
    Ok(url)
}

/// Plays one episode, with a request for each action.
pub(crate) fn play(url: &str, env: &str, seed: u64) -> Outcome {
    let client: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().into();
    let mut envs = Envs::new(env, 1, seed)?;
    let mut waited = Duration::ZERO;
    // `episodes` has only the episodes that have ended.
    while envs.episodes().is_empty() {
        let width = envs.spaces().width();
        let observation = envs.observations().to_array(width).row(0).to_vec();
        let body = serde_json::to_vec(&observation)?;
        let began = Instant::now();
        let mut response = client.post(url).content_type("application/json").send(body)?;
        let answer = response.body_mut().read_to_vec()?;
        waited += began.elapsed();
        let action: Vec<f32> = serde_json::from_slice(&answer)?;
        envs.step(&action)?;
    }
    let steps = envs.episodes()[0].steps;
    let total = envs.episodes()[0].total_reward;
    println!(
        "   An episode over HTTP has {steps} steps and the return {total:.1}. A request took {:.2?}.",
        waited / steps
    );
    Ok(())
}
