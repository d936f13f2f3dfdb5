//! The URL of a server.

use percent_encoding::percent_decode_str;
use ringdove_server::config::HostPort;

const DEFAULT_PORT: u16 = 6379;

/// The contents of a URL such as `rediss://user:password@host:6379`.
#[derive(Clone)]
pub struct Address {
    pub server: HostPort,
    pub uses_tls: bool,
    pub user: Option<Vec<u8>>,
    pub password: Option<Vec<u8>>,
}

impl Address {
    /// Parses a URL, or fails with `expected`. An error never quotes the URL, because it may contain a password.
    pub fn parse(url: &str, expected: &'static str) -> Result<Address, &'static str> {
        let (scheme, rest) = url.split_once("://").ok_or(expected)?;
        let uses_tls = match &scheme.to_ascii_lowercase()[..] {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err(expected),
        };
        let (credentials, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        // As in redis-cli, a single word before the `@` is the password.
        let (user, password) = credentials.split_once(':').unwrap_or(("", credentials));
        let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
        if !matches!(path, "" | "0") {
            return Err("all databases are copied, so the URL must end after the port");
        }
        let server =
            host.parse().or_else(|_| format!("{host}:{DEFAULT_PORT}").parse()).map_err(|_| expected)?;
        let decode = |text: &str| (!text.is_empty()).then(|| percent_decode_str(text).collect());
        Ok(Address { server, uses_tls, user: decode(user), password: decode(password) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_parsed_as_redis_cli_does() {
        for (url, server, uses_tls, user, password) in [
            ("redis://host", "host:6379", false, "", ""),
            ("rediss://ann:p%40ss:w/@[::1]:7/0", "[::1]:7", true, "ann", "p@ss:w/"),
            ("valkey://:secret@[::1]/", "[::1]:6379", false, "", "secret"),
            ("redis://secret@host:1", "host:1", false, "", "secret"),
        ] {
            let address = Address::parse(url, "").unwrap();
            assert_eq!((address.server.to_string(), address.uses_tls), (server.to_owned(), uses_tls));
            assert_eq!(address.user.unwrap_or_default(), user.as_bytes());
            assert_eq!(address.password.unwrap_or_default(), password.as_bytes());
        }
        for url in
            ["host:6379", "http://host", "redis://", "redis://host:x", "redis://host/3", "redis://h?a=b"]
        {
            assert!(Address::parse(url, "").is_err(), "{url}");
        }
    }
}
