//! What the user of an S3 bucket may demand of it: server-side encryption, and its owner.

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::{ClientOptions, Error, HeaderValue};
use std::pin::Pin;

const OWNER_HEADER: &str = "x-amz-expected-bucket-owner";
const ALGORITHM_OPTION: &str = "aws_server_side_encryption";
const KEY_OPTION: &str = "aws_sse_kms_key_id";
/// With [`KEY_OPTION`], what S3 accepts only for KMS.
const BUCKET_KEY_OPTION: &str = "aws_sse_bucket_key_enabled";

/// Demands that every request to a bucket carries. Only S3 has them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Protection {
    /// How written objects are encrypted. It overrides the store's options.
    pub encryption: Option<Encryption>,
    /// The account that must own the bucket.
    pub owner: Option<String>,
}

/// S3's server-side encryption.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// With keys that S3 manages.
    Aes256,
    /// With this KMS key, or else that of the store's options or S3's default.
    Kms(Option<String>),
}

impl Encryption {
    /// Overrides a store's settings.
    pub(crate) fn apply(&self, settings: &mut Vec<(AmazonS3ConfigKey, String)>) {
        let (algorithm, key) = match self {
            Encryption::Aes256 => {
                settings.retain(|(name, _)| ![KEY_OPTION, BUCKET_KEY_OPTION].contains(&name.as_ref()));
                ("AES256", None)
            }
            Encryption::Kms(key) => ("aws:kms", key.as_deref()),
        };
        let options = [(ALGORITHM_OPTION, algorithm)].into_iter().chain(key.map(|key| (KEY_OPTION, key)));
        settings.extend(
            options.map(|(name, value)| (name.parse().expect("S3 has the option"), value.to_owned())),
        );
    }
}

/// Makes every request of a client name the bucket's owner.
pub(crate) fn expect_owner(builder: AmazonS3Builder, owner: &str) -> Result<AmazonS3Builder, Error> {
    let owner =
        HeaderValue::from_str(owner).map_err(|error| Error::Generic { store: "S3", source: error.into() })?;
    // They come from a plain client, so that their own requests stay as they are.
    let credentials = builder.clone().build()?.credentials().clone();
    let region =
        builder.get_config_value(&AmazonS3ConfigKey::Region).unwrap_or_else(|| "us-east-1".to_owned());
    Ok(builder.with_credentials(credentials.clone()).with_http_connector(Owner {
        owner,
        credentials,
        region,
    }))
}

/// Adds the header and signs again. `object_store` leaves its default headers out of a listing's signature, and S3 rejects
/// unsigned ones.
#[derive(Clone, Debug)]
struct Owner {
    owner: HeaderValue,
    credentials: AwsCredentialProvider,
    region: String,
}

impl HttpConnector for Owner {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient, Error> {
        Ok(HttpClient::new(OwnerClient(self.clone(), ReqwestConnector::default().connect(options)?)))
    }
}

impl Owner {
    async fn add_to(&self, request: &mut HttpRequest) -> Result<(), Error> {
        request.headers_mut().insert(OWNER_HEADER, self.owner.clone());
        if !request.headers().contains_key("authorization") {
            return Ok(());
        }
        let digest = request.headers().get("x-amz-content-sha256").and_then(digest);
        let credential = self.credentials.get_credential().await?;
        let signer = AwsAuthorizer::new(&credential, "s3", &self.region).with_sign_payload(digest.is_some());
        signer.try_authorize(request, digest.as_deref())
    }
}

/// The body's hash in a signed request; `None` for an unsigned payload.
fn digest(header: &HeaderValue) -> Option<Vec<u8>> {
    data_encoding::HEXLOWER.decode(header.as_bytes()).ok()
}

#[derive(Debug)]
struct OwnerClient(Owner, HttpClient);

impl HttpService for OwnerClient {
    fn call<'client: 'call, 'call>(
        &'client self,
        mut request: HttpRequest,
    ) -> Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'call>>
    where
        Self: 'call,
    {
        Box::pin(async move {
            self.0
                .add_to(&mut request)
                .await
                .map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
            self.1.execute(request).await
        })
    }
}
