//! Just enough of S3 for an archive, in memory. It accepts one access key id at a time.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

#[derive(Default)]
pub struct Bucket {
    pub key_id: &'static str,
    pub uploads: usize,
    objects: BTreeMap<String, Vec<u8>>,
}

pub fn start(key_id: &'static str) -> (SocketAddr, Arc<Mutex<Bucket>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let bucket = Arc::new(Mutex::new(Bucket { key_id, ..Bucket::default() }));
    let (address, shared) = (listener.local_addr().expect("it listens"), Arc::clone(&bucket));
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let bucket = Arc::clone(&shared);
            thread::spawn(move || serve(&stream, &bucket));
        }
    });
    (address, bucket)
}

fn serve(mut stream: &TcpStream, bucket: &Mutex<Bucket>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let head =
        Vec::from_iter(reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
    let header = |name| head.iter().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("content-length: ").unwrap_or("0").parse().ok()?];
    reader.read_exact(&mut body).ok()?;
    let mut words = head.first()?.split(' ');
    let (method, target) = (words.next()?, words.next()?.replace("%2F", "/"));
    let (name, mut bucket) = (target.trim_start_matches("/archive/"), bucket.lock().ok()?);
    let (status, mut content) = match (method, target.split_once('?')) {
        _ if !header("authorization: ")?.contains(&format!("={}/", bucket.key_id)) => (403, Vec::new()),
        ("GET", Some((_, query))) => (200, bucket.list(query).into()),
        ("GET", None) => bucket.objects.get(name).map_or((404, Vec::new()), |found| (200, found.clone())),
        ("PUT", None) => {
            bucket.uploads += 1;
            bucket.objects.insert(name.to_owned(), body);
            (200, Vec::new())
        }
        ("DELETE", None) => {
            bucket.objects.remove(name);
            (204, Vec::new())
        }
        _ => (405, Vec::new()),
    };
    drop(bucket);
    let mut start = format!("{status} Status");
    if let Some((first, last)) =
        header("range: bytes=").filter(|_| status == 200).and_then(|range| range.split_once('-'))
    {
        let (first, last) = (first.parse().ok()?, content.len().checked_sub(1)?.min(last.parse().ok()?));
        start = format!("206 Partial\r\ncontent-range: bytes {first}-{last}/{}", content.len());
        content = content.get(first..=last)?.to_vec();
    }
    let head = format!(
        "HTTP/1.1 {start}\r\netag: 1\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
        content.len()
    );
    stream.write_all(&[head.as_bytes(), &content].concat()).ok()
}

impl Bucket {
    fn list(&self, query: &str) -> String {
        let prefix = query.split('&').find_map(|pair| pair.strip_prefix("prefix=")).unwrap_or_default();
        let entries =
            self.objects.iter().filter(|(name, _)| name.starts_with(prefix)).map(|(name, content)| {
                let time = "<LastModified>2100-01-01T00:00:00Z</LastModified>";
                format!("<Contents><Key>{name}</Key><Size>{}</Size>{time}</Contents>", content.len())
            });
        format!("<ListBucketResult>{}</ListBucketResult>", entries.collect::<String>())
    }
}
