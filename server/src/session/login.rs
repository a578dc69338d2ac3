//! Who a client is, and what it may do.

use std::cell::RefCell;
use std::sync::Arc;

use bailiwick_frame::{Args, RequestBuf};
use bailiwick_state_machine::acl::{Denied, Rules, User};
use bailiwick_state_machine::commands::{CommandRef, lookup_logged};

/// The user of a connection.
pub struct ClientLogin {
    pub user: Arc<User>,
    /// True if the client may run commands.
    pub is_authenticated: bool,
    /// The rules that the client's last script had, and their text for the log.
    script_rules: RefCell<Option<(Arc<Rules>, String)>>,
}

impl ClientLogin {
    /// The login of a client that has not sent a password.
    pub(super) fn new(user: Arc<User>) -> Self {
        Self {
            is_authenticated: user.needs_no_password(),
            user,
            script_rules: RefCell::default(),
        }
    }

    /// Returns what the user's rules deny of a request, if anything.
    #[inline]
    pub fn denies(&self, command: CommandRef, args: Args<'_>) -> Option<Denied> {
        self.user.denies(command, args)
    }

    /// Appends a call of a script to `wrapped`, behind the `wrapper` and the rights of the user. `withheld` are
    /// the node's rules for all scripts. Returns the command and the index of the new request.
    pub fn wrap_script(
        &self,
        (wrapper, withheld): (&[u8], &str),
        args: Args<'_>,
        wrapped: &mut RequestBuf,
    ) -> (CommandRef, usize) {
        let (rules, mut last) = (self.user.rules(), self.script_rules.borrow_mut());
        last.take_if(|(then, _)| !Arc::ptr_eq(then, &rules));
        let (_, text) = last.get_or_insert_with(|| {
            let text = restricted(&rules.permissions_for_log(), withheld);
            (rules, text)
        });
        let front = [wrapper, self.user.name.as_bytes(), text.as_bytes()];
        let at = wrapped.push(front.into_iter().chain(args.iter()));
        let command = lookup_logged(wrapped.get(at)).expect("the wrapper is ours");
        (command, at)
    }
}

/// Appends rules to each selector of a user's permissions.
fn restricted(permissions: &str, rules: &str) -> String {
    if rules.is_empty() {
        return permissions.to_owned();
    }
    let mut selectors = permissions.split(" (");
    let own = selectors.next().unwrap_or_default().to_owned() + rules;
    selectors.fold(own, |text, added| {
        text + " (" + added.strip_suffix(')').unwrap_or(added) + rules + ")"
    })
}
