//! Verifies an OIDC token, and reads its claims.

use super::issuers::{Issuers, KeyError};
use super::xml::StsError;
use evenkeel_policy::WebIdentity;
use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, Validation, signature};
use ring::signature as algorithms;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// How far an issuer's clock may be ahead. Expiry has no such allowance.
const SKEW_SECONDS: u64 = 60;
const TAGS_CLAIM: &str = "https://aws.amazon.com/tags";
const FLAT_TAG_PREFIX: &str = "https://aws.amazon.com/tags/principal_tags/";

type Tags = BTreeMap<String, String>;

#[derive(Deserialize)]
pub struct Claims {
    pub iss: String,
    pub sub: String,
    #[serde(flatten)]
    others: Map<String, Value>,
}

fn invalid(reason: impl std::fmt::Display) -> StsError {
    StsError::new("InvalidIdentityToken", format!("The web identity token is invalid: {reason}"))
}

/// Checks a token's issuer, signature and lifetime. The role's trust policy checks its audience and subject.
pub async fn verify(issuers: &Issuers, token: &str) -> Result<Claims, StsError> {
    // It fails if it is installed already.
    let _ = PROVIDER.install_default();
    let header = jsonwebtoken::decode_header(token).map_err(|_| invalid("it is not a signed JWT"))?;
    let claimed = jsonwebtoken::dangerous::insecure_decode_claims::<Claims>(token);
    let url = claimed.map_err(|_| invalid("it needs the claims iss and sub"))?.iss;
    let issuer = issuers
        .find(&url)
        .ok_or_else(|| invalid(format_args!("issuer {url:?} is not in authentication.issuers")))?;
    let mut validation = Validation::new(header.alg);
    validation.set_required_spec_claims(&["exp", "iss", "sub", "aud"]);
    (validation.validate_aud, validation.validate_nbf) = (false, true);
    (validation.leeway, validation.reject_tokens_expiring_in_less_than) = (SKEW_SECONDS, SKEW_SECONDS);
    let decode = |key: &DecodingKey| {
        Some(
            match jsonwebtoken::decode::<Claims>(token, key, &validation).map_err(|error| error.into_kind()) {
                Ok(token) => Ok(token.claims),
                Err(ErrorKind::ExpiredSignature) => {
                    Err(StsError::new("ExpiredTokenException", "The web identity token has expired"))
                }
                Err(ErrorKind::ImmatureSignature) => Err(invalid("it is not valid yet")),
                Err(ErrorKind::MissingRequiredClaim(claim)) => {
                    Err(invalid(format_args!("it needs the claim {claim}")))
                }
                Err(_) => return None,
            },
        )
    };
    issuer.try_keys(header.kid.as_deref(), decode).await.map_err(|error| match error {
        KeyError::Mismatch => invalid("no key of its issuer verifies it"),
        KeyError::Unavailable => StsError::new(
            "IDPCommunicationError",
            format!("The signing keys of {url} cannot be fetched; see the router's log"),
        ),
    })?
}

fn single(value: &Value) -> Option<&str> {
    match value.as_array().map(Vec::as_slice) {
        Some([one]) => one.as_str(),
        _ => value.as_str(),
    }
}

impl Claims {
    pub fn audiences(&self) -> Vec<String> {
        let claim = self.others.get("aud").into_iter();
        let values =
            claim.flat_map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice));
        values.filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// The tags in AWS's nested and flattened claims.
    pub fn session_tags(&self) -> Result<Tags, StsError> {
        let nested = self.others.get(TAGS_CLAIM).and_then(|claim| claim["principal_tags"].as_object());
        let nested = nested.into_iter().flatten().map(|(key, value)| (key.as_str(), value));
        let flat =
            self.others.iter().filter_map(|(name, value)| Some((name.strip_prefix(FLAT_TAG_PREFIX)?, value)));
        let tags =
            nested.chain(flat).map(|(key, value)| Some((key.to_lowercase(), single(value)?.to_owned())));
        tags.collect::<Option<_>>().ok_or_else(|| invalid("each tag must have one string as its value"))
    }

    /// The token's owner, still without an audience. `tag_claims` are those of the role.
    pub fn identity(&self, mut tags: Tags, tag_claims: &Tags) -> WebIdentity {
        if let Some((namespace, account)) =
            self.sub.strip_prefix("system:serviceaccount:").and_then(|rest| rest.split_once(':'))
        {
            tags.insert("kubernetes-namespace".to_owned(), namespace.to_owned());
            tags.insert("kubernetes-service-account".to_owned(), account.to_owned());
        }
        for (key, claim) in tag_claims {
            let value = match self.others.get(claim) {
                _ if claim == "sub" => Some(self.sub.clone()),
                Some(value @ (Value::Number(_) | Value::Bool(_))) => Some(value.to_string()),
                value => value.and_then(single).map(str::to_owned),
            };
            tags.remove(key);
            tags.extend(value.map(|value| (key.clone(), value)));
        }
        // An empty value would turn the pattern `${TAG}*` into `*`.
        tags.retain(|_, value| !value.is_empty());
        WebIdentity { issuer: self.iss.clone(), subject: self.sub.clone(), audience: String::new(), tags }
    }
}

/// Connects the library to ring. Only public-key algorithms are available.
static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(Verifier(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

struct Verifier(Algorithm, DecodingKey);

impl JwtVerifier for Verifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl signature::Verifier<Vec<u8>> for Verifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        let rsa = |parameters| match self.1.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                // Some issuers encode the modulus with a sign byte.
                let key =
                    algorithms::RsaPublicKeyComponents { n: n.strip_prefix(&[0]).unwrap_or(n), e: &e[..] };
                key.verify(parameters, message, signature).is_ok()
            }
            _ => false,
        };
        let curve = |algorithm: &'static dyn algorithms::VerificationAlgorithm| {
            let key = self.1.try_get_as_bytes().map(|key| algorithms::UnparsedPublicKey::new(algorithm, key));
            key.is_ok_and(|key| key.verify(message, signature).is_ok())
        };
        let is_valid = match self.0 {
            Algorithm::RS256 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::ES256 => curve(&algorithms::ECDSA_P256_SHA256_FIXED),
            Algorithm::ES384 => curve(&algorithms::ECDSA_P384_SHA384_FIXED),
            _ => false,
        };
        is_valid.then_some(()).ok_or_else(signature::Error::new)
    }
}
