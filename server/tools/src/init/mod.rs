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
//! *Invariant: no existing file is changed, and a run that fails leaves no file.* Only a `rotation`
//! replaces files.

mod certificates;
mod new_files;
mod next_steps;
mod records;
mod rotation;
mod templates;

use std::io::Write as _;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow, ensure};
use bailiwick_backup::moment::Moment;
use bailiwick_directory::cluster_file::NAME_BYTES_MAX;
use bailiwick_directory::text_file;
use bailiwick_services::credentials::hex;
use bailiwick_services::node_client::NodeClient;
use bailiwick_settings::clock;
use bailiwick_settings::config::{InitAction, InitArgs, NewCluster, NodeSpec, init_folder};

use crate::Completion;
use certificates::{CertificateAuthority, KeyPairFiles};
use new_files::NewFiles;
use records::{ClusterRecord, NodeRecord, Setup};
pub use rotation::rotate;

const CA_CERTIFICATE: &str = init_folder::CA_FILE;
const CA_KEY: &str = "ca.key";
const PASSWORD: &str = init_folder::PASSWORD_FILE;
const CLUSTER_SECRET: &str = "cluster.secret";
const BACKUP_KEY: &str = init_folder::BACKUP_KEY_FILE;
const CLUSTER_FILE: &str = "cluster.toml";
const CONFIG_FILE: &str = "bailiwick.toml";
const NODE_CERTIFICATE: &str = "node.crt";
const NODE_KEY: &str = "node.key";
const URL: &str = "url";

const ONLY_NEW_PASSWORD: &str = "\nThe lost cluster was changing its password. This one accepts only \
    the new password, which is in the URL.\n";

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
        InitAction::Renew => {
            let (setup, now) = (
                Setup::read(&args.out, &args.name)?,
                Moment(clock::now_ms()).to_string(),
            );
            let day = now.split(' ').next().unwrap_or_default();
            renew(&setup, &args.out, Path::new(&format!("renewal-{day}")))?
        }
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
    let nodes = setup.add(&cluster.nodes, |_| Ok(false))?;
    let mut remark = "";
    let mut credentials = match &cluster.credentials_from {
        Some(folder) => {
            ensure!(
                Setup::exists_in(folder),
                "--credentials-from: {} is not the folder of a cluster from bailiwick init",
                folder.display()
            );
            let lost = Setup::read(folder, &args.name)?;
            ensure!(
                cluster.backup_to.is_none() || cluster.backup_to != lost.cluster.backup_to,
                "--backup-to has the backup of the lost cluster; choose a new path"
            );
            let hostname = &mut setup.cluster.hostname;
            *hostname = hostname.take().or_else(|| lost.cluster.hostname.clone());
            setup.cluster.distinct_name = Some(distinct_name(&args.name)?);
            let mut credentials = read_credentials(&lost, folder)?;
            if let Some(password) = rotation::handed_out_password(folder) {
                (credentials.password, remark) = (password, ONLY_NEW_PASSWORD);
            }
            credentials
        }
        None => Credentials {
            authority: CertificateAuthority::generate(&args.name)?,
            password: random_hex(16)?,
            cluster_secret: String::new(),
            backup_key: None,
        },
    };
    // Nodes of a lost cluster that come back must not be let in.
    credentials.cluster_secret = random_hex(32)? + "\n";
    if cluster.backup_to.is_some() && credentials.backup_key.is_none() {
        credentials.backup_key = Some(random_hex(32)? + "\n");
    }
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
    Ok(next_steps::after_create(&setup, &args.out, &url) + remark)
}

/// Nodes know their cluster by its name. Under the lost one's, they would take its data directories for
/// their own.
fn distinct_name(name: &str) -> Result<String> {
    let suffix = format!("-{}", random_hex(3)?);
    Ok(name[..name.len().min(NAME_BYTES_MAX - suffix.len())].to_owned() + &suffix)
}

fn add(args: &InitArgs, specs: &[NodeSpec]) -> Result<String> {
    let mut setup = Setup::read(&args.out, &args.name)?;
    let credentials = read_credentials(&setup, &args.out)?;
    let nodes = setup.add(specs, |node| is_forgotten(&args.out, node))?;
    let mut files = NewFiles::default();
    for node in &nodes {
        add_node(&mut files, &setup, node, &credentials)?;
    }
    files.write_into(&args.out)?;
    let warning = credentials.authority.warning().unwrap_or_default();
    Ok(next_steps::after_add(&setup, &nodes, &args.out) + &warning)
}

/// Whether the cluster has no node at the address of this one any more.
fn is_forgotten(folder: &Path, node: &NodeRecord) -> Result<bool> {
    let login = init_folder::login(folder).map_err(anyhow::Error::msg)?;
    let status =
        NodeClient::log_in(&login)?.expect_json::<serde_json::Value>(&[b"CLUSTER", b"STATUS"])?;
    let nodes = status["nodes"]
        .as_array()
        .context("the status has no nodes")?;
    let address = records::address(&node.host, node.port);
    let is_there = |it: &serde_json::Value| {
        it["address"]
            .as_str()
            .is_some_and(|it| it.eq_ignore_ascii_case(&address))
    };
    Ok(!nodes.iter().any(is_there))
}

/// Writes new certificates into the directory `renewal` of a cluster's folder.
fn renew(setup: &Setup, folder: &Path, renewal: &Path) -> Result<String> {
    let (authority, mut files) = (read_authority(setup, folder)?, NewFiles::default());
    ensure!(
        !folder.join(renewal).exists(),
        "{} has today's certificates; use those, or remove it first",
        folder.join(renewal).display()
    );
    for node in setup.current_nodes() {
        let place = renewal.join(node.folder());
        add_certificate(&mut files, &place, &authority, &setup.names_of(node))?;
    }
    files.write_into(folder)?;
    let warning = authority.warning().unwrap_or_default();
    Ok(next_steps::after_renew(setup, folder, renewal) + &warning)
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

fn read_credentials(setup: &Setup, folder: &Path) -> Result<Credentials> {
    Ok(Credentials {
        authority: read_authority(setup, folder)?,
        password: read(folder, PASSWORD)?.trim().to_owned(),
        cluster_secret: read(folder, CLUSTER_SECRET)?,
        backup_key: match setup.cluster.backup_to {
            Some(_) => Some(read(folder, BACKUP_KEY)?),
            None => None,
        },
    })
}

fn read_authority(setup: &Setup, folder: &Path) -> Result<CertificateAuthority> {
    let files = KeyPairFiles {
        certificate: read(folder, CA_CERTIFICATE)?,
        key: read(folder, CA_KEY)?,
    };
    CertificateAuthority::load(&setup.cluster.name, files)
        .with_context(|| format!("cannot use {}", folder.join(CA_KEY).display()))
}

fn read(directory: &Path, name: impl AsRef<Path>) -> Result<String> {
    let path = directory.join(name);
    let text = text_file::read(&path).and_then(|it| it.map_err(std::io::Error::other));
    text.with_context(|| format!("cannot read {}", path.display()))
}

fn random_hex(bytes: usize) -> Result<String> {
    let mut random = vec![0; bytes];
    aws_lc_rs::rand::fill(&mut random).map_err(|_| anyhow!("the system has no random numbers"))?;
    Ok(hex(&random))
}
