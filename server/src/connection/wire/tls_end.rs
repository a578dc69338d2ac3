//! The end of a TLS connection that has spent its [`RecordBudget`](bailiwick_settings::tls::RecordBudget).
//!
//! Invariant: every request that was executed is answered before the connection closes.

use std::time::Duration;

use super::{Wire, stream_of};
use crate::connection::End;
use crate::worker::Stream;

/// Maximum wait for the client to read its last replies and close its side.
const LINGER: Duration = Duration::from_secs(10);

impl Wire {
    #[inline]
    pub(crate) fn has_spent_tls_budget(&mut self) -> bool {
        matches!(stream_of(&mut self.socket), Stream::Tls(tls) if tls.budget.is_spent())
    }

    /// Closes the connection, whose replies have been sent, without executing further requests.
    pub(crate) async fn close_tls(&mut self) -> Result<(), End> {
        self.set_busy(false);
        tracing::info!(
            client = %self.client.address,
            "closing a TLS 1.2 connection whose keys are nearly exhausted; TLS 1.3 has no such limit"
        );
        if let Stream::Tls(tls) = stream_of(&mut self.socket) {
            // The connection ends whether or not the client responds.
            let _ = tokio::time::timeout(LINGER, tls.close()).await;
        }
        Err(End::Closed)
    }
}
