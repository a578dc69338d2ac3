//! The floor's log: the least that a write on a majority of three disks takes.
//!
//! The requests of all clients become one entry. It is sent to one follower, written over zeros and
//! synced on both sides at the same time. There is no third member, no checksum and no encryption.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result};

/// Size of the file, which is written in a circle.
const FILE_BYTES: usize = 16 << 20;

/// A log file, and the entry that is being gathered.
pub(super) struct Log {
    file: File,
    offset: usize,
    follower: Option<TcpStream>,
    pub(super) entry: Vec<u8>,
}

impl Log {
    /// Creates the file, and connects to the follower on this port, which is a floor with a log.
    pub(super) fn create(path: &Path, follower: Option<u16>) -> Result<Self> {
        let connect = |port| {
            TcpStream::connect((Ipv4Addr::LOCALHOST, port))
                .with_context(|| format!("no follower on port {port}; start it first"))
        };
        let follower = follower.map(connect).transpose()?;
        let mut file =
            File::create_new(path).with_context(|| format!("cannot create {}", path.display()))?;
        for _ in 0..FILE_BYTES / 4096 {
            file.write_all(&[0; 4096])?;
        }
        file.sync_all()?;
        if let Some(follower) = &follower {
            follower.set_nodelay(true)?;
        }
        Ok(Self {
            file,
            offset: 0,
            follower,
            entry: Vec::new(),
        })
    }

    /// Returns when the entry is on both disks.
    pub(super) fn commit(&mut self) -> io::Result<()> {
        if let Some(follower) = &mut self.follower {
            let head = format!("*2\r\n$3\r\nLOG\r\n${}\r\n", self.entry.len());
            follower.write_all(&[head.as_bytes(), &self.entry, b"\r\n"].concat())?;
        }
        if self.offset + self.entry.len() > FILE_BYTES {
            self.offset = 0;
        }
        self.file.write_all_at(&self.entry, self.offset as u64)?;
        self.file.sync_data()?;
        self.offset += self.entry.len();
        self.entry.clear();
        match &mut self.follower {
            Some(follower) => follower.read_exact(&mut [0; b"+OK\r\n".len()]),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn an_entry_reaches_the_file_and_the_follower() {
        let dir = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let mut log = Log::create(&dir.path().join("log"), Some(port)).unwrap();
        let mut follower = listener.accept().unwrap().0;
        follower.write_all(b"+OK\r\n").unwrap();
        follower.shutdown(std::net::Shutdown::Write).unwrap();
        log.entry.extend(b"first");
        log.commit().unwrap();
        let mut sent = [0; 24];
        follower.read_exact(&mut sent).unwrap();
        assert_eq!(&sent, b"*2\r\n$3\r\nLOG\r\n$5\r\nfirst\r\n");
        log.entry.extend(b"second");
        assert!(log.commit().is_err(), "the follower has not answered");
        let written = std::fs::read(dir.path().join("log")).unwrap();
        assert!(written.starts_with(b"firstsecond\0"));
    }
}
