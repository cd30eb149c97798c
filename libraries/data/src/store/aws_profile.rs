//! Reads the keys, the region and the endpoint from the files of the AWS tools. `object_store` itself reads only environment variables.

use std::{collections::BTreeMap, env, fs, path::PathBuf};

use actinic::library::warn_once;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};

/// If one of these keys is set, the program or its platform has chosen the credentials.
const OTHER_SOURCES: [Key; 4] = [
    Key::AccessKeyId,
    Key::WebIdentityTokenFile,
    Key::ContainerCredentialsRelativeUri,
    Key::ContainerCredentialsFullUri,
];
const SETTINGS: [(&str, Key); 5] = [
    ("aws_access_key_id", Key::AccessKeyId),
    ("aws_secret_access_key", Key::SecretAccessKey),
    ("aws_session_token", Key::Token),
    ("region", Key::Region),
    ("endpoint_url", Key::Endpoint),
];
const BYTE_ORDER_MARK: char = '\u{feff}';

/// The settings in one section of a file. Indented lines belong to one service, and are left out.
///
/// The environment variable `path_variable` names the file. Without that variable, the file is `default_name` in `~/.aws`.
fn section(path_variable: &str, default_name: &str, title: &str) -> BTreeMap<String, String> {
    let file = match env::var_os(path_variable) {
        Some(path) => Some(PathBuf::from(path)),
        None => env::home_dir().map(|home| home.join(".aws").join(default_name)),
    };
    let text = file.and_then(|file| fs::read_to_string(file).ok()).unwrap_or_default();
    let heading = format!("[{title}]");
    let from_heading = text.trim_start_matches(BYTE_ORDER_MARK).lines().skip_while(|line| line.trim() != heading);
    let body = from_heading.skip(1).take_while(|line| !line.starts_with('['));
    let unindented = body.filter(|line| !line.starts_with([' ', '\t']));
    let pairs = unindented.filter_map(|line| line.split_once('='));
    pairs.map(|(name, value)| (name.trim().to_ascii_lowercase(), value.trim().to_owned())).collect()
}

/// Adds the settings of `AWS_PROFILE`, or of the default profile, unless the builder has credentials.
pub(super) fn apply(mut builder: AmazonS3Builder) -> AmazonS3Builder {
    if OTHER_SOURCES.iter().any(|key| builder.get_config_value(key).is_some()) {
        return builder;
    }
    let chosen = env::var("AWS_PROFILE").ok().filter(|name| !name.is_empty());
    let name = chosen.as_deref().unwrap_or("default");
    let title = if name == "default" { name.to_owned() } else { format!("profile {name}") };
    let mut profile = section("AWS_CONFIG_FILE", "config", &title);
    profile.extend(section("AWS_SHARED_CREDENTIALS_FILE", "credentials", name));
    // A profile with a role is not used, since its keys are not the role's keys.
    if !profile.contains_key("aws_access_key_id") || profile.contains_key("role_arn") {
        if chosen.is_some() {
            warn_once("`AWS_PROFILE` names no profile with keys; set the variables from `aws configure export-credentials --format env`");
        }
        return builder;
    }
    for (setting, key) in SETTINGS {
        if let Some(value) = profile.get(setting)
            && builder.get_config_value(&key).is_none()
        {
            builder = builder.with_config(key, value);
        }
    }
    builder
}
