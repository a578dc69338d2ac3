//! `bailiwick init`: the files of a secure, replicated cluster.
//!
//! ```text
//! ca.crt, url                  for clients
//! ca.key, password,            the originals, from which the folders of further nodes are made
//! cluster.secret, backup.key
//! records/                     what was chosen, for --add and --renew
//! node-N/                      all that one node needs
//! ```
//!
//! The first nodes share a cluster file, so the data has all of its copies from the first write, and
//! a node that loses its disk cannot begin a second cluster. Further nodes join, so that no other
//! node's files change.
//!
//! *Invariant: no existing file is changed, and a run that fails leaves no file.*

mod certificates;
mod new_files;
mod next_steps;
mod records;
mod templates;

use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use bailiwick_backup::moment::Moment;
use bailiwick_directory::text_file;
use bailiwick_settings::clock;
use bailiwick_settings::config::{InitAction, InitArgs, NewCluster, NodeSpec};

use crate::Completion;
use certificates::{CertificateAuthority, KeyPairFiles};
use new_files::NewFiles;
use records::{ClusterRecord, NodeRecord, Setup};

const CA_CERTIFICATE: &str = bailiwick_settings::tls::INIT_CA_FILE;
const CA_KEY: &str = "ca.key";
const PASSWORD: &str = "password";
const CLUSTER_SECRET: &str = "cluster.secret";
const BACKUP_KEY: &str = "backup.key";
const CLUSTER_FILE: &str = "cluster.toml";
const CONFIG_FILE: &str = "bailiwick.toml";
const NODE_CERTIFICATE: &str = "node.crt";
const NODE_KEY: &str = "node.key";
const URL: &str = "url";

/// What all nodes of a cluster share.
struct Credentials {
    authority: CertificateAuthority,
    password: String,
    cluster_secret: String,
    /// `None` without a backup.
    backup_key: Option<String>,
}

/// Writes the files, and prints the next steps.
///
/// # Errors
/// A file exists already, or cannot be read or written.
pub fn init(args: &InitArgs) -> Result<Completion> {
    let steps = match &args.action {
        InitAction::Create(cluster) => create(args, cluster)?,
        InitAction::Add(nodes) => add(args, nodes)?,
        InitAction::Renew => renew(args)?,
    };
    // The files are written, also if nobody reads on.
    let _ = std::io::stdout().write_all(steps.as_bytes());
    Ok(Completion::Whole)
}

fn create(args: &InitArgs, cluster: &NewCluster) -> Result<String> {
    ensure!(
        !Setup::exists_in(&args.out),
        "{} already has the files of a cluster; use --add for further nodes, or another --out",
        args.out.display()
    );
    let mut setup = Setup::new(ClusterRecord::of(&args.name, cluster));
    let nodes = setup.add(&cluster.nodes)?;
    let credentials = Credentials {
        authority: CertificateAuthority::generate(&args.name)?,
        password: random_hex(16)?,
        cluster_secret: random_hex(32)? + "\n",
        backup_key: match cluster.backup_to {
            Some(_) => Some(random_hex(32)? + "\n"),
            None => None,
        },
    };
    let url = setup.url(&credentials.password);
    let mut files = NewFiles::default();
    files.public(CA_CERTIFICATE, &credentials.authority.files.certificate);
    files.private(CA_KEY, &credentials.authority.files.key);
    files.private(PASSWORD, &format!("{}\n", credentials.password));
    files.private(URL, &format!("{url}\n"));
    add_secrets(&mut files, Path::new(""), &credentials);
    for node in &nodes {
        add_node(&mut files, &setup, node, &credentials)?;
    }
    // It is the last file, so a run that was killed leaves nothing that passes for a cluster.
    setup.add_cluster_record(&mut files)?;
    files.write_into(&args.out)?;
    Ok(next_steps::after_create(&setup, &args.out, &url))
}

fn add(args: &InitArgs, specs: &[NodeSpec]) -> Result<String> {
    let mut setup = Setup::read(&args.out, &args.name)?;
    let credentials = Credentials {
        authority: read_authority(args)?,
        password: read(&args.out, PASSWORD)?.trim().to_owned(),
        cluster_secret: read(&args.out, CLUSTER_SECRET)?,
        backup_key: match setup.cluster.backup_to {
            Some(_) => Some(read(&args.out, BACKUP_KEY)?),
            None => None,
        },
    };
    let (nodes, mut files) = (setup.add(specs)?, NewFiles::default());
    for node in &nodes {
        add_node(&mut files, &setup, node, &credentials)?;
    }
    files.write_into(&args.out)?;
    let warning = credentials.authority.warning().unwrap_or_default();
    Ok(next_steps::after_add(&setup, &nodes, &args.out) + &warning)
}

fn renew(args: &InitArgs) -> Result<String> {
    let (setup, authority) = (Setup::read(&args.out, &args.name)?, read_authority(args)?);
    let now = Moment(clock::now_ms()).to_string();
    let day = now.split(' ').next().unwrap_or_default();
    let (renewal, mut files) = (PathBuf::from(format!("renewal-{day}")), NewFiles::default());
    ensure!(
        !args.out.join(&renewal).exists(),
        "{} has today's certificates; use those, or remove it first",
        args.out.join(&renewal).display()
    );
    for node in &setup.nodes {
        let folder = renewal.join(node.folder());
        add_certificate(&mut files, &folder, &authority, &setup.names_of(node))?;
    }
    files.write_into(&args.out)?;
    let warning = authority.warning().unwrap_or_default();
    Ok(next_steps::after_renew(&setup, &args.out, &renewal) + &warning)
}

fn add_node(
    files: &mut NewFiles,
    setup: &Setup,
    node: &NodeRecord,
    credentials: &Credentials,
) -> Result<()> {
    let folder = node.folder();
    let config = templates::configuration(setup, node, &credentials.password);
    files.private(folder.join(CONFIG_FILE), &config);
    if setup.is_founder(node) {
        files.public(folder.join(CLUSTER_FILE), &templates::cluster_file(setup));
    }
    add_certificate(
        files,
        &folder,
        &credentials.authority,
        &setup.names_of(node),
    )?;
    add_secrets(files, &folder, credentials);
    node.add_record(files)
}

fn add_certificate(
    files: &mut NewFiles,
    folder: &Path,
    authority: &CertificateAuthority,
    names: &[String],
) -> Result<()> {
    let issued = authority.issue(names)?;
    files.public(folder.join(CA_CERTIFICATE), &authority.files.certificate);
    files.public(folder.join(NODE_CERTIFICATE), &issued.certificate);
    files.private(folder.join(NODE_KEY), &issued.key);
    Ok(())
}

fn add_secrets(files: &mut NewFiles, folder: &Path, credentials: &Credentials) {
    files.private(folder.join(CLUSTER_SECRET), &credentials.cluster_secret);
    if let Some(key) = &credentials.backup_key {
        files.private(folder.join(BACKUP_KEY), key);
    }
}

fn read_authority(args: &InitArgs) -> Result<CertificateAuthority> {
    let files = KeyPairFiles {
        certificate: read(&args.out, CA_CERTIFICATE)?,
        key: read(&args.out, CA_KEY)?,
    };
    CertificateAuthority::load(&args.name, files)
        .with_context(|| format!("cannot use {}", args.out.join(CA_KEY).display()))
}

fn read(directory: &Path, name: impl AsRef<Path>) -> Result<String> {
    let path = directory.join(name);
    let text = text_file::read(&path).and_then(|it| it.map_err(std::io::Error::other));
    text.with_context(|| format!("cannot read {}", path.display()))
}

fn random_hex(bytes: usize) -> Result<String> {
    let mut random = vec![0; bytes];
    aws_lc_rs::rand::fill(&mut random).map_err(|_| anyhow!("the system has no random numbers"))?;
    Ok(Vec::from_iter(random.iter().map(|byte| format!("{byte:02x}"))).concat())
}
