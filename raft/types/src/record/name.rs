//! The names of all kinds of record. They are in one place, so that code such as `trow salvage` must handle each.

macro_rules! record_names {
    ($($variant:ident = $name:literal,)*) => {
        /// The name of a kind of record.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum RecordName { $(#[doc = concat!("`", $name, "`")] $variant,)* }

        impl RecordName {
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
    Owner = "owner",
    PrivateUpstream = "private-upstream",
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
