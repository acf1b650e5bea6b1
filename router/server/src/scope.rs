//! Keeps requests for other regions and accounts away from this cluster's tables.
//!
//! A signature is checked before its operation is dispatched, and ARNs when the request is authorized.

use crate::operations::Call;
use crate::response::api_error;
use evenkeel_client_core::Client;
use evenkeel_client_core::scope::Scope;
use evenkeel_dynamodb::operation::Region;
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation};
use evenkeel_model::catalogue::SecurityRows;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

/// A worker's copy of the cluster's scope.
#[derive(Default)]
pub struct KnownScope(RefCell<(Arc<SecurityRows>, Rc<Scope>)>);

impl KnownScope {
    pub fn get(&self, client: &Client) -> Rc<Scope> {
        let (rows, scope) = &mut *self.0.borrow_mut();
        let latest = client.known_security();
        if !Arc::ptr_eq(rows, &latest) {
            (*scope, *rows) = (Rc::new(Scope::from_rows(&latest)), latest);
        }
        Rc::clone(scope)
    }
}

/// Rejects an operation that is signed for a paired region, unless it is of a kind that can be forwarded.
pub fn check_signature(scope: &Scope, operation: Operation, region: &str) -> Result<(), ApiError> {
    if scope.is_peer(region) && operation.region() == Region::Own {
        return Err(misdirected(scope, region, ""));
    }
    Ok(())
}

/// The error for a request that is signed for a paired region, and is not forwarded.
pub fn misdirected(scope: &Scope, region: &str, alternative: &str) -> ApiError {
    let own = scope.addressed(None, "");
    ApiError::validation(format!(
        "The request is signed for region {region}, but this endpoint is region {own}. Send it to an endpoint of \
         {region}, or sign it for {own}{alternative}"
    ))
}

/// Rejects an ARN of another region or account.
pub async fn check_arns(call: &Call<'_>, arns: Vec<&str>) -> Result<(), ApiError> {
    if call.is_embedded {
        for arn in arns {
            call.client.local_name(arn).await.map_err(api_error)?;
        }
        return Ok(());
    }
    let scope = Scope::from_rows(&call.client.known_security());
    for arn in arns {
        scope.check_region(arn, Some(call.region)).map_err(ApiError::validation)?;
        // Without signatures nothing has an owner, and tests use ARNs of any account.
        if scope.has_account() || call.caller.signer.is_some() {
            scope.check_account(arn).map_err(|text| ApiError::new(ErrorKind::AccessDenied, text))?;
        }
    }
    Ok(())
}
