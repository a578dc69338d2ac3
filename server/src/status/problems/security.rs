//! Certificates that are not valid or soon will not be, and nodes that are less protected than others.

use std::time::Duration;

use bailiwick_backup::moment::rough_span;

use super::review::reports;
use super::{Problem, Severity, nodes_named};
use crate::status::report::NodeReport;
use crate::status::security::ClientDemands;
use crate::status::snapshot::ClusterStatus;

/// Those who are shown a certificate.
struct Audience {
    name: &'static str,
    file: &'static str,
    /// The weight and the effect of a certificate that is not valid.
    severity: Severity,
    effect: &'static str,
}

const AUDIENCES: [Audience; 2] = [
    Audience {
        name: "clients",
        file: "tls-cert-file",
        severity: Severity::Outage,
        effect: "they cannot connect with TLS",
    },
    // Links that are open stay so. One that is lost shows as an unreachable node.
    Audience {
        name: "peers",
        file: "the certificate for links",
        severity: Severity::Warning,
        effect: "no link can be opened",
    },
];

pub(super) fn problems(status: &ClusterStatus) -> Vec<Problem> {
    let mut found = Vec::new();
    for audience in &AUDIENCES {
        found.extend(invalid(status, audience));
        found.extend(expiring(status, audience));
    }
    found.extend(less_protected(status, "TLS", |it| it.tls));
    found.extend(less_protected(status, "a password", |it| it.password));
    found.extend(less_protected(status, "a certificate", |it| it.certificate));
    found
}

fn invalid(status: &ClusterStatus, audience: &Audience) -> Vec<Problem> {
    let Audience {
        name, file, effect, ..
    } = *audience;
    let expired = nodes_where(status, |it| {
        it.expiring_certificates
            .get(name)
            .is_some_and(|left_s| *left_s < 0)
    });
    let early = nodes_where(status, |it| {
        it.early_certificates.iter().any(|it| it == name)
    });
    let texts = [
        expired.map(|nodes| {
            format!(
                "The certificate that {name} get from {nodes} has expired, or that of its CA, so \
                 {effect}; replace {file} and its key, and the CA's file if the CA was extended."
            )
        }),
        early.map(|nodes| {
            format!(
                "The certificate that {name} get from {nodes} is not valid yet, so {effect}; compare \
                 the clocks, or replace {file} and its key."
            )
        }),
    ];
    let texts = texts.into_iter().flatten();
    texts.map(|text| audience.severity.says(text)).collect()
}

fn expiring(status: &ClusterStatus, audience: &Audience) -> Option<Problem> {
    let Audience { name, file, .. } = *audience;
    let left_s = |report: &NodeReport| u64::try_from(*report.expiring_certificates.get(name)?).ok();
    let least_s = reports(status).filter_map(|(_, it)| left_s(it)).min()?;
    Some(Severity::Notice.says(format!(
        "The certificate that {name} get from {} expires in {}; replace {file} and its key.",
        nodes_where(status, |it| left_s(it).is_some())?,
        rough_span(Duration::from_secs(least_s))
    )))
}

/// Every node serves all keys, so the cluster is only as safe as its weakest node.
fn less_protected(
    status: &ClusterStatus,
    what: &str,
    is_demanded: fn(&ClientDemands) -> bool,
) -> Option<Problem> {
    let demands = |report: &NodeReport| report.client_demands.as_ref().map(is_demanded);
    let weak = nodes_where(status, |it| demands(it) == Some(false))?;
    let strong = nodes_where(status, |it| demands(it) == Some(true))?;
    Some(Severity::Notice.says(format!(
        "Clients need {what} on {strong}, but not on {weak}, where they reach the same keys; give all \
         nodes the same protection."
    )))
}

/// Names the nodes whose reports meet a condition; `None` if there are none.
fn nodes_where(status: &ClusterStatus, is_so: impl Fn(&NodeReport) -> bool) -> Option<String> {
    let ids = Vec::from_iter(
        reports(status)
            .filter(|(_, it)| is_so(it))
            .map(|(id, _)| id),
    );
    (!ids.is_empty()).then(|| nodes_named(&ids))
}
