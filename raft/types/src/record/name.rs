//! The names of all kinds of record. They are in one place, so that code such as `trow salvage` must handle each.

macro_rules! record_names {
    ($($variant:ident = $name:literal,)*) => {
        /// The name of a kind of record.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum RecordName { $(#[doc = concat!("`", $name, "`")] $variant,)* }

        impl RecordName {
            /// All kinds.
            pub const ALL: &[RecordName] = &[$(RecordName::$variant,)*];

            /// Returns the stored name, which must never change.
            pub const fn as_str(self) -> &'static str {
                match self { $(RecordName::$variant => $name,)* }
            }

            /// Returns the kind with this stored name, unless a later version added it.
            pub fn parse(name: &str) -> Option<RecordName> {
                match name { $($name => Some(RecordName::$variant),)* _ => None }
            }
        }
    };
}

record_names! {
    ApplyLease = "apply-lease",
    CacheInUse = "cache-in-use",
    CacheMovedTag = "cache-moved-tag",
    Cooldown = "cooldown",
    CooldownApproval = "cooldown-approval",
    DeclarationStatus = "declaration-status",
    DisabledSecret = "disabled-secret",
    FinishedRule = "finished-rule",
    LoginsEnded = "logins-ended",
    MirrorSecret = "mirror-secret",
    MutatingWebhook = "mutating-webhook",
    Owner = "owner",
    PrivateUpstream = "private-upstream",
    PrunedSecret = "pruned-secret",
    Release = "release",
    ReleaseDate = "release-date",
    ReleaseFormat = "release-format",
    ReleaseKept = "release-kept",
    ReleaseTag = "release-tag",
    ReleaseWorkloads = "release-workloads",
    ReplacedPolicies = "replaced-policies",
    RobotScope = "robot-scope",
    ScanPulled = "scan-pulled",
    ScanRequest = "scan-request",
    ScanResult = "scan-result",
    ScanWorker = "scan-worker",
    ScopedRobot = "scoped-robot",
    Secondary = "secondary",
    SsoEarlier = "sso-earlier",
    SsoRefresh = "sso-refresh",
    SsoStatus = "sso-status",
    SsoUser = "sso-user",
    TrustRoot = "trust-root",
    TrustRootTuf = "trust-root-tuf",
    Withdrawal = "withdrawal",
    WorkloadImage = "workload-image",
    WorkloadList = "workload-list",
}

/// How a secondary treats a kind of record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    /// Each site has its own records.
    Local,
    /// The secondary has the primary's records, and rejects other changes.
    Copied,
    /// The secondary adds the primary's records to its own.
    Merged,
}

impl RecordName {
    /// Returns how a secondary treats the records.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn sharing(self) -> Sharing {
        use RecordName as R;
        match self {
            R::ScopedRobot | R::RobotScope | R::SsoUser | R::CooldownApproval | R::TrustRoot | R::TrustRootTuf => {
                Sharing::Copied
            }
            R::DisabledSecret | R::PrunedSecret | R::Owner | R::Release | R::ReleaseKept | R::ReleaseTag => Sharing::Merged,
            // Only the site that issued a session or holds a refresh token can use it.
            R::LoginsEnded | R::SsoEarlier | R::SsoRefresh | R::SsoStatus
            // Each site has its own Kubernetes cluster.
            | R::MirrorSecret | R::MutatingWebhook
            // These describe the workloads of this site's Kubernetes cluster.
            | R::CacheInUse | R::ReleaseWorkloads | R::WorkloadImage | R::WorkloadList
            // Each site has its own cache and scans.
            | R::CacheMovedTag | R::PrivateUpstream | R::ScanPulled | R::ScanRequest | R::ScanResult | R::ScanWorker
            // Each site converts these earlier formats of release ages by itself.
            | R::Cooldown | R::ReleaseDate | R::ReleaseFormat | R::Withdrawal
            | R::ApplyLease | R::DeclarationStatus | R::FinishedRule | R::ReplacedPolicies | R::Secondary => Sharing::Local,
        }
    }
}
