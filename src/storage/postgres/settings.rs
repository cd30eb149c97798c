//! Reads the URL of a database. The client's parser gets the parameters that are not handled here.

use percent_encoding::percent_decode_str;
use tokio_postgres::Config;

use super::{database::Failure, tls::TlsSettings};

const POOL_SIZE_DEFAULT: usize = 3;
const POOL_SIZE_MAX: usize = 1_000;

pub(super) struct Settings {
    pub(super) config: Config,
    pub(super) tls: TlsSettings,
    pub(super) pool_size: usize,
}

impl Settings {
    pub(super) fn parse(url: &str) -> Result<Self, Failure> {
        // A password can contain a question mark.
        let (user, rest) = url.split_at(url.find('@').unwrap_or(0));
        let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (mut tls, mut pool_size, mut others) = (TlsSettings::default(), POOL_SIZE_DEFAULT, Vec::new());
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            let value = percent_decode_str(value).decode_utf8_lossy().into_owned();
            match name {
                "sslmode" => tls.mode = Some(value),
                "sslrootcert" => tls.roots = Some(value),
                "sslcert" => tls.certificate = Some(value),
                "sslkey" => tls.key = Some(value),
                "pool_size" => {
                    let size = value.parse().ok().filter(|size| (1..=POOL_SIZE_MAX).contains(size));
                    pool_size = size.ok_or_else(|| format!("`pool_size` is a number from 1 to {POOL_SIZE_MAX}"))?;
                }
                // Providers add it to the URL of a pooler.
                "pgbouncer" => {}
                _ => others.push(parameter),
            }
        }
        Ok(Self { config: format!("{user}{place}?{}", others.join("&")).parse()?, tls, pool_size })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_parameters_are_taken_from_a_url() {
        let url =
            "postgresql://ada:a?b&c@db/shop?sslrootcert=%2Fmy%20ca.pem&application_name=x&pool_size=7&pgbouncer=true&";
        let Settings { config, tls, pool_size } = Settings::parse(url).unwrap();
        assert_eq!((config.get_password(), config.get_application_name()), (Some(&b"a?b&c"[..]), Some("x")));
        assert_eq!((tls.roots.as_deref(), pool_size), (Some("/my ca.pem"), 7));
        assert!(
            Settings::parse("postgres://db?pool_size=0").is_err()
                && Settings::parse("postgres://db?ssl_mode=require").is_err()
        );
    }
}
