//! The ports of a node for clients.

/// The port on which a connection came in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Port {
    /// The port for any client.
    #[default]
    Plain,
    /// The port for clients that support Redis Cluster.
    Cluster,
    /// The port for any client that uses TLS.
    Tls,
    /// The port for clients that support Redis Cluster and use TLS.
    ClusterTls,
}

impl Port {
    /// Whether its clients support Redis Cluster.
    #[must_use]
    pub fn is_for_clusters(self) -> bool {
        matches!(self, Self::Cluster | Self::ClusterTls)
    }

    /// Whether its clients use TLS.
    #[must_use]
    pub fn uses_tls(self) -> bool {
        matches!(self, Self::Tls | Self::ClusterTls)
    }
}
