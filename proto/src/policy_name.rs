//! Which names a policy can have. The importer must know that as well as the server.

pub const BYTES_MAX: usize = 128;

/// The policy name that an import gives to people who would otherwise lack a restriction. Nobody who has this
/// policy can log in or use a token. Earlier releases allow no space in a name, so none of their policies can
/// be called this.
pub const HELD_BACK: &str = "held back";

/// Whether `name` is a valid policy name: one that can appear in lists and in paths. Only ASCII is allowed,
/// because only there are upper and lower case unambiguous.
pub fn is_valid(name: &str) -> bool {
    let is_usable = |byte: u8| (byte.is_ascii_graphic() || byte == b' ') && !br#",'"\*%?#"#.contains(&byte);
    let is_canonical = name.split('/').all(|part| part == part.trim() && !matches!(part, "" | "." | ".."));
    name.len() <= BYTES_MAX && name.bytes().all(is_usable) && is_canonical
}
