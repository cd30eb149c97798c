//! The settings of a connection, from the sources of libpq in its order: the URL, the file of services, the variables, and the
//! default files (PostgreSQL's manual, *Database Connection Control Functions*).
//!
//! Kerberos, revocation lists, `require_auth`, `requirepeer` and a choice of TLS versions are missing: the URL refuses them, and a
//! variable gives a warning.

use std::{collections::BTreeMap, fs, os::unix::fs::PermissionsExt, path::Path, time::Duration};

use actinic_actors::report::warn_once;
use percent_encoding::percent_decode_str;
use tokio_postgres::Config;

use super::{
    database::{Failure, TIMEOUT},
    tls::TlsSettings,
};

const POOL_SIZE_DEFAULT: usize = 3;
const POOL_SIZE_MAX: usize = 1_000;

const VARIABLES: [(&str, &str); 18] = [
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("options", "PGOPTIONS"),
    ("application_name", "PGAPPNAME"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS"),
];
/// The variables for checks that the client lacks.
const UNSUPPORTED: [&str; 5] = ["PGSSLCRL", "PGSSLCRLDIR", "PGREQUIREAUTH", "PGREQUIREPEER", "PGSSLMINPROTOCOLVERSION"];

type Parameters = BTreeMap<String, String>;
type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(super) fn variable(name: &str) -> Option<String> {
    actinic_actors::environment::variable(name)?.into_string().ok().filter(|value| !value.is_empty())
}

pub(super) struct Settings {
    /// At least one, each with a single host.
    pub(super) hosts: Vec<Config>,
    /// The conditions on a server in SQL, the preferred one first.
    pub(super) roles: &'static [Option<&'static str>],
    pub(super) tls: TlsSettings,
    pub(super) pool_size: usize,
}

fn of_url(url: &str) -> Parameters {
    let rest = url.split_once("://").map_or("", |(_, rest)| rest);
    // A password can contain a question mark or a slash, and a query an at sign.
    let is_in_query =
        |before: &str| before.split_once('?').is_some_and(|(place, query)| place.contains('/') && query.contains('='));
    let (login, rest) = rest.split_once('@').filter(|(before, _)| !is_in_query(before)).unwrap_or(("", rest));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (servers, database) = place.split_once('/').unwrap_or((place, ""));
    let servers = servers
        .split(',')
        .map(|server| server.rsplit_once(':').filter(|_| !server.ends_with(']')).unwrap_or((server, "")));
    let (hosts, ports): (Vec<_>, Vec<_>) = servers.map(|(host, port)| (host.trim_matches(['[', ']']), port)).unzip();
    let [hosts, ports] = [hosts, ports].map(|list| list.join(","));
    let given = [("user", user), ("password", password), ("dbname", database), ("host", &hosts), ("port", &ports)];
    let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let mut further = Parameters::new();
    for (name, value) in query.split('&').map(|parameter| parameter.split_once('=').unwrap_or((parameter, ""))) {
        // A repeated `host` adds to the list.
        let earlier = further.remove(name).filter(|_| ["host", "hostaddr", "port"].contains(&name));
        further.insert(decode(name), earlier.map(|list| list + ",").unwrap_or_default() + &decode(value));
    }
    let given = given.into_iter().map(|(name, value)| (name.to_owned(), decode(value)));
    given.chain(further).filter(|(_, value)| !value.is_empty()).collect()
}

fn text_of(file: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&fs::read(file).ok()?).trim_start_matches('\u{feff}').to_owned())
}

fn of_service(service: &str, variable: Environment<'_>) -> Result<Parameters, String> {
    let own = variable("PGSERVICEFILE").or_else(|| Some(variable("HOME")? + "/.pg_service.conf"));
    let shared = variable("PGSYSCONFDIR").unwrap_or("/etc/postgresql-common".to_owned()) + "/pg_service.conf";
    for text in own.into_iter().chain([shared]).filter_map(|file| text_of(&file)) {
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        if lines.any(|line| line == format!("[{service}]")) {
            let entry = |line: &str| {
                line.split_once('=').map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned()))
            };
            let entries: Option<Parameters> = lines.take_while(|line| !line.starts_with('[')).map(entry).collect();
            return entries.ok_or(format!("a line of the service `{service}` is not NAME=VALUE"));
        }
    }
    Err(format!("no file of services has `[{service}]`; check `PGSERVICEFILE`"))
}

/// The password for a host, a port, a database and a user.
fn password_in(file: &str, wanted: [&str; 4]) -> Option<String> {
    if fs::metadata(file).ok()?.permissions().mode() & 0o077 != 0 {
        warn_once(&format!(
            "the passwords in {file} are not used, since other users have access to it; run `chmod 600` on it"
        ));
        return None;
    }
    text_of(file)?.lines().find_map(|line| {
        let mut fields = vec![String::new()];
        let mut letters = line.chars();
        while let Some(letter) = letters.next() {
            match letter {
                ':' => fields.push(String::new()),
                '\\' => fields.last_mut()?.push(letters.next().unwrap_or(letter)),
                _ => fields.last_mut()?.push(letter),
            }
        }
        fields
            .get(4)
            .filter(|_| fields.iter().zip(wanted).all(|(field, wanted)| field == "*" || field == wanted))
            .cloned()
    })
}

fn roles(attributes: &str) -> Result<&'static [Option<&'static str>], Failure> {
    Ok(match attributes {
        "any" => &[None],
        "read-write" => &[Some("current_setting('transaction_read_only') = 'off'")],
        "read-only" => &[Some("current_setting('transaction_read_only') = 'on'")],
        "primary" => &[Some("NOT pg_is_in_recovery()")],
        "standby" => &[Some("pg_is_in_recovery()")],
        "prefer-standby" => &[Some("pg_is_in_recovery()"), None],
        _ => {
            return Err(
                "`target_session_attrs` is any, read-write, read-only, primary, standby or prefer-standby".into()
            )
        }
    })
}

/// The settings that all hosts share. The client's parser refuses unknown ones.
fn common(mut all: Parameters) -> Result<Config, Failure> {
    let name = all.remove("fallback_application_name").unwrap_or("actinic".to_owned());
    all.entry("application_name".to_owned()).or_insert(name);
    all.entry("keepalives_idle".to_owned()).or_insert(TIMEOUT.as_secs().to_string());
    if let Some(count) = all.remove("keepalives_count") {
        all.insert("keepalives_retries".to_owned(), count);
    }
    // The client's parser would read seconds.
    let silence = all.remove("tcp_user_timeout").map(|ms| ms.parse().map(Duration::from_millis)).transpose();
    // Providers add `pgbouncer` to the URL of a pooler.
    all.retain(|name, value| {
        !matches!(
            (&**name, &**value),
            ("pgbouncer" | "client_encoding", _) | ("gssencmode", "disable" | "prefer") | ("sslsni", "1")
        )
    });
    let quoted =
        all.iter().map(|(name, value)| format!("{name}='{}' ", value.replace('\\', r"\\").replace('\'', r"\'")));
    let mut config: Config = quoted.collect::<String>().parse()?;
    config.tcp_user_timeout(silence.map_err(|_| "`tcp_user_timeout` is a number of milliseconds")?.unwrap_or(TIMEOUT));
    Ok(config)
}

fn hosts(mut all: Parameters, variable: Environment<'_>) -> Result<Vec<Config>, Failure> {
    let passwords = all.remove("passfile").or_else(|| Some(variable("HOME")? + "/.pgpass"));
    let lists = ["host", "hostaddr", "port"].map(|name| all.remove(name).unwrap_or_default());
    let [names, addresses, ports] = lists.each_ref().map(|list| list.split(',').collect::<Vec<_>>());
    let count = names.len().max(addresses.len());
    if [&names, &addresses].iter().any(|list| list.len() != count && **list != [""])
        || ![1, count].contains(&ports.len())
    {
        return Err("the lists `host`, `hostaddr` and `port` have different lengths".into());
    }
    let common = common(all)?;
    let user = common.get_user().map(str::to_owned).or_else(|| variable("USER")).unwrap_or_default();
    let sockets = Some("/var/run/postgresql").filter(|folder| Path::new(folder).exists()).unwrap_or("/tmp");
    let host = |at: usize| {
        let [name, address, port] =
            [&names, &addresses, &ports].map(|list| Some(list[at % list.len()]).filter(|item| !item.is_empty()));
        let name = name.or(address).unwrap_or(sockets);
        let port = port.unwrap_or("5432");
        let mut config = common.clone();
        config.host(name).port(port.parse().map_err(|_| "a port is a number up to 65535")?);
        if let Some(address) = address {
            config.hostaddr(address.parse().map_err(|_| "`hostaddr` is an IP address")?);
        }
        let wanted =
            [if name == sockets { "localhost" } else { name }, port, common.get_dbname().unwrap_or(&user), &user];
        if let Some(password) =
            passwords.as_ref().filter(|_| common.get_password().is_none()).and_then(|file| password_in(file, wanted))
        {
            config.password(password);
        }
        Ok(config)
    };
    (0..count).map(host).collect()
}

impl Settings {
    pub(super) fn parse(url: &str, variable: Environment<'_>) -> Result<Self, Failure> {
        let mut given = of_url(url);
        if given.contains_key("sslrootcert") {
            given.entry("sslmode".to_owned()).or_insert("verify-full".to_owned());
        }
        let mut all: Parameters =
            VARIABLES.iter().filter_map(|(name, of)| Some(((*name).to_owned(), variable(of)?))).collect();
        if let Some(service) = given.remove("service").or_else(|| variable("PGSERVICE")) {
            all.extend(of_service(&service, variable)?);
        }
        all.extend(given);
        let kerberos = variable("PGGSSENCMODE").filter(|mode| mode == "require").map(|_| "PGGSSENCMODE");
        for name in UNSUPPORTED.into_iter().filter(|name| variable(name).is_some()).chain(kerberos) {
            warn_once(&format!("`{name}` has no effect on the connections of Actinic to PostgreSQL"));
        }
        let mut file = |name, default| {
            all.remove(name).or_else(|| {
                Some(format!("{}/.postgresql/{default}", variable("HOME")?)).filter(|file| Path::new(file).exists())
            })
        };
        let roots = file("sslrootcert", "root.crt");
        let certificate = file("sslcert", "postgresql.crt");
        let key = file("sslkey", "postgresql.key").filter(|_| certificate.is_some());
        let default = match variable("PGREQUIRESSL").as_deref() {
            _ if roots.as_deref() == Some("system") => "verify-full",
            Some("1") => "require",
            _ => "prefer",
        };
        let pool_size = all.remove("pool_size").map_or(Some(POOL_SIZE_DEFAULT), |size| size.parse().ok());
        let pool_size = pool_size.filter(|size| (1..=POOL_SIZE_MAX).contains(size));
        Ok(Self {
            tls: TlsSettings { mode: all.remove("sslmode").unwrap_or(default.to_owned()), roots, certificate, key },
            pool_size: pool_size.ok_or_else(|| format!("`pool_size` is a number from 1 to {POOL_SIZE_MAX}"))?,
            roles: roles(all.remove("target_session_attrs").as_deref().unwrap_or("any"))?,
            hosts: hosts(all, variable)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio_postgres::config::Host;

    use super::*;

    #[test]
    fn own_parameters_are_taken_from_a_url() {
        let url = "postgresql://ada:a?b&c@db,[::1]:7/shop?sslrootcert=%2Fmy%20ca.pem&application_name=x&pool_size=7&pgbouncer=true&";
        let Settings { hosts, tls, pool_size, .. } = Settings::parse(url, &|_| None).unwrap();
        assert_eq!((hosts[0].get_password(), hosts[0].get_application_name()), (Some(&b"a?b&c"[..]), Some("x")));
        assert_eq!((hosts[1].get_hosts(), hosts[1].get_ports()), (&[Host::Tcp("::1".into())][..], &[7][..]));
        assert_eq!((tls.roots.as_deref(), pool_size), (Some("/my ca.pem"), 7));
        for query in ["pool_size=0", "ssl_mode=require", "port=1,2", "service=missing"] {
            assert!(Settings::parse(&format!("postgres://db?{query}"), &|_| None).is_err(), "{query}");
        }
    }
}
