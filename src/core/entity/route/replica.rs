//! `Replica`: one process of a service without a cluster. A replica has one host, and finds the other replicas through the storage.
//!
//! Replicas use the same directory, lease, moves and routes as a cluster. Two parts replace what the nodes of a cluster do: [`presence`]
//! keeps the host in the directory, and [`exchange`] carries the requests. In the directory, each replica counts as a job.

pub(super) mod exchange;
#[cfg_attr(not(feature = "tls"), path = "replica/no_network.rs")]
mod network;
mod presence;
pub(crate) mod roster;
mod waits;

use std::{
    hash::{BuildHasher, RandomState},
    io::{BufRead, BufReader},
    net::{SocketAddr, TcpListener},
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors::{
    entities::{
        component::Bell,
        core::{directory::Directory, lease::LEASE},
        links::{Network, OnLinkEvent},
    },
    net::Token,
    runtime::{engine::Engine, shutdown::wait_until},
};
use actinic_gcs::JobId;
use parking_lot::Mutex;
use xxhash_rust::xxh3::Xxh3;

use self::{exchange::Exchange, presence::Presence, roster::StoredRoster};
use super::{client::Client, directory, member::Member, system::EntitySystem};
use crate::{
    entity::{pace, record::rows, store::schema},
    error::{Error, Result},
    storage::{Role, StorageError, StorageUrl},
};

/// The longest wait of a new replica for its entry in the directory, on a fast storage.
const JOIN_MAX: Duration = Duration::from_secs(15);
/// The seconds that are added to `JOIN_MAX` for each second by which a slow storage lengthens the lease.
const JOIN_LENGTHENING: u32 = 5;
const SECRET_LEN_MIN: usize = 16;

/// How a process takes part in a service.
#[derive(Clone, Debug)]
pub(crate) struct ReplicaSettings {
    pub(crate) listen: String,
    pub(crate) advertise: Option<String>,
    pub(crate) secret: Token,
    pub(crate) release: Option<String>,
}

impl ReplicaSettings {
    pub(crate) fn secret(secret: Option<&str>) -> Result<Token> {
        if let Some(secret) = secret.map(str::trim)
            && secret.len() >= SECRET_LEN_MIN
            && let Ok(token) = Token::new(secret)
        {
            return Ok(token);
        }
        Err(Error::Setting {
            name: "secret",
            value: "missing or short".to_owned(),
            hint: format!(
                "give all replicas the same one of at least {SECRET_LEN_MIN} characters, as in `ACTINIC_SECRET`"
            ),
        })
    }

    /// Returns the listener, and the address for the other replicas.
    fn bind(&self) -> Result<(TcpListener, String)> {
        let invalid = |name, value: &str, hint| Error::Setting { name, value: value.to_owned(), hint };
        let unusable = |error| {
            invalid(
                "listen",
                &self.listen,
                format!("cannot listen there ({error}); give each replica a free IP:PORT in ACTINIC_LISTEN"),
            )
        };
        let listener = TcpListener::bind(&self.listen).map_err(unusable)?;
        let mut bound = listener.local_addr().map_err(unusable)?;
        let address = match self.advertise.as_deref() {
            Some(given) => with_port(given, bound.port())
                .ok_or_else(|| invalid("advertise", given, "use HOST or HOST:PORT".to_owned()))?,
            None if bound.ip().is_unspecified() => {
                let hint = "this machine has no default route; set `ACTINIC_ADVERTISE` to its address";
                let own_ip = actinic_actors::net::own_address::own_address();
                let own_ip = own_ip.ok_or_else(|| invalid("listen", &self.listen, hint.to_owned()))?;
                bound.set_ip(own_ip);
                bound.to_string()
            }
            None => bound.to_string(),
        };
        Ok((listener, address))
    }
}

/// Completes `HOST` or `HOST:PORT` to an address. `None` if `given` has another form.
fn with_port(given: &str, default_port: u16) -> Option<String> {
    if let Ok(ip) = given.parse() {
        return Some(SocketAddr::new(ip, default_port).to_string());
    }
    match given.rsplit_once(':') {
        None => Some(format!("{given}:{default_port}")),
        Some((_, port)) if port.parse::<u16>().is_ok() => Some(given.to_owned()),
        Some(_) => None,
    }
}

/// How far a replica has come in its shutdown.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Serves,
    /// The replica hands its partitions over, unless it is the last replica.
    Drains,
    /// The replica leaves once no other draining replica needs it.
    Leaves,
    HasLeft,
    Closed,
}

pub(crate) struct Replica {
    pub(crate) job: JobId,
    pub(crate) roster: Arc<StoredRoster>,
    pub(super) exchange: Exchange,
    questions: waits::Questions,
    url: StorageUrl,
    release: String,
    member: Mutex<Option<Arc<Member>>>,
    stage: Mutex<Stage>,
    /// The current length of the replica's lease.
    lease: Mutex<Duration>,
    /// Wakes the `Presence`.
    bell: Arc<Bell>,
}

/// Removes a replica from the directory, and frees its partitions. The replica must run no entity any more.
fn resign(directory: &mut Directory, replica: JobId) {
    if let Some(host) = directory.members.iter().find(|member| member.job == replica) {
        directory.owners.retain(|_, owner| owner.actor != host.actor);
    }
    directory.evict(replica);
}

fn executable_hash() -> std::io::Result<u64> {
    // Prefer `/proc/self/exe`, since the path of the executable may name a newer file by now.
    let file = match std::fs::File::open("/proc/self/exe") {
        Ok(file) => file,
        Err(_) => {
            let path = std::env::current_exe()?;
            std::fs::File::open(path)?
        }
    };
    let mut reader = BufReader::with_capacity(1 << 20, file);
    let mut hash = Xxh3::new();
    loop {
        let bytes = reader.fill_buf()?;
        if bytes.is_empty() {
            break;
        }
        hash.update(bytes);
        let len = bytes.len();
        reader.consume(len);
    }
    Ok(hash.digest())
}

impl Replica {
    /// Checks the storage and the secret, and waits until this process is a member.
    pub(crate) fn join(engine: &Arc<Engine>, url: &StorageUrl, settings: &ReplicaSettings) -> Result<()> {
        let (listener, address) = settings.bind()?;
        let release = match settings.release.clone() {
            Some(release) => release,
            None => {
                let hash = executable_hash().map_err(|error| Error::Setting {
                    name: "release",
                    value: "missing".to_owned(),
                    hint: format!("the executable cannot be read ({error}); name the build in `ACTINIC_RELEASE`"),
                })?;
                directory::release_of(hash)
            }
        };
        let roster = StoredRoster::open(url, &engine.config.kv_namespace, Role::Driver)?;
        let directory_at_start = roster.read()?;
        {
            let storage = roster.storage()?;
            rows::check_format(&*storage, url)?;
            let is_rolling = !directory_at_start.members.is_empty();
            schema::check(engine, &storage, url, is_rolling)?;
            crate::entity::class::table::prepare(&*storage)?;
        }
        let listen =
            |on_event| network::start(engine, url, ((listener, address), settings), &directory_at_start, on_event);
        let random_id = RandomState::new().hash_one(std::process::id()) as u32;
        let job = JobId(random_id).origin();
        let replica = Self::start(engine, (job, release), (url.clone(), roster), listen)?;
        let began = Instant::now();
        let mut has_lease = false;
        // A slow storage lengthens the lease, and each step of the join.
        wait_until(None, || {
            has_lease = replica.has_lease();
            if has_lease {
                return true;
            }
            let waited = began.elapsed();
            let lengthening = *replica.lease.lock() - LEASE;
            waited > JOIN_MAX + JOIN_LENGTHENING * lengthening
        });
        if has_lease {
            return Ok(());
        }
        let latest = replica.roster.latest();
        let endpoints = latest.members.iter().filter_map(|member| member.endpoint.as_ref());
        let others: Vec<_> = endpoints.map(|endpoint| &endpoint.address).collect();
        if others.is_empty() || replica.exchange.was_called() {
            let why = format!("this replica could not join within {} s", began.elapsed().as_secs());
            return Err(StorageError::new(url, why).into());
        }
        let hint = format!("the replicas at {others:?} and this one cannot reach each other; check `ACTINIC_LISTEN`, `ACTINIC_ADVERTISE` and the firewall");
        Err(Error::Setting { name: "advertise", value: replica.exchange.endpoint().address, hint })
    }

    /// Makes `engine` a replica. It does not block.
    pub(crate) fn start(
        engine: &Arc<Engine>,
        (job, release): (JobId, String),
        (url, roster): (StorageUrl, StoredRoster),
        listen: impl FnOnce(OnLinkEvent) -> Result<Box<dyn Network>>,
    ) -> Result<Arc<Self>> {
        let exchange = Exchange::new(listen)?;
        let replica = Arc::new(Self {
            job,
            roster: Arc::new(roster),
            exchange,
            questions: waits::Questions::default(),
            url: url.clone(),
            release,
            member: Mutex::default(),
            stage: Mutex::new(Stage::Serves),
            lease: Mutex::new(LEASE),
            bell: Arc::default(),
        });
        let client = Client::start(engine, Some(replica.clone()))?;
        EntitySystem::of(engine).become_replica(url, client.clone());
        exchange::start(engine, &replica, &client)?;
        pace::start(engine, "presence", &replica.bell, Presence::new(replica.clone(), client))?;
        Ok(replica)
    }

    fn member(&self) -> Option<Arc<Member>> {
        self.member.lock().clone()
    }

    pub(crate) fn has_lease(&self) -> bool {
        self.member().is_some_and(|member| member.host.has_lease())
    }

    /// Expires the lease at once, as a crash would. No hook `stopping` runs afterwards.
    #[cfg(feature = "simulation")]
    pub(crate) fn end_lease(&self) {
        if let Some(member) = self.member()
            && let Some((_, lease)) = &member.host.routed
        {
            lease.renew(Duration::ZERO);
        }
    }

    fn stage(&self) -> Stage {
        *self.stage.lock()
    }

    pub(crate) fn advance(&self, to: Stage) {
        let mut stage = self.stage.lock();
        *stage = to.max(*stage);
        drop(stage);
        self.bell.ring();
    }

    /// Passivates the idle entities, as a step of a drain. Returns whether this replica has no active entity, and no message under way.
    pub(crate) fn passivate_idle(&self) -> bool {
        self.member().is_none_or(|member| member.host.passivate_idle())
    }

    /// The last step of a drain. Returns whether the other replicas have noticed that this replica has left, and have all their answers.
    pub(crate) fn try_leave(&self) -> bool {
        if self.stage() < Stage::Leaves {
            let is_passivated = self.passivate_idle();
            if is_passivated {
                self.advance(Stage::Leaves);
            }
        }
        self.stage() >= Stage::HasLeft && !self.exchange.has_callers()
    }

    pub(crate) fn close(&self, reason: &str, until: Instant) {
        // The member is taken first. Otherwise the drop of `Presence` would end the host without giving it time for its writes.
        let member = self.member.lock().take();
        self.advance(Stage::Closed);
        if let Some(member) = &member {
            member.end(reason, until);
        }
        self.exchange.close();
        let has_mover = || member.as_ref().is_some_and(|member| member.has_mover());
        wait_until(Some(until), || !self.bell.is_served() && !has_mover());
        // Resign from the directory. Otherwise each failed start, such as in a crash loop, would stall calls until the other replicas
        // notice that this replica is silent.
        if member.is_some_and(|member| member.host.has_lease()) {
            let try_resign = || self.roster.update(|directory| resign(directory, self.job)).is_ok();
            wait_until(Some(until), try_resign);
        }
        self.roster.close();
    }
}
