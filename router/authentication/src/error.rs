//! Authentication errors, with the types and messages of AWS.

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthenticationError {
    #[error("Request is missing Authentication Token")]
    Missing,
    /// A part of the signature is missing or cannot be read.
    #[error("{0}")]
    Incomplete(String),
    /// The signature does not match the request, time or service.
    #[error("{0}")]
    Invalid(String),
    #[error("The security token included in the request is invalid.")]
    Unrecognized,
    #[error("The security token included in the request is expired")]
    Expired,
}

impl AuthenticationError {
    /// The name of its type, without a namespace.
    pub fn type_name(&self) -> &'static str {
        match self {
            AuthenticationError::Missing => "MissingAuthenticationTokenException",
            AuthenticationError::Incomplete(_) => "IncompleteSignatureException",
            AuthenticationError::Invalid(_) => "InvalidSignatureException",
            AuthenticationError::Unrecognized => "UnrecognizedClientException",
            AuthenticationError::Expired => "ExpiredTokenException",
        }
    }
}
