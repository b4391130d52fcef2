//! Assigns unique allocation indexes within a group, lowest first.

use std::collections::BTreeSet;

/// The indexes in use.
#[derive(Debug, Default)]
pub(crate) struct NameIndex {
    used: BTreeSet<u32>,
    /// No free index is below this.
    lowest: u32,
}

impl NameIndex {
    pub(crate) fn new(used: impl IntoIterator<Item = u32>) -> Self {
        Self { used: used.into_iter().collect(), lowest: 0 }
    }

    /// Takes `preferred` if it is free and below `count`, otherwise the lowest free index.
    pub(crate) fn take(&mut self, preferred: Option<u32>, count: u32) -> u32 {
        match preferred.filter(|w| *w < count && !self.used.contains(w)) {
            Some(index) => {
                self.used.insert(index);
                index
            }
            None => self.next(),
        }
    }

    /// Takes the lowest free index.
    pub(crate) fn next(&mut self) -> u32 {
        while !self.used.insert(self.lowest) {
            self.lowest += 1;
        }
        self.lowest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_free_index_comes_first() {
        let mut names = NameIndex::new([0, 2, 5]);
        assert_eq!([names.next(), names.next(), names.next(), names.next()], [1, 3, 4, 6]);
    }

    #[test]
    fn preferred_index_is_used_if_free_and_below_count() {
        let mut names = NameIndex::new([1]);
        assert_eq!(names.take(Some(2), 3), 2);
        assert_eq!(names.take(Some(2), 3), 0);
        assert_eq!(names.take(Some(7), 3), 3);
        assert_eq!(names.take(None, 9), 4);
    }
}
