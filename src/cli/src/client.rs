//! Connects a subcommand to a running cluster.

use crate::{Failure, block_on};
use clap::Args;
use ringdove_client::pki::{Role, Trust};
use ringdove_client::{Client, ClientConfig};
use ringdove_core::resp::Reply;
use ringdove_server::config::{self, Credentials, HostPort, Millis, NodeAccess};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How to reach the cluster.
#[derive(Args, Clone)]
pub struct Connection {
    /// QUIC address of any member; may be repeated [default: that of this machine's node, or 127.0.0.1:7379]
    #[arg(long, value_name = "HOST:PORT", help_heading = "Connection")]
    quic: Vec<HostPort>,
    /// File with the cluster's secret (or RINGDOVE_SECRET_FILE, or the secret itself in RINGDOVE_SECRET)
    #[arg(long, value_name = "FILE", value_parser = config::path(), help_heading = "Connection")]
    secret_file: Option<PathBuf>,
    /// Directory with ca.pem, client.pem and client.key, instead of a secret (or RINGDOVE_CERTS)
    #[arg(long, value_name = "DIR", value_parser = config::path(), help_heading = "Connection")]
    certs: Option<PathBuf>,
    /// Configuration file of this machine's node, which supplies the address and the credentials that no flag gives [default:
    /// RINGDOVE_CONFIG, or /etc/ringdove/ringdove.toml if it exists]
    #[arg(long, value_name = "FILE", value_parser = config::path(), help_heading = "Connection")]
    config: Option<PathBuf>,
    /// How long to keep retrying before the command fails
    #[arg(long, value_name = "TIME", default_value = "10s", help_heading = "Connection")]
    timeout: Millis,
    #[arg(skip)]
    local_node: OnceLock<Result<Arc<NodeAccess>, String>>,
}

impl Connection {
    /// The configuration of a client.
    ///
    /// Fails if the secret or the certificates can't be used.
    pub fn config(&self) -> Result<ClientConfig, Failure> {
        Ok(ClientConfig::new(self.addresses()).trust(self.trust()?).deadline(self.timeout()))
    }

    /// The settings of this machine's node, which are read when they are first needed.
    pub fn local_node(&self) -> Result<&NodeAccess, Failure> {
        let find = || NodeAccess::find(self.config.clone(), std::env::vars_os());
        let found = self.local_node.get_or_init(|| find().map(Arc::new).map_err(|error| error.to_string()));
        found.as_deref().map_err(|reason| Failure(reason.clone()))
    }

    /// Loads the credentials named by the flags, or else by the settings of this machine's node.
    ///
    /// Fails if the secret or the certificates can't be used, or if those settings are needed and invalid.
    pub fn trust(&self) -> Result<Trust, Failure> {
        if self.quic.is_empty() {
            self.local_node()?;
        }
        let credentials = match (self.secret_file.as_deref(), self.certs.as_deref()) {
            (None, None) => self.local_node()?.credentials().map_err(Failure)?,
            (secret_file, certs) => Credentials::choose(secret_file, None, certs)?,
        };
        Ok(credentials.trust(Role::Client)?)
    }

    /// How long to keep retrying before a command fails.
    pub fn timeout(&self) -> Duration {
        self.timeout.into()
    }

    /// A copy of these settings that connects to `quic` instead.
    pub fn to(&self, quic: HostPort) -> Connection {
        Connection { quic: vec![quic], ..self.clone() }
    }

    /// A copy of these settings for another cluster, with that cluster's secret file or certificates if either is given.
    pub fn to_cluster(
        &self,
        quic: Vec<HostPort>,
        credentials: (Option<PathBuf>, Option<PathBuf>),
    ) -> Connection {
        match credentials {
            (None, None) => Connection { quic, ..self.clone() },
            (secret_file, certs) => Connection { quic, secret_file, certs, ..self.clone() },
        }
    }

    /// Whether a flag names a QUIC address or credentials.
    pub fn is_given(&self) -> bool {
        !self.quic.is_empty() || self.secret_file.is_some() || self.certs.is_some()
    }

    /// The given addresses, or that of this machine's node.
    pub fn seeds(&self) -> String {
        self.addresses().join(", ")
    }

    /// The given addresses, or that of this machine's node, as a list. The list is empty only if [`trust`](Self::trust) fails.
    pub fn addresses(&self) -> Vec<String> {
        match self.quic.as_slice() {
            [] => self.local_node().into_iter().map(|node| node.quic.to_string()).collect(),
            seeds => seeds.iter().map(HostPort::to_string).collect(),
        }
    }
}

/// The arguments of a subcommand, together with the connection flags.
#[derive(Args)]
pub struct WithConnection<T: Args> {
    #[command(flatten)]
    pub what: T,
    #[command(flatten)]
    pub connection: Connection,
}

/// Connects a client and runs `work` with it.
pub fn with_client<T>(
    connection: &Connection,
    work: impl AsyncFnOnce(Client) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let config = connection.config()?;
    block_on(async move { work(Client::connect(config).await?).await })
}

/// Runs one command.
pub fn reply_of(connection: &Connection, command: &[&[u8]]) -> Result<Reply, Failure> {
    with_client(connection, async |client| Ok(client.command(command).await?))
}
