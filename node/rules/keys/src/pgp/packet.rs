//! OpenPGP's framing: packets, their lengths, and large integers (RFC 9580, sections 3 and 4).

/// Reads from the front of a byte slice. Each method returns `None` if too few bytes are left.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        self.0.split_off(..bytes)
    }

    pub fn byte(&mut self) -> Option<u8> {
        self.take(1).map(|bytes| bytes[0])
    }

    /// Reads a big-endian number of up to four bytes.
    pub fn number(&mut self, bytes: usize) -> Option<usize> {
        Some(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    /// Reads bytes that are prefixed by their length, which takes `width` bytes.
    pub fn counted(&mut self, width: usize) -> Option<&'a [u8]> {
        let count = self.number(width)?;
        self.take(count)
    }

    /// Reads a multiprecision integer.
    pub fn integer(&mut self) -> Option<&'a [u8]> {
        let bits = self.number(2)?;
        self.take(bits.div_ceil(8))
    }

    /// Reads bytes that are prefixed by a length of one, two or five bytes. Partial lengths are not
    /// supported, because keys do not use them.
    pub fn sized(&mut self) -> Option<&'a [u8]> {
        let length = match self.number(1)? {
            first @ ..192 => first,
            255 => self.number(4)?,
            first => ((first - 192) << 8) + self.number(1)? + 192,
        };
        self.take(length)
    }

    /// Reads the next packet, and returns its type and body.
    pub fn packet(&mut self) -> Option<(u8, &'a [u8])> {
        let first = self.byte()?;
        match (first >> 6, first & 3) {
            (0b11, _) => Some((first & 0x3f, self.sized()?)),
            // The legacy form, which gpg writes.
            (0b10, width @ ..3) => Some((first >> 2 & 0x0f, self.counted(1 << width)?)),
            _ => None,
        }
    }
}

/// Frames `body` as a packet, always with the five-byte form of the length.
pub fn write(packet_type: u8, body: &[u8]) -> Option<Vec<u8>> {
    let length = u32::try_from(body.len()).ok()?.to_be_bytes();
    Some([&[0xc0 | packet_type, 0xff][..], &length, body].concat())
}

/// Encodes a big-endian number as a multiprecision integer: its length in bits, and then its bytes without
/// leading zeros. Returns `None` if the number is zero or too long.
pub fn write_integer(bytes: &[u8]) -> Option<Vec<u8>> {
    let bytes = &bytes[bytes.iter().position(|byte| *byte != 0)?..];
    let bits = u16::try_from(bytes.len() * 8 - bytes[0].leading_zeros() as usize).ok()?;
    Some([&bits.to_be_bytes()[..], bytes].concat())
}

/// Pads an integer with leading zeros to `bytes`, as other formats require.
pub fn padded(integer: &[u8], bytes: usize) -> Option<Vec<u8>> {
    Some([&vec![0; bytes.checked_sub(integer.len())?][..], integer].concat())
}
