//! A web service with a transaction, a page cursor and a stream consumer. `store.rs` has all the database code.
//!
//! ```sh
//! evenkeel dev                                                # in another terminal
//! cargo run -p evenkeel-client --example shop -- evenkeel-data/client.toml 127.0.0.1:3000
//!
//! curl -X PUT 'localhost:3000/product?name=bolt&stock=100'
//! curl localhost:3000/orders --json '{"customer": "Ada", "id": 1, "product": "bolt", "quantity": 4}'
//! curl 'localhost:3000/orders?customer=Ada'                   # add &cursor=… for the next page
//! curl 'localhost:3000/product?name=bolt'
//! ```

mod store;

use bytes::Bytes;
use evenkeel_client::{Client, Error};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::collections::HashMap;
use store::Placement;
use tokio::net::TcpListener;

const BODY_BYTES_MAX: usize = 16 * 1024;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let client =
        Client::from_file(arguments.next().unwrap_or("evenkeel-data/client.toml".to_owned())).await?;
    store::create_tables(&client).await?;
    let listener = TcpListener::bind(arguments.next().unwrap_or("127.0.0.1:3000".to_owned())).await?;
    println!("ready: http://{}", listener.local_addr()?);
    let result = tokio::select! {
        result = serve(&client, listener) => result.map_err(Into::into),
        result = store::count_sales(&client) => result.map_err(Into::into),
        result = tokio::signal::ctrl_c() => result.map_err(Into::into),
    };
    client.finish().await;
    result
}

async fn serve(client: &Client, listener: TcpListener) -> std::io::Result<()> {
    loop {
        let (socket, _) = listener.accept().await?;
        let client = client.clone();
        // If the caller disconnects, hyper drops the handler's future. A transaction still commits or aborts promptly.
        let handler = service_fn(move |request| respond(client.clone(), request));
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), handler));
    }
}

async fn respond(client: Client, request: Request<Incoming>) -> hyper::http::Result<Response<Full<Bytes>>> {
    let (status, body) = match route(&client, request).await {
        Ok(body) => (StatusCode::OK, body),
        Err(Failure(status, message)) => (status, json!({ "error": message })),
    };
    Response::builder()
        .status(status)
        .header("content-type", "application/json")
        .body(format!("{body}\n").into())
}

async fn route(client: &Client, request: Request<Incoming>) -> Result<Value, Failure> {
    let (head, body) = request.into_parts();
    let query: HashMap<String, String> =
        form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes()).into_owned().collect();
    let required = |name: &str| query.get(name).ok_or_else(|| bad_request(format!("{name} is required")));
    let not_found = || Failure(StatusCode::NOT_FOUND, "not found".to_owned());
    match (head.method.as_str(), head.uri.path()) {
        ("PUT", "/product") => {
            let stock = required("stock")?.parse().map_err(bad_request)?;
            store::set_stock(client, required("name")?, stock).await?;
            Ok(json!({}))
        }
        ("GET", "/product") => {
            Ok(json!(store::product(client, required("name")?).await?.ok_or_else(not_found)?))
        }
        ("POST", "/orders") => {
            let body = Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(bad_request)?;
            let order = serde_json::from_slice(&body.to_bytes()).map_err(bad_request)?;
            let conflict = |reason: &str| Err(Failure(StatusCode::CONFLICT, reason.to_owned()));
            match store::place(client, &order).await? {
                Placement::Placed => Ok(json!(order)),
                Placement::IdTaken => conflict("another order has this id"),
                Placement::OutOfStock => conflict("out of stock"),
            }
        }
        ("GET", "/orders") => {
            let cursor = query.get("cursor").map(|text| text.parse()).transpose()?;
            Ok(json!(store::orders(client, required("customer")?, cursor).await?))
        }
        _ => Err(not_found()),
    }
}

/// An error response.
struct Failure(StatusCode, String);

fn bad_request(reason: impl ToString) -> Failure {
    Failure(StatusCode::BAD_REQUEST, reason.to_string())
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let status = match error {
            Error::Invalid { .. } | Error::IndexKey { .. } => StatusCode::BAD_REQUEST,
            // Every request is idempotent, so the caller may also repeat one with an unknown outcome.
            Error::OutcomeUnknown { .. } => StatusCode::SERVICE_UNAVAILABLE,
            _ if error.is_retry_safe() => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Failure(status, error.to_string())
    }
}
