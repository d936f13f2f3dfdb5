//! `ringdove certs`: creates a certificate authority, and issues certificates for nodes and clients.

use crate::Outcome;
use clap::Subcommand;
use ringdove_client::pki::{Role, files};
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Subcommand)]
pub enum CertsCommand {
    /// Create a certificate authority: ca.pem and ca.key. Do not copy ca.key to the nodes
    Init {
        /// Directory in which to create the certificate authority
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
    },
    /// Issue a directory with certificates for one node, or for a client with --client
    Issue {
        /// Directory of the certificate authority
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
        /// Name of the subdirectory of DIR that receives the certificates
        name: String,
        /// Issue a client certificate, which allows sending commands but not joining the cluster
        #[arg(long)]
        client: bool,
    },
}

pub fn run(command: CertsCommand) -> Outcome {
    match command {
        CertsCommand::Init { dir } => {
            files::init(&dir)?;
            println!("made an authority in {}", dir.display());
            println!("next: ringdove certs issue --dir {} NAME, once for each node", dir.display());
        }
        CertsCommand::Issue { dir, name, client } => {
            let role = if client { Role::Client } else { Role::Node };
            let directory = files::issue(&dir, &name, role)?;
            let directory = directory.display();
            match role {
                Role::Client => println!("next: ringdove get KEY --certs {directory}"),
                Role::Node => {
                    println!("next: copy {directory} to the node; ringdove node --certs {directory} …")
                }
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}
