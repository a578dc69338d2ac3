//! The servers of one round: the peers, the floor and bailiwick.
//!
//! Each round has servers of its own, because how a process happens to lie in memory moves its
//! processor time by several per cent for as long as it lives, and no number of runs against the
//! same process would average that out. It fails as `servers` does.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, ensure};

use crate::admin::Admin;
use crate::rounds::{Contender, Versions, in_turn};
use crate::servers::{Binaries, Class, Kind, Server};
use crate::tls::Tls;

/// The programs of a comparison with one peer or two.
#[derive(Debug, clap::Args)]
pub(crate) struct Programs {
    #[command(flatten)]
    binaries: Binaries,
    /// A valkey-server as a second peer; it gets each --redis-arg, too
    #[arg(long, value_name = "PATH")]
    valkey: Option<PathBuf>,
}

/// Running servers.
pub(crate) struct Lineup(Vec<(Contender, Server)>);

impl Lineup {
    /// Starts the peers and bailiwick. `peer` says what the program of `--redis` is.
    ///
    /// # Errors
    /// If a server does not start, or Valkey is named twice or is not Valkey.
    pub(crate) fn start(
        programs: &Programs,
        peer: Contender,
        class: Class,
        tls: Option<&Arc<Tls>>,
    ) -> Result<Self> {
        ensure!(
            peer != Contender::Valkey || programs.valkey.is_none(),
            "`compare valkey` takes --path; for both peers use `compare redis --valkey PATH`"
        );
        let binaries = &programs.binaries;
        let start = |binaries: &Binaries, kind| Server::start_with(binaries, kind, class, tls);
        let mut first = start(binaries, Kind::Redis)?;
        if peer == Contender::Valkey {
            first = first.expect_valkey()?;
        }
        let mut servers = vec![(peer, first)];
        if let Some(path) = &programs.valkey {
            let valkey = start(&binaries.with_peer(path), Kind::Redis)?.expect_valkey()?;
            servers.push((Contender::Valkey, valkey));
        }
        servers.push((Contender::Bailiwick, start(binaries, Kind::Bailiwick)?));
        Ok(Self(servers))
    }

    /// Starts the floor, which answers a GET with so many bytes.
    ///
    /// # Errors
    /// If it does not start.
    pub(crate) fn add_floor(&mut self, value_bytes: usize) -> Result<()> {
        let floor = Server::start_floor(value_bytes)?;
        self.0.push((Contender::Floor, floor));
        Ok(())
    }

    /// Starts the first peer once more.
    ///
    /// # Errors
    /// If it does not start.
    pub(crate) fn add_twin(
        &mut self,
        programs: &Programs,
        class: Class,
        tls: Option<&Arc<Tls>>,
    ) -> Result<()> {
        let twin = Server::start_with(&programs.binaries, Kind::Redis, class, tls)?;
        self.0.push((Contender::Twin, twin));
        Ok(())
    }

    /// Lets the peers and the twin rewrite their logs, as they do by default.
    ///
    /// # Errors
    /// If one does not answer.
    pub(crate) fn let_peers_rewrite(&self) -> Result<()> {
        for (who, server) in &self.0 {
            if *who != Contender::Bailiwick {
                let mut admin = Admin::connect(server.address())?;
                admin.ask(&["CONFIG", "SET", "auto-aof-rewrite-percentage", "100"])?;
            }
        }
        Ok(())
    }

    pub(crate) fn into_servers(self) -> impl Iterator<Item = (Contender, Server)> {
        self.0.into_iter()
    }

    /// The servers in the order of that round, with or without the floor.
    pub(crate) fn in_turn(&self, round: usize, with_floor: bool) -> Vec<&(Contender, Server)> {
        let takes_part = |(who, _): &&(Contender, Server)| with_floor || *who != Contender::Floor;
        in_turn(self.0.iter().filter(takes_part), round)
    }

    /// # Errors
    /// If a server does not answer.
    pub(crate) fn versions(&self) -> Result<Versions> {
        let servers = self.in_turn(1, false).into_iter();
        servers
            .map(|(who, server)| Ok((*who, server.version()?)))
            .collect()
    }
}
