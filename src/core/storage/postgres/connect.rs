//! Connects to the first host of the settings that answers in time, and has the wanted role.

use std::time::Duration;

use deadpool::managed::{Manager, Metrics, RecycleError, RecycleResult};
use tokio_postgres::{
    config::{Host, LoadBalanceHosts, SslMode},
    Config,
};

use super::{
    database::{Failure, TIMEOUT},
    session::Session,
    settings::Settings,
    tls::{may_concern_tls, Connector},
};
use actinic_actors::error::sentence;

/// The default timeout for each host except the last. It leaves time to try the remaining hosts.
const EARLIER_HOST_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct Hosts {
    settings: Settings,
    connector: Connector,
}

impl Hosts {
    pub(super) fn new(settings: Settings) -> Result<Self, Failure> {
        let connector = Connector::new(&settings.tls, &settings.hosts[0])?;
        Ok(Self { settings, connector })
    }

    async fn open(&self, host: &Config, mode: SslMode) -> Result<Session, tokio_postgres::Error> {
        let (client, socket) = host.clone().ssl_mode(mode).connect(self.connector.tls.clone()).await?;
        Ok(Session::new(client, tokio::spawn(socket)))
    }

    /// Opens a session with one host. The session is refused unless the SQL expression `condition` holds on the server.
    async fn connect(&self, host: &Config, condition: Option<&str>) -> Result<Session, Failure> {
        // PostgreSQL has no TLS on a Unix socket, and libpq ignores `sslmode` there.
        let is_local = host.get_hostaddrs().is_empty() && matches!(host.get_hosts(), [Host::Unix(_)]);
        let mode = if is_local { SslMode::Disable } else { self.connector.mode };
        let session = match self.open(host, mode).await {
            Ok(session) => session,
            Err(error) if mode == SslMode::Prefer && may_concern_tls(&error) => {
                let Ok(plain) = self.open(host, SslMode::Disable).await else { return Err(error.into()) };
                tracing::warn!(%error, "the connection to PostgreSQL has no TLS");
                plain
            }
            Err(error) => return Err(error.into()),
        };
        if let Some(condition) = condition {
            let rows = session.client.query_typed(&format!("SELECT 1 WHERE {condition}"), &[]).await?;
            if rows.is_empty() {
                return Err("the server does not fit `target_session_attrs`".into());
            }
        }
        Ok(session)
    }
}

impl Manager for Hosts {
    type Type = Session;
    type Error = Failure;

    async fn create(&self) -> Result<Session, Failure> {
        let mut hosts: Vec<&Config> = self.settings.hosts.iter().collect();
        let count = hosts.len();
        if hosts[0].get_load_balance_hosts() == LoadBalanceHosts::Random {
            let first = getrandom::u32().unwrap_or(0) as usize % count;
            hosts.rotate_left(first);
        }
        let mut errors = Vec::new();
        for condition in self.settings.roles {
            for (index, host) in hosts.iter().enumerate() {
                let is_last = index + 1 == count;
                let default_limit = if is_last { TIMEOUT } else { EARLIER_HOST_TIMEOUT };
                let limit = host.get_connect_timeout().copied().unwrap_or(default_limit);
                let error = match tokio::time::timeout(limit, self.connect(host, *condition)).await {
                    Ok(Ok(session)) => return Ok(session),
                    Ok(Err(error)) => sentence(&*error),
                    Err(_) => format!("it has not answered within {} s", limit.as_secs()),
                };
                errors.push(error);
            }
        }
        Err(errors.join("; the next host: ").into())
    }

    async fn recycle(&self, session: &mut Session, _: &Metrics) -> RecycleResult<Failure> {
        if session.client.is_closed() {
            return Err(RecycleError::message("the connection is closed"));
        }
        Ok(())
    }
}
