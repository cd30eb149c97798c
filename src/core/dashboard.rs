//! Shows tasks, actors and nodes in a browser, and serves them as an HTTP API and as `/metrics`. It needs the feature `dashboard`.
//!
//! ```no_run
//! use actinic::{dashboard::Permission, Runtime};
//!
//! // Prints a login link.
//! let rt = Runtime::builder().dashboard("127.0.0.1:8265").init()?;
//! if let Some(dashboard) = rt.dashboard() {
//!     println!("for Prometheus: {}", dashboard.token(Permission::Read));
//! }
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! The server has threads of its own, and speaks plain HTTP. `SECURITY.md` says what it trusts.

mod deadline;
mod live;
mod openapi;
mod routes;
mod submissions;

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs},
    sync::{mpsc, Arc},
    thread::{self, JoinHandle},
    time::Duration,
};

pub use actinic_actors::state::dashboard_access::Permission;
use actinic_actors::{
    environment::variable,
    protocol::run_dir::Found,
    state::dashboard_access::{random_text, Keys},
};
use actix_web::{dev::ServerHandle, http::KeepAlive, web, App, HttpServer};
use rustix::process::{getrlimit, Resource};
use serde::{Deserialize, Serialize};

use self::routes::Site;
use crate::{error::Error, runtime::Runtime, state::State};

/// The address of `actinic start --dashboard`, with the port of Ray's dashboard.
pub const DEFAULT_ADDRESS: &str = "127.0.0.1:8265";
/// A connection is closed if it has not sent the head of a request after this time.
const IDLE_MAX: Duration = Duration::from_secs(2);
const CONNECTIONS_MAX: u64 = 4_096;
/// The number of threads for the answers that block.
const BLOCKING_THREADS_MAX: usize = 8;

/// Gives the address of a dashboard, and makes login links and tokens for it.
#[derive(Clone, Serialize, Deserialize)]
pub struct DashboardAccess {
    address: SocketAddr,
    secret: String,
    /// The secret of login codes and sessions. It is new for each start.
    instance: String,
}

impl DashboardAccess {
    /// The dashboard that a node of this machine serves, if any.
    #[must_use]
    pub fn of_node(node: &Found) -> Option<Self> {
        let json = std::fs::read(node.path.join("dashboard.json")).ok()?;
        serde_json::from_slice(&json).ok()
    }

    /// The address of the listener.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// A link that logs one browser in, within ten minutes.
    #[must_use]
    pub fn login_link(&self, permission: Permission) -> String {
        let mut address = self.address;
        if address.ip().is_unspecified() {
            let localhost = if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
            address.set_ip(localhost);
        }
        format!("http://{address}/#login={}", Keys::new(&self.instance).login_code(permission))
    }

    /// The token for `Authorization: Bearer`. It stays valid until the token of the cluster changes.
    #[must_use]
    pub fn token(&self, permission: Permission) -> String {
        token_of(&self.secret, permission)
    }

    /// The token that has [`Permission::Full`] and can also submit programs. It gives the right to run code on every node.
    #[must_use]
    pub fn submit_token(&self) -> String {
        submit_token_of(&self.secret)
    }
}

impl std::fmt::Debug for DashboardAccess {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DashboardAccess").field("address", &self.address).finish_non_exhaustive()
    }
}

/// The HTTP token derived from the token of a cluster. It does not reveal the cluster's token, so it cannot be used to add a node.
#[must_use]
pub fn token_of(cluster_token: &str, permission: Permission) -> String {
    Keys::new(cluster_token).token(permission)
}

/// The [token that submits programs](DashboardAccess::submit_token), derived from the token of a cluster.
#[must_use]
pub fn submit_token_of(cluster_token: &str) -> String {
    Keys::new(cluster_token).submit_token()
}

/// The server of the dashboard, the HTTP API and `/metrics`. Dropping it closes the listener.
#[derive(Debug)]
pub struct Dashboard {
    access: DashboardAccess,
    server: ServerHandle,
    thread: Option<JoinHandle<()>>,
}

impl Dashboard {
    /// Serves `state` at `address`; port 0 picks a free one.
    ///
    /// Tokens derive from the token of the cluster. If the cluster has none, they derive from `ACTINIC_TOKEN`, or are new for each start.
    /// Requests may name the server by an IP address, as `localhost`, or by a name in `ACTINIC_DASHBOARD_HOSTS` (separated by commas).
    ///
    /// # Errors
    /// If the address is in use, or a thread cannot be started.
    pub fn start(state: State, address: impl ToSocketAddrs) -> io::Result<Self> {
        let listener = TcpListener::bind(address)?;
        let text_of_variable = |name| variable(name).map(|value| value.to_string_lossy().into_owned());
        let node_tokens = state.local_nodes().into_iter().map(|node| node.card.token);
        let mut tokens = node_tokens.chain(text_of_variable("ACTINIC_TOKEN"));
        let secret = match tokens.find(|token| !token.is_empty()) {
            Some(secret) => secret,
            None => random_text()?,
        };
        let address = listener.local_addr()?;
        let instance = random_text()?;
        let access = DashboardAccess { address, secret, instance };
        let hosts = text_of_variable("ACTINIC_DASHBOARD_HOSTS").unwrap_or_default();
        let site = Site::new(state, &access, &hosts)?;
        let site = Arc::new(site);
        // Connections may use a quarter of the descriptors of this process. Each connection takes two.
        let connections = match getrlimit(Resource::Nofile).current {
            Some(descriptors_max) => (descriptors_max / 8).min(CONNECTIONS_MAX),
            None => CONNECTIONS_MAX,
        };
        let (start_sender, start_receiver) = mpsc::channel();
        let serve = async move {
            let app = move || {
                let site = site.clone();
                let answer = move |request, body| site.clone().answer(request, body);
                App::new().default_service(web::to(answer))
            };
            let server = HttpServer::new(app)
                .workers(1)
                .worker_max_blocking_threads(BLOCKING_THREADS_MAX)
                .disable_signals()
                .max_connections(connections as usize)
                .client_request_timeout(IDLE_MAX)
                .keep_alive(KeepAlive::Disabled)
                .on_connect(deadline::watch);
            match server.listen(listener).map(HttpServer::run) {
                Ok(server) => {
                    let _ = start_sender.send(Ok(server.handle()));
                    let _ = server.await;
                }
                Err(error) => {
                    let _ = start_sender.send(Err(error));
                }
            }
        };
        let builder = thread::Builder::new().name("actinic-http".to_owned());
        let thread = builder.spawn(move || actix_rt::System::new().block_on(serve))?;
        let listening = start_receiver.recv().map_err(io::Error::other)?;
        let server = listening?;
        Ok(Self { access, server, thread: Some(thread) })
    }

    /// Serves the cluster of a node, and writes the address and secrets to a file for other processes of this user.
    pub(crate) fn start_in_node(node: &Found, address: SocketAddr) -> io::Result<Self> {
        let dashboard = Self::start(State::of_node(node), address)?;
        let json = serde_json::to_vec(&dashboard.access)?;
        // Only this user can enter the folder.
        std::fs::write(node.path.join("dashboard.json"), json)?;
        Ok(dashboard)
    }
}

impl std::ops::Deref for Dashboard {
    type Target = DashboardAccess;

    fn deref(&self) -> &DashboardAccess {
        &self.access
    }
}

impl Drop for Dashboard {
    fn drop(&mut self) {
        let is_graceful = false;
        // `stop` sends the command at once. Its future only waits until the server has stopped.
        drop(self.server.stop(is_graceful));
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Runtime {
    pub(crate) fn start_dashboard(&self, address: &str) -> Result<(), Error> {
        let dashboard = Dashboard::start(self.state(), address).map_err(|error| {
            let hint = format!("cannot listen there ({error}); use IP:PORT, with port 0 for any free one");
            Error::Setting { name: "dashboard", value: address.to_owned(), hint }
        })?;
        eprintln!("actinic: dashboard at {}", dashboard.login_link(Permission::Full));
        if let Some(server) = self.server() {
            let _ = server.set(Box::new(dashboard));
        }
        Ok(())
    }

    /// The server that [`RuntimeBuilder::dashboard`](crate::RuntimeBuilder::dashboard) has started, if any.
    /// Always `None` on a runtime from [`Runtime::current`].
    #[must_use]
    pub fn dashboard(&self) -> Option<&Dashboard> {
        let server = self.server()?;
        server.get()?.downcast_ref()
    }
}
