//! Tests TLS for Redis clients: the supported protocol versions, and the reporting of failed handshakes.

use ringdove_client::pki::{Role, files};
use ringdove_testkit::permits::permit;
use ringdove_testkit::process::start_with;
use ringdove_testkit::wait::eventually;
use ringdove_testkit::{http, tls};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Like Redis, a node must accept TLS 1.2 as well as TLS 1.3.
#[test]
fn both_tls_versions_work_and_failed_handshakes_are_reported() {
    let _permit = permit();
    let directory = tempfile::tempdir().expect("a directory");
    let [ours, foreign] = ["ours", "foreign"].map(|name| directory.path().join(name));
    files::init(&ours).expect("an authority");
    files::init(&foreign).expect("an authority");
    let certificates = files::issue(&ours, "node", Role::Node).expect("a certificate");
    let certificate = |name: &str| certificates.join(name).to_str().expect("a plain path").to_owned();
    let (cert, key) = (certificate("node.pem"), certificate("node.key"));
    let certs = certificates.to_str().expect("a plain path");
    for flags in [
        &["--resp-tls", "--certs", certs][..],
        &["--resp-tls", "--resp-tls-cert", &cert, "--resp-tls-key", &key],
    ] {
        let node = start_with(flags, |_| ());
        node.serve();
        for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
            assert_eq!(tls::ask(node.resp, &ours, &[version], "PING").unwrap(), "+PONG\r\n", "{version:?}");
        }

        // A health check that sends nothing doesn't count as a failed handshake.
        drop(TcpStream::connect(node.resp).unwrap());
        let mut plain = TcpStream::connect(node.resp).unwrap();
        plain.write_all(b"PING\r\n").unwrap();
        let _refused = plain.read_to_end(&mut Vec::new());
        assert!(tls::ask(node.resp, &foreign, rustls::ALL_VERSIONS, "PING").is_err());
        let told = |count: u64| {
            let info =
                tls::ask(node.resp, &ours, rustls::ALL_VERSIONS, "INFO stats").map_err(|e| e.to_string())?;
            let metrics = http::get(node.admin, "/metrics")?.body;
            let expected = [
                (&info, format!("\r\ntls_handshakes_failed:{count}\r\n")),
                (&metrics, "\nringdove_resp_tls_handshakes_failed_total 2\n".to_owned()),
            ];
            let missing = expected.iter().find(|(text, part)| !text.contains(part));
            missing.map_or(Ok(()), |(text, part)| Err(format!("{part} in {text}")))
        };
        eventually("both are counted", Duration::from_secs(20), || told(2));
        let about = node.lines.wait_for("TLS handshakes of Redis clients failed");
        assert!(matches!(&about[..], [line] if line.contains("last_reason=")), "{about:#?}");
        assert_eq!(tls::ask(node.resp, &ours, rustls::ALL_VERSIONS, "CONFIG RESETSTAT").unwrap(), "+OK\r\n");
        eventually("INFO begins anew, metrics don't", Duration::from_secs(20), || told(0));
    }
}
