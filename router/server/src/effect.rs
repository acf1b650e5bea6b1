//! Derives the status of a failed write from its effect.
//!
//! After a 503, an application may undo its own part of the work or send the request to another region. So a 503 promises
//! that the attempt has changed nothing, and every other failure of the cluster is a 500.

use evenkeel_client_core::Error;
use evenkeel_dynamodb::{ApiError, ErrorKind};

/// What a failed attempt has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    None,
    /// An earlier step of the request is committed.
    Partial,
    /// The write was sent, and may have been applied or may still be.
    Unknown,
}

impl Effect {
    pub fn of(error: &Error) -> Effect {
        if matches!(error, Error::OutcomeUnknown { .. }) { Effect::Unknown } else { Effect::None }
    }

    /// Corrects the error of the failed step. A 400 stays, because a retry would fail in the same way.
    pub fn report(self, mut error: ApiError) -> ApiError {
        if error.status() < 500 {
            return error;
        }
        match self {
            Effect::None => return error,
            Effect::Partial => {
                error.message = error.message.replace("nothing was done", "the request was applied in part");
            }
            Effect::Unknown => error.cause.get_or_insert_default().is_outcome_unknown = true,
        }
        ApiError { kind: ErrorKind::InternalServerError, ..error }
    }
}

/// Corrects the error of a step that follows a committed part of the request.
pub fn after_commit(error: ApiError) -> ApiError {
    Effect::Partial.report(error)
}

pub fn is_outcome_unknown(error: &ApiError) -> bool {
    error.cause.as_ref().is_some_and(|cause| cause.is_outcome_unknown)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::store_write_error;
    use crate::response::api_error;
    use evenkeel_host::ObjectError;

    #[test]
    fn only_a_failure_without_effect_is_a_503() {
        let unavailable = api_error(Error::unavailable("why"));
        assert_eq!(unavailable.status(), 503);
        let partial = after_commit(unavailable);
        assert_eq!(partial.status(), 500);
        assert!(partial.message.contains("applied in part"), "{partial}");
        assert_eq!(after_commit(ApiError::validation("why")).status(), 400);
        assert_eq!(store_write_error(ObjectError::Transient("why".to_owned())).status(), 500);
        assert_eq!(store_write_error(ObjectError::Refused("why".to_owned())).status(), 503);
    }
}
