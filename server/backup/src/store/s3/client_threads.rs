//! Keeps the S3 client from starting threads in tokio's pool, which ends the process if the system
//! has no room for one.
//!
//! The client would do so to look up names, and to read the token of an EKS pod. Names are resolved
//! here instead. The reading cannot be replaced, so its thread is started with the node, and kept.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bailiwick_replication::net;
use object_store::client::{DnsFuture, DnsResolver, HttpClient, HttpConnector, ReqwestConnector};
use object_store::{ClientConfigKey, ClientOptions};
use tokio::runtime::{Builder, Runtime};

/// The runtime of all stores in a process that has a pod's token.
static WITH_TOKEN_THREAD: OnceLock<Arc<Runtime>> = OnceLock::new();

/// Starts the thread that reads the token for S3, if this process is given one.
///
/// # Errors
/// The system has no room for an event queue.
pub fn start_token_thread() -> io::Result<()> {
    if std::env::var_os("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").is_some() {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(1)
            .thread_keep_alive(Duration::MAX)
            .build()?;
        #[expect(clippy::disallowed_methods, reason = "there is room at the start")]
        drop(runtime.spawn_blocking(|| {}));
        WITH_TOKEN_THREAD.get_or_init(|| Arc::new(runtime));
    }
    Ok(())
}

/// Returns the runtime for a new store.
pub(super) fn runtime() -> io::Result<Arc<Runtime>> {
    match WITH_TOKEN_THREAD.get() {
        Some(shared) => Ok(shared.clone()),
        None => Builder::new_current_thread()
            .enable_all()
            .build()
            .map(Arc::new),
    }
}

/// Makes the HTTP clients for the bucket and for its credentials.
#[derive(Debug)]
pub(super) struct ResolvingConnector;

impl HttpConnector for ResolvingConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let randomizes = options.get_config_value(&ClientConfigKey::RandomizeAddresses);
        let resolver = Arc::new(NameResolver {
            shuffles: randomizes.is_none_or(|it| it != "false"),
        });
        ReqwestConnector::default().connect(&options.clone().with_dns_resolver(resolver))
    }
}

#[derive(Debug)]
struct NameResolver {
    /// Spreads the connections over the servers behind a name.
    shuffles: bool,
}

impl DnsResolver for NameResolver {
    fn resolve(&self, host: &str) -> DnsFuture {
        let (host, shuffles) = (host.to_owned(), self.shuffles);
        Box::pin(async move {
            let mut ips = net::look_up_async(&host).await?;
            if shuffles {
                fastrand::shuffle(&mut ips);
            }
            Ok(ips)
        })
    }
}
