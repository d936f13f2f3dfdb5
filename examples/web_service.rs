//! A web service with sessions, a cache and a rate limit. Each copy of the service embeds a node, so the copies share that state
//! without a separate server, and keep it when one of them dies.
//!
//! Start three copies, each in a terminal of its own:
//!
//! ```text
//! cargo run --example web_service -- --http 127.0.0.1:8001 --quic 127.0.0.1:7001 --seed 127.0.0.1:7001
//! cargo run --example web_service -- --http 127.0.0.1:8002 --quic 127.0.0.1:7002 --seed 127.0.0.1:7001
//! cargo run --example web_service -- --http 127.0.0.1:8003 --quic 127.0.0.1:7003 --seed 127.0.0.1:7001
//! ```
//!
//! Then log in at one copy, and use the session at another:
//!
//! ```text
//! session=$(curl -X POST http://127.0.0.1:8001/login/ann)
//! curl -H "Authorization: Bearer $session" http://127.0.0.1:8002/products/apple
//! curl -X POST -H "Authorization: Bearer $session" http://127.0.0.1:8003/logout
//! ```
//!
//! The login checks no password, and a pause stands for the database. On several machines, all copies need the same `--secret-file`.

use axum::extract::{FromRequestParts, Path, State};
use axum::http::{StatusCode, header, request::Parts};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use clap::Parser;
use ringdove::embed::LocalCaller;
use ringdove::map::{LoadOptions, MapOptions};
use ringdove::{JsonMap, Node};
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

const SESSION_IDLE: Duration = Duration::from_secs(30 * 60);
const PRODUCT_TTL: Duration = Duration::from_secs(10 * 60);
const RATE_WINDOW: Duration = Duration::from_secs(60);
/// The requests that a user may make in one window, at all copies together.
const REQUESTS_MAX: u64 = 100;
/// For how long a stopping copy waits for its requests. A client that never completes its request must not prevent the handover.
const DRAIN_TIME: Duration = Duration::from_secs(5);

/// A web service whose copies share sessions, a cache and a rate limit.
#[derive(Parser)]
struct Arguments {
    /// Address of the web service
    #[arg(long)]
    http: SocketAddr,
    /// UDP address at which the other copies reach this one
    #[arg(long)]
    quic: SocketAddr,
    /// The --quic address of a copy; may be repeated
    #[arg(long, required = true)]
    seed: Vec<String>,
    /// File with the secret of the cluster, which addresses other than loopback need
    #[arg(long)]
    secret_file: Option<PathBuf>,
}

#[derive(Serialize, Deserialize)]
struct Session {
    user: String,
}

#[derive(Serialize, Deserialize)]
struct Product {
    name: String,
    cents: u64,
}

/// The state of the handlers. Its clones share the node and the maps.
#[derive(Clone)]
struct App {
    node: Node,
    sessions: JsonMap<str, Session, LocalCaller>,
    products: JsonMap<str, Product, LocalCaller>,
    requests: JsonMap<str, u64, LocalCaller>,
}

impl App {
    /// Opens the maps, which waits until the node is in its cluster.
    async fn open(node: Node) -> Result<App, ringdove::Error> {
        Ok(App {
            sessions: node.open("sessions").options(MapOptions::new().idle(SESSION_IDLE)).await?,
            products: node.open("products").await?,
            requests: node.open("requests").options(MapOptions::new().ttl(2 * RATE_WINDOW)).await?,
            node,
        })
    }
}

/// The reasons for which a request fails.
enum Failure {
    NoSession,
    TooManyRequests,
    Store(ringdove::Error),
}

impl From<ringdove::Error> for Failure {
    fn from(error: ringdove::Error) -> Failure {
        Failure::Store(error)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let status: StatusCode = match self {
            Failure::NoSession => StatusCode::UNAUTHORIZED,
            Failure::TooManyRequests => StatusCode::TOO_MANY_REQUESTS,
            Failure::Store(error) => {
                eprintln!("a request has failed: {error}");
                match error.is_temporary() {
                    true => StatusCode::SERVICE_UNAVAILABLE,
                    false => StatusCode::INTERNAL_SERVER_ERROR,
                }
            }
        };
        status.into_response()
    }
}

/// A request with a valid session. Reading the session renews its idle time.
struct LoggedIn {
    id: String,
    session: Session,
}

impl FromRequestParts<App> for LoggedIn {
    type Rejection = Failure;

    async fn from_request_parts(request: &mut Parts, app: &App) -> Result<LoggedIn, Failure> {
        let header = request.headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        let id: &str = header.and_then(|value| value.strip_prefix("Bearer ")).ok_or(Failure::NoSession)?;
        let session: Session = app.sessions.get(id).await?.ok_or(Failure::NoSession)?;
        Ok(LoggedIn { id: id.to_owned(), session })
    }
}

async fn log_in(State(app): State<App>, Path(user): Path<String>) -> Result<String, Failure> {
    let id: String = format!("{:032x}", rand::random::<u128>());
    app.sessions.set(&id, &Session { user }).await?;
    Ok(id)
}

async fn log_out(State(app): State<App>, client: LoggedIn) -> Result<(), Failure> {
    app.sessions.delete(&client.id).await?;
    Ok(())
}

/// Counts a request in the current window. The map's time to live removes the counters of earlier windows.
async fn limit_rate(app: &App, user: &str) -> Result<(), Failure> {
    let window: u64 = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() / RATE_WINDOW.as_secs();
    let count: u64 = app.requests.increment(&format!("{window}:{user}"), 1).await?;
    if count > REQUESTS_MAX { Err(Failure::TooManyRequests) } else { Ok(()) }
}

async fn product(
    State(app): State<App>,
    client: LoggedIn,
    Path(name): Path<String>,
) -> Result<Json<Product>, Failure> {
    limit_rate(&app, &client.session.user).await?;
    // One copy asks the database, however many requests miss the product at once.
    let options: LoadOptions = LoadOptions::new(PRODUCT_TTL).reload_unreadable();
    Ok(Json(app.products.get_or_load(&name, options, || ask_database(&name)).await?))
}

async fn ask_database(name: &str) -> Product {
    println!("loading {name:?} from the database");
    tokio::time::sleep(Duration::from_millis(200)).await;
    Product { name: name.to_owned(), cents: 25 * name.len() as u64 }
}

async fn copies(State(app): State<App>) -> Json<usize> {
    Json(app.node.members().await)
}

/// Returns a future that ends at Ctrl-C or SIGTERM.
fn stop_signal() -> std::io::Result<impl Future<Output = ()>> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Arguments::parse();
    tracing_subscriber::fmt().with_env_filter("warn").with_writer(std::io::stderr).init();
    let listener = TcpListener::bind(arguments.http).await?;

    let mut builder = Node::builder().quic_address(arguments.quic);
    for seed in &arguments.seed {
        builder = builder.seed(seed)?;
    }
    if let Some(path) = arguments.secret_file {
        builder = builder.secret_file(path)?;
    }
    let node: Node = builder.start().await?;

    let routes: Router = Router::new()
        .route("/login/{user}", post(log_in))
        .route("/logout", post(log_out))
        .route("/products/{name}", get(product))
        .route("/copies", get(copies))
        .with_state(App::open(node.clone()).await?);
    let stop = stop_signal()?;
    println!("serving http://{}", listener.local_addr()?);
    let (drain, is_draining) = oneshot::channel::<()>();
    let server =
        axum::serve(listener, routes).with_graceful_shutdown(async { is_draining.await.unwrap_or(()) });
    let server = tokio::spawn(server.into_future());

    stop.await;
    drop(drain);
    if tokio::time::timeout(DRAIN_TIME, server).await.is_err() {
        eprintln!("stopping although some requests have no answer after {DRAIN_TIME:?}");
    }
    // The node passes its data to the other copies. The data ends with the last copy, for which `shutdown` returns true too.
    match node.shutdown().await {
        true => Ok(()),
        false => Err("the other copies have not taken over all data of this one in time".into()),
    }
}
