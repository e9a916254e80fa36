//! Fakes an S3 store in memory.
//!
//! It supports multipart uploads with one part, listings with two keys per page, and `DELETE`, but not bulk deletes.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

const PAGE_KEYS: usize = 2;

/// A running store. It also acts as an HTTP proxy, for virtual hosts below `store.invalid`.
pub struct FakeS3 {
    pub url: String,
    state: Arc<Mutex<FakeS3State>>,
}

#[derive(Default)]
pub struct FakeS3State {
    /// Object contents, keyed by `BUCKET/KEY`.
    pub objects: BTreeMap<String, Vec<u8>>,
    /// `Some(true)` demands a checksum for each part, as Object Lock does; `Some(false)` rejects one.
    pub wants_checksums: Option<bool>,
    /// The status and the message with which a deletion fails.
    pub deletion_error: Option<(u16, &'static str)>,
    part: Vec<u8>,
}

impl FakeS3 {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::<Mutex<FakeS3State>>::default();
        let shared = state.clone();
        std::thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                // The client reports a failed exchange.
                let _ = exchange(&connection, &shared);
            }
        });
        Self { url, state }
    }

    pub fn state(&self) -> MutexGuard<'_, FakeS3State> {
        self.state.lock().unwrap()
    }

    pub fn keys(&self) -> Vec<String> {
        self.state().objects.keys().cloned().collect()
    }
}

fn exchange(mut connection: &TcpStream, state: &Mutex<FakeS3State>) -> io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(connection), String::new());
    while reader.read_line(&mut head)? > "\r\n".len() {}
    let headers = head.to_ascii_lowercase();
    let len = headers
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; len.map_or(0, |len| len.parse().unwrap())];
    reader.read_exact(&mut body)?;
    let [method, target, ..] = head.split(' ').collect::<Vec<_>>()[..] else {
        return Ok(());
    };
    let has_checksum = headers.contains("\nx-amz-checksum-");
    let (status, text) = state.lock().unwrap().serve(method, target, has_checksum, body);
    let len = text.len();
    write!(
        connection,
        "HTTP/1.1 {status} \r\nConnection: close\r\nETag: e\r\nContent-Length: {len}\r\n\r\n{text}"
    )
}

fn error(status: u16, message: &str) -> (u16, String) {
    (
        status,
        format!("<Error><Code>Refused</Code><Message>{message}</Message></Error>"),
    )
}

impl FakeS3State {
    fn serve(&mut self, method: &str, target: &str, has_checksum: bool, body: Vec<u8>) -> (u16, String) {
        let target = target
            .replace("%2F", "/")
            .replace(".store.invalid", "")
            .replace("http://", "");
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let path = path.trim_matches('/');
        let query: BTreeMap<_, _> = query
            .split('&')
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
            .collect();
        let text = match (method, query.contains_key("uploadId")) {
            ("GET", _) if query.contains_key("list-type") => self.list(path, &query),
            ("POST", false) if query.contains_key("uploads") => {
                "<Result><UploadId>1</UploadId></Result>".to_owned()
            }
            ("PUT", true) => match self.wants_checksums {
                Some(true) if !has_checksum => {
                    return error(400, "Content-MD5 OR x-amz-checksum- HTTP header is required");
                }
                Some(false) if has_checksum => return error(400, "Unsupported header"),
                _ => {
                    self.part = body;
                    String::new()
                }
            },
            ("POST", true) => {
                self.objects
                    .insert(path.to_owned(), std::mem::take(&mut self.part));
                "<Result><ETag>e</ETag></Result>".to_owned()
            }
            ("DELETE", true) => String::new(),
            ("DELETE", false) => {
                if let Some((status, message)) = self.deletion_error {
                    return error(status, &format!("{path}: {message}"));
                }
                self.objects.remove(path);
                String::new()
            }
            _ => return error(400, "not implemented"),
        };
        (200, text)
    }

    fn list(&self, bucket: &str, query: &BTreeMap<&str, &str>) -> String {
        let value = |name| query.get(name).copied().unwrap_or_default();
        let (prefix, after, bucket) = (value("prefix"), value("continuation-token"), format!("{bucket}/"));
        let keys = self.objects.keys().filter_map(|key| key.strip_prefix(&bucket));
        let keys: Vec<&str> = keys
            .filter(|key| key.starts_with(prefix) && *key > after)
            .collect();
        let (mut files, mut folders) = (Vec::new(), Vec::new());
        for key in keys.iter().take(PAGE_KEYS) {
            match key[prefix.len()..].split_once('/') {
                Some((folder, _)) => folders.push(format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")),
                None => files.push(format!(
                    "<Contents><Key>{key}</Key><Size>1</Size><LastModified>2020-01-01T00:00:00Z</LastModified></Contents>"
                )),
            }
        }
        let token = if keys.len() > PAGE_KEYS {
            keys[PAGE_KEYS - 1]
        } else {
            ""
        };
        let entries = files.concat() + &folders.concat();
        format!("<Result>{entries}<NextContinuationToken>{token}</NextContinuationToken></Result>")
    }
}
