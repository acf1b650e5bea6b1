//! A client of the Kubernetes API, with the service account and namespace of the pod that it runs in.

use super::objects::{items, name};
use super::ownership::MANAGER;
use crate::rollout::driver::until;
use evenkeel_http::{FetchOptions, fetch_trusting};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use hyper::{Method, Request, StatusCode};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// Long enough for an API server's restart. All requests are idempotent.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RESPONSE_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Copy)]
pub enum Kind {
    Pod,
    Claim,
    StatefulSet,
    Revision,
}

/// The API server, and the objects to list.
pub struct Api {
    server: String,
    pub namespace: String,
    /// The label selector, percent-encoded.
    selector: String,
}

impl Api {
    /// Finds the API server in the pod's environment.
    pub fn in_cluster(selector: &str) -> Result<Api, String> {
        let variable = |name: &str| {
            std::env::var(name).map_err(|_| format!("--kubernetes must run in a pod: {name} is not set"))
        };
        let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        if selector.trim().is_empty() {
            return Err("the label selector is empty, and would match every stateful set".to_owned());
        }

        Ok(Api {
            server: format!("https://{host}:{port}"),
            namespace: read(&Path::new(SERVICE_ACCOUNT).join("namespace"))?,
            selector: percent_encoding::utf8_percent_encode(selector, percent_encoding::NON_ALPHANUMERIC)
                .collect(),
        })
    }

    /// The objects that match the selector.
    pub async fn list(&self, kind: Kind) -> Result<Vec<Value>, String> {
        let list = self.call(Method::GET, kind, &format!("?labelSelector={}", self.selector), "").await?;
        Ok(items(&list["items"]).cloned().collect())
    }

    pub async fn get(&self, kind: Kind, name: &str) -> Result<Value, String> {
        self.call(Method::GET, kind, &format!("/{name}"), "").await
    }

    /// Applies a strategic merge patch.
    pub async fn patch(&self, kind: Kind, name: &str, patch: &Value) -> Result<(), String> {
        let path = format!("/{name}?fieldManager={MANAGER}");
        self.call(Method::PATCH, kind, &path, &patch.to_string()).await.map(drop)
    }

    /// Deletes this object, but not a successor with the same name.
    pub async fn delete(&self, kind: Kind, object: &Value) -> Result<(), String> {
        let options = json!({ "preconditions": { "uid": object["metadata"]["uid"] } });
        self.call(Method::DELETE, kind, &format!("/{}", name(object)), &options.to_string()).await.map(drop)
    }

    async fn call(&self, method: Method, kind: Kind, suffix: &str, body: &str) -> Result<Value, String> {
        let (group, resource) = match kind {
            Kind::Pod => ("api/v1", "pods"),
            Kind::Claim => ("api/v1", "persistentvolumeclaims"),
            Kind::StatefulSet => ("apis/apps/v1", "statefulsets"),
            Kind::Revision => ("apis/apps/v1", "controllerrevisions"),
        };
        let url = format!("{}/{group}/namespaces/{}/{resource}{suffix}", self.server, self.namespace);
        let [token_file, ca] = ["token", "ca.crt"].map(|file| Path::new(SERVICE_ACCOUNT).join(file));
        let text = send(method, &url, body, &token_file, Some(&ca), FetchOptions::default()).await?;
        serde_json::from_str(&text).map_err(|error| format!("{url}: {error}"))
    }
}

/// The metrics of a router's admin endpoint. `ca` is the cluster's, if the port has TLS.
pub async fn metrics(address: SocketAddr, token_file: &Path, ca: Option<&Path>) -> Result<String, String> {
    // A pod's address is in no certificate. Plain HTTP is the choice of its specification, which no peer can alter.
    let options = FetchOptions { allows_plain_http: true, server_name: Some("router.evenkeel") };
    let url = format!("{}://{address}/metrics", if ca.is_some() { "https" } else { "http" });
    send(Method::GET, &url, "", token_file, ca, options).await
}

/// Sends a request with a bearer token, and retries transient failures.
async fn send(
    method: Method,
    url: &str,
    body: &str,
    token_file: &Path,
    ca: Option<&Path>,
    options: FetchOptions,
) -> Result<String, String> {
    // The kubelet rotates the token.
    let token = read(token_file)?;
    let format = if method == Method::PATCH { "strategic-merge-patch+json" } else { "json" };
    let attempt = async || -> Result<Result<String, String>, String> {
        let request = Request::builder()
            .method(&method)
            .uri(url)
            .extension(options)
            .header(AUTHORIZATION, format!("Bearer {token}"))
            .header(CONTENT_TYPE, format!("application/{format}"))
            .body(body.to_owned().into())
            .map_err(|error| error.to_string())?;
        let response = tokio::time::timeout(ATTEMPT_TIMEOUT, fetch_trusting(request, ca, RESPONSE_BYTES_MAX))
            .await
            .map_err(|_| format!("no response within {ATTEMPT_TIMEOUT:?}"))?
            .map_err(|error| error.to_string())?;
        let (status, text) = (response.status(), String::from_utf8_lossy(response.body()).into_owned());
        if status.is_success() {
            return Ok(Ok(text));
        }
        let details: Value = serde_json::from_str(&text).unwrap_or_default();
        let reason = format!("{status}: {}", details["message"].as_str().unwrap_or(text.trim()));
        let is_transient = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        if is_transient { Err(reason) } else { Ok(Err(reason)) }
    };
    until(RETRY_TIMEOUT, attempt)
        .await
        .unwrap_or_else(Err)
        .map_err(|reason| format!("{method} {url}: {reason}"))
}

fn read(path: &Path) -> Result<String, String> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_local::certificates;
    use evenkeel_process::https::{HTTP1, HttpTlsSection, Https};
    use evenkeel_process::{Admin, AdminEndpoint, Status};
    use std::sync::Arc;

    #[tokio::test]
    async fn a_pod_with_tls_is_verified_by_its_role() {
        let directory = tempfile::tempdir().unwrap();
        certificates::create(directory.path(), 0).unwrap();
        let certificates::IdentityFiles { ca, certificate, key } =
            certificates::files(directory.path(), "router");
        let admin = Admin {
            metrics: Arc::new(|| "of_the_pod 1\n".to_owned()),
            readiness: Arc::default(),
            status: Arc::new(Status::new("router")),
            guard: None,
            https: Some(Https::watch(&HttpTlsSection { certificate, key }, HTTP1).unwrap()),
        };
        let pod = AdminEndpoint::open(SocketAddr::from(([127, 0, 0, 1], 0)), admin).unwrap();
        let token_file = directory.path().join("token");
        std::fs::write(&token_file, "sesame").unwrap();
        assert!(metrics(pod.address(), &token_file, Some(&ca)).await.unwrap().contains("of_the_pod 1"));
    }
}
