//! Shares HTTP clients between stores. Each client parses and keeps all CA roots of the system, and the agent of a Gardener
//! seed opens hundreds of stores. A client has no credentials: each store signs its own requests.

use std::time::Duration;

use object_store::client::{HttpClient, HttpConnector, ReqwestConnector};
use object_store::{ClientOptions, Result};
use parking_lot::Mutex;
use quorate_link::clock::Clock;
use tokio::runtime::{Handle, Id};

/// A store that is opened later gets a new client, which reads the CA roots again.
const SHARED_FOR: Duration = Duration::from_mins(1);

/// The options of a client, and the runtime that drives its connections.
type Key = (String, Option<Id>);

static CLIENTS: Mutex<Vec<(Key, Clock, HttpClient)>> = Mutex::new(Vec::new());

/// Gives the same client to stores with the same options.
#[derive(Debug)]
pub(super) struct Shared;

impl HttpConnector for Shared {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient> {
        // The options cannot be compared otherwise.
        let key = (format!("{options:?}"), Handle::try_current().ok().map(|runtime| runtime.id()));
        let mut clients = CLIENTS.lock();
        clients.retain(|(_, age, _)| age.elapsed() < SHARED_FOR);
        if let Some((.., client)) = clients.iter().find(|(known, ..)| *known == key) {
            return Ok(client.clone());
        }
        let client = ReqwestConnector::default().connect(options)?;
        clients.push((key, Clock::start(), client.clone()));
        Ok(client)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use crate::store::Store;

    #[tokio::test]
    async fn stores_share_a_connection_but_neither_keys_nor_options() {
        quorate_link::tls::crypto::install();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let read = async |key: &str, http: &str| {
            let variables = [
                ("AWS_ENDPOINT", endpoint.as_str()),
                ("AWS_ALLOW_HTTP", http),
                ("AWS_ACCESS_KEY_ID", key),
                ("AWS_SECRET_ACCESS_KEY", "secret"),
            ];
            let variables = variables.map(|(name, value)| (name.into(), value.into()));
            Store::open_with("s3://bucket", variables).unwrap().read("object").await.map(drop)
        };
        let serve = async {
            // A second connection is refused.
            let mut stream = BufReader::new({ listener }.accept().await.unwrap().0);
            for key in ["first", "second"] {
                let mut head = String::new();
                while stream.read_line(&mut head).await.unwrap() > 2 {}
                assert!(head.contains(&format!("Credential={key}/")), "{head}");
                stream
                    .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\netag: \"1\"\r\n\r\n")
                    .await
                    .unwrap();
            }
        };
        let ask = async {
            read("first", "true").await.unwrap();
            read("without-http", "false").await.unwrap_err();
            read("second", "true").await.unwrap();
        };
        tokio::join!(serve, ask);
    }
}
