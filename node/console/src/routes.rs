//! Maps paths to pages, and authorizes access to them.

use futures::FutureExt as _;
use http::StatusCode;
use trow_api_policy::access::{ClusterPermission, Verb};

use super::{Failure, PageRequest, Reply, demo_login, login};

/// A navigation entry and its pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Section {
    Overview,
    Cluster,
    Images,
    Vulnerabilities,
    Teams,
    Cache,
    Policy,
    Access,
    Activity,
    Disk,
    Replication,
}

/// A section with its label and path.
type Entry = (Section, &'static str, &'static str);

impl Section {
    /// All sections in navigation order, under the names of their groups.
    pub(crate) const GROUPS: [(&str, &[Entry]); 3] = [
        (
            "Registry",
            &[
                (Section::Overview, "Overview", ""),
                (Section::Images, "Images", "images/"),
                (Section::Cache, "Cache", "cache/"),
                (Section::Teams, "Teams", "teams/"),
            ],
        ),
        (
            "Security",
            &[
                (Section::Vulnerabilities, "Vulnerabilities", "vulnerabilities/"),
                (Section::Policy, "Admission", "admission/"),
                (Section::Access, "Access", "access/"),
                (Section::Activity, "Audit", "audit/"),
            ],
        ),
        (
            "System",
            &[
                (Section::Cluster, "Cluster", "cluster/"),
                (Section::Disk, "Storage", "storage/"),
                (Section::Replication, "Replication", "replication/"),
            ],
        ),
    ];

    /// Further paths of some sections, which bookmarks may use.
    const ALIASES: [(Section, &str); 3] =
        [(Section::Policy, "policy/"), (Section::Activity, "activity/"), (Section::Disk, "disk/")];

    /// Returns the section of a path, and the rest of the path.
    pub(crate) fn of(path: &str) -> Option<(Section, &str)> {
        match path {
            "" => return Some((Section::Overview, path)),
            "nodes" => return Some((Section::Cluster, path)),
            _ => {}
        }
        let entries = Section::GROUPS.into_iter().flat_map(|(_, entries)| entries);
        let paths =
            entries.map(|(section, _, start)| (*section, *start)).filter(|(_, start)| !start.is_empty());
        paths.chain(Section::ALIASES).find_map(|(section, start)| Some((section, path.strip_prefix(start)?)))
    }

    pub(crate) fn is_open_to(self, visit: &PageRequest) -> bool {
        self.authorize(visit).is_ok()
    }

    /// Returns whether the navigation shows the section. Many clusters never have a replication policy or teams.
    pub(crate) fn is_listed_for(self, visit: &PageRequest) -> bool {
        let has_policy =
            || visit.console().node.metadata().local().replication_revision().is_ok_and(|at| at > 0);
        self.is_open_to(visit)
            && match self {
                Section::Vulnerabilities => visit.console().node.has_scans,
                Section::Replication => has_policy(),
                Section::Teams => !visit.permissions().teams().is_empty(),
                _ => true,
            }
    }

    fn authorize(self, visit: &PageRequest) -> Result<(), Failure> {
        let permissions = visit.permissions();
        match self {
            Section::Cluster | Section::Cache | Section::Disk | Section::Replication => {
                visit.require(ClusterPermission::View)
            }
            Section::Access => visit.require(ClusterPermission::Admin),
            Section::Activity => visit.require(ClusterPermission::Audit),
            Section::Teams if permissions.is_manager() => Ok(()),
            Section::Teams => {
                let why = "You manage no repositories. Ask an administrator for a rule with `can: [manage]`";
                Err(Failure::Other(StatusCode::FORBIDDEN, why.to_owned()))
            }
            Section::Images if permissions.may_below(Verb::Pull, "") => Ok(()),
            Section::Overview if visit.may_cluster(ClusterPermission::View) => Ok(()),
            Section::Overview | Section::Images | Section::Policy | Section::Vulnerabilities => {
                permissions.is_authenticated().then_some(()).ok_or(Failure::LoginRequired)
            }
        }
    }
}

/// Routes a request that has passed the `Sec-Fetch-Site` check.
pub(crate) async fn dispatch(visit: &PageRequest) -> Result<Reply, Failure> {
    let path = visit.path();
    if visit.cluster().is_none() {
        return Ok(super::cluster::no_cluster_page().into());
    }
    match path {
        "login" => return login::handle(visit).await,
        demo_login::PATH => return demo_login::handle(visit).boxed().await,
        "sso" => return super::sso::start(visit).boxed().await,
        "callback" => return super::sso::finish(visit).boxed().await,
        "logout" if !visit.is_logged_in() => return Ok(Reply::SeeOther(visit.link("login", &[]))),
        _ if visit.is_post() => visit.check_form()?,
        _ => {}
    }
    match (path, Section::of(path)) {
        ("logout", _) => login::log_out(visit).boxed().await,
        ("you", _) => super::account::handle(visit).boxed().await,
        ("cli", _) => super::cli_login::handle(visit),
        ("", _) if !Section::Overview.is_open_to(visit) && Section::Images.is_open_to(visit) => {
            Ok(Reply::SeeOther(visit.link("images/", &[])))
        }
        (_, Some((section, rest))) => {
            section.authorize(visit)?;
            page(visit, section, rest).await
        }
        _ if Section::of(&format!("{path}/")).is_some() => Ok(Reply::SeeOther(
            visit.link(&format!("{path}/"), &visit.query_fields().pairs().collect::<Vec<_>>()),
        )),
        _ => Err(Failure::no_such_page()),
    }
}

async fn page(visit: &PageRequest, section: Section, rest: &str) -> Result<Reply, Failure> {
    match section {
        Section::Overview => super::overview::handle(visit).boxed().await,
        Section::Cluster => super::cluster::handle(visit, rest).boxed().await,
        Section::Images => super::images::handle(visit, rest).boxed().await,
        Section::Vulnerabilities => super::vulnerabilities::handle(visit, rest).boxed().await,
        Section::Teams => super::teams::handle(visit, rest).boxed().await,
        Section::Cache => super::cache::handle(visit, rest).boxed().await,
        Section::Policy => super::policy::handle(visit, rest).boxed().await,
        Section::Access => super::access::handle(visit, rest).boxed().await,
        Section::Activity => super::activity::handle(visit, rest).boxed().await,
        Section::Disk => super::disk::handle(visit, rest).boxed().await,
        Section::Replication => super::replication::handle(visit, rest).boxed().await,
    }
}
