//! The settings of a connection, from the same sources as in libpq and in the same order: the URL, the service file, the environment
//! variables, and the default files (PostgreSQL's manual, *Database Connection Control Functions*).
//!
//! Kerberos, revocation lists, `require_auth`, `requirepeer` and a choice of TLS versions are not supported. In the URL they cause an
//! error, and in a variable they cause a warning.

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
    let value = actinic_actors::environment::variable(name)?;
    value.into_string().ok().filter(|value| !value.is_empty())
}

pub(super) struct Settings {
    /// At least one `Config`, each with a single host.
    pub(super) hosts: Vec<Config>,
    /// SQL conditions, in the order of preference. A server must meet one of them. `None` accepts any server.
    pub(super) roles: &'static [Option<&'static str>],
    pub(super) tls: TlsSettings,
    pub(super) pool_size: usize,
}

/// Splits what follows the scheme of a URL into the login, which can be empty, and the rest.
fn split_login(text: &str) -> (&str, &str) {
    let Some((login, rest)) = text.split_once('@') else { return ("", text) };
    // A password can contain `?` or `/`, and a query can contain `@`.
    let is_in_query = login.split_once('?').is_some_and(|(place, query)| place.contains('/') && query.contains('='));
    if is_in_query {
        ("", text)
    } else {
        (login, rest)
    }
}

/// The hosts and the ports of a list of servers, as two lists with commas.
fn hosts_and_ports(servers: &str) -> (String, String) {
    let mut hosts = Vec::new();
    let mut ports = Vec::new();
    for server in servers.split(',') {
        let is_ipv6_without_port = server.ends_with(']');
        let (host, port) = match server.rsplit_once(':') {
            Some(host_and_port) if !is_ipv6_without_port => host_and_port,
            _ => (server, ""),
        };
        hosts.push(host.trim_matches(['[', ']']));
        ports.push(port);
    }
    (hosts.join(","), ports.join(","))
}

fn of_url(url: &str) -> Parameters {
    let rest = url.split_once("://").map_or("", |(_, rest)| rest);
    let (login, rest) = split_login(rest);
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (servers, database) = place.split_once('/').unwrap_or((place, ""));
    let (hosts, ports) = hosts_and_ports(servers);
    let before_query =
        [("user", user), ("password", password), ("dbname", database), ("host", &hosts), ("port", &ports)];
    let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let mut in_query = Parameters::new();
    for parameter in query.split('&') {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        let earlier = in_query.remove(name);
        // A repeated `host` adds to the list.
        let is_list = ["host", "hostaddr", "port"].contains(&name);
        let value = match earlier {
            Some(list) if is_list => format!("{list},{}", decode(value)),
            _ => decode(value),
        };
        in_query.insert(decode(name), value);
    }
    let before_query = before_query.into_iter().map(|(name, value)| (name.to_owned(), decode(value)));
    before_query.chain(in_query).filter(|(_, value)| !value.is_empty()).collect()
}

fn text_of(file: &str) -> Option<String> {
    let bytes = fs::read(file).ok()?;
    Some(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').to_owned())
}

/// The path of a file in the user's home folder.
fn in_home(file: &str, variable: Environment<'_>) -> Option<String> {
    let home = variable("HOME")?;
    Some(format!("{home}/{file}"))
}

fn of_service(service: &str, variable: Environment<'_>) -> Result<Parameters, String> {
    let user_file = variable("PGSERVICEFILE").or_else(|| in_home(".pg_service.conf", variable));
    let system_file = variable("PGSYSCONFDIR").unwrap_or("/etc/postgresql-common".to_owned()) + "/pg_service.conf";
    if let Some(user_file) = user_file
        && let Some(entries) = service_in(&user_file, service)?
    {
        return Ok(entries);
    }
    let entries = service_in(&system_file, service)?;
    entries.ok_or_else(|| format!("no file of services has `[{service}]`; check `PGSERVICEFILE`"))
}

/// The entries of a service in one file, or `None` if the file cannot be read or lacks the service.
fn service_in(file: &str, service: &str) -> Result<Option<Parameters>, String> {
    let Some(text) = text_of(file) else { return Ok(None) };
    let header = format!("[{service}]");
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    // The search consumes the lines up to the header.
    let has_service = lines.any(|line| line == header);
    if !has_service {
        return Ok(None);
    }
    let mut entries = Parameters::new();
    for line in lines.take_while(|line| !line.starts_with('[')) {
        let Some((name, value)) = line.split_once('=') else {
            return Err(format!("a line of the service `{service}` is not NAME=VALUE"));
        };
        entries.insert(name.trim().to_owned(), value.trim().to_owned());
    }
    Ok(Some(entries))
}

/// The password for a host, a port, a database and a user.
fn password_in(file: &str, wanted: [&str; 4]) -> Option<String> {
    let metadata = fs::metadata(file).ok()?;
    let is_open_to_others = metadata.permissions().mode() & 0o077 != 0;
    if is_open_to_others {
        warn_once(&format!(
            "the passwords in {file} are not used, since other users have access to it; run `chmod 600` on it"
        ));
        return None;
    }
    let text = text_of(file)?;
    for line in text.lines() {
        let fields = fields_of(line);
        let is_wanted = fields.iter().zip(wanted).all(|(field, wanted)| field == "*" || field == wanted);
        if is_wanted && let Some(password) = fields.get(4) {
            return Some(password.clone());
        }
    }
    None
}

/// Splits a line of a password file at its colons. A backslash escapes the next character.
fn fields_of(line: &str) -> Vec<String> {
    let mut fields = Vec::new();
    let mut field = String::new();
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        match letter {
            ':' => {
                fields.push(field);
                field = String::new();
            }
            '\\' => {
                let escaped = letters.next().unwrap_or(letter);
                field.push(escaped);
            }
            _ => field.push(letter),
        }
    }
    fields.push(field);
    fields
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
fn common(mut parameters: Parameters) -> Result<Config, Failure> {
    let name = parameters.remove("fallback_application_name").unwrap_or("actinic".to_owned());
    parameters.entry("application_name".to_owned()).or_insert(name);
    parameters.entry("keepalives_idle".to_owned()).or_insert(TIMEOUT.as_secs().to_string());
    if let Some(count) = parameters.remove("keepalives_count") {
        parameters.insert("keepalives_retries".to_owned(), count);
    }
    // The value is parsed here as milliseconds, since the client's parser would take it as seconds.
    let silence_ms = parameters.remove("tcp_user_timeout");
    parameters.retain(|name, value| !is_ignored(name, value));
    let mut quoted = String::new();
    for (name, value) in &parameters {
        let escaped = value.replace('\\', r"\\").replace('\'', r"\'");
        quoted += &format!("{name}='{escaped}' ");
    }
    let mut config: Config = quoted.parse()?;
    let silence = match silence_ms {
        Some(text) => {
            let ms = text.parse().map_err(|_| "`tcp_user_timeout` is a number of milliseconds")?;
            Duration::from_millis(ms)
        }
        None => TIMEOUT,
    };
    config.tcp_user_timeout(silence);
    Ok(config)
}

/// Whether a setting is accepted but not passed to the client.
fn is_ignored(name: &str, value: &str) -> bool {
    match name {
        // Providers add `pgbouncer` to the URL of a pooler.
        "pgbouncer" | "client_encoding" => true,
        "gssencmode" => value == "disable" || value == "prefer",
        "sslsni" => value == "1",
        _ => false,
    }
}

/// The item of `list` for the host at `index`, or `None` if that item is empty. A single item applies to all hosts.
fn item_for<'a>(list: &[&'a str], index: usize) -> Option<&'a str> {
    let item = if list.len() == 1 { list[0] } else { list[index] };
    if item.is_empty() {
        None
    } else {
        Some(item)
    }
}

fn hosts(mut parameters: Parameters, variable: Environment<'_>) -> Result<Vec<Config>, Failure> {
    let password_file = parameters.remove("passfile").or_else(|| in_home(".pgpass", variable));
    let lists = ["host", "hostaddr", "port"].map(|name| parameters.remove(name).unwrap_or_default());
    let [names, addresses, ports] = lists.each_ref().map(|list| list.split(',').collect::<Vec<_>>());
    let count = names.len().max(addresses.len());
    let is_full_or_unset = |list: &[&str]| list.len() == count || list == [""];
    let ports_fit = ports.len() == 1 || ports.len() == count;
    let lists_fit = is_full_or_unset(&names) && is_full_or_unset(&addresses) && ports_fit;
    if !lists_fit {
        return Err("the lists `host`, `hostaddr` and `port` have different lengths".into());
    }
    let common = common(parameters)?;
    let user = common.get_user().map(str::to_owned).or_else(|| variable("USER")).unwrap_or_default();
    let socket_folder = if Path::new("/var/run/postgresql").exists() { "/var/run/postgresql" } else { "/tmp" };
    let mut hosts = Vec::with_capacity(count);
    for index in 0..count {
        let address = item_for(&addresses, index);
        let name = item_for(&names, index).or(address).unwrap_or(socket_folder);
        let port = item_for(&ports, index).unwrap_or("5432");
        let port_number = port.parse().map_err(|_| "a port is a number up to 65535")?;
        let mut config = common.clone();
        config.host(name).port(port_number);
        if let Some(address) = address {
            let address = address.parse().map_err(|_| "`hostaddr` is an IP address")?;
            config.hostaddr(address);
        }
        let name_in_file = if name == socket_folder { "localhost" } else { name };
        let database = common.get_dbname().unwrap_or(&user);
        if common.get_password().is_none()
            && let Some(file) = &password_file
            && let Some(password) = password_in(file, [name_in_file, port, database, &user])
        {
            config.password(password);
        }
        hosts.push(config);
    }
    Ok(hosts)
}

/// Refuses a demand for a check that the client cannot make.
fn refuse_unsupported(variable: Environment<'_>) -> Result<(), String> {
    let requires_kerberos = variable("PGGSSENCMODE").is_some_and(|mode| mode == "require");
    let unsupported = UNSUPPORTED.into_iter().find(|name| variable(name).is_some());
    match unsupported.or(requires_kerberos.then_some("PGGSSENCMODE")) {
        Some(name) => Err(format!("the connections of Actinic cannot honour `{name}`; remove that variable")),
        None => Ok(()),
    }
}

/// The path of a file in `~/.postgresql`, if it exists.
fn default_tls_file(name: &str, variable: Environment<'_>) -> Option<String> {
    let file = in_home(&format!(".postgresql/{name}"), variable)?;
    if Path::new(&file).exists() {
        Some(file)
    } else {
        None
    }
}

/// Removes the settings of TLS from `parameters`, and adds their defaults.
fn take_tls(parameters: &mut Parameters, variable: Environment<'_>) -> TlsSettings {
    let roots = parameters.remove("sslrootcert").or_else(|| default_tls_file("root.crt", variable));
    let certificate = parameters.remove("sslcert").or_else(|| default_tls_file("postgresql.crt", variable));
    let key = parameters.remove("sslkey").or_else(|| default_tls_file("postgresql.key", variable));
    let key = if certificate.is_some() { key } else { None };
    let requires_tls = variable("PGREQUIRESSL").as_deref() == Some("1");
    let default_mode = if roots.as_deref() == Some("system") {
        "verify-full"
    } else if requires_tls {
        "require"
    } else {
        "prefer"
    };
    let mode = parameters.remove("sslmode").unwrap_or(default_mode.to_owned());
    TlsSettings { mode, roots, certificate, key }
}

/// Whether a host is reached through a Unix socket or the loopback interface.
fn is_local(host: &tokio_postgres::Config) -> bool {
    use tokio_postgres::config::Host;
    match (host.get_hostaddrs(), host.get_hosts()) {
        ([address, ..], _) => address.is_loopback(),
        (_, [Host::Tcp(name), ..]) => {
            name == "localhost" || name.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback())
        }
        _ => true,
    }
}

fn parse_pool_size(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(size) if (1..=POOL_SIZE_MAX).contains(&size) => Ok(size),
        _ => Err(format!("`pool_size` is a number from 1 to {POOL_SIZE_MAX}")),
    }
}

impl Settings {
    pub(super) fn parse(url: &str, variable: Environment<'_>) -> Result<Self, Failure> {
        let mut given = of_url(url);
        if given.contains_key("sslrootcert") {
            given.entry("sslmode".to_owned()).or_insert("verify-full".to_owned());
        }
        // Each source overwrites the earlier ones, so the URL comes last.
        let mut parameters = Parameters::new();
        for (name, variable_name) in VARIABLES {
            if let Some(value) = variable(variable_name) {
                parameters.insert(name.to_owned(), value);
            }
        }
        let service = given.remove("service").or_else(|| variable("PGSERVICE"));
        if let Some(service) = service {
            let entries = of_service(&service, variable)?;
            parameters.extend(entries);
        }
        parameters.extend(given);
        refuse_unsupported(variable)?;
        let is_mode_stated = parameters.contains_key("sslmode");
        let tls = take_tls(&mut parameters, variable);
        let pool_size = match parameters.remove("pool_size") {
            Some(text) => parse_pool_size(&text)?,
            None => POOL_SIZE_DEFAULT,
        };
        let attributes = parameters.remove("target_session_attrs");
        let roles = roles(attributes.as_deref().unwrap_or("any"))?;
        let hosts = hosts(parameters, variable)?;
        if tls.mode == "prefer" && !is_mode_stated && !hosts.iter().all(is_local) {
            return Err("the server is on another machine, so the state could cross the network in plain text; add \
                        `sslmode=verify-full` to the URL, or `sslmode=disable` for a private network"
                .into());
        }
        Ok(Self { hosts, roles, tls, pool_size })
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
        assert_eq!(hosts[0].get_password(), Some(b"a?b&c".as_slice()));
        assert_eq!(hosts[0].get_application_name(), Some("x"));
        assert_eq!(hosts[1].get_hosts(), [Host::Tcp("::1".into())]);
        assert_eq!(hosts[1].get_ports(), [7]);
        assert_eq!(tls.roots.as_deref(), Some("/my ca.pem"));
        assert_eq!(pool_size, 7);
        for query in ["pool_size=0", "ssl_mode=require", "port=1,2", "service=missing"] {
            assert!(Settings::parse(&format!("postgres://localhost?{query}"), &|_| None).is_err(), "{query}");
        }
    }

    #[test]
    fn another_machine_needs_a_stated_sslmode() {
        let is_accepted = |rest| Settings::parse(&format!("postgres://ada@{rest}"), &|_| None).is_ok();
        assert!(["localhost", "[::1]", "/shop?host=/tmp", "db?sslmode=disable", "db?hostaddr=127.0.0.1"]
            .into_iter()
            .all(is_accepted));
        assert!(!["db", "localhost,10.0.0.7", "localhost?hostaddr=10.0.0.7"].into_iter().any(is_accepted));
    }
}
