//! Parses a request's signature, checks its time and scope, and verifies it.
//!
//! Errors are reported in the same order as by AWS: format, time, scope, unknown access key (checked by the caller),
//! signature.

use crate::canonical::{
    self, BodyHash, SIGNATURE_PARAMETER, Text, host_without_port, parameters, percent_decode, push_hash,
    push_lines, unhex,
};
use crate::error::AuthenticationError;
use crate::head::{RequestHead, ascii};
use crate::key::{SERVICE, SigningKey, TERMINATOR};
use crate::timestamp::Timestamp;
use ring::digest::Digest;
use std::borrow::Cow;

pub(crate) const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SKEW_S: i64 = 15 * 60;
const EXPIRES_S_MAX: i64 = 7 * 24 * 3600;
const MISMATCH: &str = "The request signature we calculated does not match the signature you provided. \
     Check your AWS Secret Access Key and signing method. Consult the service documentation for details.";

pub struct SignedRequest<'r, H> {
    head: &'r H,
    claim: Claim<'r>,
    at: Timestamp,
}

/// The signature fields, from either headers or the query string.
struct Claim<'r> {
    credential: Credential<'r>,
    /// Sorted, and separated by semicolons.
    signed_headers: Cow<'r, str>,
    signature: Cow<'r, str>,
    date: Cow<'r, str>,
    /// For how many seconds a presigned request claims to be valid.
    expires: Option<Cow<'r, str>>,
    session_token: Option<Cow<'r, str>>,
}

/// `ID/YYYYMMDD/REGION/SERVICE/aws4_request`, verbatim.
struct Credential<'r> {
    text: Cow<'r, str>,
    /// Where each part ends. Missing parts end with the text.
    ends: [usize; 5],
}

impl<'r> Credential<'r> {
    fn new(text: Cow<'r, str>) -> Credential<'r> {
        let mut slashes = text.bytes().enumerate().filter(|(_, byte)| *byte == b'/');
        let ends = std::array::from_fn(|_| slashes.next().map_or(text.len(), |(at, _)| at));
        Credential { text, ends }
    }

    fn has_five_parts(&self) -> bool {
        self.ends[3] < self.text.len() && self.ends[4] == self.text.len()
    }

    fn part(&self, index: usize) -> &str {
        let start = index.checked_sub(1).map_or(0, |previous| self.ends[previous] + 1);
        self.text.get(start..self.ends[index]).unwrap_or_default()
    }

    /// The part after the access key ID.
    fn scope(&self) -> &str {
        self.text.get(self.ends[0] + 1..).unwrap_or_default()
    }
}

impl<'r, H: RequestHead> SignedRequest<'r, H> {
    /// Reads the parts of a request's signature.
    ///
    /// # Errors
    /// If there is no signature, or a part of it is missing or cannot be read.
    pub fn read(head: &'r H) -> Result<SignedRequest<'r, H>, AuthenticationError> {
        let query = head.uri().query().unwrap_or_default();
        let header = head.values("authorization").next().map(|value| ascii(value).unwrap_or_default());
        let claim = match (header, parameter(query, "X-Amz-Algorithm")) {
            (Some(_), Some(_)) => {
                let text = "Found both 'X-Amz-Algorithm' as a query-string param and 'Authorization' as HTTP header.";
                return Err(AuthenticationError::Invalid(text.to_owned()));
            }
            (Some(header), None) if header.trim_start().starts_with("AWS4-") => {
                read_header(header.trim(), head)?
            }
            (None, Some(algorithm)) if algorithm == ALGORITHM => read_query(query)?,
            _ => return Err(AuthenticationError::Missing),
        };
        check_signed_headers(&claim.signed_headers, head)?;
        let Some(at) = Timestamp::parse(&claim.date) else {
            let text = format!(
                "Date must be in ISO-8601 'basic format'. Got '{}'. See http://en.wikipedia.org/wiki/ISO_8601",
                claim.date
            );
            return Err(AuthenticationError::Incomplete(text));
        };
        Ok(SignedRequest { head, claim, at })
    }

    pub fn access_key_id(&self) -> &str {
        self.claim.credential.part(0)
    }

    /// The signing key's date, `YYYYMMDD`.
    pub fn date(&self) -> &str {
        self.claim.credential.part(1)
    }

    pub fn region(&self) -> &str {
        self.claim.credential.part(2)
    }

    /// The token of a session, if it is signed with a temporary access key.
    pub fn session_token(&self) -> Option<&str> {
        self.claim.session_token.as_deref()
    }

    /// Checks the scope, and the timestamp against the current Unix time in seconds.
    ///
    /// # Errors
    /// If the timestamp is too old or too far ahead, or the scope is wrong.
    pub fn check(&self, now_s: i64) -> Result<(), AuthenticationError> {
        self.check_for(SERVICE, now_s)
    }

    /// The same for another service.
    ///
    /// # Errors
    /// Those of [`Self::check`].
    pub fn check_for(&self, service: &str, now_s: i64) -> Result<(), AuthenticationError> {
        self.check_time(now_s)?;
        let credential = &self.claim.credential;
        if !credential.has_five_parts() {
            let text = format!(
                "Credential must have exactly 5 slash-delimited elements, e.g. \
                 keyid/date/region/service/term, got '{}'",
                credential.text
            );
            return Err(AuthenticationError::Incomplete(text));
        }
        let mut faults = Vec::new();
        let region = self.region();
        if !is_region(region) {
            faults.push(format!("Credential should be scoped to a valid region, not '{region}'. "));
        }
        if credential.part(3) != service {
            faults.push(format!("Credential should be scoped to correct service: '{service}'. "));
        }
        if credential.part(4) != TERMINATOR {
            faults.push(format!(
                "Credential should be scoped with a valid terminator: '{TERMINATOR}', not '{}'. ",
                credential.part(4)
            ));
        }
        let day = &self.claim.date[..8];
        if self.date() != day {
            faults.push(format!(
                "Date in Credential scope does not match YYYYMMDD from ISO-8601 version of date from HTTP: \
                 '{}' != '{day}', from '{}'. ",
                self.date(),
                self.claim.date
            ));
        }
        if faults.is_empty() {
            return Ok(());
        }
        Err(AuthenticationError::Invalid(faults.concat().trim_end().to_owned()))
    }

    fn check_time(&self, now_s: i64) -> Result<(), AuthenticationError> {
        let at = self.at;
        let now = Timestamp(now_s);
        let good_for = match &self.claim.expires {
            None => SKEW_S,
            Some(text) => match text.parse::<i64>() {
                Ok(seconds) if (1..=EXPIRES_S_MAX).contains(&seconds) => seconds,
                _ => {
                    let text = format!("X-Amz-Expires must be between 1 and {EXPIRES_S_MAX} seconds");
                    return Err(AuthenticationError::Incomplete(text));
                }
            },
        };
        let earliest = Timestamp(now_s - good_for);
        let latest = Timestamp(now_s + SKEW_S);
        let fault = if at < earliest {
            format!("Signature expired: {at} is now earlier than {earliest} ({now} - {}.)", span(good_for))
        } else if at > latest {
            format!(
                "Signature not yet current: {at} is still later than {latest} ({now} + {}.)",
                span(SKEW_S)
            )
        } else {
            return Ok(());
        };
        Err(AuthenticationError::Invalid(fault))
    }

    /// Verifies the signature of the request and the hash of its body. The host may be signed without its
    /// port.
    ///
    /// # Errors
    /// If the signature is wrong.
    pub fn verify(&self, key: &SigningKey, body: &BodyHash) -> Result<(), AuthenticationError> {
        let given = unhex(&self.claim.signature);
        let is_of = |signed_host: Option<&str>, signature: &[u8; 32]| {
            let canonical = canonical::hash(self.head, &self.claim.signed_headers, signed_host, body);
            let mut text = Text::new();
            push_string_to_sign(&mut text, &self.claim.date, self.claim.credential.scope(), &canonical);
            key.verify_mac(&text, signature)
        };
        let verified = given.is_some_and(|signature| {
            is_of(None, &signature)
                || host_without_port(self.head).is_some_and(|host| is_of(Some(host), &signature))
        });
        if verified { Ok(()) } else { Err(AuthenticationError::Invalid(MISMATCH.to_owned())) }
    }
}

pub(crate) fn push_string_to_sign(out: &mut Text, date: &str, scope: &str, canonical: &Digest) {
    push_lines(out, &[ALGORITHM, date, scope]);
    push_hash(out, canonical);
}

/// Sorts header names that are separated by semicolons. SDKs send them sorted.
fn sorted(names: Cow<'_, str>) -> Cow<'_, str> {
    if names.as_bytes().split(|byte| *byte == b';').is_sorted() {
        return names;
    }
    let mut names: Vec<&str> = names.split(';').collect();
    names.sort_unstable();
    names.join(";").into()
}

fn span(seconds: i64) -> String {
    if seconds % 60 == 0 { format!("{} min", seconds / 60) } else { format!("{seconds} sec") }
}

/// The region claimed in either form of signature. Only its syntax is checked.
pub fn claimed_region(head: &impl RequestHead) -> Option<Cow<'_, str>> {
    let credential = match head.values("authorization").next() {
        Some(header) => {
            let header = ascii(header)?;
            let usual = header.strip_prefix(ALGORITHM).and_then(|rest| rest.strip_prefix(" Credential="));
            let rest = usual.or_else(|| Some(header.split_once("Credential=")?.1))?;
            Cow::Borrowed(rest.split(',').next()?)
        }
        None => parameter(head.uri().query()?, "X-Amz-Credential")?,
    };
    let region = match credential {
        Cow::Borrowed(credential) => Cow::Borrowed(credential.split('/').nth(2)?),
        Cow::Owned(credential) => Cow::Owned(credential.split('/').nth(2)?.to_owned()),
    };
    is_region(&region).then_some(region)
}

fn is_region(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// The first value of a parameter, decoded.
fn parameter<'q>(query: &'q str, wanted: &str) -> Option<Cow<'q, str>> {
    let (_, value) = parameters(query).find(|(name, _)| *name == wanted)?;
    if value.contains('%') {
        return Some(Cow::Owned(String::from_utf8_lossy(&percent_decode(value)).into_owned()));
    }
    Some(Cow::Borrowed(value))
}

fn read_header<'r>(header: &'r str, head: &'r impl RequestHead) -> Result<Claim<'r>, AuthenticationError> {
    let (algorithm, rest) = header.split_once(' ').unwrap_or((header, ""));
    if algorithm != ALGORITHM {
        return Err(AuthenticationError::Incomplete(format!("Unsupported AWS 'algorithm': '{algorithm}'.")));
    }
    let mut credential = None;
    let mut signature = None;
    let mut signed_headers = None;
    for part in rest.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let Some((name, value)) = part.split_once('=') else {
            let text =
                format!("'{part}' not a valid key=value pair (missing equal-sign) in Authorization header.");
            return Err(AuthenticationError::Incomplete(text));
        };
        match name {
            "Credential" => credential = Some(value),
            "Signature" => signature = Some(value),
            "SignedHeaders" => signed_headers = Some(value),
            _ => {}
        }
    }
    let date = head.text("x-amz-date").or_else(|| head.text("date"));
    let (Some(credential), Some(signature), Some(signed_headers), Some(date)) =
        (credential, signature, signed_headers, date)
    else {
        let missing: String = [
            (credential.is_none(), "Authorization header requires 'Credential' parameter. "),
            (signature.is_none(), "Authorization header requires 'Signature' parameter. "),
            (signed_headers.is_none(), "Authorization header requires 'SignedHeaders' parameter. "),
            (
                date.is_none(),
                "Authorization header requires existence of either a 'X-Amz-Date' or a 'Date' header. ",
            ),
        ]
        .into_iter()
        .filter_map(|(is_missing, text)| is_missing.then_some(text))
        .collect();
        return Err(AuthenticationError::Incomplete(format!("{missing}Authorization={algorithm}")));
    };
    Ok(Claim {
        credential: Credential::new(credential.into()),
        signed_headers: sorted(signed_headers.into()),
        signature: Cow::Borrowed(signature),
        date: Cow::Borrowed(date),
        expires: None,
        session_token: head.text("x-amz-security-token").map(Cow::Borrowed),
    })
}

fn read_query(query: &str) -> Result<Claim<'_>, AuthenticationError> {
    let names = ["X-Amz-Credential", SIGNATURE_PARAMETER, "X-Amz-SignedHeaders", "X-Amz-Date"];
    let [credential, signature, signed_headers, date] = names.map(|name| parameter(query, name));
    let missing: String = names
        .into_iter()
        .zip([&credential, &signature, &signed_headers, &date])
        .filter(|(_, value)| value.is_none())
        .map(|(name, _)| format!("AWS query-string parameters must include '{name}'. "))
        .collect();
    let (Some(credential), Some(signature), Some(signed_headers), Some(date)) =
        (credential, signature, signed_headers, date)
    else {
        return Err(AuthenticationError::Incomplete(format!(
            "{missing}Re-examine the query-string parameters."
        )));
    };
    Ok(Claim {
        credential: Credential::new(credential),
        signed_headers: sorted(signed_headers),
        signature,
        date,
        expires: parameter(query, "X-Amz-Expires"),
        session_token: parameter(query, "X-Amz-Security-Token"),
    })
}

/// Checks that the signature covers the host and operation, so that they cannot be changed in transit.
fn check_signed_headers(signed: &str, head: &impl RequestHead) -> Result<(), AuthenticationError> {
    let is_signed =
        |name: &str| signed.as_bytes().split(|byte| *byte == b';').any(|signed| signed == name.as_bytes());
    let text = if !is_signed("host") && !is_signed(":authority") {
        "'Host' or ':authority' must be a 'SignedHeader' in the AWS Authorization.".to_owned()
    } else {
        let named = ["x-amz-target", "x-amz-security-token"];
        match named.into_iter().find(|name| head.values(name).next().is_some() && !is_signed(name)) {
            None => return Ok(()),
            Some(name) => format!("'{name}' must be a 'SignedHeader' in the AWS Authorization."),
        }
    };
    Err(AuthenticationError::Invalid(text))
}
