//! The kind of server that a node announces to Redis clients.

use crate::command::{CommandError, CommandSpec};
use ringdove_core::text::{Quoted, cleaned};
use std::str::FromStr;

/// The kind of server that INFO, HELLO and CLUSTER describe. The mode does not affect where keys are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ServerMode {
    /// A node of a Redis Cluster.
    #[default]
    Cluster,
    /// A single Redis server.
    Standalone,
}

impl ServerMode {
    /// The name of the mode in settings, INFO and HELLO.
    pub fn as_str(self) -> &'static str {
        match self {
            ServerMode::Cluster => "cluster",
            ServerMode::Standalone => "standalone",
        }
    }

    /// Refuses the commands of cluster clients in standalone mode. Some clients detect the mode by this error.
    pub(crate) fn check(self, spec: &CommandSpec) -> Result<(), CommandError> {
        let is_of_cluster =
            || spec.name.starts_with("cluster|") || matches!(spec.name, "asking" | "readonly" | "readwrite");
        match self == ServerMode::Standalone && is_of_cluster() {
            true => Err(CommandError::err("This instance has cluster support disabled")),
            false => Ok(()),
        }
    }
}

impl FromStr for ServerMode {
    type Err = String;

    fn from_str(text: &str) -> Result<ServerMode, String> {
        let text = cleaned(text);
        let mut modes = [ServerMode::Cluster, ServerMode::Standalone].into_iter();
        modes
            .find(|mode| text.eq_ignore_ascii_case(mode.as_str()))
            .ok_or_else(|| format!("{} is not one of cluster, standalone", Quoted(text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::testing::{TestNode, sent};

    #[test]
    fn standalone_mode_is_announced_everywhere() {
        let mut node = TestNode::new(1);
        node.mode = ServerMode::Standalone;
        let mut connection = node.connect();
        for (command, expected) in [
            ("INFO", "redis_mode:standalone"),
            ("INFO", "cluster_enabled:0"),
            ("HELLO", "mode $10 standalone"),
            ("READONLY", "-ERR This instance has cluster support disabled"),
            ("CLUSTER SLOTS", "-ERR This instance has cluster support disabled"),
            ("CLUSTER COUNTKEYSINSLOT 7", "-ERR This instance has cluster support disabled"),
            (r#"EVAL "return redis.call('INFO')" 0"#, "redis_mode:standalone"),
            (r#"EVAL "return redis.call('INFO')" 0"#, "cluster_enabled:0"),
            (r#"EVAL "return redis.call('CLUSTER', 'KEYSLOT', 'k')" 0"#, "cluster support disabled"),
        ] {
            connection.receive(format!("{command}\r\n").as_bytes(), &mut node);
            node.take_turns(&mut connection);
            let reply = sent(&mut connection);
            assert!(reply.contains(expected), "{command}: {reply}");
        }
    }
}
