//! Settings for init systems: the background, the file with the process id, the socket's group.

use super::parameter::{Parameter, Section, rows};
use super::value::{Kind, SWITCH, TEXT};

/// The settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProcessSettings {
    /// True if the node goes into the background.
    pub daemonize: bool,
    /// File for the process id; empty for none.
    pub pidfile: String,
    /// The init system that watches the process, or `no` or `auto`.
    pub supervised: String,
    /// Group of the Unix socket; empty for that of the process.
    pub unixsocketgroup: String,
}

/// The rows.
pub(super) static PROCESS: &[Parameter] = rows! {
    Section::Process.row() => {
        process.daemonize "daemonize": SWITCH, "no", AtStart,
            "Go into the background as soon as the node listens; the log then needs a logfile";
        process.pidfile "pidfile": TEXT, "", AtStart,
            "File that holds the process id while the node runs; if unset, a daemon tries \
             /var/run/redis.pid";
        process.supervised "supervised":
            Kind::Choice(&["no", "upstart", "systemd", "auto"]), "no", AtStart,
            "Init system under which daemonize does not apply; systemd is notified regardless";
        process.unixsocketgroup "unixsocketgroup": TEXT, "", AtStart,
            "Group that owns the Unix socket; empty for the group of the process";
    }
};
