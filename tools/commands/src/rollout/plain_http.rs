//! Finds the services that would not start after an upgrade, because they use plain HTTP without an explicit choice.
//!
//! The machines still run the former release, which does not know the rule. So it is applied here, to what they print.

use evenkeel_process::overrides::variable;
use evenkeel_trust::plain_http::{VARIABLE, allows, is_loopback};
use hyper::Uri;
use serde_json::Value;

/// A service's configuration, from `evenkeel config show`, and its `NAME=VALUE` lines.
struct Service<'a> {
    entries: Vec<Value>,
    environment: &'a str,
}

impl Service<'_> {
    /// A key's value as text. Lists are separated by commas.
    fn get(&self, key: &str) -> Option<String> {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let shown = || match &self.entries.iter().find(|entry| entry["key"] == key)?["value"] {
            Value::Null => None,
            Value::Array(values) => Some(values.iter().map(text).collect::<Vec<_>>().join(",")),
            value => Some(text(value)),
        };
        value_in(self.environment, &variable(key)).map(str::to_owned).or_else(shown)
    }

    fn is_chosen(&self, section: &str) -> bool {
        self.get(&format!("{section}.allow_plain_http")).is_some_and(|value| value == "true")
    }

    fn faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for section in ["http", "admin"] {
            let is_allowed =
                self.get(&format!("{section}.tls.certificate")).is_some() || self.is_chosen(section);
            if let Some(listen) = self.get(&format!("{section}.listen"))
                && !is_allowed
                && listen.rsplit_once(':').is_some_and(|(host, _)| !is_loopback(host))
            {
                faults.push(format!("{section}.listen is {listen}, without [{section}.tls]"));
            }
        }
        for (section, key, has_token) in [
            ("encryption", "vault_address", true),
            ("alarms", "webhook", self.get("alarms.webhook_token_file").is_some()),
            ("cluster", "seeds", false),
        ] {
            let is_exposed = |url: &str| {
                let Ok(parsed) = url.trim().parse::<Uri>() else { return false };
                let has_secret = has_token || evenkeel_http::url_credentials(&parsed).is_some();
                has_secret && parsed.scheme_str() == Some("http") && !parsed.host().is_some_and(is_loopback)
            };
            let urls = self.get(&format!("{section}.{key}")).unwrap_or_default();
            if !self.is_chosen(section) && urls.split(',').any(is_exposed) {
                faults.push(format!("{section}.{key} sends credentials to an http:// URL"));
            }
        }
        faults
    }
}

/// The last value of a variable in `NAME=VALUE` lines.
fn value_in<'a>(environment: &'a str, name: &str) -> Option<&'a str> {
    let value = environment.lines().rev().find_map(|line| line.trim().strip_prefix(name)?.strip_prefix('='));
    value.map(|value| value.trim_matches(['"', '\'']))
}

/// Whether these `NAME=VALUE` lines allow plain HTTP.
pub fn is_allowed_by(environment: &str) -> bool {
    value_in(environment, VARIABLE).is_some_and(allows)
}

/// What a service must change, given the output or error of `evenkeel config show`. `None` if that cannot be known.
pub fn faults(config: Result<String, String>, environment: &str) -> Option<Vec<String>> {
    match config {
        Err(error) if error.contains("unknown field `allow_plain_http`") => {
            Some(vec!["the installed release rejects the key allow_plain_http, so remove it".to_owned()])
        }
        _ if is_allowed_by(environment) => Some(Vec::new()),
        config => Some(Service { entries: serde_json::from_str(&config.ok()?).ok()?, environment }.faults()),
    }
}

pub fn rejection(faults: &[String]) -> String {
    format!(
        "beyond loopback, plain HTTP needs an explicit choice:\n{}\nConfigure TLS. On a trusted network, add \
         {VARIABLE}=true to /etc/evenkeel/environment on these machines instead; unlike the key allow_plain_http, that \
         still permits a rollback to 0.4.0",
        faults.join("\n")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    type Keys<'a> = &'a [(&'a str, &'a str)];

    #[test]
    fn a_service_needs_tls_loopback_or_a_choice() {
        let open = ("http.listen", "0.0.0.0:8000");
        let cases: [(Keys<'_>, &str, usize); 12] = [
            (&[open, ("admin.listen", "[::]:9102")], "", 2),
            (&[open, ("http.tls.certificate", "http.pem"), ("admin.listen", "[::1]:9102")], "", 0),
            (&[open, ("http.allow_plain_http", "true")], "", 0),
            (&[open], "A=b\nEVENKEEL_ALLOW_PLAIN_HTTP=\"true\"\n", 0),
            (&[open], "EVENKEEL_ALLOW_PLAIN_HTTP=true\nEVENKEEL_ALLOW_PLAIN_HTTP=false", 1),
            (&[open], "# EVENKEEL_ALLOW_PLAIN_HTTP=true", 1),
            (&[("admin.listen", "127.0.0.1:9101")], "EVENKEEL__ADMIN__LISTEN=0.0.0.0:9101", 1),
            (&[("encryption.vault_address", "http://vault:8200")], "", 1),
            (&[("encryption.vault_address", "http://127.0.0.1:8200")], "", 0),
            (&[("alarms.webhook", "http://hooks/a")], "", 0),
            (&[("alarms.webhook", "http://hooks/a"), ("alarms.webhook_token_file", "token")], "", 1),
            (&[("cluster.seeds", "db1:7101,http://ann:sesame@db2:9102")], "", 1),
        ];
        for (keys, environment, count) in cases {
            let shown: Value =
                keys.iter().map(|(key, value)| json!({ "key": key, "value": value })).collect();
            let found = faults(Ok(shown.to_string()), environment).unwrap();
            assert!(found.len() == count && !found.concat().contains("sesame"), "{keys:?}: {found:?}");
        }
    }

    #[test]
    fn a_key_that_would_break_a_rollback_is_a_fault() {
        let error = Err("unknown field `allow_plain_http`, expected one of".to_owned());
        assert_eq!(faults(error, "EVENKEEL_ALLOW_PLAIN_HTTP=true").map(|found| found.len()), Some(1));
        assert_eq!(faults(Err("not found".to_owned()), ""), None);
    }
}
