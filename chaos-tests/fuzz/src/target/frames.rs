//! The streams of a request with a guarded key. The first byte of an input says in which pieces the rest arrives.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use conclave_proto::frames::{Decoder, Error, Frame};
use conclave_scan::mask::{KeyFilter, KeyPatterns};

const KEY: &[u8] = b"sk-7Kq2x9LmZr8w1Nv3bVn8KpRs2YhGd5J";

/// A body of frames, from a client or from a node.
///
/// # Panics
/// If the frames depend on how the bytes were cut, or do not encode and decode to themselves.
pub fn decode(input: &[u8]) {
    let Some((size, bytes)) = input.split_first() else { return };
    let (frames, error) = decode_in_pieces(bytes, bytes.len().max(1));
    assert!(decode_in_pieces(bytes, usize::from(*size) + 1) == (frames.clone(), error));

    // A header's bytes may take more room once they are encoded, so only a large frame may be refused.
    let encoded = Vec::from_iter(frames.iter().flat_map(Frame::encode));
    let (again, error) = decode_in_pieces(&encoded, encoded.len().max(1));
    assert!(again == frames || error == Some(Error::TooLarge));
}

/// Returns the frames up to the first error, with adjacent data joined.
fn decode_in_pieces(bytes: &[u8], size: usize) -> (Vec<Frame>, Option<Error>) {
    let mut decoder = Decoder::default();
    let mut frames = Vec::new();
    for piece in bytes.chunks(size) {
        let mut piece = Bytes::copy_from_slice(piece);
        loop {
            match (decoder.decode(&mut piece), frames.last_mut()) {
                (Ok(Some(Frame::Data(data))), Some(Frame::Data(before))) => {
                    *before = [&before[..], &data[..]].concat().into();
                }
                (Ok(Some(frame)), _) => frames.push(frame),
                (Ok(None), _) => break,
                (Err(error), _) => return (frames, Some(error)),
            }
        }
    }
    (frames, None)
}

/// A provider's response, in which `^` stands for the key.
///
/// # Panics
/// If the mask changes the length, or leaves any part of the key.
pub fn mask(input: &[u8]) {
    static PATTERNS: LazyLock<Arc<KeyPatterns>> = LazyLock::new(|| Arc::new(KeyPatterns::new(KEY)));
    let Some((size, text)) = input.split_first() else { return };
    let text = &text[..text.len().min(4096)];
    let response = text.split(|byte| *byte == b'^').collect::<Vec<_>>().join(KEY);

    let mut filter = KeyFilter::new(Arc::clone(&PATTERNS));
    let mut masked =
        Vec::from_iter(response.chunks(usize::from(*size) + 1).flat_map(|piece| filter.push(piece)));
    masked.extend(filter.finish(b""));

    assert_eq!(masked.len(), response.len());
    for (sent, shown) in response.windows(KEY.len()).zip(masked.windows(KEY.len())) {
        assert!(sent != KEY || shown.iter().all(|byte| *byte == b'*'));
    }
}
