//! AWS settings from the environment and the shared config and credentials files.

use super::transport::{is_aws, parse_endpoint};
use crate::error::{Error, Result};
use evenkeel_model::cold::CollectByInsert;
use reqwest::Url;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

type Settings = BTreeMap<String, String>;

/// One profile and the environment.
#[derive(Default)]
pub struct Profile {
    /// The name given on the command line. Such a profile takes precedence over the environment.
    pub explicit: Option<String>,
    environment: Settings,
    settings: Settings,
}

impl Profile {
    pub fn load(name: Option<&str>) -> Result<Profile> {
        let variables = std::env::vars_os();
        let variables =
            variables.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Profile::load_in(name, variables.collect_by_insert())
    }

    pub fn load_in(name: Option<&str>, environment: Settings) -> Result<Profile> {
        let mut profile =
            Profile { explicit: name.map(str::to_owned), environment, settings: Settings::new() };
        let name = name.or(profile.variable("AWS_PROFILE")).unwrap_or("default").to_owned();
        let mut found = name == "default";
        for (variable, file) in
            [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")]
        {
            let default = profile.variable("HOME").map(|home| Path::new(home).join(".aws").join(file));
            let Some(path) = profile.variable(variable).map(PathBuf::from).or(default) else { continue };
            match std::fs::read_to_string(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                text => {
                    let text = text.map_err(Error::file(&path))?;
                    found |= read_section(&text, &name, &mut profile.settings);
                    if let Some(services) = profile.key("services").map(|name| format!("services {name}")) {
                        read_section(&text, &services, &mut profile.settings);
                    }
                }
            }
        }
        if !found {
            return Err(Error::Credentials(format!(
                "profile {name} is not in the AWS config or credentials file"
            )));
        }
        Ok(profile)
    }

    /// Reads the files again.
    pub fn reload(&self) -> Result<Profile> {
        Profile::load_in(self.explicit.as_deref(), self.environment.clone())
    }

    pub fn variable(&self, name: &str) -> Option<&str> {
        self.environment.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub fn key(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The configured endpoint of DynamoDB.
    pub fn endpoint(&self) -> Option<&str> {
        let variables = ["AWS_ENDPOINT_URL_DYNAMODB", "AWS_ENDPOINT_URL"];
        let specific = "dynamodb.endpoint_url";
        self.setting(&variables, if self.key(specific).is_some() { specific } else { "endpoint_url" })
    }

    /// The configured Streams endpoint. One at AWS does not apply to a `dynamodb` endpoint elsewhere, unless that is
    /// configured too.
    pub fn streams_endpoint(&self, dynamodb: &Url) -> Result<Option<Url>> {
        let variable = "AWS_ENDPOINT_URL_DYNAMODB_STREAMS";
        let url = self.setting(&[variable], "dynamodb_streams.endpoint_url").map(parse_endpoint).transpose();
        let url = url.map_err(|error| Error::Precondition(format!("{variable}: {error}")))?;
        Ok(url.filter(|url| !is_aws(url) || is_aws(dynamodb) || self.is_endpoint(dynamodb)))
    }

    pub fn is_endpoint(&self, url: &Url) -> bool {
        self.endpoint().is_some_and(|text| parse_endpoint(text).as_ref() == Ok(url))
    }

    /// A setting that both the environment and the profile can have.
    pub fn setting(&self, variables: &[&str], key: &str) -> Option<&str> {
        let variable = variables.iter().find_map(|name| self.variable(name));
        if self.explicit.is_some() { self.key(key).or(variable) } else { variable.or(self.key(key)) }
    }
}

/// Adds a section's keys to `settings`, nested ones as `PARENT.KEY`, and returns whether the file has the section.
fn read_section(text: &str, name: &str, settings: &mut Settings) -> bool {
    let (mut found, mut inside, mut parent) = (false, false, None);
    for line in text.lines().filter(|line| !line.trim_start().starts_with(['#', ';'])) {
        if let Some((header, _)) = line.trim().strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            inside = header.trim().trim_start_matches("profile ").trim().trim_matches('"') == name;
            found |= inside;
            parent = None;
        } else if let Some((key, value)) = line.split_once('=').filter(|_| inside) {
            let (mut key, value) = (key.trim().to_lowercase(), value.trim());
            match &parent {
                Some(parent) if line.starts_with([' ', '\t']) => key = format!("{parent}.{key}"),
                _ => parent = value.is_empty().then(|| key.clone()),
            }
            settings.insert(key, value.to_owned());
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_streams_endpoint_comes_from_the_environment_or_the_services_section() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let config =
            "[default]\nservices = own\n[services own]\ndynamodb_streams =\n  endpoint_url = http://file\n";
        std::fs::write(&file, config).unwrap();
        let private = "https://vpce-1.streams.dynamodb.eu-west-1.vpce.amazonaws.com/";
        for (variable, dynamodb, expected) in [
            ("", "http://db", Some("http://file/")),
            (private, "https://dynamodb.eu-west-1.amazonaws.com", Some(private)),
            (private, "http://db", None),
        ] {
            let environment = [
                ("AWS_CONFIG_FILE", file.path().to_str().unwrap()),
                ("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", variable),
            ];
            let profile =
                Profile::load_in(None, environment.map(|(name, value)| (name.into(), value.into())).into());
            let found = profile.unwrap().streams_endpoint(&dynamodb.parse().unwrap()).unwrap();
            assert_eq!(found.as_ref().map(Url::as_str), expected);
        }
    }
}
