//! ACL: users and their rights.

use std::path::PathBuf;
use std::time::Duration;

use bailiwick_frame::KnownError;
use bailiwick_group::attention::Condition;
use bailiwick_keyspace::parse_canonical_int;
use bailiwick_runtime::Wait;
use bailiwick_services::acl::{self, UserChange};
use bailiwick_settings::clock;
use bailiwick_state_machine::acl::{DEFAULT_USER, Denied, Reason};
use bailiwick_state_machine::commands::{
    CommandError, FINISH_UPGRADE, NodeCommand, all, categories_of, category_names, is_option,
    lookup, names_new_command,
};

use super::{Flow, NodeContext, NodeOutcome};
use crate::clients::Clients;
use crate::random::random_bytes;

/// File in the data directory for `ACL SAVE` on a node of a cluster that has no `aclfile`.
const BACKUP_FILE: &str = "saved-users.acl";

const NO_FILE: CommandError = CommandError::text(
    "ERR This node has no file for its users: start it with --aclfile PATH, or write them into that \
     file by hand",
);
const PENDING_EDITS: CommandError = CommandError::text(
    "TRYAGAIN Edits of the aclfile wait for the root group; the file was not written",
);
const BAD_NAME: CommandError =
    CommandError::text("ERR Usernames can't contain spaces or null characters");
const BAD_BITS: CommandError = CommandError::text(
    "ERR ACL GENPASS argument must be the number of bits for the output password, a positive \
     number up to 4096",
);
/// Default number of entries that `ACL LOG` returns.
const LOG_DEFAULT_COUNT: usize = 10;
/// Default and maximum number of bits for `ACL GENPASS`.
const DEFAULT_BITS: i64 = 256;
const MAX_BITS: i64 = 4096;
/// Maximum time for which a change of rights waits until waiting requests have been checked, and
/// the interval between looks.
const LOOKED_WITHIN: Duration = Duration::from_secs(1);
const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// Runs one of the subcommands of ACL.
pub(super) fn acl(which: NodeCommand, context: &mut NodeContext<'_>) -> NodeOutcome {
    use NodeCommand as C;
    match which {
        C::AclCat => category(context),
        C::AclDeluser => remove(context),
        C::AclDryrun => dry_run(context),
        C::AclGenpass => password(context),
        C::AclGetuser => describe(context),
        C::AclLoad => load(context),
        C::AclLog => log(context),
        C::AclSave => save(context),
        C::AclSetuser => change(context),
        C::AclWhoami => {
            let user = context.session.login.user.clone();
            context.encoder().bulk(user.name.as_bytes());
            Ok(Flow::Continue)
        }
        _ => list(which == C::AclUsers, context),
    }
}

fn list(names_only: bool, context: &mut NodeContext<'_>) -> NodeOutcome {
    let users = context.node.users.all();
    let mut out = context.encoder();
    out.array(users.len());
    for user in users {
        if names_only {
            out.bulk(user.name.as_bytes());
        } else {
            out.bulk(format!("user {} {}", user.name, user.rules()).as_bytes());
        }
    }
    Ok(Flow::Continue)
}

fn category(context: &mut NodeContext<'_>) -> NodeOutcome {
    let Some(wanted) = context.args.get(2) else {
        let mut out = context.encoder();
        out.array(category_names().len());
        category_names().for_each(|name| out.bulk(name.as_bytes()));
        return Ok(Flow::Continue);
    };
    let wanted = String::from_utf8_lossy(wanted).to_ascii_lowercase();
    if !category_names().any(|name| name == wanted) {
        let text = format!("ERR Unknown category '{wanted:.128}'");
        return Err(CommandError::composed(text));
    }
    let commands = all().flat_map(|command| std::iter::once(command).chain(command.subcommands));
    let held = commands.filter(|command| categories_of(command).any(|name| name == wanted));
    let names: Vec<String> = held.map(|command| command.full_name()).collect();
    let mut out = context.encoder();
    out.array(names.len());
    names.iter().for_each(|name| out.bulk(name.as_bytes()));
    Ok(Flow::Continue)
}

/// Parses an argument that is a name.
fn name(arg: &[u8]) -> Result<&str, CommandError> {
    let is_bad = |byte: &u8| byte.is_ascii_whitespace() || *byte == 0;
    match std::str::from_utf8(arg) {
        Ok(name) if !arg.iter().any(is_bad) => Ok(name),
        _ => Err(BAD_NAME),
    }
}

fn change(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    let rules: Vec<_> = args.iter().skip(3).map(<[u8]>::to_vec).collect();
    let level = context.node.core.upgrade.level.get();
    if rules.iter().any(|rule| names_new_command(rule, level)) {
        // A node that is loading may not have learned the level yet.
        if context.node.attention.has(Condition::Loading) {
            return Err(CommandError::Loading);
        }
        // An older build would leave the user without any rights.
        return Err(CommandError::composed(format!(
            "ERR the rules name a command that the previous version does not know; {FINISH_UPGRADE}"
        )));
    }
    let channels = context.node.settings.load().default_channels;
    carry_out(
        UserChange::Set(name(args.arg(2))?.to_owned(), rules, channels),
        context,
    )
}

fn remove(context: &mut NodeContext<'_>) -> NodeOutcome {
    let names = context.args.from(2);
    if names.iter().any(|name| name == DEFAULT_USER.as_bytes()) {
        let text = "ERR The 'default' user cannot be removed";
        return Err(CommandError::text(text));
    }
    let names = names
        .iter()
        .filter_map(|name| String::from_utf8(name.to_vec()).ok());
    carry_out(UserChange::Remove(names.collect()), context)
}

/// Changes users, and answers once the change holds for waiting requests, too.
fn carry_out(change: UserChange, context: &mut NodeContext<'_>) -> NodeOutcome {
    let (node, client) = (context.node.clone(), context.session.client.clone());
    context.blocking(move |out| {
        let removed = node.change_users(&change, Some(&client))?;
        if let (UserChange::Replace(file), Some(cluster)) = (&change, node.cluster_users.get()) {
            cluster.note_imported(acl::definitions_of(file));
        }
        wait_for_checks(&node.clients);
        match change {
            UserChange::Remove(_) => out.integer(removed as i64),
            UserChange::Set(..) | UserChange::Replace(_) => out.ok(),
        }
        Ok(())
    })
}

/// Waits until blocked requests have been checked against the new rights of their users.
fn wait_for_checks(clients: &Clients) {
    let (clients, wait) = (
        clients.all(),
        Wait::at_most(LOOKED_WITHIN).every(LOOK_AGAIN),
    );
    while clients.iter().any(|client| client.owes_look()) && wait.again() {}
}

fn describe(context: &mut NodeContext<'_>) -> NodeOutcome {
    let name = std::str::from_utf8(context.args.arg(2)).unwrap_or_default();
    match context.node.users.get(name) {
        Some(user) => user.write(&mut context.encoder()),
        None => context.encoder().null(),
    }
    Ok(Flow::Continue)
}

fn dry_run(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    let shown = |arg: &[u8]| String::from_utf8_lossy(arg).into_owned();
    let user = std::str::from_utf8(args.arg(2)).ok();
    let user = user.and_then(|name| context.node.users.get(name));
    let user = user.ok_or_else(|| {
        CommandError::composed(format!("ERR User '{}' not found", shown(args.arg(2))))
    })?;
    let request = args.from(3);
    let command = lookup(request).map_err(|error| match error.is(KnownError::UnknownName) {
        true => {
            CommandError::composed(format!("ERR Command '{}' not found", shown(request.arg(0))))
        }
        false => error,
    })?;
    let name = &user.name;
    let text = match user.denies(command, request) {
        None => return context.ok(),
        Some(Denied::Command) => {
            let command = command.full_name();
            format!("User {name} has no permissions to run the '{command}' command")
        }
        Some(Denied::Key(at)) => {
            let key = shown(request.arg(at));
            format!("User {name} has no permissions to access the '{key}' key")
        }
        Some(Denied::Channel(at)) => {
            let channel = shown(request.arg(at));
            format!("User {name} has no permissions to access the '{channel}' channel")
        }
    };
    context.encoder().bulk(text.as_bytes());
    Ok(Flow::Continue)
}

fn password(context: &mut NodeContext<'_>) -> NodeOutcome {
    let bits = match context.args.get(2) {
        None => DEFAULT_BITS,
        Some(arg) => parse_canonical_int(arg).ok_or(CommandError::NotInteger)?,
    };
    if !(1..=MAX_BITS).contains(&bits) {
        return Err(BAD_BITS);
    }
    let bytes: [u8; MAX_BITS as usize / 8] = random_bytes().map_err(|error| {
        CommandError::composed(format!("ERR the system has no random bytes: {error}"))
    })?;
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let len = (bits as usize).div_ceil(4);
    context.encoder().bulk(&digits.as_bytes()[..len]);
    Ok(Flow::Continue)
}

fn log(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    let node = context.node;
    let count = match args.get(2) {
        None => LOG_DEFAULT_COUNT,
        Some(_) if is_option(args, 2, "reset") => {
            node.users.log.lock().clear();
            return context.ok();
        }
        Some(arg) => {
            let count = parse_canonical_int(arg).ok_or(CommandError::NotInteger)?;
            usize::try_from(count).unwrap_or(0)
        }
    };
    let log = node.users.log.lock();
    log.write(count, clock::now_ms(), &mut context.encoder());
    Ok(Flow::Continue)
}

fn load(context: &mut NodeContext<'_>) -> NodeOutcome {
    let channels = context.node.settings.load().default_channels;
    let file = acl::read_file(&file_path(context)?, channels).map_err(unusable)?;
    carry_out(UserChange::Replace(file), context)
}

fn save(context: &mut NodeContext<'_>) -> NodeOutcome {
    let node = context.node.clone();
    let path = match file_path(context) {
        // A cluster keeps its users without a file. This one is a backup, which no start reads.
        Err(_) if node.cluster_users.get().is_some() => {
            return context.blocking(move |out| {
                let path = node.settings.load().data.join(BACKUP_FILE);
                node.users.save(&path).map_err(unusable)?;
                out.ok();
                Ok(())
            });
        }
        path => path?,
    };
    context.blocking(move |out| {
        if node
            .cluster_users
            .get()
            .is_some_and(|cluster| cluster.has_pending_edits())
        {
            return Err(PENDING_EDITS);
        }
        let saved = node.users.save(&path).map_err(unusable)?;
        if let Some(cluster) = node.cluster_users.get() {
            cluster.note_imported(saved);
        }
        out.ok();
        Ok(())
    })
}

fn file_path(context: &NodeContext<'_>) -> Result<PathBuf, CommandError> {
    match context.node.settings.load().aclfile.as_str() {
        "" => Err(NO_FILE),
        path => Ok(path.into()),
    }
}

fn unusable(error: acl::AclFileError) -> CommandError {
    CommandError::composed(format!("ERR {error}"))
}

/// Records a failed login in the ACL log.
pub(super) fn note_failed_login(context: &NodeContext<'_>, name: &[u8]) {
    let client = &context.session.client;
    let object = context.args.arg(0).to_vec();
    let entry = acl::AclLogEntry {
        reason: Reason::Auth,
        context: acl::AclLogContext::Toplevel,
        object,
        username: String::from_utf8_lossy(name).into_owned(),
        client: super::client::line::line(
            client,
            clock::monotonic_ms(),
            Some(&context.command.full_name()),
        ),
        time_ms: clock::now_ms(),
    };
    context
        .node
        .note_denial(entry, client, context.command.name);
}
