//! One more router of a cluster that `evenkeel dev` runs, in a process of its own.

use crate::http::Http;
use crate::processes::ChildGuard;
use std::path::Path;

/// A running `evenkeel router`, killed when this is dropped.
pub struct Router {
    pub child: ChildGuard,
    address: String,
}

impl Router {
    /// Starts a router like the one of the cluster in this directory, on a free port, and waits
    /// until it is ready.
    pub fn start(data: &Path) -> Router {
        Router::start_with(data, &[])
    }

    /// The same with environment variables, which override the file.
    pub fn start_with(data: &Path, variables: &[(&str, &str)]) -> Router {
        let child = ChildGuard::server("router", &data.join("router.toml"), variables);
        let address = child.until_ready().strip_prefix("http://").expect("it serves plain HTTP").to_owned();
        Router { child, address }
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    pub async fn http(&self) -> Http {
        Http::connect(&self.address).await.expect("the endpoint takes connections")
    }
}
