//! The benchmark cases of `trow bench run`.

/// A row of `trow bench run`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Case {
    /// GET a manifest by tag.
    GetManifestByTag,
    /// GET a manifest by digest.
    GetManifestByDigest,
    /// HEAD a manifest by tag.
    HeadManifestByTag,
    /// GET a 4 KiB blob.
    #[value(name = "get-blob-4kib")]
    GetBlob4KiB,
    /// GET a 256 KiB blob.
    #[value(name = "get-blob-256kib")]
    GetBlob256KiB,
    /// GET a 1 MiB blob.
    #[value(name = "get-blob-1mib")]
    GetBlob1MiB,
    /// GET a 1 MiB blob with 4 clients.
    #[value(name = "get-blob-1mib-4-clients")]
    GetBlob1MiBFourClients,
    /// GET the large blob with 8 clients.
    PullBigBlob,
    /// Push one large blob per round, in two requests.
    PushBigBlob,
    /// PUT a new manifest with a new tag.
    PutManifest,
    /// PUT a new manifest with one client.
    #[value(name = "put-manifest-1-client")]
    PutManifestOneClient,
    /// Push a 4 KiB blob, in two requests.
    #[value(name = "push-blob-4kib")]
    PushBlob4KiB,
    /// Push a 4 KiB blob with 8 clients.
    #[value(name = "push-blob-4kib-8-clients")]
    PushBlob4KiBEightClients,
    /// Push a 4 KiB blob with one client.
    #[value(name = "push-blob-4kib-1-client")]
    PushBlob4KiBOneClient,
}

impl Case {
    /// Returns the name used on the command line and in the report.
    pub(super) fn name(self) -> String {
        clap::ValueEnum::to_possible_value(&self).map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Returns the fixed number of clients, or `None` if `--clients` applies.
    pub(super) fn clients(self) -> Option<usize> {
        match self {
            Case::PushBigBlob | Case::PutManifestOneClient | Case::PushBlob4KiBOneClient => Some(1),
            Case::GetBlob1MiBFourClients => Some(4),
            Case::PullBigBlob | Case::PushBlob4KiBEightClients => Some(8),
            _ => None,
        }
    }

    /// Returns whether the case transfers the big blob.
    pub(super) fn is_big(self) -> bool {
        matches!(self, Case::PullBigBlob | Case::PushBigBlob)
    }
}
