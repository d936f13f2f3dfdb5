//! The steps that an operator must take before a cluster can leave level 7.

use ringdove_core::catalog::shared::SECRET_ADVICE;
use std::fmt;

/// What an operator must do before a cluster can leave level 7.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeStep {
    /// Protected mode would lock out the clients of this node.
    Password,
    /// The members could no longer connect to each other with the built-in secret.
    Secret,
}

impl UpgradeStep {
    /// What to do.
    pub fn remedy(self) -> String {
        match self {
            UpgradeStep::Password => {
                "Give every node a password with --require-pass-file. If no stranger can reach the Redis \
                                      port, set RINGDOVE_PROTECTED_MODE=no on every node instead"
                    .to_owned()
            }
            UpgradeStep::Secret => format!(
                "Give the cluster a secret: {SECRET_ADVICE}. Add --previous-secret-file built-in until all nodes have the secret"
            ),
        }
    }
}

impl fmt::Display for UpgradeStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            UpgradeStep::Password => {
                "serves other machines without a password, which level 8 refuses by default"
            }
            UpgradeStep::Secret => {
                "has a password or users but no secret, which level 8 allows only for a single node"
            }
        })
    }
}
