//! The settings for TLS on the RESP port.

use super::{Conflict, Settings, Switch, conflict};
use ringdove_core::text::{Quoted, cleaned};
use std::path::PathBuf;
use std::str::FromStr;

/// Whether a node demands a protection, such as TLS, from Redis clients. The value is written like a [`Switch`], or as `optional`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// The node does not use the protection.
    Off,
    /// The node serves clients with and without the protection.
    Optional,
    /// The node refuses clients without the protection.
    Required,
}

impl FromStr for Requirement {
    type Err = String;

    fn from_str(text: &str) -> Result<Requirement, String> {
        match text.parse() {
            Ok(Switch(true)) => Ok(Requirement::Required),
            Ok(Switch(false)) => Ok(Requirement::Off),
            Err(_) if cleaned(text).eq_ignore_ascii_case("optional") => Ok(Requirement::Optional),
            Err(_) => Err(format!("{} is not one of true, false, optional", Quoted(cleaned(text)))),
        }
    }
}

/// The TLS mode of the RESP port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RespTls {
    /// Plain TCP.
    #[default]
    Off,
    /// TLS with the node's own certificate.
    NodeCertificate,
    /// TLS with a separate certificate.
    Files {
        /// The PEM file with the certificate chain.
        cert: PathBuf,
        /// The PEM file with the certificate's private key.
        key: PathBuf,
    },
}

impl RespTls {
    pub(super) fn of(given: &Settings) -> Result<RespTls, Conflict> {
        let is_on: bool = given.resp_tls_mode.is_some_and(|mode| mode != Requirement::Off);
        match (is_on, &given.resp_tls_cert, &given.resp_tls_key) {
            (false, None, None) => Ok(RespTls::Off),
            (true, None, None) => Ok(RespTls::NodeCertificate),
            (true, Some(cert), Some(key)) => Ok(RespTls::Files { cert: cert.clone(), key: key.clone() }),
            (_, Some(_), None) => conflict("resp_tls_cert", "needs --resp-tls-key with it"),
            (_, None, Some(_)) => conflict("resp_tls_key", "needs --resp-tls-cert with it"),
            (false, Some(_), Some(_)) => conflict("resp_tls_cert", "does nothing without --resp-tls"),
        }
    }
}

/// Which clients a RESP port with TLS admits. The default admits every client that uses TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsClients {
    /// Whether the port also serves clients without TLS.
    pub admits_plain: bool,
    /// The PEM file with the authorities of the clients' certificates. Without it, the node asks for no certificate.
    pub authorities: Option<PathBuf>,
    /// Whether the port serves TLS clients without a certificate, although it has `authorities`.
    pub admits_anonymous: bool,
}

impl TlsClients {
    pub(super) fn of(given: &Settings) -> Result<TlsClients, Conflict> {
        let authorities: Option<PathBuf> = match (given.resp_tls_auth_clients, &given.resp_tls_ca_cert) {
            (Some(Requirement::Off), _) => None,
            (Some(_), None) => return conflict("resp_tls_auth_clients", "needs --resp-tls-ca-cert with it"),
            (_, file) => file.clone(),
        };
        Ok(TlsClients {
            admits_plain: given.resp_tls_mode == Some(Requirement::Optional),
            authorities,
            admits_anonymous: given.resp_tls_auth_clients == Some(Requirement::Optional),
        })
    }

    /// Whether every client needs a certificate.
    pub(crate) fn need_certificates(&self) -> bool {
        self.authorities.is_some() && !self.admits_anonymous
    }

    pub(super) fn check(&self, tls: &RespTls) -> Result<(), Conflict> {
        if self.authorities.is_some() && *tls == RespTls::Off {
            return conflict("resp_tls_ca_cert", "does nothing without --resp-tls");
        }
        if self.need_certificates() && self.admits_plain {
            return conflict(
                "resp_tls",
                "`optional` admits clients without TLS, which show no certificate: require TLS, or add \
                 --resp-tls-auth-clients optional",
            );
        }
        Ok(())
    }
}
