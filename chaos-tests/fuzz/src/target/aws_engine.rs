//! What IAM and STS answer to the engine `aws`.

/// No text grows by being read.
pub fn answer(input: &[u8]) {
    let document = String::from_utf8_lossy(input);
    let read: usize = conclave_drivers::aws_answer(&document).values().flatten().map(|text| text.len()).sum();
    assert!(read <= document.len());
}
