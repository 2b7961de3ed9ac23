//! Robots: accounts for programs, with a secret that the registry made. Times are milliseconds since 1970.

/// A robot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Robot {
    /// The groups of the access document that it is in.
    pub groups: Vec<String>,
    /// Its secret.
    pub secret: RobotSecret,
    /// The secret before the last rotation.
    pub previous: Option<RobotSecret>,
    /// How long a new secret lasts, in milliseconds. None for ever.
    pub life: Option<u64>,
    /// When it was created.
    pub created_at: u64,
    /// By whom.
    pub created_by: String,
}

/// What is kept of a robot's secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RobotSecret {
    /// Its SHA-256.
    pub hash: [u8; 32],
    /// When it ends. None if it never does.
    pub expires_at: Option<u64>,
}

impl Robot {
    /// The secrets that are valid at `now`.
    pub fn secrets_at(&self, now: u64) -> impl Iterator<Item = &RobotSecret> {
        let all = std::iter::once(&self.secret).chain(&self.previous);
        all.filter(move |secret| secret.expires_at.is_none_or(|end| now < end))
    }
}
