//! Which names a policy can have. The importer must know that as well as the server.

pub const BYTES_MAX: usize = 128;

/// An import gives this name to people who would lack a restriction. Nobody who has it can log in or use a token.
/// Earlier releases allow no space, so none of their policies has the name.
pub const HELD_BACK: &str = "held back";

/// Whether lists and paths can have the name. Only ASCII has unambiguous cases.
pub fn is_valid(name: &str) -> bool {
    let is_usable = |byte: u8| (byte.is_ascii_graphic() || byte == b' ') && !br#",'"\*%?#"#.contains(&byte);
    let is_canonical = name.split('/').all(|part| part == part.trim() && !matches!(part, "" | "." | ".."));
    name.len() <= BYTES_MAX && name.bytes().all(is_usable) && is_canonical
}
