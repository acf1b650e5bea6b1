//! The addresses on which `evenkeel dev` serves HTTP.

use clap::Args;
use clap::error::ErrorKind;
use evenkeel_router::config::Network;
use evenkeel_router::config::{AuthenticationMode, WebOrigin};
use evenkeel_trust::plain_http::{PlainHttpError, PlainUse};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const PLAIN: PlainUse = PlainUse {
    what: "the console or admin port would take passwords at",
    remedy: "omit --console-port and --admin-port, or listen on 127.0.0.1",
    choice: Some("pass --allow-plain-http"),
};

#[derive(Args)]
pub struct ListenArguments {
    /// Address of the DynamoDB API, as IP or IP:PORT. Use 0.0.0.0 in a container.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1")]
    listen: ListenAddress,
    /// Port of the DynamoDB API; 0 picks a free port [default: 8000].
    #[arg(long)]
    port: Option<u16>,
    /// Port of the admin endpoint on the --listen address, with /metrics, /livez, /readyz and /status; 0 picks a free
    /// port on 127.0.0.1.
    #[arg(long, default_value_t = 0)]
    admin_port: u16,
    /// Accept browsers' requests only from this origin, such as `http://localhost:3000`, or from `none`; may be repeated.
    /// The directory stores the list, until you pass `default` [default: loopback origins, or all if signatures are
    /// enforced].
    #[arg(long, value_name = "ORIGIN")]
    allow_origin: Vec<AllowedOrigin>,
    /// Take the client's address from the X-Forwarded-For header of this proxy or CIDR range, or declare that there is
    /// `none`; may be repeated. Policies with aws:SourceIp need it. The directory stores the list.
    #[arg(long, value_name = "ADDRESS")]
    trusted_proxy: Vec<TrustedProxy>,
    /// Let the console and the admin port take passwords on a non-loopback address, although `dev` has no TLS.
    #[arg(long)]
    allow_plain_http: bool,
}

/// The value of `--allow-origin`.
#[derive(Clone)]
enum AllowedOrigin {
    None,
    Default,
    One(WebOrigin),
}

impl FromStr for AllowedOrigin {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "none" => Ok(AllowedOrigin::None),
            "default" => Ok(AllowedOrigin::Default),
            _ => text.parse().map(AllowedOrigin::One),
        }
    }
}

/// The value of `--trusted-proxy`.
#[derive(Clone)]
struct TrustedProxy(Option<Network>);

impl FromStr for TrustedProxy {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        (text != "none").then(|| text.parse()).transpose().map(TrustedProxy)
    }
}

/// The value of `--listen`.
#[derive(Clone, Copy)]
pub struct ListenAddress {
    ip: IpAddr,
    port: Option<u16>,
}

impl ListenAddress {
    /// The address, with this port unless it has its own.
    pub fn or_port(self, port: u16) -> SocketAddr {
        SocketAddr::new(self.ip, self.port.unwrap_or(port))
    }
}

impl FromStr for ListenAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = match text.strip_prefix("localhost") {
            Some(port) if port.is_empty() || port.starts_with(':') => &format!("{LOOPBACK}{port}"),
            _ => text,
        };
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(ListenAddress { ip: address.ip(), port: Some(address.port()) });
        }
        let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
        let ip = bare.parse().map_err(|_| "expected IP or IP:PORT, such as 0.0.0.0 or [::]:8000")?;
        Ok(ListenAddress { ip, port: None })
    }
}

impl ListenArguments {
    /// Rejects flags that contradict each other.
    pub fn check(&self) -> Result<(), clap::Error> {
        if self.allow_origin.len() > 1
            && self.allow_origin.iter().any(|one| matches!(one, AllowedOrigin::Default))
        {
            let reason = "--allow-origin default cannot be combined with other origins\n";
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, reason));
        }
        if self.trusted_proxy.len() > 1 && self.trusted_proxy.iter().any(|proxy| proxy.0.is_none()) {
            let reason = "--trusted-proxy none cannot be combined with other proxies\n";
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, reason));
        }
        match self.listen.port.zip(self.port) {
            Some((listen, port)) if listen != port => Err(clap::Error::raw(
                ErrorKind::ArgumentConflict,
                format!("--listen has port {listen}, but --port is {port}; give the port only once\n"),
            )),
            _ => Ok(()),
        }
    }

    /// Checks the ports that take passwords. The API takes none and has no TLS to choose, so `--listen` suffices for it.
    pub fn check_plain_http(&self, has_console: bool) -> Result<(), PlainHttpError> {
        let exposed = if has_console { self.listen.ip } else { self.admin().ip() };
        PLAIN.check(&exposed.to_string(), self.allow_plain_http)
    }

    /// The address of the DynamoDB API.
    pub fn api(&self, default_port: u16) -> SocketAddr {
        self.listen.or_port(self.port.unwrap_or(default_port))
    }

    /// The address of the admin endpoint, which leaves loopback only if a port was chosen for it.
    pub fn admin(&self) -> SocketAddr {
        SocketAddr::new(if self.admin_port == 0 { LOOPBACK } else { self.listen.ip }, self.admin_port)
    }

    /// The list of trusted proxies, if the flags declare one.
    pub fn trusted_proxies(&self) -> Option<Vec<Network>> {
        (!self.trusted_proxy.is_empty())
            .then(|| self.trusted_proxy.iter().filter_map(|proxy| proxy.0).collect())
    }

    /// The web origins that may call the API; `None` for the router's default.
    pub fn allowed_origins(&self, stored: Option<Vec<WebOrigin>>) -> Option<Vec<WebOrigin>> {
        let listed = |origin: &AllowedOrigin| match origin {
            AllowedOrigin::One(origin) => Some(origin.clone()),
            AllowedOrigin::None | AllowedOrigin::Default => None,
        };
        match &self.allow_origin[..] {
            [] => stored,
            [AllowedOrigin::Default] => None,
            given => Some(given.iter().filter_map(listed).collect()),
        }
    }

    /// A warning if other machines can use the API without credentials.
    pub fn warning(&self, authentication: AuthenticationMode) -> Option<String> {
        let ip = self.listen.ip;
        (!ip.to_canonical().is_loopback() && authentication != AuthenticationMode::Enforce).then(|| {
            format!(
                "warning: {ip} is not a loopback address and signatures are not enforced: any client that reaches \
                 the port can read and delete all data; use --authentication enforce on a shared network"
            )
        })
    }
}

/// The address at which a local client reaches a listener.
pub fn connectable(listener: SocketAddr) -> SocketAddr {
    match listener.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => (Ipv4Addr::LOCALHOST, listener.port()).into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => (Ipv6Addr::LOCALHOST, listener.port()).into(),
        _ => listener,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(listen: &str, port: Option<u16>) -> ListenArguments {
        ListenArguments {
            listen: listen.parse().unwrap(),
            port,
            admin_port: 0,
            allow_origin: Vec::new(),
            trusted_proxy: Vec::new(),
            allow_plain_http: false,
        }
    }

    #[test]
    fn an_address_may_include_the_port() {
        for (listen, port, expected) in [
            ("0.0.0.0", None, "0.0.0.0:8000"),
            ("0.0.0.0:9", Some(9), "0.0.0.0:9"),
            ("::", Some(7), "[::]:7"),
            ("[::1]", None, "[::1]:8000"),
            ("[::1]:0", None, "[::1]:0"),
            ("localhost:9", None, "127.0.0.1:9"),
        ] {
            let arguments = arguments(listen, port);
            assert!(arguments.check().is_ok() && arguments.admin().ip().is_loopback());
            assert_eq!(arguments.api(8000).to_string(), expected);
        }
        assert!(arguments("0.0.0.0:9", Some(7)).check().is_err());
        for invalid in ["", "8000", "localhost1", "0.0.0.0:65536", "http://0.0.0.0"] {
            assert!(invalid.parse::<ListenAddress>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn only_an_exposed_api_without_signatures_gets_a_warning() {
        use AuthenticationMode::{Enforce, Off, Warn};
        let warns = |listen| [Off, Warn, Enforce].map(|mode| arguments(listen, None).warning(mode).is_some());
        assert_eq!(["0.0.0.0", "::", "192.0.2.1:80"].map(warns), [[true, true, false]; 3]);
        assert_eq!(["127.0.0.2", "::1", "::ffff:127.0.0.1"].map(warns), [[false; 3]; 3]);
    }

    #[test]
    fn exposed_ports_that_take_passwords_need_a_choice() {
        let exposed = || arguments("0.0.0.0", None);
        assert!(exposed().check_plain_http(false).is_ok() && exposed().check_plain_http(true).is_err());
        assert!(ListenArguments { admin_port: 9102, ..exposed() }.check_plain_http(false).is_err());
        assert!(ListenArguments { allow_plain_http: true, ..exposed() }.check_plain_http(true).is_ok());
        assert!(arguments("::1", None).check_plain_http(true).is_ok());
    }
}
