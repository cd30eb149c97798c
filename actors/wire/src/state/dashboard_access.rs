//! Decides which requests the dashboard accepts.
//!
//! | credential | valid | made by |
//! |---|---|---|
//! | token | as long as the cluster's token | any process with that token |
//! | token to submit | as long as the cluster's token; the only credential that may run programs | any process with that token |
//! | login code | once, at one server, for ten minutes | that server; for a node's server, any process of the node's user |
//! | session | for twelve hours, at that server, until a logout | that server, for a login code |
//!
//! All are HMAC-SHA-256 tags (RFC 2104), and travel in the header `Authorization`. There is no cookie, since browsers send cookies to
//! every port of a host, and attach them to requests of other sites.

use std::{collections::BTreeMap, fmt::Write as _, io, net::IpAddr, time::Instant};

use parking_lot::Mutex;
use ring::{hmac, rand};

use super::now_us;

const CODE_SECONDS: u64 = 10 * 60;
const SESSION_SECONDS: u64 = 12 * 60 * 60;
/// The expiry in a credential that does not expire.
const NO_EXPIRY: u64 = 0;
/// A credential contains this many bytes from the start of its tag.
const TAG_BYTES: usize = 16;

/// What a credential allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Reading all state, logs and metrics.
    Read,
    /// Also ending tasks, actors, jobs and nodes.
    Full,
}

impl Permission {
    #[doc(hidden)]
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Full => "full",
        }
    }
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        let _ = write!(text, "{byte:02x}");
    }
    text
}

pub fn random_text() -> io::Result<String> {
    let generated = rand::generate::<[u8; 32]>(&rand::SystemRandom::new());
    let random = generated.map_err(|_| io::Error::other("the system has no random numbers"))?;
    Ok(hex(&random.expose()))
}

pub struct Keys(hmac::Key);

impl Keys {
    pub fn new(secret: &str) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, format!("actinic dashboard {secret}").as_bytes()))
    }

    /// Creates a credential of the form `PURPOSE.PERMISSION.EXPIRY.TAG`.
    fn sign(&self, purpose: &str, permission: Permission, expires_at_us: u64) -> String {
        let claim = format!("{purpose}.{}.{expires_at_us}", permission.name());
        let tag = hmac::sign(&self.0, claim.as_bytes());
        format!("{claim}.{}", hex(&tag.as_ref()[..TAG_BYTES]))
    }

    /// The permission and the expiry of a credential. `None` if the credential is not valid for `purpose` at this time.
    fn verify(&self, purpose: &str, credential: &str, now_us: u64) -> Option<(Permission, u64)> {
        let expiry = credential.split('.').nth(2)?;
        let expires_at_us: u64 = expiry.parse().ok()?;
        let has_expired = expires_at_us != NO_EXPIRY && expires_at_us <= now_us;
        if has_expired {
            return None;
        }
        // A comparison of the credentials themselves could reveal the expected one by its duration, so their tags are compared.
        let received_tag = hmac::sign(&self.0, credential.as_bytes());
        for permission in [Permission::Read, Permission::Full] {
            let expected = self.sign(purpose, permission, expires_at_us);
            if hmac::verify(&self.0, expected.as_bytes(), received_tag.as_ref()).is_ok() {
                return Some((permission, expires_at_us));
            }
        }
        None
    }

    pub fn token(&self, permission: Permission) -> String {
        self.sign("token", permission, NO_EXPIRY)
    }

    pub fn submit_token(&self) -> String {
        self.sign("submit", Permission::Full, NO_EXPIRY)
    }

    pub fn login_code(&self, permission: Permission) -> String {
        self.sign("code", permission, now_us() + CODE_SECONDS * 1_000_000)
    }
}

pub struct Authenticator {
    of_cluster: Keys,
    of_server: Keys,
    /// The used codes and the ended sessions, each with its expiry in microseconds.
    used: Mutex<BTreeMap<String, u64>>,
}

impl Authenticator {
    pub fn new(secret: &str, instance: &str) -> Self {
        Self { of_cluster: Keys::new(secret), of_server: Keys::new(instance), used: Mutex::default() }
    }

    pub fn log_out(&self, session: &str, now_us: u64) {
        if let Some((_, expires_at_us)) = self.of_server.verify("session", session, now_us) {
            self.used.lock().insert(session.to_owned(), expires_at_us);
        }
    }

    /// Exchanges a login code for a session.
    pub fn log_in(&self, code: &str, now_us: u64) -> Option<String> {
        let (permission, expires_at_us) = self.of_server.verify("code", code, now_us)?;
        let mut used = self.used.lock();
        used.retain(|_, until| *until > now_us);
        let was_used = used.insert(code.to_owned(), expires_at_us).is_some();
        if was_used {
            return None;
        }
        Some(self.of_server.sign("session", permission, now_us + SESSION_SECONDS * 1_000_000))
    }

    pub fn permission(&self, credential: &str, now_us: u64) -> Option<Permission> {
        for purpose in ["token", "submit"] {
            if let Some((permission, _)) = self.of_cluster.verify(purpose, credential, now_us) {
                return Some(permission);
            }
        }
        let (permission, _) = self.of_server.verify("session", credential, now_us)?;
        let is_logged_out = self.used.lock().contains_key(credential);
        if is_logged_out {
            return None;
        }
        Some(permission)
    }

    pub fn may_submit(&self, credential: &str, now_us: u64) -> bool {
        self.of_cluster.verify("submit", credential, now_us).is_some()
    }
}

/// Whether the header `Host` names this server. A name that an attacker resolves to this machine (DNS rebinding) is rejected.
pub fn is_own_host(host: &str, names: &[String]) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => host,
    };
    let is_ip_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    is_ip_address || name.eq_ignore_ascii_case("localhost") || names.iter().any(|own| own.eq_ignore_ascii_case(name))
}

/// A token bucket with the capacity for the requests of two seconds.
pub struct RateLimit {
    per_second: f64,
    bucket: Mutex<Bucket>,
}

struct Bucket {
    tokens: f64,
    refilled_at: Instant,
}

impl RateLimit {
    const BURST_SECONDS: f64 = 2.0;

    pub fn new(per_second: f64) -> Self {
        let bucket = Bucket { tokens: Self::BURST_SECONDS * per_second, refilled_at: Instant::now() };
        Self { per_second, bucket: Mutex::new(bucket) }
    }

    /// Takes a token for one request. Returns `false` if no token is left.
    pub fn admits(&self) -> bool {
        let mut bucket = self.bucket.lock();
        let now = Instant::now();
        let earned = (now - bucket.refilled_at).as_secs_f64() * self.per_second;
        let capacity = Self::BURST_SECONDS * self.per_second;
        bucket.tokens = (bucket.tokens + earned).min(capacity);
        bucket.refilled_at = now;
        let is_admitted = bucket.tokens >= 1.0;
        if is_admitted {
            bucket.tokens -= 1.0;
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_expire_and_serve_only_their_purpose() {
        let server = Authenticator::new("secret", "one");
        let keys = Keys::new("one");
        let code = keys.login_code(Permission::Read);
        let now = now_us();
        assert_eq!(server.permission(&code, now), None);
        let after_code_expiry = now + CODE_SECONDS * 1_000_001;
        assert_eq!(server.log_in(&code, after_code_expiry), None);
        assert_eq!(server.log_in(&code.replace("read", "full"), now), None);
        assert_eq!(server.log_in(&keys.token(Permission::Full), now), None);
        let session = server.log_in(&code, now).unwrap();
        assert_eq!(server.log_in(&code, now), None);
        assert_eq!(server.log_in(&code.replace("read.", "read.0"), now), None);
        assert_eq!(server.permission(&session, now), Some(Permission::Read));
        let after_session_expiry = now + SESSION_SECONDS * 1_000_001;
        assert_eq!(server.permission(&session, after_session_expiry), None);
        let restarted = Authenticator::new("secret", "two");
        assert_eq!(restarted.permission(&session, now), None);
        assert_eq!(restarted.log_in(&code, now), None);
        server.log_out(&session, now);
        assert_eq!(server.permission(&session, now), None);
        assert_eq!(server.permission(&Keys::new("other").token(Permission::Read), now), None);
    }

    #[test]
    fn only_addresses_and_known_names_are_own_hosts() {
        let names = ["ops.example".to_owned()];
        for host in ["127.0.0.1:80", "[::1]:80", "[::1]", "LOCALHOST:1", "ops.example"] {
            assert!(is_own_host(host, &names), "{host}");
        }
        for host in ["", "evil.example:80", "localhost.evil.example", "127.0.0.1.evil.example"] {
            assert!(!is_own_host(host, &names), "{host}");
        }
    }
}
