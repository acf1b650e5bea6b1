//! The STS operations with which an SDK exchanges an OIDC token for temporary credentials.
//!
//! They share the API's port, and use AWS's query protocol: a form in, XML out. Sessions are not stored. Their tokens are
//! encrypted with the key file, and are valid while the role exists.

mod issuers;
mod key_set;
mod outcomes;
mod token;
mod xml;

pub use issuers::{IssuerSection, Issuers};

use crate::audit::{identity_of, now_ms};
use crate::frontend::Frontend;
use crate::head::Head;
use crate::request_id::RequestId;
use crate::response::Response;
use bytes::Bytes;
use evenkeel_audit::{Event, Identity, Outcome, Source};
use evenkeel_authentication::{RequestHead, Session};
use evenkeel_model::catalogue::is_user_name;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::time::time_text;
use evenkeel_policy::{ASSUME_ROLE, CompiledRole, Context, Origin, ROLE_PREFIX, TAG_SESSION, WebIdentity};
use hyper::Method;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use xml::{StsError, element, fields};

pub const SERVICE: &str = "sts";
/// Room for the longest token, even if it is all percent-encoded.
pub const BODY_BYTES_MAX: usize = 64 * 1024;
const TOKEN_BYTES_MAX: usize = 20_000;
/// Keeps a session token within the header limits of proxies.
const SESSION_BYTES_MAX: usize = 4096;
const DURATION_SECONDS_MIN: u32 = 900;
const DURATION_SECONDS_DEFAULT: u32 = 3600;
const ACCOUNT: &str = "000000000000";

/// What a session token says of an assumed role.
#[derive(Debug, Serialize, Deserialize)]
pub struct RoleSession {
    pub role_id: String,
    pub name: String,
    pub identity: WebIdentity,
}

impl RoleSession {
    /// Its ARN, given `role/NAME`.
    pub fn arn(&self, role: &str) -> String {
        format!("arn:aws:sts::{ACCOUNT}:assumed-{role}/{}", self.name)
    }

    fn id(&self) -> String {
        format!("{}:{}", self.role_id, self.name)
    }
}

pub fn is_request(head: &Head<'_>) -> bool {
    let is_form =
        head.text("content-type").is_some_and(|text| text.starts_with("application/x-www-form-urlencoded"));
    let has_action =
        head.uri.query().is_some_and(|query| query.split('&').any(|pair| pair.starts_with("Action=")));
    !head.has("x-amz-target") && (head.method == Method::POST && is_form || has_action)
}

pub struct StsCall<'a> {
    pub front: &'a Frontend,
    pub head: &'a Head<'a>,
    pub id: &'a RequestId,
    pub origin: Origin,
    pub now_s: i64,
}

type Parameters<'a> = SortedMap<Cow<'a, str>, Cow<'a, str>>;

impl StsCall<'_> {
    /// Returns `None` for a request without an action.
    pub async fn respond(&self, body: &Bytes) -> Option<Response> {
        let query = self.head.uri.query().unwrap_or_default().as_bytes();
        let parameters: Parameters<'_> =
            form_urlencoded::parse(query).chain(form_urlencoded::parse(body)).collect();
        let action = &**parameters.get("Action")?;
        let address = self.origin.address.map(|address| SocketAddr::new(address, 0));
        let mut event = Event::new(now_ms(), Source::Http, action, Identity::unknown(None), address);
        event.user_agent = self.head.text("user-agent").map(str::to_owned);
        event.request_id = Some(String::from_utf8_lossy(self.id).into_owned());
        let result = match action {
            "AssumeRoleWithWebIdentity" => {
                let result = self.assume_role(&parameters, &mut event).await;
                outcomes::count(result.as_ref().err().map(|error| error.code));
                result
            }
            "GetCallerIdentity" => self.caller_identity(body).await,
            _ => {
                let error = StsError::new(
                    "InvalidAction",
                    "Only AssumeRoleWithWebIdentity and GetCallerIdentity are supported",
                );
                return Some(xml::response(action, Err(error), self.id));
            }
        };
        if let Err(error) = &result {
            // The message for a wrong signature may quote headers.
            event.set_error(
                Outcome::Denied,
                error.code,
                Some(&*error.message).filter(|_| action != "GetCallerIdentity"),
            );
        }
        if result.is_err() || action != "GetCallerIdentity" {
            self.front.audit.queue.push(event);
        }
        Some(xml::response(action, result, self.id))
    }

    async fn caller_identity(&self, body: &Bytes) -> Result<String, StsError> {
        let Frontend { access, client, .. } = self.front;
        let caller = access.check(client, SERVICE, self.head, body, self.origin, self.now_s).await?;
        let (id, arn) = match &caller.signer {
            Some(signer) if let Some(session) = &signer.session => (session.id(), session.arn(&signer.user)),
            Some(signer) => (signer.user.to_string(), format!("arn:aws:iam::{ACCOUNT}:user/{}", signer.user)),
            None => (ACCOUNT.to_owned(), format!("arn:aws:iam::{ACCOUNT}:root")),
        };
        Ok(fields(&[("Arn", &arn), ("UserId", &id), ("Account", ACCOUNT)]))
    }

    async fn assume_role(&self, parameters: &Parameters<'_>, event: &mut Event) -> Result<String, StsError> {
        let request = AssumeRole::parse(parameters)?;
        event.add_resource("role", &request.role[ROLE_PREFIX.len()..]);
        event.add_parameter("roleSessionName", request.session_name);
        let key = self.front.access.sealing_key();
        let key = key.ok_or_else(|| {
            StsError::new("AccessDenied", "Authentication is off on this router; use any access key")
        })?;
        let claims = token::verify(&self.front.issuers, request.token).await?;
        (event.user_identity.issuer, event.user_identity.subject) =
            (Some(claims.iss.clone()), Some(claims.sub.clone()));
        let (role, identity) = self.admit(&request, &claims).await?;
        let seconds_max = role.role.session_seconds_max;
        let seconds = request.seconds.unwrap_or(DURATION_SECONDS_DEFAULT.min(seconds_max));
        if seconds > seconds_max {
            return Err(invalid(format!("DurationSeconds exceeds this role's maximum of {seconds_max}")));
        }
        let assumed =
            RoleSession { role_id: role.role.id.clone(), name: request.session_name.to_owned(), identity };
        let details = serde_json::to_string(&assumed).expect("strings are valid JSON");
        if details.len() > SESSION_BYTES_MAX {
            let text = format!("The token's subject and tags exceed {SESSION_BYTES_MAX} bytes");
            return Err(StsError::new("PackedPolicyTooLarge", text));
        }
        let session =
            Session::begin(&format!("{}\n{details}", request.role), self.now_s + i64::from(seconds));
        event.user_identity = Identity {
            access_key_id: Some(session.key.id.clone()),
            ..identity_of(&request.role, Some(&assumed))
        };
        let credentials = fields(&[
            ("AccessKeyId", &session.key.id),
            ("SecretAccessKey", &session.key.secret),
            ("SessionToken", &session.token(key)),
            ("Expiration", &time_text(session.ends_s.unsigned_abs() * 1000).replace(".000Z", "Z")),
        ]);
        let WebIdentity { issuer, subject, audience, .. } = &assumed.identity;
        Ok(element("Credentials", &credentials)
            + &element(
                "AssumedRoleUser",
                &fields(&[("Arn", &assumed.arn(&request.role)), ("AssumedRoleId", &assumed.id())]),
            )
            + &fields(&[
                ("SubjectFromWebIdentityToken", subject),
                ("Audience", audience),
                ("Provider", issuer),
            ]))
    }

    /// Applies the trust policy. A denial does not reveal whether the role exists.
    async fn admit(
        &self,
        request: &AssumeRole<'_>,
        claims: &token::Claims,
    ) -> Result<(Arc<CompiledRole>, WebIdentity), StsError> {
        let Frontend { access, client, .. } = self.front;
        let context = Context { now_s: self.now_s.unsigned_abs(), origin: self.origin, ..Context::default() };
        let passed = claims.session_tags()?;
        let audiences = claims.audiences();
        let actions = &[ASSUME_ROLE, TAG_SESSION][..if passed.is_empty() { 1 } else { 2 }];
        let decide = || {
            let policies = access.policies(client)?;
            let role = policies.role(&request.role).filter(|_| policies.is_own_account(request.account))?;
            let identity = claims.identity(passed.clone(), &role.role.tag_claims);
            Some((Arc::clone(role), role.trust.admit(&identity, &audiences, actions, &context)?))
        };
        if let Some(admitted) = decide() {
            return Ok(admitted);
        }
        // The role may be new.
        client
            .refresh_security()
            .await
            .map_err(|_| StsError::new("ServiceUnavailable", "Roles cannot be read; retry shortly"))?;
        decide().ok_or_else(|| {
            let actions = actions.join(" and ");
            let role = &request.role;
            let issuer = &claims.iss;
            let subject = &claims.sub;
            let text = format!(
                "Not authorized to perform {actions}: {role} does not exist, or does not trust issuer {issuer}, \
                 audience {audiences:?} and subject {subject:?}"
            );
            StsError::new("AccessDenied", text)
        })
    }
}

struct AssumeRole<'a> {
    account: &'a str,
    /// `role/NAME`.
    role: String,
    session_name: &'a str,
    token: &'a str,
    seconds: Option<u32>,
}

fn invalid(message: impl Into<String>) -> StsError {
    StsError::new("ValidationError", message)
}

impl<'a> AssumeRole<'a> {
    fn parse(parameters: &'a Parameters<'_>) -> Result<AssumeRole<'a>, StsError> {
        let get = |name: &str| parameters.get(name).map_or("", |value| value.trim());
        // Ignoring a session policy would grant more than the caller intends.
        if parameters
            .iter()
            .any(|(name, value)| (name.starts_with("Policy") || name == "ProviderId") && !value.is_empty())
        {
            return Err(invalid("Policy, PolicyArns and ProviderId are not supported"));
        }
        let (account, role) = match get("RoleArn").splitn(6, ':').collect::<Vec<_>>()[..] {
            ["arn", _, "iam", "", account, path] if path.starts_with(ROLE_PREFIX) => {
                (account, path.rsplit('/').next())
            }
            _ => ("", None),
        };
        let role = role.filter(|name| is_user_name(name));
        let role =
            role.ok_or_else(|| invalid(format!("RoleArn must be arn:aws:iam::{ACCOUNT}:role/NAME")))?;
        let session_name = get("RoleSessionName");
        let token = get("WebIdentityToken");
        if session_name.len() < 2 || !is_user_name(session_name) {
            return Err(invalid(
                "RoleSessionName must have 2 to 64 characters from a-z, A-Z, 0-9 and +=,.@_-",
            ));
        }
        if !(4..=TOKEN_BYTES_MAX).contains(&token.len()) {
            return Err(invalid(format!("WebIdentityToken must have 4 to {TOKEN_BYTES_MAX} characters")));
        }
        let seconds = match parameters.get("DurationSeconds").map(|text| text.parse()) {
            None => None,
            Some(Ok(seconds @ DURATION_SECONDS_MIN..)) => Some(seconds),
            Some(_) => {
                return Err(invalid(format!(
                    "DurationSeconds must be a number of at least {DURATION_SECONDS_MIN}"
                )));
            }
        };
        Ok(AssumeRole { account, role: format!("{ROLE_PREFIX}{role}"), session_name, token, seconds })
    }
}
