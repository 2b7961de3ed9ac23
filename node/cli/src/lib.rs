//! The client commands of `trow`. They reach a node only through the admin API and the OCI distribution API.
//!
//! Every command that prints a table can also print JSON.

// `println!` and `eprintln!` panic if the output is closed.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod access;
mod apply;
mod audit;
mod backup;
mod backup_dir;
mod backup_storage;
mod bench;
mod blob;
mod cache;
pub mod client;
mod cluster;
mod common;
mod connect_error;
mod cooldown;
mod credential_provider;
mod delete;
mod digest_prefix;
pub mod escape;
mod export;
pub mod failure;
mod gc;
mod image_name;
mod import;
mod inspect;
mod login;
mod lost;
mod ls;
mod new_cluster;
pub mod output;
mod policy;
mod policy_commands;
mod quota;
mod recover;
mod replication;
mod restore;
mod restriction;
mod retention;
mod robot;
mod scan;
mod schema;
mod scrub;
mod spinner;
mod sso;
mod status;
pub mod table;
mod tag;
mod token;
mod transfer;
mod trust_root;
mod vulns;
mod warm;
mod webhook;
mod whoami;

use std::path::Path;

use clap::Subcommand;
use trow_api_spec::Prefixes;

use failure::Failure;

/// The files of a node, which two commands need. The binary implements this, so this crate needs no server code.
pub trait LocalNode {
    /// Creates a cluster directory with new keys.
    ///
    /// # Errors
    /// The directory cannot be written.
    fn create_cluster_dir(&self, dir: &Path) -> anyhow::Result<()>;

    /// Returns the registry's host names and upstream prefixes from a configuration file.
    ///
    /// # Errors
    /// The file is invalid.
    fn registry_names(&self, config: &Path) -> Result<(Vec<String>, Prefixes), String>;
}

// A doc comment here would replace the help text of `trow` itself.
#[allow(missing_docs)]
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Log in to a registry, and save the login for later commands
    Login(login::Login),
    /// Remove a saved login from this machine
    Logout(login::Logout),
    /// Show your name, groups and permissions
    Whoami(whoami::Whoami),
    /// List repositories, or the images of one
    #[command(alias = "list")]
    Ls(ls::Ls),
    /// Show the platforms, layers, labels and attachments of an image
    Inspect(inspect::Inspect),
    /// Create cluster credentials, show cluster status and manage nodes
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    /// Locate the replicas of a blob
    #[command(subcommand)]
    Blob(blob::Blob),
    /// List images with lost blobs and repair them from a backup
    #[command(subcommand)]
    Lost(lost::Lost),
    /// Verify the data on all nodes and repair corruption
    Scrub(scrub::Scrub),
    /// Prefetch images into the pull-through cache
    Warm(warm::Warm),
    /// List, pin and purge images in the pull-through cache
    #[command(subcommand)]
    Cache(cache::Cache),
    /// Delete tags, manifests or a repository (reversible unless --purge is used)
    Delete(delete::Delete),
    /// Restore a deleted tag, manifest or repository within gc.grace
    Undelete(delete::Undelete),
    /// Tag or promote an image, show the history of a tag, or roll it back
    #[command(subcommand)]
    Tag(tag::Tag),
    /// Inspect and run garbage collection
    #[command(subcommand)]
    Gc(gc::Gc),
    /// Manage the retention policy and quotas
    #[command(subcommand)]
    Retention(retention::Retention),
    /// Show quota usage and free the blobs of unfinished pushes
    #[command(subcommand)]
    Quota(quota::Quota),
    /// List the Kubernetes workloads that use an image
    #[command(after_help = "Exit code 6 means that Trow has no current list of workloads.")]
    WhoUses(retention::WhoUses),
    /// Scan images for vulnerabilities, print their SBOMs, or run the scan worker
    #[command(subcommand)]
    Scan(scan::Scan),
    /// List the images and workloads that have a vulnerability or a package
    #[command(
        after_help = "Exit code 6 means that the search is inconclusive: with --running the list of workloads is outdated, or \
                      nothing matches and some images were not searched in full or with a recent database."
    )]
    Vulns(vulns::Vulns),
    /// Export images and their signatures to an OCI image layout
    Export(export::Export),
    /// Verify and import images from a directory or archive
    Import(import::Import),
    /// Copy images from or to other registries, or follow another site
    #[command(subcommand)]
    Replication(replication::Replication),
    /// Back up a running cluster to a directory or an S3 bucket
    Backup(backup::Backup),
    /// Restore a backup into a new cluster
    Restore(restore::Restore),
    /// Recover from the permanent loss of a majority of nodes
    Recover(recover::Recover),
    /// Apply policies, robot accounts, trust roots and cache pins from a file or directory
    Apply(apply::Apply),
    /// Print the JSON Schema of a declaration or a policy
    Schema(schema::Schema),
    /// Manage and test the access policy, or log in with an OIDC token
    #[command(subcommand)]
    Access(access::Access),
    /// Manage robot accounts
    #[command(subcommand)]
    Robot(robot::Robot),
    /// Manage your personal access tokens
    #[command(subcommand)]
    Token(token::Token),
    /// List, block and delete single sign-on users
    #[command(subcommand)]
    Sso(sso::Sso),
    /// Query the audit log
    Audit(audit::Audit),
    /// Manage and test the image policy that the admission webhook enforces
    #[command(subcommand)]
    Policy(policy::Policy),
    /// List upstream images that are younger than the minimum release age, and approve them
    #[command(subcommand)]
    Cooldown(cooldown::Cooldown),
    /// Manage the trust roots for keyless signatures
    #[command(subcommand)]
    TrustRoot(trust_root::TrustRoot),
    /// Manage the CA of the admission webhook
    #[command(subcommand)]
    Webhook(webhook::Webhook),
    /// Run as a kubelet credential provider for service account tokens
    CredentialProvider(credential_provider::CredentialProvider),
    /// Benchmark a registry or compare several
    #[command(subcommand)]
    Bench(bench::Bench),
}

impl Command {
    /// Runs the command.
    ///
    /// # Errors
    /// The reason for a non-zero exit code.
    pub fn run(self, node: &dyn LocalNode) -> Result<(), Failure> {
        match self {
            Command::Login(login) => login.run(),
            Command::Logout(logout) => logout.run(),
            Command::Whoami(whoami) => whoami.run(),
            Command::Ls(ls) => ls.run(),
            Command::Inspect(inspect) => inspect.run(),
            Command::Cluster(cluster) => cluster.run(node),
            Command::Blob(blob) => blob.run(),
            Command::Lost(lost) => lost.run(),
            Command::Scrub(scrub) => scrub.run(),
            Command::Warm(warm) => warm.run(),
            Command::Cache(cache) => cache.run(),
            Command::Cooldown(cooldown) => cooldown.run(),
            Command::TrustRoot(root) => root.run(),
            Command::Delete(delete) => delete.run(),
            Command::Undelete(undelete) => undelete.run(),
            Command::Tag(tag) => tag.run(),
            Command::Gc(gc) => gc.run(),
            Command::Retention(retention) => retention.run(),
            Command::Quota(quota) => quota.run(),
            Command::WhoUses(who) => who.run(),
            Command::Scan(scan) => scan.run(),
            Command::Vulns(vulns) => vulns.run(),
            Command::Export(export) => export.run(),
            Command::Import(import) => import.run(),
            Command::Replication(replication) => replication.run(),
            Command::Backup(backup) => backup.run(),
            Command::Restore(restore) => restore.run(),
            Command::Recover(recover) => recover.run(),
            Command::Apply(apply) => apply.run(),
            Command::Schema(schema) => schema.run(),
            Command::Access(access) => access.run(),
            Command::Robot(robot) => robot.run(),
            Command::Token(token) => token.run(),
            Command::Sso(sso) => sso.run(),
            Command::Audit(audit) => audit.run(),
            Command::Policy(policy) => policy.run(node),
            Command::Webhook(webhook) => webhook.run(),
            Command::CredentialProvider(provider) => provider.run(),
            Command::Bench(bench) => bench.run(),
        }
    }
}
