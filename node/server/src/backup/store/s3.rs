//! Stores backups in a bucket. A backup is uploaded in parts while it is made, so that neither memory nor
//! disk holds the whole file. The object appears only when all of its parts have arrived.
//!
//! Without `s3:ListBucketMultipartUploads`, the parts of an interrupted upload stay in the bucket. If a crash has left
//! an unverified file, the next backup verifies it, and deletes it if it is damaged.

use std::io::{self, Read, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_cloud::http::Method;
use conclave_system::backup_schedule::file::Series;
use conclave_system::backup_schedule::{Encryption, S3};
use md5::{Digest as _, Md5};
use tokio::runtime::Handle;

use super::request::{Bucket, Request, first_text, texts};
use super::{Fill, Store};

/// The size of a part. A store accepts 10,000 parts of at least 5 MiB, so this suffices for the largest
/// backup.
const PART_BYTES: usize = 8 * 1024 * 1024;
/// The page size of a listing.
const NAMES_AT_ONCE: &str = "500";
/// The most pages of a listing that are read.
const PAGES_MAX: usize = 1_000;

pub struct Objects {
    bucket: Bucket,
    encryption: Encryption,
    /// The prefix of all keys; empty, or with a slash at its end.
    folder: String,
    series: Series,
    written: Option<UploadedObject>,
}

/// An object that a backup has written.
#[derive(Clone)]
struct UploadedObject {
    key: String,
    bytes: u64,
    /// The ETag that the store gave the object. Empty if it is unknown.
    etag: String,
}

impl Objects {
    pub fn new(settings: &S3, path_prefix: &str, series: Series, runtime: Handle) -> io::Result<Self> {
        let folder = if path_prefix.is_empty() { String::new() } else { format!("{path_prefix}/") };
        let bucket = Bucket::new(settings, runtime)?;
        let encryption = settings.encryption.clone();
        Ok(Self { bucket, encryption, folder, series, written: None })
    }

    /// Aborts unfinished uploads of this schedule: their parts take space that no listing shows.
    fn tidy(&self) -> io::Result<()> {
        let start = format!("{}{}", self.folder, self.series.prefix());
        let request = Request { query: &[("uploads", ""), ("prefix", &start)], ..Request::default() };
        let response = self.bucket.execute(&Method::GET, "list unfinished uploads", &request)?;
        let uploads = texts(&response.body, "Key").into_iter().zip(texts(&response.body, "UploadId"));

        for (key, upload_id) in uploads {
            let is_own =
                key.strip_prefix(&self.folder).is_some_and(|name| self.series.time_of(name).is_some());
            if is_own {
                self.abort(&key, &upload_id)?;
            }
        }
        Ok(())
    }

    fn abort(&self, key: &str, upload_id: &str) -> io::Result<()> {
        let request = Request { key, query: &[("uploadId", upload_id)], ..Request::default() };
        self.bucket.execute(&Method::DELETE, "abort an upload", &request).map(drop)
    }

    fn download(&self, written: UploadedObject) -> Box<dyn Read + '_> {
        Box::new(Download { bucket: &self.bucket, written, part: io::Cursor::default(), read: 0 })
    }

    fn delete_key(&self, key: &str) -> io::Result<()> {
        self.bucket
            .execute(&Method::DELETE, "delete a backup", &Request { key, ..Request::default() })
            .map(drop)
    }
}

impl Store for Objects {
    fn write(&mut self, name: &str, fill: Fill<'_>) -> io::Result<u64> {
        match self.tidy() {
            Err(error) if error.kind() == io::ErrorKind::NotConnected => return Err(error),
            // Not every store supports this, and not every access key may list uploads.
            Err(error) => {
                tracing::warn!(%error, "unfinished uploads of backups could not be aborted: their parts may take space")
            }
            Ok(()) => {}
        }

        let key = format!("{}{name}", self.folder);
        let mut upload = Upload::new(self, key);
        match fill(&mut upload).and_then(|()| upload.finish()) {
            Ok(written) => {
                let bytes = written.bytes;
                self.written = Some(written);
                Ok(bytes)
            }
            Err(error) => {
                upload.give_up();
                Err(error)
            }
        }
    }

    fn read_back(&mut self) -> io::Result<Box<dyn Read + '_>> {
        let written = self.written.clone().ok_or_else(nothing_written)?;
        Ok(self.download(written))
    }

    fn keep(&mut self) -> io::Result<()> {
        self.written.take().map(drop).ok_or_else(nothing_written)
    }

    fn discard(&mut self) {
        if let Some(written) = self.written.take()
            && let Err(error) = self.delete_key(&written.key)
        {
            tracing::warn!(%error, "an invalid backup could not be deleted from its bucket");
        }
    }

    fn names(&mut self) -> io::Result<Vec<String>> {
        let start = format!("{}{}", self.folder, self.series.prefix());
        let mut names = Vec::new();
        let mut continuation_token = String::new();
        for _ in 0..PAGES_MAX {
            let mut query = vec![("list-type", "2"), ("prefix", &start), ("max-keys", NAMES_AT_ONCE)];
            if !continuation_token.is_empty() {
                query.push(("continuation-token", &continuation_token));
            }
            let request = Request { query: &query, ..Request::default() };
            let body = self.bucket.execute(&Method::GET, "list backups", &request)?.body;

            let found = texts(&body, "Key");
            names.extend(found.iter().filter_map(|key| key.strip_prefix(&self.folder).map(str::to_owned)));
            match first_text(&body, "NextContinuationToken") {
                Some(token) if !token.is_empty() => continuation_token = token,
                _ => break,
            }
        }
        Ok(names)
    }

    fn open_unverified(&mut self, name: &str) -> io::Result<Option<Box<dyn Read + '_>>> {
        let key = format!("{}{name}", self.folder);
        let query = [("list-type", "2"), ("prefix", key.as_str()), ("max-keys", "1")];
        let request = Request { query: &query, ..Request::default() };
        let body = self.bucket.execute(&Method::GET, "list backups", &request)?.body;

        // Without this check, the size of another object could make a complete backup look truncated.
        let is_listed = first_text(&body, "Key").is_some_and(|listed| listed == key);
        let bytes =
            if is_listed { first_text(&body, "Size").and_then(|size| size.parse().ok()) } else { None };
        let bytes = bytes.ok_or_else(|| io::Error::other(format!("the store lists no size of {name}")))?;
        Ok(Some(self.download(UploadedObject { key, bytes, etag: String::new() })))
    }

    fn delete(&mut self, name: &str) -> io::Result<()> {
        self.delete_key(&format!("{}{name}", self.folder))
    }
}

fn nothing_written() -> io::Error {
    io::Error::other("no backup was written")
}

/// Sends the written bytes: in one request if there are few, else in parts.
struct Upload<'o> {
    objects: &'o Objects,
    key: String,
    part: Vec<u8>,
    bytes: u64,
    /// The id of the multipart upload, which is started once there is more than one part.
    id: Option<String>,
    etags: Vec<String>,
}

impl<'o> Upload<'o> {
    fn new(objects: &'o Objects, key: String) -> Self {
        Self { objects, key, part: Vec::with_capacity(PART_BYTES), bytes: 0, id: None, etags: Vec::new() }
    }

    /// Returns the headers that ask for the configured server-side encryption.
    fn encryption(&self) -> Vec<(&str, &str)> {
        const ENCRYPTION_HEADER: &str = "x-amz-server-side-encryption";
        match &self.objects.encryption {
            Encryption::BucketDefault => Vec::new(),
            Encryption::Aes256 => vec![(ENCRYPTION_HEADER, "AES256")],
            Encryption::Kms(key) if key.is_empty() => vec![(ENCRYPTION_HEADER, "aws:kms")],
            Encryption::Kms(key) => {
                vec![(ENCRYPTION_HEADER, "aws:kms"), ("x-amz-server-side-encryption-aws-kms-key-id", key)]
            }
        }
    }

    /// Sends the buffered bytes and returns their ETag. `query` says which part of an upload they are.
    fn put(&self, query: &[(&str, &str)], headers: &[(&str, &str)]) -> io::Result<String> {
        // Buckets with object lock require the `Content-MD5` header.
        let md5 = STANDARD.encode(Md5::digest(&self.part));
        let headers: Vec<_> = headers.iter().copied().chain([("content-md5", md5.as_str())]).collect();
        let request =
            Request { key: &self.key, query, headers: &headers, body: &self.part, ..Request::default() };
        let response = self.objects.bucket.execute(&Method::PUT, "write a backup", &request)?;
        Ok(response.header("etag").unwrap_or_default().to_owned())
    }

    fn send_part(&mut self) -> io::Result<()> {
        if self.id.is_none() {
            let headers = &self.encryption();
            let request =
                Request { key: &self.key, query: &[("uploads", "")], headers, ..Request::default() };
            let response = self.objects.bucket.execute(&Method::POST, "start a backup", &request)?;
            let id = first_text(&response.body, "UploadId").filter(|id| !id.is_empty());
            self.id = Some(id.ok_or_else(|| io::Error::other("the store started an upload without an ID"))?);
        }

        let number = (self.etags.len() + 1).to_string();
        let id = self.id.as_deref().unwrap_or_default();
        let etag = self.put(&[("partNumber", &number), ("uploadId", id)], &[])?;
        self.etags.push(etag);
        self.part.clear();
        Ok(())
    }

    fn finish(&mut self) -> io::Result<UploadedObject> {
        // A backup that fits into one part needs no multipart upload.
        if self.id.is_none() {
            let etag = self.put(&[], &self.encryption())?;
            return Ok(UploadedObject { key: self.key.clone(), bytes: self.bytes, etag });
        }

        self.send_part()?;
        let mut body =
            String::from("<CompleteMultipartUpload xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">");
        for (index, etag) in self.etags.iter().enumerate() {
            let number = index + 1;
            let etag = etag.replace('&', "&amp;").replace('<', "&lt;");
            body.push_str(&format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"));
        }
        body.push_str("</CompleteMultipartUpload>");

        let query = &[("uploadId", self.id.as_deref().unwrap_or_default())];
        let request =
            Request { key: &self.key, query, body: body.as_bytes(), is_slow: true, ..Request::default() };
        let etag = match self.objects.bucket.execute(&Method::POST, "complete a backup", &request) {
            Ok(response) => first_text(&response.body, "ETag").unwrap_or_default(),
            // An attempt whose response was lost may have completed the upload. Reading the object back
            // verifies that.
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(error),
        };

        self.id = None;
        Ok(UploadedObject { key: self.key.clone(), bytes: self.bytes, etag })
    }

    fn give_up(&self) {
        if let Some(id) = &self.id
            && let Err(error) = self.objects.abort(&self.key, id)
        {
            tracing::debug!(%error, "an unfinished upload could not be aborted: the next backup tries again");
        }
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == PART_BYTES {
            self.send_part()?;
        }
        let taken = bytes.len().min(PART_BYTES - self.part.len());
        self.part.extend_from_slice(&bytes[..taken]);
        self.bytes += taken as u64;
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads an object in parts.
struct Download<'o> {
    bucket: &'o Bucket,
    written: UploadedObject,
    part: io::Cursor<Vec<u8>>,
    /// The number of bytes fetched so far.
    read: u64,
}

impl Read for Download<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.part.read(buffer)?;
        if read > 0 || buffer.is_empty() || self.read >= self.written.bytes {
            return Ok(read);
        }

        // The buffered part is used up, so fetch the next one.
        let end = self.written.bytes.min(self.read + PART_BYTES as u64);
        let range = format!("bytes={}-{}", self.read, end - 1);
        let mut headers = vec![("range", range.as_str())];
        if !self.written.etag.is_empty() {
            // Fail if another object has replaced the one that was written.
            headers.push(("if-match", &self.written.etag));
        }
        let request = Request {
            key: &self.written.key,
            headers: &headers,
            answer_bytes_max: PART_BYTES,
            ..Request::default()
        };
        let part = std::mem::take(&mut *self.bucket.execute(&Method::GET, "read a backup", &request)?.body);

        if part.len() as u64 != end - self.read {
            return Err(io::Error::other("the store returned a different number of bytes than was written"));
        }
        self.read = end;
        self.part = io::Cursor::new(part);
        self.part.read(buffer)
    }
}
