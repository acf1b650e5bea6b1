//! The rule for plain HTTP: beyond loopback, the API and all passwords need TLS or an explicit choice.
//!
//! Listeners and senders both apply it, because a sender has disclosed its password before a listener can object.

use std::fmt;
use std::net::IpAddr;

/// Makes the choice for a whole process.
pub const VARIABLE: &str = "EVENKEEL_ALLOW_PLAIN_HTTP";

/// A use of plain HTTP, in the words of its error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlainUse {
    /// What would happen, up to the host's name.
    pub what: &'static str,
    /// How to get TLS.
    pub remedy: &'static str,
    /// The key or flag that allows it, if there is one besides [`VARIABLE`].
    pub choice: Option<&'static str>,
}

/// Plain HTTP was not chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlainHttpError {
    usage: PlainUse,
    host: String,
}

impl PlainUse {
    /// Checks a host name or IP address. `is_chosen` is the value of the key or flag.
    ///
    /// # Errors
    /// The host is not a loopback address, and neither `is_chosen` nor the environment allows that.
    pub fn check(self, host: &str, is_chosen: bool) -> Result<(), PlainHttpError> {
        if is_chosen || is_loopback(host) || std::env::var(VARIABLE).is_ok_and(|value| allows(&value)) {
            return Ok(());
        }
        Err(PlainHttpError { usage: self, host: host.to_owned() })
    }
}

/// Whether this value of [`VARIABLE`] allows plain HTTP.
fn allows(value: &str) -> bool {
    value == "1" || value.eq_ignore_ascii_case("true")
}

/// Whether these `NAME=VALUE` lines allow plain HTTP. The last one for [`VARIABLE`] counts.
pub fn is_allowed_by(environment: &str) -> bool {
    let mut lines = environment.lines().rev();
    let value = lines.find_map(|line| line.trim().strip_prefix(VARIABLE)?.strip_prefix('='));
    value.is_some_and(|value| allows(value.trim_matches(['"', '\''])))
}

/// Whether a host, without a port, is `localhost` or a loopback address. Names are not resolved: DNS may change.
pub fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost")
        || address.is_ok_and(|address| address.to_canonical().is_loopback())
}

impl fmt::Display for PlainHttpError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PlainHttpError { usage: PlainUse { what, remedy, choice }, host } = self;
        write!(f, "{what} {host} over plain HTTP, without TLS; {remedy}. On a trusted network, set ")?;
        write!(f, "{VARIABLE}=true in the environment")?;
        choice.map_or(Ok(()), |choice| write!(f, ", or {choice}"))
    }
}

impl std::error::Error for PlainHttpError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_needs_no_choice() {
        let usage = PlainUse { what: "it would go to", remedy: "use TLS", choice: Some("--flag") };
        for host in ["localhost", "127.8.0.1", "::1", "[::1]", "[::ffff:127.0.0.1]"] {
            assert_eq!(usage.check(host, false), Ok(()), "{host}");
        }
        for host in ["0.0.0.0", "::", "192.0.2.1", "db1", "localhost.example", "127.0.0.1.example", ""] {
            let error = usage.check(host, false).unwrap_err().to_string();
            assert!(error.contains(VARIABLE) && error.ends_with("or --flag"), "{error}");
            assert_eq!(usage.check(host, true), Ok(()));
        }
        assert_eq!(["true", "1", "false", "0", ""].map(allows), [true, true, false, false, false]);
    }

    #[test]
    fn the_last_line_of_an_environment_file_counts() {
        assert!(is_allowed_by(&format!("A=b\n{VARIABLE}=\"true\"\n")));
        assert!(!is_allowed_by(&format!("{VARIABLE}=true\n{VARIABLE}=false")));
        assert!(!is_allowed_by(&format!("# {VARIABLE}=true")));
    }
}
