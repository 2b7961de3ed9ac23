//! The rows of `trow bench run`.

/// A row of `trow bench run`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Case {
    /// GET of a manifest by its tag.
    GetManifestByTag,
    /// GET of a manifest by its digest.
    GetManifestByDigest,
    /// HEAD of a manifest by its tag.
    HeadManifestByTag,
    /// GET of a blob of 4 KiB.
    #[value(name = "get-blob-4kib")]
    GetBlob4KiB,
    /// GET of a blob of 256 KiB.
    #[value(name = "get-blob-256kib")]
    GetBlob256KiB,
    /// GET of a blob of 1 MiB.
    #[value(name = "get-blob-1mib")]
    GetBlob1MiB,
    /// The same with 4 clients.
    #[value(name = "get-blob-1mib-4-clients")]
    GetBlob1MiBFourClients,
    /// GET of the big blob with 8 clients.
    PullBigBlob,
    /// Push of one new big blob a round, in two requests.
    PushBigBlob,
    /// PUT of a new manifest with a new tag.
    PutManifest,
    /// The same with one client.
    #[value(name = "put-manifest-1-client")]
    PutManifestOneClient,
    /// Push of a new blob of 4 KiB, in two requests.
    #[value(name = "push-blob-4kib")]
    PushBlob4KiB,
    /// The same with 8 clients.
    #[value(name = "push-blob-4kib-8-clients")]
    PushBlob4KiBEightClients,
    /// The same with one client.
    #[value(name = "push-blob-4kib-1-client")]
    PushBlob4KiBOneClient,
}

impl Case {
    /// Its name on the command line and in the report.
    pub(super) fn name(self) -> String {
        clap::ValueEnum::to_possible_value(&self).map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// How many clients it has, if `--clients` does not decide that.
    pub(super) fn clients(self) -> Option<usize> {
        match self {
            Case::PushBigBlob | Case::PutManifestOneClient | Case::PushBlob4KiBOneClient => Some(1),
            Case::GetBlob1MiBFourClients => Some(4),
            Case::PullBigBlob | Case::PushBlob4KiBEightClients => Some(8),
            _ => None,
        }
    }

    /// Whether it moves the big blob.
    pub(super) fn is_big(self) -> bool {
        matches!(self, Case::PullBigBlob | Case::PushBigBlob)
    }
}
