//! Object store client settings and the check for credentials.
//!
//! A client without credentials would query the cloud's instance metadata service, so none is created unless the
//! configuration allows that.

use crate::StoreSection;
use object_store::aws::AmazonS3ConfigKey;
use object_store::azure::AzureConfigKey;
use object_store::gcp::GoogleConfigKey;
use std::str::FromStr;

/// Default timeouts for a connection and for a response.
const TIMES: [&str; 2] = ["connect_timeout=5 seconds", "timeout=30 seconds"];

/// Provider-specific settings, named as in `object_store`.
pub struct Cloud {
    /// Settings that always apply.
    pub always: &'static [&'static str],
    /// Credential environment variables, as the provider's own tools read them.
    pub variables: &'static [&'static str],
    /// Environment variables that locate instance credentials.
    pub machine: &'static [&'static str],
    /// The name of the endpoint setting.
    pub endpoint: &'static str,
    /// Sets of settings that each provide credentials or select anonymous access.
    pub identities: &'static [&'static [&'static str]],
}

pub const S3: Cloud = Cloud {
    // The bodies have checksums of their own.
    always: &["unsigned_payload=true"],
    variables: &[
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_SESSION_TOKEN",
        "AWS_WEB_IDENTITY_TOKEN_FILE",
        "AWS_ROLE_ARN",
        "AWS_ROLE_SESSION_NAME",
        "AWS_DEFAULT_REGION",
        "AWS_REGION",
    ],
    machine: &[
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    ],
    endpoint: "aws_endpoint",
    identities: &[
        &["aws_access_key_id", "aws_secret_access_key"],
        &["aws_web_identity_token_file", "aws_role_arn"],
        &["aws_skip_signature"],
    ],
};

pub const AZURE: Cloud = Cloud {
    always: &[],
    variables: &[
        "AZURE_STORAGE_ACCOUNT_NAME",
        "AZURE_STORAGE_ACCOUNT_KEY",
        "AZURE_STORAGE_SAS_TOKEN",
        "AZURE_CLIENT_ID",
        "AZURE_CLIENT_SECRET",
        "AZURE_TENANT_ID",
        "AZURE_FEDERATED_TOKEN_FILE",
    ],
    machine: &["IDENTITY_ENDPOINT"],
    endpoint: "azure_storage_endpoint",
    identities: &[
        &["azure_storage_account_key"],
        &["azure_storage_sas_key"],
        &["azure_storage_token"],
        &["azure_storage_client_id", "azure_storage_tenant_id", "azure_storage_client_secret"],
        &["azure_storage_client_id", "azure_storage_tenant_id", "azure_federated_token_file"],
        &["azure_skip_signature"],
    ],
};

pub const GOOGLE: Cloud = Cloud {
    always: &[],
    variables: &["GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_SERVICE_ACCOUNT", "GOOGLE_SERVICE_ACCOUNT_KEY"],
    machine: &[],
    endpoint: "google_base_url",
    identities: &[
        &["google_application_credentials"],
        &["google_service_account"],
        &["google_service_account_key"],
        &["google_bearer_token"],
        &["google_skip_signature"],
    ],
};

/// This setting forces Azure's credential source, overriding all others.
const CREDENTIAL_TYPE: &str = "azure_credential_type";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingsError {
    NoCredentials,
    Option(String),
}

/// The client's settings; later ones override earlier ones. The environment is read only if the options have no
/// credentials, so credentials from the two never mix.
pub fn settings<Key: FromStr + AsRef<str>>(
    cloud: &Cloud,
    section: &StoreSection,
    environment: impl Fn(&str) -> Option<String>,
) -> Result<Vec<(Key, String)>, SettingsError> {
    let options = section.options.iter().map(|option| setting(option)).collect::<Result<Vec<_>, _>>()?;
    let mut settings: Vec<(Key, String)> = Vec::new();
    for always in TIMES.iter().chain(cloud.always) {
        settings.push(setting(always)?);
    }
    if !check_credentials(cloud, &options) {
        let machine = if section.instance_credentials { cloud.machine } else { &[] };
        for &name in cloud.variables.iter().chain(machine) {
            if let Some(value) = environment(name) {
                settings.push(setting(&format!("{name}={value}"))?);
            }
        }
    }
    settings.extend(options);
    if !check_credentials(cloud, &settings) && !section.instance_credentials {
        return Err(SettingsError::NoCredentials);
    }
    if value(&settings, cloud.endpoint).is_some_and(|endpoint| endpoint.starts_with("http://")) {
        // Otherwise client creation fails on a machine without CA certificates.
        settings.push(setting("disable_system_certificates=true")?);
        settings.push(setting("allow_http=true")?);
    }
    Ok(settings)
}

/// Whether any kind of store has an option of this name.
pub fn is_store_option(name: &str) -> bool {
    let name = name.trim().to_ascii_lowercase();
    name.parse::<AmazonS3ConfigKey>().is_ok()
        || name.parse::<AzureConfigKey>().is_ok()
        || name.parse::<GoogleConfigKey>().is_ok()
}

fn setting<Key: FromStr>(option: &str) -> Result<(Key, String), SettingsError> {
    // Options may hold secrets, so only the name is repeated.
    let pair = option.split_once('=');
    let (name, value) =
        pair.ok_or_else(|| SettingsError::Option("each option must be name=value".to_owned()))?;
    let key = name.trim().to_ascii_lowercase().parse();
    // After a wrong separator, the name runs up to the padding of a base64 secret.
    let shown = name.trim().split([':', ' ']).next().unwrap_or_default();
    let key = key.map_err(|_| SettingsError::Option(format!("unknown option {shown}")))?;
    Ok((key, value.trim().to_owned()))
}

/// A setting's last value.
pub fn value<'a, Key: AsRef<str>>(settings: &'a [(Key, String)], name: &str) -> Option<&'a str> {
    let mut latest = settings.iter().rev();
    latest.find(|(key, _)| key.as_ref() == name).map(|(_, value)| value.as_str())
}

/// Whether a switch is on.
pub fn is_on<Key: AsRef<str>>(settings: &[(Key, String)], name: &str) -> bool {
    let on = ["1", "true", "on", "yes", "y"];
    value(settings, name).is_some_and(|value| on.contains(&value.to_ascii_lowercase().as_str()))
}

fn check_credentials<Key: AsRef<str>>(cloud: &Cloud, settings: &[(Key, String)]) -> bool {
    let has = |name: &str| {
        if name.ends_with("skip_signature") {
            is_on(settings, name)
        } else {
            value(settings, name).is_some_and(|value| !value.is_empty())
        }
    };
    let asks_machine = ["managed_identity", "azure_cli"];
    let is_left_to_machine =
        value(settings, CREDENTIAL_TYPE).is_some_and(|credentials| asks_machine.contains(&credentials));
    !is_left_to_machine && cloud.identities.iter().any(|identity| identity.iter().all(|name| has(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn section(options: &[&str]) -> StoreSection {
        let options = options.iter().map(ToString::to_string).collect();
        StoreSection { url: "s3://bucket".to_owned(), options, instance_credentials: false }
    }

    /// Whether these options or environment variables provide credentials.
    fn is_settled(scheme: &str, options: &[&str], variables: &[&str]) -> bool {
        let environment = |name: &str| variables.contains(&name).then(|| "x".to_owned());
        let section = section(options);
        let settled = match scheme {
            "s3" => settings::<AmazonS3ConfigKey>(&S3, &section, environment).map(drop),
            "az" => settings::<AzureConfigKey>(&AZURE, &section, environment).map(drop),
            _ => settings::<GoogleConfigKey>(&GOOGLE, &section, environment).map(drop),
        };
        assert!(matches!(settled, Ok(()) | Err(SettingsError::NoCredentials)), "{settled:?}");
        settled.is_ok()
    }

    #[test]
    fn without_credentials_nothing_is_built() {
        for scheme in ["s3", "az", "gs"] {
            assert!(!is_settled(scheme, &[], &[]), "{scheme}");
            assert!(!is_settled(scheme, &["skip_signature=false"], &[]), "{scheme}");
            assert!(is_settled(scheme, &["skip_signature=true"], &[]), "{scheme}");
        }
        assert!(!is_settled("s3", &["access_key_id=a"], &[]), "half of them");
        assert!(!is_settled("s3", &["access_key_id=a", "secret_access_key="], &[]));
        assert!(is_settled("s3", &["access_key_id=a", "secret_access_key=b"], &[]));
        assert!(is_settled("s3", &[], &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]));
        let container = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
        assert!(!is_settled("s3", &[], &[container]), "it leads to the cloud's address");
        assert!(!is_settled("s3", &["metadata_endpoint=http://127.0.0.1:1"], &[]));
        assert!(is_settled("az", &["account_name=a", "account_key=b"], &[]));
        assert!(!is_settled("az", &["account_key=b", "credential_type=managed_identity"], &[]));
        assert!(is_settled("gs", &[], &["GOOGLE_APPLICATION_CREDENTIALS"]));
    }

    #[test]
    fn instance_credentials_are_used_only_if_configured() {
        let container = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
        let environment = |name: &str| (name == container).then(|| "x".to_owned());
        let allowed = StoreSection { instance_credentials: true, ..section(&[]) };
        let settings = settings::<AmazonS3ConfigKey>(&S3, &allowed, environment).unwrap();
        assert_eq!(value(&settings, "aws_container_credentials_full_uri"), Some("x"));
    }

    #[test]
    fn options_come_before_the_environment_and_are_not_mixed_with_it() {
        let settings = |options: &[&str]| {
            settings::<AmazonS3ConfigKey>(&S3, &section(options), |name| Some(format!("my {name}")))
        };
        let named = settings(&["region=here"]).unwrap();
        assert_eq!(value(&named, "aws_region"), Some("here"));
        assert_eq!(value(&named, "aws_session_token"), Some("my AWS_SESSION_TOKEN"));
        let own = settings(&["access_key_id=a", "secret_access_key=b"]).unwrap();
        assert_eq!(value(&own, "aws_session_token"), None, "it belongs to another key");
        assert!(!is_on(&own, "allow_http"));
        let plain = settings(&["endpoint=http://127.0.0.1:3900"]).unwrap();
        assert!(is_on(&plain, "allow_http") && is_on(&plain, "disable_system_certificates"));
    }

    #[test]
    fn a_wrong_option_is_named_without_its_value() {
        let refused =
            |option: &str| settings::<AmazonS3ConfigKey>(&S3, &section(&[option]), |_| None).unwrap_err();
        assert_eq!(refused("colour=secret"), SettingsError::Option("unknown option colour".to_owned()));
        assert_eq!(refused("secret"), SettingsError::Option("each option must be name=value".to_owned()));
    }
}
