//! Reads the keys, the region and the endpoint from the files of the AWS tools. `object_store` itself reads only environment variables.

use std::{collections::HashMap, env, path::PathBuf};

use actinic::library::warn_once;
use configparser::ini::Ini;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};

/// If one of these keys is set, the program or its platform has chosen the credentials.
const OTHER_SOURCES: [Key; 4] = [
    Key::AccessKeyId,
    Key::WebIdentityTokenFile,
    Key::ContainerCredentialsRelativeUri,
    Key::ContainerCredentialsFullUri,
];
const CREDENTIALS: [(&str, Key); 3] = [
    ("aws_access_key_id", Key::AccessKeyId),
    ("aws_secret_access_key", Key::SecretAccessKey),
    ("aws_session_token", Key::Token),
];
const PLACE: [(&str, Key); 2] = [("region", Key::Region), ("endpoint_url", Key::Endpoint)];

/// The settings in one section of a file. The environment variable `path_variable` names the file. Without that variable, the file is
/// `default_name` in `~/.aws`.
fn section(path_variable: &str, default_name: &str, title: &str) -> Result<HashMap<String, String>, String> {
    let file = match env::var_os(path_variable) {
        Some(path) => Some(PathBuf::from(path)),
        None => env::home_dir().map(|home| home.join(".aws").join(default_name)),
    };
    let Some(file) = file.filter(|file| file.is_file()) else { return Ok(HashMap::new()) };
    let text = std::fs::read_to_string(&file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    let mut parser = Ini::new_cs();
    // Indented lines belong to one service, and a secret can contain `#`.
    parser.set_multiline(true);
    parser.set_inline_comment_symbols(Some(&[]));
    let sections = parser.read(text.trim_start_matches('\u{feff}').to_owned());
    let settings = sections.map_err(|error| format!("{}: {error}", file.display()))?.remove(title).unwrap_or_default();
    Ok(settings.into_iter().filter_map(|(name, value)| Some((name.to_ascii_lowercase(), value?))).collect())
}

/// Adds the settings of `AWS_PROFILE`, or of the default profile, that the builder lacks.
pub(super) fn apply(mut builder: AmazonS3Builder) -> Result<AmazonS3Builder, String> {
    let chosen = env::var("AWS_PROFILE").ok().filter(|name| !name.is_empty());
    let name = chosen.as_deref().unwrap_or("default");
    let title = if name == "default" { name.to_owned() } else { format!("profile {name}") };
    let mut profile = section("AWS_CONFIG_FILE", "config", &title)?;
    profile.extend(section("AWS_SHARED_CREDENTIALS_FILE", "credentials", name)?);
    let mut settings = PLACE.to_vec();
    if OTHER_SOURCES.iter().all(|key| builder.get_config_value(key).is_none()) {
        // The keys of a profile with a role are not the role's keys.
        if profile.contains_key("aws_access_key_id") && !profile.contains_key("role_arn") {
            settings.extend(CREDENTIALS);
        } else if chosen.is_some() {
            warn_once("`AWS_PROFILE` names no profile with keys; set the variables from `aws configure export-credentials --format env`");
        }
    }
    for (setting, key) in settings {
        if let Some(value) = profile.get(setting)
            && builder.get_config_value(&key).is_none()
        {
            builder = builder.with_config(key, value);
        }
    }
    Ok(builder)
}
