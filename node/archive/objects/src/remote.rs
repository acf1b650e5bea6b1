//! S3, Azure and Google stores, with timeouts that allow for slow links.

#[cfg(test)]
mod tests;

use crate::StoreSection;
use crate::failure::Failure;
use crate::protection::{Protection, expect_owner};
use crate::settings::{AZURE, GOOGLE, S3, SettingsError, is_on, settings, value};
use bytes::{Bytes, BytesMut};
use evenkeel_host::objects::NAMES_MAX;
use evenkeel_host::{ObjectInfo, ObjectListing};
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::{PaginatedListOptions, PaginatedListResult, PaginatedListStore};
use object_store::path::Path;
use object_store::{
    Error, GetOptions, GetResult, ObjectMeta, ObjectStore, PutOptions, PutResult, RetryConfig,
};
use std::ops::Range;
use std::time::Duration;

/// An upload gets the timeout plus the time that its body takes at this rate.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 32 * 1024;
/// Most memory reserved for a download before its body has arrived.
const RESERVED_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The requests that we send. A `dyn ObjectStore` would link all others too, for each of the three clouds.
trait Client: Send + Sync {
    fn put<'a>(&'a self, path: &'a Path, content: Bytes) -> BoxFuture<'a, Result<PutResult, Error>>;
    fn get<'a>(&'a self, path: &'a Path, options: GetOptions) -> BoxFuture<'a, Result<GetResult, Error>>;
    fn list<'a>(
        &'a self,
        folder: Option<&'a str>,
        options: PaginatedListOptions,
    ) -> BoxFuture<'a, Result<PaginatedListResult, Error>>;
    fn delete(&self, paths: Vec<Path>) -> BoxStream<'static, Result<Path, Error>>;
}

impl<T: ObjectStore + PaginatedListStore> Client for T {
    fn put<'a>(&'a self, path: &'a Path, content: Bytes) -> BoxFuture<'a, Result<PutResult, Error>> {
        self.put_opts(path, content.into(), PutOptions::default())
    }

    fn get<'a>(&'a self, path: &'a Path, options: GetOptions) -> BoxFuture<'a, Result<GetResult, Error>> {
        self.get_opts(path, options)
    }

    fn list<'a>(
        &'a self,
        folder: Option<&'a str>,
        options: PaginatedListOptions,
    ) -> BoxFuture<'a, Result<PaginatedListResult, Error>> {
        self.list_paginated(folder, options)
    }

    fn delete(&self, paths: Vec<Path>) -> BoxStream<'static, Result<Path, Error>> {
        self.delete_stream(Box::pin(stream::iter(paths).map(Ok)))
    }
}

/// A bucket.
pub struct Remote {
    client: Box<dyn Client>,
    /// S3 only: a client that sends DeleteObjects, which not every compatible server implements.
    bulk: Option<Box<dyn Client>>,
    /// The longest wait for a response, or for more of its body.
    timeout: Duration,
}

/// Takes the timeout away from the HTTP client, which would apply it to whole transfers of any size.
fn take_timeout<Key: AsRef<str>>(settings: &mut [(Key, String)]) -> Result<Duration, SettingsError> {
    let timeout = humantime::parse_duration(value(settings, "timeout").unwrap_or_default());
    for (_, value) in settings.iter_mut().filter(|(key, _)| key.as_ref() == "timeout") {
        "1 day".clone_into(value);
    }
    timeout.map_err(|error| SettingsError::Option(format!("option timeout: {error}")))
}

fn invalid(error: Error) -> SettingsError {
    SettingsError::Option(Failure::from(error).text)
}

fn boxed(built: Result<impl Client + 'static, Error>) -> Result<Box<dyn Client>, SettingsError> {
    Ok(Box::new(built.map_err(invalid)?))
}

async fn within<T>(timeout: Duration, request: impl Future<Output = Result<T, Error>>) -> Result<T, Failure> {
    Ok(tokio::time::timeout(timeout, request).await.map_err(|_| Failure::timeout())??)
}

impl Remote {
    /// Builds the client. Nothing is sent.
    pub fn open(
        (scheme, bucket): (&str, &str),
        section: &StoreSection,
        environment: &dyn Fn(&str) -> Option<String>,
        retry: RetryConfig,
        protection: &Protection,
    ) -> Result<Remote, SettingsError> {
        // The client panics without a provider. One may be installed already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        match scheme {
            "s3" | "az" | "gs" if bucket.is_empty() => {
                Err(SettingsError::Option("it must name a bucket".to_owned()))
            }
            "s3" => {
                let mut settings = settings(&S3, section, environment)?;
                if is_on(&settings, "aws_s3_express") {
                    return Err(SettingsError::Option(
                        "this bucket type is not supported: it does not list objects in order".to_owned(),
                    ));
                }
                let timeout = take_timeout(&mut settings)?;
                if let Some(encryption) = &protection.encryption {
                    encryption.apply(&mut settings);
                }
                let builder = AmazonS3Builder::new().with_retry(retry);
                let builder = settings
                    .into_iter()
                    .fold(builder, |builder, (key, value)| builder.with_config(key, value));
                let mut bulk = builder.with_bucket_name(bucket);
                if let Some(owner) = &protection.owner {
                    bulk = expect_owner(bulk, owner).map_err(invalid)?;
                }
                let single = bulk.clone().with_config(AmazonS3ConfigKey::DisableBulkDelete, "true");
                Ok(Remote { client: boxed(single.build())?, bulk: Some(boxed(bulk.build())?), timeout })
            }
            "az" => {
                let mut settings = settings(&AZURE, section, environment)?;
                let timeout = take_timeout(&mut settings)?;
                let builder = MicrosoftAzureBuilder::new().with_retry(retry);
                let builder = settings
                    .into_iter()
                    .fold(builder, |builder, (key, value)| builder.with_config(key, value));
                Ok(Remote {
                    client: boxed(builder.with_container_name(bucket).build())?,
                    bulk: None,
                    timeout,
                })
            }
            "gs" => {
                let mut settings = settings(&GOOGLE, section, environment)?;
                let timeout = take_timeout(&mut settings)?;
                let builder = GoogleCloudStorageBuilder::new().with_retry(retry);
                let builder = settings
                    .into_iter()
                    .fold(builder, |builder, (key, value)| builder.with_config(key, value));
                Ok(Remote { client: boxed(builder.with_bucket_name(bucket).build())?, bulk: None, timeout })
            }
            _ => Err(SettingsError::Option("it must begin with s3://, az://, gs:// or file:///".to_owned())),
        }
    }

    pub async fn put(&self, path: &Path, content: Bytes) -> Result<(), Failure> {
        let transfer = Duration::from_secs(content.len() as u64 / UPLOAD_BYTES_PER_SECOND_MIN);
        within(self.timeout.saturating_add(transfer), self.client.put(path, content)).await.map(drop)
    }

    /// A download may take any time while it makes progress.
    pub async fn get(&self, path: &Path, range: Option<Range<u64>>) -> Result<Bytes, Failure> {
        let request = self.client.get(path, GetOptions::new().with_range(range));
        let response = within(self.timeout, request).await?;
        let bytes = response.range.end - response.range.start;
        let mut content = BytesMut::with_capacity(bytes.min(RESERVED_BYTES_MAX) as usize);
        let mut body = response.into_stream();
        while let Some(chunk) = within(self.timeout, async { body.next().await.transpose() }).await? {
            content.extend_from_slice(&chunk);
        }
        Ok(content.freeze())
    }

    /// One page of names. They, `folder` and `after` are relative to `prefix`.
    pub async fn list(&self, prefix: &str, folder: &str, after: &str) -> Result<ObjectListing, Failure> {
        let folder = format!("{prefix}{folder}");
        let mut options = PaginatedListOptions {
            offset: (!after.is_empty()).then(|| format!("{prefix}{after}")),
            max_keys: Some(NAMES_MAX),
            ..PaginatedListOptions::default()
        };
        let stored = |object: ObjectMeta| {
            let name = object.location.as_ref().strip_prefix(prefix)?;
            let modified_ms = u64::try_from(object.last_modified.timestamp_millis()).unwrap_or_default();
            (name > after).then(|| ObjectInfo { name: name.to_owned(), bytes: object.size, modified_ms })
        };
        loop {
            let folder = Some(folder.as_str()).filter(|folder| !folder.is_empty());
            let page = within(self.timeout, self.client.list(folder, options.clone())).await?;
            let mut objects: Vec<ObjectInfo> = page.result.objects.into_iter().filter_map(stored).collect();
            objects.sort_unstable_by(|one, other| one.name.cmp(&other.name));
            // Some stores include the offset itself, and some ignore it.
            if !objects.is_empty() || page.page_token.is_none() {
                return Ok(ObjectListing { objects, more: page.page_token.is_some() });
            }
            options.page_token = page.page_token;
        }
    }

    pub async fn delete(&self, paths: Vec<Path>) -> Result<(), Failure> {
        let Some(bulk) = self.bulk.as_ref().filter(|_| paths.len() > 1) else {
            return self.delete_each(paths).await;
        };
        let results = bulk.delete(paths.clone());
        match within(self.timeout, results.try_for_each(|_| async { Ok(()) })).await {
            // An overloaded store must not get a thousand requests instead of one.
            Err(failure) if !matches!(failure.status, Some(429 | 500 | 502..)) => {
                self.delete_each(paths).await
            }
            result => result,
        }
    }

    /// Sends concurrent single requests; Azure's client sends batches.
    async fn delete_each(&self, paths: Vec<Path>) -> Result<(), Failure> {
        let mut results = self.client.delete(paths);
        while let Some(result) = within(self.timeout, async { Ok(results.next().await) }).await? {
            result.map(drop).or_else(|error| Failure::from(error).deleting())?;
        }
        Ok(())
    }
}
