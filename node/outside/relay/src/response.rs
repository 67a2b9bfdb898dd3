//! Masks a provider's response, and passes it on as it arrives.

use std::io::{self, Write as _};

use conclave_kernel::Error;
use conclave_proto::frames::{Frame, ResponseHead};
use conclave_scan::mask::KeyFilter;
use flate2::write::MultiGzDecoder;
use http::header::{ALT_SVC, CONTENT_ENCODING, CONTENT_LENGTH, SET_COOKIE, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::BodyExt as _;

use crate::request::{listed, remove_hop_headers};
use crate::{Client, PIECE_BYTES, broken};

pub(crate) async fn relay(
    response: reqwest::Response,
    mut filter: KeyFilter,
    client: &Client,
) -> Result<(), Error> {
    let (head, mut body) = http::Response::<reqwest::Body>::from(response).into_parts();
    if head.status == StatusCode::SWITCHING_PROTOCOLS {
        return Err(broken("the provider has switched to a protocol that was not asked for"));
    }

    let is_gzip = is_gzip(&head.headers)?;
    let mut headers = masked_headers(&head.headers, &mut filter);
    if is_gzip {
        headers.remove(CONTENT_ENCODING);
    }
    if is_gzip || head.headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    client.begin(ResponseHead { status: head.status.as_u16(), headers }).await;

    // The decoder is made for the first data, because a response to HEAD names an encoding and has no body.
    let mut gzip = None;
    let mut trailers = HeaderMap::new();
    while let Some(chunk) = body.frame().await {
        let chunk = chunk.map_err(|_| broken("the provider has broken off its response"))?;
        let data = match chunk.into_data() {
            Ok(data) => data,
            Err(chunk) => {
                trailers = chunk.into_trailers().unwrap_or_default();
                continue;
            }
        };

        let mut rest = &data[..];
        while !rest.is_empty() {
            let masked = if is_gzip {
                let gzip = gzip.get_or_insert_with(|| MultiGzDecoder::new(Vec::new()));
                filter.push(&inflate_piece(gzip, &mut rest).map_err(damaged_gzip)?)
            } else {
                let (piece, later) = rest.split_at(rest.len().min(PIECE_BYTES));
                rest = later;
                filter.push(piece)
            };
            client.send_data(masked).await;
        }
    }

    let last = gzip.map(MultiGzDecoder::finish).transpose().map_err(damaged_gzip)?;
    client.send_data(filter.finish(&last.unwrap_or_default())).await;
    client.send(Frame::End(masked_headers(&trailers, &mut filter))).await;
    Ok(())
}

/// Returns whether the body is in gzip. Fails for any other encoding in which the key could not be found.
fn is_gzip(headers: &HeaderMap) -> Result<bool, Error> {
    let mut encodings = listed(headers, "content-encoding");
    encodings.retain(|encoding| encoding != "identity");
    let is_transfer_plain = listed(headers, "transfer-encoding").iter().all(|encoding| encoding == "chunked");
    let is_wide =
        listed(headers, "content-type").iter().any(|text| text.contains("utf-16") || text.contains("utf-32"));

    match encodings.as_slice() {
        [] if is_transfer_plain && !is_wide => Ok(false),
        [only] if is_transfer_plain && !is_wide && matches!(only.as_str(), "gzip" | "x-gzip") => Ok(true),
        _ => Err(broken(
            "the provider's response is withheld, because the key cannot be masked in its encoding",
        )),
    }
}

/// Decodes the beginning of `input`, and advances it. The decoder's buffer bounds the result, however well the input is
/// compressed.
fn inflate_piece(gzip: &mut MultiGzDecoder<Vec<u8>>, input: &mut &[u8]) -> io::Result<Vec<u8>> {
    let taken = gzip.write(input)?;
    if taken == 0 {
        return Err(io::ErrorKind::InvalidData.into());
    }
    *input = &input[taken..];
    gzip.flush()?;
    Ok(std::mem::take(gzip.get_mut()))
}

fn damaged_gzip(_: io::Error) -> Error {
    broken("the provider's response is not valid gzip")
}

/// Returns the headers that the client gets. A header with the key in its name is left out.
pub(crate) fn masked_headers(sent: &HeaderMap, filter: &mut KeyFilter) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(sent.len());
    for (name, value) in sent {
        if filter.finish(name.as_str().as_bytes()) == name.as_str().as_bytes()
            && let Ok(value) = HeaderValue::try_from(filter.finish(value.as_bytes()))
        {
            headers.append(name, value);
        }
    }
    remove_hop_headers(&mut headers);
    // It would lead the program past its proxy.
    headers.remove(ALT_SVC);
    // A session that the key has opened would work without the nodes, and after the caller's access has ended.
    headers.remove(SET_COOKIE);
    headers
}
