//! Short descriptions of failed requests. The store's status and error code come first; the URL is left out.

use evenkeel_host::ObjectError;
use object_store::Error;
use object_store::client::HttpError;

/// A store may answer with a whole HTML page.
const TEXT_CHARACTERS_MAX: usize = 300;
/// `object_store` exposes a response only as the text of a private error type.
const STATUS_PREFIX: &str = "Server returned non-2xx status code: ";
/// The error codes of S3 and Google, and of Azure. Their status, 404, is also that of a missing object.
const NO_BUCKET_CODES: [&str; 2] = ["NoSuchBucket", "ContainerNotFound"];

#[derive(Debug)]
pub struct Failure {
    /// The HTTP status, if the store answered with an error.
    pub status: Option<u16>,
    is_not_found: bool,
    lacks_bucket: bool,
    is_permanent: bool,
    /// The description, on one line.
    pub text: String,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let first: &(dyn std::error::Error + 'static) = &error;
        let causes = || std::iter::successors(Some(first), |cause| cause.source());
        let root = causes().last().unwrap_or(first).to_string();
        let (status, text) = match root.strip_prefix(STATUS_PREFIX).and_then(|rest| rest.split_once(": ")) {
            Some((status, body)) => {
                (status.get(..3).and_then(|code| code.parse().ok()), format!("{status}: {}", summary(body)))
            }
            None => match causes().find(|cause| cause.is::<HttpError>()) {
                Some(transport) => (None, format!("{transport}: {root}")),
                None => (None, summary(&root)),
            },
        };
        let lacks_bucket = NO_BUCKET_CODES.iter().any(|code| text.contains(code));
        let is_not_found = matches!(error, Error::NotFound { .. }) && !lacks_bucket;
        let is_permanent = matches!(status, Some(401 | 403 | 404))
            || matches!(
                error,
                Error::PermissionDenied { .. }
                    | Error::Unauthenticated { .. }
                    | Error::InvalidPath { .. }
                    | Error::NotSupported { .. }
                    | Error::NotImplemented { .. }
            );
        let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let text = line.chars().filter(|c| !c.is_control()).take(TEXT_CHARACTERS_MAX).collect();
        Failure { status, is_not_found, lacks_bucket, is_permanent, text }
    }
}

impl Failure {
    pub fn timeout() -> Failure {
        let text = "the request timed out".to_owned();
        Failure { status: None, is_not_found: false, lacks_bucket: false, is_permanent: false, text }
    }

    /// The error of a request that reads an object.
    pub fn reading(self, name: &str) -> ObjectError {
        if self.is_not_found { ObjectError::Absent(name.to_owned()) } else { self.into() }
    }

    /// The result of a request that deletes an object.
    pub fn deleting(self) -> Result<(), Failure> {
        if self.is_not_found { Ok(()) } else { Err(self) }
    }
}

impl From<Failure> for ObjectError {
    fn from(Failure { lacks_bucket, is_permanent, text, .. }: Failure) -> ObjectError {
        if !is_permanent {
            return ObjectError::Transient(text);
        }
        if lacks_bucket { ObjectError::NoBucket(text) } else { ObjectError::Refused(text) }
    }
}

/// Code and message of the XML error documents of S3, Azure and Google; other bodies unchanged.
fn summary(body: &str) -> String {
    let element = |tag: &str| body.split_once(tag)?.1.split('<').next();
    match (element("<Code>"), element("<Message>")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        (code, _) => code.unwrap_or(body).to_owned(),
    }
}
