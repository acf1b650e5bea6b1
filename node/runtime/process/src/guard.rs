//! Access control for admin endpoints that other machines can reach. Callers give a user name and password, and the
//! process decides which users are allowed.
//!
//! Service managers and load balancers probe anonymously. They get liveness and readiness, without details.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Response, StatusCode};
use std::net::SocketAddr;
use std::sync::Arc;

/// Authorises a request.
pub type Guard = Arc<dyn Fn(&Visit<'_>) -> Result<(), AccessDenied> + Send + Sync>;

/// A request to a guarded site.
#[derive(Default)]
pub struct Visit<'a> {
    /// The user name and password, if it has any.
    pub credentials: Option<(&'a str, &'a str)>,
    /// The client's address.
    pub address: Option<SocketAddr>,
    pub site: &'a str,
    pub path: &'a str,
    pub query: &'a str,
    /// Whether the path's status is public.
    pub is_probe: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessDenied {
    /// Unknown user, wrong password or no credentials.
    #[error(
        "authentication required: give the name and password of a user with read permission on all tables; \
         `evenkeel user password NAME` creates one"
    )]
    Unknown,
    #[error("access denied: requires read permission on all tables")]
    Forbidden,
    #[error("permissions are not loaded yet; retry shortly")]
    NotReady,
}

impl AccessDenied {
    fn status(self) -> StatusCode {
        match self {
            AccessDenied::Unknown => StatusCode::UNAUTHORIZED,
            AccessDenied::Forbidden => StatusCode::FORBIDDEN,
            AccessDenied::NotReady => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// The denial response. It makes a browser prompt for credentials if they could help.
    pub(crate) fn answer(self) -> Response<Full<Bytes>> {
        let mut response = Response::new(Full::new(Bytes::from(format!("{self}\n"))));
        *response.status_mut() = self.status();
        if self == AccessDenied::Unknown {
            let scheme = HeaderValue::from_static("Basic realm=\"evenkeel\"");
            response.headers_mut().insert(WWW_AUTHENTICATE, scheme);
        }
        response
    }
}

/// Authorises a request.
///
/// # Errors
/// Why access is denied.
pub(crate) fn admit(
    guard: Option<&Guard>,
    headers: &HeaderMap,
    visit: Visit<'_>,
) -> Result<(), AccessDenied> {
    let Some(guard) = guard else { return Ok(()) };
    let credentials = credentials(headers);
    guard(&Visit { credentials: credentials.as_ref().map(|(name, pass)| (&**name, &**pass)), ..visit })
}

/// A guard that also accepts the token in a file, as the password of any user name.
pub(crate) fn accept_token(guard: Guard, file: std::path::PathBuf) -> Guard {
    // Comparing hashes reveals nothing through its duration.
    let hash = |text: &str| evenkeel_trust::Fingerprint::of(text.as_bytes());
    Arc::new(move |visit| match visit.credentials {
        Some((_, given))
            if crate::config::read_secret(&file).is_ok_and(|token| hash(&token) == hash(given)) =>
        {
            Ok(())
        }
        Some(("", _)) => guard(visit).map_err(|_| AccessDenied::Unknown),
        _ => guard(visit),
    })
}

/// Reduces a response to its status.
pub(crate) fn only_status(answer: Response<Full<Bytes>>) -> Response<Full<Bytes>> {
    let (parts, _) = answer.into_parts();
    let reason = parts.status.canonical_reason().unwrap_or_default();
    Response::from_parts(parts, Full::new(Bytes::from(format!("{reason}\n"))))
}

/// User name and password from Basic authentication (RFC 7617). A bearer token is a password without a name.
fn credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some((String::new(), encoded.trim().to_owned()));
    }
    let decoded = BASE64.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (name, pass) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some((name.to_owned(), pass.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_needs_no_users_and_follows_its_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let guard = accept_token(Arc::new(|_| Err(AccessDenied::NotReady)), file.path().to_owned());
        let basic = format!("Basic {}", BASE64.encode("anyone:0123456789abcdef"));
        for (content, header, expected) in [
            ("\u{FEFF}0123456789abcdef\r\n", "Bearer 0123456789abcdef", Ok(())),
            ("0123456789abcdef", &basic, Ok(())),
            ("fedcba9876543210", "Bearer 0123456789abcdef", Err(AccessDenied::Unknown)),
            ("", "Bearer ", Err(AccessDenied::Unknown)),
        ] {
            std::fs::write(file.path(), content).unwrap();
            let headers = HeaderMap::from_iter([(AUTHORIZATION, header.parse().unwrap())]);
            assert_eq!(admit(Some(&guard), &headers, Visit::default()), expected, "{content:?}");
        }
    }

    fn check(authorization: Option<&str>) -> Result<(), AccessDenied> {
        let guard: Guard = Arc::new(|visit| match visit.credentials.unwrap_or_default() {
            ("ann", "open:sesame") => Ok(()),
            ("bob", "open") => Err(AccessDenied::Forbidden),
            ("new", _) => Err(AccessDenied::NotReady),
            _ => Err(AccessDenied::Unknown),
        });
        let mut headers = HeaderMap::new();
        if let Some(text) = authorization {
            headers.insert(AUTHORIZATION, HeaderValue::from_str(text).unwrap());
        }
        admit(Some(&guard), &headers, Visit::default())
    }

    fn basic(credentials: &str) -> String {
        format!("Basic {}", BASE64.encode(credentials))
    }

    #[test]
    fn only_authorised_users_are_admitted() {
        assert_eq!(check(Some(&basic("ann:open:sesame"))), Ok(()));
        let refused = [
            ("ann:open", AccessDenied::Unknown),
            ("ann", AccessDenied::Unknown),
            ("bob:open", AccessDenied::Forbidden),
            ("new:open", AccessDenied::NotReady),
        ];
        for (credentials, reason) in refused {
            assert_eq!(check(Some(&basic(credentials))), Err(reason), "{credentials}");
        }
        for authorization in [None, Some("Basic"), Some("Basic ???"), Some("Bearer YTpi")] {
            assert_eq!(check(authorization), Err(AccessDenied::Unknown), "{authorization:?}");
        }
        assert_eq!(admit(None, &HeaderMap::new(), Visit::default()), Ok(()), "nobody is asked");
    }

    #[test]
    fn browsers_prompt_only_if_credentials_could_help() {
        for (refused, status) in
            [(AccessDenied::Unknown, 401), (AccessDenied::Forbidden, 403), (AccessDenied::NotReady, 503)]
        {
            let answer = refused.answer();
            let is_asked = answer.headers().contains_key(WWW_AUTHENTICATE);
            assert_eq!((answer.status().as_u16(), is_asked), (status, refused == AccessDenied::Unknown));
        }
    }
}
