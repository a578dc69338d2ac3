//! Objects in a bucket of S3, or of a service like it.

use std::error::Error as _;
use std::io;
use std::time::Duration;

use bailiwick_frame::KnownError;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path;
use object_store::{ClientConfigKey, ObjectStore, ObjectStoreExt, RetryConfig};
use tokio::runtime::{Builder, Runtime};

use super::Store;
use crate::target::{S3Location, is_endpoint, is_name};

/// A request that fails is repeated within this time. One that hangs ends after `AWS_TIMEOUT`.
const RETRY_WITHIN: Duration = Duration::from_secs(10);
const RETRIES: usize = 4;
/// Maximum length of the text of a failure, which may quote a whole page.
const REASON_CHARS: usize = 400;

pub(crate) struct S3Store {
    client: AmazonS3,
    path: String,
    /// It has no thread: whoever waits for a request drives all of them.
    runtime: Runtime,
}

impl S3Store {
    /// Takes what the location does not say from the environment. Asks nobody yet.
    pub(crate) fn new(location: &S3Location) -> io::Result<Self> {
        let mut builder = AmazonS3Builder::from_env().with_bucket_name(&location.bucket);
        if let Some(endpoint) = &location.endpoint {
            builder = builder.with_config(Key::S3Endpoint, endpoint);
        }
        if let Some(region) = &location.region {
            builder = builder.with_region(region);
        }
        if std::env::var_os("AWS_CONNECT_TIMEOUT").is_none() {
            // This timeout includes name resolution, and one silent name server uses up the default.
            builder = builder.with_config(Key::Client(ClientConfigKey::ConnectTimeout), "20s");
        }
        check(&builder, location).map_err(io::Error::other)?;
        let builder = builder
            .with_config(Key::Client(ClientConfigKey::AllowHttp), "true")
            // Objects have checksums of their own, which cost far less than SHA-256.
            .with_unsigned_payload(true)
            .with_retry(RetryConfig {
                max_retries: RETRIES,
                retry_timeout: RETRY_WITHIN,
                ..RetryConfig::default()
            });
        Ok(Self {
            client: builder.build().map_err(explain)?,
            path: location.path.clone(),
            runtime: Builder::new_current_thread().enable_all().build()?,
        })
    }

    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}/{name}", self.path))
    }

    fn wait<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
        self.runtime.block_on(request).map_err(explain)
    }
}

/// Refuses what would make the client panic, or ask a metadata service that nobody has named.
fn check(builder: &AmazonS3Builder, location: &S3Location) -> Result<(), &'static str> {
    let value = |key: Key| builder.get_config_value(&key);
    let has_both = |one, other| value(one).and(value(other)).is_some();
    let has_credentials = has_both(Key::AccessKeyId, Key::SecretAccessKey)
        || has_both(Key::WebIdentityTokenFile, Key::RoleArn)
        || has_both(
            Key::ContainerCredentialsFullUri,
            Key::ContainerAuthorizationTokenFile,
        )
        || value(Key::ContainerCredentialsRelativeUri).is_some();
    if !has_credentials && !location.uses_instance_role {
        return Err(
            "there are no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
                    add ?credentials=instance for the role of an EC2 instance",
        );
    }
    let mut secrets = [Key::AccessKeyId, Key::SecretAccessKey, Key::Token]
        .into_iter()
        .filter_map(value);
    if secrets.any(|it| it.contains(char::is_control)) {
        return Err("the credentials in the environment have a line end; remove it");
    }
    let endpoint = value(Key::S3Endpoint).or(value(Key::Endpoint));
    if endpoint.is_some_and(|it| !is_endpoint(&it)) {
        return Err("AWS_ENDPOINT_URL must be http[s]://HOST[:PORT]");
    }
    match value(Key::Region).is_none_or(|it| is_name(&it)) {
        true => Ok(()),
        false => Err("AWS_REGION is not the name of a region"),
    }
}

/// Leaves out the layers and durations, so that the same failure has the same text.
fn explain(error: object_store::Error) -> io::Error {
    let causes = std::iter::successors(error.source(), |it| (*it).source());
    let cause = causes.last().map_or(error.to_string(), ToString::to_string);
    let tag = |name: &str| cause.split_once(&format!("<{name}>"))?.1.split('<').next();
    let text = match tag("Code") {
        Some(code) => format!("{code}: {}", tag("Message").unwrap_or_default()),
        None if KnownError::TimedOut.matches(&cause) => {
            format!("{cause}; a slow target needs a higher AWS_TIMEOUT")
        }
        None => cause.clone(),
    };
    let text = text.replace(char::is_control, " ");
    io::Error::other(String::from_iter(text.trim().chars().take(REASON_CHARS)))
}

impl Store for S3Store {
    fn put(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.wait(self.client.put(&self.path(name), bytes.into()))
            .map(drop)
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.wait(async {
            match self.client.get(&self.path(name)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                found => Ok(Some(found?.bytes().await?.into())),
            }
        })
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let found = self.wait(self.client.list_with_delimiter(Some(&self.path(folder))))?;
        let paths = (found.objects.iter().map(|it| &it.location)).chain(&found.common_prefixes);
        Ok(paths.filter_map(Path::filename).map(Into::into).collect())
    }

    fn list_after(&self, folder: &str, after: &str) -> io::Result<Vec<String>> {
        let (folder, after) = (self.path(folder), self.path(&format!("{folder}/{after}")));
        let found = self.client.list_with_offset(Some(&folder), &after);
        let names = found.map_ok(|it| it.location.filename().unwrap_or_default().to_owned());
        self.wait(names.try_collect())
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        let paths = Vec::from_iter(names.iter().map(|name| Ok(self.path(name))));
        let deleted = self.client.delete_stream(stream::iter(paths).boxed());
        self.wait(deleted.map_ok(drop).try_collect())
    }

    fn is_remote(&self) -> bool {
        true
    }
}
