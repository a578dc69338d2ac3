//! Objects in a bucket of S3, or of a service like it.

pub(crate) mod client_threads;

use std::error::Error as _;
use std::future::ready;
use std::io::{self, ErrorKind};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bailiwick_frame::KnownError;
use bailiwick_runtime::Wait;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::client::HttpError;
use object_store::path::Path;
use object_store::{
    BackoffConfig, ClientConfigKey, ObjectStore, ObjectStoreExt, PutMode, PutPayload, RetryConfig,
};
use tokio::runtime::Runtime;

use super::{ObjectSizes, PAGE_NAMES, Store, await_rivals, create_unconditionally};
use crate::target::{S3Location, is_endpoint, is_name};

/// A request that fails is repeated within this time: a few times, or throughout if it is throttled.
const RETRY_WITHIN: Duration = Duration::from_secs(10);
const RETRIES: usize = 4;
/// The retries outlast a second, since some services take only one write a second to a name.
const BACKOFF: BackoffConfig = BackoffConfig {
    init_backoff: Duration::from_millis(275),
    max_backoff: Duration::from_millis(400),
    base: 2.0,
};
const THROTTLED_PAUSE: Duration = Duration::from_secs(1);
/// The client does not show the progress of an upload, so each of these adds one `AWS_TIMEOUT`.
const BYTES_PER_TIMEOUT: usize = 1 << 20;
const TIMEOUT_ADVICE: &str = "a slow target needs a higher AWS_TIMEOUT";
/// Maximum length of the text of a failure, which may quote a whole page.
const REASON_CHARS: usize = 400;

pub(crate) struct S3Store {
    /// For all but uploads. Its requests end after `timeout` of silence.
    client: AmazonS3,
    /// It has no timeout, which would count the time of sending as silence.
    uploader: AmazonS3,
    /// Replaces `uploader` once the bucket has demanded checksums, as it does with Object Lock.
    /// Other services refuse them.
    checksum_uploader: OnceLock<AmazonS3>,
    builder: AmazonS3Builder,
    timeout: Duration,
    path: String,
    /// It has no thread: whoever waits for a request drives all of them.
    runtime: Arc<Runtime>,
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
        Self::with_builder(builder, location.path.clone())
    }

    fn with_builder(builder: AmazonS3Builder, path: String) -> io::Result<Self> {
        let value = |key: Key| builder.get_config_value(&key);
        let endpoint = value(Key::S3Endpoint).or(value(Key::Endpoint));
        let silence = value(Key::Client(ClientConfigKey::Timeout)).unwrap_or_default();
        let timeout = humantime::parse_duration(&silence)
            .map_err(|_| io::Error::other("AWS_TIMEOUT must be a time such as 30s"))?;
        let mut builder = builder
            .with_http_connector(client_threads::ResolvingConnector)
            // The limit on a whole request cannot be turned off by a key.
            .with_config(Key::Client(ClientConfigKey::Timeout), "1day")
            .with_config(Key::Client(ClientConfigKey::AllowHttp), "true")
            // Objects have checksums of their own, which cost far less than SHA-256.
            .with_unsigned_payload(true)
            .with_retry(RetryConfig {
                max_retries: RETRIES,
                retry_timeout: RETRY_WITHIN,
                backoff: BACKOFF,
            });
        let build = |builder: &AmazonS3Builder| {
            let key = Key::Client(ClientConfigKey::ReadTimeout);
            builder
                .clone()
                .with_config(key, &silence)
                .build()
                .map_err(explain)
        };
        let client = match build(&builder) {
            // Certificates are used if there are any, since credentials may still come over TLS.
            Err(_) if endpoint.is_some_and(|it| it.to_lowercase().starts_with("http:")) => {
                let key = Key::Client(ClientConfigKey::NoSystemCertificates);
                builder = builder.with_config(key, "true");
                build(&builder)?
            }
            built => built?,
        };
        let builder = builder.with_credentials(client.credentials().clone());
        Ok(Self {
            client,
            uploader: builder.clone().build().map_err(explain)?,
            checksum_uploader: OnceLock::new(),
            builder,
            timeout,
            path,
            runtime: client_threads::runtime()?,
        })
    }

    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}/{name}", self.path))
    }

    fn wait<T, F>(&self, request: impl Fn() -> F) -> io::Result<T>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let wait = Wait::at_most(RETRY_WITHIN).every(THROTTLED_PAUSE);
        loop {
            match self.runtime.block_on(request()).map_err(explain) {
                Err(error) if error.kind() == ErrorKind::ResourceBusy && wait.again() => {}
                outcome => return outcome,
            }
        }
    }

    fn upload(&self, name: &str, bytes: Vec<u8>, mode: &PutMode) -> io::Result<()> {
        let timeouts = u32::try_from(1 + bytes.len() / BYTES_PER_TIMEOUT).unwrap_or(u32::MAX);
        let limit = self.timeout.saturating_mul(timeouts);
        let (path, payload) = (&self.path(name), &PutPayload::from(bytes));
        let send = |client: &AmazonS3| -> io::Result<()> {
            let answer = self.wait(move || async move {
                let request = client.put_opts(path, payload.clone(), mode.clone().into());
                tokio::time::timeout(limit, request).await.ok().transpose()
            })?;
            answer.map(drop).ok_or_else(|| {
                let text = format!("operation timed out; {TIMEOUT_ADVICE}");
                io::Error::new(ErrorKind::Interrupted, text)
            })
        };
        if let Some(client) = self.checksum_uploader.get() {
            return send(client);
        }
        let refusal = match send(&self.uploader) {
            Err(error) if error.kind() == ErrorKind::Unsupported => error,
            outcome => return outcome,
        };
        let builder = self
            .builder
            .clone()
            .with_checksum_algorithm(Checksum::SHA256);
        let client = builder.build().map_err(explain)?;
        match send(&client) {
            Err(error) if error.kind() == ErrorKind::Unsupported => return Err(refusal),
            outcome => outcome?,
        }
        self.checksum_uploader.get_or_init(|| client);
        Ok(())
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
    let causes = || std::iter::successors(error.source(), |it| (*it).source());
    let cause = causes()
        .last()
        .map_or(error.to_string(), ToString::to_string);
    let tag = |name: &str| cause.split_once(&format!("<{name}>"))?.1.split('<').next();
    let text = match tag("Code") {
        Some(code) => format!("{code}: {}", tag("Message").unwrap_or_default()),
        None if KnownError::TimedOut.matches(&cause) => {
            format!("{cause}; {TIMEOUT_ADVICE}")
        }
        None => cause.clone(),
    };
    let text = text.replace(char::is_control, " ");
    // The type that has the status is private to the client.
    let status = cause
        .split_once("status code: ")
        .and_then(|it| it.1.get(..3)?.parse::<u16>().ok());
    let kind = match (&error, status) {
        (object_store::Error::AlreadyExists { .. }, _) => ErrorKind::AlreadyExists,
        _ if matches!(tag("Code"), Some("RequestTimeout" | "RequestTimeTooSkewed")) => {
            ErrorKind::Interrupted
        }
        (object_store::Error::NotImplemented { .. }, _) | (_, Some(400 | 501)) => {
            ErrorKind::Unsupported
        }
        (_, Some(408 | 429 | 500 | 502..=504)) => ErrorKind::ResourceBusy,
        _ if causes().any(|it| it.is::<HttpError>()) => ErrorKind::Interrupted,
        _ => ErrorKind::Other,
    };
    io::Error::new(
        kind,
        String::from_iter(text.trim().chars().take(REASON_CHARS)),
    )
}

impl Store for S3Store {
    fn put(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.upload(name, bytes, &PutMode::Overwrite)
    }

    fn create(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        let attempt = || self.upload(name, bytes.clone(), &PutMode::Create);
        // Both succeed only at a service that ignores the condition.
        let outcome = attempt().and_then(|()| attempt());
        match outcome.as_ref().map_err(io::Error::kind) {
            Ok(()) => await_rivals(),
            Err(ErrorKind::AlreadyExists) => Ok(()),
            Err(ErrorKind::Unsupported) => create_unconditionally(self, name, bytes),
            Err(_) => outcome,
        }
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.wait(move || async move {
            match self.client.get(&self.path(name)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                found => Ok(Some(found?.bytes().await?.into())),
            }
        })
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let folder = self.path(folder);
        let found = self.wait(|| self.client.list_with_delimiter(Some(&folder)))?;
        let paths = (found.objects.iter().map(|it| &it.location)).chain(&found.common_prefixes);
        Ok(paths.filter_map(Path::filename).map(Into::into).collect())
    }

    fn list_after(&self, folder: &str, after: &str) -> io::Result<Vec<String>> {
        let (folder, after) = (self.path(folder), self.path(&format!("{folder}/{after}")));
        self.wait(|| {
            let found = self.client.list_with_offset(Some(&folder), &after);
            let names = found.map_ok(|it| it.location.filename().unwrap_or_default().to_owned());
            names.try_collect::<Vec<_>>()
        })
    }

    fn list_before(&self, folder: &str, before: &str) -> io::Result<Vec<String>> {
        self.wait(|| {
            // Names come in order, and a page is fetched only when it is needed.
            let found = self.client.list(Some(&self.path(folder)));
            let names = found.map_ok(|it| it.location.filename().unwrap_or_default().to_owned());
            let names = names.try_take_while(move |it| ready(Ok(it.as_str() < before)));
            names.try_collect::<Vec<_>>()
        })
    }

    fn list_sizes(&self, after: &str, _wanted: &[String]) -> io::Result<ObjectSizes> {
        let (root, after) = (self.path(""), self.path(after));
        let page = self.wait(|| {
            let found = self.client.list_with_offset(Some(&root), &after);
            found.take(PAGE_NAMES).try_collect::<Vec<_>>()
        })?;
        let root = format!("{root}/");
        let sizes = page.into_iter().map(|it| {
            let path = it.location.to_string();
            (
                path.strip_prefix(&root).unwrap_or(&path).to_owned(),
                it.size,
            )
        });
        Ok(sizes.collect())
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        self.wait(|| {
            let paths = Vec::from_iter(names.iter().map(|name| Ok(self.path(name))));
            let deleted = self.client.delete_stream(stream::iter(paths).boxed());
            deleted.map_ok(drop).try_collect::<()>()
        })
    }

    fn is_remote(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests;
