//! The credentials for a server, from its URL, from flags and from the environment.

use super::link::tls_connector;
use super::{Address, Server};
use crate::Failure;
use ringdove_core::text::visible_path;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use std::time::Duration;

/// The credentials that flags name. Those in the URL take precedence.
pub struct Login<'a> {
    pub user: Option<&'a str>,
    pub password_file: Option<&'a Path>,
    pub authority: Option<&'a Path>,
    /// The files with a client certificate and its key.
    pub identity: Option<(&'a Path, &'a Path)>,
}

impl Server {
    pub fn new(mut address: Address, login: &Login<'_>, timeout: Duration) -> Result<Server, Failure> {
        address.user = address.user.or(login.user.map(Into::into));
        let password = match login.password_file {
            Some(file) => {
                let text = std::fs::read_to_string(file);
                let text = text.map_err(|error| Failure(format!("{}: {error}", visible_path(file))))?;
                Some(text.trim_end_matches(['\r', '\n']).into())
            }
            None => {
                std::env::var_os("REDISCLI_AUTH").filter(|text| !text.is_empty()).map(OsStringExt::into_vec)
            }
        };
        address.password = address.password.or(password);
        if !address.uses_tls && (login.authority.is_some() || login.identity.is_some()) {
            return Err(Failure("--cacert and --cert need a URL that begins with rediss://".to_owned()));
        }
        let tls = address.uses_tls.then(|| tls_connector(login.authority, login.identity)).transpose()?;
        Ok(Server { address, tls, timeout })
    }

    /// Adds the likely remedy to an error from connecting.
    pub fn advise(&self, error: &io::Error) -> Failure {
        let text = error.to_string();
        let advice = match () {
            () if text.contains("NOAUTH") => " Give the password with --password-file or in REDISCLI_AUTH",
            () if text.contains("UnknownIssuer") => " Name the server's certificate authority with --cacert",
            () if text.contains("CertificateRequired") => " Give a client certificate with --cert and --key",
            () if text.contains("answered") || error.kind() == io::ErrorKind::ConnectionRefused => {
                return Failure(text);
            }
            () if self.tls.is_none() => " If the server expects TLS, use rediss://",
            () => return Failure(text),
        };
        Failure(format!("{text}.{advice}"))
    }
}
