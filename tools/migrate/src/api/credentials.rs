//! The AWS credential chain: environment, profile, container and instance role.
//!
//! Assumed roles, web identities and SSO are resolved by the AWS CLI, which owns their caches and logins.

use super::{Profile, transport, unix_ms};
use crate::error::{Error, Result};
use evenkeel_authentication::AccessKey;
use reqwest::RequestBuilder;
use serde_json::Value;
use std::process::Stdio;
use std::rc::Rc;
use std::time::{Duration, SystemTime};
use tokio::process::Command;
use tokio::sync::Mutex;

const REFRESH_AHEAD_MS: u64 = 300_000;
const REFRESH_INTERVAL_MS_MIN: u64 = 10_000;
const TIMEOUT: Duration = Duration::from_secs(4);
const CONTAINER_ENDPOINT: &str = "http://169.254.170.2";
const INSTANCE_ENDPOINT: &str = "http://169.254.169.254";
const KEYS: [&str; 3] = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
const CLI_KEYS: [&str; 4] = ["role_arn", "sso_session", "sso_start_url", "login_session"];

pub struct Credentials {
    pub key: AccessKey,
    pub token: Option<String>,
    expires_ms: u64,
}

/// Caches credentials, and refreshes them before they expire.
pub struct Provider {
    profile: Profile,
    is_aws: bool,
    /// The credentials and the time of their next refresh.
    cached: Mutex<Option<(Rc<Credentials>, u64)>>,
}

impl Provider {
    pub fn new(profile: Profile, is_aws: bool) -> Provider {
        Provider { profile, is_aws, cached: Mutex::new(None) }
    }

    pub async fn get(&self) -> Result<Rc<Credentials>> {
        let mut cached = self.cached.lock().await;
        let now_ms = unix_ms(SystemTime::now());
        if let Some((credentials, _)) = cached.as_ref().filter(|(_, refresh_ms)| now_ms < *refresh_ms) {
            return Ok(credentials.clone());
        }
        let credentials = match (Box::pin(resolve(&self.profile.reload()?, self.is_aws)).await, cached.take())
        {
            (Err(error), Some((old, _))) if now_ms < old.expires_ms => {
                tracing::warn!("{error}; retrying");
                old
            }
            (result, _) => Rc::new(result?),
        };
        let refresh_ms = credentials.expires_ms.saturating_sub(REFRESH_AHEAD_MS);
        *cached = Some((credentials.clone(), refresh_ms.max(now_ms + REFRESH_INTERVAL_MS_MIN)));
        Ok(credentials)
    }

    /// Discards credentials that the endpoint reports as expired. Returns whether their source can have newer ones.
    pub async fn expire(&self) -> bool {
        *self.cached.lock().await = None;
        self.profile.explicit.is_some() || self.profile.variable("AWS_ACCESS_KEY_ID").is_none()
    }
}

async fn resolve(profile: &Profile, is_aws: bool) -> Result<Credentials> {
    let variable = |name: &str| profile.variable(name).filter(|_| profile.explicit.is_none());
    if let Some(found) = from_keys(KEYS.map(|key| variable(&key.to_uppercase())), "the environment") {
        return found;
    }
    if CLI_KEYS.iter().any(|key| profile.key(key).is_some())
        || variable("AWS_WEB_IDENTITY_TOKEN_FILE").is_some()
    {
        let mut command = Command::new("aws");
        command.args(["configure", "export-credentials", "--format", "process"]);
        command.args(profile.explicit.iter().map(|name| format!("--profile={name}")));
        return from_process(
            &mut command,
            "`aws configure export-credentials` (roles and SSO need AWS CLI 2)",
        )
        .await;
    }
    if let Some(found) = from_keys(KEYS.map(|key| profile.key(key)), "the profile") {
        return found;
    }
    if let Some(line) = profile.key("credential_process") {
        return from_process(Command::new("sh").args(["-c", line]), "credential_process").await;
    }
    let relative = profile.variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    let relative = relative.map(|path| format!("{CONTAINER_ENDPOINT}{path}"));
    if let Some(url) = relative.as_deref().or(profile.variable("AWS_CONTAINER_CREDENTIALS_FULL_URI")) {
        return from_container(profile, url).await;
    }
    if !is_aws {
        // Only AWS knows instance roles. Endpoints without authentication accept any key.
        let key = AccessKey { id: "anonymous".to_owned(), secret: "anonymous".to_owned().into() };
        return Ok(Credentials { key, token: None, expires_ms: u64::MAX });
    }
    if profile.variable("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Err(Error::Credentials("none found; set AWS_ACCESS_KEY_ID or name a profile".to_owned()));
    }
    from_instance(profile.variable("AWS_EC2_METADATA_SERVICE_ENDPOINT").unwrap_or(INSTANCE_ENDPOINT)).await
}

fn from_keys([id, secret, token]: [Option<&str>; 3], source: &str) -> Option<Result<Credentials>> {
    id.or(secret)?;
    let key =
        id.zip(secret).map(|(id, secret)| AccessKey { id: id.to_owned(), secret: secret.to_owned().into() });
    let credentials =
        key.map(|key| Credentials { key, token: token.map(str::to_owned), expires_ms: u64::MAX });
    Some(credentials.ok_or_else(|| failed(source, "needs both an access key ID and a secret access key")))
}

fn from_json(json: &str, source: &str) -> Result<Credentials> {
    let json: Value = serde_json::from_str(json).unwrap_or_default();
    let token = json["SessionToken"].as_str().or(json["Token"].as_str());
    let found = from_keys([json["AccessKeyId"].as_str(), json["SecretAccessKey"].as_str(), token], source);
    let mut credentials = found.ok_or_else(|| failed(source, "expected JSON with an AccessKeyId"))??;
    if let Some(time) = json["Expiration"].as_str() {
        // If the time is malformed, the endpoint reports the expiry.
        let time = evenkeel_model::text::date::parse(time);
        credentials.expires_ms = time.map_or(u64::MAX, |time| time.0 / 1_000_000);
    }
    Ok(credentials)
}

async fn from_process(command: &mut Command, source: &str) -> Result<Credentials> {
    // Standard input and error are inherited, for MFA prompts.
    let child =
        command.stdout(Stdio::piped()).kill_on_drop(true).spawn().map_err(|error| failed(source, error))?;
    let output = child.wait_with_output().await.map_err(|error| failed(source, error))?;
    if !output.status.success() {
        return Err(failed(source, output.status));
    }
    from_json(&String::from_utf8_lossy(&output.stdout), source)
}

async fn from_container(profile: &Profile, url: &str) -> Result<Credentials> {
    let source = "the container's credential endpoint";
    let url = transport::parse_url(url).map_err(|error| failed(source, error))?;
    if url.scheme() == "http" && !transport::is_local(&url) {
        return Err(failed(source, "must be local or use HTTPS"));
    }
    let token = match profile.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
        Some(file) => Some(std::fs::read_to_string(file).map_err(Error::file(file.as_ref()))?),
        None => profile.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(str::to_owned),
    };
    let mut request = transport::client(&url, None, TIMEOUT)?.get(url);
    if let Some(token) = token {
        request = request.header("authorization", token.trim());
    }
    from_json(&fetch(request, source).await?, source)
}

async fn from_instance(endpoint: &str) -> Result<Credentials> {
    let source = "none in the environment or the profile, and no instance role";
    let url = transport::parse_url(endpoint).map_err(|error| failed(source, error))?;
    let client = transport::client(&url, None, TIMEOUT)?;
    let request =
        client.put(format!("{url}latest/api/token")).header("x-aws-ec2-metadata-token-ttl-seconds", "60");
    let token = fetch(request.header("content-length", "0"), source).await?;
    let get = |role: &str| {
        let request = client.get(format!("{url}latest/meta-data/iam/security-credentials/{role}"));
        fetch(request.header("x-aws-ec2-metadata-token", &token), source)
    };
    from_json(&get(get("").await?.trim()).await?, source)
}

async fn fetch(request: RequestBuilder, source: &str) -> Result<String> {
    let text = async { request.send().await?.error_for_status()?.text().await };
    text.await.map_err(|error| failed(source, transport::reason(error)))
}

fn failed(source: &str, reason: impl std::fmt::Display) -> Error {
    Error::Credentials(format!("{source}: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock;

    const JSON: &str = r#"{"AccessKeyId":"json","SecretAccessKey":"s","Token":"t","Expiration":"1970-01-01T00:00:02+00:00"}"#;

    fn profile(name: Option<&str>, variables: &[(&str, &str)]) -> Result<Profile> {
        Profile::load_in(
            name,
            variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect(),
        )
    }

    #[tokio::test]
    async fn a_named_profile_precedes_the_environment_which_precedes_the_default_profile() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let config = format!(
            "[default]\naws_access_key_id = file\naws_secret_access_key=s\ns3 =\n  aws_access_key_id = nested\n\
             [profile tool] # comment\ncredential_process = echo '{JSON}'\n"
        );
        std::fs::write(&file, &config).unwrap();
        let all = [
            ("AWS_CONFIG_FILE", file.path().to_str().unwrap()),
            ("AWS_ACCESS_KEY_ID", "variable"),
            ("AWS_SECRET_ACCESS_KEY", "s"),
        ];
        for (name, count, expected) in
            [(None, 0, "anonymous"), (None, 1, "file"), (None, 3, "variable"), (Some("tool"), 3, "json")]
        {
            assert_eq!(
                resolve(&profile(name, &all[..count]).unwrap(), false).await.unwrap().key.id,
                expected
            );
        }
        assert!(resolve(&profile(None, &all[..2]).unwrap(), false).await.is_err());
        assert!(profile(Some("missing"), &all).is_err());

        let provider = Provider::new(profile(None, &all[..1]).unwrap(), false);
        assert_eq!(provider.get().await.unwrap().key.id, "file");
        std::fs::write(&file, config.replace("= file", "= renewed")).unwrap();
        assert!(provider.expire().await);
        assert_eq!(provider.get().await.unwrap().key.id, "renewed");
    }

    #[tokio::test]
    async fn container_and_instance_roles_are_fetched_with_their_tokens() {
        let url = mock::serve(|head, _| match head.split(' ').nth(1).unwrap() {
            "/latest/api/token" => (200, "secret".to_owned()),
            _ if !head.contains(": secret") => (401, String::new()),
            "/latest/meta-data/iam/security-credentials/" => (200, "role\n".to_owned()),
            "/" | "/latest/meta-data/iam/security-credentials/role" => (200, JSON.to_owned()),
            _ => (404, String::new()),
        });
        let variables = [
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", url.as_str()),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "secret"),
        ];
        for found in
            [resolve(&profile(None, &variables).unwrap(), false).await, from_instance(url.as_str()).await]
        {
            let found = found.unwrap();
            assert_eq!((found.token.as_deref(), found.expires_ms), (Some("t"), 2_000));
        }
    }
}
