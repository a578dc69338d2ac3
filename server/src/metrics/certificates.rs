//! Figures about the certificates that the node shows.

use bailiwick_settings::tls::CertificateExpiry;

use super::exposition::{Exposition, Metric};
use crate::node::Node;

static CERTIFICATES: &[Metric<CertificateExpiry>] = &[
    (
        "bailiwick_certificate_expires_in_seconds",
        "Time until the certificate that clients or peers get expires.",
        |it| Some(it.seconds_left() as f64),
    ),
    (
        "bailiwick_certificate_needs_renewal",
        "1 in its last 30 days, or in the last fifth of its life if that is shorter.",
        |it| Some(it.needs_renewal().into()),
    ),
];

pub(super) fn write(node: &Node, out: &mut Exposition) {
    out.table_by("audience", CERTIFICATES, &node.certificate_expiries());
}
