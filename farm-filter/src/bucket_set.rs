//! Sets of buckets.

use crate::BUCKETS;

const WORDS: usize = BUCKETS / 64;

/// Some of the buckets of one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct BucketSet([u64; WORDS]);

impl BucketSet {
    /// Adds a bucket.
    ///
    /// # Panics
    /// When `bucket` is not below [`BUCKETS`].
    pub fn insert(&mut self, bucket: usize) {
        self.0[bucket / 64] |= 1 << (bucket % 64);
    }

    /// Whether the bucket is in the set.
    pub fn contains(&self, bucket: usize) -> bool {
        bucket < BUCKETS && self.0[bucket / 64] & (1 << (bucket % 64)) != 0
    }

    /// Whether the set has no bucket.
    pub fn is_empty(&self) -> bool {
        self.0 == [0; WORDS]
    }

    /// The number of buckets.
    pub fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Bucket `b` is bit `b % 64` of word `b / 64`.
    pub fn to_words(&self) -> [u64; WORDS] {
        self.0
    }

    /// The reverse of [`BucketSet::to_words`].
    pub fn from_words(words: [u64; WORDS]) -> BucketSet {
        BucketSet(words)
    }
}

impl FromIterator<usize> for BucketSet {
    fn from_iter<I: IntoIterator<Item = usize>>(buckets: I) -> BucketSet {
        let mut set = BucketSet::default();
        buckets.into_iter().for_each(|bucket| set.insert(bucket));
        set
    }
}
