//! The object store interface: whole-object access by name, and ordered listing.

use bytes::Bytes;

/// Maximum names per list call.
pub const NAMES_MAX: usize = 1000;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ObjectError {
    #[error("there is no object {0}")]
    Absent(String),
    /// The outcome is unknown; the request may be retried.
    #[error("the object store is unavailable: {0}")]
    Transient(String),
    /// Permanently rejected; do not retry.
    #[error("the object store rejected the request: {0}")]
    Refused(String),
    /// A permanent rejection because the bucket does not exist.
    #[error("the object store rejected the request: {0}")]
    NoBucket(String),
    /// An encryption key is wrong or missing. The object itself may be intact.
    #[error("archive encryption: {0}")]
    Key(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectInfo {
    pub name: String,
    pub bytes: u64,
    /// When it was stored, by the store's clock, in milliseconds since the Unix epoch.
    pub modified_ms: u64,
}

/// One page of a listing, ordered by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectListing {
    /// At most [`NAMES_MAX`] of them.
    pub objects: Vec<ObjectInfo>,
    /// Whether more objects follow.
    pub more: bool,
}

/// An object store; clones share it. Names are relative to the URL's prefix and consist of `/`-separated segments of
/// letters, digits, `-`, `_` and `.`.
pub trait Objects: Clone + 'static {
    /// Atomically creates or replaces an object.
    fn put(&self, name: &str, content: Bytes) -> impl Future<Output = Result<(), ObjectError>>;

    fn get(&self, name: &str) -> impl Future<Output = Result<Bytes, ObjectError>>;

    /// Recursively lists the objects under `folder` (empty or ending in `/`) whose names sort after `after`, in order.
    /// `after` is a full name that need not exist, or empty to start at the beginning. A listing reflects every `put`
    /// and `delete` acknowledged before it started.
    fn list(&self, folder: &str, after: &str) -> impl Future<Output = Result<ObjectListing, ObjectError>>;

    /// Deletes an object, if there is one.
    fn delete(&self, name: &str) -> impl Future<Output = Result<(), ObjectError>>;

    /// Deletes up to [`NAMES_MAX`] objects in any order, with one request if the store can. After an error, any of them
    /// may remain.
    fn delete_batch(&self, names: &[&str]) -> impl Future<Output = Result<(), ObjectError>> {
        async move {
            for name in names {
                self.delete(name).await?;
            }
            Ok(())
        }
    }
}
