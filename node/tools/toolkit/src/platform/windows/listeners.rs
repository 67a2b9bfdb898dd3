//! The ports of a child are not known on Windows, where asking for them needs `unsafe`.

pub struct Listeners;

impl Listeners {
    pub fn count_ports(&mut self) -> usize {
        0
    }
}
