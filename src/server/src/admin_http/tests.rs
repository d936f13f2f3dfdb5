use super::*;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// A server in front of a fake cluster of `nodes` members.
async fn start(nodes: usize) -> SocketAddr {
    let (source, requests) = mpsc::channel(REQUESTS_MAX);
    tokio::spawn(fake::answer(nodes, requests));
    start_with(source).await
}

async fn start_with(source: AdminSource) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::task::spawn_local(serve(listener, vec!["Proxy.example".parse().unwrap()], source));
    address
}

/// Sends a request. Returns the response's status line and headers in lower case, and its body.
async fn request(address: SocketAddr, method: &str, path: &str) -> (String, String) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let text = format!(
        "{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"
    );
    stream.write_all(text.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.to_lowercase(), body.to_owned())
}

#[tokio::test(flavor = "local")]
async fn json_can_be_read_back() {
    let address = start(3).await;
    let (head, body) = request(address, "GET", "/v1/cluster").await;
    assert!(head.starts_with("http/1.1 200"), "{head}");
    assert!(head.contains("content-type: application/json"));
    let status: ClusterStatus = serde_json::from_str(&body).unwrap();
    assert_eq!(status.members.len(), 3);
    assert_eq!(status.members.iter().map(|member| member.primaries).sum::<u32>(), 1024);

    let (_, body) = request(address, "GET", "/v1/partitions").await;
    let table: PartitionsStatus = serde_json::from_str(&body).unwrap();
    assert_eq!(table.partitions.len(), 1024);
    assert_eq!(table.partitions[0].backups.len(), 1);
}

#[tokio::test(flavor = "local")]
async fn health_and_readiness_differ() {
    let (healthy, healing) = (start(3).await, start(5).await);
    assert!(request(healing, "GET", "/healthz").await.0.starts_with("http/1.1 200"));
    assert_eq!(request(healthy, "GET", "/readyz").await.1, "ready\n");
    let (head, body) = request(healing, "GET", "/readyz").await;
    assert!(head.starts_with("http/1.1 503"));
    assert_eq!(body, "not ready: 3 replicas are not in sync\n");
}

/// A node can be ready while others still rebuild replicas. `?cluster=1` must report that, or a rolling restart would
/// stop the next node too early.
#[tokio::test(flavor = "local")]
async fn readiness_of_the_cluster_is_asked_for() {
    let (source, mut requests) = mpsc::channel(REQUESTS_MAX);
    // Answer as a node that is ready, in a cluster that is still rebuilding replicas.
    tokio::spawn(async move {
        while let Some(request) = requests.recv().await {
            match request {
                AdminRequest::Readiness(answer) => {
                    answer
                        .send(Readiness { ready: true, reasons: Vec::new(), ..Readiness::default() })
                        .unwrap();
                }
                AdminRequest::Cluster(answer) => answer.send(fake::cluster(5, 0)).unwrap(),
                other => panic!("{other:?}"),
            }
        }
    });
    let (healing, healthy) = (start_with(source).await, start(3).await);
    for path in ["/readyz", "/readyz?cluster=0", "/readyz?other=1&clusters=1"] {
        assert_eq!(request(healing, "GET", path).await.1, "ready\n", "{path}");
    }
    for path in ["/readyz?cluster=1", "/readyz?cluster", "/readyz?a=b&cluster=true"] {
        let (head, body) = request(healing, "GET", path).await;
        assert!(head.starts_with("http/1.1 503"), "{path}: {head}");
        assert!(body.starts_with("not ready: 1 partition has lost all complete replicas; "), "{body}");
        assert_eq!(request(healthy, "GET", path).await.1, "ready\n", "{path}");
    }
}

#[tokio::test(flavor = "local")]
async fn metrics_are_announced_as_prometheus_text() {
    let (head, body) = request(start(3).await, "GET", "/metrics").await;
    assert!(head.contains("content-type: text/plain; version=0.0.4"), "{head}");
    assert!(body.starts_with("# HELP ringdove_info "), "{body}");
}

#[tokio::test(flavor = "local")]
async fn only_reads_are_answered_and_all_answers_are_guarded() {
    let address = start(3).await;
    for (method, path, status) in [
        ("GET", "/", "200"),
        ("HEAD", "/", "200"),
        ("POST", "/", "405"),
        ("DELETE", "/v1/cluster", "405"),
        ("PUT", "/nowhere", "405"),
        ("GET", "/nowhere", "404"),
        ("GET", "/../etc/passwd", "404"),
    ] {
        let (head, _) = request(address, method, path).await;
        assert!(head.starts_with(&format!("http/1.1 {status}")), "{method} {path}: {head}");
        for name in ["content-security-policy", "x-frame-options", "x-content-type-options", "cache-control"]
        {
            assert!(head.contains(&format!("\r\n{name}: ")), "{method} {path} lacks {name}");
        }
        assert!(!head.contains("access-control"), "{method} {path}");
    }
}

#[tokio::test(flavor = "local")]
async fn an_unresponsive_node_yields_503() {
    // The node is gone.
    let (source, requests) = mpsc::channel(1);
    drop(requests);
    let (head, _) = request(start_with(source).await, "GET", "/v1/cluster").await;
    assert!(head.starts_with("http/1.1 503"), "{head}");

    // The node is overloaded: it accepts no more requests.
    let (source, _requests) = mpsc::channel(1);
    source.try_send(AdminRequest::Metrics(oneshot::channel().0)).unwrap();
    let (head, body) = request(start_with(source).await, "GET", "/metrics").await;
    assert!(head.starts_with("http/1.1 503"), "{head}");
    assert!(body.contains("does not answer"));
}

/// The page must work on a machine without internet access.
#[test]
fn the_page_names_no_other_server() {
    // An empty icon in the page keeps browsers from requesting one.
    let page = PAGE.replace(r#"<link rel="icon" href="data:,">"#, "");
    for word in ["http:", "https:", "//cdn", "src=", "@import", "url(", "<link", "integrity="] {
        assert!(!page.contains(word), "the page contains `{word}`");
    }
    assert!(page.contains("/v1/cluster") && page.contains("/v1/partitions"));
}

/// Not a test: serves the fake cluster for looking at the page in a browser.
///
/// `RINGDOVE_TEST_NODES=5 RINGDOVE_TEST_SECONDS=60 cargo test -p ringdove-server serve_the_page -- --ignored`
#[tokio::test(flavor = "local")]
#[ignore = "serves a page for people to look at"]
async fn serve_the_page() {
    let number =
        |name: &str, default| std::env::var(name).ok().and_then(|n| n.parse().ok()).unwrap_or(default);
    let (source, requests) = mpsc::channel(REQUESTS_MAX);
    tokio::spawn(fake::answer(number("RINGDOVE_TEST_NODES", 3) as usize, requests));
    let listener = TcpListener::bind(("127.0.0.1", number("RINGDOVE_TEST_PORT", 9379) as u16)).await.unwrap();
    let duration = Duration::from_secs(number("RINGDOVE_TEST_SECONDS", 60));
    let _elapsed = tokio::time::timeout(duration, serve(listener, Vec::new(), source)).await;
}

#[tokio::test(flavor = "local")]
async fn foreign_host_names_are_refused() {
    let address = start(3).await;
    let own = ["127.0.0.1", "127.0.0.1:9379", "[::1]:80", "LOCALHOST:1", "localhost.", "proxy.example:443"];
    let foreign = [
        "pages.example",
        "localhost.pages.example",
        "127.0.0.1.pages.example:80",
        "a.proxy.example",
        "",
        "\u{e9}",
    ];
    for (hosts, status) in [(own, "200"), (foreign, "403")] {
        for (host, path) in hosts.into_iter().flat_map(|host| [(host, "/"), (host, "/v1/cluster")]) {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream
                .write_all(format!("GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n").as_bytes())
                .await
                .unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.unwrap();
            assert_eq!(answer.split(' ').nth(1), Some(status), "{host}");
            assert_eq!(answer.contains("--admin-host"), status == "403", "{host}");
        }
    }
}

#[test]
fn only_loopback_addresses_check_hosts_by_default() {
    let foreign = [(header::HOST, HeaderValue::from_static("pages.example"))].into_iter().collect();
    for (listener, names, admits) in [
        ("127.0.0.2", "", false),
        ("::ffff:127.0.0.1", "", false),
        ("0.0.0.0", "", true),
        ("10.0.0.1", "a", false),
    ] {
        let hosts = Hosts::new(listener.parse().unwrap(), names.parse().into_iter().collect());
        assert_eq!(hosts.admit(&foreign), admits, "{listener}");
        assert!(hosts.admit(&Default::default()));
    }
}
