//! The protections that a directory had at its last start. A start without their flags keeps them.
//!
//! They are read back from the router's file. Every release has written it before it served a request, whereas earlier
//! releases would reject a new key in `local.toml`.

use crate::error::LocalError;
use crate::layout::{SETTINGS_FILE, StoredSettings, read_toml, router_file};
use evenkeel_router::config::{AuthenticationMode, Network, WebOrigin};
use serde::Deserialize;
use std::path::PathBuf;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Protections {
    /// `None` if no router has run yet.
    pub authentication: Option<AuthenticationMode>,
    pub allowed_origins: Option<Vec<WebOrigin>>,
    pub trusted_proxies: Option<Vec<Network>>,
    /// Whether there are clusters, and all of them are encrypted.
    pub is_encrypted: bool,
}

/// The part of a router's file that matters here.
#[derive(Deserialize)]
struct RouterFile {
    http: Http,
    authentication: Option<Authentication>,
}

#[derive(Deserialize)]
struct Http {
    allowed_origins: Option<Vec<WebOrigin>>,
    trusted_proxies: Option<Vec<Network>>,
}

#[derive(Deserialize)]
struct Authentication {
    #[serde(default)]
    mode: AuthenticationMode,
}

impl Protections {
    /// Reads one cluster's directory, or those of regions. They share their data, so the strictest settings count.
    ///
    /// # Errors
    /// A file is unreadable, so that a protection might be lost.
    pub fn read(directories: &[PathBuf]) -> Result<Protections, LocalError> {
        let (mut found, mut encrypted) = (Protections::default(), Vec::new());
        for data in directories.iter().filter(|data| data.join(SETTINGS_FILE).exists()) {
            encrypted.push(read_toml::<StoredSettings>(&data.join(SETTINGS_FILE))?.encryption.is_some());
            let file = router_file(data, 1);
            if !file.exists() {
                continue;
            }
            let RouterFile { http, authentication } =
                read_toml(&file).map_err(|error| LocalError::Protections(Box::new(error)))?;
            found.authentication = found.authentication.max(authentication.map(|section| section.mode));
            // One command writes the files of all regions.
            found.trusted_proxies = found.trusted_proxies.or(http.trusted_proxies);
            match (&mut found.allowed_origins, http.allowed_origins) {
                (Some(kept), Some(origins)) => kept.retain(|origin| origins.contains(origin)),
                (kept @ None, origins) => *kept = origins,
                (Some(_), None) => {}
            }
        }
        found.is_encrypted = !encrypted.is_empty() && !encrypted.contains(&false);
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_strictest_region_counts_and_a_damaged_file_is_an_error() {
        let root = tempfile::tempdir().unwrap();
        let regions = ["us", "eu", "new"].map(|name| root.path().join(name));
        assert_eq!(Protections::read(&regions).unwrap(), Protections::default());
        let routers = [
            "http.allowed_origins = []\nhttp.trusted_proxies = []\nauthentication.mode = 'enforce'",
            "[http]\n[authentication]\nmode = 'off'",
        ];
        for (data, router) in regions.iter().zip(routers) {
            fs::create_dir(data).unwrap();
            let settings = "cluster = ''\nnodes = 1\ncores_per_node = 1\nencryption.key_file = 'root.key'";
            fs::write(data.join(SETTINGS_FILE), settings).unwrap();
            fs::write(router_file(data, 1), router).unwrap();
        }
        let authentication = Some(AuthenticationMode::Enforce);
        let expected = Protections {
            authentication,
            allowed_origins: Some(Vec::new()),
            trusted_proxies: Some(Vec::new()),
            is_encrypted: true,
        };
        assert_eq!(Protections::read(&regions).unwrap(), expected);
        fs::write(router_file(&regions[0], 1), "").unwrap();
        assert!(Protections::read(&regions).unwrap_err().to_string().contains("--authentication"));
    }
}
