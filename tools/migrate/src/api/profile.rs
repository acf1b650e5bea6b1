//! AWS settings from the environment and the shared config and credentials files.

use crate::error::{Error, Result};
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
        Profile::load_in(name, variables.collect())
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
                    found |= read_section(&text.map_err(Error::file(&path))?, &name, &mut profile.settings)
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

    /// A setting that both the environment and the profile can have.
    pub fn setting(&self, variables: &[&str], key: &str) -> Option<&str> {
        let variable = variables.iter().find_map(|name| self.variable(name));
        if self.explicit.is_some() { self.key(key).or(variable) } else { variable.or(self.key(key)) }
    }
}

/// Adds a profile's keys to `settings`, and returns whether the file has the profile.
fn read_section(text: &str, name: &str, settings: &mut Settings) -> bool {
    let (mut found, mut inside, mut nested) = (false, false, false);
    for line in text.lines().filter(|line| !line.trim_start().starts_with(['#', ';'])) {
        if let Some((header, _)) = line.trim().strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            inside = header.trim().trim_start_matches("profile ").trim().trim_matches('"') == name;
            found |= inside;
            nested = false;
        } else if let Some((key, value)) = line.split_once('=')
            && inside
            && !(nested && line.starts_with([' ', '\t']))
        {
            nested = value.trim().is_empty();
            settings.insert(key.trim().to_lowercase(), value.trim().to_owned());
        }
    }
    found
}
