//! The status page, `/metrics`, `/health` and `/ready` of a process or a stream, over HTTP.
//!
//! Owns the listening socket and the connections on it. `/metrics` is the registry's text,
//! `/health` says that the process runs: it tells nothing of other servers, because who restarts a
//! process for their failures only adds one of its own. `/ready` says that it works or stands by.
//!
//! Invariant: the listener ends when its command does. At the connection limit, a new connection
//! replaces the oldest one, so that clients that stall cannot block the others.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use prometheus_client::encoding::text::encode;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use walbraid_schemas::error::{Stop, StopKind};

use super::page::{self, StatusPage};

const CONNECTIONS_MAX: usize = 64;
/// A connection is not replaced before this age, so that a burst of requests is answered.
const GRACE: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT_MS: u64 = 10_000;
const ACCEPT_PAUSE_MS: u64 = 100;
const METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

/// A listener that is bound and not yet served.
pub(crate) struct HttpListener {
    socket: TcpListener,
    page: Arc<StatusPage>,
}

impl HttpListener {
    /// Binds the address, so that a port in use is known before anything starts.
    pub(crate) async fn bind(address: SocketAddr, page: Arc<StatusPage>) -> Result<Self, Stop> {
        let setting = if page.is_of_process() {
            "metrics.listen"
        } else {
            "--listen"
        };
        let refuse = |error: std::io::Error| {
            Stop::new(
                StopKind::Usage,
                format!("cannot listen on {address}: {error}"),
            )
            .hint(format!(
                "Set {setting} to a free address. Port 0 selects any free port."
            ))
        };
        let socket = TcpListener::bind(address).await.map_err(refuse)?;
        let address = socket.local_addr().map_err(refuse)?;
        if page.is_of_process() {
            tracing::info!(
                event = "metrics_served", %address,
                "metrics are served at http://{address}/metrics"
            );
        } else {
            tracing::info!(
                event = "status_page_served", %address,
                "the status page is served at http://{address}/"
            );
        }
        Ok(Self { socket, page })
    }

    /// Serves until `shutdown`.
    pub(crate) async fn serve(self, shutdown: CancellationToken) {
        let mut connections = JoinSet::new();
        let mut sampling = tokio::time::interval(page::SAMPLE_INTERVAL);
        sampling.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // The open connections, oldest first.
        let mut open: VecDeque<(Instant, AbortHandle)> = VecDeque::new();
        loop {
            open.retain(|(_, task)| !task.is_finished());
            let oldest = open.front().filter(|_| open.len() >= CONNECTIONS_MAX);
            let room_at = oldest.map(|(since, _)| *since + GRACE);
            let accept = async {
                if let Some(room_at) = room_at {
                    tokio::time::sleep_until(room_at).await;
                }
                self.socket.accept().await
            };
            tokio::select! {
                () = shutdown.cancelled() => break,
                _ = sampling.tick() => self.page.sample(),
                Some(_) = connections.join_next() => {}
                accepted = accept => {
                    match accepted {
                        Ok((stream, _)) => {
                            if let Some((_, oldest)) = room_at.and_then(|_| open.pop_front()) {
                                oldest.abort();
                            }
                            let served = connection(stream, Arc::clone(&self.page));
                            open.push_back((Instant::now(), connections.spawn(served)));
                        }
                        Err(error) => {
                            // Out of descriptors, mostly: without a pause this would spin.
                            tracing::debug!(%error, "a metrics connection was not accepted");
                            tokio::time::sleep(Duration::from_millis(ACCEPT_PAUSE_MS)).await;
                        }
                    }
                }
            }
        }
        connections.shutdown().await;
    }
}

async fn connection(stream: TcpStream, page: Arc<StatusPage>) {
    let service = service_fn(move |request: Request<Incoming>| {
        let response = respond(request.method(), request.uri().path(), &page);
        async move { Ok::<_, !>(response) }
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(Duration::from_millis(REQUEST_TIMEOUT_MS))
        .serve_connection(TokioIo::new(stream), service)
        .await;
    if let Err(error) = served {
        tracing::debug!(%error, "a metrics connection ended early");
    }
}

fn respond(method: &Method, path: &str, page: &StatusPage) -> Response<Full<Bytes>> {
    if method != Method::GET && method != Method::HEAD {
        return answer(
            StatusCode::METHOD_NOT_ALLOWED,
            TEXT,
            "only GET\n".to_owned(),
        );
    }
    match path {
        "/metrics" => {
            let mut text = String::new();
            match encode(&mut text, &page.registry) {
                Ok(()) => answer(StatusCode::OK, METRICS, text),
                Err(error) => answer(StatusCode::INTERNAL_SERVER_ERROR, TEXT, error.to_string()),
            }
        }
        "/" => answer(
            StatusCode::OK,
            "text/html; charset=utf-8",
            page::HTML.to_owned(),
        ),
        "/page.js" => answer(StatusCode::OK, "text/javascript", page::SCRIPT.to_owned()),
        "/page.css" => answer(StatusCode::OK, "text/css", page::STYLE.to_owned()),
        "/page.json" => answer(StatusCode::OK, "application/json", page.json()),
        "/health" => answer(StatusCode::OK, TEXT, "ok\n".to_owned()),
        "/ready" => match page.explain_unreadiness() {
            Some(why) => answer(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{why}\n")),
            None => answer(StatusCode::OK, TEXT, "ready\n".to_owned()),
        },
        _ => answer(
            StatusCode::NOT_FOUND,
            TEXT,
            "see /, /metrics, /health and /ready\n".to_owned(),
        ),
    }
}

fn answer(status: StatusCode, kind: &'static str, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(
        CONTENT_SECURITY_POLICY,
        HeaderValue::from_static("default-src 'self'"),
    );
    response
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use prometheus_client::metrics::counter::Counter;
    use prometheus_client::registry::Registry;

    use super::*;

    #[tokio::test]
    async fn paths() {
        let mut registry = Registry::default();
        let counter: Counter = Counter::default();
        counter.inc();
        registry.register("walbraid_things", "Things", counter);
        let page = StatusPage::new("shop", "consumer", registry);
        let check = async |method: Method, path: &str, status: StatusCode, part: &str| {
            let response = respond(&method, path, &page);
            assert_eq!(response.status(), status, "{path}");
            let body = response
                .into_body()
                .collect()
                .await
                .expect("whole")
                .to_bytes();
            let text = String::from_utf8_lossy(&body).into_owned();
            assert!(text.contains(part), "{path}: {text}");
        };
        check(
            Method::GET,
            "/metrics",
            StatusCode::OK,
            "walbraid_things_total 1",
        )
        .await;
        check(Method::GET, "/health", StatusCode::OK, "ok").await;
        check(Method::GET, "/ready", StatusCode::OK, "ready").await;
        page.shutdown.cancel();
        let unavailable = StatusCode::SERVICE_UNAVAILABLE;
        check(Method::GET, "/ready", unavailable, "shutting down").await;
        check(Method::GET, "/health", StatusCode::OK, "ok").await;
        check(Method::GET, "/", StatusCode::OK, "Lanes").await;
        check(Method::GET, "/other", StatusCode::NOT_FOUND, "/metrics").await;
        check(
            Method::POST,
            "/metrics",
            StatusCode::METHOD_NOT_ALLOWED,
            "GET",
        )
        .await;
    }

    #[tokio::test]
    async fn clients_that_stall_do_not_block_health() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};

        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let listener = HttpListener::bind(any, Arc::default()).await.unwrap();
        let address = listener.socket.local_addr().unwrap();
        tokio::spawn(listener.serve(CancellationToken::new()));
        let mut stalled = Vec::new();
        for _ in 0..CONNECTIONS_MAX + 10 {
            stalled.push(TcpStream::connect(address).await.unwrap());
        }
        let mut client = TcpStream::connect(address).await.unwrap();
        client
            .write_all(b"GET /health HTTP/1.0\r\n\r\n")
            .await
            .unwrap();
        let (mut response, limit) = (String::new(), Duration::from_millis(REQUEST_TIMEOUT_MS / 2));
        let read = tokio::time::timeout(limit, client.read_to_string(&mut response));
        read.await.unwrap().unwrap();
        assert!(response.ends_with("ok\n"), "{response}");
    }

    #[tokio::test]
    async fn a_port_in_use_is_named() {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let first = HttpListener::bind(any, Arc::default()).await.expect("free");
        let taken = first.socket.local_addr().expect("bound");
        let stop = HttpListener::bind(taken, Arc::default())
            .await
            .err()
            .expect("in use");
        assert!(stop.message.contains(&taken.to_string()), "{stop}");
    }
}
