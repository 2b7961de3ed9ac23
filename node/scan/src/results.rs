//! Answers questions about one image.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use trow_api_admin::endpoints::scan::{
    FindingOrder, GetImageScan, GetScanPackages, GetScanSbom, RequestScan,
};
use trow_api_admin::types::browse::ImageSummary;
use trow_api_admin::types::contents::{Package, Sbom};
use trow_api_admin::types::platform::Platform;
use trow_api_admin::types::scan::{ImageScan, PlatformScan, ScanSummary};
use trow_api_oci::ByteStream;
use trow_api_policy::access::Permissions;
use trow_api_policy::vulnerability::Finding;
use trow_api_spec::natural;
use trow_raft_state::StateError;
use trow_raft_types::{Digest, RepoName};

use crate::image::{self, Part, summarize};
use crate::names::{may_read, pull_name};
use crate::queue::Requester;
use crate::records::{Failure, ScanRequest, ScanResult, Worker};
use crate::status::worker_problem;
use crate::{ScanError, Scans};

/// The message for an image without parts.
pub(crate) const NOT_AN_IMAGE: &str = "only container images for Linux can be scanned";
/// The number of packages that a response lists.
const PACKAGES_MAX: usize = 1000;

impl Scans {
    /// Returns the results of an image.
    ///
    /// # Errors
    /// Fails if the caller may not pull the image, if it cannot be scanned, or if a report is unreadable.
    pub async fn image(
        &self,
        permissions: &Permissions,
        query: GetImageScan,
    ) -> Result<ImageScan, ScanError> {
        self.image_after(permissions, query, None).await
    }

    /// Requests a scan of an image unless its results are current, and returns them without their findings.
    ///
    /// # Errors
    /// Fails if the caller may not pull the image, or if it cannot be scanned.
    pub async fn request_scan(
        &self,
        permissions: &Permissions,
        RequestScan { name, host, recreate }: RequestScan,
    ) -> Result<ImageScan, ScanError> {
        let query = GetImageScan { name, host, n: Some(0), ..GetImageScan::default() };
        self.image_after(
            permissions,
            query,
            Some(if recreate { Requester::Recreate } else { Requester::User }),
        )
        .await
    }

    pub(crate) async fn image_after(
        &self,
        permissions: &Permissions,
        query: GetImageScan,
        request: Option<Requester>,
    ) -> Result<ImageScan, ScanError> {
        self.check_enabled()?;
        let stale = self.is_stale().await;
        let (repo, digest) = self.resolve(permissions, &query.name, query.host.as_deref()).await?;
        let parts = self.parts_of(&repo, digest, None).await?;
        if let Some(by) = request {
            self.request(&repo, &parts, by).await?;
        }

        let (mut platforms, view) = (Vec::new(), self.parts.metadata.local());
        let (results, worker) = (image::results(&view, &parts)?, Worker::read(&view)?);
        let state = worker.clone().unwrap_or_default().state;
        for (part, result) in parts.iter().zip(&results) {
            let request = ScanRequest::waiting(&view, &part.digest)?;
            platforms.push(PlatformScan {
                platform: part.platform.as_ref().map(Platform::to_string),
                digest: part.digest,
                is_current: result.is_current(&state),
                needs_sbom: result.needs_sbom(&state) || request.as_ref().is_some_and(|it| it.recreate),
                is_requested: request.is_some(),
                failure: result.failure.as_ref().map(|failure| failure.describe_to(permissions)),
            });
        }
        drop(view);

        let mut findings = BTreeSet::new();
        for scan in results.iter().filter_map(|it| it.scan.as_ref()).filter(|_| query.n != Some(0)) {
            findings.extend(self.report(&scan.report).await?.findings.into_iter().map(without_purl));
        }
        findings.retain(|it| !query.fixable || it.fixed_in.is_some());
        let total = findings.len() as u64;
        let fixable = findings.iter().filter(|it| it.fixed_in.is_some()).count() as u64;
        let findings = sorted(findings, query.order.unwrap_or_default()).into_iter();
        let findings = findings.skip(query.after.unwrap_or(0)).take(query.n.unwrap_or(usize::MAX)).collect();
        let (summary, worker_problem) = (summarize(&results), worker_problem(worker.as_ref()));
        Ok(ImageScan {
            repo: pull_name(&repo),
            digest,
            summary,
            platforms,
            findings,
            total,
            fixable,
            worker_problem,
            stale,
        })
    }

    /// Returns the compressed SBOM of an image.
    ///
    /// # Errors
    /// Fails if the caller may not pull the image, or if it has no single scanned platform.
    pub async fn sbom(&self, permissions: &Permissions, query: GetScanSbom) -> Result<ByteStream, ScanError> {
        self.check_enabled()?;
        self.is_stale().await;
        let platform = query.platform.map(|text| text.parse::<Platform>()).transpose();
        let platform = platform.map_err(|why| ScanError::Invalid(why.to_string()))?;
        let (repo, digest) = self.resolve(permissions, &query.name, query.host.as_deref()).await?;
        let parts = self.parts_of(&repo, digest, platform.clone()).await?;
        let names = || {
            Vec::from_iter(parts.iter().flat_map(|part| &part.platform).map(Platform::to_string)).join(", ")
        };
        let part = match (&parts[..], platform.map(Platform::normalized)) {
            ([Part { platform: Some(found), .. }, ..], Some(wanted)) if !wanted.matches(found) => {
                return Err(ScanError::NotFound(format!("the image has no platform {wanted}")));
            }
            ([part], _) | ([part, ..], Some(_)) => part,
            _ => {
                return Err(ScanError::Invalid(format!(
                    "the image has several platforms: select one of {}",
                    names()
                )));
            }
        };
        let name = format!("{}@{}", pull_name(&repo), part.digest);
        let unscanned =
            || ScanError::NotFound(format!("the image has not been scanned: run `trow scan image {name}`"));
        let scan = part.result(&self.parts.metadata.local())?.scan.ok_or_else(unscanned)?;
        self.open(&scan.sbom).await
    }

    /// Returns the packages of all scanned platforms of an image.
    ///
    /// # Errors
    /// Fails if the caller may not pull the image, or if none of its platforms has a readable result.
    pub async fn packages(
        &self,
        permissions: &Permissions,
        query: GetScanPackages,
    ) -> Result<Sbom, ScanError> {
        self.check_enabled()?;
        self.is_stale().await;
        let (repo, digest) = self.resolve(permissions, &query.name, None).await?;
        let parts = self.parts_of(&repo, digest, None).await?;
        let results = image::results(&self.parts.metadata.local(), &parts)?;
        if results.iter().all(|it| it.scan.is_none()) {
            return Err(ScanError::NotFound("the image has not been scanned".to_owned()));
        }
        let mut all = BTreeSet::new();
        for scan in results.iter().filter_map(|it| it.scan.as_ref()) {
            let packages = self.report(&scan.report).await?.packages.into_iter();
            all.extend(packages.map(|it| Package {
                name: it.name,
                version: Some(it.version),
                license: None,
            }));
        }
        let (total, part) = (all.len() as u64, query.package.unwrap_or_default().trim().to_lowercase());
        all.retain(|it| it.name.to_lowercase().contains(&part));
        let (matching, packages) = (all.len() as u64, all.into_iter().take(PACKAGES_MAX).collect());
        Ok(Sbom { format: "CycloneDX".to_owned(), total, matching, packages })
    }

    /// Returns the analysis of a manifest, for the worker.
    ///
    /// # Errors
    /// Fails if none is stored.
    pub async fn analysis(&self, manifest: Digest) -> Result<ByteStream, ScanError> {
        self.check_enabled()?;
        self.is_stale().await;
        let blob =
            ScanResult::of(&self.parts.metadata.local(), &manifest)?.scan.and_then(|scan| scan.analysis);
        self.open(&blob.ok_or_else(|| ScanError::NotFound(format!("no analysis of {manifest} is stored")))?)
            .await
    }

    /// Adds the summary of its results to each container image of `repo`, if the caller may see them.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub async fn annotate(
        &self,
        permissions: &Permissions,
        repo: &RepoName,
        images: &mut [ImageSummary],
    ) -> Result<(), StateError> {
        if !self.is_enabled() || !may_read(permissions, repo) {
            return Ok(());
        }
        let (repo, digests) =
            (repo.clone(), Vec::from_iter(images.iter().map(|image| (image.digest, image.platform_count))));
        let summaries = self.read(move |view, settings| {
            let summary = |(digest, platform_count)| {
                let parts = image::parts(view, &repo, digest, &settings.platforms)?;
                let summary = summarize(&image::results(view, &parts)?);
                let platforms = parts.iter().flat_map(|part| &part.platform).map(Platform::to_string);
                let only_for =
                    platforms.filter(|_| summary.is_scanned && platform_count > parts.len() as u64).collect();
                Ok((!parts.is_empty()).then_some(ScanSummary { only_for, ..summary }))
            };
            digests.into_iter().map(summary).collect::<Result<Vec<_>, StateError>>()
        });
        images.iter_mut().zip(summaries.await?).for_each(|(image, summary)| image.vulnerabilities = summary);
        Ok(())
    }

    /// Returns the parts of an image for `platform`, or else for the configured ones.
    async fn parts_of(
        &self,
        repo: &RepoName,
        digest: Digest,
        platform: Option<Platform>,
    ) -> Result<Vec<Part>, ScanError> {
        let repo = repo.clone();
        let parts = self.read(move |view, settings| {
            image::parts(
                view,
                &repo,
                digest,
                platform.as_ref().map_or(&settings.platforms, std::slice::from_ref),
            )
        });
        Some(parts.await?)
            .filter(|parts| !parts.is_empty())
            .ok_or_else(|| ScanError::Invalid(NOT_AN_IMAGE.to_owned()))
    }
}

impl Failure {
    /// Returns the cause, unless it may name a repository that is hidden from the caller.
    fn describe_to(&self, permissions: &Permissions) -> String {
        match may_read(permissions, &self.repo) {
            true => self.why.clone(),
            false => "the same manifest failed to scan in another repository".to_owned(),
        }
    }
}

/// A package URL names the architecture, so it would list each finding once for every platform.
fn without_purl(mut finding: Finding) -> Finding {
    finding.package.purl.clear();
    finding
}

fn sorted(findings: BTreeSet<Finding>, order: FindingOrder) -> Vec<Finding> {
    let mut findings = Vec::from_iter(findings);
    findings.sort_by_key(|it| (Reverse(it.severity), it.fixed_in.is_none()));
    match order {
        FindingOrder::Severity => {}
        FindingOrder::Id => findings.sort_by(|a, b| natural::compare(&a.id, &b.id)),
        FindingOrder::Package => findings.sort_by(|a, b| a.package.name.cmp(&b.package.name)),
        FindingOrder::Fix => findings.sort_by_key(|it| it.fixed_in.is_none()),
        FindingOrder::Published => findings.sort_by_key(|it| Reverse(it.published)),
    }
    findings
}
