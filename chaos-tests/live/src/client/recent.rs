//! Recently made items for all clients to pick from: keys that expire soon, to check that they do
//! so in time, and items of the access clients.

use std::collections::VecDeque;

use parking_lot::Mutex;

use crate::random::Random;

pub struct Recent<T> {
    /// The most items that are kept. The oldest item makes room for a new one.
    max: usize,
    items: Mutex<VecDeque<T>>,
}

impl<T: Clone> Recent<T> {
    pub fn new(max: usize) -> Self {
        Self { max, items: Mutex::default() }
    }

    pub fn add(&self, item: T) {
        let mut items = self.items.lock();
        if items.len() >= self.max {
            items.pop_front();
        }
        items.push_back(item);
    }

    pub fn clear(&self) {
        self.items.lock().clear();
    }

    pub fn pick(&self, random: &mut Random) -> Option<T> {
        let items = self.items.lock();
        (!items.is_empty()).then(|| items[random.index(items.len())].clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_makes_room() {
        let recent = Recent::new(40);
        let mut random = Random::new(1);
        assert_eq!(recent.pick(&mut random), None);
        (0..=40).for_each(|number| recent.add(number));
        assert!((0..1000).all(|_| recent.pick(&mut random).is_some_and(|item| item != 0)));
    }
}
