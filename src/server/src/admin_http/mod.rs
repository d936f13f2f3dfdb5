//! The admin HTTP server. It serves Prometheus metrics, health checks, the cluster's status as JSON, and a status page.
//!
//! The server is read-only, requires no password and exposes no secrets. It sends [`AdminRequest`]s to the node over a
//! bounded channel, and replies with status 503 if the node doesn't answer in time.

mod connections;
mod metrics;
mod status;

#[cfg(test)]
mod fake;

pub use metrics::{Family, Kind, Metrics, describe};
pub use status::{
    AsideView, ClusterStatus, CopyingStatus, DataDirectoryView, DatabaseView, Health, HotPartitionView,
    LocksView, LongCommandView, MemberView, MigrationStatus, PartitionView, PartitionsStatus, Readiness,
    ReplayView, SettingsStatus, Standing, ThreadView,
};

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse, Json, Response};
use axum::routing::get;
use connections::AdminListener;
use std::future::Future;
use std::io;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};

/// Maximum number of requests that may wait for the node; more are refused.
pub const REQUESTS_MAX: usize = 64;
/// Maximum time for the node to answer a request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The status page at `/`. It loads nothing from other servers.
const PAGE: &str = include_str!("page.html");
/// Only the page's own inline script and style run, and they may talk to this server alone.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; \
     style-src 'unsafe-inline'; connect-src 'self'; img-src data:; base-uri 'none'; \
     form-action 'none'; frame-ancestors 'none'";

/// A request to the node. If the node drops the sender instead of answering, the client gets 503.
#[derive(Debug)]
pub enum AdminRequest {
    /// For `/v1/cluster`.
    Cluster(oneshot::Sender<ClusterStatus>),
    /// For `/v1/partitions`.
    Partitions(oneshot::Sender<PartitionsStatus>),
    /// For `/readyz`.
    Readiness(oneshot::Sender<Readiness>),
    /// For `/metrics`.
    Metrics(oneshot::Sender<Metrics>),
}

/// The channel to the node.
pub type AdminSource = mpsc::Sender<AdminRequest>;

/// Serves requests until `stop` completes, and then lets the open connections finish.
///
/// # Errors
///
/// An error while accepting connections, which ends the server.
pub async fn serve(
    listener: TcpListener,
    source: AdminSource,
    stop: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    axum::serve(AdminListener::new(listener), router(source)).with_graceful_shutdown(stop).await
}

fn router(source: AdminSource) -> Router {
    Router::new()
        .route("/", get(|| async { Html(PAGE) }))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(readyz))
        .route("/metrics", get(prometheus))
        .route("/v1/cluster", get(cluster))
        .route("/v1/partitions", get(partitions))
        .fallback(|| async { (StatusCode::NOT_FOUND, "not found\n") })
        .method_not_allowed_fallback(|| async { (StatusCode::METHOD_NOT_ALLOWED, "GET only\n") })
        .layer(middleware::from_fn(guard))
        .with_state(source)
}

/// Refuses everything but reads, and sets the security headers of every answer.
async fn guard(request: Request, next: Next) -> Response {
    let mut response = match *request.method() {
        Method::GET | Method::HEAD => next.run(request).await,
        _ => (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "GET, HEAD")], "GET only\n").into_response(),
    };
    let headers: [(HeaderName, &'static str); 5] = [
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
    ];
    for (name, value) in headers {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Sends a request to the node. Returns `None` if the node is overloaded, is stopping or has stopped.
async fn ask<T>(
    source: &AdminSource,
    question: impl FnOnce(oneshot::Sender<T>) -> AdminRequest,
) -> Option<T> {
    let (answer, answered) = oneshot::channel();
    source.try_send(question(answer)).ok()?;
    tokio::time::timeout(ANSWER_TIMEOUT, answered).await.ok()?.ok()
}

/// The response if the node didn't answer.
fn unavailable() -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, "the node does not answer: it is starting, stopping or overloaded\n")
        .into_response()
}

async fn cluster(State(source): State<AdminSource>) -> Response {
    match ask(&source, AdminRequest::Cluster).await {
        Some(mut status) => {
            status.health = status.judge();
            Json(status).into_response()
        }
        None => unavailable(),
    }
}

async fn partitions(State(source): State<AdminSource>) -> Response {
    match ask(&source, AdminRequest::Partitions).await {
        Some(status) => Json(status).into_response(),
        None => unavailable(),
    }
}

/// Reports whether this node should receive traffic. With `?cluster=1`, also requires that all partitions have all
/// their replicas and that the set of Raft voters is complete.
async fn readyz(State(source): State<AdminSource>, uri: Uri) -> Response {
    let Some(Readiness { mut reasons, voters, .. }) = ask(&source, AdminRequest::Readiness).await else {
        return unavailable();
    };
    if is_about_cluster(uri.query().unwrap_or_default()) {
        match ask(&source, AdminRequest::Cluster).await {
            Some(status) => reasons.extend(status.missing_copies().into_iter().chain(voters)),
            None => return unavailable(),
        }
    }
    match reasons.is_empty() {
        true => "ready\n".into_response(),
        false => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {}\n", reasons.join("; "))).into_response()
        }
    }
}

/// Whether a query string has the parameter `cluster`, with any value other than `0`, `false` or `no`.
fn is_about_cluster(query: &str) -> bool {
    query.split('&').any(|parameter| {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, "1"));
        name == "cluster" && !matches!(value, "0" | "false" | "no")
    })
}

async fn prometheus(State(source): State<AdminSource>) -> Response {
    match ask(&source, AdminRequest::Metrics).await {
        Some(metrics) => {
            ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], metrics.into_text())
                .into_response()
        }
        None => unavailable(),
    }
}

#[cfg(test)]
mod tests;
