//! CLUSTER CREDENTIALS: tells `bailiwick rotate` which secret, passwords and certificates are in force.

use std::sync::Arc;

use bailiwick_services::credentials::{CredentialsReply, NodeCredentials, digest, hex};
use bailiwick_state_machine::commands::CommandError;
use serde::{Deserialize, Serialize};

use crate::commands::{NodeContext, NodeOutcome};
use crate::node::Node;
use crate::node::all_nodes::Question;
use crate::reload::reload_credentials;

/// Has a node read its secret and its certificate again, and asks for those in force.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReloadCredentials;

impl Question for ReloadCredentials {
    const NAME: &str = "credentials";
    type Answer = NodeCredentials;

    fn answer(&self, node: &Arc<Node>) -> Result<NodeCredentials, CommandError> {
        let rejected = reload_credentials(node);
        let secrets = node
            .core
            .host()
            .and_then(|it| Some(it.config().secret.as_ref()?.current()));
        let cluster = node.settings.cluster();
        let own = cluster.as_ref().and_then(|(cluster, id)| cluster.node(*id));
        let default_user = node.users.default_user().rules();
        Ok(NodeCredentials {
            node: node.id().0,
            address: own.map_or_else(String::new, |it| it.client.to_string()),
            secrets: secrets.iter().flat_map(|it| it.all()).map(digest).collect(),
            passwords: default_user
                .password_digests()
                .iter()
                .map(|it| hex(it))
                .collect(),
            certificate: node.tls.certificate().as_deref().map(digest),
            rejected,
        })
    }
}

pub(crate) fn credentials(context: &mut NodeContext<'_>) -> NodeOutcome {
    context.check_rights(&["acl list", "config set name value"])?;
    context.report_on_nodes(ReloadCredentials, |answers, missing| CredentialsReply {
        nodes: answers.given.into_values().collect(),
        missing,
    })
}
